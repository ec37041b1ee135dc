//! Secrets and configs. A service refers only to existing ones, and a race never makes a service
//! miss a new revision.

use crate::indexes::{Indexes, LazyTranslation};
use crate::rules::{Rules, invalid};
use crate::state::State;
use crate::table::{Indexed, Name};
use crate::transaction::Transaction;
use shoal_model::secret::{OnChange, SecretKind, SecretRef};
use shoal_model::store::command::{ObjectKey, Rejection};
use shoal_model::{Secret, SecretId, Service, ServiceSpec};

impl Indexed for Secret {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::among(self.spec.kind, &self.spec.name))
    }

    /// If this is a config, resets the cached translation of Traefik's labels, because any config
    /// may be one of Traefik's files.
    fn add_to(&self, indexes: &mut Indexes) {
        if self.spec.kind == SecretKind::Config {
            indexes.translation = LazyTranslation::default();
        }
    }

    fn remove_from(&self, indexes: &mut Indexes) {
        self.add_to(indexes);
    }
}

impl Rules for Secret {
    fn forbidden_change(&self, before: &Self) -> Option<&'static str> {
        let same = self.spec.kind == before.spec.kind && self.spec.name == before.spec.name;
        (!same).then_some("its kind and name can't change")
    }

    fn check_update(&self, transaction: &Transaction<'_>, before: &Self) -> Result<(), Rejection> {
        let rolls =
            self.spec.on_change == OnChange::Restart && before.newest.number < self.newest.number;
        let is_behind = |service: &Service| {
            // A service that this same command has written was not overlooked, so it does not count
            // as behind.
            service.spec.job.is_none()
                && service.spec.task.revision_of(self.id) < Some(self.newest.number)
                && !transaction.has_touched(ObjectKey::Service(service.id))
        };
        if rolls && transaction.state.secret_users(self.id).any(is_behind) {
            return Err(invalid(
                ObjectKey::Secret(self.id),
                "a service would not be updated to the new version",
            ));
        }
        Ok(())
    }

    fn removal_obstacle(&self, state: &State) -> Option<&'static str> {
        let in_route = || state.route_secret_users(self).next().map(|_| "a route uses it");
        let in_backup = || state.backup_secret_user(self).map(|_| "a backup needs it");
        let in_service = state.secret_users(self.id).next().map(|_| "a service uses it");
        let in_labels = || state.is_traefik_file(self).then_some("Traefik's labels use it");
        in_service.or_else(in_route).or_else(in_backup).or_else(in_labels)
    }
}

/// Checks that a service's secrets exist, and that newly added ones are pinned to their newest
/// revision.
pub(super) fn check_references(
    state: &State,
    service: &Service,
    before: Option<&Service>,
) -> Result<(), Rejection> {
    for used in service.spec.task.container.secrets.iter().filter(|_| !service.pending_delete) {
        let key = ObjectKey::Secret(used.id);
        let secret =
            state.secret_by_name(used.kind, &used.name).filter(|secret| secret.id == used.id);
        let secret = secret.ok_or(Rejection::NotFound(key))?;
        let is_kept = before.is_some_and(|it| state.may_keep_revision(it, used.id, used.revision));
        if !is_kept && used.revision < secret.newest.number {
            return Err(invalid(key, "it has a newer version"));
        }
    }
    Ok(())
}

impl State {
    /// The secret or config with this name.
    pub fn secret_by_name(&self, kind: SecretKind, name: &str) -> Option<&Secret> {
        self.tables.secrets.by_name(Name::among(kind, name)).map(|secret| &**secret)
    }

    /// The services that name the secret, except for those that are being removed.
    pub fn secret_users(&self, id: SecretId) -> impl Iterator<Item = &Service> {
        let services = self.services().map(|service| &**service);
        let names = move |spec: &ServiceSpec| spec.task.revision_of(id).is_some();
        // During a canary release, the stable version still gets new tasks.
        services.filter(move |it| {
            !it.pending_delete && (names(&it.spec) || it.stable_spec().as_ref().is_some_and(names))
        })
    }

    /// Whether the next spec of `service` may have this revision of a secret although there is a
    /// newer one. The previous version counts too, because scaling replaces the previous spec.
    pub fn may_keep_revision(&self, service: &Service, id: SecretId, revision: u64) -> bool {
        let has_it = |spec: &ServiceSpec| spec.task.revision_of(id) == Some(revision);
        let has_data =
            || self.secret(id).is_some_and(|it| it.revision(revision).number == revision);
        service.specs().any(has_it)
            || (self.feature_level() >= shoal_model::cluster::level::V0_4
                && service.history.earlier.last().is_some_and(|version| has_it(&version.spec))
                && has_data())
    }

    /// The first reference of `spec` that matches no secret.
    pub fn missing_secret<'a>(&self, spec: &'a ServiceSpec) -> Option<&'a SecretRef> {
        let found =
            |used: &SecretRef| self.secret_by_name(used.kind, &used.name).map(|secret| secret.id);
        spec.task.container.secrets.iter().find(|used| found(used) != Some(used.id))
    }
}
