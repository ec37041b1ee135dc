//! Caches which nodes satisfy the platform and the constraints of a task spec, as one bit per node.
//! Specs with the same requirements are of one kind, and share a bit set.

use crate::constraint::{self, Constraint};
use crate::platform::platform_matches;
use shoal_model::spec::{Placement, Platform};
use shoal_model::{Node, NodeId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// The maximum number of spec kinds whose bit sets are cached. Beyond that, the whole cache is
/// cleared, and the bit sets are recomputed on demand.
const KINDS_MAX: usize = 64;

/// A set of node indices.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct NodeBits(Vec<u64>);

impl NodeBits {
    pub(crate) fn contains(&self, index: u32) -> bool {
        self.0.get(index as usize / 64).is_some_and(|word| word >> (index % 64) & 1 == 1)
    }

    fn set(&mut self, index: u32, value: bool) {
        let word = index as usize / 64;
        if word >= self.0.len() {
            self.0.resize(word + 1, 0);
        }
        if value {
            self.0[word] |= 1 << (index % 64);
        } else {
            self.0[word] &= !(1 << (index % 64));
        }
    }

    /// The members in ascending order.
    pub(crate) fn ones(&self) -> impl Iterator<Item = u32> + '_ {
        self.0.iter().zip(0u32..).flat_map(|(&word, position)| {
            let mut rest = word;
            std::iter::from_fn(move || {
                let bit = rest.trailing_zeros();
                rest &= rest.checked_sub(1)?;
                Some(position * 64 + bit)
            })
        })
    }
}

/// The eligible nodes that accept tasks, least loaded first. A stored load may be lower than the
/// node's current load, but never higher. The reader corrects the entries that it pops.
#[derive(Debug, Clone, Default)]
pub(crate) struct LoadQueue {
    /// The epoch of [`crate::Cluster`] in which the queue was built. The queue is invalid in any
    /// other epoch.
    pub(crate) epoch: u64,
    /// Each node's number of tasks, id and index.
    pub(crate) nodes: BinaryHeap<Reverse<(u32, NodeId, u32)>>,
}

/// The parts of a spec that decide which nodes are eligible for it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Kind {
    constraints: Vec<String>,
    platforms: Vec<(String, String)>,
}

#[derive(Debug, Clone)]
struct Entry {
    /// The parsed constraints. `None` if a constraint is invalid, in which case no node is
    /// eligible.
    constraints: Option<Vec<Constraint>>,
    platforms: Vec<Platform>,
    bits: NodeBits,
    queue: LoadQueue,
}

impl Kind {
    fn of(placement: &Placement) -> Self {
        Self {
            constraints: placement.constraints.clone(),
            platforms: placement
                .platforms
                .iter()
                .map(|p| (p.os.clone(), p.architecture.clone()))
                .collect(),
        }
    }
}

impl Entry {
    fn admits(&self, node: &Node) -> bool {
        platform_matches(&self.platforms, node)
            && self
                .constraints
                .as_ref()
                .is_some_and(|all| all.iter().all(|constraint| constraint.matches(node)))
    }
}

/// Caches the bit set of eligible nodes for each requested kind of spec, and updates it as each
/// node changes.
#[derive(Debug, Clone, Default)]
pub(crate) struct EligibilityCache {
    kinds: BTreeMap<Kind, Entry>,
}

impl EligibilityCache {
    /// Updates the cached bit sets after a node was added, changed or removed.
    pub(crate) fn node_changed(&mut self, index: u32, node: Option<&Node>) {
        for entry in self.kinds.values_mut() {
            let admitted = node.is_some_and(|node| entry.admits(node));
            entry.bits.set(index, admitted);
        }
    }

    /// Returns the queue of the nodes that satisfy `placement`. The bit set for `placement` must
    /// have been requested before.
    pub(crate) fn queue(&mut self, placement: &Placement) -> Option<&mut LoadQueue> {
        let entry = self.kinds.get_mut(&Kind::of(placement))?;
        Some(&mut entry.queue)
    }

    /// The nodes that satisfy `placement`.
    pub(crate) fn bits<'a>(
        &mut self,
        placement: &Placement,
        nodes: impl Iterator<Item = (u32, &'a Node)>,
    ) -> NodeBits {
        let kind = Kind::of(placement);
        if let Some(entry) = self.kinds.get(&kind) {
            return entry.bits.clone();
        }
        if self.kinds.len() >= KINDS_MAX {
            self.kinds.clear();
        }
        let mut entry = Entry {
            constraints: constraint::parse(&placement.constraints).ok(),
            platforms: placement.platforms.clone(),
            bits: NodeBits::default(),
            queue: LoadQueue::default(),
        };
        for (index, node) in nodes {
            let admitted = entry.admits(node);
            entry.bits.set(index, admitted);
        }
        let bits = entry.bits.clone();
        self.kinds.insert(kind, entry);
        bits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bits_list_their_members_in_order() {
        let mut bits = NodeBits::default();
        for index in [130, 0, 63, 64, 7] {
            bits.set(index, true);
        }
        bits.set(7, false);
        assert_eq!(bits.ones().collect::<Vec<_>>(), [0, 63, 64, 130]);
        assert!(bits.contains(63) && !bits.contains(7) && !bits.contains(9_999));
    }
}
