//! Keeps the records of host paths up to date between deployments. A node that has a path is
//! queried again only while a task with that path fails to start, so that idle disks can spin down.

use super::records::PathEdits;
use crate::IdSource;
use crate::data::path_reports::{PathAnswers, PathQuestions};
use shoal_model::storage::host_path::{HostBind, PathKind};
use shoal_model::store::command::{ObjectKey, StoreAction};
use shoal_model::task::{Refusal, RefusalKind};
use shoal_model::{Task, TaskSpec, TaskState};
use shoal_store::State;
use std::collections::BTreeSet;

/// Returns the paths of tasks that are waiting for a node, or that their node has not started.
pub fn awaited(state: &State) -> BTreeSet<&str> {
    let waiting = tasks(state).filter(|task| is_waiting(task));
    waiting.flat_map(|task| tracked(&task.spec)).collect()
}

/// Whether the task should be running but is not yet, and has a host path that may be the cause.
pub fn is_waiting(task: &Task) -> bool {
    task.desired <= TaskState::Running
        && task.status.state < TaskState::Running
        && tracked(&task.spec).next().is_some()
}

/// Returns the paths to query on each node in one round.
pub fn questions(state: &State) -> PathQuestions {
    let awaited = awaited(state);
    let mut questions = PathQuestions::new();
    for path in used(state) {
        let record = state.host_path_at(path);
        for node in state.nodes().filter(|node| !node.is_down()) {
            let known = record.and_then(|record| record.found.get(&node.id));
            if awaited.contains(path) || matches!(known, None | Some(PathKind::Missing)) {
                questions.entry(node.id).or_default().insert(path.to_owned());
            }
        }
    }
    questions
}

/// Stores the responses, and deletes the records of unused paths that have no data. `asked_in` is
/// the state from before the queries, so that the write fails for a record that has changed since.
pub fn writes(asked_in: &State, answers: &PathAnswers, ids: &dyn IdSource) -> Vec<StoreAction> {
    let used = used(asked_in);
    let mut edits = PathEdits::new(asked_in, ids);
    used.iter().for_each(|path| edits.note(path, answers));
    let unused = asked_in
        .host_paths()
        .filter(|record| record.holders.is_empty() && !used.iter().any(|path| record.is_at(path)));
    let removals = unused.map(|record| StoreAction::Remove {
        key: ObjectKey::HostPath(record.id),
        version: Some(record.meta.version),
    });
    edits.into_actions().into_iter().chain(removals).collect()
}

/// Delays scheduling a task until each of its paths has a record in which its node can be stored.
pub fn unrecorded(state: &State, task: &Task) -> Option<Refusal> {
    let path = tracked(&task.spec).find(|path| state.host_path_at(path).is_none())?;
    Some(Refusal {
        filter: RefusalKind::Volume,
        reason: format!("checking which nodes have the path `{path}`"),
        fix: "wait".to_owned(),
        nodes: 0,
    })
}

/// The tracked paths that services, tasks and running deployments bind. Services alone are not
/// enough: only tasks have their placeholders filled in, and a deployment releases its services one
/// by one.
fn used(state: &State) -> BTreeSet<&str> {
    let deploying = state.stacks().filter(|stack| stack.current.state.is_running());
    let parts = deploying.flat_map(|stack| state.parts_of(stack.current.deployment_id));
    let coming = parts.filter_map(|part| Some(&part.item.service()?.spec.task));
    let declared = state.live_services().map(|service| &service.spec.task);
    coming.chain(declared).chain(tasks(state).map(|task| &*task.spec)).flat_map(tracked).collect()
}

fn tasks(state: &State) -> impl Iterator<Item = &Task> {
    let binding = state.live_services().filter(|service| !service.spec.task.binds.is_empty());
    let tasks = binding.flat_map(|service| state.tasks_by_service(service.id));
    tasks.chain(state.tasks_unassigned()).map(|task| &**task)
}

pub(super) fn tracked(spec: &TaskSpec) -> impl Iterator<Item = &str> {
    spec.host_binds().filter(HostBind::is_tracked).map(|bind| bind.source)
}
