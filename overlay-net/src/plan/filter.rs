//! Computes the whole packet filter table from the network state. Pure.
//!
//! There are a few static chains, one chain per network, and those of published ports
//! ([`super::balance`]). Containers, nodes, virtual IPs and backends are elements of sets. Every
//! drop rule first increments a named counter. The counter's name is the reason that users see.

use super::input::{AttachedInterface, PlanInput};
use super::marks::{INCOMING, INCOMING_TO_OUTGOING, KIND_MASK, OUTGOING, PUBLISHED_MASK};
use super::member_index::{MemberIndex, TUNNEL_PORT};
use super::{LinkNames, balance, entrances, marks, tunnel_mac};
use crate::nft::keys::{Chains, Sets, UDP, joined, octets};
use crate::nft::{
    ChainHook, ChainKind, Expr, Family, IFNAME_BYTES, Meta, Model, Nat, PacketVerdict, REG0, REG1,
    REG4, Range, Rule, SetDefinition, SetValue, Side, Value, interface,
};
use crate::probe::PROBE_PORT;
use ipnet::IpNet;
use shoal_model::messages::netstate::{GUARDED_PORT_MIN, NetNetwork, NetNode, NetState};
use shoal_model::network::MeshAddress;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// The names of the counters, one for each reason why packets are dropped or rejected.
pub(crate) const STATIC_COUNTERS: [&str; 11] = [
    "daemon_port",
    "foreign_source",
    "internal",
    "isolation",
    "loopback",
    "mesh_address",
    "not_allowed",
    "refused",
    "spoofed",
    "tunnel",
    "unpublished",
];

/// The name of the counter of packets that this node sends into the mesh, other than probes and
/// their answers.
pub(crate) const MESH_PACKETS: &str = "mesh_packets";

const TYPE_ETHER: u32 = 9;
const TYPE_ZONE: (u32, u32) = (4, 2);
const TYPE_PROTO: u32 = 12;
const TYPE_SERVICE: u32 = 13;
const TYPE_MARK: (u32, u32) = (19, 4);
const TYPE_IFNAME: u32 = 41;
const ICMPV6: u8 = 58;

pub(super) fn filter(input: &PlanInput<'_>, names: &LinkNames) -> Model {
    let mut sets = Sets(BTreeMap::new());
    let mut chains = Chains(BTreeMap::new());
    define_sets(&mut sets);
    add_guard(input, names, &mut chains);
    add_nat(input, names, &mut chains);
    add_marks(input.member_index, names, &mut chains);
    add_forward(input, names, &mut chains);
    add_input(input, names, &mut chains);
    for network in input.state.networks.values() {
        add_network(network, names, &mut sets, &mut chains);
    }
    add_daemons(input, &mut sets);
    add_nodes(input, &mut sets);
    entrances::add_nodes(input, names, &mut sets, &mut chains);
    for interface in input.interfaces() {
        for (set, range, value) in endpoint_elements(interface, input.state) {
            sets.put(&set, range, value);
        }
    }
    with_services(input, sets, chains)
}

/// The part of the packet filter that depends on services and their tasks.
pub(super) fn of_services(input: &PlanInput<'_>) -> Model {
    let mut sets = Sets(BTreeMap::new());
    define_sets(&mut sets);
    with_services(input, sets, Chains(BTreeMap::new()))
}

fn with_services(input: &PlanInput<'_>, mut sets: Sets, mut chains: Chains) -> Model {
    entrances::add_tasks(input, &mut sets);
    balance::add_services(input, &mut sets, &mut chains);
    let counters = STATIC_COUNTERS.into_iter().chain([balance::UDP_FLOWS, MESH_PACKETS]);
    Model { counters: counters.map(str::to_owned).collect(), sets: sets.0, chains: chains.0 }
}

fn define_sets(sets: &mut Sets) {
    let verdict = SetValue::Verdict;
    let mark = SetValue::Data(TYPE_MARK.0, TYPE_MARK.1);
    let port = (TYPE_SERVICE, 2);
    let device = (TYPE_IFNAME, IFNAME_BYTES as u32);
    for family in Family::BOTH {
        let address = family.key();
        let mut define = |name: &str, definition| {
            sets.define(&format!("{name}{}", family.suffix()), definition);
        };
        define("own", SetDefinition::of(joined(device, address)));
        define("local", SetDefinition::of(address));
        define("subnets", SetDefinition::of(address).ranges());
        define("from", SetDefinition::of(address).to(verdict).ranges());
        define("outside", SetDefinition::of(address).ranges());
        define("mesh", SetDefinition::of(address));
        define("guarded", SetDefinition::of(joined(address, port)));
        let pair = joined(address, address);
        define("hairpin", SetDefinition::of(pair).to(family.value()));
        define("returning", SetDefinition::of(joined(address, TYPE_MARK)));
    }
    balance::define_sets(sets);
    entrances::define_sets(sets);
    let published = joined((TYPE_PROTO, 1), port);
    sets.define("gateways4", SetDefinition::of(Family::V4.key()));
    sets.define("daemon_ports", SetDefinition::of(port));
    sets.define("published", SetDefinition::of(published).to(verdict));
    let tunnel_end = SetDefinition::of((TYPE_ETHER, 6));
    sets.define("tunnel_ends", tunnel_end.to(mark));
    let zone = SetValue::Data(TYPE_ZONE.0, TYPE_ZONE.1);
    sets.define("tunnel_zones", tunnel_end.to(zone));
}

/// Returns the set elements for a container's interface. They allow it to send, and to reach
/// itself.
pub(crate) fn endpoint_elements(
    at: &AttachedInterface,
    state: &NetState,
) -> Vec<(String, Range, Option<Value>)> {
    let endpoint = &at.endpoint;
    let subnets = state.networks.get(&endpoint.network_id).map(|network| network.subnets);
    let ipv4 = (IpAddr::V4(endpoint.ipv4), subnets.map(|subnets| IpAddr::V4(subnets.gateway)));
    let ipv6 = endpoint.ipv6.map(|address| {
        let gateway = subnets.and_then(|subnets| subnets.gateway_ipv6);
        (IpAddr::V6(address), gateway.map(IpAddr::V6))
    });
    let mut elements = Vec::new();
    for (address, gateway) in std::iter::once(ipv4).chain(ipv6) {
        let suffix = Family::of(address).suffix();
        let bytes = octets(address);
        let own = [interface(&at.host_link).to_vec(), bytes.clone()].concat();
        elements.push((format!("own{suffix}"), Range::one(own), None));
        elements.push((format!("local{suffix}"), Range::one(bytes.clone()), None));
        if let Some(gateway) = gateway {
            let pair = [bytes.clone(), bytes].concat();
            let value = Some(Value::Data(octets(gateway)));
            elements.push((format!("hairpin{suffix}"), Range::one(pair), value));
        }
    }
    elements
}

/// Adds the chain that runs before connection tracking. It blocks spoofed source addresses, and
/// distinguishes clients that enter through different nodes.
fn add_guard(input: &PlanInput<'_>, names: &LinkNames, chains: &mut Chains) {
    const RAW: i32 = -300;
    let mut guard = vec![
        Rule::default().input_starts(&names.container_prefix, true).goes_to("from_container"),
        zone_of_entry_node(&names.tunnel),
    ];
    // Drop tunnelled packets whose source is a gateway address. Applications trust that address,
    // because proxies' connections come from it. The check is made here because the node where the
    // packet entered the cluster may not know the network.
    let as_gateway = Rule::default().input_is(&names.tunnel).address_in_set(
        Family::V4,
        Side::Source,
        "gateways4",
    );
    guard.push(as_gateway.count("foreign_source").ends(PacketVerdict::Drop));
    for device in [names.mesh.as_str(), names.tunnel.as_str(), "lo"] {
        guard.push(Rule::default().input_is(device).ends(PacketVerdict::Accept));
    }
    guard.push(from_sibling(input, names).ends(PacketVerdict::Accept));
    for family in Family::BOTH {
        for set in ["subnets", "mesh"] {
            let set = format!("{set}{}", family.suffix());
            let foreign = Rule::default().address_in_set(family, Side::Source, &set);
            guard.push(foreign.count("foreign_source").ends(PacketVerdict::Drop));
        }
    }
    let at = (ChainKind::Filter, ChainHook::Prerouting, RAW);
    chains.base("guard", at, guard);
    chains.add("from_container", from_container());
}

/// Matches packets from a link of another member in this namespace. That member's own table checks
/// them. No rule refers to a specific sibling, so the table of a daemon that is down stays correct
/// for siblings that start later.
fn from_sibling(input: &PlanInput<'_>, names: &LinkNames) -> Rule {
    Rule::default().input_group(input.group).input_starts(&names.prefix, false)
}

fn to_udp_port(rule: Rule, port: u16) -> Rule {
    rule.protocol(UDP)
        .with(Expr::transport_header(DESTINATION_PORT, 2, REG0))
        .with(Expr::equals(REG0, &port.to_be_bytes()))
}

/// Gives each entry node its own conntrack zone, for the original direction only. If a client
/// reaches one task through two nodes from the same port, both connections arrive here with the
/// same addresses and ports. The zones keep these two connections apart. NAT then detects that
/// their replies would collide, and gives the second connection another source port towards the
/// task. Replies need no zone.
fn zone_of_entry_node(tunnel: &str) -> Rule {
    by_sender(Rule::default().input_is(tunnel))
        .with(Expr::lookup("tunnel_zones", REG0, Some(REG0)))
        .with(Expr::set_original_zone(REG0))
}

/// Loads the hardware address of the tunnel end that sent the packet.
fn by_sender(rule: Rule) -> Rule {
    const ETHERNET: u16 = 1;
    rule.with(Expr::meta(Meta::InputType, REG0))
        .with(Expr::equals(REG0, &ETHERNET.to_ne_bytes()))
        .with(Expr::source_mac(REG0))
}

fn from_container() -> Vec<Rule> {
    let own = |family: Family| {
        Rule::default()
            .family(family)
            .with(Expr::meta(Meta::InputName, REG0))
            .address(family, Side::Source, REG4)
            .with(Expr::lookup(&format!("own{}", family.suffix()), REG0, None))
            .ends(PacketVerdict::Accept)
    };
    // `route_localnet` is on for containers' devices, so this rule must protect the host's loopback
    // services.
    let loopback = Rule::default().address_within(Side::Destination, net("127.0.0.0/8"));
    // The ICMPv6 announcements that a container sends when its interface comes up are not spoofing
    // attempts, so they are dropped without being counted.
    let silent = |source| {
        Rule::default()
            .address_within(Side::Source, net(source))
            .protocol(ICMPV6)
            .ends(PacketVerdict::Drop)
    };
    vec![
        loopback.count("loopback").ends(PacketVerdict::Drop),
        own(Family::V4),
        own(Family::V6),
        silent("::/128"),
        silent("fe80::/10"),
        Rule::default().count("spoofed").ends(PacketVerdict::Drop),
    ]
}

fn net(text: &str) -> IpNet {
    text.parse().expect("a constant network is well formed")
}

fn add_nat(input: &PlanInput<'_>, names: &LinkNames, chains: &mut Chains) {
    const DNAT: i32 = -100;
    const SNAT: i32 = 100;
    let [v4, v6] = Family::BOTH
        .map(|family| balance::add_shared_chain(family, &names.container_prefix, chains));
    let at = (ChainKind::Nat, ChainHook::Prerouting, DNAT);
    let mut rules = vec![v4, v6, balance::not_to_forged_loopback(), balance::to_published()];
    let mesh = input.own_node().map(|node| node.mesh);
    if let Some(mesh) = mesh.filter(|_| !input.member_index.is_first()) {
        // Every node sends to `TUNNEL_PORT`, on which only the first member's tunnel can listen. So
        // this member's tunnel packets are redirected to its own port.
        let own = IpNet::from(IpAddr::V4(mesh.ipv4));
        let arriving = Rule::default().input_is(&names.mesh).address_within(Side::Destination, own);
        let moved = to_udp_port(arriving, TUNNEL_PORT)
            .with(Expr::load(REG0, &mesh.ipv4.octets()))
            .with(Expr::load(REG4, &input.member_index.tunnel_port().to_be_bytes()))
            .with(Expr::nat(Nat::Destination, Family::V4, REG0, Some(REG4)));
        rules.insert(0, moved);
    }
    let leaving = Rule::default()
        .input_starts(&names.container_prefix, true)
        .family(Family::V4)
        .address(Family::V4, Side::Destination, REG0)
        .with(Expr::absent("subnets4", REG0));
    rules.push(leaving.resets_unroutable());
    chains.base("balance", at, rules);
    let at = (ChainKind::Nat, ChainHook::Output, DNAT);
    let local = vec![balance::not_to_loopback(), balance::to_published()];
    chains.base("balance_local", at, local);
    let at = (ChainKind::Nat, ChainHook::Postrouting, SNAT);
    chains.base("source", at, source_rules(names, mesh, input.group));
}

/// Returns the source NAT rules. They apply only to connections whose replies could not be routed
/// otherwise, and to connections that leave the cluster.
fn source_rules(names: &LinkNames, mesh: Option<MeshAddress>, group: u32) -> Vec<Rule> {
    let mut rules = Vec::new();
    for family in Family::BOTH {
        // Hairpin NAT rewrites the source when a container reaches itself through a virtual IP or a
        // published port. The container would reject a packet that has its own address as the
        // source.
        let second = match family {
            Family::V4 => REG1,
            Family::V6 => REG4,
        };
        let hairpin = Rule::default()
            .family(family)
            .address(family, Side::Source, REG0)
            .address(family, Side::Destination, second)
            .with(Expr::lookup(&format!("hairpin{}", family.suffix()), REG0, Some(REG0)))
            .with(Expr::nat(Nat::Source, family, REG0, None));
        rules.push(hairpin);
    }
    if let Some(mesh) = mesh {
        let to_mesh = |rule: Rule, family: Family| {
            let own = match family {
                Family::V4 => mesh.ipv4.octets().to_vec(),
                Family::V6 => mesh.ipv6.octets().to_vec(),
            };
            rule.with(Expr::load(REG0, &own)).with(Expr::nat(Nat::Source, family, REG0, None))
        };
        // A loopback source becomes the node's mesh address, because no container and no other node
        // could reply to 127.0.0.1.
        for device in [&names.container_prefix, &names.tunnel] {
            let rule = Rule::default()
                .output_starts(device, true)
                .address_within(Side::Source, net("127.0.0.0/8"));
            rules.push(to_mesh(rule, Family::V4));
        }
        // If the client's address belongs to the backend's node, it is replaced by this node's mesh
        // address. Otherwise the backend's node would deliver the reply locally, before it checks
        // the marks.
        for family in Family::BOTH {
            let mark = match family {
                Family::V4 => REG1,
                Family::V6 => REG4,
            };
            let rule = Rule::default()
                .output_is(&names.tunnel)
                .family(family)
                .address(family, Side::Source, REG0)
                .with(Expr::connection_mark(mark))
                .with(Expr::lookup(&format!("returning{}", family.suffix()), REG0, None));
            rules.push(to_mesh(rule, family));
        }
    }
    rules.push(entrances::to_routed());
    // Traffic to a sibling's link stays in the cluster, so it is not masqueraded.
    rules.push(Rule::default().output_group(group).ends(PacketVerdict::Accept));
    for family in Family::BOTH {
        let outside = format!("outside{}", family.suffix());
        let leaving = Rule::default()
            .input_starts(&names.container_prefix, true)
            .output_starts(&names.prefix, false)
            .address_in_set(family, Side::Source, &outside);
        rules.push(leaving.masquerade());
    }
    rules
}

/// Selects the path for packets of connections to published ports. The first packet is marked when
/// its backend is chosen. Also resets the connections that are marked as dead.
fn add_marks(member_index: MemberIndex, names: &LinkNames, chains: &mut Chains) {
    const BEFORE_DNAT: i32 = -150;
    const AFTER_SNAT: i32 = 200;
    let incoming = by_sender(Rule::default().input_is(&names.tunnel).new_connection())
        .with(Expr::lookup("tunnel_ends", REG0, Some(REG0)))
        .with(Expr::set_connection_mark(REG0));
    let dead = || Rule::default().connection_mark(KIND_MASK, marks::DEAD).reply(false).resets();
    let mut prerouting = vec![dead(), incoming];
    prerouting.extend(outgoing_marks(member_index));
    let at = (ChainKind::Filter, ChainHook::Prerouting, BEFORE_DNAT);
    chains.base("mark", at, prerouting);
    let at = (ChainKind::Route, ChainHook::Output, BEFORE_DNAT);
    chains.base(
        "mark_local",
        at,
        [dead()].into_iter().chain(outgoing_marks(member_index)).collect(),
    );
    // The mark is cleared when a packet enters the tunnel, or it would route the encapsulated
    // packet into the tunnel again.
    let unmark = Rule::default()
        .output_is(&names.tunnel)
        .with(Expr::load(REG0, &[0; 4]))
        .with(Expr::set_mark(REG0));
    let at = (ChainKind::Filter, ChainHook::Postrouting, AFTER_SNAT);
    let to_mesh = Rule::default().output_is(&names.mesh).goes_to("to_mesh");
    chains.base("unmark", at, vec![unmark, to_mesh]);
    let probes = [SOURCE_PORT, DESTINATION_PORT].map(|offset| {
        Rule::default()
            .address_in_set(Family::V4, Side::Source, "mesh4")
            .protocol(UDP)
            .with(Expr::transport_header(offset, 2, REG0))
            .with(Expr::equals(REG0, &PROBE_PORT.to_be_bytes()))
            .ends(PacketVerdict::Accept)
    });
    chains
        .add("to_mesh", probes.into_iter().chain([Rule::default().count(MESH_PACKETS)]).collect());
}

/// Marks later packets of a connection so that they take the same route as the first. They are
/// marked before NAT, because NAT looks up a route when it rewrites one of the host's own packets.
/// For a client at 127.0.0.1, only the marked route exists.
fn outgoing_marks(member_index: MemberIndex) -> Vec<Rule> {
    let onwards = Rule::default()
        .reply(false)
        .connection_mark(KIND_MASK, member_index.mark(OUTGOING))
        .with(Expr::connection_mark(REG0))
        .with(Expr::set_mark(REG0));
    let back = Rule::default()
        .reply(true)
        .connection_mark(KIND_MASK, member_index.mark(INCOMING))
        .with(Expr::connection_mark(REG0))
        .with(Expr::mask(REG0, &INCOMING_TO_OUTGOING.to_ne_bytes()))
        .with(Expr::set_mark(REG0));
    vec![onwards, back]
}

/// The offsets of the ports in a UDP header.
const SOURCE_PORT: u32 = 0;
const DESTINATION_PORT: u32 = 2;

/// Matches packets from our links. Users name their bridges, so those are recognised by their link
/// group.
fn from_our_links(names: &LinkNames) -> [Rule; 2] {
    [Rule::default().input_starts(&names.prefix, true), Rule::default().input_group(names.group)]
}

/// A rule that protects the daemons' UDP ports at the addresses of nodes.
fn guarded(family: Family, from: Rule) -> Rule {
    let second = match family {
        Family::V4 => REG1,
        Family::V6 => REG4,
    };
    from.protocol(UDP)
        .family(family)
        .address(family, Side::Destination, REG0)
        .with(Expr::transport_header(DESTINATION_PORT, 2, second))
        .with(Expr::lookup(&format!("guarded{}", family.suffix()), REG0, None))
        .count("daemon_port")
        .ends(PacketVerdict::Drop)
}

fn add_forward(input: &PlanInput<'_>, names: &LinkNames, chains: &mut Chains) {
    let set = |name: &str, family: Family| format!("{name}{}", family.suffix());
    let mut rules = vec![
        Rule::default().output_starts(&names.prefix, true).clamp_segment(),
        // Clamps the MSS that containers announce, so that an external server sends no packets
        // larger than the MTU of the host's link. The server may never receive the ICMP error that
        // reports that MTU.
        Rule::default().input_starts(&names.container_prefix, true).clamp_segment(),
        Rule::default().established().ends(PacketVerdict::Accept),
    ];
    rules.extend(entrances::from_other_nodes(names));
    // A sibling may not know the networks of this node's containers, so direct traffic to them is
    // filtered here too.
    let sibling = || from_sibling(input, names);
    rules.push(sibling().output_starts(&names.container_prefix, false).ends(PacketVerdict::Accept));
    rules.push(sibling().destination_was_changed().ends(PacketVerdict::Accept));
    for family in Family::BOTH {
        rules.extend(from_our_links(names).map(|from| guarded(family, from)));
        // Only nodes may use mesh addresses, so drop forwarded packets to those addresses unless
        // they arrived through the mesh. This applies to containers in every network.
        let mesh = set("mesh", family);
        let through = Rule::default().input_is_not(&names.mesh);
        let through = through.address_in_set(family, Side::Destination, &mesh);
        rules.push(through.count("mesh_address").ends(PacketVerdict::Drop));
    }
    for family in Family::BOTH {
        let by_network = Rule::default()
            .family(family)
            .address(family, Side::Source, REG0)
            .with(Expr::verdict_of(&set("from", family), REG0));
        rules.push(by_network);
    }
    rules.push(
        Rule::default()
            .connection_mark(PUBLISHED_MASK, input.member_index.mark(OUTGOING))
            .ends(PacketVerdict::Accept),
    );
    for family in Family::BOTH {
        let subnets = set("subnets", family);
        let into = || Rule::default().address_in_set(family, Side::Destination, &subnets);
        // Traffic through a port that this node itself publishes is allowed.
        let published = into().destination_was_changed();
        rules.push(published.ends(PacketVerdict::Accept));
        rules.push(into().count("unpublished").ends(PacketVerdict::Drop));
    }
    let at = (ChainKind::Filter, ChainHook::Forward, 0);
    chains.base("forward", at, rules);
}

/// A rule that drops packets for the UDP ports of this node's daemon, at any address of the
/// machine.
fn own_ports(from: Rule) -> Rule {
    from.protocol(UDP)
        .with(Expr::transport_header(DESTINATION_PORT, 2, REG0))
        .with(Expr::lookup("daemon_ports", REG0, None))
        .count("daemon_port")
        .ends(PacketVerdict::Drop)
}

fn add_input(input: &PlanInput<'_>, names: &LinkNames, chains: &mut Chains) {
    let set = |name: &str, family: Family| format!("{name}{}", family.suffix());
    let containers = || Rule::default().input_starts(&names.container_prefix, true);
    let mut rules = vec![Rule::default().established().ends(PacketVerdict::Accept)];
    for family in Family::BOTH {
        // Accept traffic from other nodes through the mesh, which may be their only path to this
        // node.
        let nodes = Rule::default().input_is(&names.mesh);
        let nodes = nodes.address_in_set(family, Side::Source, &set("mesh", family));
        rules.push(nodes.ends(PacketVerdict::Accept));
    }
    rules.extend(from_our_links(names).map(own_ports));
    for family in Family::BOTH {
        let to_mesh = containers().address_in_set(family, Side::Destination, &set("mesh", family));
        rules.push(to_mesh.count("mesh_address").ends(PacketVerdict::Drop));
    }
    // Drop all remaining packets to the tunnel's port. The port is open on every address of the
    // host, but only nodes may use it.
    let forged = to_udp_port(Rule::default(), input.member_index.tunnel_port());
    rules.push(forged.count("tunnel").ends(PacketVerdict::Drop));
    rules.push(own_ports(from_sibling(input, names)));
    rules.push(from_sibling(input, names).ends(PacketVerdict::Accept));
    for family in Family::BOTH {
        let mesh = set("mesh", family);
        // Containers on other nodes must not reach this host itself.
        let subnets = set("subnets", family);
        let from_containers = Rule::default().input_is(&names.mesh);
        let from_containers = from_containers.address_in_set(family, Side::Source, &subnets);
        rules.push(from_containers.count("mesh_address").ends(PacketVerdict::Drop));
        // Drop packets to a mesh address unless they arrive on the mesh device or on loopback. A
        // sender on any other link is an outsider, even if it is a container on a node that is not
        // in the mesh.
        let around = Rule::default().input_is_not(&names.mesh).input_is_not("lo").address_in_set(
            family,
            Side::Destination,
            &mesh,
        );
        rules.push(around.count("mesh_address").ends(PacketVerdict::Drop));
        let outside = set("outside", family);
        let free = containers().address_in_set(family, Side::Source, &outside);
        rules.push(free.ends(PacketVerdict::Accept));
    }
    rules.push(containers().count("internal").ends(PacketVerdict::Drop));
    let astray = Rule::default().input_is(&names.tunnel);
    rules.push(astray.count("tunnel").ends(PacketVerdict::Drop));
    let at = (ChainKind::Filter, ChainHook::Input, 0);
    chains.base("input", at, rules);
}

/// Adds a network's subnets to the sets, and adds the chain that handles traffic from its
/// addresses.
fn add_network(network: &NetNetwork, names: &LinkNames, sets: &mut Sets, chains: &mut Chains) {
    let chain = format!("net-{}", network.id);
    let subnets =
        std::iter::once(IpNet::V4(network.subnets.ipv4)).chain(network.subnets.ipv6.map(IpNet::V6));
    sets.put_address("gateways", network.subnets.gateway.into(), None);
    let mut rules = Vec::new();
    for subnet in subnets {
        sets.put_net("subnets", subnet, None);
        sets.put_net("from", subnet, Some(Value::Goto(chain.clone())));
        if !network.internal {
            sets.put_net("outside", subnet, None);
        }
        // The members of a network may reach each other, except in the ingress network.
        if !network.ingress {
            let own = Rule::default().address_within(Side::Destination, subnet);
            rules.push(own.ends(PacketVerdict::Accept));
        }
    }
    if network.internal {
        rules.push(Rule::default().count("internal").ends(PacketVerdict::Drop));
    } else {
        rules.extend(beyond_network(names));
    }
    chains.add(&chain, rules);
}

/// The rules for traffic that leaves a network. A container may reach published ports and the
/// outside, through its node.
fn beyond_network(names: &LinkNames) -> Vec<Rule> {
    let mut rules = vec![
        Rule::default()
            .input_starts(&names.container_prefix, false)
            .count("isolation")
            .ends(PacketVerdict::Drop),
    ];
    for family in Family::BOTH {
        let subnets = format!("subnets{}", family.suffix());
        let mesh = format!("mesh{}", family.suffix());
        // Accept connections through published ports. Such a connection was rewritten by NAT, and
        // its original destination is in none of the networks.
        let published = Rule::default()
            .destination_was_changed()
            .family(family)
            .with(Expr::original_destination(family == Family::V4, REG0))
            .with(Expr::absent(&subnets, REG0));
        rules.push(published.ends(PacketVerdict::Accept));
        for (set, reason) in [(subnets, "isolation"), (mesh, "mesh_address")] {
            let other = Rule::default().address_in_set(family, Side::Destination, &set);
            rules.push(other.count(reason).ends(PacketVerdict::Drop));
        }
    }
    rules.push(Rule::default().ends(PacketVerdict::Accept));
    rules
}

/// Returns the UDP ports that a node has reported. Its port for bulk data transfers may change
/// while the node runs.
fn ports_of(node: &NetNode) -> BTreeSet<u16> {
    node.addrs.iter().map(SocketAddr::port).chain(node.daemon_ports.iter().copied()).collect()
}

/// Blocks containers from reaching the daemons' ports, on this machine and on all others.
fn add_daemons(input: &PlanInput<'_>, sets: &mut Sets) {
    let state = input.state;
    let reported = input.own_node().into_iter().flat_map(ports_of);
    let own_ports: BTreeSet<u16> = reported.chain(input.daemon_ports.iter().copied()).collect();
    for port in &own_ports {
        sets.put("daemon_ports", Range::one(port.to_be_bytes().to_vec()), None);
    }
    // At the addresses that nodes report as their own, only this daemon's own port numbers are
    // closed. A worker can report any address, such as a resolver's or a container's, so it must
    // not be able to choose the port as well.
    let of_peers = state.nodes.values().flat_map(|node| &node.machine_addrs);
    let claimed = of_peers.chain(state.daemons.values().flat_map(|daemon| &daemon.machine_addrs));
    let claimed: BTreeSet<IpAddr> = claimed.map(IpAddr::to_canonical).collect();
    let is_containers =
        |ip: &IpAddr| state.networks.values().any(|network| network.subnets.contains(*ip));
    let usual = claimed.into_iter().filter(|ip| !is_containers(ip)).flat_map(|ip| {
        own_ports.range(GUARDED_PORT_MIN..).map(move |port| SocketAddr::new(ip, *port))
    });
    let known = state.daemons.values().flat_map(|daemon| daemon.sockets.iter().copied());
    for socket in usual.chain(known) {
        let address = socket.ip().to_canonical();
        let [high, low] = socket.port().to_be_bytes();
        let key = [octets(address), vec![high, low, 0, 0]].concat();
        sets.put(&format!("guarded{}", Family::of(address).suffix()), Range::one(key), None);
    }
}

fn add_nodes(input: &PlanInput<'_>, sets: &mut Sets) {
    for node in input.state.nodes.values() {
        sets.put_address("mesh", IpAddr::V4(node.mesh.ipv4), None);
        sets.put_address("mesh", IpAddr::V6(node.mesh.ipv6), None);
    }
    for node in input.others() {
        let number = marks::number(&node.mesh);
        let value =
            Value::Data((input.member_index.mark(INCOMING) | number).to_ne_bytes().to_vec());
        let mac = tunnel_mac(&node.mesh).to_vec();
        sets.put("tunnel_ends", Range::one(mac.clone()), Some(value));
        let zone = Value::Data(marks::zone(&node.mesh).to_ne_bytes().to_vec());
        sets.put("tunnel_zones", Range::one(mac), Some(zone));
        for address in &node.machine_addrs {
            let address = address.to_canonical();
            let mark = (input.member_index.mark(OUTGOING) | number).to_ne_bytes();
            let key = [octets(address), mark.to_vec()].concat();
            let set = format!("returning{}", Family::of(address).suffix());
            sets.put(&set, Range::one(key), None);
        }
    }
}
