//! Whether a service has converged. Clients show this result, and deployments wait for it. Pure.

use crate::data::volumes::nested;
use crate::orchestrator::group_waits;
use crate::orchestrator::{LeaderMemory, Proofs, missed_port, plan_service};
use crate::release_analysis::unconfirmed_failures;
use crate::task::capacity;
use crate::task::{broken_path, in_rotation, is_lost};
use crate::{IdSource, Moment};
use shoal_model::control::{Phase, ServiceProgress, TaskFailure, VersionProgress};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::route::proxy::TaskCounters;
use shoal_model::service::UpdateState;
use shoal_model::task::proof::Proof;
use shoal_model::{Service, ServiceMode, Task, TaskId, TaskState, Timestamp};
use shoal_store::{State, holds_node};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long all tasks must stay unchanged before the service has converged. A program that can't
/// run exits immediately, so a short time is enough.
pub(crate) const STABLE_FOR: Duration = Duration::from_secs(1);

/// Returns the service's progress towards its spec.
pub fn of(state: &State, service: &Service, now: Moment) -> ServiceProgress {
    if service.spec.schedule.is_some() {
        return ServiceProgress { phase: Phase::Converged, ..ServiceProgress::default() };
    }
    let is_job = service.spec.job.is_some();
    let tasks = state.tasks_by_service(service.id).map(|task| &**task);
    // Ignore the new task of a rebalancing move, because convergence doesn't need to wait for a
    // move.
    let on_trial = state.move_on_trial(service).map(|it| it.new);
    let wanted: Vec<&Task> = tasks
        .filter(|task| task.desired == TaskState::Running || task.is_spent(service.spec_version))
        .filter(|task| on_trial != Some(task.id))
        .filter(|task| !is_job || task.spec_version == service.spec_version)
        .collect();
    let mut states = BTreeMap::<TaskState, u64>::new();
    for task in wanted.iter().filter(|task| has_current_state(state, task)) {
        *states.entry(shown_state(task)).or_default() += 1;
    }
    let aim = if is_job { TaskState::Complete } else { TaskState::Running };
    let desired = match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas
            .saturating_add(service.canary().map_or(0, |canary| canary.task_count(replicas))),
        ServiceMode::Global => wanted.len() as u64,
    };
    let update = service.update_status.as_ref();
    let has_arrived = |task: &&Task| shown_state(task) == aim || task.status.state.is_terminal();
    let phase = match update {
        Some(update) if update.state.is_paused() && update.canary.is_none() => {
            Phase::Paused(update.message.clone())
        }
        Some(update) if update.state.is_moving() => Phase::Converging,
        _ if wanted.len() as u64 == desired && wanted.iter().all(has_arrived) => {
            final_phase(state, service, &wanted, now.wall)
        }
        // Outside an update there is nothing to roll back to. The task keeps running, but callers
        // should stop waiting for it.
        _ => {
            let missed = wanted.iter().find_map(|task| missed_port(state, service, task, now));
            missed.map_or(Phase::Converging, Phase::Failed)
        }
    };
    let phase = canary_failure(state, service, now.wall).map_or(phase, Phase::Failed);
    let rolled_back = update.filter(|update| update.state == UpdateState::RollbackCompleted);
    let nested = nested::of(state, service).map(|found| {
        format!("{}. `shoal svc explain {}` shows what to do", found.reason(), service.spec.name)
    });
    let shortage =
        capacity::note_since(service, changed_at(state, service)).map(|it| it.text.clone());
    let wait = group_waits::wait_of(state, service, now).filter(|it| !it.is_routine(state));
    let notes = shortage.into_iter().chain(wait.map(|it| it.describe(state).to_string()));
    let notes = notes.chain(wanted.iter().find_map(|task| broken_path(state, task)));
    ServiceProgress {
        phase,
        desired,
        ready: states.get(&aim).copied().unwrap_or(0).min(desired),
        started: wanted.iter().filter(|task| task.status.container.is_some()).count() as u64,
        states,
        rolled_back: rolled_back.map(|update| update.message.clone()),
        last_failure: last_failure(state, service),
        versions: Vec::new(),
        canary_health: None,
        doubt: None,
        warnings: nested.into_iter().chain(unconfirmed_failures(service)).chain(notes).collect(),
    }
}

/// Returns when the service's spec was last set, or its stack was last deployed. Earlier events are
/// irrelevant to a user who is waiting for that change.
pub fn changed_at(state: &State, service: &Service) -> Timestamp {
    let stack = service.stack().and_then(|name| state.stack_by_name(name));
    let deployed = stack.map(|stack| stack.deployment.started_at);
    deployed.unwrap_or_default().max(service.history.changed_at.unwrap_or(service.meta.created_at))
}

/// The stable version and the canary, with the sums of the `counters` of their tasks. Empty without
/// a canary.
pub fn versions(
    state: &State,
    service: &Service,
    counters: &BTreeMap<TaskId, TaskCounters>,
) -> Vec<VersionProgress> {
    let Some((canary, stable)) = service.canary().zip(service.history.last_completed()) else {
        return Vec::new();
    };
    let mut old = VersionProgress {
        number: stable.shown_number(),
        image: stable.spec.task.container.image.clone(),
        percent: 100_u8.saturating_sub(canary.percent),
        ..VersionProgress::default()
    };
    let mut new = VersionProgress {
        number: service.history.shown_number(),
        is_canary: true,
        image: service.spec.task.container.image.clone(),
        percent: canary.percent,
        ..VersionProgress::default()
    };
    // Ignore tasks that ended before this canary began, because they may belong to an earlier
    // canary.
    let began = service.update_status.as_ref().map(|status| status.started_at);
    let counts =
        |task: &Task| task.desired <= TaskState::Running || Some(task.meta.updated_at) > began;
    for task in state.tasks_by_service(service.id).filter(|task| counts(task)) {
        let version = match service.is_canary(task) {
            false => &mut old,
            true if task.spec_version == service.spec_version => &mut new,
            true => continue,
        };
        version.desired += u64::from(task.desired == TaskState::Running);
        version.ready += u64::from(in_rotation(state, task));
        let own = counters.get(&task.id).copied().unwrap_or_default();
        version.traffic.requests = version.traffic.requests.saturating_add(own.requests);
        version.traffic.errors = version.traffic.errors.saturating_add(own.errors);
    }
    // The proxies give the share of a version without a ready task to the other one.
    match (old.ready, new.ready) {
        (0, 1..) => (old.percent, new.percent) = (0, 100),
        (1.., 0) => (old.percent, new.percent) = (100, 0),
        _ => {}
    }
    vec![old, new]
}

/// Returns why the canary has failed: one of its tasks has crashed or was rejected, and its tasks
/// have not all served for a whole monitor window since. The task is still restarted, but callers
/// should stop waiting for it.
fn canary_failure(state: &State, service: &Service, now: Timestamp) -> Option<String> {
    service.canary()?;
    let own = || {
        state.tasks_by_service(service.id).filter(|task| task.spec_version == service.spec_version)
    };
    let proofs = Proofs { state, service, now: now.into() };
    let has_lasted = |task: &Task| in_rotation(state, task) && proofs.of(task) == Proof::Window;
    if own().filter(|task| task.desired == TaskState::Running).all(|task| has_lasted(task)) {
        return None;
    }
    let why = own().find_map(|task| match task.status.state {
        TaskState::Failed | TaskState::Rejected => Some(task.status.err.clone()),
        _ => task
            .status
            .exits
            .iter()
            .rfind(|exit| exit.is_crash())
            .map(|exit| format!("exit code {}", exit.exit_code)),
    })?;
    let stack = service.spec.labels.get(STACK_LABEL).and_then(|name| state.stack_by_name(name));
    // Suggest no command for the canary of a whole stack, because it is aborted automatically.
    if stack.is_some_and(|stack| stack.undecided_canary().is_some()) {
        return Some(format!("the canary has failed ({why})"));
    }
    let name = &service.spec.name;
    Some(format!(
        "the canary has failed ({why}): correct it with `shoal svc update --canary`, or use `shoal svc rollout abort {name}`"
    ))
}

/// Whether the stored state of `task` can be trusted. A task on a lost node keeps the state that
/// the node last reported.
fn has_current_state(state: &State, task: &Task) -> bool {
    task.status.state.is_terminal() || task.node_id.is_none_or(|id| !is_lost(state, id))
}

fn shown_state(task: &Task) -> TaskState {
    match task.status.state {
        TaskState::Running if !task.status.ready => TaskState::Starting,
        state => state,
    }
}

/// The phase of a service whose `wanted` tasks are all ready or have ended.
fn final_phase(state: &State, service: &Service, wanted: &[&Task], now: Timestamp) -> Phase {
    // Check for standbys, because a task on a down node keeps its last reported state. Its standby
    // is the sign that it may not be running.
    let is_standby = |task: &Task| task.desired == TaskState::Ready;
    // Wait for the previous run's tasks, because a global job's next run gets no task on a node
    // until they have stopped there.
    let is_of_last_run = |task: &Task| task.of_job && task.spec_version < service.spec_version;
    // A user who scales to zero may copy the data next, so the last task must have stopped.
    let is_awaited = |task: &Task| {
        let is_node_up =
            task.node_id.and_then(|id| state.node(id)).is_some_and(|node| !node.is_down());
        (is_of_last_run(task) || wanted.is_empty()) && holds_node(task) && is_node_up
    };
    let mut tasks = state.tasks_by_service(service.id);
    if tasks.any(|task| is_standby(task) || is_awaited(task)) || !is_at_rest(state, service, now) {
        return Phase::Converging;
    }
    let lost: Vec<_> =
        wanted.iter().filter(|task| task.status.state > TaskState::Complete).collect();
    if let Some(first) = lost.first() {
        let lost = lost.len();
        let all = wanted.len();
        let why = match first.status.state {
            TaskState::Shutdown if first.status.err.is_empty() => "it was stopped",
            _ => &first.status.err,
        };
        return Phase::Failed(format!("{lost} of {all} tasks failed: {why}"));
    }
    // A timestamp far in the future was written before the clock was set back, and must not delay
    // convergence.
    let is_fresh = |at: Timestamp| now.since(at).max(at.since(now)) < STABLE_FOR;
    let changes = wanted.iter().map(|task| match task.status.proof {
        Proof::None => task.meta.updated_at,
        Proof::MinHealthy | Proof::Window => task.serving_since(),
    });
    if changes.chain([service.meta.updated_at]).any(is_fresh) {
        Phase::Settling
    } else {
        Phase::Converged
    }
}

/// Whether the orchestrator has nothing to do: no ended task gets a successor, and no node lacks a
/// global task.
fn is_at_rest(state: &State, service: &Service, wall: Timestamp) -> bool {
    struct UnusedIds;
    impl IdSource for UnusedIds {
        fn bits(&self) -> u128 {
            0
        }
    }
    let now = Moment::from(wall);
    plan_service(state, service, now, LeaderMemory::NONE, &UnusedIds).actions.is_empty()
}

/// Returns the last failure or crash among the service's tasks. A container that was ended by its
/// node's reboot doesn't count.
fn last_failure(state: &State, service: &Service) -> Option<TaskFailure> {
    let failures = state.tasks_by_service(service.id).filter_map(|task| {
        if task.status.state == TaskState::Failed {
            return Some((task.status.at, task, None, &task.status.err));
        }
        let exit = task.status.exits.iter().rfind(|exit| exit.is_crash())?;
        Some((exit.at, task, Some(exit.container_id?), &exit.reason))
    });
    let (at, task, container_id, error) = failures.max_by_key(|failure| failure.0)?;
    // During an unfinished update, use its start as the time of the user's change, because the
    // update itself may have written the service since.
    let update = service.update_status.as_ref();
    let unfinished = update.filter(|update| update.state.is_moving() || update.state.is_paused());
    let written_at = unfinished.map_or(service.meta.updated_at, |update| update.started_at);
    Some(TaskFailure {
        task_id: task.id,
        container_id,
        name: task.name(),
        error: error.clone(),
        at,
        is_recent: at >= written_at.max(changed_at(state, service)),
        tty: task.spec.container.tty,
    })
}
