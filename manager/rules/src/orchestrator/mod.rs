//! Creates tasks from services, so that each slot of a service (or each node of a global service)
//! has one task. No other code starts, stops or replaces a slot's task.
//!
//! * `replicated` and `global` decide which slots there must be.
//! * `planner` decides one slot, from the facts in `slot`, `reason` and `version`.
//! * `turns` and `updater` choose the slots in which a planned replacement or an update may
//!   proceed.
//! * `budget` delays a planned stop while another member of the replica group is unavailable.
//! * `desired` has the actions that change a desired state.

mod budget;
mod canary;
mod cron;
mod deadline;
mod desired;
mod global;
pub mod group_waits;
mod inputs;
mod job;
mod new_task;
mod overlap;
mod oversized;
mod planner;
mod ports;
mod progress;
mod reason;
mod replicated;
mod restart;
pub mod rollback;
mod slot;
mod turns;
mod updater;
mod version;

use crate::task::expansion;
pub use crate::task::proof::Proofs;
use crate::validate::implied_job;
use crate::{IdSource, Moment, Pass};
pub use budget::stopped_task;
pub use deadline::outlook;
pub use desired::remove;
pub use inputs::{DownNodes, LeaderMemory, NodePresence};
use inputs::{Inputs, ReplicaKey, is_live};
pub use ports::missed_port;
pub use progress::{ATTEMPTS_PER_SLOT, Obstacle, obstacle};
pub(crate) use reason::{Reason, eviction};
pub use restart::ended_badly;
use shoal_model::{Service, ServiceMode, Task, TaskState};
use shoal_store::{State, holds_node};
pub use version::is_current;

/// Plans the changes to the tasks of one service.
pub fn plan_service(
    state: &State,
    service: &Service,
    now: Moment,
    memory: LeaderMemory<'_>,
    ids: &dyn IdSource,
) -> Pass {
    if service.pending_delete {
        // The service is being deleted, and the reaper removes its tasks.
        return Pass::default();
    }
    let inputs = Inputs::new(state, service, now, memory, ids);
    let mut pass = plan_tasks(&inputs);
    desired::give_up_unwanted(&inputs, &mut pass);
    pass
}

fn plan_tasks(inputs: &Inputs<'_>) -> Pass {
    let Inputs { state, service, now, .. } = *inputs;
    let mut corrections = ports::corrections(state, service);
    if corrections.is_empty() {
        corrections = implied_job::plan(state, service, now);
    }
    if !corrections.is_empty() {
        return Pass { actions: corrections, wake_after: None };
    }
    if let Some(trial) = service.canary() {
        // Marking the service as oversized would overwrite the canary's status, which would promote
        // the canary.
        let fits = expansion::own_bytes(state, &service.spec).is_ok();
        return if fits { canary::plan(inputs, trial) } else { evict(inputs, Pass::default()) };
    }
    if let Some(pass) = oversized::plan(inputs) {
        return evict(inputs, pass);
    }
    let fill = || match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicated::plan(inputs, replicas),
        ServiceMode::Global => global::plan(inputs, u64::MAX),
    };
    if let Some(schedule) = &service.spec.schedule {
        return cron::plan(inputs, schedule, fill);
    }
    let ends = service.spec.job.map(|_| job::end_earlier_runs(inputs)).unwrap_or_default();
    if !ends.is_empty() {
        return Pass { actions: ends, wake_after: None };
    }
    let mut pass = fill();
    // An update advances only when nothing else needs a change. Otherwise it waits for the next
    // pass, which sees the decisions above in the store.
    if pass.actions.is_empty() && service.spec.job.is_none() {
        updater::plan(inputs, &mut pass);
    }
    pass
}

/// Stops the evicted tasks of a service for which no replacement tasks can be created.
fn evict(inputs: &Inputs<'_>, mut pass: Pass) -> Pass {
    let placed = inputs.tasks().filter(|task| is_live(task) && holds_node(task));
    let evicted = placed.filter(|task| eviction(inputs.state, task, inputs.now).is_some());
    for task in evicted {
        if !budget::holds(inputs, task, &mut pass) {
            pass.actions.push(desired::stop(inputs, task));
        }
    }
    pass
}

/// Returns a new prepared task for a slot. `None` if its spec is too large once the placeholders
/// are expanded.
pub fn task_for_slot(
    state: &State,
    service: &Service,
    slot: u64,
    now: Moment,
    ids: &dyn IdSource,
) -> Option<Task> {
    let inputs = Inputs::new(state, service, now, LeaderMemory::NONE, ids);
    new_task::TaskFactory::new(&inputs).filled(ReplicaKey::Slot(slot), TaskState::Ready, None)
}
