//! The warning for a deployment that gives a database a new password.

use crate::data::database::is_database;
use shoal_model::ServiceSpec;
use shoal_model::secret::SecretKind;
use shoal_model::stack::StackService;
use shoal_store::State;
use std::collections::BTreeMap;

/// Warns about each service with data that gets a new version of a secret. The official PostgreSQL,
/// MySQL and MongoDB images read their password only while their volume is empty, so the deployment
/// would succeed but lock their clients out. Configs are skipped, since they are not passwords, and
/// so are new services, which have no data yet.
///
/// The deployment turns the state `before` into `after`.
pub fn warnings(services: &[&StackService], before: &State, after: &State) -> Vec<String> {
    let warning = |service: &StackService| {
        let name = &service.spec.name;
        let old = &before.service_by_name(name)?.spec;
        let new = &after.service_by_name(name)?.spec;
        // An application that is built from the project is assumed to be a database client, so it
        // needs no warning.
        let is_client = service.is_built && !is_database(new);
        if new.job.is_some() || !old.task.writes_data() || is_client {
            return None;
        }
        let secret = new.task.container.secrets.iter().find(|used| {
            used.kind == SecretKind::Secret
                && old.task.revision_of(used.id).is_some_and(|revision| revision != used.revision)
        });
        let secret = secret.map(|used| format!("version of the secret `{}`", used.name));
        let variable = || Some(format!("value of `{}`", changed_password(old, new)?));
        let what = secret.or_else(variable)?;
        Some(format!(
            "`{name}` has data, and gets a new {what}. A database keeps the password with which \
             it was created: if you are changing that password, change it in the database too, or \
             its clients are locked out"
        ))
    };
    services.iter().filter_map(|service| warning(service)).collect()
}

/// Returns a changed environment variable whose name follows the password variables of the official
/// database images.
fn changed_password<'a>(old: &ServiceSpec, new: &'a ServiceSpec) -> Option<&'a str> {
    let old: BTreeMap<_, _> =
        old.task.container.env.iter().filter_map(|it| it.split_once('=')).collect();
    let mut new = new.task.container.env.iter().filter_map(|line| line.split_once('='));
    let (name, _) = new.find(|(name, value)| {
        name.ends_with("_PASSWORD") && old.get(name).is_some_and(|before| before != value)
    })?;
    Some(name)
}
