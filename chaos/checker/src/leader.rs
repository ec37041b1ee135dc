//! The leader's in-memory state: its control loops, the gate that delays stops for connection
//! draining, and its record of heartbeats.

use crate::time::{Time, whole_seconds};
use shoal_manager::Reconciler;
use shoal_manager::dispatcher::gate::Gate;
use shoal_manager::dispatcher::leases::SessionLease;
use shoal_manager::dispatcher::liveness::Liveness;
use shoal_manager::loops::orchestrator::Orchestrator;
use shoal_manager::loops::reaper::Reaper;
use shoal_manager::loops::scheduler::SchedulerLoop;
use shoal_model::store::command::StoreAction;
use shoal_model::{NodeId, TaskId};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_store::State;
use std::rc::Rc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A control loop's timer is ignored if it is further away than this. An example is the timer that
/// orphans a node's tasks after a day.
const HORIZON: Duration = Duration::from_secs(3_600);

/// One of the leader's control loops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loop {
    Orchestrator,
    Scheduler,
    Reaper,
}

impl Loop {
    pub(crate) const ALL: [Self; 3] = [Self::Orchestrator, Self::Scheduler, Self::Reaper];
}

/// The leader's state about the nodes, which lasts for one term.
#[derive(Debug, Clone)]
pub(crate) struct Dispatcher {
    pub(crate) gate: Gate,
    pub(crate) liveness: Liveness,
    /// Each worker's session, indexed by worker.
    pub(crate) sessions: Vec<Option<Session>>,
}

#[derive(Debug, Clone)]
pub(crate) struct Session {
    pub(crate) lease: SessionLease,
    /// The worker has received a complete set of assignments. It sends no heartbeat before that.
    pub(crate) is_synced: bool,
    /// The second of the last heartbeat that was answered.
    pub(crate) renewed_at: Option<u64>,
    /// The tasks whose changes have not been sent yet.
    pub(crate) outbox: Vec<TaskId>,
}

/// The control loops of one term, and what each would propose now.
#[derive(Debug, Clone)]
pub(crate) struct Loops {
    /// The second at which the term began.
    pub(crate) since: u64,
    orchestrator: Orchestrator,
    reaper: Reaper,
    /// The second at which the loops first saw each node down or removed.
    pub(crate) down_since: Vec<(NodeId, u64)>,
    /// The actions that each control loop proposes, indexed by [`Loop`].
    pub(crate) proposals: [Option<Rc<[StoreAction]>>; 3],
    /// The seconds until a loop wants its next pass.
    pub(crate) alarm: Option<u64>,
}

impl Dispatcher {
    pub(crate) fn new(state: &State, workers: usize, time: Time) -> Self {
        let mut gate = Gate::new(time.instant());
        gate.look_at_all(state, time.instant());
        Self { gate, liveness: Liveness::new(time.instant()), sessions: vec![None; workers] }
    }

    /// Puts a task into the outbox of the worker with this index, if that has a session.
    pub(crate) fn send(&mut self, index: Option<usize>, task_id: TaskId) {
        if let Some(session) = index.and_then(|index| self.sessions[index].as_mut())
            && !session.outbox.contains(&task_id)
        {
            session.outbox.push(task_id);
        }
    }
}

impl Loops {
    pub(crate) fn new(time: Time) -> Self {
        Self {
            since: time.second,
            orchestrator: Orchestrator::default(),
            reaper: Reaper::default(),
            down_since: Vec::new(),
            proposals: Default::default(),
            alarm: None,
        }
    }

    /// Runs a full pass of each control loop. A real loop may also run one at any time.
    pub(crate) fn plan(&mut self, state: &State, nodes: impl Iterator<Item = NodeId>, time: Time) {
        let elapsed = Duration::from_secs(time.second - self.since);
        let now = Moment { wall: time.wall(), elapsed, since_jump: None };
        let ids = Ids::of_next_entry(state);
        // Skip the scheduler if there is no task to place. It would only rebalance, which no search
        // requests.
        let placed = match state.tasks_unassigned().next() {
            Some(_) => full_pass(&mut SchedulerLoop::default(), state, now, &ids),
            None => Pass::default(),
        };
        let passes = [
            full_pass(&mut self.orchestrator, state, now, &ids),
            placed,
            full_pass(&mut self.reaper, state, now, &ids),
        ];
        let alarms = passes.iter().filter_map(|pass| pass.wake_after);
        self.alarm = alarms.filter(|wait| *wait < HORIZON).min().map(whole_seconds);
        self.proposals = passes.map(|pass| (!pass.actions.is_empty()).then(|| pass.actions.into()));
        let known = std::mem::take(&mut self.down_since);
        for id in nodes.filter(|id| state.node(*id).is_none_or(|node| node.is_down())) {
            let since = known.iter().find(|(known, _)| *known == id).map(|(_, since)| *since);
            self.down_since.push((id, since.unwrap_or(time.second)));
        }
    }
}

pub(crate) fn full_pass(own: &mut impl Reconciler, state: &State, now: Moment, ids: &Ids) -> Pass {
    own.reset(state);
    own.plan(state, now, ids)
}

/// Generates ids that increase with the log entry they are created for, so that older objects have
/// lower ids.
pub(crate) struct Ids(AtomicU64);

impl Ids {
    pub(crate) const fn of_next_entry(state: &State) -> Self {
        Self(AtomicU64::new((state.version().0 + 1) << 8))
    }
}

impl IdSource for Ids {
    fn bits(&self) -> u128 {
        u128::from(self.0.fetch_add(1, Ordering::Relaxed))
    }
}
