//! The one cluster object, with its join tokens.

use crate::indexes::{Indexes, LazyTranslation};
use crate::routes;
use crate::rules::Rules;
use crate::state::State;
use crate::table::Indexed;
use crate::transaction::Transaction;
use shoal_model::access::IdentityKind;
use shoal_model::store::command::{ObjectKey, Rejection};
use shoal_model::{Cluster, NodeRole};

impl Indexed for Cluster {
    fn add_to(&self, indexes: &mut Indexes) {
        indexes.translation = LazyTranslation::default();
    }

    fn indexed_like(&self, before: &Self) -> bool {
        routes::has_same_settings(&self.spec, &before.spec)
    }
}

impl Rules for Cluster {
    fn forbidden_change(&self, before: &Self) -> Option<&'static str> {
        (self.id != before.id || self.last_raft_id < before.last_raft_id)
            .then_some("its id can't change and its Raft id counter can't decrease")
    }

    /// Removes all credentials when the access port's root CA changes. Anyone who has the old root
    /// may have collected credentials, and could use them without verifying the new root. Token
    /// identities are removed too, because they can't get a new credential.
    fn ended_by_update(&self, state: &State, before: &Self) -> Vec<ObjectKey> {
        let (Some(old), Some(new)) = (&before.access_port, &self.access_port) else {
            return Vec::new();
        };
        if old.root.certificate_der == new.root.certificate_der {
            return Vec::new();
        }
        let credentials = state.credentials().map(|found| ObjectKey::Credential(found.id));
        let tokens = state.identities().filter(|found| found.kind == IdentityKind::Token);
        credentials.chain(tokens.map(|found| ObjectKey::Identity(found.id))).collect()
    }

    fn removal_obstacle(&self, _state: &State) -> Option<&'static str> {
        Some("the cluster object can't be removed")
    }
}

impl Transaction<'_> {
    pub(crate) fn use_join_token(&mut self, role: NodeRole) -> Result<(), Rejection> {
        let cluster = self.state.cluster().ok_or(Rejection::NotFound(ObjectKey::Cluster))?;
        let mut cluster = Cluster::clone(cluster);
        let secret = match role {
            NodeRole::Worker => &mut cluster.worker_secret,
            NodeRole::Manager => &mut cluster.manager_secret,
        };
        if secret.expires_at.is_some_and(|end| self.time > end) {
            return Err(Rejection::TokenUsedUp);
        }
        let Some(left) = secret.uses_left else {
            return Ok(());
        };
        secret.uses_left = Some(left.checked_sub(1).ok_or(Rejection::TokenUsedUp)?);
        self.replace(cluster);
        Ok(())
    }
}
