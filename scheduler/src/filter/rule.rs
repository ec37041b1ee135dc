//! The interface that every filter implements, and the wording that their refusals share.

use crate::node::{Candidate, NodeEntry};
use shoal_model::task::RefusalKind;

/// The maximum number of names that a refusal lists before it says "and n more".
pub(super) const NAMES_MAX: usize = 3;

/// A check that rejects nodes for a task, for one kind of reason.
pub(crate) trait Filter {
    fn kind(&self) -> RefusalKind;
    /// Whether the node may take the task.
    fn admits(&self, candidate: Candidate<'_>) -> bool;
    /// Returns the reason and the suggested fix for the nodes that this filter rejected. Never
    /// called with an empty list.
    fn explain(&self, refused: &[&NodeEntry]) -> (String, String);
}

/// Formats a number of nodes, such as `1 node` or `3 nodes`.
pub(super) fn count(nodes: usize) -> String {
    match nodes {
        1 => "1 node".to_owned(),
        n => format!("{n} nodes"),
    }
}

/// Formats the names of nodes as a short list, such as `` `a`, `b`, `c` and 4 more ``.
pub(super) fn names<'n>(nodes: impl Iterator<Item = &'n NodeEntry>) -> String {
    let mut rest = 0;
    let mut shown: Vec<String> = Vec::new();
    for node in nodes {
        if shown.len() < NAMES_MAX {
            shown.push(format!("`{}`", node.name()));
        } else {
            rest += 1;
        }
    }
    let shown = shown.join(", ");
    match rest {
        0 => shown,
        n => format!("{shown} and {n} more"),
    }
}
