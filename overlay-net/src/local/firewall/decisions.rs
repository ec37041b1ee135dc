//! Flattens a firewall chain, and all chains that it jumps to, into one list of decisions for new
//! connections. Pure.

use super::expressions::{self, Action, Outcome, Unreadable};
use super::flows::{Condition, Field, Flows, Ranges, port_span, span};
use super::packet::Packet;
use super::tables::{BaseChain, Table};
use crate::nft::Family;
use std::collections::BTreeSet;

/// Limits on the rules that one traversal evaluates, on the decisions that it lists, and on nested
/// jumps (the kernel allows 16). Connections that are still undecided when a limit is reached count
/// as dropped.
const RULES_MAX: usize = 50_000;
const VERDICTS_MAX: usize = 4_096;
const DEPTH_MAX: usize = 32;
const SKIPPED_MAX: usize = 256;

/// A firewall chain, flattened into a list of decisions. The first decision that matches a
/// connection applies. The last decision matches all connections.
#[derive(Debug, Clone, Default)]
pub(super) struct Decisions {
    /// The decisions in order: each is a set of connections, and whether they are accepted.
    pub(super) verdicts: Vec<(Flows, bool)>,
    /// The chains that most connections pass through.
    pub(super) path: Vec<String>,
    /// At most [`SKIPPED_MAX`] rules that could not be read, and might drop a connection.
    skipped: Vec<Skipped>,
    /// At most [`SKIPPED_MAX`] rules that were understood, and that drop the packet. Rules that
    /// drop only later packets of a connection are not reflected in the decisions.
    dropping: Vec<Skipped>,
}

/// A rule that is not reflected in the decisions.
#[derive(Debug, Clone)]
pub(super) struct Skipped {
    pub(super) chain: String,
    /// The rule's place in its chain, from 0.
    pub(super) index: usize,
    /// What could not be read, in words for the user.
    pub(super) expression: String,
    /// The connections that the rule might drop, based on its other expressions.
    connections: Condition,
    /// The ports for which earlier rules have already decided every connection.
    decided_ports: Ranges,
}

impl Skipped {
    /// Whether the rule might drop a connection to this port.
    fn concerns(&self, port: u16) -> bool {
        let port = port_span(port, port);
        let mut parts = self.connections.parts().iter();
        !self.decided_ports.overlaps(port)
            && parts.any(|flows| flows.get(Field::Port).overlaps(port))
    }
}

impl Decisions {
    pub(super) fn of(table: &Table, base: &BaseChain, packet: &Packet) -> Self {
        let policy_accepts = base.policy_accepts;
        let mut walk = Walk {
            table,
            packet,
            base: &base.name,
            policy_accepts,
            rules_left: RULES_MAX,
            found: Self::default(),
        };
        let undecided = walk.chain(&base.name, Condition::constant(true), 0);
        let mut found = walk.found;
        let is_complete = found.verdicts.last().is_some_and(|(flows, _)| *flows == Flows::any());
        if !is_complete {
            found.verdicts.push((Flows::any(), undecided.is_some() && base.policy_accepts));
        }
        // Decisions that directly precede the last one and have the same result are redundant.
        while let [.., (_, before), (_, last)] = found.verdicts[..]
            && before == last
        {
            found.verdicts.remove(found.verdicts.len() - 2);
        }
        found
    }

    /// Returns the rules that might drop packets to the port, but are not reflected in these
    /// decisions. `later` is the result of the same chain for a later packet of the connection. A
    /// rule may be listed twice.
    pub(super) fn skipped_at<'a>(&'a self, port: u16, later: &'a Self) -> Vec<&'a Skipped> {
        let drops_first = |rule: &Skipped| {
            let is_same = |other: &Skipped| other.index == rule.index && other.chain == rule.chain;
            self.dropping.len() == SKIPPED_MAX
                || self.dropping.iter().any(|other| is_same(other) && other.concerns(port))
        };
        let unreadable =
            self.skipped.iter().chain(&later.skipped).filter(|rule| rule.concerns(port));
        let only_later =
            later.dropping.iter().filter(|rule| rule.concerns(port) && !drops_first(rule));
        unreadable.chain(only_later).collect()
    }

    pub(super) fn accepts_all(&self) -> bool {
        self.verdicts.iter().all(|(_, accepted)| *accepted)
    }

    /// Whether connections that match no rule are dropped.
    pub(super) fn drops_by_default(&self) -> bool {
        self.verdicts.last().is_some_and(|(_, accepted)| !accepted)
    }

    /// Whether any client may get through to the port.
    pub(super) fn accepts_some(&self, port: u16) -> bool {
        let span = port_span(port, port);
        let verdicts = self.verdicts.iter();
        let mut verdicts = verdicts.filter(|(flows, _)| flows.get(Field::Port).overlaps(span));
        let deciding = verdicts.find(|(flows, accepted)| {
            *accepted || flows.limited().all(|field| field == Field::Port)
        });
        deciding.is_some_and(|(_, accepted)| *accepted)
    }

    /// Whether a rule restricts this port to specific clients, by accepting only a few or by
    /// dropping all but a few.
    pub(super) fn restricts(&self, port: u16) -> bool {
        let names_clients = |(flows, accepted): &(Flows, bool)| {
            let sources = flows.get(Field::Source);
            let ports = flows.get(Field::Port);
            let is_for_port = !ports.is_most() && ports.overlaps(port_span(port, port));
            is_for_port && !sources.is_any() && sources.is_most() != *accepted
        };
        self.accepts_some(port) && self.verdicts.iter().any(names_clients)
    }

    /// Whether the port is open to any client, or a rule opens just this port to certain clients. A
    /// rule that opens all ports to a few clients says nothing about this one.
    pub(super) fn opens(&self, port: u16) -> bool {
        let deciding = self.verdicts.iter().find(|(flows, accepted)| {
            let [sources, destinations, ports] = Field::ALL.map(|field| flows.get(field));
            let is_general = match accepted {
                true => sources.is_most() || !ports.is_most(),
                false => sources.is_most() && destinations.is_most(),
            };
            is_general && ports.overlaps(port_span(port, port))
        });
        deciding.is_some_and(|(_, accepted)| *accepted)
    }
}

struct Walk<'a> {
    table: &'a Table,
    packet: &'a Packet,
    /// The name of the chain at which the walk begins.
    base: &'a str,
    policy_accepts: bool,
    rules_left: usize,
    found: Decisions,
}

impl Walk<'_> {
    /// Appends a chain's decisions for the connections in `live`. Returns `None` if a limit was
    /// reached.
    ///
    /// Connections that already have a decision may stay in `live`, since only their first decision
    /// applies. Connections that leave the chain without a decision must be removed from it.
    fn chain(&mut self, name: &str, mut live: Condition, depth: usize) -> Option<()> {
        if depth > DEPTH_MAX {
            return None;
        }
        if live.parts().iter().any(|flows| Field::ALL.iter().all(|it| flows.get(*it).is_most())) {
            self.found.path.push(name.to_owned());
        }
        for (index, rule) in self.table.rules(name).iter().enumerate() {
            self.rules_left = self.rules_left.checked_sub(1)?;
            let Outcome { results, unreadable } = expressions::run(self.table, rule, self.packet);
            if let Some(unreadable) = unreadable {
                self.note_skipped(name, index, unreadable, &results, &live, depth);
            }
            for (matched, action) in results {
                let hit = live.and(&matched);
                if hit.parts().is_empty() {
                    continue;
                }
                if action == Action::Drop && self.found.dropping.len() < SKIPPED_MAX {
                    let expression = "the later packets of a connection".to_owned();
                    let rule = self.skipped(name, index, expression, hit.clone());
                    self.found.dropping.push(rule);
                }
                match &action {
                    Action::Accept | Action::Drop => self.decide(&hit, action == Action::Accept)?,
                    Action::Jump(next) | Action::Goto(next) => self.chain(next, hit, depth + 1)?,
                    Action::Return => {}
                }
                let leaves = match action {
                    Action::Goto(_) | Action::Return => true,
                    Action::Accept | Action::Drop => matched == Condition::constant(true),
                    Action::Jump(_) => false,
                };
                if leaves {
                    live = live.without(&matched);
                }
            }
            if live.parts().is_empty() {
                break;
            }
        }
        Some(())
    }

    /// Records an unreadable rule if it might drop one of the connections in `live`. `assumed` is
    /// what the decisions assume that the rule does.
    fn note_skipped(
        &mut self,
        chain: &str,
        index: usize,
        rule: Unreadable,
        assumed: &[(Condition, Action)],
        live: &Condition,
        depth: usize,
    ) {
        if self.found.skipped.len() == SKIPPED_MAX {
            return;
        }
        let mut dropped = Vec::new();
        for (matched, action) in &rule.results {
            let is_assumed =
                assumed.iter().any(|(hit, its)| its == action && !hit.parts().is_empty());
            let might_drop = match action {
                // If the assumption about this rule is wrong for a packet, the packet continues to
                // the later rules, which might drop it.
                Action::Accept | Action::Return if is_assumed => self.base_might_drop(),
                _ if is_assumed => false,
                Action::Accept => false,
                Action::Drop => true,
                Action::Jump(next) => self.has_drop(next, &mut BTreeSet::new()),
                // `goto` and `return` can cause a drop too: they skip the rest of the chain, which
                // may have the rule that accepts.
                Action::Goto(next) => {
                    !self.policy_accepts || self.has_drop(next, &mut BTreeSet::new())
                }
                Action::Return if depth == 0 => !self.policy_accepts,
                Action::Return => self.accepts_after(chain, index) && self.base_might_drop(),
            };
            if might_drop {
                dropped.extend_from_slice(live.and(matched).parts());
            }
        }
        if dropped.is_empty() {
            return;
        }
        let rule = self.skipped(chain, index, rule.expression, Condition::any_of(dropped));
        self.found.skipped.push(rule);
    }

    /// Describes the rule that is currently being evaluated.
    fn skipped(
        &self,
        chain: &str,
        index: usize,
        expression: String,
        connections: Condition,
    ) -> Skipped {
        let earlier = self.found.verdicts.iter().map(|(flows, _)| flows);
        let for_all = earlier.filter(|flows| flows.limited().all(|field| field == Field::Port));
        let ports = for_all.flat_map(|flows| flows.get(Field::Port).spans().iter().copied());
        let decided_ports = Ranges::of(ports);
        Skipped { chain: chain.to_owned(), index, expression, connections, decided_ports }
    }

    /// Whether a later rule of the chain accepts connections.
    fn accepts_after(&self, chain: &str, index: usize) -> bool {
        let later = self.table.rules(chain).iter().skip(index + 1);
        let mut results =
            later.flat_map(|rule| expressions::run(self.table, rule, self.packet).results);
        results.any(|(_, action)| matches!(action, Action::Accept))
    }

    fn base_might_drop(&self) -> bool {
        !self.policy_accepts || self.has_drop(self.base, &mut BTreeSet::new())
    }

    /// Whether a rule of the chain, or of one that it leads to, might drop a connection.
    fn has_drop(&self, chain: &str, visited: &mut BTreeSet<String>) -> bool {
        if !visited.insert(chain.to_owned()) {
            return false;
        }
        self.table.rules(chain).iter().any(|rule| {
            let outcome = expressions::run(self.table, rule, self.packet);
            let results = outcome.unreadable.map_or(outcome.results, |rule| rule.results);
            results.iter().any(|(_, action)| match action {
                Action::Drop => true,
                Action::Jump(next) | Action::Goto(next) => self.has_drop(next, visited),
                Action::Accept | Action::Return => false,
            })
        })
    }

    fn decide(&mut self, connections: &Condition, accepted: bool) -> Option<()> {
        let unicast = match self.packet.family {
            Family::V4 => span(&[0], &[223]),
            Family::V6 => span(&[0], &[0xfe]),
        };
        let verdicts = &mut self.found.verdicts;
        for flows in connections.parts() {
            let is_complete = verdicts.last().is_some_and(|(last, _)| *last == Flows::any());
            // Decisions without any unicast destination are left out. Firewalls accept multicast to
            // some ports, which does not open those ports at the machine's addresses.
            if !is_complete && flows.get(Field::Destination).overlaps(unicast) {
                verdicts.push((flows.clone(), accepted));
            }
        }
        (verdicts.len() <= VERDICTS_MAX).then_some(())
    }
}
