//! Opens connections: TCP, the tunnel through a proxy, and TLS.

use crate::reach::Reach;
use futures_util::future::BoxFuture;
use hyper::Uri;
use hyper::http::uri::Scheme;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::Matcher;
use hyper_util::rt::TokioIo;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio_rustls::TlsConnector;
use tower_service::Service;

/// Timeout for connecting. It covers the name lookup, TCP, a proxy's tunnel and the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// Which certificates a server may present.
pub enum Trust {
    /// Certificates are trusted if the system's CAs or these CAs issued them.
    Authorities(Vec<CertificateDer<'static>>),
    /// Any certificate is accepted, because the server is on this machine or was declared insecure.
    Anyone,
}

impl Trust {
    /// Returns a TLS client config builder that has no client certificate yet.
    pub fn client(self) -> rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert> {
        #[expect(
            deprecated,
            reason = "ring lacks post-quantum key exchange; it is the only provider that we link"
        )]
        let provider = crypto::ring::default_provider();
        let algorithms = provider.signature_verification_algorithms;
        let config = ClientConfig::builder_with_provider(provider.into())
            .with_safe_default_protocol_versions()
            .expect("ring has cipher suites for the default versions of TLS");
        match self {
            Trust::Authorities(own) => {
                let mut roots = RootCertStore::empty();
                roots.add_parsable_certificates(system_authorities().chain(own));
                config.with_root_certificates(roots)
            }
            Trust::Anyone => config
                .dangerous()
                .with_custom_certificate_verifier(Arc::new(AnyCertificate(algorithms))),
        }
    }
}

#[derive(Clone)]
pub(crate) struct Connector {
    tls: TlsConnector,
    proxies: Arc<Matcher>,
    reach: Reach,
}

impl Connector {
    pub(crate) fn new(
        reach: Reach,
        trust: Trust,
        identity: Option<CertifiedKey>,
        proxies: Arc<Matcher>,
    ) -> Self {
        let config = match identity {
            Some(own) => {
                trust.client().with_client_cert_resolver(Arc::new(SingleCertAndKey::from(own)))
            }
            None => trust.client().with_no_client_auth(),
        };
        Self { tls: Arc::new(config).into(), proxies, reach }
    }

    async fn connect(self, target: Uri) -> io::Result<Stream> {
        let is_https = target.scheme() == Some(&Scheme::HTTPS);
        let host = target.host().unwrap_or_default().trim_matches(['[', ']']);
        let stream = match self.proxies.intercept(&target) {
            Some(proxy) => {
                self.reach.check_proxied(host).await?;
                let proxies = Arc::new(Matcher::builder().build_lossy());
                let mut direct = Self { proxies, reach: Reach::Anywhere, tls: self.tls.clone() };
                if !is_https {
                    return Ok(Stream {
                        to_proxy: true,
                        ..direct.call(proxy.uri().clone()).await?
                    });
                }
                let mut tunnel = Tunnel::new(proxy.uri().clone(), direct);
                if let Some(auth) = proxy.basic_auth() {
                    tunnel = tunnel.with_auth(auth.clone());
                }
                tunnel.call(target.clone()).await.map_err(io::Error::other)?
            }
            None => {
                self.reach.check_literal(host)?;
                let mut tcp = HttpConnector::new_with_resolver(self.reach.clone());
                tcp.enforce_http(false);
                tcp.set_nodelay(true);
                // The timeout is divided among the host's addresses, so that a dead address leaves
                // time for the next.
                tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
                Stream::new(tcp.call(target.clone()).await.map_err(io::Error::other)?)
            }
        };
        if !is_https {
            return Ok(stream);
        }
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        Ok(Stream::new(TokioIo::new(self.tls.connect(name, TokioIo::new(stream)).await?)))
    }
}

impl Service<Uri> for Connector {
    type Response = Stream;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Stream>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, target: Uri) -> Self::Future {
        let connecting = self.clone().connect(target);
        Box::pin(async { tokio::time::timeout(CONNECT_TIMEOUT, connecting).await? })
    }
}

/// The system's CA certificates, and those in `SSL_CERT_FILE` and `SSL_CERT_DIR`. Unreadable files
/// are skipped.
#[cfg(target_os = "linux")]
pub fn system_authorities() -> impl Iterator<Item = CertificateDer<'static>> {
    let mut found = rustls_native_certs::load_native_certs().certs;
    // If either variable is set, the library skips the system's CAs. As with Docker, adding a
    // private CA this way must not cut the machine off from public registries.
    if ["SSL_CERT_FILE", "SSL_CERT_DIR"].iter().any(|name| std::env::var_os(name).is_some()) {
        for dir in openssl_probe::candidate_cert_dirs() {
            found.extend(rustls_native_certs::load_certs_from_paths(None, Some(dir)).certs);
        }
    }
    found.into_iter()
}

/// Returns the CA certificates that macOS keeps in a file, and those in `SSL_CERT_FILE`. The
/// keychain is not read, because that would require linking with Apple's SDK.
#[cfg(not(target_os = "linux"))]
pub fn system_authorities() -> impl Iterator<Item = CertificateDer<'static>> {
    use rustls::pki_types::pem::PemObject as _;
    let files = std::env::var_os("SSL_CERT_FILE").into_iter().chain(["/etc/ssl/cert.pem".into()]);
    files
        .filter_map(|file| CertificateDer::pem_file_iter(file).ok())
        .flat_map(|certificates| certificates.map_while(Result::ok))
}

trait Io: Read + Write + Send {}
impl<T: Read + Write + Send> Io for T {}

/// A connection, with or without TLS.
pub(crate) struct Stream {
    io: Pin<Box<dyn Io>>,
    /// Whether requests on this connection go to a proxy, and so must contain the absolute URL.
    to_proxy: bool,
}

impl Stream {
    fn new(io: impl Io + 'static) -> Self {
        Self { io: Box::pin(io), to_proxy: false }
    }
}

impl Connection for Stream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.to_proxy)
    }
}

impl Read for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_read(cx, buffer)
    }
}

impl Write for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.io.as_mut().poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.io.as_mut().poll_shutdown(cx)
    }
}

/// The verifier of [`Trust::Anyone`].
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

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
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}
