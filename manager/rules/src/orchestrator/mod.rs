//! Makes tasks from services, so that each place of a service (a slot, or a node of a global
//! service) has one task.
//!
//! The decision has stages: what becomes of a place's tasks (`places`, `restart`), which places
//! there must be (`replicated`, `global`), and which are out of date (`updater`).

mod canary;
mod cron;
mod deadline;
mod global;
mod inputs;
mod job;
mod new_task;
mod overlap;
mod oversized;
mod places;
mod ports;
mod progress;
mod replicated;
mod restart;
mod updater;

use crate::expansion;
use crate::judge::ReleaseVerdict;
use crate::{IdSource, Moment, Pass, implied_job};
pub use deadline::outlook;
pub use inputs::{DownNodes, NodePresence};
use inputs::{Inputs, ReplicaKey};
pub use places::{is_current, probation_left};
pub use ports::missed_port;
pub use progress::{ATTEMPTS_PER_PLACE, Obstacle, obstacle};
pub use restart::ended_badly;
use shoal_model::{NodeId, Service, ServiceMode, Task, TaskState};
use shoal_store::State;
use std::collections::BTreeMap;
use std::time::Duration;

/// Decides about one service. `down_for` gives how long each node that is down has been known to
/// be, and `verdict` what the requests say about its release.
pub fn plan_service(
    state: &State,
    service: &Service,
    now: Moment,
    steady_for: Option<Duration>,
    down_for: &BTreeMap<NodeId, Duration>,
    verdict: ReleaseVerdict,
    ids: &dyn IdSource,
) -> Pass {
    if service.pending_delete {
        // The reaper takes the tasks away.
        return Pass::default();
    }
    let inputs = Inputs {
        state,
        service,
        now,
        steady_for,
        verdict,
        ids,
        down_nodes: DownNodes::new(state, service, now, down_for),
        versions: 0..=u64::MAX,
    };
    let mut corrections = ports::corrections(state, service);
    if corrections.is_empty() {
        corrections = implied_job::plan(state, service, now);
    }
    if !corrections.is_empty() {
        return Pass { actions: corrections, wake_after: None };
    }
    if let Some(trial) = service.canary() {
        // The mark of an oversized service would replace the canary's status, and with that promote
        // it.
        let fits = expansion::own_bytes(state, &service.spec).is_ok();
        return if fits { canary::plan(&inputs, trial) } else { Pass::default() };
    }
    if let Some(pass) = oversized::plan(&inputs) {
        return pass;
    }
    let fill = || match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicated::plan(&inputs, replicas),
        ServiceMode::Global => global::plan(&inputs, u64::MAX),
    };
    if let Some(schedule) = &service.spec.schedule {
        return cron::plan(&inputs, schedule, fill);
    }
    let ends = service.spec.job.map(|_| job::end_earlier_runs(&inputs)).unwrap_or_default();
    if !ends.is_empty() {
        return Pass { actions: ends, wake_after: None };
    }
    let mut pass = fill();
    // An update advances only when nothing else needs a change. Otherwise it waits for the next
    // pass, which sees the decisions above in the store.
    if pass.actions.is_empty() && service.spec.job.is_none() {
        updater::plan(&inputs, &mut pass);
    }
    pass
}

/// A new task for a slot. `None`: its placeholders make its spec too large.
pub fn task_for_slot(
    state: &State,
    service: &Service,
    slot: u64,
    now: Moment,
    ids: &dyn IdSource,
) -> Option<Task> {
    let down_for = BTreeMap::new();
    let down_nodes = DownNodes::new(state, service, now, &down_for);
    let inputs = Inputs {
        state,
        service,
        now,
        steady_for: None,
        verdict: ReleaseVerdict::NoObjection,
        ids,
        down_nodes,
        versions: 0..=u64::MAX,
    };
    new_task::TaskFactory::new(&inputs).filled(ReplicaKey::Slot(slot), TaskState::Running, None)
}
