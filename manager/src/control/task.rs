//! Tasks.

use super::handler::{Call, Handler};
use crate::rules::Failure;
use shoal_model::Task;
use shoal_model::control::request::{GetTask, ListRepairedTasks, ListTasks};
use std::sync::Arc;

impl Handler for ListTasks {
    async fn handle(self, call: Call<'_>) -> Result<Vec<Task>, Failure> {
        let Self { service_id, node_id } = self;
        let Call { state, .. } = call;
        let tasks: Box<dyn Iterator<Item = &Arc<Task>>> = match (service_id, node_id) {
            (Some(service), node) => Box::new(
                state
                    .tasks_by_service(service)
                    .filter(move |task| node.is_none() || task.node_id == node),
            ),
            (None, Some(node)) => Box::new(state.tasks_by_node(node)),
            (None, None) => Box::new(state.tasks()),
        };
        Ok(tasks.map(|task| Task::clone(task)).collect())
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
