//! An incrementally updated catalogue of all network records, and of the nodes that receive each
//! record.
//!
//! A record belongs to topics, and a node receives the records of the topics that it follows. A
//! changed object causes only a few records to be re-examined, however many nodes and services
//! there are:
//!
//! * A node follows itself, each network that it has a lease in, and the topic for published ports.
//! * A network, its leases, the services and endpoints in it, and the nodes that have a lease in it
//!   belong to the network's topic.
//! * A service with ports on every node, its endpoints, and the nodes and leases that host those
//!   endpoints are sent to all nodes. The hosting nodes in turn receive the records of all nodes. A
//!   node with [`FULL_MESH_LABEL`] is treated like a hosting node.
//! * The addresses of every daemon belong to all nodes.
//! * A manager relays between nodes that have no direct path. So it counts as a node with
//!   [`FULL_MESH_LABEL`], and gets all leases and their networks.
//! * A node with a proxy counts as one with [`FULL_MESH_LABEL`]. It also follows the topic of
//!   routes and certificates, and the networks in which it reaches tasks.

use super::count::count;
use super::ingress::{self, Targets};
use super::ports::FormerPorts;
use super::records::{has_ingress, is_named_by_node, record};
use shoal_model::cluster::node::FULL_MESH_LABEL;
use shoal_model::messages::netstate::{EndpointId, NetEndpoint, NetKey, NetRecord, NetState};
use shoal_model::spec::replica_group::Membership;
use shoal_model::store::command::ObjectKey;
use shoal_model::{NetworkId, Node, NodeId, NodeState, Service, ServiceId, Task};
use shoal_rules::task::is_lost;
use shoal_store::{Change, Entity, State};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// A group of records that a node can follow.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    /// The records that only this node receives.
    Node(NodeId),
    /// Followed by all nodes in the network.
    Network(NetworkId),
    /// Followed by all nodes: the ports that are published on every node, and the daemon addresses.
    Ingress,
    /// Followed by the nodes whose tasks serve ports published on every node. Any node may forward
    /// clients to them, so they need the record of every node.
    Entrances,
    /// Followed by the nodes that run a proxy. No other node receives the sites' private keys.
    Proxies,
    /// The nodes that relay packets between others.
    Relays,
}

/// A record with its topics.
#[derive(Debug, Clone, PartialEq)]
struct Published {
    record: Arc<NetRecord>,
    topics: BTreeSet<Topic>,
}

/// A changed record.
#[derive(Debug, Clone, PartialEq)]
pub struct Difference {
    pub key: NetKey,
    /// The current record; `None` if it is gone.
    pub record: Option<Arc<NetRecord>>,
    /// The topics that the record belonged to before the change.
    pub before: BTreeSet<Topic>,
    /// The topics that the record belongs to now.
    pub after: BTreeSet<Topic>,
}

/// The net effect of a set of changes.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Differences {
    /// Changed records by key.
    pub records: Vec<Difference>,
    /// Nodes whose set of followed topics has changed.
    pub followers: BTreeSet<NodeId>,
}

/// All records.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Catalogue {
    records: BTreeMap<NetKey, Published>,
    by_topic: BTreeMap<Topic, BTreeSet<NetKey>>,
    /// Networks in which a node has a lease.
    leased: BTreeMap<NodeId, BTreeSet<NetworkId>>,
    /// The number of endpoints behind published ports: per node, and (in the next field) per
    /// network and node.
    ingress_nodes: BTreeMap<NodeId, usize>,
    ingress_leases: BTreeMap<(NetworkId, NodeId), usize>,
    /// The nodes that run a proxy.
    proxies: BTreeSet<NodeId>,
    targets: Targets,
    former_ports: FormerPorts,
}

impl Catalogue {
    /// Builds the full catalogue of `state`.
    pub fn of(state: &State) -> Self {
        let mut catalogue = Self::default();
        let mut dirty = BTreeSet::new();
        dirty.extend(state.nodes().map(|node| NetKey::Node(node.id)));
        dirty.extend(state.nodes().map(|node| NetKey::Daemon(node.id)));
        dirty.extend(state.networks().map(|network| NetKey::Network(network.id)));
        dirty.extend(state.leases().map(|lease| NetKey::Lease(lease.network_id, lease.node_id)));
        dirty.extend(state.services().map(|service| NetKey::Service(service.id)));
        let tasks = state.tasks().filter(|task| !task.endpoints.is_empty());
        dirty.extend(tasks.map(|task| NetKey::Endpoint(EndpointId::Task(task.id))));
        dirty.extend(
            state
                .attachments()
                .map(|one| NetKey::Endpoint(EndpointId::Container(one.container_id))),
        );
        ingress::dirty_all(state, &mut dirty);
        catalogue.update(state, dirty);
        catalogue
    }

    /// The topics that a node follows.
    pub fn topics(&self, node_id: NodeId) -> BTreeSet<Topic> {
        let networks = self.leased.get(&node_id).into_iter().flatten();
        let own = self.records.get(&NetKey::Node(node_id));
        let knows_all = self.ingress_nodes.contains_key(&node_id)
            || own.is_some_and(|own| own.topics.contains(&Topic::Ingress));
        let has_proxy = self.has_proxy(node_id);
        networks
            .chain(has_proxy.then(|| self.targets.networks()).into_iter().flatten())
            .map(|id| Topic::Network(*id))
            .chain([Topic::Node(node_id), Topic::Ingress])
            .chain(has_proxy.then_some(Topic::Proxies))
            .chain(knows_all.then_some(Topic::Entrances))
            .chain(own.is_some_and(|own| is_relay(&own.record)).then_some(Topic::Relays))
            .collect()
    }

    /// Whether the node is told to run a proxy.
    pub fn has_proxy(&self, node_id: NodeId) -> bool {
        self.proxies.contains(&node_id)
    }

    /// The records that a node receives, in order of their keys.
    pub fn records(&self, node_id: NodeId) -> Vec<Arc<NetRecord>> {
        let keys: BTreeSet<NetKey> = self
            .topics(node_id)
            .iter()
            .filter_map(|topic| self.by_topic.get(topic))
            .flatten()
            .copied()
            .collect();
        keys.iter()
            .filter_map(|key| self.records.get(key))
            .map(|published| Arc::clone(&published.record))
            .collect()
    }

    /// Recomputes the records in `dirty`, and the records that depend on them, from `state`.
    pub fn update(&mut self, state: &State, mut dirty: BTreeSet<NetKey>) -> Differences {
        let mut differences = Differences::default();
        self.former_ports.follow(state, &mut dirty);
        // Endpoints determine which nodes and leases serve published ports, and leases determine
        // which peers need a node's record. So each kind of record is processed after the kinds
        // that it depends on.
        for rank in 0..=2 {
            let now: Vec<NetKey> =
                dirty.iter().filter(|key| rank_of(**key) == rank).copied().collect();
            for key in now {
                self.refresh(state, key, &mut dirty, &mut differences);
            }
        }
        differences.records.sort_by_key(|difference| difference.key);
        differences
    }

    fn refresh(
        &mut self,
        state: &State,
        key: NetKey,
        dirty: &mut BTreeSet<NetKey>,
        differences: &mut Differences,
    ) {
        let mut record = self.targets.need(state, key).then(|| record(state, key)).flatten();
        match &mut record {
            Some(NetRecord::Routed(routed)) => {
                routed.ports = Some(self.targets.ports(state, routed));
            }
            Some(NetRecord::Service(service)) => {
                service.former_ports = self.former_ports.served(state, service.id);
            }
            _ => {}
        }
        let topics = match &record {
            Some(record) => self.topics_of(state, record),
            None => BTreeSet::new(),
        };
        let before = self.records.get(&key);
        let same = match (&record, before) {
            (Some(record), Some(before)) => *before.record == *record && before.topics == topics,
            (None, None) => true,
            (Some(_), None) | (None, Some(_)) => false,
        };
        if same {
            return;
        }
        let record = record.map(Arc::new);
        let before = self.replace(
            key,
            record
                .as_ref()
                .map(|record| Published { record: Arc::clone(record), topics: topics.clone() }),
        );
        let after = record.as_deref().map(|record| (record, &topics));
        self.follow(state, key, before.as_ref(), after, dirty, differences);
        differences.records.push(Difference {
            key,
            record,
            before: before.map(|before| before.topics).unwrap_or_default(),
            after: topics,
        });
    }

    fn topics_of(&self, state: &State, record: &NetRecord) -> BTreeSet<Topic> {
        let ingress = |yes: bool| yes.then_some(Topic::Ingress);
        match record {
            NetRecord::Node(node) => {
                let networks = self.leased.get(&node.id).into_iter().flatten();
                let is_labelled = node.relay
                    || self.has_proxy(node.id)
                    || state
                        .node(node.id)
                        .is_some_and(|node| node.spec.labels.contains_key(FULL_MESH_LABEL));
                networks
                    .map(|id| Topic::Network(*id))
                    .chain([Topic::Node(node.id), Topic::Entrances])
                    .chain(ingress(is_labelled || self.ingress_nodes.contains_key(&node.id)))
                    .collect()
            }
            NetRecord::Routed(routed) => {
                let networks = routed.networks.iter().map(|id| Topic::Network(*id));
                networks.chain([Topic::Proxies]).collect()
            }
            NetRecord::Proxy(proxy) => BTreeSet::from([Topic::Node(proxy.id)]),
            NetRecord::Routes(_) | NetRecord::Site(_) => BTreeSet::from([Topic::Proxies]),
            NetRecord::Daemon(_) => BTreeSet::from([Topic::Ingress]),
            NetRecord::Network(network) => {
                // A node installs a route for each network that it receives. An unused network is
                // not sent to relays, because its route would do nothing but possibly shadow a host
                // network.
                let relays = state.leases_in(network.id).next().map(|_| Topic::Relays);
                relays.into_iter().chain([Topic::Network(network.id)]).collect()
            }
            NetRecord::Lease(lease) => {
                let place = (lease.network_id, lease.node_id);
                [Topic::Network(lease.network_id), Topic::Relays]
                    .into_iter()
                    .chain(ingress(self.ingress_leases.contains_key(&place)))
                    .collect()
            }
            NetRecord::Service(service) => service
                .networks
                .iter()
                .map(|network| Topic::Network(network.network_id))
                .chain(service.vips.iter().map(|vip| Topic::Network(vip.network_id)))
                .chain(ingress(service.served_ports().next().is_some()))
                .collect(),
            NetRecord::Endpoint(endpoint) => {
                let behind_ports = endpoint.targets.is_some()
                    || endpoint
                        .service
                        .and_then(|(id, _)| state.service(id))
                        .is_some_and(|service| has_ingress(service));
                networks_of(endpoint).map(Topic::Network).chain(ingress(behind_ports)).collect()
            }
        }
    }

    /// Replaces a record in all of its topics, and returns the old one.
    fn replace(&mut self, key: NetKey, new: Option<Published>) -> Option<Published> {
        let added = new.as_ref().map(|new| new.topics.clone()).unwrap_or_default();
        let old = match new {
            Some(new) => self.records.insert(key, new),
            None => self.records.remove(&key),
        };
        for topic in old.iter().flat_map(|old| old.topics.difference(&added)) {
            if let Some(keys) = self.by_topic.get_mut(topic) {
                keys.remove(&key);
                if keys.is_empty() {
                    self.by_topic.remove(topic);
                }
            }
        }
        for topic in added {
            self.by_topic.entry(topic).or_default().insert(key);
        }
        old
    }

    /// Finds the other records to re-examine now that this one has changed.
    fn follow(
        &mut self,
        state: &State,
        key: NetKey,
        before: Option<&Published>,
        after: Option<(&NetRecord, &BTreeSet<Topic>)>,
        dirty: &mut BTreeSet<NetKey>,
        differences: &mut Differences,
    ) {
        match key {
            NetKey::Lease(network, node) => {
                if before.is_some() != after.is_some() {
                    let leased = self.leased.entry(node).or_default();
                    if after.is_some() {
                        leased.insert(network);
                    } else {
                        leased.remove(&network);
                    }
                    if leased.is_empty() {
                        self.leased.remove(&node);
                    }
                    dirty.insert(NetKey::Node(node));
                    differences.followers.insert(node);
                }
            }
            NetKey::Endpoint(_) => {
                let was = before.map(|before| (&*before.record, &before.topics));
                for (record, topics, more) in was
                    .map(|(record, topics)| (record, topics, false))
                    .into_iter()
                    .chain(after.map(|(record, topics)| (record, topics, true)))
                {
                    if let NetRecord::Endpoint(endpoint) = record
                        && topics.contains(&Topic::Ingress)
                    {
                        self.count_ingress(endpoint, more, dirty, differences);
                    }
                }
            }
            NetKey::Node(node) => {
                let knew_all = before.is_some_and(|before| before.topics.contains(&Topic::Ingress));
                let was_relay = before.is_some_and(|before| is_relay(&before.record));
                if knew_all != after.is_some_and(|(_, topics)| topics.contains(&Topic::Ingress))
                    || was_relay != after.is_some_and(|(record, _)| is_relay(record))
                {
                    differences.followers.insert(node);
                }
            }
            NetKey::Proxy(node) => {
                match after {
                    Some(_) => self.proxies.insert(node),
                    None => self.proxies.remove(&node),
                };
                dirty.insert(NetKey::Node(node));
                differences.followers.insert(node);
            }
            NetKey::Routed(_) | NetKey::Routes(_) | NetKey::Site(_) => {
                let before = before.map(|published| &*published.record);
                let after = after.map(|it| it.0);
                if self.targets.replace(state, before, after, dirty) {
                    differences.followers.extend(&self.proxies);
                }
            }
            NetKey::Network(_) | NetKey::Service(_) | NetKey::Daemon(_) => {}
        }
    }

    fn count_ingress(
        &mut self,
        endpoint: &NetEndpoint,
        more: bool,
        dirty: &mut BTreeSet<NetKey>,
        differences: &mut Differences,
    ) {
        let node = endpoint.node_id;
        if count(&mut self.ingress_nodes, node, more) {
            differences.followers.insert(node);
        }
        dirty.insert(NetKey::Node(node));
        for network in networks_of(endpoint) {
            count(&mut self.ingress_leases, (network, node), more);
            dirty.insert(NetKey::Lease(network, node));
        }
    }
}

/// Records of a rank depend on records of lower ranks only.
const fn rank_of(key: NetKey) -> u8 {
    match key {
        NetKey::Network(_)
        | NetKey::Service(_)
        | NetKey::Endpoint(_)
        | NetKey::Daemon(_)
        | NetKey::Routes(_)
        | NetKey::Site(_) => 0,
        NetKey::Lease(..) | NetKey::Routed(_) | NetKey::Proxy(_) => 1,
        NetKey::Node(_) => 2,
    }
}

const fn is_relay(record: &NetRecord) -> bool {
    matches!(record, NetRecord::Node(node) if node.relay)
}

fn networks_of(endpoint: &NetEndpoint) -> impl Iterator<Item = NetworkId> + '_ {
    endpoint.endpoints.iter().map(|end| end.network_id)
}

/// Marks the records that a store change directly affects as dirty. `state` already includes the
/// change.
pub fn dirty(state: &State, change: &Change, dirty: &mut BTreeSet<NetKey>) {
    ingress::dirty(state, change, dirty);
    match change.key {
        ObjectKey::Node(id) => {
            dirty.extend([NetKey::Node(id), NetKey::Daemon(id)]);
            if is_down(&change.before) != is_down(&change.after) {
                dirty_node(state, id, dirty);
            }
        }
        ObjectKey::Service(id) => {
            dirty.insert(NetKey::Service(id));
            if for_endpoints(&change.before) != for_endpoints(&change.after) {
                dirty_tasks(state, id, dirty);
            }
            for entity in [&change.before, &change.after] {
                if let Some(Entity::Service(service)) = entity {
                    dirty_unready_members(state, service, dirty);
                }
            }
        }
        ObjectKey::Task(id) => {
            let concerns = |entity: &Option<Entity>| {
                let task = entity.as_ref().and_then(Entity::as_task);
                task.is_some_and(|task| !task.endpoints.is_empty())
            };
            if concerns(&change.before) || concerns(&change.after) {
                dirty.insert(NetKey::Endpoint(EndpointId::Task(id)));
            }
            // Re-examine the service's record too, because the ports that were removed from its
            // spec are derived from its tasks.
            let task = change.newest().and_then(Entity::as_task);
            if let Some(task) = task
                && state.service(task.service_id).is_some_and(|it| it.ports != task.ports)
            {
                dirty.insert(NetKey::Service(task.service_id));
            }
            // A task on a lost node hands its host name over to its replacement, so its record is
            // re-examined when another task in the same slot changes.
            let beside = task.into_iter().flat_map(|task| state.tasks_beside(task));
            let lost = beside.filter(|old| old.node_id.is_some_and(|node| is_lost(state, node)));
            dirty.extend(lost.map(|old| NetKey::Endpoint(EndpointId::Task(old.id))));
            // A task with volumes may hand its addresses over to its successor, or determine
            // whether a replica group exists.
            if let Some(task) = task.filter(|task| !task.volumes.is_empty()) {
                let tasks = state.tasks_by_service(task.service_id);
                dirty.extend(tasks.filter_map(|task| unready_endpoint(task)));
            }
        }
        ObjectKey::Network(id) => {
            dirty.insert(NetKey::Network(id));
        }
        ObjectKey::Lease(network, node) => {
            dirty.extend([NetKey::Lease(network, node), NetKey::Network(network)]);
        }
        ObjectKey::Attachment(id) => {
            dirty.insert(NetKey::Endpoint(EndpointId::Container(id)));
        }
        _ => {}
    }
}

/// Marks a node's endpoints as dirty, because they leave and re-enter rotation together with the
/// node.
fn dirty_node(state: &State, id: NodeId, dirty: &mut BTreeSet<NetKey>) {
    let tasks = state.tasks_by_node(id);
    for task in tasks.filter(|task| !task.endpoints.is_empty()) {
        dirty
            .extend([NetKey::Endpoint(EndpointId::Task(task.id)), NetKey::Routed(task.service_id)]);
    }
    let attachments = state.attachments().filter(|one| one.node_id == id);
    dirty.extend(attachments.map(|one| NetKey::Endpoint(EndpointId::Container(one.container_id))));
}

fn dirty_tasks(state: &State, id: ServiceId, dirty: &mut BTreeSet<NetKey>) {
    let tasks = state.tasks_by_service(id);
    let with_ends = tasks.filter(|task| !task.endpoints.is_empty());
    dirty.extend(with_ends.map(|task| NetKey::Endpoint(EndpointId::Task(task.id))));
}

/// The DNS names of a replica group also resolve to members that are not ready. A change to one
/// service can create or dissolve a group that spans several services.
fn dirty_unready_members(state: &State, service: &Service, dirty: &mut BTreeSet<NetKey>) {
    let has_volumes = service.spec.task.written_volumes().next().is_some();
    if !has_volumes && service.spec.replica_group == Membership::Auto {
        return;
    }
    let peers = service.stack().into_iter().flat_map(|stack| state.services_of_stack(stack));
    let tasks = peers.chain([service]).flat_map(|service| state.tasks_by_service(service.id));
    dirty.extend(tasks.filter_map(|task| unready_endpoint(task)));
}

fn unready_endpoint(task: &Task) -> Option<NetKey> {
    let is_unready = !task.status.ready && task.occupies_node() && !task.endpoints.is_empty();
    is_unready.then_some(NetKey::Endpoint(EndpointId::Task(task.id)))
}

/// Returns `None` if the node does not exist. The endpoints of a down node are still used as a last
/// resort, but those of a removed node are not.
fn is_down(entity: &Option<Entity>) -> Option<bool> {
    let down = |node: &Node| node.status.state == NodeState::Down;
    match entity {
        Some(Entity::Node(node)) => Some(down(node)),
        _ => None,
    }
}

/// The properties of a service that the records of its tasks depend on.
fn for_endpoints(entity: &Option<Entity>) -> Option<impl PartialEq + '_> {
    match entity {
        Some(Entity::Service(service)) => {
            let networks = &service.spec.task.networks;
            Some((&service.ports, networks, is_named_by_node(service), service.canary()))
        }
        _ => None,
    }
}

/// The part of `state` that a node receives.
pub fn view(state: &State, node_id: NodeId) -> NetState {
    let mut net = NetState { version: state.version(), ..NetState::default() };
    for record in Catalogue::of(state).records(node_id) {
        net.put(NetRecord::clone(&record));
    }
    net
}
