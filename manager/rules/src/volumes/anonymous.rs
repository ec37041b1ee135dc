//! The anonymous volumes that a slot keeps, such as an image's `VOLUME`.
//!
//! They are no objects of the store. A node gives them to the slot's next task if the last one has
//! ended there. So the next task prefers that node, but never waits for it.

use shoal_model::lifecycle::{AnonymousVolume, Lifecycle};
use shoal_model::sentence;
use shoal_model::sentence::Sentence;
use shoal_model::{NodeId, Service, ServiceSpec, Task, TaskState};
use shoal_store::State;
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

/// The node on which a new task would get the anonymous volumes of its slot.
pub(crate) fn home(state: &State, task: &Task) -> Option<NodeId> {
    let old = state.task(task.terms.inherits_from?)?;
    let starts_beside = runs(old) && state.service(task.service_id)?.starts_first();
    old.node_id.filter(|_| !starts_beside)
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
        new.any(|mount| Path::new(&mount.target) == Path::new(&found.volume.target))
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
        sentence!(
            "service `{service}` keeps data in an anonymous volume, which would not survive its \
             node: `{path}`",
            service = Sentence::owned(&self.task.service_name, self.task.stack()),
            path = Sentence::name(&self.volume.target)
        )
    }

    /// The steps that bring the data into a named volume.
    pub fn way_out(&self, state: &State) -> String {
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
