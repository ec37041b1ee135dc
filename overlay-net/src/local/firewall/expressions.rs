//! Runs one rule of a firewall on a [`Packet`]: which connections it matches, and what it does with
//! them. Pure.
//!
//! A rule that depends on anything other than the packet, such as the time or a client's recent
//! connections, matches nothing and is returned as [`Unreadable`]. Attribute numbers come from the
//! kernel's `nf_tables.h`.

use super::flows::Condition;
use super::iptables;
use super::packet::{Byte, Packet, between, known};
use super::tables::{ForeignRule, Table};
use crate::nft::attributes;
use crate::nft::listing::{field, number, text};

/// The total size of the registers: the `verdict` register and four data registers, 16 bytes each.
const REGISTER_BYTES: usize = 80;
/// The flag that inverts a lookup, or makes a limit match the packets that exceed it.
const INVERTED: u32 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Action {
    Accept,
    /// The rule drops or rejects the packet.
    Drop,
    Jump(String),
    Goto(String),
    Return,
}

/// The result of evaluating a rule.
#[derive(Debug, Default)]
pub(super) struct Outcome {
    /// The connections that the rule matches, with the action for them. A `verdict` map yields
    /// several results, of which the first match applies.
    pub(super) results: Vec<(Condition, Action)>,
    /// Set if the rule has an expression that is not understood, and `results` is then empty. It is
    /// also set if `results` rests on an [`assumption`].
    pub(super) unreadable: Option<Unreadable>,
}

/// A rule with an expression that is not understood.
#[derive(Debug)]
pub(super) struct Unreadable {
    /// The rule's first expression that is not understood, in words for the user.
    pub(super) expression: String,
    /// What the rule would do if all of its unreadable expressions matched.
    pub(super) results: Vec<(Condition, Action)>,
}

pub(super) fn run(table: &Table, rule: &ForeignRule, packet: &Packet) -> Outcome {
    let certain = run_with(table, rule, packet, |expression| assumption(expression).is_none());
    if certain.unreadable.is_none() {
        return certain;
    }
    Outcome { results: run_with(table, rule, packet, |_| true).results, ..certain }
}

/// The flattened decisions assume that a packet has no mark and exceeds no limit. If the expression
/// depends on that assumption, returns a name for the expression to show to the user.
fn assumption(expression: &[u8]) -> Option<&'static str> {
    const KEY_MARK: u32 = 3;
    let data = field(expression, &[2]);
    match text(field(expression, &[1])).as_str() {
        "meta" | "ct" if number(data, &[1]) != 0 && number(data, &[2]) == KEY_MARK => {
            Some("a mark")
        }
        "limit" | "connlimit" => Some("a limit"),
        "match" if text(field(data, &[1])) == "limit" => Some("a limit"),
        "dynset" => assumption(field(data, &[7])),
        _ => None,
    }
}

/// Whether the expression leaves the decision to a userspace program.
fn is_queue(expression: &[u8]) -> bool {
    match text(field(expression, &[1])).as_str() {
        "queue" => true,
        "target" => text(field(expression, &[2, 1])) == "NFQUEUE",
        _ => false,
    }
}

/// Evaluates the rule. An expression for which `may_read` returns false is treated as not
/// understood.
fn run_with(
    table: &Table,
    rule: &ForeignRule,
    packet: &Packet,
    may_read: fn(&[u8]) -> bool,
) -> Outcome {
    let mut machine = Machine {
        table,
        packet,
        registers: [Byte::Unknown; REGISTER_BYTES],
        condition: Condition::constant(true),
        results: Vec::new(),
    };
    let mut unknown = None;
    for (_, expression) in attributes(&rule.expressions) {
        if !may_read(expression) || machine.step(expression).is_none() {
            unknown.get_or_insert(expression);
            machine.skip(expression);
        }
        if machine.condition.parts().is_empty() || !machine.results.is_empty() {
            break;
        }
    }
    let results = machine.results;
    match unknown.map(describe) {
        Some(expression) => {
            Outcome { results: Vec::new(), unreadable: Some(Unreadable { expression, results }) }
        }
        None => Outcome { results, unreadable: None },
    }
}

fn describe(expression: &[u8]) -> String {
    if let Some(assumed) = assumption(expression) {
        return assumed.to_owned();
    }
    let name = || text(field(expression, &[2, 1]));
    match text(field(expression, &[1])).as_str() {
        "match" => format!("`-m {}`", name()),
        "lookup" => format!("the set `{}`", name()),
        "dynset" => "a limit".to_owned(),
        _ if is_queue(expression) => "a program's verdict".to_owned(),
        "cmp" | "range" | "bitwise" => "a field of the packet".to_owned(),
        other => format!("`{other}`"),
    }
}

struct Machine<'a> {
    table: &'a Table,
    packet: &'a Packet,
    registers: [Byte; REGISTER_BYTES],
    /// The connections that have matched so far.
    condition: Condition,
    results: Vec<(Condition, Action)>,
}

impl Machine<'_> {
    /// Evaluates one expression of the rule. Returns `None` if it is not understood.
    fn step(&mut self, expression: &[u8]) -> Option<()> {
        const COUNTER: u32 = 1;
        let data = field(expression, &[2]);
        let at = |attribute| number(data, &[attribute]);
        match text(field(expression, &[1])).as_str() {
            "counter" | "log" => Some(()),
            "objref" => (at(1) == COUNTER).then_some(()),
            "limit" => (at(5) & INVERTED == 0).then_some(()),
            "connlimit" => (at(2) & INVERTED == 0).then_some(()),
            // A meter (`dynset`) matches if the limit expression nested in it does, and always if
            // it has none.
            "dynset" if field(data, &[7]).is_empty() => Some(()),
            "dynset" => self.step(field(data, &[7])),
            // A `meta` or `ct` expression without a destination register sets a mark, which does
            // not affect the match.
            "meta" | "ct" if at(1) == 0 => Some(()),
            "meta" => self.store(at(1), &self.packet.meta(at(2))?),
            "ct" => self.store(at(1), &self.packet.conntrack(at(2))?),
            "payload" => {
                let bytes = (at(3)..at(3) + at(4)).map(|offset| self.packet.header(at(2), offset));
                self.store(at(1), &bytes.collect::<Vec<_>>())
            }
            // The expression `fib daddr type` is evaluated as `local`.
            "fib" if (at(2), at(3) & 3) == (3, 2) => self.store(at(1), &known(&2u32.to_ne_bytes())),
            "bitwise" if at(6) == 0 => self.mask(data),
            "cmp" => self.compare(at(1), at(2), field(data, &[3, 1])),
            "range" => {
                let first = field(data, &[3, 1]);
                let last = field(data, &[4, 1]);
                let inside = between(self.load(at(1), first.len())?, first, last)?;
                self.require(&inside, at(2) != 0)
            }
            "lookup" => self.look_up(data),
            "match" => {
                let name = text(field(data, &[1]));
                let matched =
                    iptables::condition(&name, at(2), field(data, &[3]), self.packet.position)?;
                self.require(&matched, false)
            }
            "target" if is_queue(expression) => None,
            "target" if text(field(data, &[1])) != "REJECT" => Some(()),
            "target" | "reject" => self.end(Action::Drop),
            "immediate" if at(1) == 0 => self.end(action(field(data, &[2, 2]))?),
            "immediate" => self.store(at(1), &known(field(data, &[2, 1]))),
            _ => None,
        }
    }

    /// Passes over an expression that is not understood. It may have written to any register.
    fn skip(&mut self, expression: &[u8]) {
        self.registers.fill(Byte::Unknown);
        if is_queue(expression) {
            self.results.push((self.condition.clone(), Action::Drop));
        }
        let data = field(expression, &[2]);
        let gives_verdict = text(field(expression, &[1])) == "lookup"
            && !field(data, &[3]).is_empty()
            && number(data, &[3]) == 0;
        if !gives_verdict {
            return;
        }
        let actions: Vec<Action> = match self.table.sets.get(&text(field(data, &[1]))) {
            Some(elements) => elements.iter().filter_map(|one| action(&one.verdict)).collect(),
            // A `verdict` map that is too large to be read is assumed to be a block list.
            None => vec![Action::Drop],
        };
        self.results = actions.into_iter().map(|action| (self.condition.clone(), action)).collect();
    }

    fn mask(&mut self, data: &[u8]) -> Option<()> {
        let masks = field(data, &[4, 1]);
        let flips = field(data, &[5, 1]);
        let bytes = self.load(number(data, &[1]), masks.len())?.iter().zip(masks.iter().zip(flips));
        let bytes = bytes.map(|(byte, (keep, flip))| match *byte {
            Byte::Known(value) => Byte::Known((value & keep) ^ flip),
            Byte::Open { field, index, mask } if *flip == 0 => {
                Byte::Open { field, index, mask: mask & keep }
            }
            Byte::Open { .. } | Byte::Unknown => Byte::Unknown,
        });
        self.store(number(data, &[2]), &bytes.collect::<Vec<_>>())
    }

    /// The operators are, in this order: `==`, `!=`, `<`, `<=`, `>`, `>=`.
    fn compare(&mut self, register: u32, operator: u32, value: &[u8]) -> Option<()> {
        let (lowest, highest) = (vec![0; value.len()], vec![0xff; value.len()]);
        let (first, last) = match operator {
            0 | 1 => (value, value),
            2 | 5 => (value, &highest[..]),
            _ => (&lowest[..], value),
        };
        let inside = between(self.load(register, value.len())?, first, last)?;
        self.require(&inside, matches!(operator, 1 | 2 | 4))
    }

    fn look_up(&mut self, data: &[u8]) -> Option<()> {
        let elements = self.table.sets.get(&text(field(data, &[1])))?;
        let key_bytes = elements.first().map_or(0, |element| element.first.len());
        let key = self.load(number(data, &[2]), key_bytes)?;
        let matched = elements.iter().map(|element| between(key, &element.first, &element.last));
        let matched: Vec<Condition> = matched.collect::<Option<_>>()?;
        if field(data, &[3]).is_empty() {
            let members = matched.iter().flat_map(|condition| condition.parts().iter().cloned());
            return self.require(&Condition::any_of(members), number(data, &[5]) & INVERTED != 0);
        }
        let verdicts = matched.iter().zip(elements).filter_map(|(condition, element)| {
            Some((self.condition.and(condition), action(&element.verdict)?))
        });
        self.results = verdicts.collect();
        // A lookup in a map whose values are not of type `verdict` counts as not understood.
        (!self.results.is_empty()).then_some(())
    }

    fn require(&mut self, condition: &Condition, inverted: bool) -> Option<()> {
        self.condition = if inverted {
            self.condition.without(condition)
        } else {
            self.condition.and(condition)
        };
        Some(())
    }

    fn end(&mut self, action: Action) -> Option<()> {
        self.results.push((self.condition.clone(), action));
        Some(())
    }

    fn load(&self, register: u32, bytes: usize) -> Option<&[Byte]> {
        self.registers.get(offset(register)..)?.get(..bytes)
    }

    /// Writes `bytes` to a register, padded with zeros to a multiple of four bytes as in the
    /// kernel.
    fn store(&mut self, register: u32, bytes: &[Byte]) -> Option<()> {
        let place = self.registers.get_mut(offset(register)..)?;
        let place = place.get_mut(..bytes.len().next_multiple_of(4))?;
        place.fill(Byte::Known(0));
        place[..bytes.len()].copy_from_slice(bytes);
        Some(())
    }
}

/// The byte offset of an nftables register. Registers up to 4 have 16 bytes. Those from 8 on are
/// the same memory in pieces of 4 bytes.
const fn offset(register: u32) -> usize {
    if register < 8 { register as usize * 16 } else { (register as usize - 4) * 4 }
}

/// Decodes an nftables `verdict`. Returns `None` for `continue` and `queue`.
fn action(verdict: &[u8]) -> Option<Action> {
    let chain = || text(field(verdict, &[2]));
    match i32::from_be_bytes(field(verdict, &[1]).try_into().ok()?) {
        0 => Some(Action::Drop),
        1 => Some(Action::Accept),
        -3 => Some(Action::Jump(chain())),
        -4 => Some(Action::Goto(chain())),
        -5 => Some(Action::Return),
        _ => None,
    }
}
