//! The rules that admit traffic from another node to a task: traffic from the proxies of ingress
//! nodes, and from clients of published ports.
//!
//! A packet from a node proves only which node sent it. So the task's own node checks the address,
//! the protocol and the port, and does not trust the sender to have checked any of them.

use super::balance;
use super::input::PlanInput;
use super::links::LinkNames;
use crate::nft::keys::{Chains, Sets, TCP, load_socket, protocol_number, socket_key, socket_type};
use crate::nft::{
    ChainHook, ChainKind, Expr, Family, Meta, Nat, PacketVerdict, REG0, Range, Rule, SetDefinition,
    Side, Value,
};
use shoal_model::messages::netstate::{NetEndpoint, NetRouted, NetService, NetState};
use shoal_model::route::proxy::PROXY_USER_ID;
use std::net::{IpAddr, SocketAddr};

/// The name, without the family suffix, of the set of addresses of this node's tasks.
const TASKS: &str = "tasks";
/// The name, without the family suffix, of the set of published ports' targets on this node:
/// address . protocol . port.
const PUBLISHED_TARGETS: &str = "published_targets";
/// The name of the set of the ingress nodes' mesh addresses.
const PROXIES: &str = "proxies4";
/// The addresses of this node's tasks that proxies send requests to, and the gateway of each.
const ROUTED: &str = "routed4";
const ROUTED_GATEWAYS: &str = "routed_gateways4";
/// The set of address . protocol . port at which proxies may reach the tasks in `ROUTED`: the ports
/// that routes lead to or query.
const ROUTED_PORTS: &str = "routed_ports4";
/// The set of the tasks in `ROUTED` whose ports are unknown, because the leader's version is too
/// old to report them.
const ROUTED_ANY_PORT: &str = "routed_any_port4";

fn named(set: &str, family: Family) -> String {
    format!("{set}{}", family.suffix())
}

pub(super) fn define_sets(sets: &mut Sets) {
    for family in Family::BOTH {
        sets.define(&named(TASKS, family), SetDefinition::of(family.key()));
        sets.define(&named(PUBLISHED_TARGETS, family), SetDefinition::of(socket_type(family)));
    }
    for set in [PROXIES, ROUTED, ROUTED_ANY_PORT] {
        sets.define(set, SetDefinition::of(Family::V4.key()));
    }
    sets.define(ROUTED_GATEWAYS, SetDefinition::of(Family::V4.key()).to(Family::V4.value()));
    sets.define(ROUTED_PORTS, SetDefinition::of(socket_type(Family::V4)));
}

/// Extends a rule to match if the packet's destination, with protocol and port, is in a set.
fn to_socket_in(rule: Rule, family: Family, set: &str) -> Rule {
    load_socket(rule.family(family), family, Side::Destination).with(Expr::lookup(set, REG0, None))
}

/// Returns the forward rules for new connections from other nodes, except for connections from
/// those nodes' containers.
pub(super) fn from_other_nodes(names: &LinkNames) -> Vec<Rule> {
    let from_tunnel = || Rule::default().input_is(&names.tunnel);
    let from_node_in =
        |set| Rule::default().input_is(&names.mesh).address_in_set(Family::V4, Side::Source, set);
    let published = Family::BOTH.map(|family| {
        let attached = named("local", family);
        let rule = from_tunnel().address_in_set(family, Side::Destination, &attached);
        to_socket_in(rule, family, &named(PUBLISHED_TARGETS, family))
    });
    // A proxy is recognised by its node's mesh address. That source can't be spoofed, because
    // WireGuard accepts it from no other peer.
    let routed = [
        to_socket_in(from_node_in(PROXIES), Family::V4, ROUTED_PORTS),
        from_node_in("mesh4").address_in_set(Family::V4, Side::Destination, ROUTED_ANY_PORT),
    ];
    let accepted = published.into_iter().chain(routed).map(|rule| rule.ends(PacketVerdict::Accept));
    accepted.chain([from_tunnel().count("tunnel").ends(PacketVerdict::Drop)]).collect()
}

/// The source NAT rule that sends connections of proxies to the chain `to_routed`.
pub(super) fn to_routed() -> Rule {
    Rule::default().address_in_set(Family::V4, Side::Destination, ROUTED).goes_to("to_routed")
}

/// Adds the parts of the table that depend on the nodes, but not on any service.
pub(super) fn add_nodes(
    input: &PlanInput<'_>,
    names: &LinkNames,
    sets: &mut Sets,
    chains: &mut Chains,
) {
    let proxies = || input.state.nodes.values().filter(|node| node.is_ingress);
    for node in proxies() {
        sets.put(PROXIES, Range::one(node.mesh.ipv4.octets().to_vec()), None);
    }
    add_output(proxies().any(|node| input.is_here(node.id)), names, chains);
    add_gateway_source(names, chains);
}

/// Restricts the host's own programs, and containers in the host's network, to the same access to
/// this node's tasks that they would have from any other node. Only the proxy may reach the target
/// ports of routes, on this node or on others. The daemon itself must not, because it fetches URLs
/// that a Dockerfile has chosen.
fn add_output(is_ingress: bool, names: &LinkNames, chains: &mut Chains) {
    let output = Family::BOTH.map(|family| {
        let new = Rule::default().new_connection();
        new.address_in_set(family, Side::Destination, &named(TASKS, family)).goes_to("from_host")
    });
    let into_mesh = Rule::default().new_connection().output_is(&names.mesh);
    let into_mesh = into_mesh.address_in_set(Family::V4, Side::Destination, "subnets4");
    let output = output.into_iter().chain([into_mesh.goes_to("into_mesh")]);
    chains.base("output", (ChainKind::Filter, ChainHook::Output, 0), output.collect());

    let published = Rule::default().destination_was_changed();
    let of_proxy = Rule::default()
        .with(Expr::meta(Meta::SocketUser, REG0))
        .with(Expr::equals(REG0, &PROXY_USER_ID.to_ne_bytes()));
    let rest = Rule::default().count("unpublished").ends(PacketVerdict::Drop);
    let accepted =
        [published.clone(), of_proxy.clone()].map(|rule| rule.ends(PacketVerdict::Accept));
    chains.add("into_mesh", accepted.into_iter().chain([rest.clone()]).collect());

    let any_port = Rule::default().address_in_set(Family::V4, Side::Destination, ROUTED_ANY_PORT);
    let routed = is_ingress.then(|| to_socket_in(of_proxy, Family::V4, ROUTED_PORTS));
    let accepted = [published, any_port].into_iter().chain(routed);
    let accepted = accepted.map(|rule| rule.ends(PacketVerdict::Accept));
    chains.add("from_host", accepted.chain([rest]).collect());
}

/// Adds the source NAT that makes every proxy appear to a task as the gateway of the task's first
/// network. The task can reply to that address even if the network is internal or does not carry
/// the task's default route.
fn add_gateway_source(names: &LinkNames, chains: &mut Chains) {
    // Exempt containers and the clients of published ports from this NAT, so that they keep their
    // source addresses.
    let others = [
        Rule::default().address_in_set(Family::V4, Side::Source, "subnets4"),
        Rule::default().input_is(&names.tunnel),
        Rule::default().destination_was_changed(),
    ];
    let from_proxy = Rule::default()
        .family(Family::V4)
        .address(Family::V4, Side::Destination, REG0)
        .with(Expr::lookup(ROUTED_GATEWAYS, REG0, Some(REG0)))
        .with(Expr::nat(Nat::Source, Family::V4, REG0, None));
    let others = others.into_iter().map(|rule| rule.ends(PacketVerdict::Accept));
    chains.add("to_routed", others.chain([from_proxy]).collect());
}

/// Adds this node's tasks, whether or not they are in rotation. That way their ports are open
/// before another node forwards the first client, and stay open until the last client has left.
pub(super) fn add_tasks(input: &PlanInput<'_>, sets: &mut Sets) {
    let state = input.state;
    for task in state.endpoints.values().filter(|task| task.node_id == input.outlook.node_id) {
        let Some((service_id, _)) = task.service else { continue };
        for address in task.endpoints.iter().flat_map(balance::addresses) {
            sets.put_address(TASKS, address, None);
        }
        add_published(state.services.get(&service_id), task, sets);
        if let Some(routed) = state.routed.get(&service_id) {
            add_routed(state, routed, task, sets);
        }
    }
}

/// Adds the addresses and ports at which published ports reach `task`. A task with its own targets
/// does not need its service's record, which this node may stop receiving once the service has no
/// ports.
fn add_published(service: Option<&NetService>, task: &NetEndpoint, sets: &mut Sets) {
    let (addresses, ports): (Vec<_>, Vec<_>) = match (&task.targets, service) {
        (Some(own), _) => (
            own.addresses.clone(),
            own.ports.iter().map(|((protocol, _), target)| (*protocol, *target)).collect(),
        ),
        (None, Some(service)) => (
            balance::ingress_addresses(service, task),
            balance::ingress_ports(&service.ports)
                .map(|port| (port.protocol, port.target))
                .collect(),
        ),
        (None, None) => return,
    };
    for address in addresses {
        let set = named(PUBLISHED_TARGETS, Family::of(address));
        for (protocol, port) in &ports {
            let target = SocketAddr::new(address, *port);
            sets.put(&set, Range::one(socket_key(protocol_number(*protocol), target)), None);
        }
    }
}

fn add_routed(state: &NetState, routed: &NetRouted, task: &NetEndpoint, sets: &mut Sets) {
    let Some(first) = task.endpoints.first() else { return };
    let Some(network) = state.networks.get(&first.network_id) else { return };
    let address = Range::one(first.ipv4.octets().to_vec());
    let gateway = Value::Data(network.subnets.gateway.octets().to_vec());
    sets.put(ROUTED, address.clone(), None);
    sets.put(ROUTED_GATEWAYS, address.clone(), Some(gateway));
    let Some(ports) = &routed.ports else {
        sets.put(ROUTED_ANY_PORT, address, None);
        return;
    };
    for port in ports {
        let target = SocketAddr::new(IpAddr::V4(first.ipv4), *port);
        sets.put(ROUTED_PORTS, Range::one(socket_key(TCP, target)), None);
    }
}
