//! The anonymous volumes that a slot keeps, such as an image's `VOLUME`.
//!
//! They are not objects in the store. A node passes them to the slot's next task if the previous
//! task ended on that node. So the next task prefers that node, but never waits for it.

use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use shoal_model::spec::lifecycle::{AnonymousVolume, Lifecycle};
use shoal_model::spec::{Mount, MountKind};
use shoal_model::{NodeId, Service, ServiceSpec, Task, TaskSpec, TaskState};
use shoal_store::State;
use std::cmp::Reverse;
use std::path::Path;

/// An anonymous volume that a program has written to, and the task that owns it.
pub struct Unprotected<'a> {
    task: &'a Task,
    volume: &'a AnonymousVolume,
}

/// Returns the task that owns the anonymous volumes of the slot of `task`: the running task, or
/// else the last one that ran. If that task's mounts cover all those volumes, an earlier task owns
/// them.
pub(crate) fn holder<'a>(state: &'a State, task: &'a Task) -> Option<&'a Task> {
    holders(state, task).first().copied()
}

/// Whether the task owns anonymous volumes of its slot. Deleting the task's record would remove
/// them.
pub fn is_holder(state: &State, task: &Task) -> bool {
    !task.status.anonymous_volumes.is_empty()
        && holders(state, task).iter().any(|it| it.id == task.id)
}

/// Whether the spec mounts something else where an anonymous volume at `target` would be.
pub(super) fn covers(spec: &TaskSpec, target: &str) -> bool {
    let named = spec.container.mounts.iter().filter(|mount| !is_anonymous(mount));
    let images = spec.container.image_mounts.iter().map(|mount| &mount.target);
    named.map(|mount| &mount.target).chain(images).any(|it| Path::new(it) == Path::new(target))
}

pub(super) fn is_anonymous(mount: &Mount) -> bool {
    matches!(&mount.kind, MountKind::Volume { name, .. } if name.is_empty())
}

/// Whether a task with `spec` would get an anonymous volume at `target`. Only nodes know an image's
/// volumes, so this is `None` unless a task in the service's history shows the answer.
pub(super) fn is_expected(state: &State, spec: &ServiceSpec, target: &str) -> Option<bool> {
    let is_there = |path: &str| Path::new(path) == Path::new(target);
    if covers(&spec.task, target) {
        return Some(false);
    }
    if spec.task.container.mounts.iter().any(|mount| is_there(&mount.target)) {
        return Some(true);
    }
    let tasks = state.tasks_by_service(state.service_by_name(&spec.name)?.id);
    let telling = tasks.filter(|task| {
        task.status.container.is_some()
            && task.spec.lifecycle == Lifecycle::Compose
            && !covers(&task.spec, target)
    });
    telling.map(|task| task.status.anonymous_volumes.iter().any(|it| is_there(&it.target))).max()
}

/// The node on which a new task would get the anonymous volumes of its slot.
pub(crate) fn home(state: &State, task: &Task) -> Option<NodeId> {
    let old = state.task(task.terms.inherits_from?)?;
    let starts_beside = runs(old) && state.service(task.service_id)?.starts_first();
    old.node_id.filter(|_| !starts_beside)
}

/// The service's anonymous volumes with data.
pub fn with_data<'a>(state: &'a State, service: &Service) -> Vec<Unprotected<'a>> {
    let written = in_use(state, service).into_iter().filter(|(_, volume)| volume.has_data);
    written.map(|(task, volume)| Unprotected { task, volume }).collect()
}

/// Returns the anonymous volumes of each slot's last task. Files that a job leaves in one don't
/// count as data.
pub(super) fn in_use<'a>(
    state: &'a State,
    service: &Service,
) -> Vec<(&'a Task, &'a AnonymousVolume)> {
    let last = state.tasks_by_service(service.id).map(|task| &**task).filter(|task| {
        !task.of_job
            && !task.status.anonymous_volumes.is_empty()
            && started(state, task).first().is_some_and(|it| it.id == task.id)
    });
    last.flat_map(|task| task.status.anonymous_volumes.iter().map(move |it| (task, it))).collect()
}

impl Unprotected<'_> {
    /// Returns a one-line reason. The path is reported by the node, so it is placed after the
    /// colon, apart from Shoal's own text.
    pub fn reason(&self) -> Sentence {
        sentence!(
            "service `{service}` keeps data in an anonymous volume, which would be lost with its \
             node: `{path}`",
            service = Sentence::owned(&self.task.service_name, self.task.stack()),
            path = Sentence::name(&self.volume.target)
        )
    }

    /// Returns the steps for moving the data into a named volume.
    pub fn way_out(&self, state: &State) -> String {
        format!(
            "If that data matters, mount a named volume at its path, and deploy with \
             --ignore-existing-data. Then import the files:\n  {}",
            self.adoption(state)
        )
    }

    fn adoption(&self, state: &State) -> String {
        let node = self.task.node_id.map(|id| state.node_name(id)).unwrap_or_default();
        format!("shoal volume adopt --node {node} --from {} VOLUME", self.volume.name)
    }
}

/// Returns the slot's tasks that own a volume, newest first. An earlier task keeps a volume that
/// all later tasks cover with their mounts, so that it can be adopted or used after a rollback.
fn holders<'a>(state: &'a State, task: &'a Task) -> Vec<&'a Task> {
    let all = started(state, task);
    let keeps = |(index, task): &(usize, &Task)| {
        let mut volumes = task.status.anonymous_volumes.iter();
        volumes.any(|it| all.iter().take(*index).all(|later| covers(&later.spec, &it.target)))
    };
    all.iter().copied().enumerate().filter(keeps).map(|(_, task)| task).collect()
}

/// Returns the slot's tasks that have had a container, newest first.
fn started<'a>(state: &'a State, task: &'a Task) -> Vec<&'a Task> {
    if task.spec.lifecycle != Lifecycle::Compose {
        return Vec::new();
    }
    let mut all: Vec<_> = state.tasks_beside(task).chain([task]).collect();
    all.retain(|it| it.status.container.is_some() && it.desired != TaskState::Remove);
    all.sort_by_key(|it| Reverse((runs(it), it.meta.updated_at, it.meta.created_at, it.id)));
    all
}

fn runs(task: &Task) -> bool {
    task.desired <= TaskState::Running && !task.status.state.is_terminal()
}
