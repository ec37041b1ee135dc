//! The scheduler's requests and responses.

use crate::relation::Relation;
use shoal_model::spec::{Protocol, PublishMode};
use shoal_model::task::Refusal;
use shoal_model::volume::SlotKey;
use shoal_model::{NodeId, ServiceId, Task, TaskId, TaskSpec};
use std::cmp::Ordering;
use std::sync::Arc;

/// A task that waits for a node.
#[derive(Debug, Clone)]
pub struct TaskRequest {
    pub task_id: TaskId,
    pub service_id: ServiceId,
    /// The service's name, for use in refusal messages.
    pub service_name: String,
    /// The slot number, starting at 1, or 0 for a task of a global service.
    pub slot: u64,
    /// Version of the service's task spec: tasks of one version are placed as one group.
    pub spec_version: u64,
    pub spec: Arc<TaskSpec>,
    /// The host ports that the task occupies on its node.
    pub host_ports: Vec<(Protocol, u16)>,
    /// Whether the task needs an address in a network across hosts.
    pub networked: bool,
    /// The node that the task must run on, if it is already chosen. This is the case for a global
    /// service's task, and for a task that is being moved.
    pub node_id: Option<NodeId>,
    /// The node of the task's predecessor. If no other node accepts the task, this node does, even
    /// while it is low on disk space.
    pub last_node: Option<NodeId>,
    /// Whether `last_node` is tried first, because tasks with a `--near` affinity to this service
    /// depend on the task being there.
    pub is_followed: bool,
    /// The affinities that apply to the task's service. They are the same for all requests of the
    /// service.
    pub relations: Vec<Relation>,
    pub tie: Option<Arc<Tie>>,
}

/// The nodes to which a task is restricted, because it must be co-located with other tasks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tie {
    /// The nodes that the task may run on. If there are none, the task stays pending.
    pub nodes: Vec<NodeId>,
    /// Why no other node takes the task, and what the user can do about that.
    pub reason: String,
    pub fix: String,
}

impl TaskRequest {
    /// Returns the task's slot, which is the key of volume bindings.
    pub fn slot_key(&self) -> SlotKey {
        SlotKey { service_id: self.service_id, slot: self.slot }
    }

    /// The order in which requests are served: by service, version, slot, id. It makes the plan
    /// independent of the input order, and keeps the tasks of one group adjacent. Services that
    /// declare affinities come last, so that the services they refer to are already placed.
    pub(crate) fn serving_order(&self, other: &Self) -> Ordering {
        let key = |r: &Self| (r.names_others(), r.service_id, r.spec_version, r.slot, r.task_id);
        key(self).cmp(&key(other))
    }

    fn names_others(&self) -> bool {
        self.relations
            .iter()
            .any(|relation| relation.declared_by.is_none() && !self.is_own(relation))
    }

    /// Whether the relation is between the tasks of the service itself.
    pub(crate) fn is_own(&self, relation: &Relation) -> bool {
        relation.other == Some(self.service_id)
    }

    /// Whether both requests belong to one group, so that any node that accepts `self` accepts
    /// `other` for the same reasons.
    pub(crate) fn same_group(&self, other: &Self) -> bool {
        self.service_id == other.service_id
            && self.spec_version == other.spec_version
            && self.node_id.is_none()
            && other.node_id.is_none()
            && self.networked == other.networked
            && self.host_ports == other.host_ports
            && (Arc::ptr_eq(&self.spec, &other.spec) || self.spec == other.spec)
    }
}

impl From<&Task> for TaskRequest {
    fn from(task: &Task) -> Self {
        Self {
            task_id: task.id,
            service_id: task.service_id,
            service_name: task.service_name.clone(),
            slot: task.slot,
            spec_version: task.spec_version,
            spec: Arc::clone(&task.spec),
            host_ports: host_ports(task).collect(),
            networked: task.needs_network(),
            node_id: task.node_id,
            last_node: None,
            is_followed: false,
            tie: None,
            relations: Vec::new(),
        }
    }
}

/// Returns the host ports that a task occupies. These are the ports that its node has reported, or
/// the declared ports if there is no report yet.
pub(crate) fn host_ports(task: &Task) -> impl Iterator<Item = (Protocol, u16)> {
    let ports = if task.status.ports.is_empty() { &task.ports } else { &task.status.ports };
    ports
        .iter()
        .filter(|port| port.mode == PublishMode::Host && port.published != 0)
        .map(|port| (port.protocol, port.published))
}

/// The scheduler's decisions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// Tasks that got a node.
    pub placements: Vec<(TaskId, NodeId)>,
    /// Tasks that no node takes, with the reasons, one per filter.
    pub unplaced: Vec<(TaskId, Vec<Refusal>)>,
}
