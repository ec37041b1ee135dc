//! The filter for nodes on which the task's host ports are free.

use super::rule::{Filter, count, names};
use crate::node::{Candidate, NodeEntry};
use shoal_model::spec::Protocol;
use shoal_model::task::RefusalKind;
use std::collections::BTreeSet;

pub(super) struct PortFilter<'a> {
    ports: &'a [(Protocol, u16)],
}

impl<'a> PortFilter<'a> {
    pub(super) fn new(ports: &'a [(Protocol, u16)]) -> Self {
        Self { ports }
    }
}

impl Filter for PortFilter<'_> {
    fn kind(&self) -> RefusalKind {
        RefusalKind::HostPort
    }

    fn admits(&self, candidate: Candidate<'_>) -> bool {
        let node = candidate.node;
        self.ports.iter().all(|port| !node.ports.contains_key(port))
    }

    fn explain(&self, refused: &[&NodeEntry]) -> (String, String) {
        let mut ports = BTreeSet::new();
        let mut holders = BTreeSet::new();
        for port in self.ports {
            for held in refused.iter().filter_map(|node| node.ports.get(port)) {
                ports.insert(format!("{}/{}", port.1, port.0.as_str()));
                holders.extend(held.iter().map(|holder| format!("`{}`", holder.service_name)));
            }
        }
        let join = |set: BTreeSet<String>| set.into_iter().collect::<Vec<_>>().join(", ");
        (
            format!(
                "host port {} is in use by {} on {} ({})",
                join(ports),
                join(holders),
                count(refused.len()),
                names(refused.iter().copied())
            ),
            "publish another port, run fewer replicas than nodes, or add a node".to_owned(),
        )
    }
}
