//! Logins by OpenID Connect: the providers that a cluster trusts, and the rules that tie their
//! tokens to identities. See `docs/reference/single-sign-on.md`.

use crate::primitives::id::{ProviderId, SpentTokenId};
use crate::primitives::redacted::Redacted;
use crate::{Meta, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The claim that names a person or a job at its provider.
pub const SUBJECT: &str = "sub";

/// The issuer of the tokens of GitHub Actions.
pub const GITHUB_ISSUER: &str = "https://token.actions.githubusercontent.com";

/// The issuer of the tokens of jobs at gitlab.com.
pub const GITLAB_ISSUER: &str = "https://gitlab.com";

/// An OpenID Connect provider, whose signed tokens identify a person or a CI job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Provider {
    pub id: ProviderId,
    pub meta: Meta,
    pub spec: ProviderSpec,
}

/// A provider's settings, as configured by an admin.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderSpec {
    pub name: String,
    /// The URL that must match the `iss` claim of the provider's tokens exactly.
    pub issuer: String,
    /// The CAs that are trusted for TLS connections to the provider, in addition to the system's
    /// CAs.
    pub authorities_der: Vec<Vec<u8>>,
    pub purpose: Purpose,
}

/// Whether a provider authenticates people or CI jobs. A token for one purpose is never accepted
/// for the other.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Purpose {
    People(OauthClient),
    Jobs(CiSystem),
}

/// The cluster's OAuth client registration at a provider that authenticates people.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OauthClient {
    pub id: String,
    /// The client secret. `None` for a public client, and blanked in list responses.
    pub secret: Option<Redacted<String>>,
    /// The scopes that a login asks for, besides `openid`.
    pub scopes: Vec<String>,
}

/// The system that runs the jobs. It determines which claims a rule must name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CiSystem {
    GitHub,
    GitLab,
    Other,
}

/// A rule that selects the provider tokens that may log in as an identity.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OidcRule {
    pub provider_id: ProviderId,
    /// The claims that a token must all have. A rule without claims matches no token.
    pub claims: BTreeMap<String, String>,
    /// How long a login lasts.
    pub lifetime: Duration,
}

/// The claims of a token, as text. A claim that is a list has several values.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Claims(pub BTreeMap<String, Vec<String>>);

impl Claims {
    /// All values of a claim.
    pub fn values(&self, name: &str) -> &[String] {
        self.0.get(name).map_or(&[], Vec::as_slice)
    }

    /// The value of a claim that has exactly one.
    pub fn single(&self, name: &str) -> Option<&str> {
        if let [value] = self.values(name) { Some(value) } else { None }
    }
}

/// A token whose signature, issuer, audience and times a manager has checked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifiedToken {
    pub provider_id: ProviderId,
    /// Derived from the digest of the token's signed part, because one token can have several valid
    /// signatures.
    pub id: SpentTokenId,
    /// No manager accepts the token after this time.
    pub valid_until: Timestamp,
    pub claims: Claims,
}

/// Remembers that a job's token has been used, for as long as that token is valid.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpentToken {
    pub id: SpentTokenId,
    pub meta: Meta,
    /// The name of the identity that the token logged in as.
    pub identity: String,
    pub valid_until: Timestamp,
}

/// The outcome of a login through a provider.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProviderLogin {
    /// The name of the identity.
    pub name: String,
    pub expires_at: Timestamp,
}
