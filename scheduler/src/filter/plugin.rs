//! The filter for nodes that have the plugins that provide the task's volumes.

use super::rule::{Filter, names};
use crate::node::{Candidate, NodeEntry};
use shoal_model::TaskSpec;
use shoal_model::spec::Mount;
use shoal_model::task::RefusalKind;
use std::collections::BTreeSet;

pub(super) struct PluginFilter<'a>(BTreeSet<&'a str>);

impl<'a> PluginFilter<'a> {
    pub(super) fn new(spec: &'a TaskSpec) -> Self {
        Self(spec.container.mounts.iter().filter_map(Mount::plugin).collect())
    }

    fn missing(&self, node: &NodeEntry) -> Option<&'a str> {
        self.0
            .iter()
            .copied()
            .find(|name| !node.plugins().iter().any(|plugin| plugin.name == *name))
    }
}

impl Filter for PluginFilter<'_> {
    fn kind(&self) -> RefusalKind {
        RefusalKind::Volume
    }

    fn admits(&self, candidate: Candidate<'_>) -> bool {
        self.missing(candidate.node).is_none()
    }

    fn explain(&self, refused: &[&NodeEntry]) -> (String, String) {
        let plugin = refused.iter().find_map(|node| self.missing(node)).unwrap_or_default();
        (
            format!("volume plugin `{plugin}` is missing on {}", names(refused.iter().copied())),
            format!(
                "start the plugin on the node, with its socket at \
                 `/run/docker/plugins/{plugin}.sock`"
            ),
        )
    }
}
