//! Describes a replica group, and what is left of it without a node.

use super::members::{Absence, Members, members_on};
use crate::{Moment, arguments};
use shoal_model::control::{GroupLoss, MemberLoss};
use shoal_model::monitoring::sentence::{Sentence, ToSentence as _};
use shoal_model::sentence;
use shoal_model::spec::replica_group::DETECTED_MEMBERS_MIN;
use shoal_model::{NodeId, Service, Timestamp, Volume};
use shoal_store::{ReplicaGroup, State, holds_node};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of services listed in the name of an automatically detected group.
const NAMES_MAX: usize = 5;

/// Returns the group's display name, such as "replica group `db`", or "the replica group of `db1`,
/// `db2`, `db3`".
fn name(group: &ReplicaGroup<'_>) -> Sentence {
    if let Some(name) = group.declared_name {
        let stack = group.services.first().and_then(|service| service.stack());
        return sentence!("replica group `{name}`", name = Sentence::owned(name, stack));
    }
    let names = group.services.iter().take(NAMES_MAX).map(|it| sentence!("`{it}`", it));
    let more = (group.services.len() > NAMES_MAX).then(|| "…".to_sentence());
    sentence!("the replica group of {names}", names = Sentence::join(names.chain(more), ", "))
}

/// The line of a plan that names the service's group.
pub fn describe(state: &State, service: &Service) -> Option<String> {
    let group = state.replica_group(service)?;
    let pace = match service.rollout().parallelism {
        0 => "all at once".to_owned(),
        1 => "one at a time".to_owned(),
        budget => format!("{budget} at a time"),
    };
    let origin = match (group.declared_name, service.stack()) {
        (Some(_), _) => "",
        (None, Some(_)) => " (detected; `x-replica-group: false` turns that off)",
        (None, None) => " (detected; `--replica-group off` turns that off)",
    };
    Some(format!("in {}{origin}: its {} members stop {pace}", name(&group), group.size()))
}

/// Describes the node that runs a majority of the service's group, if there is one and the cluster
/// has other nodes.
pub fn colocated_majority(state: &State, service: &Service, now: Timestamp) -> Option<Sentence> {
    let members = Members::of(state, service, now.into())?;
    let mut counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    for node_id in members.all.iter().filter_map(|member| member.node_id) {
        *counts.entry(node_id).or_default() += 1;
    }
    let (node_id, count) = counts.into_iter().max_by_key(|(_, count)| *count)?;
    let size = members.all.len();
    (size >= DETECTED_MEMBERS_MIN && count > size / 2 && state.nodes_len() > 1).then(|| {
        sentence!(
            "node `{node}` has {count} of the {size} members of {group}",
            node = Sentence::public(state.node_name(node_id)),
            count,
            size,
            group = name(&members.group)
        )
    })
}

/// Describes the effect of losing a node on each replica group that has a member running on it.
pub fn losses(state: &State, node_id: NodeId, now: Moment) -> Vec<GroupLoss> {
    let mut seen = BTreeSet::new();
    let groups = members_on(state, node_id, now)
        .filter(|(members, _)| seen.insert(members.group.services.first().map(|it| it.id)));
    let losses = groups.map(|(members, task)| {
        let (size, left) = (members.all.len(), remaining(&members, node_id));
        let group = name(&members.group);
        let text = match (left > size / 2, members.group.declared_name) {
            (true, _) => format!("{group} keeps {left} of {size} members"),
            (false, Some(_)) => {
                format!("{group} LOSES ITS MAJORITY: {left} of {size} members remain")
            }
            (false, None) => format!(
                "{group} LOSES ITS MAJORITY, if its members replicate each other: {left} of {size} \
                 remain"
            ),
        };
        let others = members.all.iter().filter(|member| !member.has(task));
        let unavailable = others.filter_map(|member| {
            let is_here = member.node_id == Some(node_id);
            Some(
                member
                    .unavailable(is_here.then_some(Absence::NodeDown(node_id)).or(member.absence)?),
            )
        });
        // A group that is all on one node can't be kept running through that node's reboot.
        let is_spread = members.all.iter().any(|member| member.node_id != Some(node_id));
        let blocker = members.over_budget(task, unavailable.collect()).filter(|_| is_spread);
        let obstacle = blocker.map(|it| match it.absence {
            Absence::NodeDown(id) if id == node_id => {
                format!("the node has several members of {group}")
            }
            _ => format!("{group} lacks {}", it.describe(state)),
        });
        let is_lasting = blocker.is_some_and(|it| it.absence.is_lasting());
        GroupLoss { text, obstacle, is_lasting }
    });
    losses.collect()
}

/// Returns the number of members that are serving on nodes other than `without`.
fn remaining(members: &Members<'_>, without: NodeId) -> usize {
    let serving = members.all.iter().filter(|member| {
        member.task.is_some() && !matches!(member.absence, Some(Absence::NodeUnreachable(_)))
    });
    serving.filter(|member| member.node_id != Some(without)).count()
}

/// Returns the impact of losing a volume, if it belongs to one member and other members are
/// serving.
pub fn member_loss(state: &State, volume: &Volume, now: Timestamp) -> Option<MemberLoss> {
    let mut services = volume.bound_slots.iter().filter_map(|key| state.service(key.service_id));
    let members = services.find_map(|service| Members::of(state, service, now.into()))?;
    let (size, left) = (members.all.len(), remaining(&members, volume.node_id));
    let is_declared = members.group.declared_name.is_some();
    let reset = format!("`shoal volume reset {}`", arguments::volume(state, volume));
    let group = name(&members.group);
    let text = if is_declared {
        format!(
            "{left} of {size} members of {group} remain: run {reset} to start this member empty, \
             so that it can copy the data from the others"
        )
    } else {
        format!(
            "{left} of {size} members of {group} remain. If they replicate each other, run \
             {reset} so that this member can copy the data from them. If they are shards or \
             separate databases, they don't have its data"
        )
    };
    (left > 0).then_some(MemberLoss { text, is_declared })
}

/// How many other members of the groups that use the volume run on the node.
pub fn peers_on(state: &State, volume: &Volume, node_id: NodeId) -> usize {
    let services = volume.bound_slots.iter().filter_map(|key| state.service(key.service_id));
    let groups = services.filter_map(|service| state.replica_group(service));
    let ids = BTreeSet::from_iter(groups.flat_map(|group| group.services).map(|it| it.id));
    let tasks = state.tasks_by_node(node_id).filter(|task| ids.contains(&task.service_id));
    let is_peer =
        |task: &shoal_model::Task| !volume.bound_slots.contains(&shoal_store::slot_of(task));
    tasks.filter(|task| holds_node(task) && is_peer(task)).count()
}
