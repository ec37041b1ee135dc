//! The nftables table that filters frames on local bridges. It drops spoofed frames, and isolates
//! containers from each other where configured.
//!
//! The host's end of each link carries the container's IPv4 address as its link group. The rules
//! compare frames with that group, so they don't change when ordinary containers come and go. A
//! link with other addresses has its own chain.

use super::plan::{ContainerRules, Sender};
use super::ruleset::{add_links, define_links, linked};
use crate::InstanceTag;
use crate::nft::keys::{Chains, Sets, joined, octets};
use crate::nft::{
    ChainHook, ChainKind, ChainModel, Expr, Family, Meta, Model, PacketVerdict, REG0, REG1, REG4,
    Range, Rule, SetDefinition, SetValue, Side, interface,
};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

// nftables can't compare two registers, but it can look up a pair of values in a set. These sets
// contain the matching pairs of link group and address, one hexadecimal digit at a time.
const OWN_IP: &str = "own_ip";
const OWN_MAC: &str = "own_mac";
/// The name of the map from a link name and a hardware address to that link's own chain.
const SENDERS: &str = "senders";
// These exact types are required, or `nft` could not reload a ruleset that it has saved.
const GROUP: (u32, u32) = (35, 4);
const MAC: (u32, u32) = (9, 6);
const LINK_NAME: (u32, u32) = (41, 16);
/// The chain's priority, which makes it run before `br_netfilter`.
const PRIORITY: i32 = -300;
const IPV4: [u8; 2] = [0x08, 0x00];
const ARP: [u8; 2] = [0x08, 0x06];
const IPV6: [u8; 2] = [0x86, 0xdd];
/// The Ethernet types that carry IPv4 addresses (IPv4 and ARP), each with the offset of the
/// sender's address in its header.
const PROTOCOLS: [([u8; 2], u32); 2] = [(IPV4, 12), (ARP, 14)];
const MAC_PREFIX: [u8; 2] = [0x02, 0x42];

/// Returns the link group for a link whose source addresses are checked, which is the container's
/// IPv4 address. If the container has none, the broadcast address is used, because nothing accepts
/// packets from that address.
pub(super) fn link_group(address: Option<IpAddr>) -> u32 {
    match address {
        Some(IpAddr::V4(address)) => u32::from_ne_bytes(address.octets()),
        _ => Ipv4Addr::BROADCAST.to_bits(),
    }
}

/// Returns a model that defines the sets to which containers' elements are added.
pub(super) fn sets() -> Model {
    let mut sets = Sets(BTreeMap::new());
    sets.define(SENDERS, SetDefinition::of(joined(LINK_NAME, MAC)).to(SetValue::Verdict));
    define_links(&mut sets);
    Model { sets: sets.0, ..Model::default() }
}

pub(super) fn add(model: &mut Model, rules: &ContainerRules) {
    let mut sets = Sets(std::mem::take(&mut model.sets));
    for sender in &rules.senders {
        let key = [&interface(&sender.host_link)[..], &sender.mac, &[0; 2]].concat();
        sets.lead_key(SENDERS, key, &sender.host_link);
        model.chains.insert(
            sender.host_link.clone(),
            ChainModel { base: None, rules: sender_rules(sender) },
        );
    }
    add_links(&mut sets, rules);
    model.sets = sets.0;
}

/// Returns the table before any container is added.
pub(super) fn table(tag: &InstanceTag) -> Model {
    let mut sets = Sets(sets().sets);
    sets.define(OWN_IP, SetDefinition::of(joined(GROUP, Family::V4.key())));
    sets.define(OWN_MAC, SetDefinition::of(joined(GROUP, MAC)));
    for digit in (0..=0xf).flat_map(in_each_position) {
        sets.put(OWN_IP, Range::one(digit.repeat(2)), None);
        sets.put(OWN_MAC, Range::one([&digit[..], &MAC_PREFIX, &digit, &[0; 2]].concat()), None);
    }
    let mut chains = Chains(BTreeMap::new());
    chains.base("sources", (ChainKind::Filter, ChainHook::Prerouting, PRIORITY), source_rules(tag));
    chains.base("apart", (ChainKind::Filter, ChainHook::Forward, PRIORITY), apart_rules(tag));
    Model { sets: sets.0, chains: chains.0, ..Model::default() }
}

fn source_rules(tag: &InstanceTag) -> Vec<Rule> {
    let [_, links] = tag.local_prefixes();
    let mut rules = vec![
        Rule::default().input_starts(&links, false).ends(PacketVerdict::Accept),
        // The link of a container that acts as a router has no link group, and may send from any
        // address.
        Rule::default().input_group(0).ends(PacketVerdict::Accept),
    ];
    for (protocol, sender) in PROTOCOLS {
        let rule = in_each_position(0xf).fold(frame(protocol), |rule, mask| {
            let rule = group_digit(rule, mask)
                .with(Expr::source_mac(REG1))
                .with(Expr::mask(REG1, &[&[0xff; 2][..], &mask].concat()))
                .with(Expr::lookup(OWN_MAC, REG0, None));
            group_digit(rule, mask)
                .with(Expr::network_header(sender, 4, REG1))
                .with(Expr::mask(REG1, &mask))
                .with(Expr::lookup(OWN_IP, REG0, None))
        });
        rules.push(rule.ends(PacketVerdict::Accept));
    }
    let sender =
        Rule::default().with(Expr::meta(Meta::InputName, REG0)).with(Expr::source_mac(REG4));
    rules.extend([
        sender.with(Expr::verdict_of(SENDERS, REG0)),
        Rule::default().ends(PacketVerdict::Drop),
    ]);
    rules
}

fn sender_rules(sender: &Sender) -> Vec<Rule> {
    const ROUTER_ADVERTISEMENT: u8 = 134;
    const NEIGHBOUR_ADVERTISEMENT: u8 = 136;
    const REDIRECT: u8 = 137;
    let from = |protocol, offset, address: &[u8]| {
        frame(protocol)
            .with(Expr::network_header(offset, address.len() as u32, REG0))
            .with(Expr::equals(REG0, address))
            .ends(PacketVerdict::Accept)
    };
    let (ipv4, mut ipv6): (Vec<_>, Vec<_>) = sender
        .addresses
        .iter()
        .map(|address| octets(*address))
        .partition(|address| address.len() == 4);
    let mut rules = Vec::new();
    for address in &ipv4 {
        rules.extend(PROTOCOLS.map(|(protocol, offset)| from(protocol, offset, address)));
    }
    if !ipv6.is_empty() {
        // Also allow the link-local address that the kernel derives from the hardware address.
        let [a, b, c, d, e, f] = sender.mac;
        ipv6.push(vec![0xfe, 0x80, 0, 0, 0, 0, 0, 0, a ^ 2, b, c, 0xff, 0xfe, d, e, f]);
        let icmp = |kind| {
            frame(IPV6)
                .protocol(58)
                .with(Expr::transport_header(0, 1, REG0))
                .with(Expr::equals(REG0, &[kind]))
        };
        let for_others = ipv6.iter().fold(icmp(NEIGHBOUR_ADVERTISEMENT), |rule, own| {
            rule.with(Expr::transport_header(8, 16, REG0)).with(Expr::differs(REG0, own))
        });
        rules.extend(
            [icmp(ROUTER_ADVERTISEMENT), icmp(REDIRECT), for_others]
                .map(|rule| rule.ends(PacketVerdict::Drop)),
        );
        rules.extend(ipv6.iter().map(|address| from(IPV6, 8, address)));
    }
    rules.push(Rule::default().ends(PacketVerdict::Drop));
    rules
}

fn apart_rules(tag: &InstanceTag) -> Vec<Rule> {
    let prefix = tag.apart_prefix();
    let allowed = [
        Rule::default().input_starts(&prefix, false),
        Rule::default().output_starts(&prefix, false),
        frame(ARP),
        linked(frame(IPV4), Side::Destination, Side::Source),
        linked(frame(IPV4), Side::Source, Side::Destination),
    ];
    allowed
        .into_iter()
        .map(|rule| rule.ends(PacketVerdict::Accept))
        .chain([Rule::default().ends(PacketVerdict::Drop)])
        .collect()
}

fn frame(protocol: [u8; 2]) -> Rule {
    Rule::default().with(Expr::link_header(12, 2, REG0)).with(Expr::equals(REG0, &protocol))
}

fn group_digit(rule: Rule, mask: [u8; 4]) -> Rule {
    rule.with(Expr::meta(Meta::InputGroup, REG0)).with(Expr::mask(REG0, &mask))
}

fn in_each_position(digit: u32) -> impl Iterator<Item = [u8; 4]> {
    (0..8).map(move |position| (digit << (4 * position)).to_be_bytes())
}
