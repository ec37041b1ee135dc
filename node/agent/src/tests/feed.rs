//! Tests of the network feed with a scripted sink, in paused time.

use super::{FakeRuntime, Fixture, ID, Manager, MemoryDisk, desired, start_with, task};
use crate::disk::AgentDisk;
use crate::network::{AgentNetwork, NetworkSink, SinkError};
use crate::presence::SessionState;
use crate::saved_network::SavedNetwork;
use async_trait::async_trait;
use parking_lot::Mutex;
use shoal_model::messages::netstate::{
    NetChange, NetFeedMessage, NetFeedRequest, NetKey, NetNetwork, NetProxy, NetRecord, NetState,
    NetUpdate,
};
use shoal_model::messages::session::{AssignmentsKind, ManagerMessage};
use shoal_model::network::Subnets;
use shoal_model::{NetworkId, NodeId, TaskId, TaskState, Version};
use shoal_transport::RpcStream;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A fake sink, which records its calls and behaves as the test configures it.
#[derive(Default)]
struct FakeSink {
    states: Mutex<Vec<Arc<NetState>>>,
    confirmed: Mutex<Vec<Version>>,
    leases: watch::Sender<Vec<bool>>,
    rotations: Mutex<u32>,
    /// The number of calls that fail before one succeeds.
    failures: Mutex<u32>,
    takes: Mutex<Duration>,
    /// The versions of the network state that the proxy was given.
    routed: Mutex<Vec<u64>>,
    draining: Mutex<BTreeSet<TaskId>>,
}

impl FakeSink {
    fn versions(&self) -> Vec<u64> {
        let states = self.states.lock();
        states.iter().map(|state| state.version.0).collect()
    }

    fn last(&self) -> Arc<NetState> {
        Arc::clone(self.states.lock().last().unwrap())
    }
}

#[async_trait]
impl NetworkSink for FakeSink {
    async fn apply(&self, state: Arc<NetState>) -> Result<Version, SinkError> {
        let takes = *self.takes.lock();
        tokio::time::sleep(takes).await;
        {
            let mut failures = self.failures.lock();
            if *failures > 0 {
                *failures -= 1;
                let reason = "the kernel is busy".to_owned();
                return Err(SinkError { reason });
            }
        }
        let version = state.version;
        self.states.lock().push(state);
        Ok(version)
    }

    async fn route(&self, state: Arc<NetState>) -> Result<(), SinkError> {
        self.routed.lock().push(state.version.0);
        Ok(())
    }

    async fn draining(&self) -> Option<BTreeSet<TaskId>> {
        Some(self.draining.lock().clone())
    }

    async fn confirmed(&self, version: Version) {
        self.confirmed.lock().push(version);
    }

    async fn lease(&self, live: bool) {
        self.leases.send_modify(|told| told.push(live));
    }

    async fn rotate_key(&self) -> Result<(), SinkError> {
        *self.rotations.lock() += 1;
        Ok(())
    }
}

struct FeedFixture {
    fixture: Fixture,
    sink: Arc<FakeSink>,
    disk: Files,
}

/// The files of a saved state.
#[derive(Default)]
struct Files {
    whole: Arc<MemoryDisk>,
    changes: Arc<MemoryDisk>,
}

fn saved_on(disk: &Files) -> SavedNetwork {
    SavedNetwork::new(|name| -> Arc<dyn AgentDisk> {
        Arc::clone(if name == "network" { &disk.whole } else { &disk.changes }) as _
    })
}

impl FeedFixture {
    async fn new() -> Self {
        Self::with(Arc::default(), Files::default()).await
    }

    async fn with(sink: Arc<FakeSink>, disk: Files) -> Self {
        let network = AgentNetwork {
            sink: Arc::clone(&sink) as Arc<dyn NetworkSink>,
            saved: saved_on(&disk),
        };
        let runtime = Arc::new(FakeRuntime::new());
        let fixture = start_with(runtime, Arc::default(), Some(network)).await;
        Self { fixture, sink, disk }
    }

    /// Opens a session, and returns the fake manager and the leader's end of the network feed.
    async fn feed(&mut self) -> (Manager, RpcStream) {
        let manager = self.fixture.session(Vec::new()).await;
        let feed = self.feed_again().await;
        (manager, feed)
    }

    async fn feed_again(&mut self) -> RpcStream {
        let limit = Duration::from_secs(10);
        let mut feed = tokio::time::timeout(limit, self.fixture.feeds.recv())
            .await
            .expect("a feed is opened")
            .unwrap();
        let hello: NetFeedRequest = feed.recv().await.unwrap().unwrap();
        assert_eq!(hello, NetFeedRequest::Hello);
        feed
    }
}

fn network(number: u128) -> NetChange {
    let subnet = "10.0.0.0/24".parse().unwrap();
    NetChange::Put(NetRecord::Network(NetNetwork {
        id: NetworkId::from_bits(number),
        name: format!("net{number}"),
        subnets: Subnets {
            ipv4: subnet,
            gateway: "10.0.0.1".parse().unwrap(),
            range: subnet,
            ipv6: None,
            gateway_ipv6: None,
        },
        internal: false,
        ingress: false,
        mtu: None,
    }))
}

fn removal(number: u128) -> NetChange {
    NetChange::Remove(NetKey::Network(NetworkId::from_bits(number)))
}

async fn send(
    feed: &mut RpcStream,
    (complete, more): (bool, bool),
    version: u64,
    changes: Vec<NetChange>,
) {
    let update = NetUpdate { complete, version: Version(version), changes, more };
    feed.send(&NetFeedMessage::Update(update)).await.unwrap();
}

const COMPLETE: (bool, bool) = (true, false);
const CHANGE: (bool, bool) = (false, false);

async fn applied(feed: &mut RpcStream) -> u64 {
    let limit = Duration::from_secs(20);
    let answer = tokio::time::timeout(limit, feed.recv()).await;
    match answer.expect("nothing is applied").unwrap().unwrap() {
        NetFeedRequest::Applied { version } => version.0,
        NetFeedRequest::Draining(_) => panic!("tasks that the leader has not asked for"),
        NetFeedRequest::Hello => panic!("a second hello"),
        NetFeedRequest::Polled(_) => panic!("an answer without a poll"),
        NetFeedRequest::Suspects(_) => panic!("suspects without probes"),
        NetFeedRequest::Proxy(_) => panic!("a report without a proxy"),
    }
}

fn networks(state: &NetState) -> Vec<u128> {
    state.networks.keys().map(|id| id.bits()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_state_is_applied_kept_and_acknowledged() {
    let mut setup = FeedFixture::new().await;
    let (_manager, mut feed) = setup.feed().await;
    send(&mut feed, COMPLETE, 5, vec![network(1), network(2)]).await;
    assert_eq!(applied(&mut feed).await, 5);
    send(&mut feed, CHANGE, 8, vec![removal(1), network(3)]).await;
    assert_eq!(applied(&mut feed).await, 8);
    assert_eq!(networks(&setup.sink.last()), [2, 3]);
    let confirmed = NetFeedMessage::Confirmed { version: Version(8) };
    feed.send(&confirmed).await.unwrap();
    feed.send(&NetFeedMessage::RotateKey).await.unwrap();
    send(&mut feed, CHANGE, 9, Vec::new()).await;
    assert_eq!(applied(&mut feed).await, 9);
    assert_eq!(*setup.sink.confirmed.lock(), [Version(8)]);
    assert_eq!(*setup.sink.rotations.lock(), 1);
    setup.fixture.agent.shutdown().await;

    let sink = Arc::new(FakeSink::default());
    let again = FeedFixture::with(Arc::clone(&sink), setup.disk).await;
    assert_eq!(sink.versions(), [9], "the last state is in force before any manager is found");
    assert_eq!(networks(&sink.last()), [2, 3]);
    assert_eq!(*sink.routed.lock(), [0; 0], "a saved state would end the proxy");
    drop(again);
}

#[tokio::test(start_paused = true)]
async fn tasks_with_open_requests_are_named_and_delay_no_acknowledgement() {
    let mut setup = FeedFixture::new().await;
    let (_manager, mut feed) = setup.feed().await;
    setup.sink.draining.lock().insert(ID);
    let id = NodeId::from_bits(1);
    let proxy = NetProxy {
        id,
        settings: Default::default(),
        reports_draining: true,
        is_out_of_service: false,
        is_followed: false,
    };
    let begun = Instant::now();
    send(&mut feed, COMPLETE, 5, vec![NetChange::Put(NetRecord::Proxy(proxy))]).await;
    assert_eq!(feed.recv().await.unwrap(), Some(NetFeedRequest::Draining([ID].into())));
    assert_eq!(applied(&mut feed).await, 5);
    setup.sink.draining.lock().clear();
    assert_eq!(feed.recv().await.unwrap(), Some(NetFeedRequest::Draining(BTreeSet::new())));
    assert_eq!(begun.elapsed().as_secs(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_acknowledgement_for_an_old_leader_waits_a_while_for_open_requests_and_later_states_do_not()
 {
    let mut setup = FeedFixture::new().await;
    let (mut manager, mut feed) = setup.feed().await;
    // Keep answering heartbeats in the background, because the session would otherwise time out
    // during the waits below.
    let _answers = shoal_spawn::spawn(async move { manager.until("never", |_| false).await });
    setup.sink.draining.lock().insert(ID);
    let begun = tokio::time::Instant::now();
    send(&mut feed, COMPLETE, 5, vec![network(1)]).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    send(&mut feed, CHANGE, 6, vec![network(2)]).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(*setup.sink.routed.lock(), [5, 6]);
    assert_eq!(applied(&mut feed).await, 5);
    assert_eq!(begun.elapsed().as_secs(), 4);
}

#[tokio::test(start_paused = true)]
async fn an_update_in_parts_is_applied_once_it_is_whole() {
    let mut setup = FeedFixture::new().await;
    let (_manager, mut feed) = setup.feed().await;
    send(&mut feed, (true, true), 5, vec![network(1)]).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(setup.sink.versions(), [0; 0]);
    send(&mut feed, (true, false), 5, vec![network(2)]).await;
    assert_eq!(applied(&mut feed).await, 5);
    assert_eq!(networks(&setup.sink.last()), [1, 2]);
    send(&mut feed, (true, true), 6, vec![network(3)]).await;
    send(&mut feed, (true, false), 6, vec![network(4)]).await;
    assert_eq!(applied(&mut feed).await, 6);
    assert_eq!(networks(&setup.sink.last()), [3, 4], "a complete update replaces everything");
}

#[tokio::test(start_paused = true)]
async fn what_comes_while_one_state_is_applied_is_applied_together() {
    let mut setup = FeedFixture::new().await;
    let (_manager, mut feed) = setup.feed().await;
    *setup.sink.takes.lock() = Duration::from_millis(100);
    send(&mut feed, COMPLETE, 1, Vec::new()).await;
    tokio::time::sleep(Duration::from_millis(10)).await;
    for version in 2..50 {
        send(&mut feed, CHANGE, version, vec![network(u128::from(version))]).await;
    }
    assert_eq!(applied(&mut feed).await, 1);
    assert_eq!(applied(&mut feed).await, 49);
    assert_eq!(setup.sink.versions(), [1, 49]);
    assert_eq!(setup.sink.last().networks.len(), 48);
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_retried_and_nothing_is_acknowledged_before() {
    let mut setup = FeedFixture::new().await;
    let (_manager, mut feed) = setup.feed().await;
    *setup.sink.failures.lock() = 3;
    let begun = Instant::now();
    send(&mut feed, COMPLETE, 5, vec![network(1)]).await;
    assert_eq!(applied(&mut feed).await, 5);
    let took = begun.elapsed();
    let longest = Duration::from_millis(100 + 200 + 400);
    assert!(took >= longest / 2 && took < longest * 2, "{took:?}");

    // After a failure, a newer state is applied without waiting for the back-off, because it may
    // contain what was missing.
    *setup.sink.failures.lock() = 1;
    send(&mut feed, CHANGE, 6, Vec::new()).await;
    tokio::time::sleep(Duration::from_millis(1)).await;
    let begun = Instant::now();
    send(&mut feed, CHANGE, 7, Vec::new()).await;
    assert_eq!(applied(&mut feed).await, 7);
    assert!(begun.elapsed() < Duration::from_millis(50));
}

#[tokio::test(start_paused = true)]
async fn a_broken_feed_is_opened_again_and_begins_anew() {
    let mut setup = FeedFixture::new().await;
    let (_manager, mut feed) = setup.feed().await;
    send(&mut feed, COMPLETE, 5, vec![network(1)]).await;
    assert_eq!(applied(&mut feed).await, 5);
    send(&mut feed, (true, true), 6, vec![network(2)]).await;
    drop(feed);
    let mut feed = setup.feed_again().await;
    assert_eq!(networks(&setup.sink.last()), [1], "half of an update is nothing");
    send(&mut feed, COMPLETE, 7, vec![network(3)]).await;
    assert_eq!(applied(&mut feed).await, 7);
    assert_eq!(networks(&setup.sink.last()), [3]);

    send(&mut feed, CHANGE, 8, Vec::new()).await;
    assert_eq!(applied(&mut feed).await, 8);
    drop(feed);
    let mut feed = setup.feed_again().await;
    send(&mut feed, CHANGE, 9, Vec::new()).await;
    let ended = feed.recv::<NetFeedRequest>().await;
    assert!(!matches!(ended, Ok(Some(_))), "a feed begins with everything: {ended:?}");
}

#[tokio::test(start_paused = true)]
async fn a_damaged_state_is_none() {
    let disk = Files::default();
    let state = NetState { version: Version(3), ..NetState::default() };
    saved_on(&disk).save(&state).await.unwrap();
    if let Some(byte) = disk.whole.0.lock().as_mut().and_then(|bytes| bytes.last_mut()) {
        *byte ^= 1;
    }
    let mut setup = FeedFixture::with(Arc::default(), disk).await;
    assert_eq!(setup.sink.versions(), [0; 0]);
    let (_manager, mut feed) = setup.feed().await;
    send(&mut feed, COMPLETE, 5, Vec::new()).await;
    assert_eq!(applied(&mut feed).await, 5);
}

#[tokio::test(start_paused = true)]
async fn the_overlay_hears_of_the_lease_and_of_its_end() {
    let mut setup = FeedFixture::new().await;
    let (mut manager, _feed) = setup.feed().await;
    let mut leases = setup.sink.leases.subscribe();
    let sink = Arc::clone(&setup.sink);
    manager.until("a lease", |_| !sink.leases.borrow().is_empty()).await;
    assert_eq!(*setup.sink.leases.borrow(), [true]);
    let lost_at = Instant::now();
    drop(manager);
    let told = leases.wait_for(|told| told.len() == 2);
    let told = tokio::time::timeout(Duration::from_secs(10), told).await;
    assert_eq!(*told.unwrap().unwrap(), [true, false]);
    let after = lost_at.elapsed();
    assert!(after <= Duration::from_secs(2), "{after:?}");
    let (mut manager, _feed) = setup.feed().await;
    manager.until("a new lease", |_| sink.leases.borrow().len() == 3).await;
    assert_eq!(*setup.sink.leases.borrow(), [true, false, true]);
}

#[tokio::test(start_paused = true)]
async fn an_agent_that_finds_no_manager_says_that_it_has_no_lease() {
    let setup = FeedFixture::new().await;
    let mut leases = setup.sink.leases.subscribe();
    let begun = Instant::now();
    let told = leases.wait_for(|told| !told.is_empty());
    let told = tokio::time::timeout(Duration::from_secs(60), told).await;
    assert_eq!(*told.unwrap().unwrap(), [false]);
    assert_eq!(begun.elapsed().as_secs(), 10, "a restart is given time");
}

#[tokio::test(start_paused = true)]
async fn a_task_that_stops_is_not_restarted_by_a_leader_that_does_not_know() {
    let mut fixture = Fixture::new().await;
    *fixture.runtime.stop_takes.lock() = Duration::from_secs(5);
    let mut manager = fixture.session(vec![task()]).await;
    manager.until_state(ID, TaskState::Running).await;
    let change = AssignmentsKind::Incremental;
    manager.assign(change, vec![desired(TaskState::Shutdown)]).await;
    manager.until("stopping", |all| !all[&ID].ready).await;
    assert_eq!(manager.statuses[&ID].state, TaskState::Running);
    drop(manager);
    let mut manager = fixture.session(vec![task()]).await;
    manager.until_state(ID, TaskState::Shutdown).await;
    assert_eq!((fixture.runtime.running(), fixture.runtime.len()), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_takes_down_its_tasks_and_networks() {
    let mut setup = FeedFixture::new().await;
    let mut manager = setup.fixture.session(vec![task()]).await;
    let mut feed = setup.feed_again().await;
    send(&mut feed, COMPLETE, 5, vec![network(1)]).await;
    assert_eq!(applied(&mut feed).await, 5);
    manager.until_state(ID, TaskState::Running).await;
    manager.stream.send(&ManagerMessage::Removed).await.unwrap();
    let mut state = setup.fixture.agent.session_state();
    let removed = state.wait_for(|state| *state == SessionState::Removed);
    removed.await.unwrap();
    let cleared = async {
        while setup.fixture.runtime.len() > 0 || !networks(&setup.sink.last()).is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    let limit = Duration::from_secs(60);
    tokio::time::timeout(limit, cleared).await.unwrap();
    assert!(setup.fixture.agent.statuses().is_empty());
}
