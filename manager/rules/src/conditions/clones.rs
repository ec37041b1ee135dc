//! The rules for a node whose disk was booted on another machine.

use super::inputs::{Finding, Inputs, listed};
use crate::arguments;
use crate::cluster::clones;
use shoal_model::cluster::clones::Choice;
use shoal_model::messages::relocation::REGROUP_COMMAND;
use shoal_model::monitoring::condition::{Cause, ConditionKind as Kind, Severity, Subject};
use shoal_model::{Node, NodeState};

pub(super) fn of_node(inputs: &Inputs<'_>, node: &Node) -> Option<Finding> {
    if !node.is_cloned() {
        return None;
    }
    let about = inputs.about(Subject::Node(node.id), &node.display_name(), None);
    let mut machines = clones::machines(node);
    machines.sort_by_key(|(_, id)| node.choice_about(*id) != Some(Choice::Chosen));
    let roles = machines.iter().map(|(word, id)| match node.choice_about(*id) {
        None if node.is_down() => format!("{word} was the node and is down"),
        None => format!("{word} is the node"),
        Some(Choice::Chosen) => format!("{word} is chosen and has not taken over yet"),
        Some(Choice::Stopping) => format!("{word} has to stop"),
        Some(Choice::Open | Choice::Rejected) => format!("{word} is kept out"),
    });
    let reason = format!(
        "node `{}` exists on more than one machine: {}. Choose one; then run `shoal leave \
         --force` on the machine that is kept out to make it standalone",
        about.name,
        listed(roles)
    );
    let (first, _) = machines.first()?;
    let command = format!("shoal node choose {} {first}", arguments::node(inputs.state, node));
    Some(about.plain_warning(Kind::NodeCloned, &reason, &command).graded(Severity::Critical, true))
}

/// Reports the cluster's only manager if it sees its own node as down. The manager is evidently
/// running, but not at the address that nodes connect to.
pub(super) fn of_moved_manager(inputs: &Inputs<'_>, node: &Node) -> Option<Finding> {
    let is_alone = matches!(inputs.memory.members.as_slice(), [only] if only.node_id == node.id);
    let manager =
        node.manager.as_ref().filter(|_| is_alone && node.status.state == NodeState::Down)?;
    let about = inputs.about(Subject::Node(node.id), &node.display_name(), None);
    let reason = format!(
        "node `{}` is running, but does not respond at its address {}. If this machine has a new \
         address, and is not a clone of a server that is still running, specify the current \
         addresses of all nodes",
        about.name,
        manager.addr.ip()
    );
    let finding = about.plain_warning(Kind::NodeDown, &reason, REGROUP_COMMAND);
    Some(finding.graded(Severity::Critical, true).caused_by(Some(Cause::NodeDown(node.id))))
}
