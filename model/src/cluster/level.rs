//! Feature levels: a cluster uses only what all of its nodes support. See
//! docs/explanations/formats.md.

use crate::cluster::node::{Node, NodeState};

/// The oldest level that this binary supports; its formats have no added fields. Data and nodes
/// from older levels are refused. Level numbers are never reused, so such data and nodes can always
/// be recognised.
pub const BASELINE: u32 = 8;

/// The level of everything added between 0.1.0 and 0.2.0. Field tags write this level as a literal
/// number.
pub const V0_2: u32 = 9;

/// The level of everything added between 0.2.0 and 0.3.0.
pub const V0_3: u32 = 10;

/// The level of everything added between 0.3.0 and 0.4.0.
pub const V0_4: u32 = 11;

/// The newest level that this binary supports.
pub const FEATURE_LEVEL: u32 = V0_4;

/// The level does not rise while any node has this label, whatever its value.
pub const HOLD_LABEL: &str = "shoal.hold-feature-level";

/// Maximum number of nodes that one message names.
const NAMES_MAX: usize = 5;

/// The newest level that `node` is known to support.
pub fn of_node(node: &Node) -> u32 {
    match (&node.description, node.status.state) {
        (Some(description), _) => description.feature_level_max.max(BASELINE),
        // A node that never finished joining runs nothing, and must not keep the feature level from
        // rising.
        (None, NodeState::Down) if node.manager.is_none() => u32::MAX,
        (None, _) => BASELINE,
    }
}

/// The level that a cluster of these nodes may rise to, if the leader supports it.
pub fn allowed_by<'a>(nodes: impl Iterator<Item = &'a Node>) -> u32 {
    let each = nodes.map(|node| if holds(node) { BASELINE } else { of_node(node) });
    each.min().unwrap_or(BASELINE)
}

/// Returns the user's next step for the cluster to reach `level`, or `None` if no node blocks that
/// level.
pub fn next_step(nodes: &[&Node], level: u32) -> Option<String> {
    let older = names(nodes, |node| node.description.is_some() && of_node(node) < level);
    older.map(|names| format!("upgrade or remove {names}")).or_else(|| {
        let holder = nodes.iter().find(|node| holds(node))?.display_name();
        Some(format!("run `shoal node update --label-rm {HOLD_LABEL} {holder}`"))
    })
}

/// The reason to refuse a node that supports levels up to `supported`, if the cluster's level is
/// higher.
pub fn refusal(supported: u32, level: u32) -> Option<String> {
    (supported < level).then(|| {
        format!(
            "the cluster is at feature level {level}, but this node supports up to {supported}: \
             upgrade this node"
        )
    })
}

/// A line for `info` while an upgrade is unfinished.
pub fn warning(nodes: &[&Node], level: u32) -> Option<String> {
    let described: Vec<_> =
        nodes.iter().copied().filter(|node| node.description.is_some()).collect();
    if let Some(names) = names(&described, |node| of_node(node) < level) {
        return Some(format!("nodes below feature level {level} are refused: upgrade {names}"));
    }
    let newest = described.iter().map(|node| of_node(node)).max().filter(|&it| it > level)?;
    let step = next_step(nodes, newest)?;
    Some(format!("the cluster is at feature level {level}; to reach level {newest}, {step}"))
}

fn holds(node: &Node) -> bool {
    node.spec.labels.contains_key(HOLD_LABEL)
}

/// The first few names of the `chosen` nodes, for a message.
pub fn names(nodes: &[&Node], chosen: impl Fn(&Node) -> bool) -> Option<String> {
    let chosen = nodes.iter().filter(|node| chosen(node));
    let mut names: Vec<_> = chosen.map(|node| format!("`{}`", node.display_name())).collect();
    names.sort();
    match names.len() {
        0 => None,
        1..=NAMES_MAX => Some(names.join(", ")),
        count => Some(format!("{} and {} more", names[..NAMES_MAX].join(", "), count - NAMES_MAX)),
    }
}
