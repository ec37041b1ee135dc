//! Refuses a version with a service that no node can run. If the obstacle is temporary, such as a
//! node that is down or a task that is stopping, the version is accepted, and waits.

use crate::Failure;
use shoal_model::TaskState;
use shoal_model::control::{ServicePlan, TaskStep};
use shoal_model::task::{Refusal, RefusalKind};
use shoal_store::{State, holds_node};

/// Checks the forecast of a deployment that would begin in `state`.
///
/// # Errors
/// Has one line for each service that gets new tasks, none of which could be scheduled.
pub fn check(state: &State, plans: &[ServicePlan]) -> Result<(), Failure> {
    let lines: Vec<_> = plans.iter().filter_map(|plan| refusal(state, plan)).collect();
    if lines.is_empty() { Ok(()) } else { Err(Failure::precondition(lines.join("\n"))) }
}

fn refusal(state: &State, plan: &ServicePlan) -> Option<String> {
    let spec = plan.after.as_ref()?;
    let keeps_tasks = plan.before.as_ref().is_some_and(|before| before.task == spec.task);
    if plan.unfinished || keeps_tasks || plan.tasks.iter().any(|task| task.to.is_some()) {
        return None;
    }
    let refusals = &plan.tasks.iter().find(|task| task.step == TaskStep::Wait)?.refusals;
    let fix = &refusals.last()?.fix;
    // Many stacks are deployed before their nodes are labelled. So a service that is not running
    // yet is not refused just for unmet constraints.
    let runs = plan.kept > 0 || plan.tasks.iter().any(|task| task.from.is_some());
    if !runs && refusals.iter().all(|refusal| refusal.filter == RefusalKind::Constraint) {
        return None;
    }
    refusals.iter().all(|refusal| is_lasting(state, refusal)).then(|| {
        let reasons: Vec<_> = refusals.iter().map(|refusal| refusal.reason.as_str()).collect();
        format!("no node can run service `{}`: {}: {fix}", spec.name, reasons.join("; "))
    })
}

fn is_lasting(state: &State, refusal: &Refusal) -> bool {
    match refusal.filter {
        RefusalKind::Platform | RefusalKind::Constraint => true,
        // A refusal with a node count of zero only means waiting for an operation or for another
        // writer.
        RefusalKind::Volume => refusal.nodes > 0,
        RefusalKind::Resources | RefusalKind::HostPort => !state.tasks().any(|task| {
            let ends = task.desired > TaskState::Running || task.of_job || task.one_off.is_some();
            let is_removed = state.service(task.service_id).is_none_or(|it| it.pending_delete);
            holds_node(task) && (ends || is_removed)
        }),
        RefusalKind::Ready
        | RefusalKind::Network
        | RefusalKind::MaxReplicas
        | RefusalKind::Address
        | RefusalKind::Disk
        | RefusalKind::Affinity => false,
    }
}
