//! Reads a certificate authority that a user supplies, and validates it before any node depends on
//! it.

use crate::ca::{Authority, SigningRequest, Subject};
use crate::identity::{Identity, NodeKey};
use crate::root_key::{RootKey, RootPublicKey};
use crate::tls;
use der::asn1::OctetString;
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5912::{ID_EC_PUBLIC_KEY, RSA_ENCRYPTION, SECP_256_R_1, SECP_384_R_1};
use der::{Any, Decode, Encode, Tag};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use shoal_model::cluster::{Redacted, RootCa};
use shoal_model::primitives::error::chain;
use shoal_model::{ClusterId, NodeId, NodeRole, Timestamp};
use std::error::Error;
use std::time::Duration;
use x509_cert::Certificate;
use x509_cert::ext::pkix::BasicConstraints;

/// A CA must remain valid for at least this long, as in Docker.
const LIFE_LEFT_MIN: Duration = Duration::from_secs(365 * 24 * 3600);

/// Maximum bytes of a root certificate. Every node's description holds a copy.
const CERTIFICATE_BYTES_MAX: usize = 4096;

/// Why a CA can't be used.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    #[error("expected one PEM certificate of at most {CERTIFICATE_BYTES_MAX} bytes")]
    Certificate,
    #[error(
        "expected an unencrypted key in PEM: ECDSA P-256 or P-384, or RSA of 2048, 3072 or 4096 bits"
    )]
    Key,
    #[error("the certificate's key is not ECDSA P-256, ECDSA P-384 or RSA")]
    KeyKind,
    #[error("the certificate is not a CA certificate: it lacks `CA:TRUE`")]
    NotAuthority,
    #[error("the certificate must be valid now, and for at least another year")]
    Life,
    #[error("nodes would not accept certificates signed with this certificate and key: {reason}")]
    Trial { reason: String },
}

/// Reads one certificate from a PEM text.
///
/// # Errors
/// [`ImportError::Certificate`].
pub fn certificate(text: &str) -> Result<Vec<u8>, ImportError> {
    let mut all = CertificateDer::pem_slice_iter(text.as_bytes());
    match (all.next(), all.next()) {
        (Some(Ok(der)), None) if der.len() <= CERTIFICATE_BYTES_MAX => Ok(der.to_vec()),
        _ => Err(ImportError::Certificate),
    }
}

/// Reads a CA from PEM texts. Without a key, an external service must sign for it.
///
/// # Errors
/// See [`ImportError`].
pub fn authority(certificate: &str, key: &str, now: Timestamp) -> Result<RootCa, ImportError> {
    let certificate_der = self::certificate(certificate)?;
    let key_der =
        if key.is_empty() { Vec::new() } else { private_key(key).ok_or(ImportError::Key)? };
    let parsed = Certificate::from_der(&certificate_der).map_err(|_| ImportError::Certificate)?;
    let parsed = parsed.tbs_certificate;
    if !matches!(parsed.get::<BasicConstraints>(), Ok(Some((_, limits))) if limits.ca) {
        return Err(ImportError::NotAuthority);
    }
    let from = Timestamp::from_unix(parsed.validity.not_before.to_unix_duration());
    let until = Timestamp::from_unix(parsed.validity.not_after.to_unix_duration());
    if from > now || until.since(now) < LIFE_LEFT_MIN {
        return Err(ImportError::Life);
    }
    let root = RootCa { certificate_der, key_der: Redacted(key_der) };
    if root.has_key() {
        try_out(&root, now).map_err(|err| ImportError::Trial { reason: chain(&*err) })?;
    } else {
        RootPublicKey::of_certificate(&root.certificate_der).map_err(|_| ImportError::KeyKind)?;
    }
    Ok(root)
}

/// DER of the subject and of the public key of a certificate.
pub fn subject_and_key(certificate_der: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let parsed = Certificate::from_der(certificate_der).ok()?.tbs_certificate;
    Some((parsed.subject.to_der().ok()?, parsed.subject_public_key_info.to_der().ok()?))
}

/// When a certificate in DER expires.
pub fn not_after(certificate_der: &[u8]) -> Option<Timestamp> {
    let parsed = Certificate::from_der(certificate_der).ok()?.tbs_certificate;
    Some(Timestamp::from_unix(parsed.validity.not_after.to_unix_duration()))
}

fn try_out(root: &RootCa, now: Timestamp) -> Result<(), Box<dyn Error>> {
    let key = NodeKey::generate()?;
    let request = SigningRequest::parse(&key.signing_request()?)?;
    let node_id = NodeId::from_bits(1);
    let cluster_id = ClusterId::from_bits(1);
    let subject = Subject { node_id, role: NodeRole::Worker, cluster_id };
    let der = Authority::load(root)?.issue(&subject, &request, now, LIFE_LEFT_MIN)?;
    let identity = Identity::new(key, der, root.certificate_der.clone())?;
    Ok(tls::check(&identity, UnixTime::since_unix_epoch(now.since(Timestamp(0))))?)
}

/// PKCS#8 DER of a key that can sign, in any of the forms that OpenSSL writes.
fn private_key(text: &str) -> Option<Vec<u8>> {
    let candidates = match PrivateKeyDer::from_pem_slice(text.as_bytes()).ok()? {
        PrivateKeyDer::Pkcs8(key) => vec![Ok(key.secret_pkcs8_der().to_vec())],
        PrivateKeyDer::Pkcs1(key) => {
            vec![pkcs8(RSA_ENCRYPTION, &Any::null(), key.secret_pkcs1_der())]
        }
        PrivateKeyDer::Sec1(key) => [SECP_256_R_1, SECP_384_R_1]
            .into_iter()
            .map(|curve| pkcs8(ID_EC_PUBLIC_KEY, &Any::from(curve), key.secret_sec1_der()))
            .collect(),
        _ => return None,
    };
    candidates.into_iter().flatten().find(|der| RootKey::from_pkcs8_der(der).is_ok())
}

/// Wraps a bare key (RFC 5915, RFC 8017) in a `PrivateKeyInfo` (RFC 5208).
fn pkcs8(kind: ObjectIdentifier, parameters: &Any, key: &[u8]) -> der::Result<Vec<u8>> {
    let sequence = |parts: &[Vec<u8>]| Any::new(Tag::Sequence, parts.concat())?.to_der();
    let algorithm = sequence(&[kind.to_der()?, parameters.to_der()?])?;
    sequence(&[0u8.to_der()?, algorithm, OctetString::new(key)?.to_der()?])
}
