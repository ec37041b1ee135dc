//! Keeps the records of the nodes' copies up to date. A node is queried only about the copies of
//! tasks that were assigned to it, so it can't claim to have any other.

use shoal_model::storage::uploaded_mount::{CopyReports, ProjectCopy, Written};
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{NodeId, TaskSpec, Timestamp};
use shoal_store::{State, holds_node};
use std::collections::BTreeMap;

/// Each node's response. Nodes that did not respond are omitted.
pub type CopyAnswers = BTreeMap<NodeId, CopyReports>;

/// Returns the images to query on each node: those of `stack`, or those of all stacks if it is
/// `None`.
pub fn questions(state: &State, stack: Option<&str>) -> BTreeMap<NodeId, Vec<String>> {
    let mut questions = BTreeMap::<_, Vec<_>>::new();
    for copy in state.project_copies().filter(|it| stack.is_none() || it.stack.as_deref() == stack)
    {
        questions.entry(copy.node_id).or_default().push(copy.image.clone());
    }
    questions
}

/// Stores the responses, and deletes the records of copies that have no modifications and can't get
/// any. `asked_in` is the state from before the queries, so that the write fails for a record whose
/// node has been assigned another task since.
pub fn writes(asked_in: &State, answers: &CopyAnswers, now: Timestamp) -> Vec<StoreAction> {
    let write = |copy: &ProjectCopy| {
        let key = ObjectKey::ProjectCopy(copy.id);
        let removal = StoreAction::Remove { key, version: Some(copy.meta.version) };
        if asked_in.node(copy.node_id).is_none() {
            return Some(removal);
        }
        let found = answer(answers, copy)?;
        if found.is_none() && !is_in_use(asked_in, copy) {
            return Some(removal);
        }
        (found.is_some() != copy.written.is_some()).then(|| {
            let written = found.clone().map(|written| (written, now));
            StoreAction::Update(Object::ProjectCopy(Box::new(ProjectCopy {
                written,
                ..copy.clone()
            })))
        })
    };
    asked_in.project_copies().filter_map(|copy| write(copy)).collect()
}

/// Returns the node's report on the copy, if the node responded.
pub(super) fn answer<'a>(
    answers: &'a CopyAnswers,
    copy: &ProjectCopy,
) -> Option<&'a Option<Written>> {
    answers.get(&copy.node_id)?.get(&copy.image)
}

/// Whether a task with this spec would get the copy on the copy's node.
pub(super) fn mounts(spec: &TaskSpec, copy: &ProjectCopy) -> bool {
    spec.container.image_mounts.iter().any(|mount| mount.image == copy.image)
}

/// Whether a task is currently using the copy.
pub(super) fn is_in_use(state: &State, copy: &ProjectCopy) -> bool {
    state.tasks_by_node(copy.node_id).any(|task| holds_node(task) && mounts(&task.spec, copy))
}
