//! Who may do what: roles, grants, identities and their credentials. See
//! docs/reference/identities.md.
//!
//! An [`Identity`] has [`Grant`]s, and is authenticated by a [`Credential`]. For each request, a
//! manager looks up the credential and builds an [`Access`] from the grants. Every permission check
//! uses that value.

pub mod allowance;
mod credential;
mod grant;
mod grants;
mod identity;
pub mod oidc;
mod pattern;
pub mod port;
mod rights;
#[cfg(test)]
mod tests;

pub use credential::{
    Credential, CredentialDigest, CredentialKind, CredentialView, LoginRefusal, NewCredential,
};
pub use grant::{Grant, GrantChange, Role};
pub use grants::Grants;
pub use identity::{Actor, Authenticated, Identity, IdentityKind, IdentityView};
pub use pattern::{GrantError, HostPattern, PortRange, StackPattern};
pub use rights::{Access, MissingGrant};
