//! The warning for a deployment that gives a database a new password.

use shoal_model::secret::SecretKind;
use shoal_model::stack::StackService;
use shoal_store::State;

/// Warns of each service with data that gets a new version of a secret. The official images of
/// PostgreSQL, MySQL and MongoDB read their password only while their volume is empty, so the
/// deployment would succeed and lock their clients out. A config is no password, and a new service
/// has no data yet.
///
/// The deployment turns the state `before` into `after`.
pub fn warnings(services: &[&StackService], before: &State, after: &State) -> Vec<String> {
    let warning = |name: &str| {
        let old = &before.service_by_name(name)?.spec;
        let new = &after.service_by_name(name)?.spec;
        if new.job.is_some() || !old.task.writes_data() {
            return None;
        }
        let secret = new.task.container.secrets.iter().find(|used| {
            used.kind == SecretKind::Secret
                && old.task.revision_of(used.id).is_some_and(|revision| revision != used.revision)
        })?;
        Some(format!(
            "`{name}` has data, and gets a new version of the secret `{}`. A database keeps the password with which it \
             was created: if this is that password, change it in the database too, or its clients are locked out",
            secret.name
        ))
    };
    services.iter().filter_map(|service| warning(&service.spec.name)).collect()
}
