//! A connection to a collector.

use futures_util::FutureExt as _;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use shoal_http::Trust;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UdpSocket, UnixDatagram, UnixStream};
use tokio_rustls::TlsConnector;

const ANSWER_BYTES_MAX: usize = 4096;

pub(super) enum Address {
    Udp((String, u16)),
    Tcp((String, u16), Option<Tls>),
    /// A unix socket. Datagrams or a stream are used, depending on the socket's type.
    Unix(PathBuf),
}

/// Paths of PEM files.
#[derive(Clone, Default)]
pub(super) struct Tls {
    pub(super) authority: Option<String>,
    pub(super) certificate: Option<String>,
    pub(super) key: Option<String>,
    pub(super) skip_verify: bool,
}

impl Tls {
    pub(super) fn connector(&self) -> io::Result<TlsConnector> {
        let bad = |path: &str, err| io::Error::other(format!("failed to read `{path}`: {err}"));
        let certificates = |path: &str| -> io::Result<Vec<_>> {
            CertificateDer::pem_file_iter(path)
                .and_then(Iterator::collect)
                .map_err(|err| bad(path, err))
        };
        let own = self.authority.as_deref().map(certificates).transpose()?.unwrap_or_default();
        let config =
            if self.skip_verify { Trust::Anyone } else { Trust::Authorities(own) }.client();
        let config = match (&self.certificate, &self.key) {
            (None, None) => config.with_no_client_auth(),
            (Some(chain), Some(key)) => {
                let key = PrivateKeyDer::from_pem_file(key).map_err(|err| bad(key, err))?;
                config.with_client_auth_cert(certificates(chain)?, key).map_err(io::Error::other)?
            }
            _ => return Err(io::Error::other("a certificate and its key must be given together")),
        };
        Ok(Arc::new(config).into())
    }
}

pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}
impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

pub(super) enum Link {
    Udp(UdpSocket),
    Datagrams(UnixDatagram),
    Stream(Box<dyn Stream>),
}

impl Link {
    pub(super) async fn open(address: &Address) -> io::Result<Self> {
        Ok(match address {
            Address::Udp(peer) => {
                // With datagrams there is no way to tell on which of a name's addresses the
                // collector listens, so IPv4 is preferred as the more likely one.
                let found = tokio::net::lookup_host(peer).await?.min_by_key(|addr| addr.is_ipv6());
                let peer = found.ok_or(ErrorKind::HostUnreachable)?;
                let socket =
                    UdpSocket::bind(if peer.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).await?;
                socket.connect(peer).await?;
                Self::Udp(socket)
            }
            Address::Tcp(peer, None) => Self::Stream(Box::new(TcpStream::connect(peer).await?)),
            Address::Tcp(peer, Some(tls)) => {
                let name = ServerName::try_from(peer.0.clone()).map_err(io::Error::other)?;
                let tcp = TcpStream::connect(peer).await?;
                let tls = tls.clone();
                let connector = shoal_spawn::spawn_blocking(move || tls.connector()).await??;
                Self::Stream(Box::new(connector.connect(name, tcp).await?))
            }
            Address::Unix(path) => {
                let socket = UnixDatagram::unbound()?;
                match socket.connect(path) {
                    Ok(()) => Self::Datagrams(socket),
                    Err(_) => Self::Stream(Box::new(UnixStream::connect(path).await?)),
                }
            }
        })
    }

    /// Sends the frames. Fails if there is any sign that the collector has not received them.
    pub(super) async fn send(&mut self, frames: &[Vec<u8>], ack: Option<&str>) -> io::Result<()> {
        match self {
            Self::Udp(socket) => {
                for frame in frames {
                    unless_too_large(socket.send(frame).await)?;
                }
                socket.take_error()?.map_or(Ok(()), Err)
            }
            Self::Datagrams(socket) => {
                for frame in frames {
                    unless_too_large(socket.send(frame).await)?;
                }
                Ok(())
            }
            Self::Stream(stream) => {
                // The first write to a connection that the collector has closed would succeed, so
                // this checks for the end of the stream before it writes.
                let mut answer = Vec::new();
                if stream.read_buf(&mut answer).now_or_never().transpose()? == Some(0) {
                    return Err(ErrorKind::ConnectionReset.into());
                }
                stream.write_all(&frames.concat()).await?;
                stream.flush().await?;
                while ack.is_some_and(|ack| !String::from_utf8_lossy(&answer).contains(ack)) {
                    if stream.read_buf(&mut answer).await? == 0 || answer.len() > ANSWER_BYTES_MAX {
                        return Err(io::Error::other("the collector sent no acknowledgement"));
                    }
                }
                Ok(())
            }
        }
    }

    /// Shuts down a stream, and reads until the collector closes its side. Closing a socket with
    /// unread incoming bytes, such as TLS tickets, would discard the outgoing bytes that have not
    /// been sent yet.
    pub(super) async fn close(self) -> io::Result<()> {
        let Self::Stream(mut stream) = self else { return Ok(()) };
        stream.shutdown().await?;
        tokio::io::copy(&mut stream, &mut tokio::io::sink()).await.map(drop)
    }
}

/// Treats a datagram that is too large as sent, so that it does not hold up the ones behind it.
fn unless_too_large(sent: io::Result<usize>) -> io::Result<()> {
    match sent {
        Err(err) if err.raw_os_error() == Some(libc::EMSGSIZE) => {
            tracing::debug!("a log message is too large for a datagram");
            Ok(())
        }
        sent => sent.map(drop),
    }
}
