//! Store queries about volumes and their tasks.

use super::change::Entity;
use super::state::State;
use shoal_model::secret::SecretKind;
use shoal_model::spec::OnPartition;
use shoal_model::volume::{DataSource, Repository, VolumePolicy, VolumeStatus};
use shoal_model::{
    Node, NodeId, NodeState, Secret, Service, Task, TaskId, TaskState, Volume, VolumeId,
};
use std::sync::Arc;

impl State {
    /// The tasks that use the volume and are not known to have ended.
    pub fn volume_tasks(&self, id: VolumeId) -> impl Iterator<Item = &Arc<Task>> {
        let found = self.indexes.tasks_by_volume.range((id, TaskId::MIN)..=(id, TaskId::MAX));
        found.filter_map(|(_, task)| self.task(*task))
    }

    /// A task that occupies its node and uses the volume there.
    pub fn volume_user(&self, volume: &Volume) -> Option<&Arc<Task>> {
        self.volume_tasks(volume.id).next()
    }

    /// The tasks that represent the requirements of the volume's services: the newest task of each
    /// bound slot if it mounts the volume, whether or not it is running, and the tasks of global
    /// services.
    pub fn volume_claimants(&self, volume: &Volume) -> Vec<(&Service, &Task)> {
        let newest = volume.bound_slots.iter().filter_map(|slot| {
            // A wanted task ranks as newer than all unwanted ones, even if a clock was set back
            // between their creation.
            self.tasks_by_slot(*slot).max_by_key(|task| {
                (task.desired <= TaskState::Running, task.meta.created_at, task.id)
            })
        });
        let tasks = newest.chain(self.volume_tasks(volume.id).filter(|task| task.slot == 0));
        let mounting = tasks.filter(|task| task.spec.mount_of(&volume.name).is_some());
        let served = mounting.filter_map(|task| Some((&**self.service(task.service_id)?, &**task)));
        served.filter(|(service, _)| !service.pending_delete).collect()
    }

    /// The volumes that are assigned to a task.
    pub fn volumes_of<'a>(&'a self, task: &'a Task) -> impl Iterator<Item = &'a Arc<Volume>> {
        task.volumes.iter().filter_map(|used| self.volume(used.volume_id))
    }

    /// Whether one of the task's volumes has automatic failover, which requires the task to be
    /// fenced.
    pub fn fails_over(&self, task: &Task) -> bool {
        self.volumes_of(task).any(|volume| volume.failover_within().is_some())
    }

    /// The service's own partition policy for the task on its node, ignoring volume failover.
    pub fn own_on_partition(&self, service: &Service, task: &Task) -> OnPartition {
        let node = task.node_id.and_then(|id| self.node(id));
        service.spec.on_partition_with(node.map_or(&[][..], |node| node.volume_plugins()))
    }

    /// The node, if its status is ready.
    pub fn ready_node(&self, id: NodeId) -> Option<&Node> {
        self.node(id).map(|node| &**node).filter(|node| node.status.state == NodeState::Ready)
    }

    /// The nodes that have data which no volume record accounts for, or have yet to report whether
    /// they do.
    pub fn nodes_with_data(&self) -> impl Iterator<Item = &Node> {
        self.indexes.nodes_with_data.iter().filter_map(|id| self.node(*id)).map(|node| &**node)
    }

    /// The volumes for which the node is the primary node or [a guest](Volume::guests).
    pub fn volumes_concerning(&self, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
        self.volumes_by_node(node).chain(self.volumes_visiting(node))
    }

    fn volumes_visiting(&self, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
        let found =
            self.indexes.volumes_by_guest.range((node, VolumeId::MIN)..=(node, VolumeId::MAX));
        found.filter_map(|(_, id)| self.volume(*id)).filter(move |volume| volume.node_id != node)
    }

    /// Returns a volume that occupies this name on the node although its primary node is elsewhere.
    /// Either the volume is being moved there, or the node has not yet renamed its old copy of the
    /// data. A new volume with that name would be overwritten, or would mount the old data.
    pub fn name_rival(&self, node: NodeId, name: &str) -> Option<&Arc<Volume>> {
        self.volumes_visiting(node).filter(|volume| volume.name == name).find(|volume| {
            volume.status.operation.as_ref().is_some_and(|operation| operation.target == node)
                || volume
                    .status
                    .former
                    .iter()
                    .any(|former| former.node_id == node && former.retained_as.is_none())
        })
    }

    /// Returns the volume that currently prevents tasks from mounting a volume with this name on
    /// the node.
    pub fn mount_obstacle(&self, node: NodeId, name: &str) -> Option<&Arc<Volume>> {
        match self.volume_by_name(node, name) {
            Some(volume) => volume.is_closed().then_some(volume),
            None => self.name_rival(node, name),
        }
    }

    /// Returns a former primary node that is still in the cluster and has not yet renamed its old
    /// copy of the volume's data.
    pub fn unsettled_node(&self, volume: &Volume) -> Option<NodeId> {
        let unsettled = volume.status.former.iter().filter(|former| former.retained_as.is_none());
        unsettled.map(|former| former.node_id).find(|id| self.node(*id).is_some())
    }

    /// Changes the volume's primary node, bypassing every rule. Use this only on a forecast's copy
    /// of the store, where no node exists to carry out an operation's steps.
    pub fn assume_holder(&mut self, volume: &Volume, node_id: NodeId) {
        let moved = Volume { node_id, status: VolumeStatus::default(), ..volume.clone() };
        self.put(Entity::Volume(Arc::new(moved)));
    }

    /// Returns the reason why the volume's record can't be removed now, if any.
    pub(crate) fn volume_removal_obstacle(&self, volume: &Volume) -> Option<&'static str> {
        let target =
            volume.status.operation.as_ref().and_then(|operation| self.node(operation.target));
        let user = self.volume_user(volume).map(|_| "a task uses the volume");
        user.or(target.map(|_| "an operation on its data is under way")).or(self
            .unsettled_node(volume)
            .map(|_| "a node has not yet renamed its outdated data of the volume"))
    }

    /// Describes, for the user, the object that needs this secret to open its backup repository.
    pub fn backup_secret_user(&self, secret: &Secret) -> Option<String> {
        let opens = |repository: &Repository| {
            secret.spec.kind == SecretKind::Secret && repository.secret == secret.spec.name
        };
        let in_policy = |policy: &VolumePolicy| {
            policy.backup.as_ref().is_some_and(|backup| opens(&backup.repository))
        };
        let in_restore = |volume: &Volume| {
            let source = volume.status.operation.as_ref().map(|operation| &operation.source);
            matches!(source, Some(DataSource::Backup { repository, .. }) if opens(repository))
        };
        if let Some(volume) =
            self.volumes().find(|volume| in_policy(&volume.policy) || in_restore(volume))
        {
            let name = &volume.name;
            return Some(format!("volume `{name}`: run `shoal volume backup {name} --off` first"));
        }
        let mut services = self.services().filter(|it| !it.pending_delete);
        if let Some(service) = services.find(|service| service.spec.volumes.values().any(in_policy))
        {
            return Some(format!(
                "the volumes of service `{}`: change the service first",
                service.spec.name
            ));
        }
        let own = self.cluster()?.backup_policy.as_ref()?;
        opens(&own.repository)
            .then(|| "the cluster's state: change `shoal swarm backup` first".to_owned())
    }
}
