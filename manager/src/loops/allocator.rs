//! Allocates resources that belong to no request: the network of published ports and the nodes'
//! mesh addresses. Reclaims unused ones: address blocks, and the attachments and leases of nodes
//! that have left.
//!
//! Task addresses are allocated by the scheduler loop, when it assigns a node. Service and
//! container addresses are allocated on request.

use crate::runner::Reconciler;
use ipnet::Ipv4Net;
use shoal_model::network::{Endpoint, INGRESS_NETWORK, NetworkSpec};
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{AddressLease, Cluster, Meta, Network, NetworkId, Node, NodeId, Task, Version};
use shoal_rules::allocator::{AllocationError, mesh, subnets};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Change, Entity, State, holds_node};
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

/// How long an address block must be unused before it is reclaimed from its node.
pub const LEASE_REST: Duration = Duration::from_secs(60);

/// Interval for polling the nodes' confirmations while something waits for them.
const CONFIRMATION_PERIOD: Duration = Duration::from_millis(250);

/// The newest version of the networks that is in force on every node.
type Confirmed = Box<dyn Fn() -> Version + Send>;

/// The leader's loop that allocates addresses and reclaims unused ones.
pub struct AllocatorLoop {
    confirmed: Confirmed,
    /// Whether the next pass must check that the network for published ports exists.
    ingress: bool,
    /// Nodes that may lack an address in the mesh.
    nodes: BTreeSet<NodeId>,
    /// The leases that were affected by a change since the last pass.
    leases: BTreeSet<(NetworkId, NodeId)>,
    /// When each block became unused, by the loop's own clock.
    idle: BTreeMap<(NetworkId, NodeId, Ipv4Net), Duration>,
    /// When the first unused block will have been unused for long enough.
    due: Option<Duration>,
    /// Nodes that have left, kept until no more traffic is sent to them.
    gone: BTreeMap<NodeId, DepartedNode>,
}

/// A node that has left.
#[derive(Debug, Clone, Copy)]
struct DepartedNode {
    /// The store's version in which the node was found to be gone.
    version: Version,
    /// When the node was found to be gone, by the loop's own clock. `None` until the loop has
    /// looked at it.
    since: Option<Duration>,
    /// The address that the node had in the mesh.
    mesh: Option<Ipv4Addr>,
}

impl std::fmt::Debug for AllocatorLoop {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("AllocatorLoop")
            .field("idle", &self.idle.len())
            .field("gone", &self.gone)
            .finish_non_exhaustive()
    }
}

impl AllocatorLoop {
    /// `confirmed` returns which version of the networks is in force on every node.
    pub fn new(confirmed: impl Fn() -> Version + Send + 'static) -> Self {
        Self {
            confirmed: Box::new(confirmed),
            ingress: true,
            nodes: BTreeSet::new(),
            leases: BTreeSet::new(),
            idle: BTreeMap::new(),
            due: None,
            gone: BTreeMap::new(),
        }
    }

    fn note_ends(&mut self, node_id: NodeId, endpoints: &[Endpoint]) {
        let leases = endpoints.iter().map(|endpoint| (endpoint.network_id, node_id));
        self.leases.extend(leases);
    }

    fn note_task(&mut self, before: Option<&Task>, after: Option<&Task>) {
        let holds = |task: Option<&Task>| task.is_some_and(holds_node);
        let Some(task) = after.or(before).filter(|task| !task.endpoints.is_empty()) else {
            return;
        };
        if holds(before) != holds(after)
            && let Some(node_id) = task.node_id
        {
            self.note_ends(node_id, &task.endpoints);
        }
    }

    fn node_left(&mut self, id: NodeId, mesh: Option<Ipv4Addr>, state: &State) {
        self.gone.entry(id).or_insert(DepartedNode { version: state.version(), since: None, mesh });
    }

    /// Assigns a unique mesh address to each node that needs one.
    fn plan_mesh(&mut self, state: &State, cluster: &Cluster, pass: &mut Pass) {
        let mut resting: BTreeSet<Ipv4Addr> =
            self.gone.values().filter_map(|gone| gone.mesh).collect();
        for id in std::mem::take(&mut self.nodes) {
            let Some(node) = state.node(id).filter(|node| wants_mesh(node)) else {
                continue;
            };
            // If every address is in use, the node is retried in the next full pass.
            if let Ok(mesh) = mesh::next(state, cluster, &resting) {
                resting.insert(mesh.ipv4);
                let node_id = node.id;
                pass.actions.push(StoreAction::SetNodeMesh { node_id, mesh });
            }
        }
    }

    /// Cleans up after departed nodes: containers at once, addresses once no more traffic is sent
    /// to them.
    fn plan_gone(&mut self, state: &State, cluster: &Cluster, now: Duration, pass: &mut Pass) {
        if self.gone.is_empty() {
            return;
        }
        let confirmed = (self.confirmed)();
        let limit = cluster.heartbeats().down_limit;
        let mut settled = Vec::new();
        for (&id, gone) in &mut self.gone {
            let since = *gone.since.get_or_insert(now);
            let attachments = state.attachments_of(id);
            pass.actions.extend(attachments.map(|attachment| StoreAction::Remove {
                key: ObjectKey::Attachment(attachment.container_id),
                version: None,
            }));
            if confirmed < gone.version && now.saturating_sub(since) < limit {
                pass.wake_after(CONFIRMATION_PERIOD);
                continue;
            }
            settled.push(id);
            pass.actions.extend(state.leases_of(id).map(|lease| remove(lease)));
        }
        for id in settled {
            self.gone.remove(&id);
        }
    }

    /// Reclaims the address blocks that have been unused for long enough.
    fn plan_idle(&mut self, state: &State, now: Duration, pass: &mut Pass) {
        if self.due.is_some_and(|due| due <= now) {
            let rested = |since: &Duration| *since + LEASE_REST <= now;
            let keys = self.idle.iter().filter(|(_, since)| rested(since));
            self.leases.extend(keys.map(|((network, node, _), _)| (*network, *node)));
        }
        for (network, node) in std::mem::take(&mut self.leases) {
            let first = (network, node, Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 0));
            let last = (network, node, Ipv4Net::new_assert(Ipv4Addr::BROADCAST, 32));
            let known: Vec<_> = self.idle.range(first..=last).map(|(key, _)| *key).collect();
            let lease = state.lease(network, node).filter(|_| state.node(node).is_some());
            for key in known {
                if !lease.is_some_and(|lease| lease.blocks.contains(&key.2)) {
                    self.idle.remove(&key);
                }
            }
            let Some(lease) = lease else { continue };
            let mut kept = BTreeSet::new();
            for block in &lease.blocks {
                let key = (network, node, *block);
                if state.endpoints_in(network, *block).next().is_some() {
                    self.idle.remove(&key);
                    kept.insert(*block);
                } else if *self.idle.entry(key).or_insert(now) + LEASE_REST > now {
                    kept.insert(*block);
                }
            }
            if kept.is_empty() {
                pass.actions.push(remove(lease));
            } else if kept.len() < lease.blocks.len() {
                let mut lease = AddressLease::clone(lease);
                lease.blocks = kept;
                let object = Object::Lease(Box::new(lease));
                pass.actions.push(StoreAction::Update(object));
            }
        }
        self.due = self.idle.values().min().map(|since| *since + LEASE_REST);
        if let Some(due) = self.due {
            pass.wake_after(due.saturating_sub(now));
        }
    }
}

fn remove(lease: &AddressLease) -> StoreAction {
    StoreAction::Remove {
        key: ObjectKey::Lease(lease.network_id, lease.node_id),
        version: Some(lease.meta.version),
    }
}

/// Whether the node has reported a WireGuard key but has no mesh address yet.
fn wants_mesh(node: &Node) -> bool {
    let described = node.description.as_ref();
    node.mesh.is_none() && described.is_some_and(|description| description.wireguard.is_some())
}

/// Creates the network for published ports, once the first node has reported which networks already
/// exist on its machine.
fn make_ingress(
    state: &State,
    cluster: &Cluster,
    ids: &dyn IdSource,
) -> Option<Result<StoreAction, AllocationError>> {
    let described = |node: &Node| {
        let description = node.description.as_ref();
        description.is_some_and(|description| description.wireguard.is_some())
    };
    if cluster.spec.manual_ingress
        || state.ingress_network().is_some()
        || !state.nodes().any(|node| described(node))
    {
        return None;
    }
    let spec = NetworkSpec {
        name: INGRESS_NETWORK.to_owned(),
        ingress: true,
        ipv6: true,
        ..NetworkSpec::default()
    };
    let made = subnets::choose(state, cluster, &spec).map(|subnets| {
        StoreAction::Create(Object::Network(Box::new(Network {
            id: NetworkId::from_bits(ids.bits()),
            meta: Meta::default(),
            stack: Default::default(),
            freed_vips: Vec::new(),
            spec,
            subnets,
        })))
    });
    Some(made)
}

impl Reconciler for AllocatorLoop {
    const NAME: &'static str = "allocator";

    fn reset(&mut self, state: &State) {
        self.ingress = true;
        self.nodes = state.nodes().map(|node| node.id).collect();
        let leases = state.leases();
        self.leases = leases.map(|lease| (lease.network_id, lease.node_id)).collect();
        let idle = self.idle.keys().map(|(network, node, _)| (*network, *node));
        self.leases.extend(idle);
        let holders = state.leases().map(|lease| lease.node_id);
        let attached = state.attachments().map(|attachment| attachment.node_id);
        let missing: BTreeSet<NodeId> =
            holders.chain(attached).filter(|id| state.node(*id).is_none()).collect();
        for id in missing {
            self.node_left(id, None, state);
        }
    }

    fn note(&mut self, change: &Change, state: &State) {
        match (&change.before, &change.after) {
            (_, Some(Entity::Node(node))) => {
                self.nodes.insert(node.id);
                self.ingress = true;
            }
            (Some(Entity::Node(node)), None) => {
                self.node_left(node.id, node.mesh.map(|mesh| mesh.ipv4), state);
            }
            (before, Some(Entity::Task(task))) => {
                let before = before.as_ref().and_then(Entity::as_task);
                self.note_task(before.map(|task| &**task), Some(task));
            }
            (Some(Entity::Task(task)), None) => self.note_task(Some(task), None),
            (before, Some(Entity::Attachment(attachment))) => {
                if let Some(Entity::Attachment(before)) = before {
                    self.note_ends(before.node_id, &before.endpoints);
                }
                self.note_ends(attachment.node_id, &attachment.endpoints);
            }
            (Some(Entity::Attachment(attachment)), None) => {
                self.note_ends(attachment.node_id, &attachment.endpoints);
            }
            (_, Some(Entity::Lease(lease))) | (Some(Entity::Lease(lease)), None) => {
                self.leases.insert((lease.network_id, lease.node_id));
            }
            (_, Some(Entity::Cluster(_) | Entity::Network(_)))
            | (Some(Entity::Network(_)), None) => self.ingress = true,
            _ => {}
        }
    }

    fn plan(&mut self, state: &State, now: Moment, ids: &dyn IdSource) -> Pass {
        let mut pass = Pass::default();
        let Some(cluster) = state.cluster() else {
            return pass;
        };
        if std::mem::take(&mut self.ingress) {
            match make_ingress(state, cluster, ids) {
                Some(Ok(action)) => pass.actions.push(action),
                Some(Err(err)) => {
                    tracing::warn!(err = %err, "failed to create the ingress network");
                }
                None => {}
            }
        }
        self.plan_mesh(state, cluster, &mut pass);
        self.plan_gone(state, cluster, now.elapsed, &mut pass);
        self.plan_idle(state, now.elapsed, &mut pass);
        pass
    }
}
