//! The filter for nodes that are part of the mesh. It applies to tasks that need an address in an
//! overlay network.

use super::rule::{Filter, names};
use crate::node::{Candidate, NodeEntry};
use shoal_model::task::RefusalKind;

pub(super) struct NetworkFilter {
    needed: bool,
}

impl NetworkFilter {
    pub(super) const fn new(needed: bool) -> Self {
        Self { needed }
    }
}

impl Filter for NetworkFilter {
    fn kind(&self) -> RefusalKind {
        RefusalKind::Network
    }

    fn admits(&self, candidate: Candidate<'_>) -> bool {
        !self.needed || candidate.node.is_in_mesh()
    }

    fn explain(&self, refused: &[&NodeEntry]) -> (String, String) {
        let verb = if refused.len() == 1 { "is" } else { "are" };
        (
            format!(
                "{} {verb} not part of the overlay network: no WireGuard key is known",
                names(refused.iter().copied())
            ),
            "check the daemon log on the node; if the node has just joined, wait a moment"
                .to_owned(),
        )
    }
}
