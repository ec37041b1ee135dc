//! NAT and isolation of local networks. Pure functions that compute one family's nftables table
//! from the bridges and containers.
//!
//! The rules change only when bridges change. Published ports are elements of maps, so publishing a
//! port needs only one small netlink message.

use super::metadata;
use super::plan::{BridgeSpec, BridgeSubnet, ContainerRules, GatewayMode, HostPolicy};
use crate::nft::keys::{
    Chains, PORT, PROTOCOL, Sets, behind_address, joined, load_socket, octets, socket_key,
    socket_type,
};
use crate::nft::{
    ChainHook, ChainKind, Expr, Family, Meta, Model, Nat, PacketVerdict, REG0, REG1, Range, Rule,
    SetDefinition, SetValue, Side, Value,
};
use ipnet::IpNet;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The name of the map of ports published on every address: protocol . port → address . port.
const PORTS_ANY: &str = "ports";
/// The name of the map of ports published on one address: address . protocol . port → address .
/// port.
const PORTS_ADDRESS: &str = "ports_on_address";
/// The name of the set of published ports at the containers' own addresses: address . protocol .
/// port.
const OPEN: &str = "open";
/// The name of the set of connections that `--link` allows: server's address . protocol . port .
/// client's address.
const LINKS: &str = "links";
const LOOPBACK: IpNet = IpNet::new_assert(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 0)), 8);
const LINK_LOCAL: IpNet =
    IpNet::new_assert(IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0)), 10);

pub(super) fn define_links(sets: &mut Sets) {
    sets.define(LINKS, SetDefinition::of(joined(socket_type(Family::V4), Family::V4.key())));
}

pub(super) fn add_links(sets: &mut Sets, rules: &ContainerRules) {
    for (client, transport, server) in &rules.links {
        let key = [&socket_key(transport.number(), *server)[..], &client.octets()].concat();
        sets.put(LINKS, Range::one(key), None);
    }
}

/// Matches IPv4 packets between the ends of a `--link`.
pub(super) fn linked(rule: Rule, server: Side, client: Side) -> Rule {
    load_socket(rule, Family::V4, server)
        .address(Family::V4, client, REG0 + 3)
        .with(Expr::lookup(LINKS, REG0, None))
}

/// Returns a model that defines the table's sets, without any elements.
pub(super) fn sets(family: Family) -> Model {
    let (kind, bytes) = joined(family.key(), PORT);
    let target = SetValue::Data(kind, bytes);
    let mut sets = Sets(BTreeMap::new());
    sets.define(PORTS_ANY, SetDefinition::of(joined(PROTOCOL, PORT)).to(target));
    sets.define(PORTS_ADDRESS, SetDefinition::of(socket_type(family)).to(target));
    sets.define(OPEN, SetDefinition::of(socket_type(family)));
    metadata::define_set(&mut sets, family);
    if family == Family::V4 {
        define_links(&mut sets);
    }
    Model { sets: sets.0, ..Model::default() }
}

pub(super) fn add(model: &mut Model, family: Family, rules: &ContainerRules) {
    let mut sets = Sets(std::mem::take(&mut model.sets));
    for port in rules.ports.iter().filter(|port| Family::of(port.host.ip()) == family) {
        let mut key = socket_key(port.transport.number(), port.host);
        let (set, key) = if port.host.ip().is_unspecified() {
            (PORTS_ANY, key.split_off(family.address_bytes() as usize))
        } else {
            (PORTS_ADDRESS, key)
        };
        let target =
            [&octets(port.target.ip())[..], &port.target.port().to_be_bytes(), &[0, 0]].concat();
        sets.put(set, Range::one(key), Some(Value::Data(target)));
    }
    for (transport, at) in rules.open.iter().filter(|(_, at)| Family::of(at.ip()) == family) {
        sets.put(OPEN, Range::one(socket_key(transport.number(), *at)), None);
    }
    if family == Family::V4 {
        add_links(&mut sets, rules);
    }
    model.sets = sets.0;
}

/// Returns the table for these bridges, before any container is added.
pub(super) fn table(family: Family, policy: &HostPolicy, bridges: &[BridgeSpec]) -> Model {
    let filtered =
        !if family == Family::V4 { policy.unfiltered_ipv4 } else { policy.unfiltered_ipv6 };
    let mut guard = vec![];
    let mut input = vec![];
    let mut hide = vec![];
    let mut entering = vec![];
    let mut forward: Vec<_> = bridges.iter().flat_map(clamping_rules).collect();
    forward.push(Rule::default().established().ends(PacketVerdict::Accept));
    for bridge in bridges {
        let from = || Rule::default().input_is(&bridge.name);
        let subnets: Vec<_> =
            bridge.subnets.iter().filter(|subnet| Family::of_net(&subnet.net) == family).collect();
        let mode = subnets.first().map(|subnet| subnet.mode);
        if family == Family::V4 {
            // `route_localnet` is on for the bridge, so these rules must protect the host's
            // loopback services.
            guard.extend(
                [Side::Destination, Side::Source]
                    .map(|side| from().within(side, LOOPBACK).ends(PacketVerdict::Drop)),
            );
            // Masquerade packets from the host's 127.0.0.1, because a container could not send a
            // reply to that address.
            hide.push(
                Rule::default().output_is(&bridge.name).within(Side::Source, LOOPBACK).masquerade(),
            );
        }
        if mode == Some(GatewayMode::Isolated) {
            input.push(from().ends(PacketVerdict::Drop));
        }
        if bridge.internal {
            forward.push(from().output_is_not(&bridge.name).ends(PacketVerdict::Drop));
        }
        if bridge.apart {
            forward.extend(detour_rules(family, bridge));
        }
        if let Some(mode) = mode.filter(|_| filtered) {
            entering.extend(entering_rules(family, policy, bridge, mode));
        }
        hide.extend(subnets.iter().flat_map(|subnet| hiding_rules(bridge, subnet, filtered)));
    }
    // The rules for traffic that enters a bridge come after the drops of all internal networks, so
    // that an accept for one bridge can't open another.
    forward.extend(entering);
    let mut chains = Chains(BTreeMap::new());
    chains.base("guard", (ChainKind::Filter, ChainHook::Prerouting, -300), guard);
    metadata::add_chain(&mut chains, family);
    for (name, hook) in [("publish", ChainHook::Prerouting), ("publish_local", ChainHook::Output)] {
        let mut rules = publishing_rules(family, hook);
        if family == Family::V4 && hook == ChainHook::Prerouting {
            rules.extend(bridges.iter().filter_map(fallback_rule));
        }
        chains.base(name, (ChainKind::Nat, hook, -100), rules);
    }
    if !input.is_empty() {
        chains.base("input", (ChainKind::Filter, ChainHook::Input, 0), input);
    }
    chains.base("forward", (ChainKind::Filter, ChainHook::Forward, 0), forward);
    chains.base("hide", (ChainKind::Nat, ChainHook::Postrouting, 100), hide);
    Model { chains: chains.0, ..sets(family) }
}

/// Rules that clamp the TCP MSS of the bridge's traffic. The host's link may have a smaller MTU
/// than the bridge, and the far end of a connection may never get the ICMP message that says so.
fn clamping_rules(bridge: &BridgeSpec) -> [Rule; 2] {
    [Rule::default().input_is(&bridge.name), Rule::default().output_is(&bridge.name)]
        .map(Rule::clamp_segment)
}

/// A rule that resets unroutable IPv4 connections, so that clients fall back to IPv6 at once. A
/// dual-stack container tries IPv4 first, even if its host has only IPv6.
fn fallback_rule(bridge: &BridgeSpec) -> Option<Rule> {
    let has_ipv6 = bridge.subnets.iter().any(|subnet| subnet.net.addr().is_ipv6());
    let is_routed = !bridge.internal && bridge.subnets.iter().all(|it| it.address.is_some());
    (has_ipv6 && is_routed).then(|| Rule::default().input_is(&bridge.name).resets_unroutable())
}

fn publishing_rules(family: Family, hook: ChainHook) -> Vec<Rule> {
    let spare = |side, net| Rule::default().within(side, net).ends(PacketVerdict::Accept);
    let mut rules = match family {
        // Don't translate incoming packets for 127.0.0.1. Another machine can send such packets,
        // and the kernel drops them only if their destination is unchanged.
        Family::V4 if hook == ChainHook::Prerouting => vec![spare(Side::Destination, LOOPBACK)],
        Family::V4 => Vec::new(),
        // Packets to `::1` or from a link-local address can't be routed to a container, so they are
        // not translated. netd's proxy serves them.
        Family::V6 => vec![
            spare(Side::Destination, IpAddr::V6(Ipv6Addr::LOCALHOST).into()),
            spare(Side::Source, LINK_LOCAL),
        ],
    };
    let local = || Rule::default().destination_is_local();
    let on_any =
        local().with(Expr::meta(Meta::L4Proto, REG0)).with(Expr::transport_header(2, 2, REG1));
    for (rule, set) in
        [(load_socket(local(), family, Side::Destination), PORTS_ADDRESS), (on_any, PORTS_ANY)]
    {
        let translate = Expr::nat(Nat::Destination, family, REG0, Some(behind_address(family)));
        rules.push(rule.with(Expr::lookup(set, REG0, Some(REG0))).with(translate));
    }
    rules
}

/// Rules that prevent the isolated containers on a bridge from reaching each other by routing
/// through the host.
fn detour_rules(family: Family, bridge: &BridgeSpec) -> Vec<Rule> {
    let back = || Rule::default().input_is(&bridge.name).output_is(&bridge.name);
    let mut rules = vec![back().destination_was_changed().ends(PacketVerdict::Accept)];
    if family == Family::V4 {
        // With br_netfilter, frames that stay on the bridge pass these rules too, so the traffic of
        // a `--link` must be accepted here.
        rules.push(linked(back(), Side::Destination, Side::Source).ends(PacketVerdict::Accept));
    }
    rules.push(back().ends(PacketVerdict::Drop));
    rules
}

/// The rules for traffic that enters a bridge from outside, including from other bridges.
fn entering_rules(
    family: Family,
    policy: &HostPolicy,
    bridge: &BridgeSpec,
    mode: GatewayMode,
) -> Vec<Rule> {
    let entering = || Rule::default().output_is(&bridge.name).input_is_not(&bridge.name);
    if bridge.internal {
        return vec![entering().ends(PacketVerdict::Drop)];
    }
    if mode == GatewayMode::Unprotected {
        return Vec::new();
    }
    let open =
        |rule| load_socket(rule, family, Side::Destination).with(Expr::lookup(OPEN, REG0, None));
    let mut allowed: Vec<_> =
        bridge.trusted.iter().map(|link| open(entering().input_is(link))).collect();
    if mode == GatewayMode::Routed || policy.direct_routing {
        allowed.push(open(entering()));
    }
    if mode == GatewayMode::Routed {
        let icmp = if family == Family::V4 { 1 } else { 58 };
        allowed.push(entering().protocol(icmp));
    }
    if let Some((mark, mask)) = policy.accept_mark {
        let masked = entering()
            .with(Expr::meta(Meta::Mark, REG0))
            .with(Expr::mask(REG0, &mask.to_ne_bytes()));
        allowed.push(masked.with(Expr::equals(REG0, &mark.to_ne_bytes())));
    }
    allowed.push(entering().destination_was_changed());
    let unpublished = entering().ends(PacketVerdict::Drop);
    allowed.into_iter().map(|rule| rule.ends(PacketVerdict::Accept)).chain([unpublished]).collect()
}

fn hiding_rules(bridge: &BridgeSpec, subnet: &BridgeSubnet, filtered: bool) -> Vec<Rule> {
    let own = || Rule::default().within(Side::Source, subnet.net);
    // A container's connection to a neighbour's published port is masqueraded, so that the answers
    // go through the host as well.
    let mut rules = vec![own().output_is(&bridge.name).destination_was_changed().masquerade()];
    if filtered
        && bridge.masquerade
        && !bridge.internal
        && subnet.mode != GatewayMode::Routed
        && !LINK_LOCAL.contains(&subnet.net)
    {
        let leaving = own().output_is_not(&bridge.name);
        rules.push(match subnet.source {
            Some(source) => leaving.with(Expr::load(REG0, &octets(source))).with(Expr::nat(
                Nat::Source,
                Family::of(source),
                REG0,
                None,
            )),
            None => leaving.masquerade(),
        });
    }
    rules
}
