//! Checks a signed token, and reads its claims.

use crate::error::TokenError;
use crate::keys::KeySet;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, Validation};
use serde_json::{Map, Value};
use shoal_model::Timestamp;
use shoal_model::access::oidc::{Claims, SUBJECT, VerifiedToken};
use shoal_model::primitives::error::is_printable;
use shoal_model::primitives::id::{ProviderId, SpentTokenId};

const TOKEN_BYTES_MAX: usize = 32 << 10;
/// The longest subject (`sub`) that OpenID Connect allows.
const SUBJECT_BYTES_MAX: usize = 255;
/// By how much the clocks of a provider and a manager may differ.
const LEEWAY_SECONDS: i64 = 60;
/// Maximum token age. An older token is never accepted, so no token has to be remembered for
/// longer.
const AGE_SECONDS_MAX: i64 = 24 * 3600;
/// The times in a token are clamped to this value. A [`Timestamp`] can still hold it after
/// `LEEWAY_SECONDS` and `AGE_SECONDS_MAX` are added.
const TIME_SECONDS_MAX: i64 = 9_000_000_000;

type Payload = Map<String, Value>;

/// The claim values that a token must have.
#[derive(Debug, Clone, Copy)]
pub struct Expected<'a> {
    pub provider_id: ProviderId,
    pub issuer: &'a str,
    pub recipient: Recipient<'a>,
    pub now: Timestamp,
}

/// The recipient for which a token must have been issued.
#[derive(Debug, Clone, Copy)]
pub enum Recipient<'a> {
    /// A job's token must have this audience and no other. Otherwise any of its other recipients
    /// could replay it here.
    Cluster { audience: &'a str },
    /// A person's token was issued to this client. The device flow has no nonce.
    Client { id: &'a str, nonce: Option<&'a str> },
}

/// Returns the unverified issuer claim of a token. It is used only to choose among the providers
/// that an admin has added.
///
/// # Errors
/// Fails if the text is not a token, or names no issuer.
pub fn claimed_issuer(text: &str) -> Result<String, TokenError> {
    let payload: Payload = jsonwebtoken::dangerous::insecure_decode_claims(bounded(text)?)
        .map_err(|_| TokenError::Malformed)?;
    text_of(&payload, "iss").map(str::to_owned)
}

/// Checks the signature, the issuer, the audience and the times of a token.
///
/// # Errors
/// Fails if any of these is wrong or missing.
pub fn verify(
    text: &str,
    keys: &KeySet,
    expected: Expected<'_>,
) -> Result<VerifiedToken, TokenError> {
    let payload = signed_payload(bounded(text)?, keys)?;
    if text_of(&payload, "iss")? != expected.issuer {
        return Err(TokenError::Issuer);
    }
    let subject = text_of(&payload, SUBJECT)?;
    if subject.is_empty() || !is_printable(subject, SUBJECT_BYTES_MAX) {
        return Err(TokenError::Claim(SUBJECT));
    }
    let valid_until = valid_until(&payload, expected.now)?;
    let claims = claims(payload);
    check_recipient(&claims, expected.recipient)?;
    Ok(VerifiedToken { provider_id: expected.provider_id, id: id(text), valid_until, claims })
}

fn bounded(text: &str) -> Result<&str, TokenError> {
    if text.len() > TOKEN_BYTES_MAX { Err(TokenError::Malformed) } else { Ok(text) }
}

fn signed_payload(text: &str, keys: &KeySet) -> Result<Payload, TokenError> {
    crate::crypto::install();
    let header = jsonwebtoken::decode_header(text).map_err(|_| TokenError::Malformed)?;
    if header.alg.family() == AlgorithmFamily::Hmac {
        return Err(TokenError::Malformed);
    }
    let key = keys.find(header.kid.as_deref()).ok_or(TokenError::UnknownKey)?;
    // Let the library check only the signature. It would otherwise read the clock itself, and would
    // accept a list of issuers or audiences if any one of them matches.
    let mut only_signature = Validation::new(key.algorithm);
    only_signature.required_spec_claims.clear();
    only_signature.validate_exp = false;
    only_signature.validate_aud = false;
    match jsonwebtoken::decode(text, &key.public, &only_signature) {
        Ok(token) => Ok(token.claims),
        Err(err) => Err(match err.kind() {
            ErrorKind::InvalidSignature | ErrorKind::InvalidAlgorithm => TokenError::Signature,
            _ => TokenError::Malformed,
        }),
    }
}

fn text_of<'a>(payload: &'a Payload, name: &'static str) -> Result<&'a str, TokenError> {
    payload.get(name).and_then(Value::as_str).ok_or(TokenError::Claim(name))
}

fn valid_until(payload: &Payload, now: Timestamp) -> Result<Timestamp, TokenError> {
    let time = |name: &'static str| {
        let seconds = payload.get(name).and_then(Value::as_f64).ok_or(TokenError::Claim(name))?;
        Ok::<_, TokenError>((seconds as i64).clamp(0, TIME_SECONDS_MAX))
    };
    let made = time("iat")?;
    let first = if payload.contains_key("nbf") { time("nbf")?.max(made) } else { made };
    let last = Timestamp::from_seconds(time("exp")?.min(made + AGE_SECONDS_MAX) + LEEWAY_SECONDS);
    if now.seconds() < first - LEEWAY_SECONDS {
        return Err(TokenError::Early);
    }
    if now > last { Err(TokenError::Expired) } else { Ok(last) }
}

fn check_recipient(claims: &Claims, recipient: Recipient<'_>) -> Result<(), TokenError> {
    match recipient {
        Recipient::Cluster { audience } if claims.single("aud") == Some(audience) => Ok(()),
        Recipient::Cluster { audience } => Err(TokenError::Audience(audience.to_owned())),
        Recipient::Client { id, nonce } => {
            // A token with several audiences says in `azp` to which of them it was issued.
            let holder = if claims.0.contains_key("azp") { "azp" } else { "aud" };
            let is_listed = claims.values("aud").iter().any(|audience| audience == id);
            if !is_listed || claims.single(holder) != Some(id) {
                return Err(TokenError::Audience(id.to_owned()));
            }
            if nonce.is_some() && claims.single("nonce") != nonce {
                return Err(TokenError::Nonce);
            }
            Ok(())
        }
    }
}

/// Extracts the claims that are strings, numbers, booleans or lists of those. Any other value can
/// match no rule, and is left out.
fn claims(payload: Payload) -> Claims {
    let scalar = |value: Value| match value {
        Value::String(text) => Some(text),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    };
    let values = |value: Value| match value {
        Value::Array(list) => list.into_iter().filter_map(scalar).collect::<Vec<_>>(),
        other => scalar(other).into_iter().collect(),
    };
    Claims(payload.into_iter().map(|(name, value)| (name, values(value))).collect())
}

/// Returns a token's id. It excludes the signature, because anybody can turn an ECDSA signature
/// into another valid one.
fn id(text: &str) -> SpentTokenId {
    let signed = text.rsplit_once('.').map_or(text, |(signed, _)| signed);
    let digest = ring::digest::digest(&ring::digest::SHA256, signed.as_bytes());
    let bytes = digest.as_ref().iter().take(16);
    SpentTokenId::from_bits(bytes.fold(0, |bits, byte| bits << 8 | u128::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::Engine as _;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
    use ring::rand::SystemRandom;
    use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as P256, EcdsaKeyPair, KeyPair as _};
    use serde_json::json;

    const NOW: i64 = 1_800_000_000;
    const ISSUER: &str = "https://id.example";
    const JOB: Recipient<'static> = Recipient::Cluster { audience: "ours" };

    #[test]
    fn token_for_this_cluster_gives_its_claims() {
        let signer = Signer::new();
        let token = signer.token(json!({"id": 7, "groups": ["a", "b"], "ok": true, "map": {}}));
        let verified = signer.verify(&token, JOB).unwrap();
        assert_eq!(verified.claims.single("id"), Some("7"));
        assert_eq!(verified.claims.single("ok"), Some("true"));
        assert_eq!(verified.claims.values("groups"), ["a", "b"]);
        assert!(verified.claims.values("map").is_empty());
        assert_eq!(claimed_issuer(&token).unwrap(), ISSUER);
    }

    #[test]
    fn wrong_or_missing_claims_are_refused() {
        let signer = Signer::new();
        let audience = TokenError::Audience("ours".to_owned());
        for (changes, error) in [
            (json!({"aud": "theirs"}), audience.clone()),
            (json!({"aud": ["ours", "theirs"]}), audience.clone()),
            (json!({"aud": []}), audience.clone()),
            (json!({"aud": null}), audience),
            (json!({"iss": "https://id.example/"}), TokenError::Issuer),
            (json!({"iss": [ISSUER]}), TokenError::Claim("iss")),
            (json!({"sub": null}), TokenError::Claim("sub")),
            (json!({"sub": ""}), TokenError::Claim("sub")),
            (json!({"sub": "a\u{1b}[2J"}), TokenError::Claim("sub")),
            (json!({"exp": null}), TokenError::Claim("exp")),
            (json!({"iat": null}), TokenError::Claim("iat")),
            (json!({"exp": NOW - 61}), TokenError::Expired),
            (json!({"iat": NOW - 25 * 3600, "exp": 1e30}), TokenError::Expired),
            (json!({"nbf": NOW + 61}), TokenError::Early),
            (json!({"iat": 1e30, "exp": 1e30}), TokenError::Early),
        ] {
            assert_eq!(signer.verify(&signer.token(changes.clone()), JOB), Err(error), "{changes}");
        }
    }

    #[test]
    fn token_of_a_person_needs_our_client_and_the_nonce_of_its_login() {
        let signer = Signer::new();
        let client = Recipient::Client { id: "ours", nonce: Some("n") };
        for (changes, is_good) in [
            (json!({"nonce": "n"}), true),
            (json!({"nonce": "n", "aud": ["ours", "api"], "azp": "ours"}), true),
            (json!({"nonce": "n", "aud": ["ours", "api"]}), false),
            (json!({"nonce": "n", "azp": "theirs"}), false),
            (json!({"nonce": "n", "aud": "theirs", "azp": "ours"}), false),
            (json!({"nonce": "other"}), false),
            (json!({}), false),
        ] {
            let outcome = signer.verify(&signer.token(changes.clone()), client);
            assert_eq!(outcome.is_ok(), is_good, "{changes}");
        }
    }

    #[test]
    fn token_chooses_neither_key_nor_algorithm() {
        let (ours, thief) = (Signer::new(), Signer::new());
        let url = "https://thief.example/keys";
        for (signer, header, error) in [
            (&thief, json!({"alg": "ES256", "kid": "k"}), TokenError::Signature),
            (&thief, json!({"alg": "ES256", "jwk": thief.public()}), TokenError::Signature),
            (&thief, json!({"alg": "ES256", "jku": url, "x5u": url}), TokenError::Signature),
            (&ours, json!({"alg": "ES256", "kid": "other"}), TokenError::UnknownKey),
            (&ours, json!({"alg": "ES384", "kid": "k"}), TokenError::Signature),
            (&ours, json!({"alg": "RS256", "kid": "k"}), TokenError::Signature),
            (&ours, json!({"alg": "HS256", "kid": "k"}), TokenError::Malformed),
            (&ours, json!({"alg": "none", "kid": "k"}), TokenError::Malformed),
            (&ours, json!({"alg": "ES256", "crit": ["x"], "x": 1}), TokenError::Malformed),
        ] {
            let token = signer.sign(&header, json!({}));
            assert_eq!(ours.verify(&token, JOB), Err(error), "{header}");
        }
    }

    #[test]
    fn only_public_keys_for_signatures_are_used() {
        let with = |field: &str, value: &str| {
            let mut key = Signer::new().public();
            key[field] = value.into();
            key
        };
        let secret = json!({"kty": "oct", "alg": "HS256", "k": "c2VjcmV0"});
        for key in [secret, with("use", "enc"), with("alg", "HS256"), with("crv", "P-521")] {
            assert!(KeySet::parse(json!({"keys": [key]}).to_string().as_bytes()).is_err(), "{key}");
        }
    }

    #[test]
    fn another_signature_does_not_make_another_token() {
        let signer = Signer::new();
        let id = |token: &str| signer.verify(token, JOB).unwrap().id;
        let [first, second] = [(); 2].map(|()| signer.token(json!({})));
        assert_ne!(first, second);
        assert_eq!(id(&first), id(&second));
        assert_ne!(id(&first), id(&signer.token(json!({"jti": "2"}))));
    }

    struct Signer(EcdsaKeyPair);

    impl Signer {
        fn new() -> Self {
            let random = SystemRandom::new();
            let secret = EcdsaKeyPair::generate_pkcs8(&P256, &random).unwrap();
            Self(EcdsaKeyPair::from_pkcs8(&P256, secret.as_ref(), &random).unwrap())
        }

        fn public(&self) -> Value {
            let (x, y) = self.0.public_key().as_ref()[1..].split_at(32);
            json!({"kty": "EC", "crv": "P-256", "kid": "k", "x": BASE64.encode(x), "y": BASE64.encode(y)})
        }

        fn token(&self, changes: Value) -> String {
            self.sign(&json!({"alg": "ES256", "kid": "k"}), changes)
        }

        /// Signs a token with the default claims, modified by `changes`. A null in `changes`
        /// removes that claim.
        fn sign(&self, header: &Value, changes: Value) -> String {
            let usual =
                json!({"iss": ISSUER, "sub": "job", "aud": "ours", "iat": NOW, "exp": NOW + 300});
            let mut payload: Payload = serde_json::from_value(usual).unwrap();
            payload.extend(serde_json::from_value::<Payload>(changes).unwrap());
            payload.retain(|_, value| !value.is_null());
            let parts = [header.to_string(), Value::Object(payload).to_string()];
            let signed = parts.map(|part| BASE64.encode(part)).join(".");
            let signature = self.0.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
            format!("{signed}.{}", BASE64.encode(signature))
        }

        fn verify(
            &self,
            text: &str,
            recipient: Recipient<'_>,
        ) -> Result<VerifiedToken, TokenError> {
            let keys = KeySet::parse(json!({"keys": [self.public()]}).to_string().as_bytes());
            let now = Timestamp::from_seconds(NOW);
            let expected =
                Expected { provider_id: ProviderId::MIN, issuer: ISSUER, recipient, now };
            verify(text, &keys.unwrap(), expected)
        }
    }
}
