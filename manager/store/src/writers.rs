//! Prevents a single-writer volume from getting a second writer, however that task was created. A
//! one-off task is the only writer of all its data, unless the user has specified otherwise.
//!
//! No volume, spec or task has these settings below feature level 9, so managers of all versions
//! accept or reject the same entries.

use super::state::State;
use super::tasks::holds_node;
use shoal_model::volume::{Protection, declaration};
use shoal_model::{NodeId, Task, Volume};

impl State {
    /// Returns a single-writer volume or host path that `task` would write on the node, and the
    /// task that already writes it. `placed` are assignments that are not in the store yet.
    ///
    /// An earlier task of the same slot does not count as a second writer: its successor is
    /// assigned early, but starts only after the earlier task has stopped.
    pub fn rival_writer<'a>(
        &'a self,
        task: &'a Task,
        node_id: NodeId,
        placed: &[(&'a Task, NodeId)],
    ) -> Option<(&'a str, &'a Task)> {
        let of_volume = task.spec.written_volumes().find_map(|name| {
            let plugins = self.node(node_id).map_or(&[][..], |node| node.volume_plugins());
            let own = self.volume_by_name(node_id, name).map(|volume| &**volume);
            let is_shared = own.is_some_and(Volume::is_shared)
                || task.spec.mount_of(name).is_some_and(|mount| mount.is_shared(plugins));
            let volumes: Vec<&Volume> = if is_shared {
                self.volumes()
                    .map(|volume| &**volume)
                    .filter(|volume| volume.name == name)
                    .collect()
            } else {
                own.into_iter().collect()
            };
            let stored = volumes.iter().flat_map(|volume| self.volume_tasks(volume.id));
            let planned = placed.iter().filter(|(_, place)| is_shared || *place == node_id);
            let users = stored.map(|user| &**user).chain(planned.map(|(user, _)| *user));
            let mut rivals =
                users.filter(|user| user.spec.writes(name) && !is_same_place(user, task));
            // A service's `one_writer` declaration applies until it has been copied to the volume.
            // Afterwards only the volume's policy applies, because a command may have turned the
            // setting off.
            let is_taken = volumes.iter().any(|volume| volume.declared.one_writer);
            let is_pending = |user: &Task| !is_taken && self.declares_one_writer(user, name);
            let is_set = volumes.iter().any(|volume| volume.policy.one_writer) || is_pending(task);
            let is_alone = is_set || self.writes_alone(task, name);
            let rival = rivals
                .find(|rival| is_alone || is_pending(rival) || self.writes_alone(rival, name));
            rival.map(|rival| (name, rival))
        });
        of_volume.or_else(|| self.rival_on_path(task, node_id, placed))
    }

    /// Whether `task` is a one-off task that must be the only writer of the volume.
    fn writes_alone(&self, task: &Task, name: &str) -> bool {
        let is_declared_shared = || {
            let service = self.service(task.service_id);
            let declared =
                service.and_then(|service| declaration(&service.spec.volumes, service, task, name));
            declared.is_some_and(|policy| policy.off.contains(&Protection::OneWriter))
        };
        is_exclusive(task)
            && task.spec.mount_of(name).is_some_and(|mount| mount.has_one_writer(true))
            && !is_declared_shared()
    }

    /// A host path that `task` would write on the node, and a task that must not write it at the
    /// same time. Only tasks of the same service count, because many services bind the same files
    /// of their hosts.
    fn rival_on_path<'a>(
        &'a self,
        task: &'a Task,
        node_id: NodeId,
        placed: &[(&'a Task, NodeId)],
    ) -> Option<(&'a str, &'a Task)> {
        task.spec.written_paths().find_map(|path| {
            let replicas = is_exclusive(task).then(|| self.tasks_by_service(task.service_id));
            let stored = replicas.into_iter().flatten().chain(self.one_offs_of(task.service_id));
            let stored = stored.filter(|user| holds_node(user) && user.node_id == Some(node_id));
            let planned = placed.iter().filter(|(_, place)| *place == node_id);
            let mut users = stored.map(|user| &**user).chain(planned.map(|(user, _)| *user));
            let rival = users.find(|user| {
                user.service_id == task.service_id
                    && (is_exclusive(task) || is_exclusive(user))
                    && user.spec.written_paths().any(|own| own == path)
            });
            rival.map(|rival| (path, rival))
        })
    }

    fn declares_one_writer(&self, task: &Task, name: &str) -> bool {
        let service = self.service(task.service_id);
        let declared =
            service.and_then(|service| declaration(&service.spec.volumes, service, task, name));
        declared.is_some_and(|policy| policy.one_writer)
    }
}

fn is_exclusive(task: &Task) -> bool {
    task.one_off.is_some_and(|one_off| !one_off.shares_volumes)
}

/// Whether two tasks are in the same slot or, for a global service, on the same node. Always false
/// for a one-off task.
fn is_same_place(one: &Task, other: &Task) -> bool {
    one.one_off.is_none()
        && other.one_off.is_none()
        && one.service_id == other.service_id
        && one.slot == other.slot
        && (one.slot != 0 || one.node_id == other.node_id)
}
