//! Tasks.

use super::handler::{Call, Handler};
use shoal_model::Task;
use shoal_model::control::request::{
    CreateOneOff, GetTask, ListRepairedTasks, ListTasks, MayEnter, RemoveOneOff,
};
use shoal_rules::Failure;
use shoal_rules::requests::task::one_off_removal;
use shoal_rules::service::one_off;
use shoal_store::State;
use std::sync::Arc;

impl Handler for ListTasks {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Task>, Failure> {
        let Self { service_id, node_id, with_one_offs } = self;
        let Call { state, .. } = call;
        let tasks: Box<dyn Iterator<Item = &Arc<Task>>> = match (service_id, node_id) {
            (Some(service), node) => Box::new(
                state
                    .tasks_by_service(service)
                    .chain(state.one_offs_of(service))
                    .filter(move |task| node.is_none() || task.node_id == node),
            ),
            (None, Some(node)) => Box::new(state.tasks_by_node(node)),
            (None, None) => Box::new(state.tasks()),
        };
        let listed = tasks.filter(|task| with_one_offs || task.one_off.is_none());
        Ok(listed.map(|task| Task::clone(task)).collect())
    }
}

impl Handler for ListRepairedTasks {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Task>, Failure> {
        let repaired = call.state.tasks().filter(|task| !task.status.exits.is_empty());
        Ok(repaired.map(|task| Task::clone(task)).collect())
    }
}

impl Handler for GetTask {
    async fn handle(self, call: Call<'_>) -> Result<Task, Failure> {
        let Self(id) = self;
        let Call { state, .. } = call;
        let task = state.task(id).ok_or_else(|| Failure::not_found("task", id))?;
        Ok(Task::clone(task))
    }
}

/// `shoal_rules::access` has already refused any caller who may not enter the task.
impl Handler for MayEnter {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(id) = self;
        call.state.task(id).map(drop).ok_or_else(|| Failure::not_found("task", id))
    }
}

impl Handler for CreateOneOff {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let context = call.context;
        let decide = |state: &State| {
            Ok((one_off::creation(state, &self, context.clock.now(), &*context.ids)?, ()))
        };
        context.propose_decided(call.state, decide).await
    }
}

impl Handler for RemoveOneOff {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(id) = self;
        let decide = |state: &State| Ok((one_off_removal(state, id, call.access)?, ()));
        call.context.propose_decided(call.state, decide).await
    }
}
