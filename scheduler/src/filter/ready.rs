//! The filter for nodes that are up and take tasks.

use super::rule::{Filter, names};
use crate::node::{Candidate, NodeEntry};
use shoal_model::task::RefusalKind;
use shoal_model::{Availability, NodeState};

pub(super) struct ReadyFilter;

/// Conditions that keep a node from taking tasks, in reporting order.
const STANDINGS: [(&str, NodeCondition); 7] = [
    ("down", NodeCondition::Down),
    ("disconnected", NodeCondition::Disconnected),
    ("not heard from yet", NodeCondition::Unknown),
    ("shutting down", NodeCondition::ShuttingDown),
    ("drained", NodeCondition::Drained),
    ("paused", NodeCondition::Paused),
    ("removed", NodeCondition::Removed),
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum NodeCondition {
    Down,
    Disconnected,
    Unknown,
    ShuttingDown,
    Drained,
    Paused,
    Removed,
    Ready,
}

fn condition(entry: &NodeEntry) -> NodeCondition {
    let Some(node) = entry.node() else {
        return NodeCondition::Removed;
    };
    match (node.spec.availability, node.status.state) {
        (Availability::Drain, _) => NodeCondition::Drained,
        (Availability::Active | Availability::Pause, NodeState::Down) => NodeCondition::Down,
        (Availability::Active | Availability::Pause, NodeState::Disconnected) => {
            NodeCondition::Disconnected
        }
        (Availability::Active | Availability::Pause, NodeState::Unknown) => NodeCondition::Unknown,
        (_, NodeState::Ready) if node.is_shutting_down() => NodeCondition::ShuttingDown,
        (Availability::Pause, NodeState::Ready) => NodeCondition::Paused,
        (Availability::Active, NodeState::Ready) => NodeCondition::Ready,
    }
}

impl Filter for ReadyFilter {
    fn kind(&self) -> RefusalKind {
        RefusalKind::Ready
    }

    fn admits(&self, candidate: Candidate<'_>) -> bool {
        candidate.node.takes_tasks()
    }

    fn explain(&self, refused: &[&NodeEntry]) -> (String, String) {
        let of = |wanted: NodeCondition| {
            refused.iter().copied().filter(move |node| condition(node) == wanted)
        };
        let reason = STANDINGS
            .iter()
            .filter_map(|&(word, kind)| {
                let verb = match of(kind).count() {
                    0 => return None,
                    // Don't name removed nodes. Only their ids are left, which mean nothing to a
                    // user.
                    1 if kind == NodeCondition::Removed => {
                        return Some("a node was removed".to_owned());
                    }
                    count if kind == NodeCondition::Removed => {
                        return Some(format!("{count} nodes were removed"));
                    }
                    1 => "is",
                    _ => "are",
                };
                Some(format!("{} {verb} {word}", names(of(kind))))
            })
            .collect::<Vec<_>>()
            .join("; ");
        let held = |node: &&NodeEntry| {
            matches!(condition(node), NodeCondition::Drained | NodeCondition::Paused)
        };
        let fix = match refused.iter().copied().find(held) {
            Some(node) => format!(
                "run `shoal node update --availability active {}`, or add a node",
                node.name()
            ),
            None => "bring a node back online, or add a node".to_owned(),
        };
        (reason, fix)
    }
}
