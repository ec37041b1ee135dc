//! Ranks the nodes that fit a task.
//!
//! Without placement preferences, nodes are ordered by these criteria: the service does not keep
//! failing on the node, fewest violated affinities, smallest memory shortfall, fewest tasks of the
//! service, fewest tasks in total, and lowest id. With preferences, the nodes form a tree with one
//! level per preference and one branch per value. On each level, the branch with the fewest tasks
//! of the service comes first.

use crate::constraint::Key;
use shoal_model::{Node, NodeId};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

/// The rank of a node for one service; the smallest comes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Rank {
    /// Whether other nodes could not reach the task there.
    pub(crate) unreachable: bool,
    /// Whether the service's tasks have failed too often on the node lately.
    pub(crate) failing: bool,
    /// How badly the node violates the `--near` and `--apart` preferences.
    pub(crate) missed: u16,
    /// The node's memory shortfall for the task in bytes, based on measured usage.
    pub(crate) lack: i64,
    pub(crate) service_tasks: u32,
    pub(crate) tasks: u32,
    pub(crate) node_id: NodeId,
    /// The node's index in the cluster. It never decides the order, because ids are unique.
    pub(crate) index: u32,
}

/// The nodes that share one value of a spread preference or, at the root, all nodes.
#[derive(Debug, Default)]
struct Branch {
    /// The number of the service's tasks in this branch.
    tasks: u64,
    /// The indices of the child branches, by label value.
    children: BTreeMap<String, usize>,
    /// The child branches that still have candidates, each as its task count, its position in the
    /// order of label values, and its index.
    open: BTreeSet<(u64, usize, usize)>,
    /// The candidate nodes. Only branches on the last level have any.
    candidates: BinaryHeap<Reverse<Rank>>,
}

/// The candidates of one group, best first.
#[derive(Debug)]
pub(crate) struct Ranking {
    keys: Vec<Option<Key>>,
    branches: Vec<Branch>,
    /// The path to the candidate that [`Ranking::next`] returned last, as (branch, position of the
    /// child, child) entries.
    path: Vec<(usize, usize, usize)>,
    leaf: usize,
}

impl Ranking {
    /// An empty ranking that spreads over the label paths in `spread`, outermost first.
    pub(crate) fn new(spread: &[String]) -> Self {
        Self {
            keys: spread.iter().map(|text| Key::parse(text)).collect(),
            branches: vec![Branch::default()],
            path: Vec::new(),
            leaf: 0,
        }
    }

    /// Whether there are no preferences.
    pub(crate) fn is_flat(&self) -> bool {
        self.keys.is_empty()
    }

    /// Adds the node's existing tasks to the counts of its branches. If `rank` is given, also adds
    /// the node as a candidate.
    pub(crate) fn add(&mut self, node: &Node, service_tasks: u32, rank: Option<Rank>) {
        let mut branch = 0;
        self.branches[0].tasks += u64::from(service_tasks);
        for level in 0..self.keys.len() {
            let value = self.keys[level]
                .as_ref()
                .map(|key| key.value(node).into_owned())
                .unwrap_or_default();
            let fresh = self.branches.len();
            let child = *self.branches[branch].children.entry(value).or_insert(fresh);
            if child == fresh {
                self.branches.push(Branch::default());
            }
            branch = child;
            self.branches[branch].tasks += u64::from(service_tasks);
        }
        if let Some(rank) = rank {
            self.branches[branch].candidates.push(Reverse(rank));
        }
    }

    /// Prepares the ranking for use, by ordering the children of each branch. Called once, after
    /// the last [`Ranking::add`].
    pub(crate) fn open(&mut self) {
        for branch in 0..self.branches.len() {
            let children: Vec<usize> = self.branches[branch].children.values().copied().collect();
            self.branches[branch].open = children
                .into_iter()
                .enumerate()
                .map(|(place, child)| (self.branches[child].tasks, place, child))
                .collect();
        }
    }

    /// Removes and returns the best candidate.
    pub(crate) fn next(&mut self) -> Option<Rank> {
        loop {
            self.path.clear();
            let mut branch = 0;
            while let Some(&(_, place, child)) = self.branches[branch].open.first() {
                self.path.push((branch, place, child));
                branch = child;
            }
            if let Some(Reverse(rank)) = self.branches[branch].candidates.pop() {
                self.leaf = branch;
                return Some(rank);
            }
            // This branch has no candidates left, so close it and search again. The root has no
            // parent, and can't be closed.
            let (parent, _, _) = *self.path.last()?;
            self.branches[parent].open.pop_first();
        }
    }

    /// Records that the last returned candidate was given a task. If `rank` is given, the node
    /// remains a candidate with that rank.
    pub(crate) fn took(&mut self, rank: Option<Rank>) {
        for &(parent, place, child) in &self.path {
            let tasks = self.branches[child].tasks;
            self.branches[parent].open.remove(&(tasks, place, child));
            self.branches[parent].open.insert((tasks + 1, place, child));
            self.branches[child].tasks = tasks + 1;
        }
        if let Some(rank) = rank {
            self.branches[self.leaf].candidates.push(Reverse(rank));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_order_by_failing_then_service_then_load_then_id() {
        let rank = |failing, service_tasks, tasks, id| Rank {
            unreachable: false,
            failing,
            missed: 0,
            lack: 0,
            service_tasks,
            tasks,
            node_id: NodeId::from_bits(id),
            index: 0,
        };
        let mut ranks = [
            rank(true, 0, 0, 1),
            rank(false, 1, 0, 2),
            rank(false, 0, 9, 3),
            rank(false, 0, 2, 5),
            rank(false, 0, 2, 4),
        ];
        ranks.sort();
        let ids: Vec<u128> = ranks.iter().map(|rank| rank.node_id.bits()).collect();
        assert_eq!(ids, [4, 5, 3, 2, 1]);
    }
}
