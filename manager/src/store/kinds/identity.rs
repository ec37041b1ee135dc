//! Identities and their credentials. No credential outlives its identity or its parent, not even by one entry.

use crate::store::indexes::Indexes;
use crate::store::rules::Rules;
use crate::store::state::State;
use crate::store::table::{Indexed, Name};
use crate::store::transaction::Transaction;
use shoal_model::access::{
    Access, Authenticated, Credential, CredentialDigest, CredentialKind, Identity, LoginRefusal,
};
use shoal_model::command::{ObjectKey, Rejection};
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

    fn release(&self, transaction: &mut Transaction<'_>) {
        delete_credentials(transaction, self.id, |_| true);
    }
}

impl Indexed for Credential {
    fn add_to(&self, indexes: &mut Indexes) {
        indexes.credentials_by_identity.insert((self.identity_id, self.id));
    }

    fn remove_from(&self, indexes: &mut Indexes) {
        indexes.credentials_by_identity.remove(&(self.identity_id, self.id));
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
        let lost_parent = self.parent.filter(|&parent| state.credential(parent).is_none());
        lost_parent.map_or(Ok(()), |parent| Err(Rejection::NotFound(ObjectKey::Credential(parent))))
    }

    fn release(&self, transaction: &mut Transaction<'_>) {
        delete_credentials(transaction, self.identity_id, |other| other.parent == Some(self.id));
    }
}

fn delete_credentials(
    transaction: &mut Transaction<'_>,
    identity_id: IdentityId,
    is_meant: impl Fn(&Credential) -> bool,
) {
    let meant =
        transaction.state.credentials_by_identity(identity_id).filter(|found| is_meant(found));
    let keys: Vec<_> = meant.map(|found| ObjectKey::Credential(found.id)).collect();
    for key in keys {
        transaction.delete(key);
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

    /// Who has shown the credential with this digest.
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

    /// What a credential that was shown earlier is worth now.
    ///
    /// # Errors
    /// It is gone or has expired, or it is only good for being traded.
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

    /// The rights of the user who has logged in with `credential`. `None` is root.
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
