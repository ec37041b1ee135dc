//! TLS settings: 1.3 only, ring, no resumption.
//!
//! A resumed session would skip the check of the peer's certificate, so tickets are neither issued
//! nor accepted.
//!
//! A node certificate that is not valid yet is accepted. The cluster never post-dates a certificate
//! on purpose, so such a certificate only means that a clock is wrong. Rejecting it would cut nodes
//! off, and their tasks would be stopped.

use crate::identity::Identity;
use crate::x509::sha256;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{Resumption, verify_server_cert_signed_by_trust_anchor};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    ServerConfig, SignatureScheme,
};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime};
use std::sync::Arc;

/// Identifies the transport in the TLS handshake. It changes with
/// [the baseline](shoal_model::cluster::level::BASELINE), so that a node never reads messages from
/// a node that is older than the baseline.
const ALPN: &[u8] = b"shoal/8";

/// The name that is sent in the handshake but never checked: a node is named by its certificate.
pub(crate) const SERVER_NAME: &str = "shoal";

/// Whether a handshake failed because the two ends have no [`ALPN`] name in common.
pub(crate) fn is_other_protocol(err: &quinn::ConnectionError) -> bool {
    let code = match err {
        quinn::ConnectionError::ConnectionClosed(by_peer) => by_peer.error_code,
        quinn::ConnectionError::TransportError(own) => own.code,
        _ => return false,
    };
    code == quinn::TransportErrorCode::crypto(
        rustls::AlertDescription::NoApplicationProtocol.into(),
    )
}

#[expect(
    deprecated,
    reason = "ring lacks post-quantum key exchange; it is the only provider that we link"
)]
fn provider() -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::ring::default_provider();
    // The P-384 key exchange is removed, because rustls would insist on it if it were offered, and
    // a handshake would cost more than ten times as much.
    provider.kx_groups.retain(|group| group.name() != rustls::NamedGroup::secp384r1);
    Arc::new(provider)
}

/// Returns the TLS settings for a node that serves peers. Certificates are requested; peers with
/// and without one are distinguished later.
pub(crate) fn server(identity: &Identity) -> Result<ServerConfig, Error> {
    let provider = provider();
    let roots = Arc::new(roots(identity.roots())?);
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, Arc::clone(&provider))
        .allow_unauthenticated()
        .build()
        .map_err(|err| Error::General(err.to_string()))?;
    let mut config = ServerConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .with_client_cert_verifier(Arc::new(CallerVerifier(verifier)))
        .with_single_cert(identity.chain(), identity.key().to_rustls())?;
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.send_tls13_tickets = 0;
    config.max_early_data_size = 0;
    Ok(config)
}

/// Returns the TLS settings for a node of the cluster that calls another one.
pub(crate) fn client(identity: &Identity) -> Result<ClientConfig, Error> {
    let trust = Trust::Root(roots(identity.roots())?);
    let config = client_builder(trust)?
        .with_client_auth_cert(identity.chain(), identity.key().to_rustls())?;
    Ok(finish_client(config))
}

/// Returns the TLS settings for a caller that has no certificate, but knows the digest of the
/// cluster's root.
pub(crate) fn anonymous_client(root_digest: [u8; 32]) -> Result<ClientConfig, Error> {
    let config = client_builder(Trust::Digest(root_digest))?.with_no_client_auth();
    Ok(finish_client(config))
}

/// Returns the TLS settings for calling a web server whose certificate leads to `root_der`.
pub(crate) fn web_client(root_der: &[u8], own: Option<&Identity>) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots([root_der])?);
    match own {
        Some(own) => builder.with_client_auth_cert(own.chain(), own.key().to_rustls()),
        None => Ok(builder.with_no_client_auth()),
    }
}

/// Checks that nodes would accept a certificate both from a caller and from a server.
pub(crate) fn check_both_ways(root_der: &[u8], der: &[u8], now: UnixTime) -> Result<(), Error> {
    let roots = Arc::new(roots([root_der])?);
    let certificate = CertificateDer::from(der);
    let algorithms = provider().signature_verification_algorithms.all;
    let parsed = ParsedCertificate::try_from(&certificate)?;
    verify_server_cert_signed_by_trust_anchor(&parsed, &roots, &[], now, algorithms)?;
    let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider()).build();
    let verifier = verifier.map_err(|err| Error::General(err.to_string()))?;
    verifier.verify_client_cert(&certificate, &[], now).map(drop)
}

fn client_builder(
    trust: Trust,
) -> Result<rustls::ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>, Error> {
    let provider = provider();
    let verifier = NodeVerifier { trust, provider: Arc::clone(&provider) };
    Ok(ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier)))
}

fn finish_client(mut config: ClientConfig) -> ClientConfig {
    config.alpn_protocols = vec![ALPN.to_vec()];
    config.resumption = Resumption::disabled();
    config.enable_early_data = false;
    config
}

/// Checks that peers would accept `identity` at the time `now`.
pub(crate) fn check(identity: &Identity, now: UnixTime) -> Result<(), Error> {
    check_chain(identity, &identity.chain(), now)
}

/// Checks that `chain` leads to a root that `identity` trusts.
pub(crate) fn check_chain(
    identity: &Identity,
    chain: &[CertificateDer<'_>],
    now: UnixTime,
) -> Result<(), Error> {
    let (certificate, rest) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
    let roots = roots(identity.roots())?;
    let algorithms = provider().signature_verification_algorithms.all;
    let parsed = ParsedCertificate::try_from(certificate)?;
    now_or_once_valid(now, |at| {
        verify_server_cert_signed_by_trust_anchor(&parsed, &roots, rest, at, algorithms)
    })
}

/// Runs `verify` for the time `now`. If the certificate is not valid yet, runs it again for the
/// start of the certificate's validity.
fn now_or_once_valid<T>(
    now: UnixTime,
    verify: impl Fn(UnixTime) -> Result<T, Error>,
) -> Result<T, Error> {
    match verify(now) {
        Err(Error::InvalidCertificate(CertificateError::NotValidYetContext {
            not_before, ..
        })) => verify(not_before),
        outcome => outcome,
    }
}

fn roots<'a>(ders: impl IntoIterator<Item = &'a [u8]>) -> Result<RootCertStore, Error> {
    let mut roots = RootCertStore::empty();
    for der in ders {
        roots.add(CertificateDer::from(der))?;
    }
    Ok(roots)
}

/// Checks a calling node's certificate as `rustls` does, except that it accepts one that is not
/// valid yet.
#[derive(Debug)]
struct CallerVerifier(Arc<dyn ClientCertVerifier>);

impl ClientCertVerifier for CallerVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        now_or_once_valid(now, |at| self.0.verify_client_cert(end_entity, intermediates, at))
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.0.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_verify_schemes()
    }
}

#[derive(Debug)]
enum Trust {
    Root(RootCertStore),
    /// The peer sends its root last in the chain; a root with this digest is trusted.
    Digest([u8; 32]),
}

/// Checks a serving node's certificate up to the cluster's root, as `rustls` does. The host name is
/// not checked, because an address never identifies a node.
#[derive(Debug)]
struct NodeVerifier {
    trust: Trust,
    provider: Arc<CryptoProvider>,
}

impl ServerCertVerifier for NodeVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let presented;
        let roots = match &self.trust {
            Trust::Root(roots) => roots,
            Trust::Digest(digest) => {
                let root = intermediates
                    .last()
                    .filter(|root| sha256(root) == *digest)
                    .ok_or(Error::InvalidCertificate(CertificateError::UnknownIssuer))?;
                presented = self::roots([root.as_ref()])?;
                &presented
            }
        };
        let parsed = ParsedCertificate::try_from(end_entity)?;
        let algorithms = self.provider.signature_verification_algorithms.all;
        now_or_once_valid(now, |at| {
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, at, algorithms)
        })?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls12_signature(message, cert, dss, algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        verify_tls13_signature(message, cert, dss, algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}
