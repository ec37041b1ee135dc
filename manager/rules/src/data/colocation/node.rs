//! Finds the node of a co-location group: the one that stores its data, or else runs its tasks.

use super::capacity::summary;
use super::group::{Group, Groups, Member, linking_volumes};
use shoal_model::spec::RestartCondition;
use shoal_model::volume::{Claim, SlotKey, USED_BY_MAX, claimed};
use shoal_model::{Availability, Node, NodeId, ServiceId, Task, TaskSpec, TaskState, Volume};
use shoal_scheduler::{Relation, Tie};
use shoal_store::{State, holds_node, slot_of};
use std::collections::BTreeMap;

/// Returns the nodes to which a task is restricted by its group, if any. The store does not enforce
/// this.
pub fn tie_of(state: &State, task: &Task) -> Option<Tie> {
    let group = Groups::new(state).of_service(task.service_id)?;
    group.binds(state, task).then(|| group.tie(state))
}

/// Two volumes of a group that are on different nodes.
#[derive(Debug)]
pub(super) struct Split<'a>(&'a Volume, &'a Volume);

impl Split<'_> {
    /// Returns a description of the problem, and how to fix it.
    pub(super) fn explain(&self, state: &State) -> (String, String) {
        let [one, other] = [&self.0.name, &self.1.name];
        let [here, there] = [self.0, self.1].map(|volume| state.node_name(volume.node_id));
        if one == other {
            let fix = format!(
                "keep a volume for each replica with `x-together: off`, or stop the tasks on \
                 `{there}` and delete that node's volume with `shoal volume rm --cluster \
                 {one}@{there}`"
            );
            return (format!("nodes `{here}` and `{there}` each have a volume `{one}`"), fix);
        }
        (
            format!("volume `{one}` is on node `{here}`, and `{other}` on `{there}`"),
            format!(
                "move the volumes to one node, for example with `shoal volume move {other} {here}`"
            ),
        )
    }
}

impl Group<'_> {
    /// Whether the group decides where a member's task runs. A group never separates a task from
    /// the data that its slot already has.
    pub fn binds(&self, state: &State, task: &Task) -> bool {
        let mut own = state.volumes_bound_to(slot_of(task));
        !own.any(|volume| task.spec.mount_of(&volume.name).is_some())
            && path_home(state, &task.spec, &task.service_name).is_none()
            && (task.one_off.is_none() || task.spec.named_volumes().next().is_some())
            && (!self.is_single() || state.volumes().any(|volume| self.uses(volume)))
    }

    /// The group's node. If it has none yet, all nodes that have capacity for the whole group.
    pub fn tie(&self, state: &State) -> Tie {
        let tie = |nodes, rest: String, fix| Tie { nodes, reason: format!("{self}{rest}"), fix };
        let data = match self.data(state) {
            Ok(data) => data,
            Err(split) => {
                let (why, fix) = split.explain(state);
                return tie(Vec::new(), format!(", but {why}"), fix);
            }
        };
        if let Some(id) = self.home_by(state, &data) {
            let node = state.node_name(id);
            let holder = state.node(id).map(|node| &**node);
            let fix = match data.iter().find(|volume| volume.node_id == id) {
                Some(volume) => shoal_scheduler::way_out(volume, holder, data.len() > 1),
                None if self.node_of_paths(state).is_some() => format!(
                    "make node `{node}` able to run the task, or put the data of their paths on \
                     another node and run `shoal node assign-path NODE PATH`"
                ),
                None => format!("make node `{node}` able to run the task, or drain it"),
            };
            return tie(vec![id], format!(", and that node is `{node}`"), fix);
        }
        let checked = candidates(state, &data).map(|node| (node, self.check_start(state, node)));
        let (able, unable): (Vec<_>, Vec<_>) = checked.partition(|(_, capacity)| capacity.is_ok());
        let reasons = summary(
            unable.into_iter().filter_map(|(node, capacity)| Some((node, capacity.err()?))),
        );
        let rest = if able.is_empty() {
            format!(", but no node can run them all ({reasons})")
        } else {
            String::new()
        };
        let fix = "make one node able to run all of them, or add such a node".to_owned();
        tie(able.into_iter().map(|(node, _)| node.id).collect(), rest, fix)
    }

    /// The group's node, if it has one.
    pub fn home(&self, state: &State) -> Option<NodeId> {
        self.home_by(state, &self.data(state).ok()?)
    }

    /// Returns the group's tasks without data that still run on a different node than the group.
    /// Returns none unless their replacements could start immediately.
    pub fn stragglers<'s>(&self, state: &'s State) -> Vec<&'s Task> {
        let Some(home) = self.home(state).and_then(|id| state.node(id)) else { return Vec::new() };
        let released = self.members.iter().filter(|it| !it.is_waiting).filter_map(|it| it.service);
        let mut found = Vec::new();
        for service in released {
            found.extend(running(state, service.id).filter(|task| {
                // A task with an older spec is left to the running update.
                task.spec_version == service.spec_version
                    && task.node_id != Some(home.id)
                    && !task.of_job
                    && task.spec.restart.condition != RestartCondition::None
                    && state.volumes_of(task).all(|volume| volume.is_shared())
                    && task.spec.written_paths().next().is_none()
            }));
        }
        let is_open = || {
            home.disk_shortage().is_none()
                && self.check_start(state, home).is_ok()
                && !state.volumes().any(|volume| volume.is_closed() && self.uses(volume))
        };
        if !found.is_empty() && is_open() { found } else { Vec::new() }
    }

    /// Returns one volume from each node that has all of the group's volumes. Empty if the group
    /// has no volumes yet.
    pub(super) fn data<'s>(&self, state: &'s State) -> Result<Vec<&'s Volume>, Split<'s>> {
        let mut all = self.members.iter().flat_map(|member| volume_choices(state, member));
        let mut common = all.next().unwrap_or_default();
        for choice in all {
            let pair = common.first().zip(choice.first()).map(|(one, other)| Split(one, other));
            common.retain(|kept| choice.iter().any(|volume| volume.node_id == kept.node_id));
            if let Some(split) = pair.filter(|_| common.is_empty()) {
                return Err(split);
            }
        }
        Ok(common)
    }

    fn node_of_paths(&self, state: &State) -> Option<NodeId> {
        self.members
            .iter()
            .find_map(|member| path_home(state, &member.spec.task, &member.spec.name))
    }

    /// Chooses the group's node. If the volumes allow several nodes, the one with the most tasks
    /// wins. Moving the other tasks there only strengthens that majority, so they never move back.
    fn home_by(&self, state: &State, data: &[&Volume]) -> Option<NodeId> {
        if let [only] = data {
            return Some(only.node_id);
        }
        if let Some(id) = self.node_of_paths(state) {
            return Some(id);
        }
        let mut counts = BTreeMap::<NodeId, usize>::new();
        let tasks = self.services().flat_map(|service| running(state, service.id));
        for id in tasks.filter_map(|task| task.node_id) {
            *counts.entry(id).or_default() += 1;
        }
        let lasting = candidates(state, data).filter(|node| {
            counts.contains_key(&node.id)
                && Relation::counts(node)
                && node.spec.availability != Availability::Drain
                && self.check_space(state, node, |_| false).is_ok()
        });
        lasting.map(|node| node.id).max_by_key(|id| (counts.get(id), *id))
    }
}

/// Returns the nodes that a group can use, given the result of [`Group::data`].
pub(super) fn candidates<'s>(state: &'s State, data: &[&Volume]) -> impl Iterator<Item = &'s Node> {
    let nodes = state.nodes().map(|node| &**node);
    nodes.filter(move |node| data.is_empty() || data.iter().any(|it| it.node_id == node.id))
}

/// Returns the single node that has the data of a host path that the service bind-mounts.
fn path_home(state: &State, spec: &TaskSpec, service: &str) -> Option<NodeId> {
    let limits = state.path_limits(spec, (service, 1));
    limits.iter().find(|limit| limit.homes.len() == 1)?.homes.first().copied()
}

fn running(state: &State, service_id: ServiceId) -> impl Iterator<Item = &Task> {
    let tasks = state.tasks_by_service(service_id).map(|task| &**task);
    tasks.filter(|task| holds_node(task) && task.desired <= TaskState::Running)
}

/// Returns lists of candidate volumes. The member needs one volume from each list, following the
/// scheduler's rules for slots.
fn volume_choices<'s>(state: &'s State, member: &Member<'_>) -> Vec<Vec<&'s Volume>> {
    let volumes = || state.volumes().map(|volume| &**volume);
    let mut choices: Vec<_> = volumes().filter(|it| member.uses(it)).map(|it| vec![it]).collect();
    let service_id = member.service.map_or(ServiceId::MIN, |service| service.id);
    for name in linking_volumes(state, member.spec) {
        let named: Vec<_> = volumes().filter(|volume| volume.name == name).collect();
        if named.iter().any(|volume| member.uses(volume)) {
            continue;
        }
        for slot in (1..=member.tasks.max(1)).take(USED_BY_MAX) {
            let found =
                claimed(named.iter().copied(), SlotKey { service_id, slot }, &member.spec.name);
            let binding = found.filter(|(claim, _)| slot == 1 || *claim == Claim::SameSlot);
            choices.extend(binding.map(|(_, choice)| choice));
        }
    }
    choices
}
