//! Co-location: the node is the one that the task shares with the rest of its group.

use super::rule::Filter;
use crate::node::{Candidate, NodeEntry};
use crate::request::Tie;
use shoal_model::task::RefusalKind;

pub(super) struct TieFilter<'a>(pub(super) Option<&'a Tie>);

impl Filter for TieFilter<'_> {
    fn kind(&self) -> RefusalKind {
        // Once a group has its node, it is pinned there just as data is, so the refusal is reported
        // like a volume refusal.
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
