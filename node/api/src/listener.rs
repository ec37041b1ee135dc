//! Where the API listens, and who may connect: unix sockets by credentials, TCP by client certificate only.
//!
//! The server sees every client as a unix stream. A TLS client is relayed through a socket pair.

use crate::{hangup, peer};
use nix::sys::socket::{setsockopt, sockopt};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use shoal_spawn::JoinHandle;
use std::collections::VecDeque;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::mpsc;
use tokio_rustls::{TlsAcceptor, server::TlsStream};

const SOCKET_MODE: u32 = 0o660;
/// Clients that have not shown a certificate yet. The oldest makes room, so strangers can't use up descriptors.
const HANDSHAKES_MAX: usize = 256;
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const KEEPALIVE_IDLE_S: u32 = 30;
const RELAY_BUFFER_BYTES: usize = 32 << 10;

/// Why a socket could not be bound.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error("another daemon is listening on `{0}`: stop it, or choose another socket with -H")]
    InUse(PathBuf),
    #[error(
        "the group `{0}` for the socket does not exist: create it with groupadd, or choose another --group"
    )]
    NoGroup(String),
    #[error(
        "the API gives root access to this machine, so TCP needs client certificates: set --tlsverify, \
         --tlscacert, --tlscert and --tlskey, or let clients use ssh://"
    )]
    NeedsTls,
    #[error("failed to use `{path}` for TLS: {reason}")]
    Tls { path: PathBuf, reason: String },
    #[error("failed to {action} `{address}`")]
    Socket {
        action: &'static str,
        address: String,
        #[source]
        err: io::Error,
    },
}

fn failed(action: &'static str, address: &str) -> impl Fn(io::Error) -> BindError {
    move |err| BindError::Socket { action, address: address.to_owned(), err }
}

/// The PEM files of a server that demands client certificates.
#[derive(Debug, Clone)]
pub struct TlsFiles {
    /// The authorities whose clients are let in.
    pub authority: PathBuf,
    pub certificate: PathBuf,
    pub key: PathBuf,
}

impl TlsFiles {
    fn acceptor(&self) -> Result<TlsAcceptor, BindError> {
        let bad = |path: &Path, err: &dyn std::fmt::Display| BindError::Tls {
            path: path.to_owned(),
            reason: err.to_string(),
        };
        let certificates = |path: &Path| -> Result<Vec<_>, BindError> {
            let all = CertificateDer::pem_file_iter(path).and_then(Iterator::collect);
            all.map_err(|err| bad(path, &err))
        };
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let mut roots = rustls::RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&self.authority)?);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone());
        let clients = clients.build().map_err(|err| bad(&self.authority, &err))?;
        let chain = certificates(&self.certificate)?;
        let key = PrivateKeyDer::from_pem_file(&self.key).map_err(|err| bad(&self.key, &err))?;
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .and_then(|config| {
                config.with_client_cert_verifier(clients).with_single_cert(chain, key)
            });
        Ok(Arc::new(config.map_err(|err| bad(&self.certificate, &err))?).into())
    }
}

/// A listening socket. Clients wait in its queue until a server takes it. Its constructors need a runtime.
pub struct Listener {
    kind: Kind,
    /// Set for a unix socket.
    pub(crate) path: Option<PathBuf>,
    /// The socket file's inode, if the file is ours to remove.
    inode: Option<u64>,
}

enum Kind {
    Unix { listener: UnixListener, gid: u32 },
    Tls { listener: TcpListener, acceptor: TlsAcceptor },
}

impl Listener {
    /// Binds a socket for root and `group`. It becomes visible only with its final owner and permissions.
    pub fn unix(socket: &Path, group: Option<&str>) -> Result<Self, BindError> {
        let name = &socket.to_string_lossy();
        if std::os::unix::net::UnixStream::connect(socket).is_ok() {
            return Err(BindError::InUse(socket.to_owned()));
        }
        let gid = group.map(|name| peer::group_id(name).ok_or(BindError::NoGroup(name.into())));
        let gid = gid.transpose()?;
        make_room(socket).map_err(failed("make room for the socket", name))?;
        let temporary = socket.with_added_extension(std::process::id().to_string());
        if let Err(err) = std::fs::remove_file(&temporary)
            && err.kind() != io::ErrorKind::NotFound
        {
            return Err(failed("remove the old", name)(err));
        }
        let listener = UnixListener::bind(&temporary).map_err(failed("bind", name))?;
        let inode = publish(&temporary, socket, gid).map_err(failed("prepare", name))?;
        let kind = Kind::Unix { listener, gid: gid.unwrap_or(0) };
        Ok(Self { kind, path: Some(socket.to_owned()), inode: Some(inode) })
    }

    /// Binds `HOST:PORT`.
    pub fn tcp(address: &str, tls: Option<&TlsFiles>) -> Result<Self, BindError> {
        let listener = std::net::TcpListener::bind(address).map_err(failed("bind", address))?;
        Self::adopt(listener.into(), tls)
    }

    /// Takes a socket that listens already. The group of a unix socket's file may use it.
    pub fn adopt(socket: OwnedFd, tls: Option<&TlsFiles>) -> Result<Self, BindError> {
        let failed = &failed("listen on", "fd://");
        let unix = std::os::unix::net::UnixListener::from(socket);
        unix.set_nonblocking(true).map_err(failed)?;
        let Ok(address) = unix.local_addr() else {
            let acceptor = tls.ok_or(BindError::NeedsTls)?.acceptor()?;
            let listener = TcpListener::from_std(OwnedFd::from(unix).into()).map_err(failed)?;
            return Ok(Self { kind: Kind::Tls { listener, acceptor }, path: None, inode: None });
        };
        let path = address.as_pathname().map(Path::to_owned);
        let gid = path.as_ref().and_then(|path| path.metadata().ok()).map_or(0, |file| file.gid());
        let listener = UnixListener::from_std(unix).map_err(failed)?;
        Ok(Self { kind: Kind::Unix { listener, gid }, path, inode: None })
    }

    /// Passes on the clients that may use the API. Never returns.
    pub(crate) async fn admit(&self, clients: &mpsc::Sender<UnixStream>) {
        let (mut handshakes, mut failing) = (VecDeque::new(), false);
        loop {
            let accepted = self.admit_one(clients, &mut handshakes).await;
            if let Err(err) = &accepted {
                // Most likely the daemon is out of descriptors until a connection ends.
                if !failing {
                    tracing::warn!(%err, "failed to accept a connection to the API socket");
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
            failing = accepted.is_err();
        }
    }

    async fn admit_one(
        &self,
        clients: &mpsc::Sender<UnixStream>,
        handshakes: &mut VecDeque<JoinHandle<()>>,
    ) -> io::Result<()> {
        match &self.kind {
            Kind::Unix { listener, gid } => {
                let (stream, _) = listener.accept().await?;
                match peer::check(&stream, *gid) {
                    Ok(()) => clients.send(stream).await.map_err(io::Error::other)?,
                    Err(reason) => {
                        tracing::warn!(%reason, "refused a connection to the API socket")
                    }
                }
            }
            Kind::Tls { listener, acceptor } => {
                let (stream, peer) = listener.accept().await?;
                handshakes.retain(|task| !task.is_finished());
                let surplus = (handshakes.len() + 1).saturating_sub(HANDSHAKES_MAX);
                handshakes.drain(..surplus).for_each(|oldest| oldest.abort());
                let handshake = tokio::time::timeout(HANDSHAKE_TIMEOUT, acceptor.accept(stream));
                let clients = clients.clone();
                handshakes.push_back(shoal_spawn::spawn(async move {
                    match handshake.await.unwrap_or_else(|late| Err(late.into())) {
                        // It ends with either of its sides, and an error is just such an end.
                        Ok(stream) => drop(shoal_spawn::spawn(relay(stream, clients))),
                        Err(err) => tracing::debug!(%peer, %err, "refused a TLS client"),
                    }
                }));
            }
        }
        Ok(())
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if let Some(path) = &self.path
            && path.symlink_metadata().is_ok_and(|file| Some(file.ino()) == self.inode)
            && let Err(err) = std::fs::remove_file(path)
        {
            tracing::warn!(%err, path = %path.display(), "failed to remove the API socket");
        }
    }
}

async fn relay(mut tls: TlsStream<TcpStream>, clients: mpsc::Sender<UnixStream>) -> io::Result<()> {
    let (tcp, _) = tls.get_ref();
    tcp.set_nodelay(true)?;
    // Only a probe tells a client that is gone from one that has nothing more to send.
    setsockopt(tcp, sockopt::KeepAlive, &true)?;
    setsockopt(tcp, sockopt::TcpKeepIdle, &KEEPALIVE_IDLE_S)?;
    let gone = hangup::gone(Arc::new(tcp.as_fd().try_clone_to_owned()?))?;
    let (mut ours, theirs) = UnixStream::pair()?;
    clients.send(theirs).await.map_err(io::Error::other)?;
    let (mut from_client, mut to_client) = tokio::io::split(&mut tls);
    let (from_server, mut to_server) = ours.split();
    let requests = async {
        // The server may stop reading before its last answer has been relayed.
        drop(tokio::io::copy(&mut from_client, &mut to_server).await);
        drop(to_server.shutdown().await);
        gone.await
    };
    let responses = async {
        let mut from_server = tokio::io::BufReader::with_capacity(RELAY_BUFFER_BYTES, from_server);
        tokio::io::copy(&mut from_server, &mut to_client).await?;
        to_client.shutdown().await
    };
    tokio::select! {
        ended = requests => ended,
        ended = responses => ended,
    }
}

/// A bind mount of a missing socket leaves an empty directory in its place. A file with data is never replaced.
fn make_room(socket: &Path) -> io::Result<()> {
    match socket.symlink_metadata().map(|file| file.file_type()) {
        Ok(kind) if kind.is_dir() => std::fs::remove_dir(socket),
        Ok(kind) if kind.is_socket() || kind.is_symlink() => Ok(()),
        Ok(kind) if kind.is_file() && socket.metadata()?.len() == 0 => Ok(()),
        Ok(_) => Err(io::ErrorKind::AlreadyExists.into()),
        Err(_) => socket.parent().map_or(Ok(()), std::fs::create_dir_all),
    }
}

/// Gives the new socket its owner and permissions, then its name in one rename. Returns its inode.
fn publish(temporary: &Path, socket: &Path, gid: Option<u32>) -> io::Result<u64> {
    std::fs::set_permissions(temporary, std::fs::Permissions::from_mode(SOCKET_MODE))?;
    if gid.is_some() {
        std::os::unix::fs::chown(temporary, None, gid)?;
    }
    let inode = temporary.symlink_metadata()?.ino();
    std::fs::rename(temporary, socket)?;
    Ok(inode)
}
