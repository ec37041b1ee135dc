//! The node is part of the mesh, if the task needs an address in a network across hosts.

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
            "check the daemon log there; a node that has just joined needs a moment".to_owned(),
        )
    }
}
