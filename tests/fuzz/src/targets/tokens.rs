//! The tokens that unauthenticated clients send to the access port, and the keys that a provider
//! publishes.

use super::target::Target;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use shoal_model::Timestamp;
use shoal_model::primitives::id::ProviderId;
use shoal_oidc::{Expected, KeySet, Recipient, claimed_issuer, verify};

pub(super) const TARGET: Target = Target {
    name: "tokens",
    run,
    seeds,
    words: "alg kid jwk jku crit b64 none HS256 RS256 ES256 EdDSA iss sub aud azp exp iat nbf 1e99 null keys kty",
};

const EXPECTED: Expected<'static> = Expected {
    provider_id: ProviderId::MIN,
    issuer: "https://id.example",
    recipient: Recipient::Cluster { audience: "ours" },
    now: Timestamp::from_seconds(1_800_000_000),
};

/// The input is tried as a token, as a set of keys, and as the two lines of a token that is then
/// signed.
fn run(input: &[u8]) {
    let [ours, thief] = [1, 2].map(signer);
    let keys = KeySet::parse(published(&ours).as_bytes()).expect("our own keys");
    let text = String::from_utf8_lossy(input);
    drop(claimed_issuer(&text));
    assert!(verify(&text, &keys, EXPECTED).is_err(), "a token passed without our signature");

    let (header, claims) = text.split_once('\n').unwrap_or((HEADER, &text));
    let forged = verify(&token(&thief, header, claims), &keys, EXPECTED);
    assert!(forged.is_err(), "a token passed with another signature");
    if let Ok(verified) = verify(&token(&ours, header, claims), &keys, EXPECTED) {
        assert_eq!(verified.claims.single("iss"), Some(EXPECTED.issuer));
        assert_eq!(verified.claims.single("aud"), Some("ours"));
        assert!(verified.claims.single("sub").is_some_and(|subject| !subject.is_empty()));
        assert!(verified.valid_until >= EXPECTED.now);
    }
    if let Ok(strange) = KeySet::parse(input) {
        for algorithm in ["EdDSA", "ES256", "RS256"] {
            let header = HEADER.replace("EdDSA", algorithm);
            drop(verify(&token(&ours, &header, CLAIMS), &strange, EXPECTED));
        }
    }
}

const HEADER: &str = r#"{"alg":"EdDSA","kid":"k"}"#;
const CLAIMS: &str = r#"{"iss":"https://id.example","sub":"job","aud":"ours","iat":1800000000,"exp":1800000300,"groups":["a",1]}"#;

fn signer(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("any 32 bytes are a key")
}

fn published(signer: &Ed25519KeyPair) -> String {
    let x = BASE64.encode(signer.public_key());
    format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","kid":"k","x":"{x}"}}]}}"#)
}

fn token(signer: &Ed25519KeyPair, header: &str, claims: &str) -> String {
    let signed = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
    format!("{signed}.{}", BASE64.encode(signer.sign(signed.as_bytes())))
}

fn seeds() -> Vec<Vec<u8>> {
    let keys = KeySet::parse(published(&signer(1)).as_bytes()).expect("our own keys");
    verify(&token(&signer(1), HEADER, CLAIMS), &keys, EXPECTED).expect("the seed is a good token");
    let rsa = r#"{"keys":[{"kty":"RSA","kid":"k","n":"AKs","e":"AQAB"}]}"#.to_owned();
    let texts = [
        format!("{HEADER}\n{CLAIMS}"),
        token(&signer(2), HEADER, CLAIMS),
        published(&signer(1)),
        rsa,
    ];
    texts.map(String::into_bytes).into()
}
