//! The anonymous volumes that a slot keeps, such as an image's `VOLUME`.
//!
//! They are no objects of the store. A node gives them to the slot's next task if the last one has
//! ended there. So the next task prefers that node, but never waits for it.
//! A node's writable copy of project files counts as one of them.

use crate::task::placement_admits;
use crate::together::tie_of;
use shoal_model::lifecycle::{AnonymousVolume, Lifecycle};
use shoal_model::project_files::copy_name;
use shoal_model::sentence;
use shoal_model::sentence::Sentence;
use shoal_model::{NodeId, Service, ServiceSpec, Task, TaskState};
use shoal_store::{State, check_fit, holds_node};
use std::path::Path;

/// An anonymous volume that a program has written to, and the task that has it.
pub struct Unprotected<'a> {
    task: &'a Task,
    volume: &'a AnonymousVolume,
}

/// The task that has the anonymous volumes of the place of `task`: the one that runs, or else the
/// last that did.
pub(crate) fn holder<'a>(state: &'a State, task: &'a Task) -> Option<&'a Task> {
    if task.spec.lifecycle != Lifecycle::Compose {
        return None;
    }
    let all = state.tasks_beside(task).chain([task]);
    let started = all.filter(|it| it.status.container.is_some() && it.desired != TaskState::Remove);
    let last =
        started.max_by_key(|it| (runs(it), it.meta.updated_at, it.meta.created_at, it.id))?;
    (!last.status.anonymous_volumes.is_empty()).then_some(last)
}

/// Whether the task has the anonymous volumes of its place. They would be removed with its record.
pub fn is_holder(state: &State, task: &Task) -> bool {
    !task.status.anonymous_volumes.is_empty()
        && holder(state, task).is_some_and(|it| it.id == task.id)
}

/// The node on which a new task would get the anonymous volumes of its slot. `None` also if that
/// node has already failed to start this version.
pub fn home(state: &State, task: &Task) -> Option<NodeId> {
    let old = state.task(task.terms.inherits_from?)?;
    // Two tasks can share a copy of project files.
    let mut volumes = old.status.anonymous_volumes.iter();
    let shares_copy = volumes.any(|it| it.has_data && is_project_copy(task, &it.name));
    let starts_beside = !shares_copy && runs(old) && state.service(task.service_id)?.starts_first();
    let has_failed_there = state.tasks_beside(task).any(|other| {
        (other.node_id, other.spec_version) == (old.node_id, task.spec_version)
            && matches!(other.status.state, TaskState::Failed | TaskState::Rejected)
            && other.status.container.is_none()
    });
    old.node_id.filter(|_| !starts_beside && !has_failed_there)
}

/// Whether the local volume with this name is a copy of project files that the task mounts.
pub fn is_project_copy(task: &Task, volume: &str) -> bool {
    task.spec.container.image_mounts.iter().any(|mount| copy_name(&mount.image) == volume)
}

/// The task's [`home`], if only the old task is in its way there, as with a port of the host. The
/// update then stops that one first.
pub fn cramped_home(state: &State, task: &Task) -> Option<NodeId> {
    let node = state.node(home(state, task)?)?;
    let old: &Task = state.task(task.terms.inherits_from?)?;
    let is_cramped = holds_node(old)
        && placement_admits(node, &task.spec.placement)
        && check_fit(state, task, node.id, None).is_err()
        && check_fit(state, task, node.id, Some(old)).is_ok()
        && tie_of(state, task).is_none_or(|tie| tie.nodes.contains(&node.id));
    is_cramped.then_some(node.id)
}

/// The service's anonymous volumes with data. What a job leaves in one is nobody's data.
pub fn with_data<'a>(state: &'a State, service: &Service) -> Vec<Unprotected<'a>> {
    let tasks = state.tasks_by_service(service.id).map(|task| &**task);
    let holders = tasks.filter(|task| !task.of_job && is_holder(state, task));
    let all = holders.flat_map(|task| {
        task.status.anonymous_volumes.iter().map(move |volume| Unprotected { task, volume })
    });
    all.filter(|found| found.volume.has_data).collect()
}

/// Says where the data stays, if `spec` mounts something else in the place of such a volume.
pub(crate) fn update_warning(state: &State, spec: &ServiceSpec) -> Option<String> {
    let service = state.service_by_name(&spec.name)?;
    let is_replaced = |found: &Unprotected<'_>| {
        let mounts = spec.task.container.mounts.iter();
        let mut new = mounts.filter(|mount| !service.spec.task.container.mounts.contains(mount));
        !is_project_copy(found.task, &found.volume.name)
            && new.any(|mount| Path::new(&mount.target) == Path::new(&found.volume.target))
    };
    let found = with_data(state, service).into_iter().find(is_replaced)?;
    Some(format!(
        "the new mount of `{}` starts without the files in `{}`. They stay until their task leaves \
         the service's history: `{}` brings them in",
        spec.name,
        found.volume.target,
        found.adoption(state)
    ))
}

impl Unprotected<'_> {
    /// One line. The path is the node's word, and so follows the colon.
    pub fn reason(&self) -> Sentence {
        if is_project_copy(self.task, &self.volume.name) {
            return sentence!(
                "service `{service}` has written to files of its project, and that would not \
                 survive its node: `{path}`",
                service = Sentence::owned(&self.task.service_name, self.task.stack()),
                path = Sentence::name(&self.volume.target)
            );
        }
        sentence!(
            "service `{service}` keeps data in an anonymous volume, which would not survive its \
             node: `{path}`",
            service = Sentence::owned(&self.task.service_name, self.task.stack()),
            path = Sentence::name(&self.volume.target)
        )
    }

    /// The steps that bring the data into a named volume.
    pub fn way_out(&self, state: &State) -> String {
        if is_project_copy(self.task, &self.volume.name) {
            return "If that is data, make its folder a volume: see \"What tasks write\" in the \
                    reference on project files."
                .to_owned();
        }
        format!(
            "If that data matters, mount a named volume at its path and deploy. Then bring the files in:\n  {}",
            self.adoption(state)
        )
    }

    fn adoption(&self, state: &State) -> String {
        let node = self.task.node_id.map(|id| state.node_name(id)).unwrap_or_default();
        format!("shoal volume adopt --node {node} --from {} VOLUME", self.volume.name)
    }
}

fn runs(task: &Task) -> bool {
    task.desired <= TaskState::Running && !task.status.state.is_terminal()
}
