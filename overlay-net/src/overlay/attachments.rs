//! Interprets a container's request to join networks, and builds the response. Pure.

use super::types::{ATTACH_WAIT, OverlayAttach, OverlayAttached, OverlayError, OverlayInterface};
use crate::apply::InterfaceSpec;
use crate::dns::{self, DnsContainer};
use ipnet::IpNet;
use shoal_model::NodeId;
use shoal_model::messages::netstate::NetState;
use shoal_model::network::Endpoint;
use std::net::IpAddr;

pub(super) fn resolver(spec: &OverlayAttach) -> crate::netd::Resolver {
    let endpoints = spec.endpoints.iter();
    let container = DnsContainer {
        id: spec.container,
        netns: spec.netns.clone(),
        networks: endpoints.map(|endpoint| endpoint.network_id).collect(),
        options: spec.dns.clone(),
    };
    (container, spec.stack.clone())
}

pub(super) fn interface_name(spec: &OverlayAttach, index: usize) -> String {
    let number = spec.interfaces.get(index).copied();
    format!("eth{}", number.map_or(index, usize::from))
}

pub(super) fn no_network(endpoint: &Endpoint) -> OverlayError {
    OverlayError::NoNetwork { network_id: endpoint.network_id, waited: ATTACH_WAIT }
}

/// Returns an error if `state` still lacks the endpoint's network, or the node's lease for the
/// endpoint's address.
pub(super) fn missing(state: &NetState, node: NodeId, endpoint: &Endpoint) -> Option<OverlayError> {
    let network_id = endpoint.network_id;
    if !state.networks.contains_key(&network_id) {
        return Some(no_network(endpoint));
    }
    let lease = state.leases.get(&(network_id, node));
    let leased = lease.is_some_and(|lease| {
        let mut blocks = lease.blocks.iter();
        blocks.any(|block| block.contains(&endpoint.ipv4))
    });
    (!leased).then(|| OverlayError::NoLease {
        network_id,
        address: IpNet::from(IpAddr::V4(endpoint.ipv4)),
        waited: ATTACH_WAIT,
    })
}

pub(super) fn attached(
    spec: &OverlayAttach,
    interfaces: &[InterfaceSpec],
    state: &NetState,
) -> OverlayAttached {
    OverlayAttached {
        interfaces: interfaces.iter().map(|interface| described(interface, state)).collect(),
        resolv_conf: dns::resolv_conf(&spec.dns),
    }
}

fn described(interface: &InterfaceSpec, state: &NetState) -> OverlayInterface {
    let network = state.networks.get(&interface.endpoint.network_id);
    let subnets = interface.subnets;
    OverlayInterface {
        network_id: interface.endpoint.network_id,
        network: network.map(|network| network.name.clone()).unwrap_or_default(),
        name: interface.name.clone(),
        host_link: interface.host_link.clone(),
        mac: interface.mac(),
        ipv4: interface.endpoint.ipv4,
        ipv6: interface.endpoint.ipv6,
        prefix_len: subnets.ipv4.prefix_len(),
        ipv6_prefix_len: subnets.ipv6.map_or(0, |net| net.prefix_len()),
        gateway: subnets.gateway,
        gateway_ipv6: subnets.gateway_ipv6,
        mtu: interface.mtu,
    }
}
