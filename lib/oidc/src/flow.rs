//! The secret of one login, which only the browser or the client keeps.

use crate::error::LoginError;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use oauth2::{PkceCodeChallenge, PkceCodeVerifier};
use shoal_model::primitives::id::ProviderId;
use std::str::FromStr;

/// Ties the steps of a login together. The state, the nonce and the PKCE verifier all derive from
/// this secret, so only the party that started a login can finish it.
pub struct Flow {
    provider_id: ProviderId,
    secret: [u8; 32],
}

impl Flow {
    /// The caller supplies the random secret.
    pub const fn new(provider_id: ProviderId, secret: [u8; 32]) -> Self {
        Self { provider_id, secret }
    }

    /// The provider with which the login was begun.
    pub const fn provider_id(&self) -> ProviderId {
        self.provider_id
    }

    /// Returns the flow as text, for the browser or the client to keep.
    pub fn reveal(&self) -> String {
        format!("{}.{}", self.provider_id, BASE64.encode(self.secret))
    }

    pub(crate) fn state(&self) -> String {
        self.derive("state")
    }

    pub(crate) fn nonce(&self) -> String {
        self.derive("nonce")
    }

    pub(crate) fn verifier(&self) -> PkceCodeVerifier {
        PkceCodeVerifier::new(self.derive("verifier"))
    }

    pub(crate) fn challenge(&self) -> PkceCodeChallenge {
        PkceCodeChallenge::from_code_verifier_sha256(&self.verifier())
    }

    /// Derives the value for `purpose` from the flow's secret. It has 43 characters, which is the
    /// least that PKCE allows for a verifier.
    fn derive(&self, purpose: &str) -> String {
        let key = ring::hmac::Key::new(ring::hmac::HMAC_SHA256, &self.secret);
        BASE64.encode(ring::hmac::sign(&key, format!("{purpose} {}", self.provider_id).as_bytes()))
    }
}

impl FromStr for Flow {
    type Err = LoginError;

    fn from_str(text: &str) -> Result<Self, LoginError> {
        let read = || {
            let (provider_id, secret) = text.split_once('.')?;
            Some(Self::new(provider_id.parse().ok()?, BASE64.decode(secret).ok()?.try_into().ok()?))
        };
        read().ok_or(LoginError::OtherFlow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn no_two_values_of_any_logins_are_the_same() {
        let flows = [(1, 1), (1, 2), (2, 1)]
            .map(|(provider, secret)| Flow::new(ProviderId::from_bits(provider), [secret; 32]));
        let values = |flow: &Flow| [flow.state(), flow.nonce(), flow.verifier().into_secret()];
        assert_eq!(flows.iter().flat_map(values).collect::<BTreeSet<_>>().len(), 9);
        assert_eq!(values(&flows[0].reveal().parse().unwrap()), values(&flows[0]));
    }
}
