//! The services with data that a rollback leaves alone, unless the user includes them.
//!
//! An old version may not read what a newer one has written, or may have another volume with
//! yesterday's rows. A spared service counts as converged from the start, so no step touches it.

use super::steps::{Steps, is_one_off};
use crate::Failure;
use shoal_model::control::request::DeployStack;
use shoal_model::secret::SecretKind;
use shoal_model::stack::{Content, Item, SecretData};
use shoal_model::{Service, ServiceSpec};
use shoal_store::State;

/// The names of the services that stay as they are when the stack returns to `items`. `included`
/// are those that the user has named, with or without the name of the stack.
///
/// # Errors
/// A name is unknown, or the version would bring back a service with data in place of one that
/// stays.
pub fn spared(
    state: &State,
    stack: &str,
    items: &[Item],
    included: &[String],
) -> Result<Vec<String>, Failure> {
    let wanted: Vec<_> = items.iter().filter_map(|item| Some(&item.service()?.spec)).collect();
    let live = state.services_of_stack(stack).into_iter().filter(|it| !it.pending_delete);
    let present: Vec<_> = live.map(|service| &service.spec).collect();
    let means = |given: &str, name: &str| given == name || format!("{stack}_{given}") == name;
    let is_known = |given: &str| wanted.iter().chain(&present).any(|it| means(given, &it.name));
    if let Some(given) = included.iter().find(|given| !is_known(given)) {
        let given = given.escape_debug();
        return Err(Failure::invalid(format!(
            "`--include`: stack `{stack}` has no service `{given}`: see `shoal stack services {stack}`"
        )));
    }
    let stays = |spec: &ServiceSpec| {
        spec.task.writes_data()
            && !is_one_off(spec)
            && !included.iter().any(|given| means(given, &spec.name))
    };
    let lacks = |all: &[&ServiceSpec], name: &str| all.iter().all(|other| other.name != name);
    let revived = wanted.iter().find(|old| stays(old) && lacks(&present, &old.name));
    let successor = present.iter().find(|new| stays(new) && lacks(&wanted, &new.name));
    if let Some((old, new)) = revived.zip(successor).map(|(old, new)| (&old.name, &new.name)) {
        return Err(Failure::precondition(format!(
            "that version has service `{old}` and not `{new}`, and both have data, so it could \
             serve data that is out of date: if `{old}` is to take over again, add `--prune` and \
             `--include {new}`"
        )));
    }
    let spared = present
        .iter()
        .filter(|spec| stays(spec) || wanted.iter().any(|old| old.name == spec.name && stays(old)));
    Ok(spared.map(|spec| spec.name.clone()).collect())
}

/// Keeps today's data in the configs that only spared services use, which would otherwise get the
/// old data with their next restart. Returns a warning for each.
pub fn keep_configs(state: &State, items: &mut [Item], spared: &[String]) -> Vec<String> {
    let keep = |item: &mut Item| {
        let Content::Secret(config) = &mut item.content else { return None };
        let (kind, name) = (config.spec.kind, &config.spec.name);
        let stored = state.secret_by_name(kind, name).filter(|_| kind == SecretKind::Config)?;
        let user = &state.secret_users(stored.id).next()?.spec.name;
        let differs = matches!(&config.data, SecretData::New(old) if *old != stored.newest.data);
        if !differs || state.secret_users(stored.id).any(|it| !spared.contains(&it.spec.name)) {
            return None;
        }
        config.data = SecretData::Written { id: stored.id, revision: stored.newest.number };
        Some(format!(
            "config `{name}` stays as it is, because service `{user}` has data: `--include {user}` \
             takes both back"
        ))
    };
    items.iter_mut().filter_map(keep).collect()
}

/// Names each spared service that the rollback would otherwise have changed or pruned. `state` is
/// the store after the version's trial.
pub fn warnings(state: &State, steps: &Steps<'_>, request: &DeployStack) -> Vec<String> {
    let services = steps.services();
    let warning = |stored: &Service| {
        let (stack, name, number) = (steps.name, &stored.spec.name, request.restores?);
        let prune = match services.iter().find(|wanted| wanted.spec.name == *name) {
            Some(wanted) if steps.next_spec(state, wanted) != stored.spec => "",
            None if request.options.prune => " --prune",
            Some(_) | None => return None,
        };
        Some(format!(
            "service `{name}` stays as it is, because it has data, which version {number} may not \
             have or understand. To take it back too, run \
             `shoal stack rollback --to {number}{prune} --include {name} {stack}`"
        ))
    };
    request.spared.iter().filter_map(|name| warning(state.service_by_name(name)?)).collect()
}
