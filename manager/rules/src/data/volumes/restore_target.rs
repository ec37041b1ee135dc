//! Chooses the target node of a restore, and finds the data that the restore leaves behind on other
//! nodes. Does no I/O.

use super::placement::{UnfitNode, check_storage, check_tasks, companions, mates, rank, summary};
use super::restore::{Part, Plan};
use crate::data::colocation::Groups;
use crate::task::capacity;
use shoal_model::volume::programs::check_programs;
use shoal_model::{Availability, Node, NodeId, Volume};
use shoal_store::{State, check_properties};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// No node can take the volumes of a plan.
#[derive(Debug, thiserror::Error)]
#[error("no node is eligible: {reasons}")]
pub struct NoNode {
    reasons: String,
}

/// Chooses the node for all volumes of the plan. They stay on their primary node if it has their
/// data.
///
/// Whether tasks can run there is only a preference, because in a disaster labels may be missing
/// and nodes paused.
pub fn choose(state: &State, plan: &Plan<'_>) -> Result<NodeId, NoNode> {
    let members = plan.parts.iter().map(|part| part.member);
    let held =
        members.clone().filter(|member| !member.is_lost(state)).find_map(|member| member.volume);
    if let Some(volume) = held {
        return Ok(volume.node_id);
    }
    let volumes: Vec<&Volume> = members.filter_map(|member| member.volume).collect();
    let mut others: Vec<&Volume> =
        plan.left_out.iter().filter_map(|member| member.volume).collect();
    others.extend(volumes.iter().flat_map(|volume| mates(state, volume)));
    others.retain(|other| volumes.iter().all(|volume| volume.id != other.id));
    let check = |node: &Node| plan.parts.iter().try_for_each(|part| check_part(state, part, node));
    let ready: Vec<&Node> = state.nodes().filter_map(|node| state.ready_node(node.id)).collect();
    let best = ready.iter().filter(|node| check(node).is_ok()).min_by_key(|node| {
        let company = others.iter().filter(|other| destination(other) == node.id).count();
        let is_drained = node.spec.availability == Availability::Drain;
        // Constraints may require the host name, which a new machine may have taken over from a
        // lost one.
        let hostname = node.description.as_ref().map(|description| &description.hostname);
        let is_successor = plan.parts.iter().any(|part| Some(&part.backup.host) == hostname);
        let runs_tasks = volumes.iter().all(|volume| check_tasks(state, volume, node).is_ok());
        let mut claimants = volumes.iter().flat_map(|volume| state.volume_claimants(volume));
        let is_allowed = claimants.all(|(_, task)| check_properties(task, node).is_ok());
        let fit =
            (company, !is_drained, is_allowed, is_successor, runs_tasks && node.takes_tasks());
        let is_full = !capacity::fits_users(state, volumes.iter().copied(), node.id);
        (Reverse(fit), is_full, rank(state, &others, node))
    });
    best.map(|node| node.id).ok_or_else(|| NoNode {
        reasons: summary(ready.iter().filter_map(|node| check(node).err())),
    })
}

fn check_part(state: &State, part: &Part<'_>, node: &Node) -> Result<(), UnfitNode> {
    check_programs(node, &part.repository.location)?;
    if let Some(volume) = part.member.volume {
        return check_storage(state, volume, node);
    }
    let name = part.member.name;
    match state.volume_by_name(node.id, name).or_else(|| state.name_rival(node.id, name)) {
        Some(_) => Err(UnfitNode::NameTaken { node: node.display_name(), name: name.to_owned() }),
        None => Ok(()),
    }
}

/// A restore would separate a volume from data that its services need on the same node.
#[derive(Debug, thiserror::Error)]
#[error(
    "its services could not start, because they also need {what}, which stays on node `{node}`. \
     Restore it with `--node {node}`, then move all their data (`shoal volume move` moves all \
     their volumes); or use `--force` to continue anyway"
)]
pub struct LeavesData {
    what: String,
    node: String,
}

/// Checks that moving the `restored` volumes to `target` leaves no required data behind on a
/// reachable node. Data on a lost node has to be brought over afterwards, as [`stranded`] explains.
pub fn check_company(
    state: &State,
    restored: &[&Volume],
    target: NodeId,
) -> Result<(), LeavesData> {
    let leaving = restored.iter().filter(|volume| volume.node_id != target);
    let mut needed = leaving.flat_map(|volume| {
        let mut others = companions(state, volume);
        others.retain(|other| {
            other.has_local_data()
                && !other.status.awaits_data
                && restored.iter().all(|it| it.id != other.id)
        });
        let others =
            others.into_iter().map(|it| (format!("volume `{}`", it.name), destination(it)));
        let paths = paths_beside(state, volume).into_iter();
        others.chain(paths.map(|(path, id)| (format!("the path `{path}`"), id)))
    });
    let left = needed.find(|(_, id)| *id != target && state.ready_node(*id).is_some());
    left.map_or(Ok(()), |(what, id)| Err(LeavesData { what, node: state.node_name(id) }))
}

/// Returns the host paths with data that are bound by the volume's services or by services
/// co-located with them, each with its node.
fn paths_beside<'a>(state: &'a State, volume: &Volume) -> BTreeSet<(&'a str, NodeId)> {
    let groups = Groups::new(state).of_volume(volume);
    let own =
        state.volume_claimants(volume).into_iter().map(|(service, task)| (service, task.slot));
    let linked = groups.iter().flat_map(|group| group.services()).map(|service| (service, 1));
    let limits = own
        .chain(linked)
        .flat_map(|(it, slot)| state.path_limits(&it.spec.task, (&it.spec.name, slot)));
    let pinned = limits.filter(|limit| limit.homes.len() == 1);
    pinned.filter_map(|limit| Some((limit.bind.source, *limit.homes.first()?))).collect()
}

/// Returns instructions for the user about each volume or host path that tasks need together with
/// this volume, but that is not moving to the same node.
pub fn stranded(state: &State, volume: &Volume) -> Vec<String> {
    let target = destination(volume);
    let node = state.node_name(target);
    let advice = |other: &Volume| {
        let name = &other.name;
        let is_off = if state.node(other.node_id).is_some() { " --node-is-off" } else { "" };
        let command = |verb: &str| format!("`shoal volume {verb} {name} --node {node}{is_off}`");
        let way_out = if state.ready_node(other.node_id).is_some() {
            format!("`shoal volume move {name} {node}`")
        } else if other.whole_copies().any(|(id, _)| id == target) {
            command("failover")
        } else if other.policy.backup.is_some() {
            command("restore")
        } else {
            format!("{}, which makes it empty", command("reset"))
        };
        let holder = state.place(other.node_id);
        format!(
            "Volume `{name}` is still on {holder}, and no task that mounts it can start on {node}: run {way_out}."
        )
    };
    let paths = paths_beside(state, volume).into_iter().filter(|(_, id)| *id != target);
    let paths = paths.map(|(path, id)| {
        format!(
            "The data of `{path}` is still on {}, and no task that binds it can start on {node}: put \
             it there, and run `shoal node assign-path {node} {path}`.",
            state.place(id)
        )
    });
    let left = mates(state, volume).into_iter();
    left.filter(|other| other.has_local_data() && destination(other) != target)
        .map(advice)
        .chain(paths)
        .collect()
}

/// The node that has the volume once its operation has ended.
fn destination(volume: &Volume) -> NodeId {
    volume.status.operation.as_ref().map_or(volume.node_id, |operation| operation.target)
}
