//! The co-location filter, which accepts only the node that the task must share with the rest of
//! its group.

use super::rule::Filter;
use crate::node::{Candidate, NodeEntry};
use crate::request::Tie;
use shoal_model::task::RefusalKind;

pub(super) struct TieFilter<'a>(pub(super) Option<&'a Tie>);

impl Filter for TieFilter<'_> {
    fn kind(&self) -> RefusalKind {
        // Once a co-located group has a node, it is pinned there like a task with a volume. So
        // report the refusal as a volume refusal.
        let has_node = self.0.is_some_and(|tie| !tie.nodes.is_empty());
        if has_node { RefusalKind::Volume } else { RefusalKind::Affinity }
    }

    fn admits(&self, candidate: Candidate<'_>) -> bool {
        self.0.is_none_or(|tie| tie.nodes.contains(&candidate.node.id))
    }

    fn explain(&self, _: &[&NodeEntry]) -> (String, String) {
        self.0.map(|tie| (tie.reason.clone(), tie.fix.clone())).unwrap_or_default()
    }
}
