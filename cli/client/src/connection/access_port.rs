//! TLS to a cluster's access port, and the token that is sent with requests to that port.
//!
//! *Invariant:* a token or a client certificate is sent only to a server whose certificate chain
//! ends in the pinned root.

use super::tls::{self, TlsFiles};
use crate::error::{CliError, Result};
use hyper::header::HeaderValue;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};
use sha2::{Digest as _, Sha256};
use shoal_transport::login_text::pin_of_token;
use std::sync::Arc;

/// The variable that holds a token.
pub(crate) const TOKEN_VARIABLE: &str = "SHOAL_TOKEN";

/// How a client verifies an access port's identity, and logs in to it.
#[derive(Clone)]
pub(crate) enum PortAccess {
    /// The client does not log in, and verifies the certificate for the host name with this
    /// computer's trusted CAs.
    Public,
    /// The port is recognised by this pin. The client logs in with the endpoint's certificate, if
    /// there is one.
    Pinned(String),
    /// The client logs in with this token, and recognises the port by the pin in the token.
    Token(String),
}

impl PortAccess {
    pub(crate) fn pin(&self) -> Result<Option<&str>> {
        match self {
            Self::Public => Ok(None),
            Self::Pinned(pin) => Ok(Some(pin.as_str())),
            Self::Token(token) => pin_of_token(token).map(Some).ok_or_else(malformed),
        }
    }

    /// Returns the value of the `Authorization` header, if the client logs in with a token.
    pub(super) fn bearer(&self) -> Result<Option<HeaderValue>> {
        let Self::Token(token) = self else { return Ok(None) };
        let mut value =
            HeaderValue::try_from(format!("Bearer {token}")).ok().ok_or_else(malformed)?;
        value.set_sensitive(true);
        Ok(Some(value))
    }

    pub(super) fn config(&self, files: Option<&TlsFiles>) -> Result<ClientConfig> {
        let (builder, algorithms) = tls::builder();
        let Some(pin) = self.pin()? else {
            let mut roots = RootCertStore::empty();
            roots.add_parsable_certificates(shoal_http::system_authorities());
            return Ok(builder.with_root_certificates(roots).with_no_client_auth());
        };
        let verifier = Arc::new(PinnedRoot { pin: pin.to_owned(), algorithms });
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        match (self, files) {
            (Self::Pinned(_), Some(files)) => files.with_certificate(builder),
            _ => Ok(builder.with_no_client_auth()),
        }
    }
}

fn malformed() -> CliError {
    CliError::Refused(format!(
        "this is not a complete token: set `{TOKEN_VARIABLE}` to the line that `shoal token \
         create` printed, which begins with `shoal_`"
    ))
}

/// Trusts the last certificate in the server's chain as the root if its SHA-256 matches the pin,
/// and verifies the leaf certificate against that root.
#[derive(Debug)]
struct PinnedRoot {
    pin: String,
    algorithms: WebPkiSupportedAlgorithms,
}

type TlsResult<T> = std::result::Result<T, rustls::Error>;

impl ServerCertVerifier for PinnedRoot {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer,
        chain: &[CertificateDer],
        name: &ServerName,
        _: &[u8],
        now: UnixTime,
    ) -> TlsResult<ServerCertVerified> {
        let is_pinned = |root: &&CertificateDer| hex::encode(Sha256::digest(&root[..])) == self.pin;
        let Some(root) = chain.last().filter(is_pinned) else {
            return Err(rustls::CertificateError::UnknownIssuer.into());
        };
        let mut roots = RootCertStore::empty();
        roots.add(root.clone())?;
        let leaf = ParsedCertificate::try_from(leaf)?;
        verify_server_cert_signed_by_trust_anchor(&leaf, &roots, &[], now, self.algorithms.all)?;
        verify_server_name(&leaf, name)?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer,
        signature: &DigitallySignedStruct,
    ) -> TlsResult<HandshakeSignatureValid> {
        verify_tls12_signature(message, leaf, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer,
        signature: &DigitallySignedStruct,
    ) -> TlsResult<HandshakeSignatureValid> {
        verify_tls13_signature(message, leaf, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::Timestamp;
    use shoal_model::access::port::SERVER_NAME;
    use shoal_transport::ca::site::{issue_for, port_root};

    #[test]
    fn pinned_root_must_have_signed_the_server() {
        let now = Timestamp::from(std::time::SystemTime::now());
        let [ours, theirs] = [now; 2].map(|now| port_root(now).unwrap());
        let pin = hex::encode(Sha256::digest(&ours.certificate_der));
        let verifier = PinnedRoot { pin, algorithms: tls::builder().1 };
        let is_trusted = |signer, shown: &[u8]| {
            let mut issued = issue_for(signer, &[SERVER_NAME], &[], now).unwrap();
            let leaf = CertificateDer::from(issued.chain_der.remove(0));
            let chain = [CertificateDer::from(shown.to_vec())];
            let name = ServerName::try_from(SERVER_NAME).unwrap();
            verifier.verify_server_cert(&leaf, &chain, &name, &[], UnixTime::now()).is_ok()
        };
        assert!(is_trusted(&ours, &ours.certificate_der));
        assert!(!is_trusted(&theirs, &theirs.certificate_der));
        assert!(!is_trusted(&theirs, &ours.certificate_der));
    }
}
