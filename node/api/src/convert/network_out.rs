//! Writes the networks of the cluster.

use crate::time::rfc3339;
use serde_json::{Map, Value, json};
use shoal_engine::info::Endpoint as ShownEndpoint;
use shoal_model::control::{NetworkView, NodeView};
use shoal_model::netstate::{EndpointId, NetEndpoint, NetNetwork, NetState};
use shoal_model::network::{AddressLease, Network, NetworkSpec, ServiceVip, Subnets};
use shoal_model::spec::{PortConfig, PublishMode};
use shoal_model::{ContainerId, Meta, NetworkId, NodeId, ServiceId};
use shoal_overlay_net::plan::CONTAINER_ROUTER_MAC;
use std::collections::{BTreeMap, BTreeSet};

/// The data that an inspection has besides the network itself.
#[derive(Default)]
pub(crate) struct Around<'a> {
    /// Containers of this node that are in it.
    pub(crate) containers: Vec<(ContainerId, String, ShownEndpoint)>,
    pub(crate) nodes: &'a [NodeView],
    /// Published ports of its services.
    pub(crate) ports: BTreeMap<ServiceId, Vec<PortConfig>>,
    /// With services and their tasks.
    pub(crate) verbose: bool,
}

/// Writes a network as lists show it.
pub(crate) fn summary(network: &Network) -> Value {
    let spec = &network.spec;
    let mut out = json!({
        "Name": spec.name,
        "Id": network.id.to_string(),
        "Created": rfc3339(network.meta.created_at),
        "Scope": "swarm",
        "Driver": "overlay",
        "EnableIPv4": true,
        "EnableIPv6": network.subnets.ipv6.is_some(),
        "IPAM": { "Driver": "default", "Options": null, "Config": ipam(&network.subnets) },
        "Internal": spec.internal,
        "Attachable": spec.attachable,
        "Ingress": spec.ingress,
        "ConfigFrom": { "Network": "" },
        "ConfigOnly": false,
        "Containers": null,
        "Options": spec.options,
        "Labels": spec.labels,
    });
    if let Some(local) = &spec.local {
        let pools = local.pools.iter().map(|(pool, auxiliary)| {
            let mut out = json!({ "Subnet": pool.subnet, "Gateway": pool.gateway, "IPRange": pool.ip_range, "AuxiliaryAddresses": auxiliary });
            out.as_object_mut().into_iter().for_each(|all| all.retain(|_, it| !it.is_null()));
            out
        });
        out["IPAM"]["Config"] = pools.collect();
        out["Driver"] = json!(local.driver.as_str());
        out["EnableIPv6"] = json!(local.ipv6 == Some(true));
        out["ConfigFrom"]["Network"] = json!(local.config_from);
    }
    out
}

/// How full the IPv4 subnet of an overlay is.
pub(crate) fn status(view: &NetworkView) -> Value {
    let Subnets { ipv4, gateway, range, .. } = view.network.subnets;
    let ends = view.endpoints.iter().flat_map(|end| &end.endpoints);
    let ends = ends.filter(|end| end.network_id == view.network.id).map(|end| end.ipv4);
    let vips = view.services.iter().filter_map(|(_, _, vip)| Some(vip.as_ref()?.ipv4));
    let used: BTreeSet<_> =
        ends.chain(vips).chain([ipv4.network(), ipv4.broadcast(), gateway]).collect();
    let size = 1u64 << (32 - range.prefix_len());
    let available = size - used.iter().filter(|address| range.contains(*address)).count() as u64;
    let usage = json!({ "IPsInUse": used.len(), "DynamicIPsAvailable": available });
    json!({ "IPAM": { "Subnets": { ipv4.to_string(): usage } } })
}

/// The networks that a worker has containers or addresses in, as far as its own state tells.
pub(crate) fn views_of(state: &NetState) -> Vec<NetworkView> {
    let view = |network: &NetNetwork| {
        let (id, name) = (network.id, network.name.clone());
        let spec = NetworkSpec {
            name,
            internal: network.internal,
            ingress: network.ingress,
            ..NetworkSpec::default()
        };
        let services = state.services.values();
        let services = services.filter(|it| it.networks.iter().any(|own| own.network_id == id));
        let vip = |vips: &[ServiceVip]| vips.iter().find(|vip| vip.network_id == id).copied();
        let ends = state.endpoints.values();
        NetworkView {
            network: Network { id, meta: Meta::default(), spec, subnets: network.subnets },
            leases: Vec::new(),
            services: services.map(|it| (it.id, it.name.clone(), vip(&it.vips))).collect(),
            endpoints: ends
                .filter(|it| it.endpoints.iter().any(|end| end.network_id == id))
                .cloned()
                .collect(),
        }
    };
    state.networks.values().map(view).collect()
}

/// The subnets as they were given out.
fn ipam(subnets: &Subnets) -> Value {
    let mut first = json!({
        "Subnet": subnets.ipv4.to_string(),
        "Gateway": subnets.gateway.to_string(),
    });
    if subnets.range != subnets.ipv4 {
        first["IPRange"] = json!(subnets.range.to_string());
    }
    let mut configs = vec![first];
    if let (Some(subnet), Some(gateway)) = (subnets.ipv6, subnets.gateway_ipv6) {
        configs.push(json!({ "Subnet": subnet.to_string(), "Gateway": gateway.to_string() }));
    }
    Value::Array(configs)
}

/// Writes a network as its inspection shows it.
pub(crate) fn inspect(view: &NetworkView, around: &Around<'_>) -> Value {
    let mut out = summary(&view.network);
    let mut containers: Map<String, Value> = around
        .containers
        .iter()
        .map(|(id, name, end)| (id.to_string(), container(id, name, end)))
        .collect();
    if !containers.is_empty() && view.network.spec.local.is_none() {
        containers.insert(format!("lb-{}", view.network.spec.name), balancer(&view.network));
    }
    out["Containers"] = containers.into();
    out["Peers"] = peers(view, around);
    if around.verbose {
        out["Services"] = services(view, around);
    }
    out
}

/// Docker lists the endpoint that balances a node's connections among the containers. Here that is the gateway.
fn balancer(network: &Network) -> Value {
    let Subnets { ipv4, gateway, ipv6, gateway_ipv6, .. } = network.subnets;
    let ipv6 =
        gateway_ipv6.zip(ipv6).map(|(address, net)| format!("{address}/{}", net.prefix_len()));
    json!({
        "Name": format!("{}-endpoint", network.spec.name),
        "EndpointID": endpoint_id("lb", &network.id.to_string()),
        "MacAddress": CONTAINER_ROUTER_MAC.map(|byte| format!("{byte:02x}")).join(":"),
        "IPv4Address": format!("{gateway}/{}", ipv4.prefix_len()),
        "IPv6Address": ipv6.unwrap_or_default(),
    })
}

pub(super) fn container(id: &ContainerId, name: &str, end: &ShownEndpoint) -> Value {
    let ipv4 = end.address.map(|a| format!("{a}/{}", end.prefix_len));
    let ipv6 = end.ipv6.map(|a| format!("{a}/{}", end.ipv6_prefix_len));
    json!({
        "Name": name,
        "EndpointID": endpoint_id(&id.to_string(), &end.network_id),
        "MacAddress": end.mac,
        "IPv4Address": ipv4.unwrap_or_default(),
        "IPv6Address": ipv6.unwrap_or_default(),
    })
}

/// The nodes that have addresses of the network; with `verbose` the blocks that they lease too.
fn peers(view: &NetworkView, around: &Around<'_>) -> Value {
    let leases = view.leases.iter();
    leases
        .filter_map(|lease| {
            let mut of_node = around.nodes.iter();
            let known = of_node.find(|known| known.node.id == lease.node_id)?;
            let mut peer = json!({ "Name": known.node.display_name(), "IP": address(known) });
            if around.verbose {
                peer["Blocks"] = blocks(lease, &view.network.subnets);
            }
            Some(peer)
        })
        .collect()
}

/// The blocks of a lease in both families.
fn blocks(lease: &AddressLease, subnets: &Subnets) -> Value {
    let ipv4 = lease.blocks.iter().map(ToString::to_string);
    let ipv6 = lease.blocks.iter();
    let ipv6 = ipv6.filter_map(|block| subnets.ipv6_block(*block));
    ipv4.chain(ipv6.map(|block| block.to_string())).collect()
}

/// Where other nodes reach the node.
fn address(known: &NodeView) -> String {
    known.node.status.addr.clone()
}

/// Services by name with their tasks; containers that no service owns stand under the empty name, as in Docker.
fn services(view: &NetworkView, around: &Around<'_>) -> Value {
    let mut out = Map::new();
    for (id, name, vip) in &view.services {
        let ends = view
            .endpoints
            .iter()
            .filter(|end| end.service.is_some_and(|(service_id, _)| service_id == *id));
        let ports = around.ports.get(id).into_iter().flatten();
        let entry = json!({
            "VIP": vip.map(|vip| vip.ipv4.to_string()).unwrap_or_default(),
            "Ports": ports.filter(|p| p.mode == PublishMode::Ingress).map(port).collect::<Vec<_>>(),
            "LocalLBIndex": 0,
            "Tasks": ends.map(|end| member(view.network.id, end, around.nodes)).collect::<Vec<_>>(),
        });
        out.insert(name.clone(), entry);
    }
    let alone: Vec<Value> = view
        .endpoints
        .iter()
        .filter(|end| end.service.is_none())
        .map(|end| member(view.network.id, end, around.nodes))
        .collect();
    if !alone.is_empty() {
        let entry = json!({ "VIP": "<nil>", "Ports": [], "LocalLBIndex": 0, "Tasks": alone });
        out.insert(String::new(), entry);
    }
    out.into()
}

fn port(port: &PortConfig) -> String {
    format!("Target: {}, Publish: {}", port.target, port.published)
}

fn member(network: NetworkId, end: &NetEndpoint, nodes: &[NodeView]) -> Value {
    let (name, owner) = match end.id {
        EndpointId::Task(id) => (format!("{}.{id}", end.name), id.to_string()),
        EndpointId::Container(id) => (end.name.clone(), id.to_string()),
    };
    let place = end.endpoints.iter().find(|end| end.network_id == network);
    json!({
        "Name": name,
        "EndpointID": endpoint_id(&owner, &network.to_string()),
        "EndpointIP": place.map(|end| end.ipv4.to_string()).unwrap_or_default(),
        "Info": { "Host IP": host(nodes, end.node_id) },
    })
}

fn host(nodes: &[NodeView], id: NodeId) -> String {
    let node = nodes.iter().find(|known| known.node.id == id);
    node.map(address).unwrap_or_default()
}

/// Docker's endpoints have ids of their own; ours are identified by owner and network.
pub(crate) fn endpoint_id(owner: &str, network: &str) -> String {
    // FNV-1a, four times with different beginnings: the text only has to be stable, and differ where they differ.
    const PRIME: u64 = 0x100_0000_01b3;
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    let hash = |round: u64| {
        let bytes = owner.bytes().chain([b'/']).chain(network.bytes());
        bytes.fold(OFFSET ^ round.wrapping_mul(PRIME), |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(PRIME)
        })
    };
    (0..4).map(|round| format!("{:016x}", hash(round))).collect()
}
