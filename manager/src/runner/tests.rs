//! Tests of the guarantees that the runner gives to every loop.

use super::{FULL_PASS_PERIOD, Jobs, Reconciler, run, while_leading};
use crate::context::Context;
use crate::testing::{CountingIds, LocalConsensus, ManualClock};
use futures_util::FutureExt as _;
use shoal_model::store::command::{Object, ObjectKey, StoreAction};
use shoal_model::{NodeId, testing};
use shoal_rules::{IdSource, Moment, Pass};
use shoal_spawn::AbortOnDropHandle;
use shoal_store::consensus::{Consensus as _, Leadership};
use shoal_store::{Change, State, Store};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::time::sleep;

const JOB_TIME: Duration = Duration::from_secs(5);
const IGNORED_NODE: NodeId = NodeId::from_bits(1);

#[tokio::test(start_paused = true)]
async fn only_a_change_that_matters_causes_a_pass_before_the_next_full_one() {
    let mut manager = Manager::start();
    assert_eq!(manager.calls_after(Duration::ZERO).await, "reset plan");
    manager.create_node(IGNORED_NODE).await;
    assert_eq!(manager.calls_after(Duration::ZERO).await, "");
    assert_eq!(manager.calls_after(FULL_PASS_PERIOD).await, "reset plan");
}

#[tokio::test(start_paused = true)]
async fn the_pass_that_notices_a_jump_of_the_clock_is_a_full_one() {
    let mut manager = Manager::start();
    manager.calls_after(Duration::ZERO).await;
    manager.clock.advance(Duration::from_secs(3_600));
    manager.create_node(NodeId::from_bits(2)).await;
    assert_eq!(manager.calls_after(JOB_TIME).await, "note reset plan job wakeup plan");
}

#[tokio::test(start_paused = true)]
async fn a_jump_causes_only_one_full_pass_even_if_no_time_passes() {
    let mut manager = Manager::start();
    manager.calls_after(Duration::ZERO).await;
    manager.clock.advance(Duration::from_secs(3_600));
    manager.create_node(NodeId::from_bits(2)).await;
    assert_eq!(manager.calls.recv().await, Some("note"));
    manager.create_node(NodeId::from_bits(3)).await;
    assert_eq!(manager.calls_after(Duration::ZERO).await, "reset plan note plan");
}

#[tokio::test(start_paused = true)]
async fn passes_go_on_beside_a_job_and_its_end_causes_one() {
    let mut manager = Manager::start();
    manager.calls_after(Duration::ZERO).await;
    manager.create_node(NodeId::from_bits(2)).await;
    assert_eq!(manager.calls_after(JOB_TIME / 2).await, "note plan");
    manager.create_node(NodeId::from_bits(3)).await;
    assert_eq!(manager.calls_after(JOB_TIME / 2).await, "note plan job wakeup plan");
}

#[tokio::test(start_paused = true)]
async fn a_job_ends_with_its_term_and_the_next_term_starts_afresh() {
    let mut manager = Manager::start();
    manager.calls_after(Duration::ZERO).await;
    manager.create_node(NodeId::from_bits(2)).await;
    assert_eq!(manager.calls_after(Duration::ZERO).await, "note plan");
    manager.consensus.set_leadership(Leadership::Follower { leader: None });
    assert_eq!(manager.calls_after(FULL_PASS_PERIOD).await, "");
    manager.consensus.set_leadership(Leadership::Leader { term: 2 });
    assert_eq!(manager.calls_after(Duration::ZERO).await, "reset plan");
}

/// A loop that records its calls, and starts a job after a change unless one is running.
struct Recorder {
    calls: UnboundedSender<&'static str>,
    jobs: Jobs<(), ()>,
    is_dirty: bool,
}

impl Reconciler for Recorder {
    const NAME: &'static str = "recorder";

    async fn wakeup(&mut self) {
        self.jobs.next_ended().await;
        self.calls.send("wakeup").unwrap();
    }

    fn ignores(&self, change: &Change, _: &State) -> bool {
        change.key == ObjectKey::Node(IGNORED_NODE)
    }

    fn reset(&mut self, _: &State) {
        self.calls.send("reset").unwrap();
    }

    fn note(&mut self, _: &Change, _: &State) {
        self.calls.send("note").unwrap();
        self.is_dirty = true;
    }

    fn plan(&mut self, _: &State, _: Moment, _: &dyn IdSource) -> Pass {
        self.calls.send("plan").unwrap();
        if std::mem::take(&mut self.is_dirty) && !self.jobs.contains(()) {
            let calls = self.calls.clone();
            let job = async move {
                sleep(JOB_TIME).await;
                calls.send("job").unwrap();
            };
            self.jobs.start((), job.boxed());
        }
        Pass::default()
    }
}

/// A manager that runs a [`Recorder`] while it leads.
struct Manager {
    consensus: Arc<LocalConsensus>,
    clock: Arc<ManualClock>,
    calls: UnboundedReceiver<&'static str>,
    _running: AbortOnDropHandle<()>,
}

impl Manager {
    fn start() -> Self {
        let store = Store::new();
        let clock = Arc::new(ManualClock::default());
        let consensus = Arc::new(LocalConsensus::new(store.clone(), clock.clone()));
        let ids = Arc::new(CountingIds::default());
        let context = Context::new(store, consensus.clone(), clock.clone(), ids);
        let (sender, calls) = mpsc::unbounded_channel();
        let lead = move |term: Context| {
            let calls = sender.clone();
            run(term, Recorder { calls, jobs: Jobs::default(), is_dirty: false }).boxed()
        };
        let running = shoal_spawn::spawn(async move { while_leading(&context, lead).await });
        Self { consensus, clock, calls, _running: AbortOnDropHandle::new(running) }
    }

    async fn create_node(&self, id: NodeId) {
        let node = Object::Node(Box::new(testing::ready_node(id)));
        self.consensus.propose(vec![StoreAction::Create(node)]).await.unwrap();
    }

    /// Lets a little more than `time` pass, and returns the calls that were recorded since this was
    /// last called.
    async fn calls_after(&mut self, time: Duration) -> String {
        let step = Duration::from_millis(10);
        for _ in 0..=time.as_millis() / step.as_millis() {
            self.clock.advance(step);
            sleep(step).await;
        }
        Vec::from_iter(std::iter::from_fn(|| self.calls.try_recv().ok())).join(" ")
    }
}
