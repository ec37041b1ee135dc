//! Queries the nodes' memory usage for the decisions of [`shoal_rules::task::capacity`]. Nothing is
//! persisted.
//!
//! The leader queries the nodes just before it decides. Every manager also polls them from time to
//! time, because a dead node can't report what its tasks need, and that node may have been the
//! leader.

use crate::poller::{self, Pause, Poller, QUERIES_AT_ONCE_MAX};
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use shoal_model::cluster::level;
use shoal_model::monitoring::readings::{MemoryReading, ReadMemory, Readings};
use shoal_model::rpc::query::NodeQuery as _;
use shoal_model::{Node, NodeId, Task, TaskState};
use shoal_rules::task::capacity;
use shoal_store::{Change, Entity, State, Store};
use shoal_transport::query::Nodes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A reading up to this old counts as current.
const FRESH_FOR: Duration = Duration::from_secs(1);

/// How long a decision waits for a node's reading. After that it uses the node's last reading.
const WAIT_MAX: Duration = Duration::from_millis(500);

/// After a node has failed to respond, no decision waits for it for this long.
const SILENT_FOR: Duration = Duration::from_secs(10);

/// The pause before the first round of readings after a new task. The pauses in `NEXT_PAUSES_S`
/// follow, until the task has warmed up.
const FIRST_PAUSE: Duration = Duration::from_secs(2);
const NEXT_PAUSES_S: [u64; 3] = [4, 10, 20];

/// The pause between rounds of readings while no task is new. It is long, so that the connections
/// to idle nodes are closed for most of the time.
const IDLE_PAUSE: Duration = Duration::from_secs(600);

/// This manager's readings. Clones share them. The default gauge queries no nodes.
#[derive(Clone, Default)]
pub struct Gauge {
    nodes: Option<Nodes>,
    known: Arc<Mutex<Known>>,
    /// Held during a refresh, so that concurrent requests cause only one refresh.
    turn: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Known {
    readings: Arc<Readings>,
    /// When each node's reading expires, so that a decision queries the node again.
    due_at: BTreeMap<NodeId, Instant>,
}

impl Gauge {
    pub(crate) fn new(nodes: Option<Nodes>) -> Self {
        Self { nodes, ..Self::default() }
    }

    /// Returns `state` with the latest memory readings attached.
    pub(crate) fn attach(&self, state: &State) -> State {
        state.with_readings(Arc::clone(&self.known.lock().readings))
    }

    /// Returns `state` with memory readings attached that are fresh enough for a decision.
    pub(crate) async fn measure(&self, state: &State) -> State {
        self.refresh(state).await;
        self.attach(state)
    }

    /// Queries the nodes that may be short of memory. Returns whether there were any.
    pub(crate) fn refresh<'a>(&'a self, state: &'a State) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let now = Instant::now();
            let is_due = move |known: &Known, id: NodeId| {
                known.due_at.get(&id).is_none_or(|at| *at <= now)
                    && !known.readings.nodes.get(&id).is_some_and(|it| capacity::has_plenty(it))
            };
            if self.choose(state, is_due).is_empty() {
                return false;
            }
            if let Ok(_turn) = timeout(WAIT_MAX, self.turn.lock()).await {
                self.ask(state, self.choose(state, is_due), WAIT_MAX).await;
            }
            true
        })
    }

    /// Polls the nodes until the future is dropped.
    pub(crate) async fn run(self, store: Store) {
        poller::poll(&store, MemoryPoller { gauge: &self, store: &store, rounds: 0 }).await;
    }

    /// Chooses the nodes to query in one round: among the nodes that are due, those that have
    /// waited longest.
    fn choose(&self, state: &State, is_due: impl Fn(&Known, NodeId) -> bool) -> Vec<NodeId> {
        if self.nodes.is_none() {
            return Vec::new();
        }
        let known = self.known.lock();
        let able = state.nodes().filter(|node| can_answer(node)).map(|node| node.id);
        let mut due: Vec<_> = able.filter(|id| is_due(&known, *id)).collect();
        due.sort_by_key(|id| known.due_at.get(id).copied());
        // In a larger cluster the nodes take turns, so that a decision never waits for two batches.
        due.truncate(QUERIES_AT_ONCE_MAX);
        due
    }

    async fn ask(&self, state: &State, ids: Vec<NodeId>, wait: Duration) {
        let Some(nodes) = &self.nodes else { return };
        let mut asked = Vec::new();
        for id in ids {
            let question = async move {
                let answer = timeout(wait, nodes.ask(Some(id), &ReadMemory)).await;
                self.record(id, answer.ok().and_then(Result::ok));
            };
            asked.push(question.boxed());
        }
        poller::ask_each(asked).await;
        let mut known = self.known.lock();
        known.due_at.retain(|id, _| state.node(*id).is_some());
        capacity::learn(state, Arc::make_mut(&mut known.readings));
    }

    fn record(&self, id: NodeId, answer: Option<MemoryReading>) {
        let mut known = self.known.lock();
        let pause = if answer.is_some() { FRESH_FOR } else { SILENT_FOR };
        known.due_at.insert(id, Instant::now() + pause);
        Arc::make_mut(&mut known.readings).nodes.extend(answer.map(|it| (id, Arc::new(it))));
    }
}

fn can_answer(node: &Node) -> bool {
    !node.is_down()
        && node.description.as_ref().is_some_and(|it| it.feature_level_max >= level::V0_3)
}

struct MemoryPoller<'a> {
    gauge: &'a Gauge,
    store: &'a Store,
    /// The rounds since a task last started. The first only waits for [`FIRST_PAUSE`].
    rounds: usize,
}

impl Poller for MemoryPoller<'_> {
    fn round(&mut self, is_early: bool) -> BoxFuture<'_, Pause> {
        Box::pin(async move {
            let earlier = if is_early { 0 } else { self.rounds };
            self.rounds = earlier.saturating_add(1);
            let Some(readings) = earlier.checked_sub(1) else { return Pause::Fixed(FIRST_PAUSE) };
            let state = self.store.view();
            let all = self.gauge.choose(&state, |_, _| true);
            self.gauge.ask(&state, all, ReadMemory.deadline()).await;
            let idle = NEXT_PAUSES_S.get(readings).copied().map_or(IDLE_PAUSE, Duration::from_secs);
            Pause::UntilChange { min: Duration::ZERO, idle }
        })
    }

    /// Whether the change means that a task has started.
    fn is_relevant(change: &Change) -> bool {
        let runs = |task: &Task| task.status.state == TaskState::Running;
        match (&change.before, &change.after) {
            (Some(Entity::Task(old)), Some(Entity::Task(new))) => runs(new) && !runs(old),
            _ => false,
        }
    }
}
