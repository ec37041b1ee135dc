//! Writes the networks of the cluster.

use crate::time::rfc3339;
use ipnet::IpNet;
use shoal_engine::info::Endpoint as ShownEndpoint;
use shoal_model::control::{NetworkView, NodeView};
use shoal_model::messages::netstate::{EndpointId, NetEndpoint, NetNetwork, NetState};
use shoal_model::network::{AddressLease, Network, NetworkSpec, ServiceVip, Subnets};
use shoal_model::spec::{PortConfig, PublishMode};
use shoal_model::{ContainerId, Meta, NetworkId, NodeId, ServiceId};
use shoal_overlay_net::plan::CONTAINER_ROUTER_MAC;
use shoal_wire::docker::network as wire;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The additional data that an inspect response shows along with the network.
#[derive(Default)]
pub(crate) struct Around<'a> {
    /// This node's containers that are attached to the network.
    pub(crate) containers: Vec<(ContainerId, String, ShownEndpoint)>,
    pub(crate) nodes: &'a [NodeView],
    /// The published ports of the services in the network.
    pub(crate) ports: BTreeMap<ServiceId, Vec<PortConfig>>,
    /// Whether to include services and their tasks.
    pub(crate) verbose: bool,
}

/// Converts a network to its API form for a list response.
pub(crate) fn summary(network: &Network) -> wire::Network {
    let spec = &network.spec;
    let mut out = wire::Network {
        name: spec.name.clone(),
        id: network.id.to_string(),
        created: rfc3339(network.meta.created_at),
        scope: "swarm".into(),
        driver: "overlay".into(),
        enable_ipv4: true,
        enable_ipv6: network.subnets.ipv6.is_some(),
        ipam: wire::Ipam {
            driver: "default".into(),
            options: None,
            config: ipam(&network.subnets),
        },
        internal: spec.internal,
        attachable: spec.attachable,
        ingress: spec.ingress,
        options: spec.options.clone(),
        labels: spec.labels.clone(),
        ..wire::Network::default()
    };
    if let Some(local) = &spec.local {
        let pools = local.pools.iter();
        out.ipam.config = pools
            .map(|(it, reserved)| pool(it.subnet, it.ip_range, it.gateway, reserved))
            .collect();
        out.driver = local.driver.as_str().into();
        out.enable_ipv6 = local.ipv6 == Some(true);
        out.config_from.network = local.config_from.clone();
    }
    out
}

/// Writes one subnet of a network.
pub(super) fn pool(
    subnet: IpNet,
    range: Option<IpNet>,
    gateway: Option<IpAddr>,
    reserved: &BTreeMap<String, IpAddr>,
) -> wire::IpamConfig {
    wire::IpamConfig {
        subnet: subnet.to_string(),
        ip_range: text(range),
        gateway: text(gateway),
        auxiliary_addresses: reserved
            .iter()
            .map(|(name, at)| (name.clone(), at.to_string()))
            .collect(),
    }
}

/// Formats an optional address. The API represents a missing address as an empty string.
pub(super) fn text(value: Option<impl ToString>) -> String {
    value.map(|value| value.to_string()).unwrap_or_default()
}

/// Returns the address usage of an overlay network's IPv4 subnet.
pub(crate) fn status(view: &NetworkView) -> wire::NetworkStatus {
    let Subnets { ipv4, gateway, range, .. } = view.network.subnets;
    let ends = view.endpoints.iter().flat_map(|end| &end.endpoints);
    let ends = ends.filter(|end| end.network_id == view.network.id).map(|end| end.ipv4);
    let vips = view.services.iter().filter_map(|(_, _, vip)| Some(vip.as_ref()?.ipv4));
    let used: BTreeSet<_> =
        ends.chain(vips).chain([ipv4.network(), ipv4.broadcast(), gateway]).collect();
    let size = 1u64 << (32 - range.prefix_len());
    let available = size - used.iter().filter(|address| range.contains(*address)).count() as u64;
    let usage = wire::SubnetStatus { in_use: used.len() as u64, available };
    wire::NetworkStatus { ipam: wire::IpamStatus { subnets: [(ipv4.to_string(), usage)].into() } }
}

/// Returns the networks in which a worker has containers or addresses, based only on the worker's
/// local state.
pub(crate) fn views_of(state: &NetState) -> Vec<NetworkView> {
    let view = |network: &NetNetwork| {
        let id = network.id;
        let name = network.name.clone();
        let spec = NetworkSpec {
            name,
            internal: network.internal,
            ingress: network.ingress,
            ..NetworkSpec::default()
        };
        let services = state.services.values();
        let services =
            services.filter(|service| service.networks.iter().any(|own| own.network_id == id));
        let vip = |vips: &[ServiceVip]| vips.iter().find(|vip| vip.network_id == id).copied();
        let ends = state.endpoints.values();
        NetworkView {
            network: Network {
                id,
                meta: Meta::default(),
                spec,
                subnets: network.subnets,
                stack: Default::default(),
                freed_vips: Vec::new(),
            },
            leases: Vec::new(),
            services: services
                .map(|service| (service.id, service.name.clone(), vip(&service.vips)))
                .collect(),
            endpoints: ends
                .filter(|endpoint| endpoint.endpoints.iter().any(|end| end.network_id == id))
                .cloned()
                .collect(),
        }
    };
    state.networks.values().map(view).collect()
}

/// Converts a network's allocated subnets to IPAM configuration entries.
pub(super) fn ipam(subnets: &Subnets) -> Vec<wire::IpamConfig> {
    let range = (subnets.range != subnets.ipv4).then_some(subnets.range);
    let none = BTreeMap::new();
    let ipv4 = pool(subnets.ipv4.into(), range.map(IpNet::V4), Some(subnets.gateway.into()), &none);
    let ipv6 = subnets.ipv6.zip(subnets.gateway_ipv6);
    let ipv6 = ipv6.map(|(subnet, gateway)| pool(subnet.into(), None, Some(gateway.into()), &none));
    [ipv4].into_iter().chain(ipv6).collect()
}

/// Converts a network to its API form for an inspect response.
pub(crate) fn inspect(view: &NetworkView, around: &Around<'_>) -> wire::Network {
    let mut containers: BTreeMap<_, _> = around.containers.iter().map(container).collect();
    if !containers.is_empty() && view.network.spec.local.is_none() {
        containers.insert(format!("lb-{}", view.network.spec.name), balancer(&view.network));
    }
    wire::Network {
        containers: Some(containers),
        peers: Some(peers(view, around)),
        services: around.verbose.then(|| services(view, around)),
        ..summary(&view.network)
    }
}

/// Docker lists a node's load balancer endpoint among the network's containers. In Shoal, that
/// endpoint is the gateway.
fn balancer(network: &Network) -> wire::NetworkContainer {
    let Subnets { ipv4, gateway, ipv6, gateway_ipv6, .. } = network.subnets;
    let ipv6 =
        gateway_ipv6.zip(ipv6).map(|(address, net)| format!("{address}/{}", net.prefix_len()));
    wire::NetworkContainer {
        name: format!("{}-endpoint", network.spec.name),
        endpoint_id: endpoint_id("lb", &network.id.to_string()),
        mac_address: CONTAINER_ROUTER_MAC.map(|byte| format!("{byte:02x}")).join(":"),
        ipv4_address: format!("{gateway}/{}", ipv4.prefix_len()),
        ipv6_address: text(ipv6),
    }
}

/// Writes one entry of `Containers`.
pub(super) fn container(
    (id, name, end): &(ContainerId, String, ShownEndpoint),
) -> (String, wire::NetworkContainer) {
    let container = wire::NetworkContainer {
        name: name.clone(),
        endpoint_id: endpoint_id(&id.to_string(), &end.network_id),
        mac_address: end.mac.clone(),
        ipv4_address: text(end.address.map(|address| format!("{address}/{}", end.prefix_len))),
        ipv6_address: text(end.ipv6.map(|address| format!("{address}/{}", end.ipv6_prefix_len))),
    };
    (id.to_string(), container)
}

/// Returns the nodes that have addresses in the network. With `verbose`, their leased address
/// blocks are included.
fn peers(view: &NetworkView, around: &Around<'_>) -> Vec<wire::Peer> {
    let peer = |lease: &AddressLease| {
        let known = around.nodes.iter().find(|known| known.node.id == lease.node_id)?;
        let blocks = around.verbose.then(|| blocks(lease, &view.network.subnets));
        Some(wire::Peer { name: known.node.display_name().to_string(), ip: address(known), blocks })
    };
    view.leases.iter().filter_map(peer).collect()
}

/// Returns the IPv4 and IPv6 address blocks of a lease.
fn blocks(lease: &AddressLease, subnets: &Subnets) -> Vec<String> {
    let ipv4 = lease.blocks.iter().map(ToString::to_string);
    let ipv6 = lease.blocks.iter().filter_map(|block| subnets.ipv6_block(*block));
    ipv4.chain(ipv6.map(|block| block.to_string())).collect()
}

/// Returns the address at which other nodes reach the node.
fn address(known: &NodeView) -> String {
    known.node.status.addr.clone()
}

/// Services by name with their tasks; standalone containers are listed under the empty name, as in
/// Docker.
fn services(view: &NetworkView, around: &Around<'_>) -> BTreeMap<String, wire::NetworkService> {
    let entry = |owner: Option<ServiceId>, vip: String| {
        let ends = view.endpoints.iter().filter(|end| end.service.map(|(id, _)| id) == owner);
        let ports = owner.and_then(|id| around.ports.get(&id)).into_iter().flatten();
        wire::NetworkService {
            vip,
            ports: ports.filter(|it| it.mode == PublishMode::Ingress).map(port).collect(),
            local_lb_index: 0,
            tasks: ends.map(|end| member(view.network.id, end, around.nodes)).collect(),
        }
    };
    let alone = Some(entry(None, "<nil>".into())).filter(|alone| !alone.tasks.is_empty());
    let services = view.services.iter();
    services
        .map(|(id, name, vip)| (name.clone(), entry(Some(*id), text(vip.map(|vip| vip.ipv4)))))
        .chain(alone.map(|alone| (String::new(), alone)))
        .collect()
}

fn port(port: &PortConfig) -> String {
    format!("Target: {}, Publish: {}", port.target, port.published)
}

fn member(network: NetworkId, end: &NetEndpoint, nodes: &[NodeView]) -> wire::NetworkTask {
    let (name, owner) = match end.id {
        EndpointId::Task(id) => (format!("{}.{id}", end.name), id.to_string()),
        EndpointId::Container(id) => (end.name.clone(), id.to_string()),
    };
    let place = end.endpoints.iter().find(|end| end.network_id == network);
    wire::NetworkTask {
        name,
        endpoint_id: endpoint_id(&owner, &network.to_string()),
        endpoint_ip: text(place.map(|end| end.ipv4)),
        info: [("Host IP".to_owned(), host(nodes, end.node_id))].into(),
    }
}

fn host(nodes: &[NodeView], id: NodeId) -> String {
    let node = nodes.iter().find(|known| known.node.id == id);
    node.map(address).unwrap_or_default()
}

/// Derives an endpoint id from its owner and network. Docker's API needs an id, but Shoal's
/// endpoints have none of their own.
pub(crate) fn endpoint_id(owner: &str, network: &str) -> String {
    // FNV-1a, four times with different seeds: the id only has to be stable, and to differ if the
    // owner or the network does.
    const PRIME: u64 = 0x100_0000_01b3;
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    let hash = |round: u64| {
        let bytes = owner.bytes().chain(*b"/").chain(network.bytes());
        bytes.fold(OFFSET ^ round.wrapping_mul(PRIME), |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(PRIME)
        })
    };
    (0..4).map(|round| format!("{:016x}", hash(round))).collect()
}
