//! The table of DNS names: a pure function of the network state and of this node's own view of it.

use crate::probe::Outlook;
use serde::{Deserialize, Serialize};
use shoal_model::messages::netstate::{EndpointId, NetEndpoint, NetService, NetState};
use shoal_model::network::{Endpoint, Subnets};
use shoal_model::spec::{EndpointMode, OnPartition};
use shoal_model::{ContainerId, NetworkId, ServiceId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The addresses of one endpoint in a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Addresses {
    pub ipv4: Ipv4Addr,
    /// IPv6, where the network has it.
    pub ipv6: Option<Ipv6Addr>,
}

impl Addresses {
    /// Returns the IPv4 address, and the IPv6 address if there is one.
    pub fn each(self) -> impl Iterator<Item = IpAddr> {
        let ipv4 = std::iter::once(IpAddr::V4(self.ipv4));
        ipv4.chain(self.ipv6.map(IpAddr::V6))
    }
}

/// The owner of a set of names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NameOwner {
    /// A service and its tasks.
    Service(ServiceId),
    /// A container in an attachable network.
    Container(ContainerId),
}

/// The key of [`DnsNames`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct DnsKey {
    pub network_id: NetworkId,
    /// The service or container that the names belong to.
    pub owner: NameOwner,
}

/// The properties of a network that matter for DNS.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsNetwork {
    /// The network's name in lower case, which is also the domain of the names in it.
    pub name: String,
    /// Whether the network resolves no names. This applies to the ingress network, whose services
    /// are not meant to discover each other.
    pub nameless: bool,
    /// Whether the network is internal, so that its containers can't resolve outside names through
    /// it.
    pub internal: bool,
    /// The network's subnets. Reverse lookups of their addresses are never forwarded upstream.
    pub subnets: Subnets,
}

/// The DNS names of one service or standalone container in one network, in lower case.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsNames {
    /// The name of the service or container.
    pub name: String,
    pub aliases: Vec<String>,
    /// The virtual IP that the name and aliases resolve to. With `None`, they resolve to the
    /// members in rotation.
    pub vip: Option<Addresses>,
    /// The tasks, or the container itself.
    pub members: Vec<DnsMember>,
}

/// A task or a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsMember {
    pub id: EndpointId,
    /// The task's slot, or 0 if it has none.
    pub slot: u64,
    /// `web.3`, or the container's name.
    pub name: String,
    /// Aliases of this task alone.
    pub aliases: Vec<String>,
    pub addresses: Addresses,
    /// Whether the member accepts new connections.
    pub in_rotation: bool,
}

/// The data about a service that applies in all its networks. It is not part of `DnsNames`, whose
/// encoding is frozen.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DnsService {
    /// The name of its stack; empty if it has none.
    pub stack: String,
    /// The host names of those tasks that have one, in lower case.
    pub hostnames: BTreeMap<EndpointId, String>,
}

/// A change of [`DnsTable::services`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DnsServiceUpdate {
    /// Whether this update replaces all services that were known before.
    pub complete: bool,
    /// The changes. Each adds or replaces a service, or removes it if the value is `None`.
    pub changes: Vec<(ServiceId, Option<DnsService>)>,
}

/// All names that a node's containers may see.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DnsTable {
    pub networks: BTreeMap<NetworkId, DnsNetwork>,
    pub names: BTreeMap<DnsKey, DnsNames>,
    /// Only the services that have a stack or host names. A [`DnsUpdate`] does not carry them.
    pub services: BTreeMap<ServiceId, DnsService>,
}

/// One change of a table.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DnsChange {
    /// Adds, replaces or (`None`) removes a network.
    Network(NetworkId, Option<DnsNetwork>),
    /// Adds, replaces or (`None`) removes the names of an owner.
    Names(DnsKey, Option<DnsNames>),
}

/// An update to the table from which queries are answered. It is applied atomically.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DnsUpdate {
    /// Whether this update replaces the whole table.
    pub complete: bool,
    pub changes: Vec<DnsChange>,
}

impl DnsTable {
    /// Builds the table for `state`, as seen by a node with this `outlook`.
    pub fn of(state: &NetState, outlook: &Outlook<'_>) -> Self {
        let mut table = Self::default();
        for network in state.networks.values() {
            let known = DnsNetwork {
                name: network.name.to_lowercase(),
                nameless: network.ingress,
                internal: network.internal,
                subnets: network.subnets,
            };
            table.networks.insert(network.id, known);
        }
        let mut members: BTreeMap<ServiceId, Vec<&NetEndpoint>> = BTreeMap::new();
        for endpoint in state.endpoints.values() {
            match (endpoint.service, endpoint.id) {
                (Some((service_id, _)), _) => members.entry(service_id).or_default().push(endpoint),
                (None, EndpointId::Container(id)) => table.add_container(id, endpoint, outlook),
                // A task without a service has no name that a client could know.
                (None, EndpointId::Task(_)) => {}
            }
        }
        for service in state.services.values() {
            let members = members.remove(&service.id).unwrap_or_default();
            table.add_service(service, &members, outlook);
        }
        table
    }

    fn has_names(&self, network_id: NetworkId) -> bool {
        let network = self.networks.get(&network_id);
        network.is_some_and(|network| !network.nameless)
    }

    fn add_service(
        &mut self,
        service: &NetService,
        members: &[&NetEndpoint],
        outlook: &Outlook<'_>,
    ) {
        let named = members.iter().filter(|member| !member.hostname.is_empty());
        let hostnames = named.map(|member| (member.id, member.hostname.to_lowercase())).collect();
        let known = DnsService { stack: service.stack.clone(), hostnames };
        if known != DnsService::default() {
            self.services.insert(service.id, known);
        }
        let rotation = outlook.behind_name(service.on_partition, members.iter().copied());
        // A last-resort task on a suspected node leaves the rotation once it has a replacement on
        // another node. The replacement may need the slot's DNS name in order to become ready.
        let gives_way = |old: &NetEndpoint| {
            old.last_resort
                && outlook.suspects.contains(&old.node_id)
                && members.iter().any(|new| new.name == old.name && new.node_id != old.node_id)
        };
        let rotation: BTreeSet<_> =
            rotation.iter().filter(|it| !gives_way(it)).map(|member| member.id).collect();
        for attachment in &service.networks {
            let network_id = attachment.network_id;
            if !self.has_names(network_id) {
                continue;
            }
            let vip = service.vips.iter().find(|vip| vip.network_id == network_id);
            let vip = vip.filter(|_| service.mode == EndpointMode::Vip);
            let members = members.iter().flat_map(|member| {
                let ends = ends_in(member, network_id);
                ends.map(|end| member_of(member, end, rotation.contains(&member.id)))
            });
            let names = DnsNames {
                name: service.name.to_lowercase(),
                aliases: lower(&attachment.aliases),
                vip: vip.map(|vip| Addresses { ipv4: vip.ipv4, ipv6: vip.ipv6 }),
                members: members.collect(),
            };
            let owner = NameOwner::Service(service.id);
            self.names.insert(DnsKey { network_id, owner }, names);
        }
    }

    fn add_container(&mut self, id: ContainerId, endpoint: &NetEndpoint, outlook: &Outlook<'_>) {
        // A standalone container has no replacement, so it stays in rotation even if its node is
        // suspected to be unreachable.
        let in_rotation =
            !outlook.rotation(OnPartition::Keep, std::iter::once(endpoint)).is_empty();
        for end in &endpoint.endpoints {
            if !self.has_names(end.network_id) {
                continue;
            }
            let mut aliases = lower(&end.aliases);
            aliases.push(id.short());
            let names = DnsNames {
                name: endpoint.name.to_lowercase(),
                aliases,
                vip: None,
                members: vec![DnsMember {
                    aliases: Vec::new(),
                    ..member_of(endpoint, end, in_rotation)
                }],
            };
            let key = DnsKey { network_id: end.network_id, owner: NameOwner::Container(id) };
            self.names.insert(key, names);
        }
    }

    /// The update that builds `self` from scratch.
    pub fn complete(&self) -> DnsUpdate {
        DnsUpdate { complete: true, changes: Self::default().changes_to(self) }
    }

    /// The changes that turn `self` into `newer`; empty if they are equal.
    pub fn changes_to(&self, newer: &Self) -> Vec<DnsChange> {
        let networks = differences(&self.networks, &newer.networks)
            .map(|(id, network)| DnsChange::Network(id, network));
        let names =
            differences(&self.names, &newer.names).map(|(key, names)| DnsChange::Names(key, names));
        networks.chain(names).collect()
    }

    /// The update that turns the services of `older` into those of `self`; without `older`, it is
    /// complete.
    pub fn services_since(&self, older: Option<&Self>) -> DnsServiceUpdate {
        let none = BTreeMap::new();
        let before = older.map_or(&none, |older| &older.services);
        let changes = differences(before, &self.services).collect();
        DnsServiceUpdate { complete: older.is_none(), changes }
    }

    /// Applies an update to the table.
    pub fn apply(&mut self, update: DnsUpdate) {
        if update.complete {
            *self = Self::default();
        }
        for change in update.changes {
            match change {
                DnsChange::Network(id, network) => put(&mut self.networks, id, network),
                DnsChange::Names(key, names) => put(&mut self.names, key, names),
            }
        }
    }
}

fn put<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => map.insert(key, value),
        None => map.remove(&key),
    };
}

/// Returns the keys whose values differ between `older` and `newer`, with their new values.
fn differences<'m, K: Ord + Copy, V: PartialEq + Clone>(
    older: &'m BTreeMap<K, V>,
    newer: &'m BTreeMap<K, V>,
) -> impl Iterator<Item = (K, Option<V>)> + 'm {
    let gone = older.keys().filter(|key| !newer.contains_key(key));
    let changed = newer.iter().filter(|(key, value)| older.get(key) != Some(value));
    gone.map(|key| (*key, None)).chain(changed.map(|(key, value)| (*key, Some(value.clone()))))
}

fn ends_in(endpoint: &NetEndpoint, network_id: NetworkId) -> impl Iterator<Item = &Endpoint> {
    let ends = endpoint.endpoints.iter();
    ends.filter(move |end| end.network_id == network_id)
}

fn member_of(endpoint: &NetEndpoint, end: &Endpoint, in_rotation: bool) -> DnsMember {
    DnsMember {
        id: endpoint.id,
        slot: endpoint.service.map_or(0, |(_, slot)| slot),
        name: endpoint.name.to_lowercase(),
        aliases: lower(&end.aliases),
        addresses: Addresses { ipv4: end.ipv4, ipv6: end.ipv6 },
        in_rotation,
    }
}

fn lower(names: &[String]) -> Vec<String> {
    names.iter().map(|name| name.to_lowercase()).collect()
}
