//! The interface that every filter implements, and the wording that their refusals share.

use crate::node::{Candidate, NodeEntry};
use shoal_model::task::RefusalKind;

/// The maximum number of names that a refusal lists before it says "and n more".
pub(super) const NAMES_MAX: usize = 3;

/// One reason for which a node can't take a task.
pub(crate) trait Filter {
    fn kind(&self) -> RefusalKind;
    /// Whether the node may take the task.
    fn admits(&self, candidate: Candidate<'_>) -> bool;
    /// Returns the reason and the suggested fix for the nodes that this filter rejected. Never
    /// called with an empty list.
    fn explain(&self, refused: &[&NodeEntry]) -> (String, String);
}

/// `1 node`, `3 nodes`.
pub(super) fn count(nodes: usize) -> String {
    match nodes {
        1 => "1 node".to_owned(),
        n => format!("{n} nodes"),
    }
}

/// `` `a`, `b`, `c` and 4 more ``.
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
