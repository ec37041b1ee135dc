//! The members of a replica group, and its disruption budget.

use crate::Moment;
use crate::task::proof::{Proofs, RETURN_REPORTED_WITHIN};
use crate::task::{in_rotation, placement_admits};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use shoal_model::task::proof::Proof;
use shoal_model::volume::SlotKey;
use shoal_model::{NodeId, NodeState, Service, ServiceMode, Task, TaskState};
use shoal_store::{ReplicaGroup, State, holds_node};
use std::collections::BTreeMap;
use std::time::Duration;

/// The members of one replica group at one moment.
pub struct Members<'a> {
    pub(crate) state: &'a State,
    pub group: ReplicaGroup<'a>,
    pub(crate) all: Vec<Member<'a>>,
}

/// One slot of a service in a group.
pub(crate) struct Member<'a> {
    pub(crate) service: &'a Service,
    pub(crate) slot: u64,
    /// The member's task that is currently serving.
    pub(crate) task: Option<&'a Task>,
    /// The node that has the member's volume, or else its task.
    pub(crate) node_id: Option<NodeId>,
    /// The member can run on no other node, because its volume is local.
    pub(crate) is_pinned: bool,
    pub(crate) absence: Option<Absence>,
}

/// Why a member is not available.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Absence {
    /// Its node is down, or was removed.
    NodeDown(NodeId),
    /// Its volume is on a node that is drained, or no longer satisfies its constraints.
    NodeUnfit(NodeId),
    /// The scheduler has found no node for it.
    NoNode,
    /// Its service is scaled to 0, but the other services of the group may still count on it.
    ScaledAway,
    /// It serves, but on a node that the overlay network does not reach.
    NodeUnreachable(NodeId),
    /// Its node is restarting, or has not reported to this leader yet.
    NodeRestarting(NodeId),
    NotReady,
    /// It is serving, but has not yet done so for its whole monitor window. Holds the remaining
    /// time, unless the wait will be ended by a report from its node.
    Unproven(Option<Duration>),
    /// Its node may have just returned from a reboot, and has not reported on it since. Holds the
    /// time for which such a report is still expected.
    Unreported(Duration),
}

/// A member that is not available.
#[derive(Debug, Clone, Copy)]
pub struct Unavailable<'a> {
    pub service: &'a Service,
    pub slot: u64,
    pub absence: Absence,
}

impl<'a> Members<'a> {
    /// The members of the service's group. `None` if it is in no group.
    pub fn of(state: &'a State, service: &'a Service, now: Moment) -> Option<Self> {
        let group = state.replica_group(service)?;
        let mut all = Vec::from_iter(group.services.iter().flat_map(|it| members(state, it, now)));
        if group.services.len() > 1 {
            all.extend(group.services.iter().filter_map(|it| scaled_away(state, it)));
        }
        // Members on one node reach each other without the overlay network.
        if all.windows(2).any(|pair| pair[0].node_id != pair[1].node_id) {
            all.iter_mut().for_each(|it| it.absence = it.unreachable(state).or(it.absence));
        }
        Some(Self { state, group, all })
    }

    /// Returns the member that must become available before `task` may be stopped for planned work.
    /// `is_stopping` identifies tasks whose stop has been decided but not stored yet.
    ///
    /// The budget is the update parallelism of the task's service, and 0 means no limit.
    pub fn blocker(
        &self,
        task: &Task,
        is_stopping: impl Fn(&Task) -> bool,
    ) -> Option<Unavailable<'a>> {
        let others = self.all.iter().filter(|member| !member.has(task));
        let unavailable = others.filter_map(|member| {
            let stops = member.task.is_some_and(&is_stopping).then_some(Absence::NotReady);
            Some(member.unavailable(stops.or(member.absence)?))
        });
        self.over_budget(task, unavailable.collect())
    }

    /// Returns the most serious of `unavailable` if they exhaust the disruption budget of the
    /// task's service.
    pub(crate) fn over_budget(
        &self,
        task: &Task,
        mut unavailable: Vec<Unavailable<'a>>,
    ) -> Option<Unavailable<'a>> {
        let budget = self.state.service(task.service_id)?.rollout().parallelism;
        unavailable.sort_by_key(|member| !member.absence.is_lasting());
        unavailable.get(usize::try_from(budget.checked_sub(1)?).ok()?).copied()
    }

    /// Returns the time until a member becomes available without any change in the store.
    pub fn next_change(&self) -> Option<Duration> {
        let waits = self.all.iter().filter_map(|member| match member.absence? {
            Absence::Unproven(left) => left,
            Absence::Unreported(left) => Some(left),
            _ => None,
        });
        waits.min()
    }
}

impl<'a> Member<'a> {
    pub(crate) fn has(&self, task: &Task) -> bool {
        (self.service.id, self.slot) == (task.service_id, task.slot)
    }

    fn unreachable(&self, state: &State) -> Option<Absence> {
        let node = state.ready_node(self.task.filter(|task| task.needs_network())?.node_id?)?;
        node.is_unreachable.then_some(Absence::NodeUnreachable(node.id))
    }

    pub(crate) const fn unavailable(&self, absence: Absence) -> Unavailable<'a> {
        Unavailable { service: self.service, slot: self.slot, absence }
    }
}

impl Absence {
    /// Whether the member stays unavailable until somebody intervenes.
    pub const fn is_lasting(self) -> bool {
        matches!(self, Self::NodeDown(_) | Self::NodeUnfit(_) | Self::NoNode | Self::ScaledAway)
    }
}

impl Unavailable<'_> {
    /// Names the member and its trouble, as in "`db.2`, which is not ready".
    pub fn describe(&self, state: &State) -> Sentence {
        let name = format!("{}.{}", self.service.spec.name, self.slot);
        let node = |id| Sentence::public(state.node_name(id));
        let why = match self.absence {
            Absence::NodeDown(id) if state.node(id).is_none() => {
                Sentence::public("whose node was removed")
            }
            Absence::NodeDown(id) => sentence!("whose node `{node}` is down", node = node(id)),
            Absence::NodeUnfit(id) if state.node(id).is_some_and(|it| it.drain().is_some()) => {
                sentence!("whose node `{node}` is drained", node = node(id))
            }
            Absence::NodeUnfit(id) => {
                sentence!("whose node `{node}` does not satisfy its constraints", node = node(id))
            }
            Absence::NodeRestarting(id) => {
                sentence!("whose node `{node}` is restarting", node = node(id))
            }
            Absence::NodeUnreachable(id) => {
                sentence!(
                    "whose node `{node}` is unreachable from the other nodes",
                    node = node(id)
                )
            }
            Absence::ScaledAway => Sentence::public("whose service is scaled to 0"),
            Absence::NoNode => Sentence::public("which no node can run"),
            Absence::NotReady => Sentence::public("which is not ready"),
            Absence::Unproven(_) => Sentence::public("which has not passed its monitor window"),
            Absence::Unreported(_) => Sentence::public("whose node has not reported on it yet"),
        };
        sentence!("`{name}`, {why}", name = Sentence::owned(name, self.service.stack()), why)
    }
}

/// The tasks in rotation on a node that belong to a group, each with its group.
pub(crate) fn members_on(
    state: &State,
    node_id: NodeId,
    now: Moment,
) -> impl Iterator<Item = (Members<'_>, &Task)> {
    let tasks = state.tasks_by_node(node_id).filter(|task| in_rotation(state, task));
    tasks.filter_map(move |task| {
        Some((Members::of(state, state.service(task.service_id)?, now)?, &**task))
    })
}

/// Returns a member for each existing slot of the service, plus an empty one for each missing slot.
fn members<'a>(state: &'a State, service: &'a Service, now: Moment) -> Vec<Member<'a>> {
    let ServiceMode::Replicated { replicas } = service.spec.mode else { return Vec::new() };
    let mut slots: BTreeMap<u64, Vec<&Task>> = BTreeMap::new();
    for task in state.tasks_by_service(service.id).filter(|task| !service.is_canary(task)) {
        if task.desired <= TaskState::Running
            || (task.desired == TaskState::Shutdown && holds_node(task))
        {
            slots.entry(task.slot).or_default().push(task);
        }
    }
    let replicas = usize::try_from(replicas).unwrap_or(usize::MAX);
    // A slot that has only a stopping task may have been removed by scaling down, so keep it only
    // if the service is short of replicas.
    let is_wanted = |tasks: &Vec<&Task>| tasks.iter().any(|it| it.desired <= TaskState::Running);
    let mut missing = replicas.saturating_sub(slots.values().filter(|it| is_wanted(it)).count());
    slots.retain(|_, tasks| {
        let is_missing = !is_wanted(tasks) && missing > 0;
        missing -= usize::from(is_missing);
        is_wanted(tasks) || is_missing
    });
    let empty = Vec::from_iter((1..).filter(|slot| !slots.contains_key(slot)).take(missing));
    slots.extend(empty.into_iter().map(|slot| (slot, Vec::new())));
    let proofs = Proofs { state, service, now };
    slots.into_iter().map(|(slot, tasks)| member(proofs, slot, &tasks)).collect()
}

/// Returns the member for a service that is scaled to 0, if it has run before and left a volume.
fn scaled_away<'a>(state: &'a State, service: &'a Service) -> Option<Member<'a>> {
    let volume = state.volumes_bound_to(SlotKey { service_id: service.id, slot: 1 }).next()?;
    let (node_id, absence) = (Some(volume.node_id), Some(Absence::ScaledAway));
    (service.spec.mode == ServiceMode::Replicated { replicas: 0 }).then_some(Member {
        service,
        slot: 1,
        task: None,
        node_id,
        is_pinned: true,
        absence,
    })
}

fn member<'a>(proofs: Proofs<'a>, slot: u64, tasks: &[&'a Task]) -> Member<'a> {
    let Proofs { state, service, .. } = proofs;
    let serving = tasks.iter().copied().filter(|task| in_rotation(state, task));
    let task = serving.max_by_key(|task| proofs.of(task));
    let key = SlotKey { service_id: service.id, slot };
    let is_mounted = |name: &str| tasks.iter().any(|task| task.spec.mount_of(name).is_some());
    let volume = state.volumes_bound_to(key).find(|volume| is_mounted(&volume.name));
    let placed = task.or_else(|| tasks.iter().copied().find(|task| holds_node(task)));
    let node_id = volume.map(|volume| volume.node_id).or(placed.and_then(|task| task.node_id));
    let is_pinned = volume.is_some();
    let absence = match node_id.map(|id| (id, state.node(id))) {
        Some((id, None)) => Some(Absence::NodeDown(id)),
        Some((id, Some(node))) if node.is_shutting_down() && !node.is_down() => {
            Some(Absence::NodeRestarting(id))
        }
        Some((id, Some(node))) if node.is_down() => Some(Absence::NodeDown(id)),
        Some((id, Some(node)))
            if node.status.state != NodeState::Ready || node.hold_until.is_some() =>
        {
            Some(Absence::NodeRestarting(id))
        }
        _ if task.is_some() => task.and_then(|it| unproven(proofs, it).or(unreported(proofs, it))),
        Some((id, Some(node)))
            if is_pinned && !placement_admits(node, &service.spec.task.placement) =>
        {
            Some(Absence::NodeUnfit(id))
        }
        _ if placed.is_none() && tasks.iter().any(|task| !task.status.refusals.is_empty()) => {
            // If the volume has an operation, the task may only be waiting for a move or a restore
            // to finish, so don't report that it has no node.
            let is_moving = volume.is_some_and(|volume| volume.status.operation.is_some());
            Some(if is_moving { Absence::NotReady } else { Absence::NoNode })
        }
        _ => Some(Absence::NotReady),
    };
    Member { service, slot, task, node_id, is_pinned, absence }
}

/// Returns `Absence::Unproven` if the task has not yet served for its monitor window. Passing that
/// window is normally permanent, but a container that has restarted since must catch up with its
/// peers again.
fn unproven(proofs: Proofs<'_>, task: &Task) -> Option<Absence> {
    if proofs.of(task) < Proof::Window {
        return Some(Absence::Unproven(proofs.next_change(task)));
    }
    let is_first_run = task.status.restarts == 0 && task.status.has_had_no_fault();
    let window = Duration::from_nanos(proofs.service.window_ns());
    let left = window.saturating_sub(proofs.now.age(task.serving_since()));
    (!is_first_run && !left.is_zero()).then_some(Absence::Unproven(Some(left)))
}

/// Returns `Absence::Unreported` if the task's status is older than a recent change of its node.
/// The store shows a returning node as ready before it has the node's reports, and does not record
/// which change was a return.
fn unreported(proofs: Proofs<'_>, task: &Task) -> Option<Absence> {
    let node = proofs.state.node(task.node_id?)?;
    let left = RETURN_REPORTED_WITHIN.saturating_sub(proofs.now.age(node.meta.updated_at));
    (task.meta.version < node.meta.version && !left.is_zero()).then_some(Absence::Unreported(left))
}
