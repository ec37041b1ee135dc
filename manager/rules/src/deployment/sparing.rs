//! Decides which services with data a rollback skips ("spares"), unless the user includes them
//! explicitly.
//!
//! An old version may be unable to read what a newer one has written, or may mount a different
//! volume with outdated rows. A spared service counts as converged from the start, so no step
//! touches it. A web application with uploads is not spared, because its site would stay broken.

use super::sqlite::{self, Answers};
use super::steps::Steps;
use crate::Failure;
use crate::data::database::is_database;
use crate::validate::implied_job::is_one_off;
use shoal_model::control::SparedService;
use shoal_model::control::request::DeployStack;
use shoal_model::image::stack_images::REGISTRY;
use shoal_model::secret::SecretKind;
use shoal_model::spec::MountKind;
use shoal_model::stack::{Content, Item, SecretData, StackService};
use shoal_model::{Service, ServiceSpec};
use shoal_store::State;
use std::collections::BTreeSet;

/// Returns the services that stay unchanged when the stack is rolled back to `items`. `included`
/// lists the services that the user has named, with or without the stack prefix.
///
/// # Errors
/// A name is unknown, or the version would bring back a service with data in place of one that
/// stays.
pub fn spared(
    state: &State,
    stack: &str,
    items: &[Item],
    included: &[String],
    answers: &Answers,
) -> Result<Vec<SparedService>, Failure> {
    let wanted: Vec<_> = items.iter().filter_map(|item| Some(&item.service()?.spec)).collect();
    let live = state.services_of_stack(stack).into_iter().filter(|it| !it.pending_delete);
    let present: Vec<_> = live.map(|service| &service.spec).collect();
    let means = |given: &str, name: &str| means(stack, given, name);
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
            "that version has service `{old}` instead of `{new}`; both have data, so a rollback \
             could serve outdated data. To switch back to `{old}`, add `--prune` and `--include \
             {new}`"
        )));
    }
    let spared = present
        .iter()
        .filter(|spec| stays(spec) || wanted.iter().any(|old| old.name == spec.name && stays(old)));
    let spared = spared.filter_map(|spec| {
        let old = items.iter().filter_map(Item::service).find(|old| old.spec.name == spec.name);
        let reason = reason(state, stack, state.service_by_name(&spec.name)?, old, answers)?;
        Some(SparedService { name: spec.name.clone(), reason })
    });
    Ok(spared.collect())
}

fn means(stack: &str, given: &str, name: &str) -> bool {
    given == name || format!("{stack}_{given}") == name
}

/// Returns, as a clause, why a service with data is not rolled back to `old`. Returns `None` for a
/// web application, which is rolled back.
fn reason(
    state: &State,
    stack: &str,
    stored: &Service,
    old: Option<&StackService>,
    answers: &Answers,
) -> Option<String> {
    let spec = &stored.spec;
    let Some(old) = old else { return Some("it has data".to_owned()) };
    let has_one_writer = |name: &str| {
        [spec, &old.spec].iter().any(|it| it.volumes.get(name).is_some_and(|it| it.one_writer))
            || state.volumes().any(|volume| volume.name == name && volume.policy.one_writer)
    };
    let has_route = state.routes_of(stored.id).next().is_some() || !old.spec.routes.is_empty();
    let clauses = [
        (is_database(spec) || is_database(&old.spec), "it is a database"),
        (
            spec.task.named_volumes().any(has_one_writer),
            "it has a volume with `x-one-writer: true`",
        ),
        (data_mounts(spec) != data_mounts(&old.spec), "that version has different mounts"),
        (!is_built(state, stack, old), "it has data, and the project does not build its image"),
        (!has_route, "it has data and no route"),
    ];
    let fixed = clauses.into_iter().find_map(|(holds, clause)| holds.then(|| clause.to_owned()));
    fixed.or_else(|| sqlite::suspicion(state, stored, answers))
}

/// The source, the target and the subpath of each volume and bind.
fn data_mounts(spec: &ServiceSpec) -> BTreeSet<(&str, &str, &str)> {
    let mounts = spec.task.container.mounts.iter().filter_map(|mount| {
        let source = match &mount.kind {
            MountKind::Volume { name, .. } => name,
            MountKind::Bind { source, .. } => source,
            MountKind::Tmpfs { .. } => return None,
        };
        Some((source.as_str(), mount.target.as_str(), mount.options.subpath.as_str()))
    });
    mounts.collect()
}

/// Whether the service's image was built from the project. Versions from before feature level 11
/// don't record that, so for them this checks whether the image has a build's default name.
fn is_built(state: &State, stack: &str, old: &StackService) -> bool {
    let name = &old.spec.name;
    let current = state.stack_by_name(stack).map(|stack| stack.current.deployment_id);
    let mut parts = current.into_iter().flat_map(|id| state.parts_of(id));
    let key = name.strip_prefix(stack).and_then(|rest| rest.strip_prefix('_')).unwrap_or(name);
    let repository = old.spec.task.container.image.split([':', '@']).next().unwrap_or_default();
    old.is_built
        || parts.any(|it| it.item.service().is_some_and(|it| it.is_built && it.spec.name == *name))
        || repository == format!("{stack}-{key}")
        || repository.starts_with(REGISTRY)
}

/// Whether the rollback that `steps` carried out skipped one of the `included` services. A new
/// rollback that includes that service then completes the earlier rollback, instead of going
/// further back.
pub fn has_left_out(state: &State, steps: &Steps<'_>, included: &[String]) -> bool {
    let services = steps.services();
    let named = state.services_of_stack(steps.name).into_iter().filter(|stored| {
        !stored.pending_delete && included.iter().any(|it| means(steps.name, it, &stored.spec.name))
    });
    named.into_iter().any(|stored| {
        let wanted = services.iter().find(|wanted| wanted.spec.name == stored.spec.name);
        wanted.is_none_or(|wanted| would_change(state, steps, wanted, stored))
    })
}

/// Whether the rollback would change the service. A rollback keeps volume settings, so they don't
/// count as a difference.
fn would_change(state: &State, steps: &Steps<'_>, wanted: &StackService, stored: &Service) -> bool {
    let volumes = stored.spec.volumes.clone();
    ServiceSpec { volumes, ..steps.next_spec(state, wanted) } != stored.spec
}

/// Keeps the current data in configs that only spared services use. Those services would otherwise
/// get the old data at their next restart. Returns a warning for each config.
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
            "config `{name}` stays as it is, because service `{user}` has data: use `--include \
             {user}` to roll both back"
        ))
    };
    items.iter_mut().filter_map(keep).collect()
}

/// Returns the spared services that the rollback would otherwise have changed or pruned, each with
/// a warning. `state` is the store after the version's dry run.
pub fn left_behind(
    state: &State,
    steps: &Steps<'_>,
    request: &DeployStack,
) -> Vec<(String, String)> {
    let services = steps.services();
    let warning = |stored: &Service| {
        let (stack, name, number) = (steps.name, &stored.spec.name, request.restores?);
        let prune = match services.iter().find(|wanted| wanted.spec.name == *name) {
            Some(wanted) if would_change(state, steps, wanted, stored) => "",
            None if request.options.prune => " --prune",
            Some(_) | None => return None,
        };
        let text = format!(
            "service `{name}` stays as it is, because it has data, which version {number} may not \
             have or understand. To roll it back too, run `shoal stack rollback --to \
             {number}{prune} --include {name} {stack}`"
        );
        Some((name.clone(), text))
    };
    request.spared.iter().filter_map(|name| warning(state.service_by_name(name)?)).collect()
}
