//! A model of a whole nftables table, and the transactions that change a table from one model to
//! another.

use super::batch::{Batch, ChainHook, ChainKind};
use super::rule::Rule;
use super::set::{Element, SetDefinition, Value};
use std::collections::{BTreeMap, BTreeSet};

/// The contents of an nftables table, either desired or currently applied.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Model {
    pub(crate) counters: BTreeSet<String>,
    /// Sets and maps.
    pub(crate) sets: BTreeMap<String, SetModel>,
    pub(crate) chains: BTreeMap<String, ChainModel>,
}

/// A named set. The elements of a dynamic set are managed by the kernel.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SetModel {
    pub(crate) definition: SetDefinition,
    pub(crate) elements: BTreeMap<Range, Option<Value>>,
}

/// A single key, or a half-open range of keys.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Range {
    pub(crate) key: Vec<u8>,
    pub(crate) end: Option<Vec<u8>>,
}

impl Range {
    /// A single key.
    pub(crate) const fn one(key: Vec<u8>) -> Self {
        Self { key, end: None }
    }
}

/// A chain.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct ChainModel {
    /// The hook of a base chain. It is `None` for a regular chain, which only other chains lead to.
    pub(crate) base: Option<BaseChain>,
    pub(crate) rules: Vec<Rule>,
}

/// The settings that attach a base chain to a netfilter hook.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct BaseChain {
    pub(crate) kind: ChainKind,
    pub(crate) hook: ChainHook,
    pub(crate) priority: i32,
}

impl SetModel {
    pub(crate) const fn new(definition: SetDefinition) -> Self {
        Self { definition, elements: BTreeMap::new() }
    }
}

fn element((range, value): (&Range, &Option<Value>)) -> Element {
    Element { key: range.key.clone(), end: range.end.clone(), value: value.clone() }
}

impl Model {
    /// A transaction that builds the table from scratch, replacing whatever is there.
    pub(crate) fn replace(&self, family: u8, table: &str) -> Batch {
        let mut batch = Batch::new(family, table);
        batch.add_table();
        batch.delete_table();
        batch.add_table();
        Self::default().write_changes(self, &mut batch);
        batch
    }

    /// Returns the transaction that changes the table from `self`, its current state, to `wanted`.
    /// Returns `None` if the definition of a set or a base chain has changed, which requires
    /// `replace`.
    pub(crate) fn changes_to(&self, wanted: &Self, family: u8, table: &str) -> Option<Batch> {
        let kept = |name: &String, set: &SetModel| {
            let now = wanted.sets.get(name);
            now.is_none_or(|now| now.definition == set.definition)
        };
        let same_sets = self.sets.iter().all(|(name, set)| kept(name, set));
        let same_bases = self.chains.iter().all(|(name, chain)| {
            let now = wanted.chains.get(name);
            now.is_none_or(|now| now.base == chain.base)
        });
        if !(same_sets && same_bases && self.counters.is_subset(&wanted.counters)) {
            return None;
        }
        let mut batch = Batch::new(family, table);
        self.write_changes(wanted, &mut batch);
        Some(batch)
    }

    /// Replaces the part `before` of this model with `after`, mirroring the transaction that makes
    /// the same change in the kernel.
    pub(crate) fn follow(&mut self, before: &Self, after: Self) {
        for name in before.chains.keys() {
            self.chains.remove(name);
        }
        self.chains.extend(after.chains);
        for (name, part) in &before.sets {
            if !after.sets.contains_key(name) {
                self.sets.remove(name);
            } else if let Some(set) = self.sets.get_mut(name) {
                part.elements.keys().for_each(|range| drop(set.elements.remove(range)));
            }
        }
        for (name, part) in after.sets {
            let set = self.sets.entry(name).or_insert_with(|| SetModel::new(part.definition));
            set.elements.extend(part.elements);
        }
    }

    /// Adds the changes from `self` to `wanted` to `batch`. Referenced objects are added first and
    /// removed last, so that no reference dangles.
    fn write_changes(&self, wanted: &Self, batch: &mut Batch) {
        for counter in wanted.counters.difference(&self.counters) {
            batch.add_counter(counter);
        }
        for (name, set) in &wanted.sets {
            if !self.sets.contains_key(name) {
                batch.define_set(name, set.definition);
            }
        }
        for (name, chain) in &wanted.chains {
            match (self.chains.contains_key(name), chain.base) {
                (true, _) => {}
                (false, Some(base)) => batch.add_chain(name, base.kind, base.hook, base.priority),
                (false, None) => batch.add_regular_chain(name),
            }
        }
        self.remove_stale_elements(wanted, batch);
        self.write_rules(wanted, batch);
        self.insert_new_elements(wanted, batch);
        for name in self.chains.keys() {
            if !wanted.chains.contains_key(name) {
                batch.delete_chain(name);
            }
        }
        for name in self.sets.keys() {
            if !wanted.sets.contains_key(name) {
                batch.delete_set(name);
            }
        }
    }

    fn remove_stale_elements(&self, wanted: &Self, batch: &mut Batch) {
        for (name, set) in &self.sets {
            let now = wanted.sets.get(name).map(|set| &set.elements);
            let stale = set
                .elements
                .iter()
                .filter(|(range, value)| now.and_then(|now| now.get(range)) != Some(value));
            let stale = stale.map(|(range, _)| element((range, &None)));
            batch.remove(name, stale);
        }
    }

    fn write_rules(&self, wanted: &Self, batch: &mut Batch) {
        for (name, chain) in &self.chains {
            let now = wanted.chains.get(name).map(|chain| &chain.rules);
            if now != Some(&chain.rules) && !chain.rules.is_empty() {
                batch.flush_chain(name);
            }
        }
        for (name, chain) in &wanted.chains {
            if self.chains.get(name).map(|chain| &chain.rules) == Some(&chain.rules) {
                continue;
            }
            for rule in &chain.rules {
                batch.add_rule(name, rule);
            }
        }
    }

    fn insert_new_elements(&self, wanted: &Self, batch: &mut Batch) {
        for (name, set) in &wanted.sets {
            let now = self.sets.get(name).map(|set| &set.elements);
            let new = set
                .elements
                .iter()
                .filter(|(range, value)| now.and_then(|now| now.get(range)) != Some(value));
            batch.insert(name, new.map(element));
        }
    }
}

/// A small set of element changes that is applied atomically to an existing table.
#[derive(Debug, Default)]
pub(crate) struct SetChanges {
    /// The new value for each set and key, or `None` if the element is deleted.
    changes: BTreeMap<(String, Range), Option<Option<Value>>>,
}

impl SetChanges {
    pub(crate) fn put(&mut self, set: &str, range: Range, value: Option<Value>) {
        self.changes.insert((set.to_owned(), range), Some(value));
    }

    pub(crate) fn take(&mut self, set: &str, range: &Range) {
        self.changes.insert((set.to_owned(), range.clone()), None);
    }

    /// Writes the differences from `model` as messages.
    pub(crate) fn write(&self, model: &Model, batch: &mut Batch) {
        for ((set, range), new) in &self.changes {
            let now = model.sets.get(set).and_then(|set| set.elements.get(range));
            if now == new.as_ref() {
                continue;
            }
            if now.is_some() {
                batch.remove(set, [element((range, &None))]);
            }
            if let Some(value) = new {
                batch.insert(set, [element((range, value))]);
            }
        }
    }

    /// Applies these changes of elements to `model`.
    pub(crate) fn enter(self, model: &mut Model) {
        for ((set, range), new) in self.changes {
            let Some(set) = model.sets.get_mut(&set) else {
                continue;
            };
            match new {
                Some(value) => set.elements.insert(range, value),
                None => set.elements.remove(&range),
            };
        }
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
