//! Flattens a firewall's chain, with all chains that it leads to, into one list of verdicts for new connections. Pure.

use super::expressions::{self, Action};
use super::flows::{Condition, Field, Flows, port_span, span};
use super::packet::Packet;
use super::tables::{BaseChain, Table};
use crate::nft::Family;

/// Bounds on the rules that one walk runs, on the verdicts that it lists, and on nested jumps (the kernel allows 16).
/// Connections that a walk has not decided by then count as dropped.
const RULES_MAX: usize = 50_000;
const VERDICTS_MAX: usize = 4_096;
const DEPTH_MAX: usize = 32;

/// Of the verdicts that match a connection, the first counts. The last one matches all.
#[derive(Debug, Clone, Default)]
pub(super) struct Decisions {
    /// Connections, and whether they are accepted.
    pub(super) verdicts: Vec<(Flows, bool)>,
    /// The chains that most connections pass through.
    pub(super) path: Vec<String>,
}

impl Decisions {
    pub(super) fn of(table: &Table, base: &BaseChain, packet: &Packet) -> Self {
        let mut walk = Walk { table, packet, rules_left: RULES_MAX, found: Self::default() };
        let undecided = walk.chain(&base.name, Condition::constant(true), 0);
        let mut found = walk.found;
        let is_complete = found.verdicts.last().is_some_and(|(flows, _)| *flows == Flows::any());
        if !is_complete {
            found.verdicts.push((Flows::any(), undecided.is_some() && base.policy_accepts));
        }
        // Verdicts just before the last that agree with it change nothing.
        while let [.., (_, before), (_, last)] = found.verdicts[..]
            && before == last
        {
            found.verdicts.remove(found.verdicts.len() - 2);
        }
        found
    }

    pub(super) fn accepts_all(&self) -> bool {
        self.verdicts.iter().all(|(_, accepted)| *accepted)
    }

    /// Whether connections that no rule names are dropped.
    pub(super) fn drops_by_default(&self) -> bool {
        self.verdicts.last().is_some_and(|(_, accepted)| !accepted)
    }

    /// Whether the port is open to strangers, or a rule opens just this port to certain clients. A rule that opens all
    /// ports to a few clients says nothing about this one.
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
    rules_left: usize,
    found: Decisions,
}

impl Walk<'_> {
    /// Lists the verdicts of a chain for the connections `live`. `None`: a bound was reached.
    ///
    /// Connections that got a verdict may stay in `live`, since only their first verdict counts. Those that leave the
    /// chain without one must be taken out.
    fn chain(&mut self, name: &str, mut live: Condition, depth: usize) -> Option<()> {
        if depth > DEPTH_MAX {
            return None;
        }
        if live.parts().iter().any(|flows| Field::ALL.iter().all(|it| flows.get(*it).is_most())) {
            self.found.path.push(name.to_owned());
        }
        for rule in self.table.rules(name) {
            self.rules_left = self.rules_left.checked_sub(1)?;
            for (matched, action) in expressions::run(self.table, rule, self.packet) {
                let hit = live.and(&matched);
                if hit.parts().is_empty() {
                    continue;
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

    fn decide(&mut self, connections: &Condition, accepted: bool) -> Option<()> {
        let unicast = match self.packet.family {
            Family::V4 => span(&[0], &[223]),
            Family::V6 => span(&[0], &[0xfe]),
        };
        let verdicts = &mut self.found.verdicts;
        for flows in connections.parts() {
            let is_complete = verdicts.last().is_some_and(|(last, _)| *last == Flows::any());
            // Firewalls accept multicast to some ports, which does not open those at the machine's addresses.
            if !is_complete && flows.get(Field::Destination).overlaps(unicast) {
                verdicts.push((flows.clone(), accepted));
            }
        }
        (verdicts.len() <= VERDICTS_MAX).then_some(())
    }
}
