//! The keys of root CAs. Unlike a node's key, one that a user supplies may be ECDSA P-384 or RSA.

use crate::x509::X509Error;
use der::asn1::BitString;
use der::oid::ObjectIdentifier;
use der::oid::db::rfc5912::{
    ECDSA_WITH_SHA_256, ECDSA_WITH_SHA_384, ID_EC_PUBLIC_KEY, RSA_ENCRYPTION, SECP_256_R_1,
    SECP_384_R_1, SHA_256_WITH_RSA_ENCRYPTION, SHA_384_WITH_RSA_ENCRYPTION,
    SHA_512_WITH_RSA_ENCRYPTION,
};
use der::{Any, Decode, Encode};
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, RsaKeyPair, UnparsedPublicKey, VerificationAlgorithm};
use x509_cert::Certificate;
use x509_cert::spki::{AlgorithmIdentifierOwned, SubjectPublicKeyInfoOwned};

/// The private key of a root.
pub(crate) enum RootKey {
    /// An ECDSA key, with the algorithm of its signatures.
    Ecdsa(Box<EcdsaKeyPair>, ObjectIdentifier),
    Rsa(Box<RsaKeyPair>),
}

impl RootKey {
    pub(crate) fn from_pkcs8_der(der: &[u8]) -> Result<Self, X509Error> {
        for (curve, oid) in [
            (&signature::ECDSA_P256_SHA256_ASN1_SIGNING, ECDSA_WITH_SHA_256),
            (&signature::ECDSA_P384_SHA384_ASN1_SIGNING, ECDSA_WITH_SHA_384),
        ] {
            if let Ok(pair) = EcdsaKeyPair::from_pkcs8(curve, der, &SystemRandom::new()) {
                return Ok(Self::Ecdsa(Box::new(pair), oid));
            }
        }
        let pair = RsaKeyPair::from_pkcs8(der).map_err(|_| X509Error::RootKey)?;
        Ok(Self::Rsa(Box::new(pair)))
    }

    /// The algorithm of its signatures.
    pub(crate) fn algorithm(&self) -> AlgorithmIdentifierOwned {
        let (oid, parameters) = match self {
            Self::Ecdsa(_, oid) => (*oid, None),
            Self::Rsa(_) => (SHA_256_WITH_RSA_ENCRYPTION, Some(Any::null())),
        };
        AlgorithmIdentifierOwned { oid, parameters }
    }

    pub(crate) fn sign(&self, content: &[u8]) -> Result<BitString, X509Error> {
        let random = SystemRandom::new();
        let signed = match self {
            Self::Ecdsa(pair, _) => pair.sign(&random, content).map(|it| it.as_ref().to_vec()),
            Self::Rsa(pair) => {
                let mut bytes = vec![0; pair.public().modulus_len()];
                let done = pair.sign(&signature::RSA_PKCS1_SHA256, &random, content, &mut bytes);
                done.map(|()| bytes)
            }
        };
        Ok(BitString::from_bytes(&signed.map_err(|_| X509Error::Random)?)?)
    }
}

/// The public key of a root.
pub(crate) struct RootPublicKey(SubjectPublicKeyInfoOwned);

impl RootPublicKey {
    pub(crate) fn of_certificate(der: &[u8]) -> Result<Self, X509Error> {
        let info = Certificate::from_der(der)?.tbs_certificate.subject_public_key_info;
        let curves = [SECP_256_R_1, SECP_384_R_1].map(|curve| Some(Any::from(curve)));
        let is_known = info.algorithm.oid == RSA_ENCRYPTION
            || (info.algorithm.oid == ID_EC_PUBLIC_KEY
                && curves.contains(&info.algorithm.parameters));
        if is_known { Ok(Self(info)) } else { Err(X509Error::RootKey) }
    }

    /// Checks that this key has signed `certificate`. A key can't be mistaken for a key of another
    /// type, because their encodings differ.
    pub(crate) fn verify(&self, certificate: &Certificate) -> Result<(), X509Error> {
        let algorithm: &'static dyn VerificationAlgorithm =
            match certificate.signature_algorithm.oid {
                ECDSA_WITH_SHA_256 => &signature::ECDSA_P256_SHA256_ASN1,
                ECDSA_WITH_SHA_384 => &signature::ECDSA_P384_SHA384_ASN1,
                SHA_256_WITH_RSA_ENCRYPTION => &signature::RSA_PKCS1_2048_8192_SHA256,
                SHA_384_WITH_RSA_ENCRYPTION => &signature::RSA_PKCS1_2048_8192_SHA384,
                SHA_512_WITH_RSA_ENCRYPTION => &signature::RSA_PKCS1_2048_8192_SHA512,
                _ => return Err(X509Error::Signature),
            };
        UnparsedPublicKey::new(algorithm, self.0.subject_public_key.raw_bytes())
            .verify(&certificate.tbs_certificate.to_der()?, certificate.signature.raw_bytes())
            .map_err(|_| X509Error::Signature)
    }
}
