//! The people and machines that may log in, and the caller that represents them after login.

use super::credential::{CredentialKind, CredentialView};
use super::grants::Grants;
use super::oidc::OidcRule;
use super::rights::Access;
use crate::primitives::id::{CredentialId, IdentityId};
use crate::{Meta, Timestamp};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Somebody who may log in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub id: IdentityId,
    pub meta: Meta,
    /// Unique among the identities of all kinds.
    pub name: String,
    pub kind: IdentityKind,
    pub grants: Grants,
    /// The time at which all of the identity's credentials become invalid. A token's identity
    /// always has an expiry.
    pub expires_at: Option<Timestamp>,
}

impl Identity {
    /// Returns the identity's permissions.
    pub fn access(&self) -> Access {
        Access::sharing(self.name.clone(), self.grants.clone())
    }
}

/// How an identity gets its credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum IdentityKind {
    /// A person, who exchanges an invitation for a certificate on each computer.
    Person,
    /// A machine identity, which gets its single token when it is created.
    Token,
    /// Represents everyone whose token from a provider matches the rule. Each login gets a session.
    Oidc(OidcRule),
}

/// An identity with its credentials that have not expired.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdentityView {
    pub identity: Identity,
    pub credentials: Vec<CredentialView>,
}

/// The caller on whose behalf a node sends a request to the managers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Actor {
    /// The caller's name, which the store records as the author of any change.
    pub name: String,
    /// The credential by which the leader looks up the caller's permissions. `None` means root.
    pub credential: Option<CredentialId>,
}

impl Actor {
    /// Creates a caller with all permissions.
    pub fn root(name: impl Into<String>) -> Self {
        Self { name: name.into(), credential: None }
    }
}

/// The result of looking a valid credential up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Authenticated {
    pub credential: CredentialId,
    pub kind: CredentialKind,
    pub access: Arc<Access>,
    /// The earlier of the credential's and the identity's expiry.
    pub expires_at: Option<Timestamp>,
    /// The user or job, as the login's provider identifies it. Many people may share such an
    /// identity.
    pub subject: Option<String>,
}

impl Authenticated {
    /// Returns the caller as it is identified to the managers. Its name is the identity's name,
    /// followed by `/` and the subject if there is one.
    pub fn actor(&self) -> Actor {
        let name = self.access.name();
        let name =
            self.subject.as_ref().map_or_else(|| name.to_owned(), |who| format!("{name}/{who}"));
        Actor { name, credential: Some(self.credential) }
    }
}
