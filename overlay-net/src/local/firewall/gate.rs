//! The gate: our nftables table that accepts or drops a connection to a published port exactly as
//! the input chains of the host's firewall would. Pure.
//!
//! The gate does not depend on which ports are published, so a newly published port is never left
//! unprotected.

use super::decisions::Decisions;
use super::flows::{Field, Flows, Ranges};
use super::packet::{Link, Packet};
use super::report::Firewall;
use super::tables::{BaseChain, Hook, Table};
use crate::Transport;
use crate::nft::keys::Chains;
use crate::nft::{
    ChainHook, ChainKind, ChainModel, Element, Expr, Family, Meta, PacketVerdict, REG0, Rule,
    SetDefinition, Side,
};
use crate::plan::{GROUP_BITS, GROUP_MASK};
use std::collections::BTreeMap;

/// The chains of the gate, grouped by the input chain that they mirror and keyed by a name for that
/// input chain. There is an entry for each address family in which an input chain drops some
/// traffic.
pub(super) type Gate = BTreeMap<String, BTreeMap<String, ChainModel>>;

/// One of this daemon's interfaces, or all of its interfaces with a common name prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum OwnLink {
    Named(String),
    Prefix(String),
}

impl OwnLink {
    /// Returns the interface name or pattern in the syntax of `iptables` and firewalld.
    pub(super) fn pattern(&self) -> String {
        match self {
            Self::Named(name) => name.clone(),
            Self::Prefix(prefix) => format!("{prefix}+"),
        }
    }

    /// A rule that matches packets that come in by this interface.
    pub(super) fn entering(&self) -> Rule {
        Rule::default().input_starts(&self.start(), true)
    }

    /// A rule that matches packets that leave by this interface.
    pub(super) fn leaving(&self) -> Rule {
        Rule::default().output_starts(&self.start(), true)
    }

    fn start(&self) -> String {
        match self {
            Self::Named(name) => format!("{name}\0"),
            Self::Prefix(prefix) => prefix.clone(),
        }
    }
}

pub(super) fn plan(firewall: &Firewall, own: &[OwnLink]) -> Gate {
    let mut links = firewall.links();
    links.retain(|name, _| !own.iter().any(|link| format!("{name}\0").starts_with(&link.start())));
    let mut gate = Gate::new();
    for (table, base) in firewall.chains(Hook::Input) {
        for family in Family::BOTH.into_iter().filter(|family| table.sees(*family)) {
            let name = format!(
                "ipv{}_{}_{:.64}_{:.64}",
                family.suffix(),
                table.family_word(),
                table.name,
                base.name
            );
            let mut name = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
            while gate.contains_key(&name) {
                name.push('_');
            }
            let mut chains = Chains(BTreeMap::new());
            let others = verdicts(table, base, family, &Link::default());
            let mut by_link = Vec::new();
            for link in links.values() {
                let rules = verdicts(table, base, family, link);
                if rules != others {
                    let chain = format!("{name}-{}", link.index);
                    by_link.push(Rule::default().input_is(&link.name).goes_to(&chain));
                    chains.add(&chain, rules);
                }
            }
            if !by_link.is_empty() || !others.is_empty() {
                let ports = format!("{name}-ports");
                chains.add(&ports, [by_link, others].concat());
                let at = (ChainKind::Filter, ChainHook::Forward, 0);
                chains.base(&name, at, entrance(family, own, &ports));
                gate.insert(name, chains.0);
            }
        }
    }
    gate
}

/// Returns rules that jump to the chain `ports` for new external connections that NAT has directed
/// to one of our interfaces.
fn entrance(family: Family, own: &[OwnLink], ports: &str) -> Vec<Rule> {
    let of_member_beside = Rule::default()
        .with(Expr::meta(Meta::InputGroup, REG0))
        .with(Expr::mask(REG0, &GROUP_MASK.to_ne_bytes()))
        .with(Expr::equals(REG0, &GROUP_BITS.to_ne_bytes()));
    let inside = [Rule::default().established(), of_member_beside];
    let inside = inside.into_iter().chain(own.iter().map(OwnLink::entering));
    let published = own.iter().map(|link| link.leaving().family(family).destination_was_changed());
    let published = published.map(|rule| rule.goes_to(ports));
    inside.map(|rule| rule.ends(PacketVerdict::Accept)).chain(published).collect()
}

/// Returns rules that accept or drop connections arriving on `link` as the input chain `base`
/// would. Returns no rules if that chain accepts all such connections.
fn verdicts(table: &Table, base: &BaseChain, family: Family, link: &Link) -> Vec<Rule> {
    let mut rules = Vec::new();
    let all = [Transport::Tcp, Transport::Udp, Transport::Sctp].map(|transport| {
        let packet = Packet { input: link.clone(), ..Packet::new(family, transport) };
        (transport, Decisions::of(table, base, &packet))
    });
    for (transport, decisions) in all.iter().filter(|(_, it)| !it.accepts_all()) {
        for (flows, accepted) in &decisions.verdicts {
            let verdict = if *accepted { PacketVerdict::Accept } else { PacketVerdict::Drop };
            let matches = matching(family, *transport, flows).into_iter();
            rules.extend(matches.map(|rule| rule.ends(verdict)));
        }
    }
    rules
}

/// Returns rules that together match `flows`. NAT has already changed the destination at this
/// point, so the rules read the original destination from conntrack.
fn matching(family: Family, transport: Transport, flows: &Flows) -> Vec<Rule> {
    let [sources, destinations, ports] = Field::ALL.map(|field| flows.get(field));
    let mut rule = Rule::default().family(family).protocol(transport.number());
    if !sources.is_any() {
        rule = rule.address(family, Side::Source, REG0).with(within(family, sources));
    }
    if !destinations.is_any() {
        let original = Expr::original_destination(family == Family::V4, REG0);
        rule = rule.with(original).with(within(family, destinations));
    }
    if ports.is_any() {
        return vec![rule];
    }
    // Each range has its own rule, because `nft` 1.0.6 lists a set of original ports in a form that
    // it can't load.
    let to_ports = ports.spans().iter().map(|(first, last)| {
        let [first, last] = [first, last].map(|number| leading_bytes(*number, 2));
        let rule = rule.clone().with(Expr::original_port(REG0));
        if first == last {
            rule.with(Expr::equals(REG0, &first))
        } else {
            rule.with(Expr::at_least(REG0, &first)).with(Expr::at_most(REG0, &last))
        }
    });
    to_ports.collect()
}

/// Matches if the address in the first register is in `ranges`.
fn within(family: Family, ranges: &Ranges) -> Expr {
    let address = |number| leading_bytes(number, family.address_bytes() as usize);
    let elements = ranges.spans().iter().map(|(first, last)| Element {
        key: address(*first),
        end: last.checked_add(1).map(address),
        value: None,
    });
    Expr::lookup_in(SetDefinition::of(family.key()).ranges(), elements.collect(), REG0, None)
}

fn leading_bytes(number: u128, count: usize) -> Vec<u8> {
    number.to_be_bytes()[..count].to_vec()
}
