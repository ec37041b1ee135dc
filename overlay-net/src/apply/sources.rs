//! Source routing inside a container, so that replies leave by the interface that received the
//! request.
//!
//! A client of a published port is in none of the container's networks, so the reply would take the
//! default route. With several networks, or without a default route, that is not the interface that
//! received the request, and the reply would count as spoofed. So each interface has a routing
//! table inside the container, and rules send traffic from the interface's addresses to that table.
//!
//! The rules exempt traffic that the main table routes correctly, whether or not the sender has
//! bound a source address: traffic to an address's own network, and traffic from the default
//! route's interface to the internet. The reason is that the kernel caches a path's MTU on the
//! route for the sender's address. With two routes, some senders would never learn the MTU.

use super::error::ApplyError;
use super::interface::InterfaceSpec;
use super::kernel::{add_route, gone_is_fine};
use crate::local::LocalNetError;
use crate::local::links::{dump, errno, index_of, link_error};
use crate::plan::{MARK_PRIORITY, PROTOCOL, Route, RouteTarget, everywhere};
use ipnet::IpNet;
use rtnetlink::Handle;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::route::RouteProtocol;
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The base for routing table numbers: an interface's table number is this value plus the
/// interface's index.
const TABLES: u32 = 0x5310_0000;
/// The main table.
const MAIN: u32 = 254;

/// A rule that selects a table for traffic from an address, optionally only to one network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Back {
    priority: u32,
    from: IpAddr,
    to: Option<IpNet>,
    table: u32,
}

/// Routes traffic from each address through the interface that has it. Calling this again changes
/// nothing.
pub(super) async fn lead_back(
    inside: &Handle,
    interfaces: &[InterfaceSpec],
) -> Result<(), ApplyError> {
    if let [only] = interfaces
        && only.default_route
    {
        return Ok(());
    }
    let mut tables = Vec::with_capacity(interfaces.len());
    for spec in interfaces {
        let index = index_of(inside, &spec.name)
            .await?
            .ok_or_else(|| LocalNetError::NoLink { name: spec.name.clone() })?;
        let table = TABLES + index;
        for (address, gateway, _) in spec.families() {
            let route = Route {
                destination: everywhere(address),
                target: RouteTarget::Router(gateway, spec.name.clone()),
                table,
                metric: 0,
                mtu: None,
            };
            add_route(inside, &route, Some(index)).await?;
        }
        tables.push(table);
    }
    for rule in rules(interfaces, &tables) {
        match inside.rule().add(rule.message()).execute().await {
            Err(err) if errno(&err) == libc::EEXIST => {}
            added => added.map_err(link_error("add", "a routing rule"))?,
        }
    }
    Ok(())
}

/// Removes the rules of interfaces that are gone. Their tables have already disappeared with them.
pub(super) async fn forget(
    inside: &Handle,
    interfaces: &[InterfaceSpec],
) -> Result<(), ApplyError> {
    let own: BTreeMap<IpAddr, &InterfaceSpec> = interfaces
        .iter()
        .flat_map(|spec| spec.families().map(move |(address, _, _)| (address, spec)))
        .collect();
    let nets: BTreeSet<IpNet> =
        interfaces.iter().flat_map(InterfaceSpec::families).map(|(_, _, net)| net).collect();
    for family in [AddressFamily::Inet, AddressFamily::Inet6] {
        let found = dump(|| inside.rule().dump().match_family(family).execute()).await;
        let found = found.map_err(link_error("list", "routing rules"))?;
        for message in found {
            let Some(rule) = Back::of(&message) else {
                continue;
            };
            let alone = interfaces.len() == 1;
            let stays = own.get(&rule.from).is_some_and(|spec| {
                let now_out = spec.default_route && (alone || rule.to.is_none());
                !now_out && rule.to.is_none_or(|net| nets.contains(&net))
            });
            if !stays {
                let deleted = inside.rule().del(message).execute().await;
                gone_is_fine(deleted, "remove", "a routing rule")?;
            }
        }
    }
    Ok(())
}

fn rules(interfaces: &[InterfaceSpec], tables: &[u32]) -> BTreeSet<Back> {
    let mut rules = BTreeSet::new();
    for (spec, table) in interfaces.iter().zip(tables) {
        for (from, _, own) in spec.families() {
            let mut add = |priority, to, table| {
                rules.insert(Back { priority, from, to, table });
            };
            add(MARK_PRIORITY, Some(own), MAIN);
            if !spec.default_route {
                add(MARK_PRIORITY + 1, None, *table);
                continue;
            }
            let others = interfaces.iter().flat_map(InterfaceSpec::families);
            let others = others.map(|(_, _, net)| net).filter(|net| *net != own);
            for net in others.filter(|net| net.addr().is_ipv4() == from.is_ipv4()) {
                add(MARK_PRIORITY + 1, Some(net), *table);
            }
        }
    }
    rules
}

impl Back {
    fn message(self) -> RuleMessage {
        let mut message = RuleMessage::default();
        (message.header.family, message.header.src_len) = match self.from {
            IpAddr::V4(_) => (AddressFamily::Inet, 32),
            IpAddr::V6(_) => (AddressFamily::Inet6, 128),
        };
        message.header.action = RuleAction::ToTable;
        message.attributes.extend([
            RuleAttribute::Source(self.from),
            RuleAttribute::Table(self.table),
            RuleAttribute::Priority(self.priority),
            RuleAttribute::Protocol(RouteProtocol::Other(PROTOCOL)),
        ]);
        if let Some(net) = self.to {
            message.header.dst_len = net.prefix_len();
            let to = RuleAttribute::Destination(net.network());
            message.attributes.push(to);
        }
        message
    }

    /// Parses a rule. Returns `None` if the rule is not one of ours.
    fn of(message: &RuleMessage) -> Option<Self> {
        let mut priority = None;
        let mut from = None;
        let mut to = None;
        let mut table = None;
        let mut ours = false;
        for attribute in &message.attributes {
            match attribute {
                RuleAttribute::Priority(value) => priority = Some(*value),
                RuleAttribute::Source(address) => from = Some(*address),
                RuleAttribute::Destination(address) => to = Some(*address),
                RuleAttribute::Table(number) => table = Some(*number),
                RuleAttribute::Protocol(RouteProtocol::Other(PROTOCOL)) => ours = true,
                _ => {}
            }
        }
        let to = match to {
            Some(address) => Some(IpNet::new(address, message.header.dst_len).ok()?),
            None => None,
        };
        ours.then_some(Self { priority: priority?, from: from?, to, table: table? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ipnet::Ipv4Net;
    use shoal_model::NetworkId;
    use shoal_model::network::{Endpoint, Subnets};
    use std::net::Ipv4Addr;

    fn interface(number: u8, default_route: bool) -> InterfaceSpec {
        InterfaceSpec {
            host_link: format!("link{number}"),
            name: format!("eth{number}"),
            endpoint: Endpoint {
                network_id: NetworkId::from_bits(number.into()),
                ipv4: Ipv4Addr::new(10, 0, number, 2),
                ipv6: None,
                aliases: Vec::new(),
            },
            subnets: Subnets {
                ipv4: Ipv4Net::new_assert(Ipv4Addr::new(10, 0, number, 0), 24),
                gateway: Ipv4Addr::new(10, 0, number, 1),
                range: Ipv4Net::new_assert(Ipv4Addr::new(10, 0, number, 0), 24),
                ipv6: None,
                gateway_ipv6: None,
            },
            mtu: 1_420,
            default_route,
            ipv6_default_route: false,
        }
    }

    fn said(interfaces: &[InterfaceSpec]) -> Vec<String> {
        let tables: Vec<u32> = (0..).take(interfaces.len()).collect();
        let rules = rules(interfaces, &tables).into_iter();
        rules
            .map(|rule| {
                let to = rule.to.map(|net| format!(" to {net}")).unwrap_or_default();
                let order = rule.priority - MARK_PRIORITY;
                format!("{order}: from {}{to} table {}", rule.from, rule.table)
            })
            .collect()
    }

    #[test]
    fn each_address_leads_back_by_its_own_interface() {
        assert_eq!(
            said(&[interface(1, false), interface(2, true)]),
            [
                "0: from 10.0.1.2 to 10.0.1.0/24 table 254",
                "0: from 10.0.2.2 to 10.0.2.0/24 table 254",
                "1: from 10.0.1.2 table 0",
                "1: from 10.0.2.2 to 10.0.1.0/24 table 1",
            ]
        );
    }

    #[test]
    fn a_rule_is_known_again() {
        let tables = [7, 8];
        for rule in rules(&[interface(1, false), interface(2, true)], &tables) {
            assert_eq!(Back::of(&rule.message()), Some(rule));
        }
    }
}
