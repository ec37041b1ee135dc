//! TLS for the access port: which certificate is presented to a client, and whether a client
//! certificate is requested.
//!
//! Browsers always send an application protocol (ALPN), and Docker's client sends none, which tells
//! them apart. A browser must not be asked for a client certificate, because it would open a
//! dialog, and its WebSockets would fail.

use super::setup::PortSetup;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{Acceptor, NoServerSessionStorage};
use rustls::{DigitallySignedStruct, DistinguishedName, ServerConfig, SignatureScheme};
use shoal_model::Timestamp;
use shoal_model::access::port::SERVER_NAME;
use shoal_model::ingress::certificate::Issued;
use shoal_model::route::Host;
use shoal_transport::ca::site::{self, SiteError};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;
use tokio::net::TcpStream;
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

/// Why a manager has no certificate for the port.
#[derive(Debug, thiserror::Error)]
pub(super) enum TlsError {
    #[error("failed to issue the port's certificate")]
    Issue(#[from] SiteError),
    #[error("failed to use the port's certificate")]
    Use(#[from] rustls::Error),
}

/// The settings for each kind of client.
pub(super) struct Tls {
    setup: PortSetup,
    /// When the certificate issued by the port's root CA must be renewed.
    renew_at: Timestamp,
    /// Presents the certificate issued by the port's root CA, and requests a client certificate.
    programs: Arc<ServerConfig>,
    /// Presents the certificate issued by the port's root CA, and does not request a client
    /// certificate.
    browsers: Arc<ServerConfig>,
    /// Presents the certificate for the port's host name.
    named: Option<Arc<ServerConfig>>,
}

impl Tls {
    /// Issues a certificate whose key never leaves this process.
    pub(super) fn new(setup: PortSetup, now: Timestamp) -> Result<Self, TlsError> {
        let name = setup.port.name.as_ref().map(Host::as_str);
        let hosts = Vec::from_iter([SERVER_NAME, "localhost"].into_iter().chain(name));
        let loopback = [IpAddr::from(Ipv4Addr::LOCALHOST), IpAddr::from(Ipv6Addr::LOCALHOST)];
        let addresses = [setup.addresses.as_slice(), loopback.as_slice()].concat();
        let mut own = site::issue_for(&setup.port.root, &hosts, &addresses, now)?;
        // Include the root certificate in the chain, so that a client that has only its digest can
        // obtain it.
        own.chain_der.push(setup.port.root.certificate_der.clone());
        Ok(Self {
            renew_at: own.renew_at,
            programs: config(&own, Clients::MayShowCertificates)?,
            browsers: config(&own, Clients::AreNotAsked)?,
            named: setup
                .named
                .as_ref()
                .map(|named| config(named, Clients::AreNotAsked))
                .transpose()?,
            setup,
        })
    }

    /// Whether these settings were made from `setup` and are not due for renewal, so that
    /// [`Self::new`] need not be called again.
    pub(super) fn is_current(&self, setup: &PortSetup, now: Timestamp) -> bool {
        self.setup == *setup && now < self.renew_at
    }

    /// Carries out the handshake.
    pub(super) async fn accept(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        let config = {
            let hello = begun.client_hello();
            let names_protocol = hello.alpn().is_some();
            Arc::clone(self.choose(hello.server_name(), names_protocol))
        };
        begun.into_stream(config).await
    }

    fn choose(&self, server_name: Option<&str>, names_protocol: bool) -> &Arc<ServerConfig> {
        if !names_protocol || server_name == Some(SERVER_NAME) {
            return &self.programs;
        }
        let is_named = server_name == self.setup.port.name.as_ref().map(Host::as_str);
        self.named.as_ref().filter(|_| is_named).unwrap_or(&self.browsers)
    }
}

#[derive(Clone, Copy)]
enum Clients {
    MayShowCertificates,
    AreNotAsked,
}

fn config(issued: &Issued, clients: Clients) -> Result<Arc<ServerConfig>, rustls::Error> {
    #[expect(
        deprecated,
        reason = "ring lacks post-quantum key exchange; it is the only provider that we link"
    )]
    let provider = rustls::crypto::ring::default_provider();
    let verifier = AnyOwnedKey(provider.signature_verification_algorithms);
    let builder = ServerConfig::builder_with_provider(provider.into())
        .with_safe_default_protocol_versions()?;
    let builder = match clients {
        Clients::MayShowCertificates => builder.with_client_cert_verifier(Arc::new(verifier)),
        Clients::AreNotAsked => builder.with_no_client_auth(),
    };
    let chain = issued.chain_der.iter().cloned().map(CertificateDer::from).collect();
    let key = PrivateKeyDer::try_from(issued.key_der.0.clone());
    let key = key.map_err(|reason| rustls::Error::General(reason.to_owned()))?;
    let mut config = builder.with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"http/1.1".to_vec()];
    // Disable session resumption, so that each connection proves its key again, and unauthenticated
    // clients leave no state behind.
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
}

/// Accepts any client certificate for which the client has the private key. The client's rights are
/// looked up by the certificate's digest, for each request.
#[derive(Debug)]
struct AnyOwnedKey(WebPkiSupportedAlgorithms);

impl ClientCertVerifier for AnyOwnedKey {
    fn client_auth_mandatory(&self) -> bool {
        false
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        rustls::crypto::verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::access::port::AccessPort;
    use std::time::Duration;

    const NOW: Timestamp = Timestamp::from_seconds(1_800_000_000);

    fn setup() -> PortSetup {
        let root = site::port_root(NOW).unwrap();
        let named = Some(site::issue_local(&root, "team.example.com", NOW).unwrap());
        let name = "team.example.com".parse().ok();
        let port = AccessPort { is_open: true, number: 7443, name, root };
        PortSetup { port, addresses: Vec::new(), named }
    }

    #[test]
    fn only_clients_that_are_no_browsers_are_asked_for_certificates() {
        let tls = Tls::new(setup(), NOW).unwrap();
        let named = tls.named.as_ref().unwrap();
        for (server_name, names_protocol, expected) in [
            (Some(SERVER_NAME), true, &tls.programs),
            (Some("team.example.com"), false, &tls.programs),
            (None, false, &tls.programs),
            (Some("team.example.com"), true, named),
            (Some("other.example.com"), true, &tls.browsers),
            (None, true, &tls.browsers),
        ] {
            let chosen = tls.choose(server_name, names_protocol);
            assert!(Arc::ptr_eq(chosen, expected), "{server_name:?} {names_protocol}");
        }
    }

    #[test]
    fn the_certificate_is_replaced_for_a_new_address_and_before_it_expires() {
        let setup = setup();
        let tls = Tls::new(setup.clone(), NOW).unwrap();
        assert!(tls.is_current(&setup, NOW));
        assert!(!tls.is_current(&setup, NOW.plus(Duration::from_secs(80 * 24 * 3600))));
        let moved = PortSetup { addresses: vec![[192, 0, 2, 1].into()], ..setup };
        assert!(!tls.is_current(&moved, NOW));
    }
}
