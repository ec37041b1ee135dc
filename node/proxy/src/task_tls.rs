//! TLS to tasks that accept only TLS connections.
//!
//! The tasks' certificates are not verified. The mesh already proves which task has an address, and
//! such tasks generate their own certificates, often in forms that no verifier accepts.

use crate::router::host_name;
use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::client::TlsStream;
use tokio_rustls::{Connect, TlsConnector};

/// One route's settings for TLS connections to its tasks.
pub(crate) struct TaskTls {
    name: ServerName<'static>,
    /// The TLS connectors for HTTP/1.1 and for HTTP/2, in that order.
    connectors: [TlsConnector; 2],
    pub(crate) id: NameId,
}

/// Identifies the server name (SNI) of a TLS connection. A server may refuse requests for other
/// hosts on that connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct NameId(u64);

impl TaskTls {
    /// `host` is the value of the `Host` header that the tasks get. For a wildcard or an IP
    /// address, no server name (SNI) is sent.
    pub(crate) fn new(host: &str) -> Option<Self> {
        let name = host_name(host).and_then(|name| ServerName::try_from(name.into_owned()).ok());
        let name =
            name.unwrap_or(ServerName::IpAddress(IpAddr::from(Ipv4Addr::UNSPECIFIED).into()));
        let mut hasher = DefaultHasher::new();
        name.hash(&mut hasher);
        let connectors = [connector(b"http/1.1")?, connector(b"h2")?];
        Some(Self { name, connectors, id: NameId(hasher.finish()) })
    }

    /// Wraps `stream` in TLS. The handshake happens at the first read or write, so it falls under
    /// the same timeout as a busy task's response.
    pub(crate) fn secure<S>(&self, stream: S, is_http2: bool) -> Secured<S>
    where
        S: AsyncRead + AsyncWrite + Unpin,
    {
        let connector = &self.connectors[usize::from(is_http2)];
        Secured::Opening(Box::new(connector.connect(self.name.clone(), stream)))
    }
}

fn connector(protocol: &[u8]) -> Option<TlsConnector> {
    #[expect(deprecated, reason = "ring is the only provider that we link")]
    let provider = rustls::crypto::ring::default_provider();
    let verifier = AnyCertificate(provider.signature_verification_algorithms.supported_schemes());
    let builder = ClientConfig::builder_with_provider(Arc::new(provider));
    let builder = builder.with_safe_default_protocol_versions().ok()?.dangerous();
    let mut config =
        builder.with_custom_certificate_verifier(Arc::new(verifier)).with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    // Resumption is off, because sessions are cached by server name, and all tasks of the route
    // share that name.
    config.resumption = Resumption::disabled();
    Some(Arc::new(config).into())
}

/// A verifier that accepts any certificate. It does not check handshake signatures either, because
/// a signature from an unverified key proves nothing.
#[derive(Debug)]
struct AnyCertificate(Vec<SignatureScheme>);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.clone()
    }
}

/// A connection to a task, inside TLS.
pub(crate) enum Secured<S> {
    Opening(Box<Connect<S>>),
    Open(Box<TlsStream<S>>),
    Failed,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Secured<S> {
    fn poll_open(&mut self, context: &mut Context<'_>) -> Poll<io::Result<Pin<&mut TlsStream<S>>>> {
        if let Self::Opening(handshake) = self {
            let result = ready!(Pin::new(&mut **handshake).poll(context));
            *self = Self::Failed;
            *self = Self::Open(Box::new(result?));
        }
        Poll::Ready(match self {
            Self::Open(stream) => Ok(Pin::new(&mut **stream)),
            Self::Opening(_) | Self::Failed => Err(ErrorKind::NotConnected.into()),
        })
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Secured<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let stream = ready!(self.get_mut().poll_open(context))?;
        match ready!(stream.poll_read(context, buffer)) {
            // Many servers close without a TLS `close_notify`. That is accepted, because inside the
            // mesh no third party can have cut the connection.
            Err(error) if error.kind() == ErrorKind::UnexpectedEof => Poll::Ready(Ok(())),
            result => Poll::Ready(result),
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Secured<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.get_mut().poll_open(context))?.poll_write(context, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(context))?.poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.get_mut().poll_open(context))?.poll_shutdown(context)
    }
}
