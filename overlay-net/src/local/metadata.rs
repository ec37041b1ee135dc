//! The rules that block tasks from reaching a cloud's metadata service. Pure.
//!
//! They are in the host's tables, because a container with `NET_RAW` can bypass any rule in
//! its own namespace.

use super::plan::ContainerRules;
use crate::nft::keys::{Chains, Sets, TCP, octets};
use crate::nft::{
    ChainHook, ChainKind, Element, Expr, Family, Model, REG0, Range, Rule, SetDefinition, Side,
};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The name of the set with the addresses of the containers that may not reach the metadata
/// service.
const CLIENTS: &str = "without_metadata";

/// The addresses at which clouds serve their metadata. The rest of 169.254.0.0/16 stays open,
/// because clouds also serve mirrors and disks there.
const SERVERS: [IpAddr; 10] = [
    // Nearly all clouds.
    IpAddr::V4(Ipv4Addr::new(169, 254, 169, 254)),
    // Scaleway.
    IpAddr::V4(Ipv4Addr::new(169, 254, 42, 42)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42)),
    // Tencent.
    IpAddr::V4(Ipv4Addr::new(169, 254, 0, 23)),
    // Alibaba.
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    // Azure's WireServer.
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    // Amazon.
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    // Google.
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
    // Oracle.
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe)),
    // Akamai.
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1)),
];

pub(super) fn define_set(sets: &mut Sets, family: Family) {
    sets.define(CLIENTS, SetDefinition::of(family.key()));
}

/// Adds the chain that blocks the metadata service. It rejects TCP connections, so that a library
/// that looks for credentials gives up at once. Port 53 is allowed, because some clouds serve DNS
/// at the same address. Replies are allowed, because Azure's load balancer checks published ports
/// from that address.
pub(super) fn add_chain(chains: &mut Chains, family: Family) {
    const DNS_PORT: u16 = 53;
    const DESTINATION_PORT: u32 = 2;
    /// The chain's priority: after connection tracking, and before another program can redirect the
    /// connection.
    const BEFORE_DNAT: i32 = -150;
    let servers = SERVERS.into_iter().filter(|server| Family::of(*server) == family);
    let servers = servers.map(|server| Element { key: octets(server), end: None, value: None });
    let refusal = Rule::default()
        .address(family, Side::Source, REG0)
        .with(Expr::lookup(CLIENTS, REG0, None))
        .address(family, Side::Destination, REG0)
        .with(Expr::lookup_in(SetDefinition::of(family.key()), servers.collect(), REG0, None))
        .reply(false)
        .protocol(TCP)
        .with(Expr::transport_header(DESTINATION_PORT, 2, REG0))
        .with(Expr::differs(REG0, &DNS_PORT.to_be_bytes()))
        .resets();
    chains.base("metadata", (ChainKind::Filter, ChainHook::Prerouting, BEFORE_DNAT), vec![refusal]);
}

/// Blocks a container's access to the metadata service.
pub(super) fn add(model: &mut Model, family: Family, rules: &ContainerRules) {
    let mut sets = Sets(std::mem::take(&mut model.sets));
    for address in rules.without_metadata.iter().filter(|own| Family::of(**own) == family) {
        sets.put(CLIENTS, Range::one(octets(*address)), None);
    }
    model.sets = sets.0;
}
