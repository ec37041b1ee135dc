//! Finds the updates, drains and moves that are waiting, or would have to wait, for a member of a
//! replica group.

use crate::data::replica_group::{Absence, Member, Members, Unavailable, members_on};
use crate::orchestrator::{Reason, eviction, is_current};
use crate::task::{in_rotation, is_on_down_node, placement_admits};
use crate::{Failure, Moment, arguments};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use shoal_model::{NodeId, Service, Task, TaskState, Volume};
use shoal_store::{State, holds_node};

/// A task that an update, a drain or a move can't stop yet.
#[derive(Debug, Clone, Copy)]
pub struct Wait<'a> {
    pub task: &'a Task,
    pub blocker: Unavailable<'a>,
    work: Work,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Work {
    Update,
    Drain(NodeId),
    Move,
}

impl Wait<'_> {
    /// Says which member the task waits for, and how to override a wait that is not routine.
    pub fn describe(&self, state: &State) -> Sentence {
        let work = match self.work {
            Work::Update => "update",
            Work::Drain(_) => "drain",
            Work::Move => "move",
        };
        let wait = sentence!(
            "the {work} of `{task}` waits for {member}, because they are in one replica group",
            work,
            task = self.task,
            member = self.blocker.describe(state)
        );
        if self.is_routine(state) {
            return wait;
        }
        sentence!("{wait}. {how}", wait, how = self.work.how_to_override(state, self.task))
    }

    /// Whether the waiting operation is an update, as opposed to a drain or a move.
    pub fn is_of_update(&self) -> bool {
        self.work == Work::Update
    }

    /// Whether the wait is part of the normal course of a release: the other member has just been
    /// replaced, and nothing is wrong with it.
    pub fn is_routine(&self, state: &State) -> bool {
        let Unavailable { service, slot, absence } = self.blocker;
        let mut tasks = state.tasks_by_service(service.id).filter(|task| task.slot == slot);
        match absence {
            Absence::NodeDown(_)
            | Absence::NodeUnfit(_)
            | Absence::NodeUnreachable(_)
            | Absence::NoNode
            | Absence::ScaledAway => false,
            Absence::NodeRestarting(_) | Absence::Unreported(_) => true,
            Absence::NotReady | Absence::Unproven(_) => {
                let is_paused = service.unfinished_update().is_some_and(|it| it.state.is_paused());
                !is_paused
                    && tasks
                        .all(|it| it.desired > TaskState::Running || it.status.has_had_no_fault())
            }
        }
    }
}

impl Work {
    fn how_to_override(self, state: &State, task: &Task) -> Sentence {
        if let Self::Drain(id) = self
            && let Some(node) = state.node(id)
        {
            return sentence!(
                "To stop it anyway, run `shoal node drain --force --timeout 0 {node}`",
                node = Sentence::public(arguments::node(state, node))
            );
        }
        Sentence::public(match task.stack() {
            Some(_) => {
                "To stop several members at once, set `deploy.update_config.parallelism: 0`. If \
                 they don't replicate each other, set `x-replica-group: false`"
            }
            None => {
                "To stop several members at once, use `--update-parallelism 0`. If they don't \
                 replicate each other, use `--replica-group off`"
            }
        })
    }
}

/// Returns the most severe wait among the service's tasks.
pub fn wait_of<'a>(state: &'a State, service: &'a Service, now: Moment) -> Option<Wait<'a>> {
    let members = Members::of(state, service, now)?;
    let waits = state.tasks_by_service(service.id).filter_map(|task| wait(&members, task, now));
    waits.min_by_key(|wait| (!wait.blocker.absence.is_lasting(), wait.is_routine(state)))
}

/// Returns the services in the group whose updates are blocked while a member of `service` is not
/// working. A new spec for `service` may be the only way to unblock them.
pub fn waiting_for<'a>(state: &'a State, service: &'a Service, now: Moment) -> Vec<&'a Service> {
    let Some(members) = Members::of(state, service, now) else { return Vec::new() };
    let is_broken = |member: &Member<'_>| match member.absence {
        Some(Absence::Unproven(_)) => member.task.is_some_and(|it| !it.status.has_had_no_fault()),
        Some(Absence::Unreported(_)) | None => false,
        Some(_) => true,
    };
    let mut own = members.all.iter().filter(|member| member.service.id == service.id);
    if !own.any(is_broken) {
        return Vec::new();
    }
    let waits = |peer: &&Service| wait_of(state, peer, now).is_some_and(|it| it.is_of_update());
    members.group.services.iter().copied().filter(waits).collect()
}

/// The waits of the tasks on a node.
pub fn waits_on(state: &State, node_id: NodeId, now: Moment) -> Vec<Wait<'_>> {
    let waits = members_on(state, node_id, now).filter_map(|(all, task)| wait(&all, task, now));
    waits.collect()
}

fn wait<'a>(members: &Members<'a>, task: &'a Task, now: Moment) -> Option<Wait<'a>> {
    let state = members.state;
    let service = state.service(task.service_id).filter(|_| in_rotation(state, task))?;
    let node = state.node(task.node_id?).filter(|node| !node.is_down())?;
    let is_updated =
        service.unfinished_update().is_some_and(|it| it.state.is_moving() || it.awaits_start)
            && !is_current(state, service, task)
            && !service.starts_first();
    let work = match eviction(state, task, now) {
        Some(_) if node.drain().is_some() => Work::Drain(node.id),
        Some(Reason::Forced | Reason::Evicted(_)) => Work::Move,
        _ if is_updated => Work::Update,
        _ => return None,
    };
    Some(Wait { task, blocker: members.blocker(task, |_| false)?, work })
}

/// Refuses a change whose update would wait for a member that will not come back on its own.
/// `after` is the store with the change.
///
/// A change that replaces a member which does not serve is accepted, because it may be the fix.
pub fn check_updates<'a>(
    before: &State,
    after: &'a State,
    services: impl Iterator<Item = &'a Service>,
    now: Moment,
) -> Result<(), Failure> {
    let is_changed = |service: &Service| {
        before.service(service.id).is_some_and(|old| old.spec_version < service.spec_version)
    };
    let is_fixed = |service: &Service| {
        after.tasks_by_service(service.id).any(|task| {
            (task.desired == TaskState::Running && !task.status.ready)
                && !is_on_down_node(after, task)
                && (holds_node(task) || fits_its_volumes(after, service, task))
                && !is_current(after, service, task)
        })
    };
    for service in services.filter(|service| is_changed(service)) {
        let group = after.replica_group(service).into_iter().flat_map(|group| group.services);
        if group.filter(|member| is_changed(member)).any(is_fixed) {
            continue;
        }
        if let Some(wait) =
            wait_of(after, service, now).filter(|it| it.blocker.absence.is_lasting())
        {
            return Err(Failure::precondition(refusal(after, wait).to_string()));
        }
    }
    Ok(())
}

/// Whether the nodes that have the volumes of a task could run the service's current spec.
fn fits_its_volumes(state: &State, service: &Service, task: &Task) -> bool {
    state.volumes_bound_to(shoal_store::slot_of(task)).all(|volume| {
        let node = state.ready_node(volume.node_id);
        node.is_some_and(|node| placement_admits(node, &service.spec.task.placement))
    })
}

/// Refuses a move that would wait for a member that will not come back on its own.
pub fn check_move(state: &State, volume: &Volume, now: Moment) -> Result<(), Failure> {
    let mut waits = members_on(state, volume.node_id, now).filter_map(|(members, task)| {
        task.volumes.iter().find(|used| used.volume_id == volume.id)?;
        let blocker = members.blocker(task, |_| false).filter(|it| it.absence.is_lasting())?;
        Some(Wait { task, blocker, work: Work::Move })
    });
    waits.next().map_or(Ok(()), |wait| Err(Failure::precondition(refusal(state, wait).to_string())))
}

/// Rejects a drain if [`drain_refusal`] returns a reason.
pub fn check_drain(state: &State, node_id: NodeId, now: Moment) -> Result<(), Failure> {
    drain_refusal(state, node_id, now).map_or(Ok(()), |why| Err(Failure::precondition(why)))
}

/// Returns why a drain of the node could not finish. A member with a local volume stays down until
/// its node is activated again, so every such member on a drained node counts as unavailable, even
/// if it is still running.
pub fn drain_refusal(state: &State, node_id: NodeId, now: Moment) -> Option<String> {
    let is_drained = |id| id == node_id || state.node(id).is_some_and(|it| it.drain().is_some());
    members_on(state, node_id, now).find_map(|(members, task)| {
        let others = members.all.iter().filter(|member| !member.has(task));
        let gone = others.filter_map(|member| {
            let drained = member.node_id.filter(|id| member.is_pinned && is_drained(*id));
            let absence = member.absence.filter(|absence| absence.is_lasting());
            Some(member.unavailable(absence.or(drained.map(Absence::NodeUnfit))?))
        });
        let blocker = members.over_budget(task, gone.collect())?;
        let work = Work::Drain(node_id);
        Some(if blocker.absence == Absence::NodeUnfit(node_id) {
            format!(
                "`{}` and `{}.{}` are in one replica group, and would both stop. Add \
                 --move-volumes to move them one at a time. {}",
                task.name(),
                blocker.service.spec.name,
                blocker.slot,
                work.how_to_override(state, task)
            )
        } else {
            refusal(state, Wait { task, blocker, work }).to_string()
        })
    })
}

fn refusal(state: &State, Wait { task, blocker, work }: Wait<'_>) -> Sentence {
    sentence!(
        "`{task}` can't be stopped, because its replica group already lacks {member}. Bring that \
         member back first. {how}",
        task,
        member = blocker.describe(state),
        how = work.how_to_override(state, task)
    )
}
