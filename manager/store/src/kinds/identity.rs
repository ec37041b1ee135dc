//! Identities and their credentials. A credential is deleted in the same entry as its identity or
//! its parent. The parent of an invitation is the login of the admin who created it, and so may
//! belong to another identity.

use crate::indexes::Indexes;
use crate::rules::{Rules, invalid};
use crate::state::State;
use crate::table::{Indexed, Name};
use crate::transaction::Transaction;
use shoal_model::access::{
    Access, Authenticated, Credential, CredentialDigest, CredentialKind, Identity, LoginRefusal,
};
use shoal_model::store::command::{ObjectKey, Rejection};
use shoal_model::{CredentialId, IdentityId, Timestamp};
use std::sync::Arc;

impl Indexed for Identity {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::in_cluster(&self.name))
    }
}

impl Rules for Identity {
    fn forbidden_change(&self, before: &Self) -> Option<&'static str> {
        (self.name != before.name).then_some("an identity can't be renamed")
    }

    fn ended_by_update(&self, state: &State, _before: &Self) -> Vec<ObjectKey> {
        if self.access().is_admin() {
            return Vec::new();
        }
        let made = state.credentials_by_identity(self.id).flat_map(|own| children(state, own.id));
        let invitations = made.filter(|found| found.kind == CredentialKind::Invitation);
        invitations.map(|found| ObjectKey::Credential(found.id)).collect()
    }

    fn release(&self, transaction: &mut Transaction<'_>) {
        let own = transaction.state.credentials_by_identity(self.id).map(|own| own.id).collect();
        delete_credentials(transaction, own);
    }
}

impl Indexed for Credential {
    fn add_to(&self, indexes: &mut Indexes) {
        indexes.credentials_by_identity.insert((self.identity_id, self.id));
        if let Some(parent) = self.parent {
            indexes.credentials_by_parent.insert((parent, self.id));
        }
    }

    fn remove_from(&self, indexes: &mut Indexes) {
        indexes.credentials_by_identity.remove(&(self.identity_id, self.id));
        if let Some(parent) = self.parent {
            indexes.credentials_by_parent.remove(&(parent, self.id));
        }
    }
}

impl Rules for Credential {
    fn forbidden_change(&self, _before: &Self) -> Option<&'static str> {
        Some("a credential never changes")
    }

    fn check(&self, state: &State, _before: Option<&Self>) -> Result<(), Rejection> {
        if state.identity(self.identity_id).is_none() {
            return Err(Rejection::NotFound(ObjectKey::Identity(self.identity_id)));
        }
        let Some(parent_id) = self.parent else { return Ok(()) };
        let lost = Rejection::NotFound(ObjectKey::Credential(parent_id));
        let maker = state.identity(state.credential(parent_id).ok_or(lost)?.identity_id);
        if self.kind == CredentialKind::Invitation
            && !maker.is_some_and(|maker| maker.access().is_admin())
        {
            return Err(invalid(ObjectKey::Credential(self.id), "its creator is not an admin"));
        }
        Ok(())
    }

    fn release(&self, transaction: &mut Transaction<'_>) {
        let made = children(transaction.state, self.id).map(|child| child.id).collect();
        delete_credentials(transaction, made);
    }
}

fn children(state: &State, parent: CredentialId) -> impl Iterator<Item = &Credential> {
    let ids = (parent, CredentialId::MIN)..=(parent, CredentialId::MAX);
    let entries = state.indexes.credentials_by_parent.range(ids);
    entries.filter_map(|&(_, id)| state.credential(id)).map(|found| &**found)
}

/// Deletes these credentials, and all that descend from them.
fn delete_credentials(transaction: &mut Transaction<'_>, mut ids: Vec<CredentialId>) {
    while let Some(id) = ids.pop() {
        ids.extend(children(transaction.state, id).map(|child| child.id));
        transaction.delete(ObjectKey::Credential(id));
    }
}

impl State {
    /// The identity with this name, of any kind.
    pub fn identity_by_name(&self, name: &str) -> Option<&Identity> {
        self.tables.identities.by_name(Name::in_cluster(name)).map(|found| &**found)
    }

    /// The credentials of an identity, also those that have expired.
    pub fn credentials_by_identity(&self, id: IdentityId) -> impl Iterator<Item = &Credential> {
        let ids = (id, CredentialId::MIN)..=(id, CredentialId::MAX);
        let entries = self.indexes.credentials_by_identity.range(ids);
        entries.filter_map(|&(_, id)| self.credential(id)).map(|found| &**found)
    }

    /// The credential with this digest, whether it is valid or not.
    pub fn credential_by_digest(&self, digest: &CredentialDigest) -> Option<&Credential> {
        self.credential(digest.id()).map(|found| &**found).filter(|found| found.digest == *digest)
    }

    /// Authenticates the client that presented the credential with this digest.
    ///
    /// # Errors
    /// As [`Self::login`].
    pub fn authenticate(
        &self,
        digest: &CredentialDigest,
        now: Timestamp,
    ) -> Result<Authenticated, LoginRefusal> {
        self.login(self.credential_by_digest(digest).ok_or(LoginRefusal::Unknown)?.id, now)
    }

    /// Revalidates a credential that a client presented earlier.
    ///
    /// # Errors
    /// The credential was deleted or has expired, or it can only be exchanged for another
    /// credential.
    pub fn login(&self, id: CredentialId, now: Timestamp) -> Result<Authenticated, LoginRefusal> {
        let credential = self.credential(id).ok_or(LoginRefusal::Unknown)?;
        let identity = self.identity(credential.identity_id).ok_or(LoginRefusal::Unknown)?;
        match credential.kind {
            CredentialKind::Invitation | CredentialKind::Link => return Err(LoginRefusal::Unknown),
            CredentialKind::Certificate | CredentialKind::Token | CredentialKind::Session => {}
        }
        let expires_at = credential.expires_at.into_iter().chain(identity.expires_at).min();
        if expires_at.is_some_and(|end| end <= now) {
            return Err(LoginRefusal::Expired);
        }
        Ok(Authenticated {
            credential: id,
            kind: credential.kind,
            access: Arc::new(identity.access()),
            expires_at,
            subject: credential.subject.clone(),
        })
    }

    /// Returns the permissions of the user who has logged in with `credential`. A `credential` of
    /// `None` means root.
    ///
    /// # Errors
    /// As [`Self::login`].
    pub fn access_of(
        &self,
        credential: Option<CredentialId>,
        now: Timestamp,
    ) -> Result<Arc<Access>, LoginRefusal> {
        credential
            .map_or_else(|| Ok(Arc::new(Access::root())), |id| Ok(self.login(id, now)?.access))
    }
}
