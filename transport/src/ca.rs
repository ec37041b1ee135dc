//! The certificate authority of a cluster: pure cryptography, no store, no clock.
//!
//! A node certificate identifies the node: common name = node id, organisational unit = role,
//! organisation = cluster id. Everything in a signing request except its key is ignored: the issuer
//! sets the subject.

pub mod site;

use crate::root_key::RootKey;
pub use crate::x509::sha256;
use crate::x509::{self, KeyPair, PublicKey, X509Error};
use der::asn1::{OctetString, UtcTime};
use der::oid::AssociatedOid;
use der::oid::db::rfc4519::{CN, O, OU};
use der::oid::db::rfc5280::{ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH};
use der::{DateTime, Decode, Encode};
use ring::rand::{SecureRandom, SystemRandom};
use shoal_model::cluster::{Redacted, RootCa};
use shoal_model::{ClusterId, NodeId, NodeRole, Timestamp};
use std::time::Duration;
use x509_cert::ext::Extension;
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, KeyUsages,
    SubjectKeyIdentifier,
};
use x509_cert::name::Name;
use x509_cert::request::CertReq;
use x509_cert::serial_number::SerialNumber;
use x509_cert::time::{Time, Validity};
use x509_cert::{Certificate, TbsCertificate, Version};

/// How far a certificate's validity is backdated. This is for peers that reject a certificate that
/// is not valid yet, as version 0.1.0 does.
pub const BACKDATE: Duration = Duration::from_secs(3600);

/// Life of a root certificate: 20 years.
pub const ROOT_VALIDITY: Duration = Duration::from_secs(20 * 365 * 24 * 3600);

/// Maximum bytes of a signing request. Ours have fewer than 300.
pub const SIGNING_REQUEST_BYTES_MAX: usize = 4096;

const SERIAL_BYTES: usize = 16;

/// Why a certificate could not be made.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// A key pair could not be made.
    #[error("failed to generate a key pair")]
    MakeKey(#[source] X509Error),
    /// The root certificate could not be made.
    #[error("failed to create the root certificate")]
    MakeRoot(#[source] X509Error),
    /// The stored root certificate or key is damaged.
    #[error("failed to read the root certificate and its key")]
    ReadRoot(#[source] X509Error),
    /// The request is too large to be one of ours.
    #[error(
        "the signing request is {bytes} bytes; at most {SIGNING_REQUEST_BYTES_MAX} are allowed"
    )]
    RequestTooLarge { bytes: usize },
    /// The request is malformed, or its signature is wrong.
    #[error("failed to read the signing request")]
    ReadRequest(#[source] X509Error),
    /// The request's key is not ECDSA P-256.
    #[error("the key of the signing request is not an ECDSA P-256 key")]
    WrongKeyKind,
    /// The certificate could not be signed.
    #[error("failed to sign the certificate of node `{node_id}`")]
    Sign {
        node_id: NodeId,
        #[source]
        err: X509Error,
    },
}

/// The node that a certificate names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Subject {
    pub node_id: NodeId,
    pub role: NodeRole,
    pub cluster_id: ClusterId,
}

/// A signing request whose signature has been verified: the caller has the private key.
#[derive(Debug)]
pub struct SigningRequest {
    public_key: PublicKey,
    bare_der: Option<Vec<u8>>,
}

impl SigningRequest {
    /// Reads a PKCS#10 request and verifies its signature.
    ///
    /// # Errors
    /// [`CaError::RequestTooLarge`], [`CaError::ReadRequest`], [`CaError::WrongKeyKind`].
    pub fn parse(der: &[u8]) -> Result<Self, CaError> {
        if der.len() > SIGNING_REQUEST_BYTES_MAX {
            return Err(CaError::RequestTooLarge { bytes: der.len() });
        }
        let request = CertReq::from_der(der).map_err(|err| CaError::ReadRequest(err.into()))?;
        let public_key =
            PublicKey::new(request.info.public_key.clone()).map_err(|_| CaError::WrongKeyKind)?;
        public_key.verify(&request.info, &request.signature).map_err(CaError::ReadRequest)?;
        let is_bare = request.info.subject.is_empty() && request.info.attributes.is_empty();
        Ok(Self { public_key, bare_der: is_bare.then(|| der.to_vec()) })
    }

    /// Returns the request's original DER, provided that it contains nothing but the key.
    pub(crate) fn bare_der(&self) -> Option<&[u8]> {
        self.bare_der.as_deref()
    }

    /// SHA-256 of the public key (SubjectPublicKeyInfo), which identifies a node.
    pub const fn public_key_digest(&self) -> [u8; 32] {
        self.public_key.digest
    }
}

/// A loaded certificate authority.
pub struct Authority {
    certificate_der: Vec<u8>,
    issuer: Issuer,
}

impl std::fmt::Debug for Authority {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Authority").finish_non_exhaustive()
    }
}

impl Authority {
    /// Makes the root certificate and key of a new cluster.
    ///
    /// # Errors
    /// [`CaError::MakeKey`], [`CaError::MakeRoot`].
    pub fn generate(cluster_id: ClusterId, now: Timestamp) -> Result<RootCa, CaError> {
        let key = KeyPair::generate().map_err(CaError::MakeKey)?;
        let key_der = Redacted(key.pkcs8_der.clone());
        let certificate_der = root_certificate(&key, cluster_id, now).map_err(CaError::MakeRoot)?;
        Ok(RootCa { certificate_der, key_der })
    }

    /// Loads the CA that the store keeps.
    ///
    /// # Errors
    /// [`CaError::ReadRoot`].
    pub fn load(root: &RootCa) -> Result<Self, CaError> {
        let key = RootKey::from_pkcs8_der(&root.key_der.0).map_err(CaError::ReadRoot)?;
        let certificate = Certificate::from_der(&root.certificate_der)
            .map_err(|err| CaError::ReadRoot(err.into()))?;
        let own = certificate.tbs_certificate;
        let identifier = own.get::<SubjectKeyIdentifier>().ok().flatten().map(|(_, it)| it.0);
        let issuer = Issuer { name: own.subject, key, identifier };
        Ok(Self { certificate_der: root.certificate_der.clone(), issuer })
    }

    /// DER of the root certificate.
    pub fn certificate_der(&self) -> &[u8] {
        &self.certificate_der
    }

    /// Digest of the root certificate, as join tokens carry it.
    pub fn digest(&self) -> [u8; 32] {
        sha256(&self.certificate_der)
    }

    /// Issues a certificate for `subject` with the key of `request`, valid from [`BACKDATE`] before
    /// `now` until `validity` after it.
    ///
    /// # Errors
    /// [`CaError::Sign`].
    pub fn issue(
        &self,
        subject: &Subject,
        request: &SigningRequest,
        now: Timestamp,
        validity: Duration,
    ) -> Result<Vec<u8>, CaError> {
        period(now, validity)
            .and_then(|period| node_certificate(&self.issuer, subject, &request.public_key, period))
            .map_err(|err| CaError::Sign { node_id: subject.node_id, err })
    }
}

fn root_certificate(
    key: &KeyPair,
    cluster_id: ClusterId,
    now: Timestamp,
) -> Result<Vec<u8>, X509Error> {
    let name = x509::name(&[(CN, "shoal cluster root"), (O, &cluster_id.to_string())])?;
    let extensions = vec![
        critical(&BasicConstraints { ca: true, path_len_constraint: Some(0) })?,
        critical(&KeyUsage(KeyUsages::KeyCertSign | KeyUsages::CRLSign))?,
    ];
    let signer = RootKey::from_pkcs8_der(&key.pkcs8_der)?;
    let issuer = Issuer { name: name.clone(), key: signer, identifier: None };
    issuer.sign(name, &key.public, period(now, ROOT_VALIDITY)?, extensions)
}

fn node_certificate(
    issuer: &Issuer,
    subject: &Subject,
    key: &PublicKey,
    period: Validity,
) -> Result<Vec<u8>, X509Error> {
    let name = x509::name(&[
        (CN, &subject.node_id.to_string()),
        (OU, subject.role.as_str()),
        (O, &subject.cluster_id.to_string()),
    ])?;
    let mut extensions = vec![
        critical(&BasicConstraints { ca: false, path_len_constraint: None })?,
        critical(&KeyUsage(KeyUsages::DigitalSignature.into()))?,
        extension(&ExtendedKeyUsage(vec![ID_KP_SERVER_AUTH, ID_KP_CLIENT_AUTH]))?,
    ];
    if issuer.identifier.is_some() {
        let key_identifier = issuer.identifier.clone();
        extensions
            .push(extension(&AuthorityKeyIdentifier { key_identifier, ..Default::default() })?);
    }
    issuer.sign(name, key, period, extensions)
}

struct Issuer {
    name: Name,
    key: RootKey,
    /// The key identifier from the root's certificate, by which OpenSSL finds an issuer.
    identifier: Option<OctetString>,
}

impl Issuer {
    fn sign(
        &self,
        subject: Name,
        key: &PublicKey,
        validity: Validity,
        mut extensions: Vec<Extension>,
    ) -> Result<Vec<u8>, X509Error> {
        let mut serial = [0; SERIAL_BYTES];
        SystemRandom::new().fill(&mut serial).map_err(|_| X509Error::Random)?;
        // RFC 5280 §4.1.2.2: a serial number is positive.
        serial[0] = serial[0] & 0x7f | 0x01;
        extensions.push(extension(&SubjectKeyIdentifier(key_identifier(key)?))?);
        let tbs_certificate = TbsCertificate {
            version: Version::V3,
            serial_number: SerialNumber::new(&serial)?,
            signature: self.key.algorithm(),
            issuer: self.name.clone(),
            validity,
            subject,
            subject_public_key_info: key.info.clone(),
            issuer_unique_id: None,
            subject_unique_id: None,
            extensions: Some(extensions),
        };
        let signature = self.key.sign(&tbs_certificate.to_der()?)?;
        let signature_algorithm = self.key.algorithm();
        Ok(Certificate { tbs_certificate, signature_algorithm, signature }.to_der()?)
    }
}

/// The first 160 bits of the key's digest (RFC 7093, section 2).
fn key_identifier(key: &PublicKey) -> der::Result<OctetString> {
    OctetString::new(&key.digest[..20])
}

fn extension<T: AssociatedOid + Encode>(value: &T) -> der::Result<Extension> {
    Ok(Extension {
        extn_id: T::OID,
        critical: false,
        extn_value: OctetString::new(value.to_der()?)?,
    })
}

fn critical<T: AssociatedOid + Encode>(value: &T) -> der::Result<Extension> {
    Ok(Extension { critical: true, ..extension(value)? })
}

fn period(now: Timestamp, validity: Duration) -> Result<Validity, X509Error> {
    // RFC 5280 §4.1.2.5: UTCTime up to 2049, GeneralizedTime from 2050.
    let time = |since_epoch| -> der::Result<Time> {
        let at = DateTime::from_unix_duration(since_epoch)?;
        Ok(UtcTime::from_date_time(at).map_or(Time::GeneralTime(at.into()), Time::UtcTime))
    };
    let now = now.since(Timestamp(0));
    Ok(Validity {
        not_before: time(now.saturating_sub(BACKDATE))?,
        not_after: time(now.saturating_add(validity))?,
    })
}
