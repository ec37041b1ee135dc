//! Which updates can be tried on a canary, and which changes a service accepts while it has one.
//! Pure.

use crate::Failure;
use shoal_model::service::{Canary, UpdateState, UpdateStatus};
use shoal_model::spec::{OnPartition, PublishMode};
use shoal_model::store::command::StoreAction;
use shoal_model::{Service, ServiceSpec, TaskState, Timestamp};
use shoal_store::State;

/// Returns the status of a service whose new `spec` is tried on `percent` of the requests. An
/// existing canary gets the new spec and share, and is still compared with the same stable version.
pub(crate) fn status(
    state: &State,
    stored: &Service,
    spec: &ServiceSpec,
    percent: u8,
    now: Timestamp,
) -> Result<UpdateStatus, Failure> {
    let name = &spec.name;
    if !(1..=100).contains(&percent) {
        return Err(Failure::invalid(format!("`--canary`: `{percent}%`: expected 1% to 100%")));
    }
    let refuse =
        |why: &str| Failure::precondition(format!("service `{name}` can't have a canary: {why}"));
    let unfinished = stored
        .update_status
        .as_ref()
        .filter(|status| status.state.is_moving() || status.state.is_paused());
    if unfinished.is_some_and(|status| status.canary.is_none()) {
        return Err(refuse(&format!(
            "its last update is unfinished: wait for it, or use `shoal svc rollout abort {name}`"
        )));
    }
    let stable = stored.stable_spec().unwrap_or_else(|| stored.spec.clone());
    if let Some(why) = obstacle(&stable, spec) {
        return Err(refuse(why));
    }
    if state.routes_of(stored.id).all(|route| route.spec.options.redirect.is_some()) {
        return Err(refuse(&format!(
            "requests can only be split on a route: first add one with `shoal svc update \
             --route-add HOST:PORT {name}`"
        )));
    }
    if stored.spec.routes != spec.routes {
        return Err(refuse(
            "a route applies to both versions at once: change it in a separate update",
        ));
    }
    let stable_version =
        stored.canary().map_or(stored.spec_version, |canary| canary.stable_version);
    let kept = unfinished.filter(|_| stored.spec.task == spec.task);
    Ok(UpdateStatus {
        state: UpdateState::Paused,
        message: format!("a canary gets {percent}% of the requests"),
        held: true,
        canary: Some(Canary { percent, stable_version }),
        ..UpdateStatus::updating(kept.map_or(now, |status| status.started_at))
    })
}

/// Why tasks of `new` can't be tried beside those of `stable`.
fn obstacle(stable: &ServiceSpec, new: &ServiceSpec) -> Option<&'static str> {
    let either = |has: fn(&ServiceSpec) -> bool| has(stable) || has(new);
    let rules = [
        (new.job.is_some(), "it is a job"),
        (
            either(|it| it.effective_on_partition() == OnPartition::Stop),
            "it is fenced (`--on-partition stop`), so no second task may run in a slot: update it without `--canary`",
        ),
        (
            either(|it| it.task.named_volumes().next().is_some()),
            "it has a volume, which only one task may use: update it without `--canary`",
        ),
        (
            either(|it| it.endpoint.ports.iter().any(|port| port.mode == PublishMode::Host)),
            "a port with `mode=host` would send it more than its percentage of the traffic: update it without `--canary`",
        ),
        (
            stable.endpoint.ports != new.endpoint.ports
                || stable.task.networks != new.task.networks
                || stable.task.local_networks != new.task.local_networks,
            "both versions must have the same ports and networks: change those in a separate \
             update",
        ),
        (
            stable.task == new.task,
            "its tasks would not differ from the stable ones: specify a change such as `--image`",
        ),
    ];
    rules.into_iter().find_map(|(applies, why)| applies.then_some(why))
}

/// Checks an ordinary update or rollback against the service's canary. If `spec` returns to the
/// stable version, returns the actions that stop the canary's tasks. Those must be in the same log
/// entry, or the tasks would briefly receive traffic through the virtual IP.
///
/// Any other task spec is rejected, because it would roll the canary's untested changes out to all
/// tasks.
pub(crate) fn ended_by(
    state: &State,
    stored: &Service,
    spec: &ServiceSpec,
    rollback: bool,
    replaces_tasks: bool,
) -> Result<Vec<StoreAction>, Failure> {
    let Some(stable) = stored.stable_spec().filter(|_| rollback || replaces_tasks) else {
        return Ok(Vec::new());
    };
    if !rollback || spec.task != stable.task {
        return Err(undecided(stored));
    }
    Ok(task_ends(state, stored))
}

/// Returns the actions that stop the tasks of the service's canary, if it has one.
pub(crate) fn task_ends(state: &State, stored: &Service) -> Vec<StoreAction> {
    let tasks = state.tasks_by_service(stored.id);
    let wanted = tasks.filter(|task| stored.is_canary(task) && task.desired <= TaskState::Running);
    let desired = TaskState::Shutdown;
    wanted.map(|task| StoreAction::SetDesired { task_id: task.id, desired }).collect()
}

/// Returns the error for a change that must wait until the canary is promoted or aborted.
pub(crate) fn undecided(service: &Service) -> Failure {
    let name = &service.spec.name;
    Failure::precondition(format!(
        "service `{name}` has a canary: first use `shoal svc rollout promote {name}` or `shoal svc \
         rollout abort {name}`, or change the canary with `shoal svc update --canary`"
    ))
}
