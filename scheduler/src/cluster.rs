//! The incremental view of nodes, tasks and volumes, indexed for placement.

use crate::eligibility::{EligibilityCache, NodeBits};
use crate::memory::MemoryBudget;
use crate::node::uncommitted;
use crate::node::{Candidate, NodeEntry, PortHolder};
use crate::paths::PathLimit;
use crate::request::{TaskRequest, host_ports};
use crate::task_map::TaskMap;
use crate::volumes::Volumes;
use shoal_model::primitives::resources::generic_needs;
use shoal_model::spec::{Placement, Protocol};
use shoal_model::storage::host_path::HostPath;
use shoal_model::{
    Node, NodeId, Resources, ServiceId, Task, TaskId, TaskSpec, TaskState, Timestamp, Volume,
};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// A node is tried last for a service once the service has failed on it this many times within
/// [`FAILURE_WINDOW`].
pub const FAILURES_MAX: usize = 5;

/// How long a task's failure is counted against its node.
pub const FAILURE_WINDOW: Duration = Duration::from_secs(300);

/// The resources that a task takes from its node.
#[derive(Debug, Clone, PartialEq)]
struct TaskEntry {
    node: u32,
    reserved: Resources,
    generic: Box<[(String, u64)]>,
    ports: Box<[(Protocol, u16)]>,
    /// Whether the task is a replica that should run, and so counts for the spread and for the
    /// replica limit.
    wanted: bool,
}

/// The tasks of one service. They are stored together, because they are added and removed together.
#[derive(Debug, Clone, Default)]
struct ServiceEntry {
    tasks: TaskMap<TaskEntry>,
    /// The number of the service's tasks that should run, by node index.
    wanted: BTreeMap<u32, u32>,
}

/// The scheduler's view of the cluster, which is updated with the store's objects one by one.
///
/// Adding the same objects in a different order gives the same view. [`crate::schedule()`] also
/// writes its placements into the view, so that the next call sees them before the store has them.
/// If the store rejects a placement, add the task again, or start over from an empty view.
#[derive(Debug, Clone, Default)]
pub struct Cluster {
    nodes: Vec<NodeEntry>,
    index: BTreeMap<NodeId, u32>,
    free: Vec<u32>,
    /// The number of nodes that accept tasks.
    ready: usize,
    /// Counts the changes that may make a node a better candidate: a task ending, or a node
    /// changing.
    epoch: u64,
    /// The services that have tasks on nodes. This map is never iterated, because its order is
    /// random. The entries are boxed, so that little data is moved when the table grows.
    services: HashMap<ServiceId, Box<ServiceEntry>>,
    pub(crate) volumes: Volumes,
    paths: Vec<Arc<HostPath>>,
    failures: BTreeMap<(ServiceId, NodeId), Vec<Timestamp>>,
    /// The nodes that other nodes can't reach through the mesh.
    unreachable: BTreeSet<NodeId>,
    eligibility: EligibilityCache,
    /// The memory that one placement pass may allocate to tasks. Unlike the other fields, it is not
    /// derived from the store: the caller sets it before each pass.
    pub memory: MemoryBudget,
}

impl Cluster {
    /// An empty cluster.
    pub fn new() -> Self {
        Self::default()
    }

    /// Records that a node was added or changed.
    pub fn upsert_node(&mut self, node: &Node) {
        let index = self.node_index(node.id);
        self.set_node(index, Some(node));
    }

    /// Records that a node was removed from the cluster.
    pub fn remove_node(&mut self, id: NodeId) {
        let Some(&index) = self.index.get(&id) else {
            return;
        };
        self.set_node(index, None);
        self.failures.retain(|&(_, node_id), _| node_id != id);
        self.release_if_unused(index);
    }

    /// Records that a task was added or changed.
    pub fn upsert_task(&mut self, task: &Task) {
        if matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
            && task.one_off.is_none()
            && let Some(node_id) = task.node_id
        {
            self.record_failure(task.service_id, node_id, task.status.at);
        }
        // If the task was stopped in a crash loop, count each crash as a failure on its node, so
        // that the replacement avoids that node.
        if let Some(node_id) = task.node_id.filter(|_| task.desired == TaskState::Shutdown)
            && task.status.only_crashes()
        {
            for (nth, _) in (0..).zip(&task.status.exits) {
                let at = task.meta.updated_at.plus(Duration::from_nanos(nth));
                self.record_failure(task.service_id, node_id, at);
            }
        }
        // A task of a global service is tied to its node before it is assigned. It counts towards
        // that node's load only once it is assigned.
        let assigned = task.occupies_node() && task.status.state >= TaskState::Assigned;
        let entry = task.node_id.filter(|_| assigned).map(|node_id| self.entry_of(task, node_id));
        let service = self.services.get(&task.service_id);
        if service.and_then(|service| service.tasks.get(task.id)) == entry.as_ref() {
            return;
        }
        self.remove_task(task);
        if let Some(mut entry) = entry {
            // Removing the task may have freed its node's index, so the index is looked up again.
            entry.node = task.node_id.map_or(entry.node, |id| self.node_index(id));
            self.insert_task(task.service_id, task.id, entry, &task.service_name);
        }
    }

    fn entry_of(&mut self, task: &Task, node_id: NodeId) -> TaskEntry {
        TaskEntry {
            node: self.node_index(node_id),
            reserved: task.spec.resources.reservations,
            generic: generic_of(&task.spec, Some(&task.named_resources)),
            ports: host_ports(task).collect(),
            wanted: task.desired <= TaskState::Running && task.one_off.is_none(),
        }
    }

    /// Records that a task was deleted.
    pub fn remove_task(&mut self, task: &Task) {
        self.release(task.service_id, task.id);
    }

    /// Frees the node resources that a task, or a placed request, has reserved.
    pub fn release(&mut self, service_id: ServiceId, task_id: TaskId) {
        self.memory.give_back(task_id);
        let Some(service) = self.services.get_mut(&service_id) else {
            return;
        };
        let Some(entry) = service.tasks.remove(task_id) else {
            return;
        };
        if entry.wanted
            && let Some(count) = service.wanted.get_mut(&entry.node)
        {
            *count -= 1;
            if *count == 0 {
                service.wanted.remove(&entry.node);
            }
        }
        if service.tasks.is_empty() {
            self.services.remove(&service_id);
        }
        self.epoch += 1;
        let node = &mut self.nodes[entry.node as usize];
        node.tasks -= 1;
        node.wanted_tasks -= u32::from(entry.wanted);
        node.reserved.nano_cpus -= entry.reserved.nano_cpus;
        node.reserved.memory_bytes -= entry.reserved.memory_bytes;
        for (kind, count) in &entry.generic {
            if let Some(reserved) = node.reserved_generic.get_mut(kind) {
                *reserved = reserved.saturating_sub(*count);
                if *reserved == 0 {
                    node.reserved_generic.remove(kind);
                }
            }
        }
        for port in &entry.ports {
            if let Some(holders) = node.ports.get_mut(port) {
                holders.retain(|holder| holder.task_id != task_id);
                if holders.is_empty() {
                    node.ports.remove(port);
                }
            }
        }
        self.release_if_unused(entry.node);
    }

    /// Records that a volume was added or changed.
    pub fn upsert_volume(&mut self, volume: &Volume) {
        self.volumes.upsert(volume.clone());
    }

    /// Records that a volume was removed.
    pub fn remove_volume(&mut self, volume: &Volume) {
        self.volumes.remove(&volume.name, volume.node_id);
    }

    /// Replaces all known information about the host paths that tasks bind-mount.
    pub fn set_paths(&mut self, paths: Vec<Arc<HostPath>>) {
        self.paths = paths;
    }

    /// Returns the constraints that the request's bind mounts place on its node.
    pub(crate) fn path_limits<'a>(&self, request: &'a TaskRequest) -> Vec<PathLimit<'a>> {
        let slot = (request.service_name.as_str(), request.slot);
        PathLimit::all(&self.paths, &request.spec, slot, &|id| self.node_by_id(id)?.1.node())
    }

    /// Forgets the failures of a service that is gone.
    pub fn forget_service(&mut self, id: ServiceId) {
        let keys: Vec<_> = self.failure_range(id).map(|(&key, _)| key).collect();
        for key in keys {
            self.failures.remove(&key);
        }
    }

    /// Whether the task is already placed on a node in this view.
    pub(crate) fn is_placed(&self, request: &TaskRequest) -> bool {
        self.services
            .get(&request.service_id)
            .is_some_and(|service| service.tasks.get(request.task_id).is_some())
    }

    pub(crate) fn node(&self, index: u32) -> &NodeEntry {
        &self.nodes[index as usize]
    }

    pub(crate) fn node_by_id(&self, id: NodeId) -> Option<(u32, &NodeEntry)> {
        let index = *self.index.get(&id)?;
        Some((index, self.node(index)))
    }

    /// The node's display name, or `None` if the node was removed.
    pub(crate) fn node_name(&self, id: NodeId) -> Option<String> {
        self.node_by_id(id)?.1.node().map(Node::display_name)
    }

    /// The nodes of the cluster in id order.
    pub(crate) fn known_nodes(&self) -> impl Iterator<Item = (u32, &NodeEntry)> {
        self.index
            .values()
            .map(|&index| (index, self.node(index)))
            .filter(|(_, node)| node.node().is_some())
    }

    /// Returns the number of nodes that accept tasks.
    pub fn ready_nodes(&self) -> usize {
        self.ready
    }

    /// Returns the number of the service's tasks that should run, by node index.
    pub(crate) fn service_use(&self, service_id: ServiceId) -> &BTreeMap<u32, u32> {
        static NOTHING: BTreeMap<u32, u32> = BTreeMap::new();
        self.services.get(&service_id).map_or(&NOTHING, |service| &service.wanted)
    }

    /// Returns one node as a candidate for the service, which is what filters examine.
    pub(crate) fn candidate(&self, service_id: ServiceId, index: u32) -> Candidate<'_> {
        self.candidate_with(self.service_use(service_id), index)
    }

    /// Works like [`Self::candidate`], but saves the lookup of the service when many nodes are
    /// examined.
    pub(crate) fn candidate_with(
        &self,
        service_use: &BTreeMap<u32, u32>,
        index: u32,
    ) -> Candidate<'_> {
        Candidate {
            node: self.node(index),
            service_tasks: service_use.get(&index).copied().unwrap_or(0),
        }
    }

    /// Returns every node of the cluster as a candidate for the service, in id order.
    pub(crate) fn candidates(&self, service_id: ServiceId) -> impl Iterator<Item = Candidate<'_>> {
        let service_use = self.service_use(service_id);
        self.index
            .values()
            .map(|&index| self.candidate_with(service_use, index))
            .filter(|candidate| candidate.node.node().is_some())
    }

    /// Returns the least loaded node that satisfies `placement` and passes `accept`. Gives up after
    /// examining `looks_max` nodes. `eligible` is the bit set of the nodes that satisfy
    /// `placement`.
    pub(crate) fn least_loaded(
        &mut self,
        placement: &Placement,
        eligible: &NodeBits,
        looks_max: usize,
        accept: impl Fn(&Self, u32) -> bool,
    ) -> Option<u32> {
        let mut queue = std::mem::take(self.eligibility.queue(placement)?);
        if queue.epoch != self.epoch {
            let nodes = eligible.ones().filter(|&index| self.node(index).takes_tasks());
            queue.nodes = nodes.map(|index| Reverse(self.load_key(index))).collect();
            queue.epoch = self.epoch;
        }
        let mut looked_at = Vec::new();
        let mut found = None;
        while looked_at.len() < looks_max
            && found.is_none()
            && let Some(Reverse(key)) = queue.nodes.pop()
        {
            let newest = self.load_key(key.2);
            if newest != key {
                queue.nodes.push(Reverse(newest));
                continue;
            }
            looked_at.push(Reverse(key));
            found = accept(self, key.2).then_some(key.2);
        }
        queue.nodes.extend(looked_at);
        if let Some(place) = self.eligibility.queue(placement) {
            *place = queue;
        }
        found
    }

    fn load_key(&self, index: u32) -> (u32, NodeId, u32) {
        let node = self.node(index);
        (node.wanted_tasks, node.id, index)
    }

    pub(crate) fn eligible(&mut self, placement: &Placement) -> NodeBits {
        let nodes = self
            .index
            .values()
            .filter_map(|&index| Some((index, self.nodes[index as usize].node()?)));
        self.eligibility.bits(placement, nodes)
    }

    /// Whether the task would be of no use on the node, because other nodes could not reach it.
    pub fn is_unreachable(&self, request: &TaskRequest, node_id: NodeId) -> bool {
        request.networked && self.unreachable.contains(&node_id)
    }

    /// Nodes on which the service failed too often lately.
    pub(crate) fn failing_nodes(&self, service_id: ServiceId, now: Timestamp) -> BTreeSet<NodeId> {
        self.failure_range(service_id)
            .filter(|(_, times)| {
                let recent = |at: &&Timestamp| now.since(**at) < FAILURE_WINDOW;
                times.iter().filter(recent).count() >= FAILURES_MAX
            })
            .map(|(&(_, node_id), _)| node_id)
            .collect()
    }

    /// Records that the request is placed on the node.
    pub(crate) fn place(&mut self, request: &TaskRequest, node: u32) {
        let node_id = self.node(node).id;
        let plugins = self.node(node).plugins().to_vec();
        self.memory.take(request, node_id);
        self.volumes.bind(request, node_id, &plugins);
        for bind in request.spec.host_binds() {
            let slot = (request.service_name.as_str(), request.slot);
            if let Some(record) = self.paths.iter_mut().find(|record| record.is_at(bind.source))
                && let Some(holder) = record.new_holder(bind, slot, node_id)
            {
                Arc::make_mut(record).holders.insert(holder);
            }
        }
        let entry = TaskEntry {
            node,
            reserved: request.spec.resources.reservations,
            generic: generic_of(&request.spec, None),
            ports: request.host_ports.as_slice().into(),
            wanted: true,
        };
        let service_id = request.service_id;
        let task_id = request.task_id;
        self.insert_task(service_id, task_id, entry, &request.service_name);
    }

    fn insert_task(
        &mut self,
        service_id: ServiceId,
        task_id: TaskId,
        entry: TaskEntry,
        service_name: &str,
    ) {
        let node = &mut self.nodes[entry.node as usize];
        node.tasks += 1;
        node.wanted_tasks += u32::from(entry.wanted);
        node.reserved.nano_cpus += entry.reserved.nano_cpus;
        node.reserved.memory_bytes += entry.reserved.memory_bytes;
        for (kind, count) in &entry.generic {
            let reserved = node.reserved_generic.entry(kind.clone()).or_default();
            *reserved = reserved.saturating_add(*count);
        }
        if !entry.ports.is_empty() {
            let name: Arc<str> = service_name.into();
            for port in &entry.ports {
                let holders = node.ports.entry(*port).or_default();
                holders.push(PortHolder { task_id, service_name: Arc::clone(&name) });
            }
        }
        let service = self.services.entry(service_id).or_default();
        if entry.wanted {
            *service.wanted.entry(entry.node).or_default() += 1;
        }
        service.tasks.insert(task_id, entry);
    }

    /// Records a failure of the service on the node. The newest [`FAILURES_MAX`] failures are kept
    /// in order of time, and one that is reported twice counts once.
    fn record_failure(&mut self, service_id: ServiceId, node_id: NodeId, at: Timestamp) {
        let times = self.failures.entry((service_id, node_id)).or_default();
        if let Err(position) = times.binary_search(&at) {
            times.insert(position, at);
            if times.len() > FAILURES_MAX {
                times.remove(0);
            }
        }
    }

    fn failure_range(
        &self,
        service_id: ServiceId,
    ) -> impl Iterator<Item = (&(ServiceId, NodeId), &Vec<Timestamp>)> {
        self.failures.range((service_id, NodeId::MIN)..=(service_id, NodeId::MAX))
    }

    fn node_index(&mut self, id: NodeId) -> u32 {
        if let Some(&index) = self.index.get(&id) {
            return index;
        }
        let entry = NodeEntry::new(id);
        let index = match self.free.pop() {
            Some(index) => {
                self.nodes[index as usize] = entry;
                index
            }
            None => {
                self.nodes.push(entry);
                u32::try_from(self.nodes.len() - 1).unwrap_or(u32::MAX)
            }
        };
        self.index.insert(id, index);
        index
    }

    fn set_node(&mut self, index: u32, node: Option<&Node>) {
        let entry = &mut self.nodes[index as usize];
        self.ready -= usize::from(entry.takes_tasks());
        entry.set_node(node);
        match node.is_some_and(|node| node.is_unreachable) {
            true => self.unreachable.insert(entry.id),
            false => self.unreachable.remove(&entry.id),
        };
        self.ready += usize::from(entry.takes_tasks());
        self.eligibility.node_changed(index, node);
        self.epoch += 1;
    }

    fn release_if_unused(&mut self, index: u32) {
        let entry = self.node(index);
        if entry.is_unused() {
            let id = entry.id;
            self.index.remove(&id);
            self.free.push(index);
        }
    }
}

/// Returns the generic resources that a task reserves. The store chooses a task's named `units`
/// only when it commits the plan. Until then, a task that requests a specific unit and a task that
/// accepts any unit are not placed on the same node.
fn generic_of(spec: &TaskSpec, units: Option<&[(String, String)]>) -> Box<[(String, u64)]> {
    let mut needs = generic_needs(&spec.generic_resources);
    needs.extend(units.into_iter().flatten().map(|(kind, name)| (format!("{kind}={name}"), 1)));
    if units.is_none() {
        needs.extend(spec.generic_resources.keys().map(|key| match key.split_once('=') {
            Some((kind, _)) => (uncommitted(kind, true), 1),
            None => (uncommitted(key, false), 1),
        }));
    }
    needs.into_iter().collect()
}
