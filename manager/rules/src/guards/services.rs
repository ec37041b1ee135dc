//! Warnings about settings that are new in a service's spec.

use super::spelling;
use crate::cluster::platforms;
use crate::task::defaults;
use shoal_model::primitives::error::escaped;
use shoal_model::primitives::fencing;
use shoal_model::spec::lifecycle::Lifecycle;
use shoal_model::spec::placement::AFFINITIES_MAX;
use shoal_model::spec::route_defaults::Defaults;
use shoal_model::spec::{Mount, MountKind, OnPartition, UpdateConfig, UpdateOrder};
use shoal_model::storage::host_path::BindData;
use shoal_model::{RecordedStack, Service, ServiceMode, ServiceSpec};
use shoal_store::State;
use std::collections::BTreeSet;

/// Returns the warnings for `spec`, which need not be valid. Each warning is given only once, when
/// the service first gets the setting. `siblings` names the services that are deployed together
/// with it.
pub fn warnings(state: &State, spec: &ServiceSpec, siblings: &BTreeSet<String>) -> Vec<String> {
    let before = live_spec(state, &spec.name);
    let mut warnings = fencing_warnings(state, spec, before);
    warnings.extend(affinity_warnings(state, spec, before, siblings));
    warnings.extend(traefik_warning(state, spec, before));
    warnings.extend(replicas_warning(spec, before));
    warnings.extend(platforms::warning(state, spec, before));
    warnings.extend(filled_in_warning(state, spec, before));
    let is_new = |label: &&String| before.is_none_or(|old| !old.labels.contains_key(*label));
    warnings.extend(spec.labels.keys().filter(is_new).filter_map(|label| spelling::warning(label)));
    let labels = spec.task.container.labels.keys();
    let is_new =
        |label: &&String| before.is_none_or(|old| !old.task.container.labels.contains_key(*label));
    warnings.extend(labels.filter(is_new).filter_map(|label| spelling::misplaced_warning(label)));
    if let Some(stored) = state.service_by_name(&spec.name).filter(|stored| !stored.pending_delete)
    {
        warnings.extend(gained_defaults_warning(state, stored, spec));
        warnings.extend(lost_defaults_warning(state, stored, spec));
        warnings.extend(lost_routes_warning(state, stored, spec));
        warnings.extend(lost_variables_warning(&stored.spec, spec));
        warnings.extend(lost_dialect_warning(&stored.spec, spec));
        warnings.extend(other_volume_warnings(&stored.spec, spec));
        warnings.extend(relabelled_warning(state, stored, spec));
    }
    warnings
}

/// Warns that a service created by Shoal 0.1.0 will start a new task before the old one stops. That
/// version did not record whether the user specified `stop-first`, so it may have been intended.
fn gained_defaults_warning(state: &State, stored: &Service, spec: &ServiceSpec) -> Option<String> {
    let gains = stored.defaults == Defaults::Swarm
        && defaults::after_change(state, stored, spec, false).apply_to(spec);
    (gains && spec.update.stated_order().is_none()).then(|| {
        format!(
            "`{}` has a route and no data, so from now on a new task starts before the old one stops: to stop the \
             old one first, use `--update-order stop-first`, or `order: stop-first` in a stack file",
            spec.name
        )
    })
}

/// Warns about defaults that the service loses. Adding data or a host port disables the defaults of
/// a service with a route, and data also disables the rollback of a stack's service. Nobody expects
/// a new volume to do that.
fn lost_defaults_warning(state: &State, stored: &Service, spec: &ServiceSpec) -> Option<String> {
    let defaults = defaults::of_deployment(state, spec);
    let loses_order =
        stored.has_route_defaults() && defaults.is_routed(spec) && !defaults.apply_to(spec);
    let loses_rollback = match stored.stack() {
        Some(_) => stored.rolls_back_by_default() && !defaults.may_roll_back(spec),
        None => loses_order,
    };
    let gap = "its updates stop the old task first";
    let stays = "a failed update is not rolled back: if the old version can read what a new one \
                 writes, use `--update-failure-action rollback`, or `deploy: {update_config: \
                 {failure_action: rollback}}` in a stack file";
    let has_gap = loses_order && spec.update.stated_order().is_none();
    let pauses = loses_rollback && spec.update.stated_failure_action().is_none();
    let loss = match (has_gap, pauses) {
        (true, true) => format!("{gap}, and {stays}"),
        (true, false) => gap.to_owned(),
        (false, true) => stays.to_owned(),
        (false, false) => return None,
    };
    Some(format!(
        "`{}` now has a writable volume or bind, or a port of the host, so {loss}",
        spec.name
    ))
}

/// Warns of each named volume that another mount replaces. A typo in a volume's name gives a
/// database an empty directory, in which it starts without complaint.
fn other_volume_warnings(before: &ServiceSpec, spec: &ServiceSpec) -> Vec<String> {
    let warning = |old: &Mount| {
        let MountKind::Volume { name, .. } = &old.kind else { return None };
        let is_replaced = spec.task.container.mounts.iter().any(|new| new.target == old.target);
        (is_replaced && !name.is_empty() && spec.task.mount_of(name).is_none()).then(|| {
            format!(
                "`{}` no longer has volume `{name}` at {}, and starts without that data. The \
                 volume stays: if this is not intended, mount it there again",
                spec.name,
                escaped(&old.target)
            )
        })
    };
    before.task.container.mounts.iter().filter_map(warning).collect()
}

/// Warns that a changed label does not move the service to another stack, as it would in Docker.
/// That matters only in a cluster with users.
fn relabelled_warning(state: &State, stored: &Service, spec: &ServiceSpec) -> Option<String> {
    let asked = RecordedStack::asked_by(&spec.labels);
    let is_new = asked != RecordedStack::asked_by(&stored.spec.labels) && asked != stored.stack();
    (is_new && state.identities().next().is_some()).then(|| {
        let place = stored.stack().map_or("no stack".to_owned(), |name| format!("stack `{name}`"));
        format!(
            "`{}` still belongs to {place} for the permissions of viewers and deployers, \
             regardless of its label: to move it, remove it and create it again",
            spec.name
        )
    })
}

/// Warns if the service loses all its routes, because `docker stack deploy` drops `x-routes`
/// silently.
fn lost_routes_warning(state: &State, stored: &Service, spec: &ServiceSpec) -> Option<String> {
    let route = state.routes_of(stored.id).next()?;
    (spec.routes.is_empty() && !spec.has_traefik_labels()).then(|| {
        format!(
            "`{}` loses its last route `{}`. If that is not intended, add the route again. \
             Docker's client ignores `x-routes`, and needs the label `shoal.routes`",
            spec.name, route.spec.key
        )
    })
}

/// Warns if the service loses `Lifecycle::Compose`, which every service with Compose's defaults
/// has. `docker stack deploy` knows only Swarm's defaults.
fn lost_dialect_warning(before: &ServiceSpec, spec: &ServiceSpec) -> Option<String> {
    (before.task.lifecycle == Lifecycle::Compose && spec.task.lifecycle != Lifecycle::Compose).then(|| {
        format!(
            "`{}` no longer behaves as under Compose: its host name changes with each task, and \
             new replicas may get empty volumes. If that is not intended, deploy it with `shoal \
             deploy`",
            spec.name
        )
    })
}

/// Warns of the variables that the service no longer gets from secrets, because `docker stack
/// deploy` drops `x-secret-env`.
fn lost_variables_warning(before: &ServiceSpec, spec: &ServiceSpec) -> Option<String> {
    let variables = |spec: &ServiceSpec| -> BTreeSet<String> {
        let used = spec.task.container.secrets.iter().filter(|used| used.is_variable);
        used.map(|used| format!("`{}`", used.target)).collect()
    };
    let lost = Vec::from_iter(&variables(before) - &variables(spec));
    (!lost.is_empty()).then(|| {
        format!(
            "`{}` no longer gets {} from a secret. If that is not intended, add the secret again. \
             Docker's client ignores `x-secret-env`, and needs the label `shoal.secret-env`",
            spec.name,
            lost.join(", ")
        )
    })
}

/// Warns when values filled in by Docker's client override the defaults of a service with a route.
/// With any `--update-*` flag, `docker service create` also sends `stop-first`, `pause` and a
/// monitor window of 5 s. These can't be distinguished from values that the user specified, so they
/// take effect.
fn filled_in_warning(
    state: &State,
    spec: &ServiceSpec,
    before: Option<&ServiceSpec>,
) -> Option<String> {
    let is_filled_in = |spec: &ServiceSpec| {
        let config = spec.update;
        config.states_stop_first
            && config.monitor_ns == UpdateConfig::default().monitor_ns
            && defaults::of_deployment(state, spec).apply_to(spec)
    };
    (is_filled_in(spec) && !before.is_some_and(is_filled_in)).then(|| {
        format!(
            "`{}` has a route, but its spec says stop-first, which Docker's client adds to any \
             `--update-*` flag: for zero-downtime updates, use `--update-order start-first \
             --update-failure-action rollback`",
            spec.name
        )
    })
}

fn live_spec<'a>(state: &'a State, name: &str) -> Option<&'a ServiceSpec> {
    let service = state.service_by_name(name).filter(|service| !service.pending_delete)?;
    Some(&service.spec)
}

/// Warns about the costs of fencing.
fn fencing_warnings(
    state: &State,
    spec: &ServiceSpec,
    before: Option<&ServiceSpec>,
) -> Vec<String> {
    let is_fenced = |spec: &ServiceSpec| spec.effective_on_partition() == OnPartition::Stop;
    let name = &spec.name;
    let mut warnings = Vec::new();
    if is_fenced(spec) && !before.is_some_and(is_fenced) {
        let after = fencing::signal_after(state.heartbeats().fence_timeout);
        let is_bound = spec.mode == ServiceMode::Global || has_only_local_volumes(state, spec);
        let needless = if is_bound {
            "; they can't move to another node, so `--on-partition keep` is safe"
        } else {
            ""
        };
        warnings.push(format!(
            "`{name}` has `--on-partition stop`: its tasks are stopped after {after:?} without \
             contact to the managers, and all of them stop if the managers lose their quorum{needless}"
        ));
    }
    let fails_over = |spec: &ServiceSpec, volume: &str| {
        spec.volumes
            .get(volume)
            .and_then(|policy| policy.copies.as_ref()?.failover_within)
            .is_some()
    };
    for volume in spec.volumes.keys().filter(|volume| fails_over(spec, volume)) {
        if !before.is_some_and(|before| fails_over(before, volume)) {
            warnings.push(format!(
                "volume `{volume}` fails over automatically: `{name}` is stopped when its node \
                 loses contact with the managers, or when the managers lose their quorum"
            ));
        }
    }
    let conflicts =
        |spec: &ServiceSpec| is_fenced(spec) && spec.update.order == UpdateOrder::StartFirst;
    if conflicts(spec) && !before.is_some_and(conflicts) {
        warnings.push(format!(
            "`{name}` is updated stop-first although it specifies start-first: `--on-partition \
             stop` never runs two tasks in one slot"
        ));
    }
    warnings
}

/// Whether volumes pin each task to its node. With shared storage or a failover, fencing is what
/// lets a task start elsewhere. A plugin's storage may be shared.
fn has_only_local_volumes(state: &State, spec: &ServiceSpec) -> bool {
    let is_local = |name: &str| {
        let known = || state.volumes().filter(|volume| volume.name == name);
        let mut policies = known().map(|volume| &volume.policy).chain(spec.volumes.get(name));
        spec.task.mount_of(name).is_some_and(|it| !it.is_shared(&[]) && it.plugin().is_none())
            && !known().any(|volume| volume.is_shared())
            && policies.all(|policy| policy.copies.is_none())
    };
    spec.task.named_volumes().next().is_some()
        && spec.task.named_volumes().all(is_local)
        && spec.task.host_binds().all(|bind| bind.data() != Some(BindData::Shared))
}

/// Warns of each new affinity to a service that does not exist. That service may come later, but
/// with a typing error, `--apart` would protect nothing.
fn affinity_warnings(
    state: &State,
    spec: &ServiceSpec,
    before: Option<&ServiceSpec>,
    siblings: &BTreeSet<String>,
) -> Vec<String> {
    let mut warnings = Vec::new();
    // Validation refuses a spec with more than `AFFINITIES_MAX` affinities, so the rest need no
    // warning.
    for affinity in spec.affinities.iter().take(AFFINITIES_MAX) {
        let name = &affinity.service;
        let is_old = before.is_some_and(|before| before.affinities.contains(affinity));
        let exists =
            *name == spec.name || siblings.contains(name) || live_spec(state, name).is_some();
        if !is_old && !exists {
            warnings.push(format!(
                "`{}` has `{affinity}`, but there is no service `{name}` yet",
                spec.name
            ));
        }
    }
    warnings
}

/// Warns that the cluster does not read a service's Traefik labels.
fn traefik_warning(
    state: &State,
    spec: &ServiceSpec,
    before: Option<&ServiceSpec>,
) -> Option<String> {
    let has_router = |spec: &ServiceSpec| {
        let mut names = spec.labels.keys().chain(spec.task.container.labels.keys());
        names.any(|name| name.starts_with("traefik.http.routers."))
    };
    let is_first = has_router(spec) && !before.is_some_and(has_router);
    let hint = "the cluster does not read Traefik's labels: unless you run Traefik, use \
                `shoal swarm update --traefik-labels`";
    (is_first && state.traefik_settings().is_none()).then(|| hint.to_owned())
}

/// Warns that the replica count in `spec` has no effect. This is not an error, because `docker
/// stack deploy` always sends a count.
fn replicas_warning(spec: &ServiceSpec, before: Option<&ServiceSpec>) -> Option<String> {
    let asked = spec.autoscaled_replicas()?;
    let kept = before?.autoscaled_replicas()?;
    (asked != kept).then(|| {
        format!(
            "`{}` is autoscaled, so it is not scaled to {asked} replicas: change the range of \
             `--autoscale` or of the label `shoal.autoscale`",
            spec.name
        )
    })
}
