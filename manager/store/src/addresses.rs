//! Network queries: the owner of an address, a block or a port.

use super::state::State;
use super::table::Name;
use ipnet::Ipv4Net;
use shoal_model::messages::netstate::EndpointId;
use shoal_model::network::{INGRESS_NETWORK, NetworkAttachment};
use shoal_model::spec::{PortConfig, Protocol, PublishMode};
use shoal_model::{
    AddressLease, Attachment, ContainerId, Network, NetworkId, Node, NodeId, Service, ServiceId,
    Task,
};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

impl State {
    /// The network with that name.
    pub fn network_by_name(&self, name: &str) -> Option<&Arc<Network>> {
        self.tables.networks.by_name(Name::in_cluster(name))
    }

    /// The built-in network of published ports, once there is one.
    pub fn ingress_network(&self) -> Option<&Arc<Network>> {
        let renamed = || self.networks().find(|network| network.spec.ingress);
        self.network_by_name(INGRESS_NETWORK).or_else(renamed)
    }

    /// The services that refer to a network or have a virtual IP in it, including services that are
    /// being removed.
    pub fn services_in(&self, network: NetworkId) -> impl Iterator<Item = &Arc<Service>> {
        self.indexes
            .services_by_network
            .range((network, ServiceId::MIN)..=(network, ServiceId::MAX))
            .filter_map(|(_, id)| self.service(*id))
    }

    /// The services that publish a port, either on every node or only on the nodes that run their
    /// tasks.
    pub fn port_publishers(
        &self,
        protocol: Protocol,
        port: u16,
    ) -> impl Iterator<Item = &Arc<Service>> {
        self.indexes
            .published
            .range((protocol, port, ServiceId::MIN)..=(protocol, port, ServiceId::MAX))
            .filter_map(|(_, _, id)| self.service(*id))
    }

    /// The nodes that are up and don't serve a published port, because another program uses it.
    pub fn nodes_with_taken_port(
        &self,
        protocol: Protocol,
        port: u16,
    ) -> impl Iterator<Item = &Node> {
        self.indexes
            .taken_ports
            .range((protocol, port, NodeId::MIN)..=(protocol, port, NodeId::MAX))
            .filter_map(|(_, _, id)| self.ready_node(*id))
    }

    /// The leases of a network, by node.
    pub fn leases_in(&self, network: NetworkId) -> impl Iterator<Item = &Arc<AddressLease>> {
        self.tables.leases.range((network, NodeId::MIN)..=(network, NodeId::MAX))
    }

    /// The leases of a node, by network.
    pub fn leases_of(&self, node: NodeId) -> impl Iterator<Item = &Arc<AddressLease>> {
        self.indexes
            .leases_by_node
            .range((node, NetworkId::MIN)..=(node, NetworkId::MAX))
            .filter_map(|&(node, network)| self.lease(network, node))
    }

    /// The containers of a node in attachable networks.
    pub fn attachments_of(&self, node: NodeId) -> impl Iterator<Item = &Arc<Attachment>> {
        let first = (node, ContainerId::from_bytes([0; 32]));
        let last = (node, ContainerId::from_bytes([u8::MAX; 32]));
        self.indexes
            .attachments_by_node
            .range(first..=last)
            .filter_map(|(_, container)| self.attachment(*container))
    }

    /// The leased blocks of a network, lowest first.
    pub fn blocks_in(&self, network: NetworkId) -> impl Iterator<Item = (Ipv4Net, NodeId)> {
        self.blocks_from(network, Ipv4Addr::UNSPECIFIED)
    }

    /// The leased blocks of a network that begin at `first` or after it.
    pub(crate) fn blocks_from(
        &self,
        network: NetworkId,
        first: Ipv4Addr,
    ) -> impl Iterator<Item = (Ipv4Net, NodeId)> {
        self.indexes.blocks.range((network, first)..=(network, Ipv4Addr::BROADCAST)).filter_map(
            |((_, first), (prefix, node))| Some((Ipv4Net::new(*first, *prefix).ok()?, *node)),
        )
    }

    /// The leased block that holds an address.
    pub fn block_of(&self, network: NetworkId, address: Ipv4Addr) -> Option<(Ipv4Net, NodeId)> {
        let (key, (prefix, node)) = self.indexes.blocks.get_prev(&(network, address))?;
        let block = Ipv4Net::new(key.1, *prefix).ok()?;
        (key.0 == network && block.contains(&address)).then_some((block, *node))
    }

    /// The task or container that has an address. If a task and its successor share the address,
    /// either may be returned.
    pub fn endpoint_at(&self, network: NetworkId, address: Ipv4Addr) -> Option<EndpointId> {
        self.indexes.endpoints.get(&(network, address))?.first().copied()
    }

    /// The addresses of tasks and containers within a block.
    pub fn endpoints_in(
        &self,
        network: NetworkId,
        block: Ipv4Net,
    ) -> impl Iterator<Item = (Ipv4Addr, EndpointId)> {
        self.indexes
            .endpoints
            .range((network, block.network())..=(network, block.broadcast()))
            .filter_map(|((_, address), holders)| Some((*address, *holders.first()?)))
    }

    /// The service that has a virtual IP.
    pub fn vip_at(&self, network: NetworkId, address: Ipv4Addr) -> Option<ServiceId> {
        self.indexes.vips.get(&(network, address)).copied()
    }

    /// The virtual IPs within a block.
    pub fn vips_in(
        &self,
        network: NetworkId,
        block: Ipv4Net,
    ) -> impl Iterator<Item = (Ipv4Addr, ServiceId)> {
        self.indexes
            .vips
            .range((network, block.network())..=(network, block.broadcast()))
            .map(|((_, address), service)| (*address, *service))
    }

    /// The virtual IPs of a network as non-adjacent ranges (first, last), lowest first.
    pub fn vip_stretches(&self, network: NetworkId) -> impl Iterator<Item = (u32, u32)> {
        self.indexes.vip_stretches.of(network)
    }

    /// The node that has an address in the mesh.
    pub fn mesh_holder(&self, address: IpAddr) -> Option<NodeId> {
        self.indexes.mesh.get(&address).copied()
    }

    /// The networks in which a task needs an address. Returns `None` if the task needs the built-in
    /// ingress network and that network does not exist yet.
    pub fn networks_of(&self, task: &Task) -> Option<Vec<NetworkAttachment>> {
        if !task.needs_network() {
            return Some(Vec::new());
        }
        let mut networks = task.spec.networks.clone();
        if networks.is_empty() || self.is_published_beside(task) {
            networks.push(NetworkAttachment {
                network_id: self.ingress_network()?.id,
                aliases: Vec::new(),
            });
        }
        Some(networks)
    }

    /// Like [`Self::networks_of`], with the network that gives the task outbound access from a node
    /// that has only IPv6.
    pub fn networks_on(&self, task: &Task, node_id: NodeId) -> Option<Vec<NetworkAttachment>> {
        let mut networks = self.networks_of(task)?;
        let description = self.node(node_id).and_then(|node| node.description.as_ref());
        if description.is_some_and(|it| it.is_ipv6_only)
            && let Some(network_id) = self.ipv6_way_out(task)
        {
            networks.push(NetworkAttachment { network_id, aliases: Vec::new() });
        }
        Some(networks)
    }

    /// The network that [`Self::networks_on`] may add.
    pub(crate) fn ipv6_way_out(&self, task: &Task) -> Option<NetworkId> {
        let ingress = self.ingress_network().filter(|network| network.subnets.ipv6.is_some())?;
        (self.lacks_ipv6(task) && !self.is_published_beside(task)).then_some(ingress.id)
    }

    /// Whether a task publishes ports on every node but has no IPv6 in its own networks.
    fn is_published_beside(&self, task: &Task) -> bool {
        let ingress = |port: &PortConfig| port.mode == PublishMode::Ingress;
        task.ports.iter().any(ingress) && self.lacks_ipv6(task)
    }

    /// Whether a task has no IPv6 in its own networks. A task that is only in internal networks
    /// must do without IPv6, because an address in another network would give it outbound access.
    fn lacks_ipv6(&self, task: &Task) -> bool {
        let networks = || {
            let own = task.spec.networks.iter();
            own.filter_map(|attachment| self.network(attachment.network_id))
        };
        networks().all(|network| network.subnets.ipv6.is_none())
            && networks().any(|network| !network.spec.internal)
    }
}
