//! Credentials, which authenticate an identity. The store holds only digests.

use crate::primitives::id::{CredentialId, IdentityId};
use crate::rpc::{ErrorCode, RpcError};
use crate::{Meta, Timestamp};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::fmt;
use std::time::Duration;

/// The SHA-256 of the credential that a client presents. Each kind of credential is hashed in its
/// own namespace, so that a certificate, which is public, can't be used as a token.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialDigest([u8; 32]);

impl CredentialDigest {
    /// The digest of the full text of a token or of a login session.
    pub fn of_token(text: &str) -> Self {
        Self::of("token", text.as_bytes())
    }

    /// The digest of an invitation's secret.
    pub fn of_invitation(text: &str) -> Self {
        Self::of("invitation", text.as_bytes())
    }

    /// The digest of the code in a browser login link.
    pub fn of_link(text: &str) -> Self {
        Self::of("link", text.as_bytes())
    }

    /// The digest of a client certificate. It authenticates the client only after a handshake in
    /// which the client has used its private key.
    pub fn of_certificate(der: &[u8]) -> Self {
        Self::of("certificate", der)
    }

    /// The id of the credential with this digest. The id is not secret, and reveals nothing about
    /// the digest.
    pub fn id(&self) -> CredentialId {
        let Self(hash) = Self::of("id", &self.0);
        CredentialId::from_bits(
            hash.iter().take(16).fold(0, |bits, &byte| bits << 8 | u128::from(byte)),
        )
    }

    fn of(domain: &str, bytes: &[u8]) -> Self {
        Self(
            Sha256::new()
                .chain_update(domain)
                .chain_update([0_u8])
                .chain_update(bytes)
                .finalize()
                .into(),
        )
    }
}

impl fmt::Debug for CredentialDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[digest]")
    }
}

/// How a credential is presented, and what it can be used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CredentialKind {
    /// Can only be exchanged for a certificate, once.
    Invitation,
    /// A person's login on one computer.
    Certificate,
    /// The only credential of a machine identity.
    Token,
    /// A short-lived token for a browser, or for a login through a provider.
    Session,
    /// Can only be exchanged for a browser session, once.
    Link,
}

impl CredentialKind {
    /// The name used in lists and messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Invitation => "invitation",
            Self::Certificate => "certificate",
            Self::Token => "token",
            Self::Session => "session",
            Self::Link => "link",
        }
    }
}

/// A credential that authenticates an identity. It is immutable.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// [`CredentialDigest::id`].
    pub id: CredentialId,
    pub meta: Meta,
    pub identity_id: IdentityId,
    pub kind: CredentialKind,
    pub digest: CredentialDigest,
    /// When the credential expires. Only a certificate may have no expiry.
    pub expires_at: Option<Timestamp>,
    /// The user or job, as the login's provider identifies it.
    pub subject: Option<String>,
    /// The name of the computer that has the certificate, as reported by the client.
    pub device: Option<String>,
    /// The login that created this link, session or invitation. This credential becomes invalid
    /// when that login ends. The parent of an invitation is an admin's login, and so may belong to
    /// another identity.
    pub parent: Option<CredentialId>,
    /// The invitation that was exchanged for this certificate.
    pub invitation: Option<CredentialId>,
}

/// A credential that is to be stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewCredential {
    pub kind: CredentialKind,
    pub digest: CredentialDigest,
    /// `None` selects the default lifetime for this kind of credential.
    pub lifetime: Option<Duration>,
    /// See [`Credential::subject`].
    pub subject: Option<String>,
}

/// A [`Credential`] without its digest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CredentialView {
    pub id: CredentialId,
    pub kind: CredentialKind,
    pub created_at: Timestamp,
    pub expires_at: Option<Timestamp>,
    pub subject: Option<String>,
    pub device: Option<String>,
}

impl From<&Credential> for CredentialView {
    fn from(credential: &Credential) -> Self {
        Self {
            id: credential.id,
            kind: credential.kind,
            created_at: credential.meta.created_at,
            expires_at: credential.expires_at,
            subject: credential.subject.clone(),
            device: credential.device.clone(),
        }
    }
}

/// Why a credential gives no access.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum LoginRefusal {
    #[error(
        "this login is not known: it has expired or was removed; log in again, or ask an admin for \
         a new invitation or token"
    )]
    Unknown,
    #[error("this login has expired: log in again, or ask an admin for a new invitation or token")]
    Expired,
    /// The manager's store may be stale, so it can't tell whether the credential has been removed.
    #[error(
        "this manager has lost contact with the leader, and can't verify logins. If this happens \
         on every manager, the cluster has lost its quorum: an admin can run `shoal status` on a \
         manager to see why"
    )]
    OutOfTouch,
}

impl From<LoginRefusal> for RpcError {
    fn from(refusal: LoginRefusal) -> Self {
        let code = match refusal {
            LoginRefusal::Unknown | LoginRefusal::Expired => ErrorCode::PermissionDenied,
            LoginRefusal::OutOfTouch => ErrorCode::Unavailable,
        };
        Self::new(code, refusal.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn same_bytes_are_another_credential_when_shown_in_another_way() {
        let token = CredentialDigest::of_token("abc").id();
        assert_ne!(token, CredentialDigest::of_certificate(b"abc").id());
        assert_ne!(token, CredentialDigest::of_invitation("abc").id());
        assert_eq!(token, CredentialDigest::of_token("abc").id());
    }
}
