//! The public keys of a provider, each with the one algorithm that it is used with.

use crate::error::ProviderError;
use jsonwebtoken::{Algorithm, DecodingKey};
use serde::Deserialize;

/// The maximum number of keys per provider. Further keys are ignored.
const KEYS_MAX: usize = 64;

/// The keys with which a provider signs.
#[derive(Debug)]
pub struct KeySet(Vec<Key>);

#[derive(Debug)]
pub(crate) struct Key {
    id: Option<String>,
    pub(crate) algorithm: Algorithm,
    pub(crate) public: DecodingKey,
}

impl KeySet {
    /// Reads a JSON Web Key Set. Keys for encryption, shared secrets and keys of unknown kinds are
    /// left out.
    ///
    /// # Errors
    /// Fails if the JSON is not a key set, or if no usable key remains.
    pub fn parse(json: &[u8]) -> Result<Self, ProviderError> {
        #[derive(Deserialize)]
        struct Published {
            keys: Vec<serde_json::Value>,
        }
        let published: Published =
            serde_json::from_slice(json).map_err(|_| ProviderError::Unreadable("a set of keys"))?;
        let usable = published.keys.iter().filter_map(|key| Fields::deserialize(key).ok()?.key());
        let keys: Vec<Key> = usable.take(KEYS_MAX).collect();
        if keys.is_empty() { Err(ProviderError::NoKeys) } else { Ok(Self(keys)) }
    }

    /// Returns the key with this id. A token may omit the id only if there is just one key to
    /// choose from.
    pub(crate) fn find(&self, id: Option<&str>) -> Option<&Key> {
        match (id, self.0.as_slice()) {
            (None, [only]) => Some(only),
            (None, _) => None,
            (Some(_), keys) => keys.iter().find(|key| key.id.as_deref() == id),
        }
    }
}

/// One key as it is published (RFC 7517).
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    kty: String,
    crv: String,
    kid: Option<String>,
    alg: Option<String>,
    r#use: Option<String>,
    n: String,
    e: String,
    x: String,
    y: String,
}

impl Fields {
    fn key(self) -> Option<Key> {
        if self.r#use.as_deref().is_some_and(|purpose| purpose != "sig") {
            return None;
        }
        let (usual, public) = match (self.kty.as_str(), self.crv.as_str()) {
            ("RSA", _) => (Algorithm::RS256, DecodingKey::from_rsa_components(&self.n, &self.e)),
            ("EC", "P-256") => {
                (Algorithm::ES256, DecodingKey::from_ec_components(&self.x, &self.y))
            }
            ("EC", "P-384") => {
                (Algorithm::ES384, DecodingKey::from_ec_components(&self.x, &self.y))
            }
            ("OKP", "Ed25519") => (Algorithm::EdDSA, DecodingKey::from_ed_components(&self.x)),
            _ => return None,
        };
        let algorithm = self.alg.map_or(Some(usual), |name| name.parse().ok())?;
        let key = Key { id: self.kid, algorithm, public: public.ok()? };
        (algorithm.family() == usual.family()).then_some(key)
    }
}
