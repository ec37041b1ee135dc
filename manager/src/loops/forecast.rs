//! Runs the real loops on a copy of the store, with nodes on which every task starts at once and
//! stays healthy.
//!
//! Nothing is proposed. Waits take no time: the copy's clock jumps to their end.

use super::orchestrator::Orchestrator;
use super::reaper::Reaper;
use super::scheduler::SchedulerLoop;
use crate::runner::Reconciler as _;
use shoal_model::store::command::{Command, Outcome, Rejection, StoreAction};
use shoal_model::{
    NodeId, NodeState, ServiceId, Task, TaskId, TaskState, TaskStatus, Timestamp, Volume,
};
use shoal_rules::requests::stack_commit::TrialStore;
use shoal_rules::task::in_rotation;
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::{Entity, State, holds_node};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// How far the clock advances per round. Each round needs a distinct time, because the loops order
/// tasks by their timestamps.
const ROUND: Duration = Duration::from_micros(1);

pub(crate) struct Forecast {
    pub(crate) state: State,
    /// For each service that was written, the fewest tasks that served at any time.
    pub(crate) serving_min: BTreeMap<ServiceId, u64>,
    now: Moment,
    ids: Arc<dyn IdSource>,
    orchestrator: Orchestrator,
    scheduler: SchedulerLoop,
    reaper: Reaper,
    /// Whether the cluster would have a leader. Without a leader no loop runs.
    pub(crate) has_leader: bool,
    /// Tasks whose changes their simulated nodes have not processed yet.
    unseen: BTreeSet<TaskId>,
    /// Tasks that may still have to report a proof of health.
    unproven: BTreeSet<TaskId>,
}

impl Forecast {
    pub(crate) fn new(state: State, wall: Timestamp, ids: Arc<dyn IdSource>) -> Self {
        let mut scheduler = SchedulerLoop::for_forecast();
        scheduler.reset(&state);
        Self {
            state,
            serving_min: BTreeMap::new(),
            now: wall.into(),
            ids,
            orchestrator: Orchestrator::without_deadlines(),
            scheduler,
            reaper: Reaper::default(),
            has_leader: true,
            unseen: BTreeSet::new(),
            unproven: BTreeSet::new(),
        }
    }

    pub(crate) fn apply(&mut self, actions: Vec<StoreAction>) -> Result<(), Rejection> {
        if actions.is_empty() {
            return Ok(());
        }
        let command = Command { time: self.now.wall, author: None, actions };
        let (outcome, changes) = self.state.apply(self.state.version().0 + 1, &command);
        if let Outcome::Rejected(rejection) = outcome {
            return Err(rejection);
        }
        for change in &changes {
            let service = match change.newest() {
                Some(Entity::Task(task)) => {
                    self.unseen.insert(task.id);
                    self.state.service(task.service_id)
                }
                Some(Entity::Service(service)) => {
                    self.serving_min.entry(service.id).or_insert(u64::MAX);
                    self.unseen.extend(self.state.tasks_by_service(service.id).map(|task| task.id));
                    Some(service)
                }
                _ => None,
            };
            // A scheduled job would start runs for ever, and the forecast would never end.
            if service.is_none_or(|service| service.spec.schedule.is_none()) {
                self.orchestrator.note(change, &self.state);
            }
            self.scheduler.note(change, &self.state);
            self.reaper.note(change, &self.state);
        }
        Ok(())
    }

    /// Includes the service in the plan, even if no action changes it.
    pub(crate) fn watch(&mut self, id: ServiceId) {
        self.serving_min.entry(id).or_insert(u64::MAX);
    }

    /// Lets a running job complete in the next step.
    pub(crate) fn assume_completion(&mut self, job: TaskId) {
        self.unseen.insert(job);
    }

    /// Skips the steps of a move or a failover: the volume is on the node at once.
    pub(crate) fn assume_holder(&mut self, volume: &Volume, node_id: NodeId) {
        self.state.assume_holder(volume, node_id);
        self.scheduler.reset(&self.state);
    }

    /// Runs every loop and every simulated node once. Returns false if nothing more will happen.
    pub(crate) fn step(&mut self) -> Result<bool, Rejection> {
        let before = self.state.version();
        let mut waits = Pass::default();
        let loops = if self.has_leader { 3 } else { 0 };
        for turn in 0..loops {
            let state = &self.state;
            let ids = &*self.ids;
            let pass = match turn {
                0 => self.orchestrator.plan(state, self.now, ids),
                1 => self.scheduler.plan(state, self.now, ids),
                _ => self.reaper.plan(state, self.now, ids),
            };
            pass.wake_after.into_iter().for_each(|wait| waits.wake_after(wait));
            self.apply(pass.actions)?;
        }
        for (id, fewest) in &mut self.serving_min {
            let tasks = self.state.tasks_by_service(*id);
            let serves = |it: &&Arc<Task>| in_rotation(&self.state, it);
            *fewest = (tasks.filter(serves).count() as u64).min(*fewest);
        }
        self.unproven.extend(&self.unseen);
        let unseen = std::mem::take(&mut self.unseen).into_iter();
        let reports = unseen.filter_map(|id| self.report(self.state.task(id)?)).collect();
        self.apply(reports)?;
        self.prove(&mut waits)?;
        let wait = if self.state.version() == before { waits.wake_after } else { Some(ROUND) };
        let Some(wait) = wait else { return Ok(false) };
        let elapsed = self.now.elapsed.saturating_add(wait);
        self.now = Moment { wall: self.now.wall.plus(wait), elapsed, ..self.now };
        Ok(true)
    }

    /// Reports the proofs of health that are due, assuming that each task serves without
    /// interruption.
    fn prove(&mut self, waits: &mut Pass) -> Result<(), Rejection> {
        let mut reports = Vec::new();
        self.unproven.retain(|id| {
            let task = self.state.task(*id).filter(|task| in_rotation(&self.state, task));
            let Some((task, times)) = task.and_then(|it| Some((it, it.proof_times?))) else {
                return false;
            };
            let served = self.now.wall.since(task.serving_since());
            let proof = times.proof_after(served);
            if proof > task.status.proof {
                let status = Box::new(TaskStatus { proof, ..task.status.clone() });
                reports.push(StoreAction::SetTaskStatus { task_id: task.id, status });
            }
            let next = times.next_after(proof);
            next.inspect(|needed| waits.wake_after(needed.saturating_sub(served))).is_some()
        });
        self.apply(reports)
    }

    fn report(&self, task: &Task) -> Option<StoreAction> {
        let node = self.state.node(task.node_id.filter(|_| holds_node(task))?)?;
        if matches!(node.status.state, NodeState::Down | NodeState::Disconnected) {
            return None;
        }
        let is_newest = task.spec_version == self.state.service(task.service_id)?.spec_version;
        let state = match (task.desired, task.status.state) {
            (TaskState::Ready, TaskState::Ready) => return None,
            (TaskState::Ready, _) => TaskState::Ready,
            (TaskState::Running, TaskState::Running) if task.of_job => TaskState::Complete,
            // An old task that is unhealthy stays so.
            (TaskState::Running, TaskState::Running) if task.status.ready || !is_newest => {
                return None;
            }
            (TaskState::Running, _) => TaskState::Running,
            _ => TaskState::Shutdown,
        };
        let at = self.now.wall;
        let ready = state == TaskState::Running;
        let status = Box::new(TaskStatus { state, at, ready, ..task.status.clone() });
        Some(StoreAction::SetTaskStatus { task_id: task.id, status })
    }
}

impl TrialStore for Forecast {
    fn state(&self) -> &State {
        &self.state
    }

    fn apply(&mut self, actions: Vec<StoreAction>) -> Result<(), Rejection> {
        Self::apply(self, actions)
    }

    fn watch(&mut self, id: ServiceId) {
        Self::watch(self, id);
    }
}
