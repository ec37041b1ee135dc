//! The objects with their indexes, and every way to read them.

use super::change::Entity;
use super::indexes::{Indexes, NodeUsage};
use super::table::{Indexed, Name, Table};
use imbl::OrdSet;
use shoal_model::cluster::node::KeyDigest;
use shoal_model::cluster::{ClusterSpec, Heartbeats, SLOWDOWN_MAX};
use shoal_model::monitoring::readings::Readings;
use shoal_model::spec::Protocol;
use shoal_model::store::command::ObjectKey;
use shoal_model::volume::SlotKey;
use shoal_model::{
    Network, NetworkId, Node, NodeId, Secret, SecretId, Service, ServiceId, Task, TaskId, Version,
    Volume, VolumeId,
};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// A consistent view of the whole cluster state. Cloning it costs O(1).
#[derive(Debug, Clone, PartialEq, Default)]
pub struct State {
    pub(crate) version: Version,
    pub(crate) feature_level: u32,
    pub(crate) tables: Tables,
    pub(crate) indexes: Indexes,
    /// Empty in the store itself. See [`Self::with_readings`].
    pub(crate) readings: Arc<Readings>,
}

/// Maps a kind of object to the table that stores it.
pub(crate) trait Stored: Indexed {
    fn table(state: &State) -> &Table<Self>;

    fn into_entity(self) -> Entity;
}

macro_rules! tables {
    ($($kind:ident $(($($field:ident: $id:ty),+))? = $type:ty, $one:ident, $all:ident;)*) => {
        #[derive(Debug, Clone, PartialEq, Default)]
        pub(crate) struct Tables {
            $(pub(crate) $all: Table<$type>,)*
        }

        $(impl Stored for $type {
            fn table(state: &State) -> &Table<Self> {
                &state.tables.$all
            }

            fn into_entity(self) -> Entity {
                Entity::$kind(Arc::new(self))
            }
        })*

        impl State {
            $(
                /// One object of this kind, if it exists.
                pub fn $one(&self $($(, $field: $id)+)?) -> Option<&Arc<$type>> {
                    self.tables.$all.get(($($($field),+)?))
                }

                /// All objects of this kind, by id.
                pub fn $all(&self) -> impl DoubleEndedIterator<Item = &Arc<$type>> {
                    self.tables.$all.values()
                }
            )*

            /// An object of any kind.
            pub fn get(&self, key: ObjectKey) -> Option<Entity> {
                match key {
                    $(ObjectKey::$kind { .. } => self.tables.$all.by_key(key).cloned().map(Entity::$kind),)*
                }
            }

            /// All objects sorted by key, which is the order in which snapshots store them.
            pub fn entities(&self) -> Box<dyn Iterator<Item = Entity> + Send> {
                let tables = self.tables.clone();
                let kinds: Vec<Box<dyn Iterator<Item = Entity> + Send>> =
                    vec![$(Box::new(tables.$all.into_values().map(Entity::$kind))),*];
                Box::new(kinds.into_iter().flatten())
            }

            /// Adds or replaces an object with its index entries. The caller has checked that its
            /// name is free.
            pub(crate) fn put(&mut self, entity: Entity) -> Option<Entity> {
                let Self { tables, indexes, .. } = self;
                match entity {
                    $(Entity::$kind(object) => tables.$all.put(&object, indexes).map(Entity::$kind),)*
                }
            }

            /// Deletes an object with its index entries.
            pub(crate) fn delete(&mut self, key: ObjectKey) -> Option<Entity> {
                let Self { tables, indexes, .. } = self;
                match key {
                    $(ObjectKey::$kind { .. } => tables.$all.remove(key, indexes).map(Entity::$kind),)*
                }
            }
        }
    };
}

shoal_model::with_object_kinds!(tables);

impl State {
    /// An empty state, before the first entry.
    pub fn new() -> Self {
        Self::default()
    }

    /// Builds a state from objects without validating them, for testing edge cases of a decision.
    /// If two objects have the same key, the later one wins.
    pub fn unchecked(entities: Vec<Entity>) -> Self {
        let mut state = Self::new();
        for entity in entities {
            state.put(entity);
        }
        state
    }

    /// Returns a copy with memory readings attached, for decisions that check free memory. The
    /// readings are local to one manager, so they are in no entry or snapshot, and `apply` never
    /// reads them.
    #[must_use]
    pub fn with_readings(&self, readings: Arc<Readings>) -> Self {
        Self { readings, ..self.clone() }
    }

    /// The memory readings of the nodes, if this view was created by [`Self::with_readings`].
    pub fn readings(&self) -> &Readings {
        &self.readings
    }

    /// Index of the last entry that was applied.
    pub const fn version(&self) -> Version {
        self.version
    }

    /// The store feature level that the managers agreed on.
    pub fn feature_level(&self) -> u32 {
        self.feature_level.max(shoal_model::cluster::level::BASELINE)
    }

    /// How many tasks there are.
    pub fn tasks_len(&self) -> usize {
        self.tables.tasks.len()
    }

    /// How many nodes there are.
    pub fn nodes_len(&self) -> usize {
        self.tables.nodes.len()
    }

    /// The number of nodes that have connected at least once and are not down.
    pub fn nodes_present_len(&self) -> usize {
        self.indexes.nodes_present.len()
    }

    /// See [`shoal_model::Cluster::slowdown`].
    pub fn slowdown(&self) -> u32 {
        self.cluster().map_or(1, |cluster| cluster.slowdown.clamp(1, SLOWDOWN_MAX))
    }

    /// The current timeouts for detecting failed nodes.
    pub fn heartbeats(&self) -> Heartbeats {
        self.cluster()
            .map_or_else(|| ClusterSpec::default().heartbeats(1), |cluster| cluster.heartbeats())
    }

    /// The nodes for which [`Node::is_down`] holds, by id.
    pub fn nodes_down(&self) -> impl Iterator<Item = NodeId> {
        self.indexes.nodes_down.iter().copied()
    }

    /// The nodes that have a Raft id, ordered by node id.
    pub fn nodes_in_raft(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.indexes.nodes_in_raft.iter().filter_map(|id| self.node(*id))
    }

    /// The node whose certificate has this key.
    pub fn node_by_key(&self, key: KeyDigest) -> Option<&Arc<Node>> {
        self.nodes_at(&self.indexes.nodes_by_key, key).next()
    }

    /// The nodes that `index` has under `key`.
    pub(crate) fn nodes_at<'a, K: Ord + Clone>(
        &'a self,
        index: &'a OrdSet<(K, NodeId)>,
        key: K,
    ) -> impl Iterator<Item = &'a Arc<Node>> {
        let found = index.range((key.clone(), NodeId::MIN)..=(key, NodeId::MAX));
        found.filter_map(|(_, id)| self.node(*id))
    }

    /// The global services that are not being removed.
    pub fn services_global(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.indexes.services_global.iter().filter_map(|id| self.service(*id))
    }

    /// The services that are being removed.
    pub fn services_removed(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.indexes.services_removed.iter().filter_map(|id| self.service(*id))
    }

    /// The services that are not being removed.
    pub fn live_services(&self) -> impl Iterator<Item = &Service> {
        self.services().map(|service| &**service).filter(|service| !service.pending_delete)
    }

    /// The nodes whose ids are in a range.
    pub fn nodes_within(&self, ids: RangeInclusive<NodeId>) -> impl Iterator<Item = &Arc<Node>> {
        self.tables.nodes.range(ids)
    }

    /// The services whose ids are in a range.
    pub fn services_within(
        &self,
        ids: RangeInclusive<ServiceId>,
    ) -> impl Iterator<Item = &Arc<Service>> {
        self.tables.services.range(ids)
    }

    /// The tasks whose ids are in a range.
    pub fn tasks_within(&self, ids: RangeInclusive<TaskId>) -> impl Iterator<Item = &Arc<Task>> {
        self.tables.tasks.range(ids)
    }

    /// The volumes whose ids are in a range.
    pub fn volumes_within(
        &self,
        ids: RangeInclusive<VolumeId>,
    ) -> impl Iterator<Item = &Arc<Volume>> {
        self.tables.volumes.range(ids)
    }

    /// The networks whose ids are in a range.
    pub fn networks_within(
        &self,
        ids: RangeInclusive<NetworkId>,
    ) -> impl Iterator<Item = &Arc<Network>> {
        self.tables.networks.range(ids)
    }

    /// The secrets whose ids are in a range.
    pub fn secrets_within(
        &self,
        ids: RangeInclusive<SecretId>,
    ) -> impl Iterator<Item = &Arc<Secret>> {
        self.tables.secrets.range(ids)
    }

    /// The node with this user-assigned name.
    pub fn node_by_name(&self, name: &str) -> Option<&Arc<Node>> {
        self.tables.nodes.by_name(Name::in_cluster(name))
    }

    /// The service with that name, unless it is being removed.
    pub fn service_by_name(&self, name: &str) -> Option<&Arc<Service>> {
        self.tables.services.by_name(Name::in_cluster(name))
    }

    /// The services of a stack, sorted by id, including those that are being removed.
    pub fn services_of_stack(&self, stack: &str) -> Vec<&Service> {
        self.services_at(&self.indexes.services_by_stack, stack.to_owned())
    }

    /// The next version number that neither the stack nor any of its services has used.
    pub fn next_number_in(&self, stack: &shoal_model::stack::Stack) -> u64 {
        let is_shared = self.feature_level() >= shoal_model::cluster::level::V0_3;
        let services = self.services_of_stack(&stack.name).into_iter().filter(|_| is_shared);
        let taken = services.flat_map(|service| {
            let earlier = service.history.earlier.iter().map(|version| version.shown_number());
            earlier.chain([service.history.shown_number()])
        });
        taken.fold(stack.current.number, u64::max).saturating_add(1)
    }

    /// The services of the stacks whose names extend this stack's name, as `shop_eu` extends
    /// `shop`.
    pub fn services_of_longer_stacks(&self, stack: &str) -> Vec<&Service> {
        let start = format!("{stack}_");
        let entries = self.indexes.services_by_stack.range((start.clone(), ServiceId::MIN)..);
        let entries = entries.take_while(|(name, _)| name.starts_with(&start));
        entries.filter_map(|(_, id)| self.service(*id)).map(|found| &**found).collect()
    }

    /// The services that have this name, ignoring case. Includes services that are being removed.
    pub fn services_by_dns_name(&self, name: &str) -> Vec<&Service> {
        self.services_at(&self.indexes.services_by_dns_name, name.to_ascii_lowercase())
    }

    fn services_at(&self, index: &OrdSet<(String, ServiceId)>, key: String) -> Vec<&Service> {
        let entries = index.range((key.clone(), ServiceId::MIN)..=(key, ServiceId::MAX));
        entries.filter_map(|(_, id)| self.service(*id)).map(|found| &**found).collect()
    }

    /// All one-off tasks.
    pub fn one_offs(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.indexes.one_offs.iter().filter_map(|(_, task)| self.task(*task))
    }

    /// The one-off tasks of a service.
    pub fn one_offs_of(&self, id: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        let found = self.indexes.one_offs.range((id, TaskId::MIN)..=(id, TaskId::MAX));
        found.filter_map(|(_, task)| self.task(*task))
    }

    /// The tasks of a service, by slot and id. Its one-off tasks are not among them.
    pub fn tasks_by_service(&self, id: ServiceId) -> impl Iterator<Item = &Arc<Task>> {
        self.indexes
            .tasks_by_slot
            .range((id, u64::MIN, TaskId::MIN)..=(id, u64::MAX, TaskId::MAX))
            .filter_map(|(_, _, task)| self.task(*task))
    }

    /// The tasks of one slot: the live one and its history.
    pub fn tasks_by_slot(&self, slot: SlotKey) -> impl Iterator<Item = &Arc<Task>> {
        let id = slot.service_id;
        let number = slot.slot;
        self.indexes
            .tasks_by_slot
            .range((id, number, TaskId::MIN)..=(id, number, TaskId::MAX))
            .filter_map(|(_, _, task)| self.task(*task))
    }

    /// The tasks bound to a node, including tasks that have ended.
    pub fn tasks_by_node(&self, id: NodeId) -> impl Iterator<Item = &Arc<Task>> {
        self.indexes
            .tasks_by_node
            .range((id, TaskId::MIN)..=(id, TaskId::MAX))
            .filter_map(|(_, task)| self.task(*task))
    }

    /// The other tasks of the same slot, or of the same global service and node. Empty for a
    /// one-off task.
    pub fn tasks_beside<'a>(&'a self, task: &'a Task) -> impl Iterator<Item = &'a Task> {
        let slot = SlotKey { service_id: task.service_id, slot: task.slot };
        let in_slot = (task.slot != 0).then(|| self.tasks_by_slot(slot));
        let on_node = task.node_id.filter(|_| task.slot == 0).map(|id| self.tasks_by_node(id));
        let all = in_slot.into_iter().flatten().chain(on_node.into_iter().flatten());
        let replicas =
            all.map(|it| &**it).filter(|it| it.one_off.is_none() && task.one_off.is_none());
        replicas.filter(|it| it.service_id == task.service_id && it.id != task.id)
    }

    /// The tasks that the scheduler has to place.
    pub fn tasks_unassigned(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.indexes.tasks_unassigned.iter().filter_map(|task| self.task(*task))
    }

    /// The tasks that are no longer wanted and are not running on any node.
    pub fn tasks_removable(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.indexes.tasks_removable.iter().filter_map(|task| self.task(*task))
    }

    /// The reservations on a node.
    pub fn usage(&self, id: NodeId) -> NodeUsage {
        self.indexes.usage.get(&id).copied().unwrap_or_default()
    }

    /// The task that occupies a host port.
    pub fn port_holder(&self, node: NodeId, protocol: Protocol, port: u16) -> Option<TaskId> {
        self.indexes
            .ports
            .range((node, protocol, port, TaskId::MIN)..=(node, protocol, port, TaskId::MAX))
            .map(|(_, _, _, task)| *task)
            .next()
    }

    /// The volume of that name on a node.
    pub fn volume_by_name(&self, node: NodeId, name: &str) -> Option<&Arc<Volume>> {
        self.tables.volumes.by_name(Name::on_node(node, name))
    }

    /// The volumes on a node, by name.
    pub fn volumes_by_node(&self, node: NodeId) -> impl Iterator<Item = &Arc<Volume>> {
        self.tables.volumes.named_on(node)
    }

    /// Returns the name that users know a node by, or its id if the node is gone.
    pub fn node_name(&self, id: NodeId) -> String {
        let node = self.node(id);
        node.map_or_else(|| id.to_string(), |node| node.display_name())
    }

    /// Formats a node for a message: its name in backticks, or "a removed node", because the names
    /// of removed nodes are not kept.
    pub fn place(&self, id: NodeId) -> String {
        let node = self.node(id);
        node.map_or_else(|| "a removed node".to_owned(), |it| format!("`{}`", it.display_name()))
    }

    /// Like [`Self::place`], with the word "node" before a name.
    pub fn node_in_words(&self, id: NodeId) -> String {
        let place = self.place(id);
        if self.node(id).is_some() { format!("node {place}") } else { place }
    }

    /// The volumes that a replica slot is bound to.
    pub fn volumes_bound_to(&self, slot: SlotKey) -> impl Iterator<Item = &Arc<Volume>> {
        self.indexes
            .volumes_by_slot
            .range((slot, VolumeId::MIN)..=(slot, VolumeId::MAX))
            .filter_map(|(_, id)| self.volume(*id))
    }

    /// Returns the node to which a replica slot is pinned by its volume with this name.
    pub fn home_of(&self, slot: SlotKey, volume: &str) -> Option<NodeId> {
        self.volumes_bound_to(slot).find(|bound| bound.name == volume).map(|bound| bound.node_id)
    }
}
