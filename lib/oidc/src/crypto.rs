//! Verifies signatures for jsonwebtoken, with ring. Nothing can be signed, and there is no HMAC.

use jsonwebtoken::crypto::{CryptoProvider, JwtVerifier, KeyUtils};
use jsonwebtoken::errors::{ErrorKind, Result};
use jsonwebtoken::signature::{Error as BadSignature, Verifier};
use jsonwebtoken::{Algorithm, DecodingKey, DecodingKeyKind};
use ring::signature::{
    self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey, VerificationAlgorithm,
};

static RING: CryptoProvider = CryptoProvider {
    signer_factory: |_, _| Err(ErrorKind::UnsupportedAlgorithm.into()),
    verifier_factory: verifier,
    key_utils: KeyUtils::new_unimplemented(),
};

/// Installs the crypto provider. Must be called before jsonwebtoken verifies anything, or it
/// panics.
pub(crate) fn install() {
    // Only the first call has an effect.
    RING.install_default().ok();
}

enum PublicKey {
    Rsa(&'static RsaParameters, RsaPublicKeyComponents<Vec<u8>>),
    Curve(UnparsedPublicKey<Vec<u8>>),
}

struct RingVerifier {
    algorithm: Algorithm,
    key: PublicKey,
}

impl Verifier<Vec<u8>> for RingVerifier {
    fn verify(&self, message: &[u8], signature: &Vec<u8>) -> std::result::Result<(), BadSignature> {
        let outcome = match &self.key {
            PublicKey::Rsa(parameters, key) => key.verify(parameters, message, signature),
            PublicKey::Curve(key) => key.verify(message, signature),
        };
        outcome.map_err(|_| BadSignature::new())
    }
}

impl JwtVerifier for RingVerifier {
    fn algorithm(&self) -> Algorithm {
        self.algorithm
    }
}

fn verifier(algorithm: &Algorithm, key: &DecodingKey) -> Result<Box<dyn JwtVerifier>> {
    if algorithm.family() != key.family() {
        return Err(ErrorKind::InvalidAlgorithm.into());
    }
    let key = match algorithm {
        Algorithm::RS256 => rsa(&signature::RSA_PKCS1_2048_8192_SHA256, key)?,
        Algorithm::RS384 => rsa(&signature::RSA_PKCS1_2048_8192_SHA384, key)?,
        Algorithm::RS512 => rsa(&signature::RSA_PKCS1_2048_8192_SHA512, key)?,
        Algorithm::PS256 => rsa(&signature::RSA_PSS_2048_8192_SHA256, key)?,
        Algorithm::PS384 => rsa(&signature::RSA_PSS_2048_8192_SHA384, key)?,
        Algorithm::PS512 => rsa(&signature::RSA_PSS_2048_8192_SHA512, key)?,
        Algorithm::ES256 => curve(&signature::ECDSA_P256_SHA256_FIXED, key)?,
        Algorithm::ES384 => curve(&signature::ECDSA_P384_SHA384_FIXED, key)?,
        Algorithm::EdDSA => curve(&signature::ED25519, key)?,
        _ => return Err(ErrorKind::UnsupportedAlgorithm.into()),
    };
    Ok(Box::new(RingVerifier { algorithm: *algorithm, key }))
}

fn rsa(parameters: &'static RsaParameters, key: &DecodingKey) -> Result<PublicKey> {
    let DecodingKeyKind::RsaModulusExponent { n, e } = key.kind() else {
        return Err(ErrorKind::InvalidKeyFormat.into());
    };
    // Some providers pad a number with a leading zero byte, which ring rejects.
    let number = |bytes: &[u8]| bytes.iter().copied().skip_while(|byte| *byte == 0).collect();
    Ok(PublicKey::Rsa(parameters, RsaPublicKeyComponents { n: number(n), e: number(e) }))
}

fn curve(algorithm: &'static dyn VerificationAlgorithm, key: &DecodingKey) -> Result<PublicKey> {
    Ok(PublicKey::Curve(UnparsedPublicKey::new(algorithm, key.try_get_as_bytes()?.to_vec())))
}
