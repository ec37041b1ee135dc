//! Secondary indexes, derived from the objects alone.

use super::stretches::Stretches;
use imbl::{OrdMap, OrdSet};
use shoal_model::cluster::node::KeyDigest;
use shoal_model::image::digest::Digest;
use shoal_model::messages::images::Need;
use shoal_model::messages::netstate::EndpointId;
use shoal_model::network::Endpoint;
use shoal_model::primitives::id::{CredentialId, IdentityId};
use shoal_model::route::{RouteKey, RouteSpec};
use shoal_model::spec::Protocol;
use shoal_model::volume::SlotKey;
use shoal_model::{ContainerId, NetworkId, NodeId, Resources, ServiceId, Task, TaskId, VolumeId};
use shoal_traefik::{Definitions, Translation};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, OnceLock};

/// The key that the services of one replica group share.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum GroupKey {
    Declared {
        stack: Option<String>,
        name: String,
    },
    /// The services have this image, without its tag, and write a volume at this path.
    Detected {
        stack: String,
        image: String,
        target: String,
    },
}

/// The total resource usage of the tasks that occupy a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct NodeUsage {
    pub tasks: u64,
    nano_cpus: i128,
    memory_bytes: i128,
}

impl NodeUsage {
    /// The sum of reservations, saturating.
    pub fn reserved(&self) -> Resources {
        Resources { nano_cpus: saturate(self.nano_cpus), memory_bytes: saturate(self.memory_bytes) }
    }

    /// Whether `more` fits beside the reservations on a machine that has `total`. A resource that
    /// is not requested always fits.
    pub fn leaves_capacity(&self, total: Resources, more: Resources) -> bool {
        let fits = |used: i128, more: i64, total: i64| {
            more <= 0 || used + i128::from(more) <= i128::from(total)
        };
        fits(self.nano_cpus, more.nano_cpus, total.nano_cpus)
            && fits(self.memory_bytes, more.memory_bytes, total.memory_bytes)
    }

    pub(crate) fn add(&mut self, task: &Task) {
        let reserved = task.spec.resources.reservations;
        self.tasks = self.tasks.saturating_add(1);
        self.nano_cpus += i128::from(reserved.nano_cpus);
        self.memory_bytes += i128::from(reserved.memory_bytes);
    }

    pub(crate) fn subtract(&mut self, task: &Task) {
        let reserved = task.spec.resources.reservations;
        self.tasks = self.tasks.saturating_sub(1);
        self.nano_cpus -= i128::from(reserved.nano_cpus);
        self.memory_bytes -= i128::from(reserved.memory_bytes);
    }
}

fn saturate(value: i128) -> i64 {
    i64::try_from(value).unwrap_or(if value < 0 { i64::MIN } else { i64::MAX })
}

/// All indexes except the name indexes. An invariant checks that this equals [`Indexes::default`]
/// with every object added.
#[derive(Debug, Clone, PartialEq, Default)]
pub(crate) struct Indexes {
    /// Excludes one-off tasks, so that they are never mistaken for replicas.
    pub(crate) tasks_by_slot: OrdSet<(ServiceId, u64, TaskId)>,
    pub(crate) one_offs: OrdSet<(ServiceId, TaskId)>,
    pub(crate) tasks_by_node: OrdSet<(NodeId, TaskId)>,
    pub(crate) tasks_unassigned: OrdSet<TaskId>,
    pub(crate) tasks_removable: OrdSet<TaskId>,
    pub(crate) ports: OrdSet<(NodeId, Protocol, u16, TaskId)>,
    pub(crate) usage: OrdMap<NodeId, NodeUsage>,
    pub(crate) volumes_by_slot: OrdSet<(SlotKey, VolumeId)>,
    /// Volumes, indexed by each node in [`shoal_model::Volume::guests`].
    pub(crate) volumes_by_guest: OrdSet<(NodeId, VolumeId)>,
    /// Only tasks that are assigned to a node and not known to have ended.
    pub(crate) tasks_by_volume: OrdSet<(VolumeId, TaskId)>,
    /// Services that name a network or have a virtual IP in it.
    pub(crate) services_by_network: OrdSet<(NetworkId, ServiceId)>,
    /// Services by the name of their stack, including those that are being removed.
    pub(crate) services_by_stack: OrdSet<(String, ServiceId)>,
    /// Services by their names in lower case, including those that are being removed.
    pub(crate) services_by_dns_name: OrdSet<(String, ServiceId)>,
    /// Pairs of an affinity's target name and the service that declares the affinity.
    pub(crate) affinities: OrdSet<(String, ServiceId)>,
    /// Services that are not being removed, by the replica groups that they may be in.
    pub(crate) services_by_group: OrdSet<(GroupKey, ServiceId)>,
    pub(crate) services_global: OrdSet<ServiceId>,
    /// Services that are being removed.
    pub(crate) services_removed: OrdSet<ServiceId>,
    /// The images of services that are not being removed.
    pub(crate) images: OrdMap<ImageKey, OrdSet<(Need, ServiceId)>>,
    pub(crate) nodes_down: OrdSet<NodeId>,
    /// Nodes that have had a session, and are not down.
    pub(crate) nodes_present: OrdSet<NodeId>,
    pub(crate) nodes_in_raft: OrdSet<NodeId>,
    /// The nodes that have stray data, or have yet to report whether they do.
    pub(crate) nodes_with_data: OrdSet<NodeId>,
    pub(crate) nodes_by_key: OrdSet<(KeyDigest, NodeId)>,
    /// Host names and the names that users gave, in lower case.
    pub(crate) nodes_by_any_name: OrdSet<(String, NodeId)>,
    /// The WireGuard keys that are in use, and the next ones.
    pub(crate) nodes_by_wireguard_key: OrdSet<([u8; 32], NodeId)>,
    pub(crate) services_levelled: OrdSet<ServiceId>,
    pub(crate) services_moving: OrdSet<ServiceId>,
    /// Ports that services publish, on every node or on those of their tasks.
    pub(crate) published: OrdSet<(Protocol, u16, ServiceId)>,
    /// Published ports that a node does not serve, because another program there uses them.
    pub(crate) taken_ports: OrdSet<(Protocol, u16, NodeId)>,
    /// Addresses of tasks and containers that may still run. A task and its prepared successor can
    /// have the same one.
    pub(crate) endpoints: OrdMap<(NetworkId, Ipv4Addr), Vec<EndpointId>>,
    pub(crate) vips: OrdMap<(NetworkId, Ipv4Addr), ServiceId>,
    /// The addresses in `vips`, stored as contiguous ranges.
    pub(crate) vip_stretches: Stretches,
    /// Leased blocks by their first address: prefix length and owner.
    pub(crate) blocks: OrdMap<(NetworkId, Ipv4Addr), (u8, NodeId)>,
    pub(crate) leases_by_node: OrdSet<(NodeId, NetworkId)>,
    pub(crate) attachments_by_node: OrdSet<(NodeId, ContainerId)>,
    pub(crate) mesh: OrdMap<IpAddr, NodeId>,
    /// The routes in the specs of services that are not being removed.
    pub(crate) routes: OrdMap<(RouteKey, ServiceId), Arc<RouteSpec>>,
    pub(crate) services_routed: OrdSet<ServiceId>,
    /// What the Traefik labels of each service define, except for services that are being removed.
    pub(crate) label_sources: OrdMap<ServiceId, Arc<Definitions>>,
    pub(crate) translation: LazyTranslation,
    pub(crate) credentials_by_identity: OrdSet<(IdentityId, CredentialId)>,
    pub(crate) credentials_by_parent: OrdSet<(CredentialId, CredentialId)>,
}

/// The digest in the name of an image, if there is one, and the full name.
pub(crate) type ImageKey = (Option<Digest>, String);

/// The routes defined by Traefik labels, computed on first use. Any change to their inputs must
/// replace this value with an empty one.
#[derive(Clone, Default)]
pub(crate) struct LazyTranslation(pub(crate) Arc<OnceLock<Translation>>);

/// The translation follows from the other fields of `Indexes`, so it does not matter for equality
/// whether it has been computed.
impl PartialEq for LazyTranslation {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl std::fmt::Debug for LazyTranslation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("LazyTranslation")
    }
}

impl Indexes {
    pub(crate) fn add_endpoints(&mut self, endpoints: &[Endpoint], holder: EndpointId) {
        for endpoint in endpoints {
            let holders = self.endpoints.entry((endpoint.network_id, endpoint.ipv4)).or_default();
            holders.push(holder);
            holders.sort_unstable();
        }
    }

    pub(crate) fn remove_endpoints(&mut self, endpoints: &[Endpoint], holder: EndpointId) {
        for endpoint in endpoints {
            let key = (endpoint.network_id, endpoint.ipv4);
            let mut holders = self.endpoints.remove(&key).unwrap_or_default();
            holders.retain(|other| *other != holder);
            if !holders.is_empty() {
                self.endpoints.insert(key, holders);
            }
        }
    }
}
