//! The status of each replica of a service. A replica is a slot, or a node of a global service.

use super::inputs::{GRACE, Why};
use crate::data::volumes::stranded;
use crate::orchestrator::missed_port;
use shoal_model::monitoring::condition::Cause;
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use shoal_model::task::{ExitRecord, RefusalKind};
use shoal_model::volume::SlotKey;
use shoal_model::{Availability, NodeId, Service, ServiceMode, Task, TaskState, Timestamp};
use shoal_store::{State, holds_node};
use std::collections::BTreeMap;
use std::time::Duration;

/// A task that makes no progress for this long, in addition to the time that its spec allows,
/// counts as stuck starting or stopping.
pub(super) const STEP_MAX: Duration = Duration::from_secs(600);

/// The replica counts of a service, not including a canary.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Replicas {
    /// The replicas that serve. Two tasks of one slot count once.
    pub ready: u64,
    /// The replicas that should serve. One that has completed and is not to be restarted is left
    /// out.
    pub desired: u64,
}

/// The tasks of one replica, oldest first. At least one is desired or still has a container.
pub(super) struct ReplicaTasks<'a> {
    state: &'a State,
    tasks: Vec<&'a Task>,
}

/// Counts the replicas of a service. `None` for a job, and for a service that is being removed.
///
/// A replica counts as ready only while its node is reachable. The condition rules are more
/// tolerant, and wait until the node is declared down.
pub fn replicas(state: &State, service: &Service) -> Option<Replicas> {
    let is_counted = service.spec.job.is_none() && !service.pending_delete;
    is_counted.then(|| {
        let places = places(state, service);
        let ready = places.iter().filter(|place| place.is_known_to_serve()).count() as u64;
        Replicas { ready, ..count(service, &places) }
    })
}

pub(super) fn count(service: &Service, places: &[ReplicaTasks<'_>]) -> Replicas {
    let count = |is: &dyn Fn(&ReplicaTasks<'_>) -> bool| {
        places.iter().filter(|place| is(place)).count() as u64
    };
    let all = match service.spec.mode {
        ServiceMode::Replicated { replicas } => replicas,
        ServiceMode::Global => places.len() as u64,
    };
    Replicas {
        ready: count(&|it| it.serves()),
        desired: all.saturating_sub(count(&|it| it.is_done())),
    }
}

pub(super) fn places<'a>(state: &'a State, service: &Service) -> Vec<ReplicaTasks<'a>> {
    // A node that can't run a global service now does not count as a missing replica.
    let is_eligible = |id: NodeId| state.node(id).is_some_and(|node| node.takes_tasks());
    let mut places: BTreeMap<_, Vec<&Task>> = BTreeMap::new();
    for task in state.tasks_by_service(service.id) {
        let is_earlier_run = task.of_job && task.spec_version < service.spec_version;
        if task.desired != TaskState::Remove && !service.is_canary(task) && !is_earlier_run {
            let place = (task.slot, task.node_id.filter(|_| task.slot == 0));
            places.entry(place).or_default().push(task);
        }
    }
    let open = places.into_iter().filter_map(|((_, node_id), mut tasks)| {
        tasks.sort_by_key(|task| (task.meta.created_at, task.id));
        let place = ReplicaTasks { state, tasks };
        let is_wanted = place.wanted().next().is_some();
        let is_open = match node_id {
            Some(id) => is_wanted && (is_eligible(id) || place.serves()),
            None => is_wanted || place.tasks.iter().any(|task| holds_node(task)),
        };
        is_open.then_some(place)
    });
    open.collect()
}

/// Returns the full disk that prevents a task from being scheduled. A scheduler refusal does not
/// list its nodes, so if several disks are full, none is blamed.
pub(super) fn full_disk(state: &State, task: &Task) -> Option<Cause> {
    let has = |kind: RefusalKind| task.status.refusals.iter().any(|it| it.filter == kind);
    // A task that is too large for other nodes may be too large for the node with the full disk
    // too, so the disk is not blamed then.
    if !has(RefusalKind::Disk) || has(RefusalKind::Resources) {
        return None;
    }
    let mut full = state.nodes().filter(|node| !node.is_down() && node.disk_shortage().is_some());
    let first = full.next()?;
    full.next().is_none().then_some(Cause::DiskLow(first.id))
}

/// Returns the startup time that the task's spec allows.
pub(super) fn start_period(task: &Task) -> Duration {
    let health_ns =
        task.spec.container.healthcheck.as_ref().map(|healthcheck| healthcheck.start_period_ns);
    let liveness_ms = task.spec.liveness.as_ref().map(|liveness| liveness.start_period_ms);
    health_ns
        .map(Duration::from_nanos)
        .max(liveness_ms.map(Duration::from_millis))
        .unwrap_or_default()
}

impl<'a> ReplicaTasks<'a> {
    pub(super) fn wanted(&self) -> impl DoubleEndedIterator<Item = &'a Task> {
        self.tasks.iter().copied().filter(|task| task.desired <= TaskState::Running)
    }

    pub(super) fn serves(&self) -> bool {
        self.serving().next().is_some()
    }

    fn serving(&self) -> impl Iterator<Item = &'a Task> {
        self.wanted().filter(|task| {
            task.status.state == TaskState::Running && task.status.ready && self.is_node_up(task)
        })
    }

    /// Whether the replica is confirmed to be serving. After a cluster restore, a node's state
    /// comes from the backup, so it does not count until the node has reported.
    fn is_known_to_serve(&self) -> bool {
        let mut nodes = self.serving().filter_map(|task| self.state.ready_node(task.node_id?));
        nodes.any(|node| !node.data.owes_report)
    }

    /// Whether the replica's task has completed, and its restart policy does not start it again.
    pub(super) fn is_done(&self) -> bool {
        self.wanted().next_back().is_some_and(|task| task.status.state == TaskState::Complete)
            && !self.serves()
    }

    /// Whether the replica is making normal progress towards serving, as during a deployment, a
    /// drain or a failover.
    pub(super) fn is_under_way(&self, now: Timestamp) -> bool {
        let is_stopping = |task: &Task| {
            let grace_ns = task.spec.container.stop_grace_period_ns.unwrap_or(0);
            let limit = STEP_MAX.saturating_add(Duration::from_nanos(grace_ns));
            task.desired > TaskState::Running
                && holds_node(task)
                && self.is_node_up(task)
                && now.since(task.meta.updated_at) < limit
        };
        self.tasks.iter().any(|task| is_stopping(task))
            || self.wanted().any(|task| self.is_starting(task, now) || self.is_resting(task))
    }

    /// Returns what prevents the replica from serving, as reported by the scheduler or a node, and
    /// a `Cause` if one is known.
    pub(super) fn obstacle(&self) -> Option<(Why, Option<Cause>)> {
        let newest = self.wanted().next_back().or(self.tasks.last().copied())?;
        if let Some((node_id, words)) = self.drained_holder(newest) {
            return Some((Why::Own(words), Some(Cause::NodeDrained(node_id))));
        }
        if let Some((node_id, words)) = stranded::describe(self.state, newest) {
            return Some((Why::Own(words), Some(Cause::NodeDown(node_id))));
        }
        let refusals = &newest.status.refusals;
        if let Some(main) = refusals.iter().max_by_key(|refusal| refusal.nodes) {
            // Also mention nodes that are not ready: the only node that would accept the task may
            // be down, which is then the real cause.
            let mut whole = main.clone();
            let absent = refusals.iter().find(|refusal| refusal.filter == RefusalKind::Ready);
            if let Some(absent) = absent.filter(|absent| absent.filter != main.filter) {
                whole.reason = format!("{}; {}", main.reason, absent.reason);
            }
            let cause = self.lost_node().or_else(|| full_disk(self.state, newest));
            return Some((Why::from(&whole), cause));
        }
        if let Some(node_id) = newest.node_id.filter(|_| !self.is_node_up(newest)) {
            let node = Sentence::public(self.state.node_in_words(node_id));
            return Some((
                Why::Own(sentence!("{node} is down", node)),
                Some(Cause::NodeDown(node_id)),
            ));
        }
        let mut tried = [newest].into_iter().chain(self.last_end(newest));
        let error = tried.find(|task| !task.status.err.is_empty()).map(|it| it.status.err.clone());
        let unready = || Why::Own(sentence!("`{newest}` is not ready", newest));
        Some((error.map_or_else(unready, Why::Quoted), None))
    }

    /// The node on which the replica last had a task, if that node is down.
    fn lost_node(&self) -> Option<Cause> {
        let id = self.tasks.iter().rev().find_map(|task| task.node_id)?;
        self.state.node(id)?.is_down().then_some(Cause::NodeDown(id))
    }

    /// The drained node that has a volume of this unassigned task, with an explanation. Docker's
    /// client can't show a warning when it drains a node, so this is where its user learns what has
    /// happened.
    fn drained_holder(&self, task: &Task) -> Option<(NodeId, Sentence)> {
        let slot = SlotKey { service_id: task.service_id, slot: task.slot };
        let drained = self.state.nodes().filter(|node| {
            task.node_id.is_none()
                && node.spec.availability == Availability::Drain
                && !node.is_down()
        });
        let volume =
            drained.flat_map(|node| self.state.volumes_by_node(node.id)).find(|volume| {
                volume.bound_slots.contains(&slot) && task.spec.mount_of(&volume.name).is_some()
            })?;
        let words = sentence!(
            "node `{node}` is drained, and stores its volume `{volume}`; activate the node, or \
             move the volume",
            node = Sentence::public(self.state.node_name(volume.node_id)),
            volume
        );
        Some((volume.node_id, words))
    }

    fn is_node_up(&self, task: &Task) -> bool {
        task.node_id.is_none_or(|id| self.state.node(id).is_some_and(|node| !node.is_down()))
    }

    /// The last task before `task` that had the same spec and has ended.
    fn last_end(&self, task: &Task) -> Option<&'a Task> {
        self.tasks.iter().copied().rfind(|other| {
            other.id != task.id
                && other.spec_version == task.spec_version
                && other.status.state.is_terminal()
        })
    }

    fn is_starting(&self, task: &Task, now: Timestamp) -> bool {
        let status = &task.status;
        let limit = STEP_MAX.saturating_add(start_period(task));
        let has_failed =
            |task: &Task| matches!(task.status.state, TaskState::Failed | TaskState::Rejected);
        let is_retry = task.not_before.is_some() || self.last_end(task).is_some_and(has_failed);
        let service = self.state.service(task.service_id);
        !status.state.is_terminal()
            && service
                .is_none_or(|service| missed_port(self.state, service, task, now.into()).is_none())
            && status.refusals.is_empty()
            && status.has_had_no_fault()
            && !status.exits.iter().any(ExitRecord::is_success)
            && !is_retry
            && self.is_node_up(task)
            && now.since(task.advanced_at.unwrap_or(task.meta.created_at)) < limit
    }

    /// Whether the task is waiting between runs. A program that does its work, exits, and is
    /// restarted after a long `--restart-delay` is a common way to run periodic work.
    fn is_resting(&self, task: &Task) -> bool {
        let delay = Duration::from_nanos(task.spec.restart.delay_ns.unwrap_or(0));
        let went_well = match task.status.exits.last() {
            Some(exit) => exit.is_success(),
            None => {
                self.last_end(task).is_some_and(|task| task.status.state == TaskState::Complete)
            }
        };
        went_well && delay > GRACE / 2 && task.status.refusals.is_empty() && self.is_node_up(task)
    }
}
