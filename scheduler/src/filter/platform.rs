//! The filter for nodes whose platform the image supports.

use super::rule::{Filter, count};
use crate::node::{Candidate, NodeEntry};
use crate::platform::platform_matches;
use shoal_model::spec::Platform;
use shoal_model::task::RefusalKind;

pub(super) struct PlatformFilter<'a> {
    platforms: &'a [Platform],
}

impl<'a> PlatformFilter<'a> {
    pub(super) fn new(platforms: &'a [Platform]) -> Self {
        Self { platforms }
    }
}

impl Filter for PlatformFilter<'_> {
    fn kind(&self) -> RefusalKind {
        RefusalKind::Platform
    }

    fn admits(&self, candidate: Candidate<'_>) -> bool {
        let node = candidate.node;
        match node.node() {
            Some(node) => platform_matches(self.platforms, node),
            None => self.platforms.is_empty(),
        }
    }

    fn explain(&self, refused: &[&NodeEntry]) -> (String, String) {
        let wanted = self
            .platforms
            .iter()
            // An image index lists its attestations under the OS `unknown`, so those entries are
            // left out.
            .filter(|platform| platform.os != "unknown")
            .map(|p| format!("{}/{}", p.os, p.architecture))
            .collect::<Vec<_>>()
            .join(", ");
        (
            format!(
                "the image is for {wanted}; {} on a different platform",
                match refused.len() {
                    1 => "1 node is".to_owned(),
                    n => format!("{} are", count(n)),
                }
            ),
            "use an image for the platform of these nodes, or add a node that matches the \
             image's platform"
                .to_owned(),
        )
    }
}
