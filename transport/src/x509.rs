//! X.509 with the one algorithm of nodes' keys, ECDSA P-256 with SHA-256: ring signs, x509-cert
//! encodes.
//!
//! This module never decides whether a peer is trusted: rustls verifies the chain at each
//! handshake.

use der::asn1::{BitString, SetOfVec};
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5912::{ECDSA_WITH_SHA_256, ID_EC_PUBLIC_KEY, SECP_256_R_1};
use der::{Any, Encode, Tag};
use ring::rand::SystemRandom;
use ring::signature::{
    ECDSA_P256_SHA256_ASN1, ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair, KeyPair as _,
    UnparsedPublicKey,
};
use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::name::{Name, RdnSequence, RelativeDistinguishedName};
use x509_cert::spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned};

pub(crate) const SIGNATURE_ALGORITHM: AlgorithmIdentifierOwned =
    AlgorithmIdentifierOwned { oid: ECDSA_WITH_SHA_256, parameters: None };

/// Why a key, a certificate or a signing request can't be read or written.
#[derive(Debug, thiserror::Error)]
pub enum X509Error {
    #[error("invalid DER encoding")]
    Der(#[from] der::Error),
    #[error("the key is not a valid ECDSA P-256 key")]
    Key,
    #[error("the root's key is not ECDSA P-256, ECDSA P-384 or RSA")]
    RootKey,
    #[error("the signature is not valid")]
    Signature,
    #[error("failed to get random bytes")]
    Random,
}

/// A private key with its public half.
pub(crate) struct KeyPair {
    pair: EcdsaKeyPair,
    pub(crate) pkcs8_der: Vec<u8>,
    pub(crate) public: PublicKey,
}

impl KeyPair {
    pub(crate) fn generate() -> Result<Self, X509Error> {
        let random = SystemRandom::new();
        let der = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &random);
        Self::from_pkcs8_der(der.map_err(|_| X509Error::Random)?.as_ref())
    }

    pub(crate) fn from_pkcs8_der(der: &[u8]) -> Result<Self, X509Error> {
        let random = SystemRandom::new();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, der, &random)
            .map_err(|_| X509Error::Key)?;
        let public = PublicKey::new(SubjectPublicKeyInfoOwned {
            algorithm: key_algorithm(),
            subject_public_key: BitString::from_bytes(pair.public_key().as_ref())?,
        })?;
        Ok(Self { pair, pkcs8_der: der.to_vec(), public })
    }

    pub(crate) fn sign(&self, content: &impl Encode) -> Result<BitString, X509Error> {
        let signature = self.pair.sign(&SystemRandom::new(), &content.to_der()?);
        Ok(BitString::from_bytes(signature.map_err(|_| X509Error::Random)?.as_ref())?)
    }
}

/// A public key on the curve P-256.
#[derive(Debug)]
pub(crate) struct PublicKey {
    pub(crate) info: SubjectPublicKeyInfoOwned,
    /// SHA-256 of the DER encoding of `info`.
    pub(crate) digest: [u8; 32],
}

impl PublicKey {
    pub(crate) fn new(info: SubjectPublicKeyInfoOwned) -> Result<Self, X509Error> {
        // A key with unused bits is rejected, because they would give one key several encodings,
        // and so several digests.
        if info.algorithm != key_algorithm() || info.subject_public_key.has_unused_bits() {
            return Err(X509Error::Key);
        }
        Ok(Self { digest: sha256(&info.to_der()?), info })
    }

    pub(crate) fn verify(
        &self,
        content: &impl Encode,
        signature: &BitString,
    ) -> Result<(), X509Error> {
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, self.info.subject_public_key.raw_bytes())
            .verify(&content.to_der()?, signature.raw_bytes())
            .map_err(|_| X509Error::Signature)
    }
}

fn key_algorithm() -> AlgorithmIdentifierOwned {
    AlgorithmIdentifierOwned { oid: ID_EC_PUBLIC_KEY, parameters: Some(Any::from(SECP_256_R_1)) }
}

/// SHA-256 of a DER encoding: names a root certificate in join tokens and a public key in node
/// objects.
pub fn sha256(der: &[u8]) -> [u8; 32] {
    let mut bytes = [0; 32];
    bytes.copy_from_slice(ring::digest::digest(&ring::digest::SHA256, der).as_ref());
    bytes
}

/// A distinguished name with these attributes, in this order.
pub(crate) fn name(attributes: &[(ObjectIdentifier, &str)]) -> der::Result<Name> {
    let parts = attributes.iter().map(|&(oid, text)| {
        let value = Any::new(Tag::Utf8String, text.as_bytes())?;
        Ok(RelativeDistinguishedName(SetOfVec::try_from([AttributeTypeAndValue { oid, value }])?))
    });
    parts.collect::<der::Result<_>>().map(RdnSequence)
}

/// The common name in the subject of a certificate.
pub fn common_name(certificate_der: &[u8]) -> Option<String> {
    let certificate = <x509_cert::Certificate as der::Decode>::from_der(certificate_der).ok()?;
    attribute(&certificate.tbs_certificate.subject, der::oid::db::rfc4519::CN).map(str::to_owned)
}

/// The first attribute of a kind in a distinguished name.
pub(crate) fn attribute(name: &Name, oid: ObjectIdentifier) -> Option<&str> {
    let found = name.0.iter().flat_map(|part| part.0.iter()).find(|found| found.oid == oid)?;
    std::str::from_utf8(found.value.value()).ok()
}
