//! Handles services whose tasks would be too large to create. Validation rejects such services, but
//! a global service can become too large as the cluster grows.
//!
//! Such a service is marked as failed and gets no new task until its spec changes. Its running
//! tasks are left alone.

use super::inputs::{Inputs, ReplicaKey};
use super::new_task::TaskFactory;
use super::updater::with_status;
use crate::Pass;
use crate::task::expansion;
use shoal_model::service::{UpdateState, UpdateStatus};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Service, ServiceMode, TaskState, TaskStatus};

/// Sets or clears the mark of an oversized service. `None` if the service is within the limit and
/// is planned as usual.
pub(super) fn plan(inputs: &Inputs<'_>) -> Option<Pass> {
    let service = inputs.service;
    let Err(why) = expansion::own_bytes(inputs.state, &service.spec) else {
        // For other services the updater overwrites the mark. The updater never runs for a job, so
        // a job's mark is cleared here.
        let is_marked_job = service.spec.job.is_some() && service.update_status.is_some();
        return is_marked_job.then(|| {
            let cleared = Box::new(Service { update_status: None, ..service.clone() });
            Pass { actions: vec![StoreAction::Update(Object::Service(cleared))], wake_after: None }
        });
    };
    let message = format!("the service has failed, and gets no new tasks: {why}");
    let status = service.update_status.as_ref();
    let mut pass = Pass::default();
    if !status
        .is_some_and(|status| status.state == UpdateState::Paused && status.message == message)
    {
        let paused = UpdateStatus {
            state: UpdateState::Paused,
            message,
            ..UpdateStatus::updating(inputs.now.wall)
        };
        pass.actions.push(with_status(service, paused));
        pass.actions.extend(rejected_task(inputs, why.to_string()));
    }
    Some(pass)
}

/// Creates a task whose only purpose is to show the error in `svc ps`. It is never wanted, so it is
/// never assigned to a node.
fn rejected_task(inputs: &Inputs<'_>, err: String) -> [StoreAction; 2] {
    let slot = u64::from(inputs.service.spec.mode != ServiceMode::Global);
    let task = TaskFactory::new(inputs).unfilled(ReplicaKey::Slot(slot), TaskState::Shutdown, None);
    let task_id = task.id;
    let at = inputs.now.wall;
    let status = TaskStatus { state: TaskState::Rejected, at, err, ..TaskStatus::default() };
    [
        StoreAction::Create(Object::Task(Box::new(task))),
        StoreAction::SetTaskStatus { task_id, status: Box::new(status) },
    ]
}
