//! One node as the scheduler sees it.

use shoal_model::cluster::node::DiskShortage;
use shoal_model::spec::Protocol;
use shoal_model::{Node, NodeId, Resources, TaskId};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A node and its current usage.
#[derive(Debug, Clone)]
pub(crate) struct NodeEntry {
    pub(crate) id: NodeId,
    /// `None` for a node that is known only from tasks that refer to it. Such a node accepts no
    /// tasks.
    node: Option<Box<Node>>,
    /// Whether the node takes tasks. This field and the next two are copied out of `node`, to keep
    /// scans of all nodes fast.
    takes_tasks: bool,
    disk_shortage: Option<DiskShortage>,
    /// The machine's capacity, or zero if the node has never connected.
    capacity: Resources,
    /// Sum of the reservations of its tasks.
    pub(crate) reserved: Resources,
    /// Units of generic resources that its tasks reserve, by kind.
    pub(crate) reserved_generic: BTreeMap<String, u64>,
    /// The number of tasks that occupy the node.
    pub(crate) tasks: u32,
    /// How many of those tasks should keep running.
    pub(crate) wanted_tasks: u32,
    /// The host ports in use, each with the tasks that occupy it.
    pub(crate) ports: BTreeMap<(Protocol, u16), Vec<PortHolder>>,
}

/// A task that occupies a host port.
#[derive(Debug, Clone)]
pub(crate) struct PortHolder {
    pub(crate) task_id: TaskId,
    pub(crate) service_name: Arc<str>,
}

/// The input for filters: a node and the service's use of it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate<'a> {
    pub(crate) node: &'a NodeEntry,
    /// The number of the service's tasks that should run on the node.
    pub(crate) service_tasks: u32,
}

impl NodeEntry {
    pub(crate) fn new(id: NodeId) -> Self {
        Self {
            id,
            node: None,
            takes_tasks: false,
            disk_shortage: None,
            capacity: Resources::default(),
            reserved: Resources::default(),
            reserved_generic: BTreeMap::new(),
            tasks: 0,
            wanted_tasks: 0,
            ports: BTreeMap::new(),
        }
    }

    pub(crate) fn node(&self) -> Option<&Node> {
        self.node.as_deref()
    }

    pub(crate) fn set_node(&mut self, node: Option<&Node>) {
        self.node = node.map(|node| Box::new(node.clone()));
        self.takes_tasks = node.is_some_and(Node::takes_tasks);
        self.disk_shortage = node.and_then(Node::disk_shortage);
        self.capacity = node
            .and_then(|node| node.description.as_ref())
            .map(|description| description.resources)
            .unwrap_or_default();
    }

    pub(crate) fn takes_tasks(&self) -> bool {
        self.takes_tasks
    }

    pub(crate) fn disk_shortage(&self) -> Option<DiskShortage> {
        self.disk_shortage
    }

    pub(crate) fn plugins(&self) -> &[shoal_model::volume::VolumePlugin] {
        self.node().map_or(&[], Node::volume_plugins)
    }

    pub(crate) fn is_in_mesh(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.mesh.is_some())
    }

    pub(crate) fn name(&self) -> String {
        match &self.node {
            Some(node) => node.display_name(),
            None => self.id.to_string(),
        }
    }

    pub(crate) fn capacity(&self) -> Resources {
        self.capacity
    }

    /// Returns the unreserved resources. They can be negative if the machine's capacity has shrunk.
    pub(crate) fn free(&self) -> Resources {
        let capacity = self.capacity();
        Resources {
            nano_cpus: capacity.nano_cpus.saturating_sub(self.reserved.nano_cpus),
            memory_bytes: capacity.memory_bytes.saturating_sub(self.reserved.memory_bytes),
        }
    }

    /// The unreserved units of a generic resource.
    pub(crate) fn free_generic(&self, kind: &str) -> u64 {
        let rival = match kind.split_once('=') {
            Some((kind, _)) => uncommitted(kind, false),
            None => uncommitted(kind, true),
        };
        let node = self.node().filter(|_| !self.reserved_generic.contains_key(&rival));
        let reserved = self.reserved_generic.get(kind).copied().unwrap_or(0);
        node.map_or(0, |node| node.generic_count(kind)).saturating_sub(reserved)
    }

    /// Whether the entry has neither a node nor any tasks.
    pub(crate) fn is_unused(&self) -> bool {
        self.node.is_none() && self.tasks == 0
    }
}

/// Returns the key under which placed tasks are counted while the store has not yet recorded their
/// units of `kind`. The key contains a space, so it can't collide with a real kind.
pub(crate) fn uncommitted(kind: &str, by_name: bool) -> String {
    format!("{kind} {by_name}")
}
