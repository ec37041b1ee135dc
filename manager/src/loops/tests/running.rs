//! The loops as they run: on tokio, over an in-memory consensus.

use crate::context::Context;
use crate::loops::orchestrator::Orchestrator;
use crate::loops::run_while_leading;
use crate::runner;
use async_trait::async_trait;
use parking_lot::Mutex;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::store::command::{Command, Object, Outcome, StoreAction};
use shoal_model::{
    Node, NodeDescription, NodeId, RaftNodeId, Resources, Service, ServiceId, ServiceMode,
    ServiceSpec, TaskState, Timestamp, Version, testing,
};
use shoal_rules::IdSource;
use shoal_store::consensus::{Consensus, Leadership, Member, ProposeError, WallClock};
use shoal_store::{State, Store};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// How long a test waits for the loops. It is far beyond what they need, and far below the period
/// of their full passes.
const DEADLINE: Duration = Duration::from_secs(10);

/// Maximum number of actions that this consensus takes at once, so that plans are split.
const PIECE_MAX: usize = 7;

/// An in-memory consensus with a single manager.
struct Alone {
    store: Store,
    index: AtomicU64,
    leadership: watch::Sender<Leadership>,
    /// The outcome of the next proposal is not reported.
    lose_next: AtomicBool,
    /// The proposal whose outcome `lose_next` has withheld. It takes effect just before the next
    /// proposal.
    late: Mutex<Option<Vec<StoreAction>>>,
}

impl Alone {
    fn new(store: &Store, leadership: Leadership) -> Arc<Self> {
        Arc::new(Self {
            store: store.clone(),
            index: AtomicU64::new(0),
            leadership: watch::Sender::new(leadership),
            lose_next: AtomicBool::new(false),
            late: Mutex::new(None),
        })
    }

    fn commit(&self, actions: Vec<StoreAction>) -> Result<Version, ProposeError> {
        let index = self.index.fetch_add(1, Ordering::SeqCst) + 1;
        let time = Timestamp(0);
        match self.store.apply(index, &Command { time, author: None, actions }) {
            Outcome::Applied { version } => Ok(version),
            Outcome::Rejected(rejection) => Err(ProposeError::Rejected(rejection)),
        }
    }
}

#[async_trait]
impl Consensus for Alone {
    async fn propose_as(
        &self,
        _: Option<std::sync::Arc<shoal_model::Author>>,
        actions: Vec<StoreAction>,
    ) -> Result<Version, ProposeError> {
        tokio::task::yield_now().await;
        if !self.leadership.borrow().is_leader() {
            return Err(ProposeError::NotLeader { leader: None });
        }
        if actions.len() > PIECE_MAX {
            return Err(ProposeError::TooLarge { bytes: actions.len(), bytes_max: PIECE_MAX });
        }
        if self.lose_next.swap(false, Ordering::SeqCst) {
            *self.late.lock() = Some(actions);
            return Err(ProposeError::Unknown { reason: "too few managers answered".to_owned() });
        }
        if let Some(late) = self.late.lock().take() {
            self.commit(late)?;
        }
        self.commit(actions)
    }

    async fn read_barrier(&self) -> Result<(), ProposeError> {
        Ok(())
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    async fn add_member(&self, _: RaftNodeId, _: ManagerPeer) -> Result<(), ProposeError> {
        Err(ProposeError::NotLeader { leader: None })
    }

    async fn remove_member(&self, _: RaftNodeId) -> Result<(), ProposeError> {
        Err(ProposeError::NotLeader { leader: None })
    }

    fn members(&self) -> Vec<Member> {
        Vec::new()
    }

    async fn transfer_leadership(&self, _: Option<RaftNodeId>) -> Result<(), ProposeError> {
        Err(ProposeError::NotLeader { leader: None })
    }
}

struct FrozenClock;

impl WallClock for FrozenClock {
    fn now(&self) -> Timestamp {
        Timestamp(0)
    }
}

struct Counter(AtomicU64);

impl IdSource for Counter {
    fn bits(&self) -> u128 {
        u128::from(self.0.fetch_add(1, Ordering::SeqCst))
    }
}

fn node(id: u128) -> StoreAction {
    StoreAction::Create(Object::Node(Box::new(Node {
        description: Some(NodeDescription {
            resources: Resources { nano_cpus: 1 << 40, memory_bytes: 1 << 40 },
            ..NodeDescription::default()
        }),
        ..testing::ready_node(NodeId::from_bits(id))
    })))
}

fn service(replicas: u64) -> StoreAction {
    StoreAction::Create(Object::Service(Box::new(testing::service(
        ServiceId::from_bits(1),
        ServiceSpec {
            name: "web".to_owned(),
            mode: ServiceMode::Replicated { replicas },
            ..ServiceSpec::default()
        },
    ))))
}

fn assigned(state: &State) -> usize {
    let tasks = state.tasks();
    tasks.filter(|task| task.status.state == TaskState::Assigned).count()
}

/// Waits until `count` tasks have a node.
async fn until_assigned(store: &Store, count: usize) {
    let mut watcher = store.watch();
    let reached = async {
        while assigned(&store.view()) != count {
            watcher.next().await.unwrap();
        }
    };
    if tokio::time::timeout(DEADLINE, reached).await.is_err() {
        panic!("{} of {count} tasks have a node", assigned(&store.view()));
    }
}

/// Yields many times, so that all other runnable tokio tasks can run.
async fn idle() {
    for _ in 0..1_000 {
        tokio::task::yield_now().await;
    }
}

fn context(consensus: &Arc<Alone>, cancel: &CancellationToken) -> Context {
    Context {
        author: None,
        gate: None,
        share_turn: Arc::default(),
        registries: None,
        nodes: None,
        gauge: Default::default(),
        identity: shoal_transport::IdentityHandle::new(None),
        store: consensus.store.clone(),
        consensus: Arc::clone(consensus) as Arc<dyn Consensus>,
        clock: Arc::new(FrozenClock),
        ids: Arc::new(Counter(AtomicU64::new(100))),
        netfeeds: crate::netfeed::NetFeeds::new(),
        volume_feeds: crate::volume_feeds::VolumeFeeds::default(),
        lost_quorum: Default::default(),
        is_reached: Default::default(),
        analysis_results: Default::default(),
        lost_images: Default::default(),
        ingress: Default::default(),
        lookups: Default::default(),
        providers: crate::dns_providers::Providers::default(),
        budgets: crate::write_budget::Budgets::default(),
        turns: Arc::default(),
        writer_turn: Arc::default(),
        cancel: cancel.clone(),
    }
}

#[tokio::test]
async fn plan_whose_outcome_is_unknown_is_not_made_a_second_time() {
    let store = Store::new();
    let consensus = Alone::new(&store, Leadership::Leader { term: 1 });
    consensus.commit(vec![node(1), service(3)]).unwrap();
    consensus.lose_next.store(true, Ordering::SeqCst);
    let cancel = CancellationToken::new();
    let context = context(&consensus, &cancel);
    let orchestrator = shoal_spawn::spawn(runner::run(context, Orchestrator::default()));
    let mut watcher = store.watch();
    while store.view().tasks_len() == 0 {
        watcher.next().await.unwrap();
    }
    idle().await;
    assert_eq!(store.view().tasks_len(), 3);
    cancel.cancel();
    orchestrator.await.unwrap();
}

#[tokio::test]
async fn loops_act_while_leading_only() {
    let store = Store::new();
    let consensus = Alone::new(&store, Leadership::Follower { leader: None });
    let cancel = CancellationToken::new();
    let loops = shoal_spawn::spawn(run_while_leading(context(&consensus, &cancel)));
    consensus.commit((1..=5).map(node).collect()).unwrap();
    consensus.commit(vec![service(100)]).unwrap();
    idle().await;
    assert_eq!(store.view().tasks_len(), 0, "a follower makes no tasks");

    consensus.leadership.send_replace(Leadership::Leader { term: 1 });
    until_assigned(&store, 100).await;

    let follower = Leadership::Follower { leader: None };
    consensus.leadership.send_replace(follower);
    idle().await;
    consensus.leadership.send_replace(Leadership::Leader { term: 2 });
    let mut scaled = Service::clone(store.view().service_by_name("web").unwrap());
    scaled.spec.mode = ServiceMode::Replicated { replicas: 120 };
    let scaled = StoreAction::Update(Object::Service(Box::new(scaled)));
    consensus.commit(vec![scaled]).unwrap();
    until_assigned(&store, 120).await;

    cancel.cancel();
    loops.await.unwrap();
}
