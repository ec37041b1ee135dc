//! Computes the addresses that the managed host names should resolve to.

use shoal_model::NodeId;
use shoal_model::ingress::dns_name::{RecordSettings, Target};
use shoal_model::ingress::dns_record::{Record, RecordData};
use shoal_model::ingress::floating_ip::FloatingAddress;
use shoal_model::ingress::{Entrance, IngressNodeState};
use shoal_store::State;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The settings of the records, if they are enabled.
pub fn settings(state: &State) -> Option<&RecordSettings> {
    Some(&state.ingress_nodes()?.settings.records).filter(|settings| settings.is_enabled)
}

/// The records that each name should have now.
pub fn target(state: &State) -> Target {
    let Some(ingress_nodes) = state.ingress_nodes() else { return Target::default() };
    let is_named = |address| state.dns_names().any(|name| name.published.contains(&address));
    target_of(ingress_nodes, is_named)
}

/// Returns the desired records. A floating IP moves faster than records expire, so it replaces the
/// nodes' addresses of the same family. `is_named` says whether an address is already in the
/// records.
fn target_of(ingress_nodes: &Entrance, is_named: impl Fn(IpAddr) -> bool) -> Target {
    let mut target = target_of_nodes(ingress_nodes);
    let floating = ingress_nodes.floating.iter().filter(|(address, floating)| {
        ingress_nodes.settings.records.uses_floating
            && !is_behind_nat(ingress_nodes, **address)
            && is_reliable(ingress_nodes, floating)
            && (floating.is_settled || is_named(**address))
    });
    let floating = Vec::from_iter(floating.map(|(address, _)| *address));
    for address in &floating {
        target.addresses.retain(|other| other.is_ipv4() != address.is_ipv4());
        target.keeps_ipv4 &= !address.is_ipv4();
    }
    target.addresses.extend(floating);
    target
}

/// Whether the floating IP should be in the records. It stays there while it is moving to another
/// node, but if it is stuck, the nodes' own addresses replace it.
fn is_reliable(ingress_nodes: &Entrance, floating: &FloatingAddress) -> bool {
    let holder = floating.holder.and_then(|id| ingress_nodes.members.get(&id));
    let has_failed = holder.is_some_and(|member| member.standing == IngressNodeState::Failed);
    let is_stuck = floating.problem.is_some() && (has_failed || !floating.is_settled);
    !floating.is_removed && !is_stuck
}

/// Whether the address is private although clients are known to connect to a public one.
fn is_behind_nat(ingress_nodes: &Entrance, address: IpAddr) -> bool {
    let is_private = |address: &IpAddr| match address {
        IpAddr::V4(address) => address.is_private(),
        IpAddr::V6(address) => address.is_unique_local(),
    };
    is_private(&address) && !ingress_nodes.addresses.values().flatten().all(is_private)
}

/// For each address family, selects the healthiest nodes that have such an address. If no such node
/// is left, the two families are treated differently. `A` records stay, because many clients have
/// only IPv4, and would cache a missing record long after its node is back. A dead `AAAA` record is
/// removed, because it would delay clients that could have used IPv4.
fn target_of_nodes(ingress_nodes: &Entrance) -> Target {
    let ipv4_of = |id: NodeId| ingress_nodes.addresses_of(id).find(IpAddr::is_ipv4);
    let ipv6_of = |id: NodeId| ingress_nodes.addresses_of(id).find(IpAddr::is_ipv6);
    let stays = |id: NodeId| {
        ingress_nodes
            .members
            .get(&id)
            .is_some_and(|member| member.standing < IngressNodeState::Leaving)
    };
    let ipv4_nodes = ingress_nodes.in_service_among(|id| ipv4_of(id).is_some());
    let ipv4_stays = ipv4_nodes.iter().any(|id| stays(*id));
    let ipv6_nodes =
        ingress_nodes.in_service_among(|id| ipv6_of(id).is_some() && (stays(id) || !ipv4_stays));
    let has_ipv4 = ingress_nodes.members.keys().any(|id| ipv4_of(*id).is_some());
    let keeps_ipv4 = has_ipv4 && ipv4_nodes.is_empty();
    let ipv4 = ipv4_nodes.into_iter().filter_map(ipv4_of);
    let ipv6 = ipv6_nodes.into_iter().filter_map(ipv6_of);
    Target {
        addresses: ipv4.chain(ipv6).collect(),
        keeps_ipv4,
        ttl: ingress_nodes.settings.records.ttl,
    }
}

/// All addresses at which clients may reach this cluster, in service or not.
pub fn own_addresses(state: &State) -> BTreeSet<IpAddr> {
    let Some(ingress_nodes) = state.ingress_nodes() else { return BTreeSet::new() };
    ingress_nodes
        .addresses
        .values()
        .flatten()
        .chain(ingress_nodes.floating.keys())
        .copied()
        .collect()
}

/// Whether the records of a wildcard send clients to this cluster and nowhere else.
pub fn leads_here(state: &State, wildcard: &str, records: &[Record]) -> bool {
    let own = own_addresses(state);
    let claimed = state.dns_name_by_name(wildcard).map(|stored| &stored.claimed);
    records.iter().all(|record| match &record.data {
        RecordData::Address(address) => {
            own.contains(address) || claimed.is_some_and(|claimed| claimed.contains(address))
        }
        RecordData::Alias(end) => state
            .dns_name_by_name(end)
            .is_some_and(|end| !end.published.is_empty() && end.obstacle.is_none()),
        RecordData::Text(_) => true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use IngressNodeState::{Drained, Failed, Leaving, Serving};
    use shoal_model::Timestamp;
    use shoal_model::ingress::Member;
    use shoal_model::ingress::floating_ip::{FloatingProblem, Mover};

    fn check(nodes: &[(IngressNodeState, &str)], expected: &str) {
        assert_eq!(shown(&ingress_of(nodes), false), expected, "{nodes:?}");
    }

    /// Builds an ingress from the status and the addresses of each node.
    fn ingress_of(nodes: &[(IngressNodeState, &str)]) -> Entrance {
        let mut ingress_nodes = Entrance::default();
        for (number, (standing, addresses)) in (1..).zip(nodes) {
            let id = NodeId::from_bits(number);
            let member = Member {
                standing: *standing,
                since: Timestamp(0),
                fault: None,
                steady_at: Timestamp(0),
                failures: 0,
                failed_at: Timestamp(0),
                is_balanced: false,
            };
            ingress_nodes.members.insert(id, member);
            let addresses = addresses.split_whitespace().map(|text| text.parse().unwrap());
            ingress_nodes.addresses.insert(id, addresses.collect());
        }
        ingress_nodes
    }

    /// Formats the target as text, in which `kept` stands for [`Target::keeps_ipv4`].
    fn shown(ingress_nodes: &Entrance, is_named: bool) -> String {
        let target = target_of(ingress_nodes, |_| is_named);
        let mut words = Vec::from_iter(target.keeps_ipv4.then(|| "kept".to_owned()));
        words.extend(target.addresses.iter().map(IpAddr::to_string));
        words.join(" ")
    }

    #[test]
    fn a_floating_address_replaces_its_family_while_it_works() {
        let with = |address: &str, is_settled, problem| {
            let mut ingress_nodes = ingress_of(&[(Serving, "1.0.0.1 1::1")]);
            let new = FloatingAddress::new(Mover::Link { interface: None });
            let floating = FloatingAddress { is_settled, problem, ..new };
            ingress_nodes.floating.insert(address.parse().unwrap(), floating);
            ingress_nodes
        };
        assert_eq!(shown(&with("1.0.0.9", true, None), false), "1.0.0.9 1::1");
        assert_eq!(shown(&with("1.0.0.9", false, None), true), "1.0.0.9 1::1", "it moves");
        assert_eq!(shown(&with("1.0.0.9", false, None), false), "1.0.0.1 1::1", "it is new");
        let stuck = with("1.0.0.9", false, Some(FloatingProblem::NoNode));
        assert_eq!(shown(&stuck, true), "1.0.0.1 1::1");
        assert_eq!(shown(&with("10.0.0.9", true, None), true), "1.0.0.1 1::1");
    }

    #[test]
    fn only_confirmed_addresses_of_the_fittest_nodes_are_named() {
        check(&[(Serving, "1.0.0.1 1::1"), (Serving, "1.0.0.2")], "1.0.0.1 1.0.0.2 1::1");
        check(&[(Serving, "1.0.0.1 1::1"), (Failed, "1.0.0.2 1::2")], "1.0.0.1 1::1");
        check(&[(Serving, ""), (Drained, "1.0.0.2")], "1.0.0.2");
        check(&[(Leaving, "1.0.0.1 1::1")], "1.0.0.1 1::1");
        check(&[(Serving, ""), (Failed, "1.0.0.2")], "kept");
    }

    #[test]
    fn the_last_ipv4_address_stays_and_the_last_ipv6_address_goes() {
        check(&[(Serving, "1::1"), (Failed, "1.0.0.2")], "kept 1::1");
        check(&[(Serving, "1::1"), (Leaving, "1.0.0.2")], "1.0.0.2 1::1");
        check(&[(Serving, "1.0.0.1"), (Failed, "1.0.0.2 1::2")], "1.0.0.1");
        check(&[(Serving, "1.0.0.1"), (Leaving, "1.0.0.2 1::2")], "1.0.0.1");
        check(&[(Serving, "1.0.0.1"), (Drained, "1.0.0.2 1::2")], "1.0.0.1 1::2");
    }
}
