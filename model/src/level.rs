//! Feature levels: a cluster uses only what all of its nodes support. See docs/guides/upgrades.md.

use crate::node::{Node, NodeState};

/// The newest level that this binary supports. It also supports all older ones.
pub const FEATURE_LEVEL: u32 = if cfg!(feature = "next-version") { 4 } else { 3 };

/// From this level on, `apply` checks every placement rule of an assignment.
pub const ALL_PLACEMENT_RULES: u32 = 2;

/// From this level on, an announced restart extends the lease of the node, and only the node ends its hold.
pub const HELD_LEASES: u32 = 2;

/// From this level on, there are secrets and configs.
pub const SECRETS: u32 = 3;

/// From this level on, the ingress network can be replaced by one of any name, and holds virtual addresses.
pub const OWN_INGRESS: u32 = 3;

/// From this level on, nodes pass images to each other.
pub const SHARED_IMAGES: u32 = 3;

/// From this level on, the leader makes plans, and updates can be steered.
pub const STEERING: u32 = 3;

/// From this level on, a service remembers which objects its spec was sent without.
pub const LEFT_OUT: u32 = 3;

/// From this level on, the resolvers of all nodes answer with a TTL of zero.
pub const UNCACHED_NAMES: u32 = 3;

/// From this level on, the history of tasks can be unlimited. Older managers would show a number that clients can't read.
pub const WHOLE_HISTORY: u32 = 3;

/// From this level on, services take `host-gateway`, and placeholders in the options and labels of volumes.
pub const LATE_VALUES: u32 = 3;

/// From this level on, fencing has a timeout of its own, and a fenced task is never updated start-first.
pub const FENCE_TIMEOUT: u32 = 3;

/// Nodes report the progress of pulls and the store notes when a task advances, so updates have a default deadline.
pub const DEFAULT_DEADLINE: u32 = 3;

/// From this level on, a volume remembers the slots that have used it.
pub const VOLUME_USERS: u32 = 3;

/// From this level on, `apply` stores no description that takes another node's host name or WireGuard key.
pub const UNIQUE_CLAIMS: u32 = 3;

/// From this level on, every node learns the addresses of all daemons, and not only those of its peers in the mesh.
pub const ALL_DAEMONS: u32 = 3;

/// From this level on, Raft's membership holds the members' keys, and a member can be asked for it.
pub const MEMBER_KEYS: u32 = 3;

/// From this level on, `apply` also keeps the store's invariants when a node or a network is written as a whole.
pub const WHOLE_OBJECT_RULES: u32 = 3;

/// The level does not rise while any node has this label, whatever its value.
pub const HOLD_LABEL: &str = "shoal.hold-feature-level";

/// Maximum number of nodes that one message names.
const NAMES_MAX: usize = 5;

/// The newest level that `node` is known to support.
pub fn of_node(node: &Node) -> u32 {
    match (&node.description, node.status.state) {
        (Some(description), _) => description.feature_level_max.max(1),
        // A join that was never finished runs nothing, and must not hold the cluster back.
        (None, NodeState::Down) if node.manager.is_none() => u32::MAX,
        (None, _) => 1,
    }
}

/// The level that a cluster of these nodes may rise to.
pub fn allowed_by<'a>(nodes: impl Iterator<Item = &'a Node>) -> u32 {
    let each = nodes.map(|node| if holds(node) { 1 } else { of_node(node) });
    each.min().unwrap_or(1).min(FEATURE_LEVEL)
}

/// The user's next step towards `level`; `None` if no node is in the way.
pub fn next_step(nodes: &[&Node], level: u32) -> Option<String> {
    let older = names(nodes, |node| node.description.is_some() && of_node(node) < level);
    older.map(|names| format!("upgrade or remove {names}")).or_else(|| {
        let holder = nodes.iter().find(|node| holds(node))?.display_name();
        Some(format!("run `shoal node update --label-rm {HOLD_LABEL} {holder}`"))
    })
}

/// The reason to refuse a node that supports up to `supported`, if the cluster is past that.
pub fn refusal(supported: u32, level: u32) -> Option<String> {
    let supported = supported.max(1);
    (supported < level).then(|| {
        format!(
            "the cluster is at feature level {level}, but this node supports up to {supported}: \
             upgrade this node"
        )
    })
}

/// A line for `info` while an upgrade is unfinished.
pub fn warning(nodes: &[&Node], level: u32) -> Option<String> {
    let described: Vec<_> = nodes.iter().copied().filter(|it| it.description.is_some()).collect();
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
