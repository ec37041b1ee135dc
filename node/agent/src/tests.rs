//! An agent with a fake runtime and a scripted manager, in paused time.

mod feed;
mod fencing;
mod lifecycle;
mod prolongation;
mod proof;
mod published_ports;
mod route_ports;
mod search;
mod standstill;

use crate::agent::{Agent, AgentHandle, AgentOptions};
use crate::clock::AgentClock;
use crate::disk::{AgentDisk, DiskError};
use crate::network::AgentNetwork;
use crate::runtime::{
    ContainerChange, ContainerPhase, Exit, Finding, Found, Health, Running, RuntimeError,
    TaskRuntime,
};
use async_trait::async_trait;
use parking_lot::Mutex;
use shoal_model::cluster::node::NodeDescription;
use shoal_model::messages::session::{
    AssignmentChange, AssignmentsKind, AssignmentsMessage, ManagerMessage, ManagerPeer, NodeMessage,
};
use shoal_model::rpc::Method;
use shoal_model::spec::probe::{Check, Probe, ProbeKind};
use shoal_model::spec::{OnPartition, RestartCondition};
use shoal_model::task::priority::MemoryKill;
use shoal_model::{
    ContainerId, NodeId, SessionId, Task, TaskId, TaskState, TaskStatus, Timestamp, testing,
};
use shoal_transport::{Connector, Expect, RpcStream, TransportError};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

#[derive(Clone)]
struct Clock(Instant);

impl AgentClock for Clock {
    fn now(&self) -> Timestamp {
        Timestamp::from_unix(Duration::from_secs(1_000) + self.0.elapsed())
    }

    fn boottime_ns(&self) -> u64 {
        u64::try_from(self.0.elapsed().as_nanos()).unwrap()
    }
}

#[derive(Default)]
struct MemoryDisk(Mutex<Option<Vec<u8>>>);

#[async_trait]
impl AgentDisk for MemoryDisk {
    async fn load(&self) -> Result<Option<Vec<u8>>, DiskError> {
        Ok(self.0.lock().clone())
    }

    async fn save(&self, bytes: Vec<u8>) -> Result<(), DiskError> {
        *self.0.lock() = Some(bytes);
        Ok(())
    }
}

struct Container {
    task_id: TaskId,
    phase: ContainerPhase,
    deadline: Option<u64>,
}

/// A fake runtime, whose containers run until a test ends them.
struct FakeRuntime {
    clock: Clock,
    containers: watch::Sender<BTreeMap<ContainerId, Container>>,
    missing_volume: Mutex<bool>,
    stop_takes: Mutex<Duration>,
    start_fails_after: Mutex<Option<Duration>>,
    /// If set, containers have a health check that eventually fails.
    sick: Mutex<bool>,
    fails_probes: Mutex<bool>,
    listens_on: Mutex<BTreeSet<u16>>,
    metadata_rule_takes: Mutex<Duration>,
    /// The volume names. A test holds this lock to simulate an engine that is busy with a volume.
    volumes: tokio::sync::Mutex<Vec<String>>,
}

impl FakeRuntime {
    fn new() -> Self {
        Self {
            clock: Clock(Instant::now()),
            containers: watch::Sender::new(BTreeMap::new()),
            missing_volume: Mutex::new(false),
            stop_takes: Mutex::default(),
            start_fails_after: Mutex::default(),
            sick: Mutex::default(),
            fails_probes: Mutex::default(),
            listens_on: Mutex::default(),
            metadata_rule_takes: Mutex::default(),
            volumes: tokio::sync::Mutex::default(),
        }
    }

    fn crash(&self, task_id: TaskId, exit_code: i32) {
        self.end(task_id, &exit(exit_code));
    }

    fn end(&self, task_id: TaskId, exit: &Exit) {
        self.containers.send_modify(|all| {
            for container in all.values_mut().filter(|one| one.task_id == task_id) {
                if let ContainerPhase::Running(_) = container.phase {
                    container.phase = ContainerPhase::Exited(exit.clone());
                }
            }
        });
    }

    /// Whether the container's deadline has passed, so that a real shim would kill it now.
    fn is_overdue(&self, id: ContainerId) -> bool {
        let now_ns = self.clock.boottime_ns();
        let all = self.containers.borrow();
        let deadline = all.get(&id).and_then(|one| one.deadline);
        deadline.is_some_and(|deadline| deadline <= now_ns)
    }

    fn running(&self) -> usize {
        let all = self.containers.borrow();
        let runs = |one: &&Container| matches!(one.phase, ContainerPhase::Running(_));
        all.values().filter(runs).count()
    }

    fn len(&self) -> usize {
        self.containers.borrow().len()
    }
}

fn exit(exit_code: i32) -> Exit {
    Exit {
        exit_code,
        oom_killed: false,
        memory_kill: None,
        interrupted: false,
        fenced: false,
        at: Timestamp::default(),
        reason: String::new(),
    }
}

#[async_trait]
impl TaskRuntime for FakeRuntime {
    async fn listeners(&self, _running: &Running) -> Option<crate::runtime::Listeners> {
        let tcp_ports = self.listens_on.lock().clone();
        Some(crate::runtime::Listeners { is_empty: tcp_ports.is_empty(), tcp_ports })
    }

    async fn close_cloud_metadata(&self, _closed: bool) {
        let takes = *self.metadata_rule_takes.lock();
        if !takes.is_zero() {
            tokio::time::sleep(takes).await;
        }
    }

    async fn prepare(
        &self,
        _task: &Task,
        _auth: Option<&shoal_model::cluster::Redacted<String>>,
    ) -> Result<(), RuntimeError> {
        if *self.missing_volume.lock() {
            let reason = "volume `data` is missing".to_owned();
            return Err(RuntimeError::Rejected { reason });
        }
        Ok(())
    }

    async fn create(
        &self,
        task: &Task,
        _attempt: u32,
        deadline: Option<u64>,
    ) -> Result<ContainerId, RuntimeError> {
        let task_id = task.id;
        let mut id = [0; 32];
        self.containers.send_modify(|all| {
            let next = all
                .keys()
                .last()
                .map_or(0, |id| u8::from_str_radix(&id.to_string()[..2], 16).unwrap() + 1);
            id[0] = next;
            let phase = ContainerPhase::Created;
            let container = Container { task_id, phase, deadline };
            all.insert(ContainerId::from_bytes(id), container);
        });
        Ok(ContainerId::from_bytes(id))
    }

    async fn start(&self, id: ContainerId) -> Result<Running, RuntimeError> {
        let fails_after = *self.start_fails_after.lock();
        if let Some(takes) = fails_after {
            tokio::time::sleep(takes).await;
            self.containers.send_modify(|all| {
                all.get_mut(&id).unwrap().phase = ContainerPhase::Exited(exit(128));
            });
            return Err(RuntimeError::Start { exit_code: 128, reason: "killed".to_owned() });
        }
        let running = Running {
            pid: 7,
            ports: Vec::new(),
            has_volumes: false,
            nested_volumes: Vec::new(),
            anonymous_volumes: Vec::new(),
            health: match *self.sick.lock() {
                true => Health::Starting,
                false => Health::Unchecked,
            },
        };
        self.containers.send_modify(|all| {
            all.get_mut(&id).unwrap().phase = ContainerPhase::Running(running.clone());
        });
        Ok(running)
    }

    async fn changed(
        &self,
        id: ContainerId,
        known: Health,
        _: Option<MemoryKill>,
    ) -> Result<ContainerChange, RuntimeError> {
        if known == Health::Starting {
            tokio::time::sleep(Duration::from_secs(30)).await;
            return Ok(ContainerChange::Health(Health::Unhealthy));
        }
        let mut containers = self.containers.subscribe();
        let all = containers
            .wait_for(|all| matches!(all[&id].phase, ContainerPhase::Exited(_)))
            .await
            .unwrap();
        match &all[&id].phase {
            ContainerPhase::Exited(exit) => Ok(ContainerChange::Exited(exit.clone())),
            other => panic!("{other:?}"),
        }
    }

    async fn probe(&self, _: ContainerId, _: ProbeKind, _: &Check, _: Duration) -> Finding {
        match *self.fails_probes.lock() {
            true => Finding::Failed("refused".to_owned()),
            false => Finding::Passed,
        }
    }

    async fn stop(&self, id: ContainerId) -> Result<(), RuntimeError> {
        let asked_at = Instant::now();
        let takes = *self.stop_takes.lock();
        let mut code = 143;
        while asked_at.elapsed() < takes {
            if self.is_overdue(id) {
                code = 137;
                break;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        self.containers.send_modify(|all| {
            if let Some(container) = all.get_mut(&id) {
                container.phase = ContainerPhase::Exited(exit(code));
            }
        });
        Ok(())
    }

    async fn remove(&self, id: ContainerId) -> Result<(), RuntimeError> {
        self.containers.send_modify(|all| {
            all.remove(&id);
        });
        Ok(())
    }

    async fn renew(&self, id: ContainerId, deadline: u64) -> Result<(), RuntimeError> {
        self.containers.send_modify(|all| {
            all.get_mut(&id).unwrap().deadline = Some(deadline);
        });
        Ok(())
    }

    async fn unfence(&self, id: ContainerId) -> Result<(), RuntimeError> {
        self.containers.send_modify(|all| all.get_mut(&id).unwrap().deadline = None);
        Ok(())
    }

    async fn found(&self) -> Result<Vec<Found>, RuntimeError> {
        let all = self.containers.borrow();
        let found = all.iter().map(|(id, container)| Found {
            container_id: *id,
            task_id: container.task_id,
            created: Timestamp::default(),
            phase: container.phase.clone(),
        });
        Ok(found.collect())
    }

    async fn volumes(&self) -> Result<Vec<String>, RuntimeError> {
        Ok(self.volumes.lock().await.clone())
    }
}

/// A fake network that passes the manager's end of each stream to the test. It also checks that
/// every call made outside a session is pinned to the key of that session's manager.
struct Network {
    /// Managers that can't be reached.
    dead: Arc<Mutex<BTreeSet<SocketAddr>>>,
    sessions: mpsc::Sender<RpcStream>,
    feeds: mpsc::Sender<RpcStream>,
    prolongations: mpsc::Sender<RpcStream>,
}

#[async_trait]
impl Connector for Network {
    async fn open(
        &self,
        addr: SocketAddr,
        expect: Expect,
        method: Method,
    ) -> Result<RpcStream, TransportError> {
        if self.dead.lock().contains(&addr) {
            let limit = Duration::from_secs(1);
            tokio::time::sleep(limit).await;
            return Err(TransportError::TimedOut { addr, limit });
        }
        let streams = match method {
            Method::Session => &self.sessions,
            Method::NetFeed => &self.feeds,
            Method::ProlongLease => &self.prolongations,
            other => panic!("{other:?}"),
        };
        if method != Method::Session {
            assert_eq!(expect, Expect::Node(peer(1).node_id, Some([1; 32])), "{method:?}");
        }
        let (near, far) = tokio::io::duplex(1 << 20);
        let (read, write) = tokio::io::split(far);
        let served = RpcStream::new(Box::new(read), Box::new(write));
        let limit = Duration::ZERO;
        let refused = TransportError::TimedOut { addr, limit };
        streams.try_send(served).map_err(|_| refused)?;
        let (read, write) = tokio::io::split(near);
        Ok(RpcStream::new(Box::new(read), Box::new(write)).with_callee(peer(1).node_id, [1; 32]))
    }
}

struct Fixture {
    agent: AgentHandle,
    dead: Arc<Mutex<BTreeSet<SocketAddr>>>,
    runtime: Arc<FakeRuntime>,
    disk: Arc<MemoryDisk>,
    sessions: mpsc::Receiver<RpcStream>,
    feeds: mpsc::Receiver<RpcStream>,
    prolongations: mpsc::Receiver<RpcStream>,
}

async fn start(runtime: Arc<FakeRuntime>, disk: Arc<MemoryDisk>) -> Fixture {
    start_with(runtime, disk, None).await
}

async fn start_with(
    runtime: Arc<FakeRuntime>,
    disk: Arc<MemoryDisk>,
    network: Option<AgentNetwork>,
) -> Fixture {
    let (sender, sessions) = mpsc::channel(1);
    let (prolongation_sender, prolongations) = mpsc::channel(1);
    let (feed_sender, feeds) = mpsc::channel(1);
    let dead = Arc::<Mutex<BTreeSet<SocketAddr>>>::default();
    let connector = Network {
        dead: Arc::clone(&dead),
        sessions: sender,
        feeds: feed_sender,
        prolongations: prolongation_sender,
    };
    let agent = Agent::start(AgentOptions {
        connector: Arc::new(connector),
        seeds: vec![peer(1)],
        disk: Arc::clone(&disk) as Arc<dyn AgentDisk>,
        runtime: Arc::clone(&runtime) as Arc<dyn TaskRuntime>,
        network,
        clock: Arc::new(runtime.clock.clone()),
        seed: 1,
        description: NodeDescription::default(),
    })
    .await
    .unwrap();
    Fixture { agent, dead, runtime, disk, sessions, feeds, prolongations }
}

/// A fake manager for one session. It responds to every message, and records the reported statuses.
struct Manager {
    stream: RpcStream,
    statuses: BTreeMap<TaskId, TaskStatus>,
    sequence: u64,
    answers: bool,
    standstill: shoal_model::volume::found::Standstill,
}

impl Fixture {
    async fn new() -> Self {
        start(Arc::new(FakeRuntime::new()), Arc::default()).await
    }

    async fn session(&mut self, tasks: Vec<Task>) -> Manager {
        Manager::welcome(self.sessions.recv().await.unwrap(), 1, tasks).await
    }
}

impl Manager {
    async fn welcome(stream: RpcStream, slowdown: u32, tasks: Vec<Task>) -> Self {
        let mut manager = Self::greet(stream, slowdown).await;
        manager.assign(AssignmentsKind::Complete, tasks).await;
        manager
    }

    /// Opens a session, but assigns nothing yet.
    async fn greet(mut stream: RpcStream, slowdown: u32) -> Self {
        let hello: NodeMessage = stream.recv().await.unwrap().unwrap();
        assert!(matches!(hello, NodeMessage::Hello { .. }), "{hello:?}");
        let welcome = ManagerMessage::Welcome {
            session_id: SessionId::from_bits(1),
            heartbeat_period_ms: 500 * u64::from(slowdown),
            fence_timeout_ms: 2_000 * u64::from(slowdown),
            slowdown,
            closes_cloud_metadata: false,
        };
        stream.send(&welcome).await.unwrap();
        Self {
            stream,
            statuses: BTreeMap::new(),
            sequence: 0,
            answers: true,
            standstill: Default::default(),
        }
    }

    async fn assign(&mut self, kind: AssignmentsKind, tasks: Vec<Task>) {
        let changes =
            tasks.into_iter().map(|task| AssignmentChange::UpdateTask(Box::new(task))).collect();
        self.change(kind, changes).await;
    }

    async fn change(&mut self, kind: AssignmentsKind, changes: Vec<AssignmentChange>) {
        self.sequence += 1;
        let message = AssignmentsMessage {
            kind,
            applies_to: self.sequence - 1,
            results_in: self.sequence,
            changes,
            more: false,
            standstill: self.standstill.clone(),
        };
        let message = ManagerMessage::Assignments(message);
        self.stream.send(&message).await.unwrap();
    }

    /// Handles the agent's messages until `done` returns true.
    async fn until(&mut self, what: &str, done: impl Fn(&BTreeMap<TaskId, TaskStatus>) -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !done(&self.statuses) {
            assert!(Instant::now() < deadline, "{what}: {:?}", self.statuses);
            let tick = Duration::from_millis(10);
            let message = tokio::time::timeout(tick, self.stream.recv()).await;
            match message.map(|message| message.unwrap().unwrap()) {
                Ok(NodeMessage::Heartbeat { sequence }) if self.answers => {
                    let ack = ManagerMessage::HeartbeatAck { sequence };
                    self.stream.send(&ack).await.unwrap();
                }
                Ok(NodeMessage::Statuses { batch, statuses }) => {
                    self.statuses.extend(statuses);
                    let ack = ManagerMessage::StatusesAck { batch };
                    self.stream.send(&ack).await.unwrap();
                }
                Ok(_) | Err(_) => {}
            }
        }
    }

    async fn until_state(&mut self, id: TaskId, state: TaskState) {
        self.until(state.as_str(), |all| all.get(&id).is_some_and(|status| status.state == state))
            .await;
    }
}

const ID: TaskId = TaskId::from_bits(1);

fn task() -> Task {
    Task {
        node_id: Some(NodeId::from_bits(1)),
        status: testing::status(TaskState::Assigned),
        ..testing::task(ID)
    }
}

fn desired(desired: TaskState) -> Task {
    Task { desired, ..task() }
}

#[tokio::test(start_paused = true)]
async fn an_assigned_task_runs_stops_and_is_forgotten() {
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(vec![task()]).await;
    manager.until_state(ID, TaskState::Running).await;
    assert!(manager.statuses[&ID].ready);
    assert_eq!(fixture.runtime.running(), 1);
    let change = AssignmentsKind::Incremental;
    manager.assign(change, vec![desired(TaskState::Shutdown)]).await;
    manager.until_state(ID, TaskState::Shutdown).await;
    assert_eq!((fixture.runtime.running(), fixture.runtime.len()), (0, 1));
    let gone = vec![AssignmentChange::RemoveTask(ID)];
    manager.change(change, gone).await;
    let runtime = Arc::clone(&fixture.runtime);
    manager.until("removed", |_| runtime.len() == 0).await;
    let agent = fixture.agent.clone();
    manager.until("forgotten", |_| agent.statuses().is_empty()).await;
}

#[tokio::test(start_paused = true)]
async fn only_an_update_waits_for_a_reachable_task_to_listen() {
    for (monitor_ns, networks, waits) in [(Some(1), 1, true), (Some(1), 0, false), (None, 1, false)]
    {
        let network_id = shoal_model::NetworkId::from_bits(1);
        let network = shoal_model::network::NetworkAttachment { network_id, aliases: Vec::new() };
        let mut task = Task { monitor_ns, ..task() };
        Arc::make_mut(&mut task.spec).networks = vec![network; networks];
        let mut fixture = Fixture::new().await;
        let mut manager = fixture.session(vec![task]).await;
        let begun = Instant::now();
        manager.until_state(ID, TaskState::Running).await;
        assert_eq!(begun.elapsed() >= Duration::from_secs(1), waits, "{monitor_ns:?} {networks}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_is_repaired_here_and_an_exit_under_watch_is_a_failure() {
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(vec![task()]).await;
    manager.until_state(ID, TaskState::Running).await;
    fixture.runtime.crash(ID, 1);
    manager.until("repaired", |all| all[&ID].restarts == 1 && all[&ID].ready).await;
    assert_eq!(manager.statuses[&ID].state, TaskState::Running);
    assert_eq!(manager.statuses[&ID].exits[0].exit_code, 1);
    assert_eq!(fixture.runtime.running(), 1);

    let watched = Task { monitor_ns: Some(u64::MAX), ..task() };
    manager.assign(AssignmentsKind::Incremental, vec![watched]).await;
    manager.until("settled", |_| true).await;
    tokio::time::sleep(Duration::from_millis(10)).await;
    fixture.runtime.crash(ID, 1);
    manager.until_state(ID, TaskState::Failed).await;
    assert_eq!(fixture.runtime.running(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_update_watches_a_task_from_when_it_serves() {
    let watched = Task { monitor_ns: Some(5_000_000_000), ..task() };
    for (served_for, expected) in [(4, TaskState::Failed), (6, TaskState::Running)] {
        let mut fixture = Fixture::new().await;
        // Let a long time pass first, to check that the monitor window depends neither on the
        // leader's clock nor on the time before the task starts.
        tokio::time::sleep(Duration::from_secs(1_000)).await;
        while fixture.sessions.try_recv().is_ok() {}
        let mut manager = fixture.session(vec![watched.clone()]).await;
        manager.until_state(ID, TaskState::Running).await;
        let crash_at = Instant::now() + Duration::from_secs(served_for);
        manager.until("time passes", |_| Instant::now() >= crash_at).await;
        fixture.runtime.crash(ID, 1);
        manager.until("the exit is known", |all| !all[&ID].exits.is_empty()).await;
        manager.until_state(ID, expected).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_does_not_become_healthy_fails_its_update() {
    let mut fixture = Fixture::new().await;
    *fixture.runtime.sick.lock() = true;
    let watched = Task { monitor_ns: Some(0), ..task() };
    let mut manager = fixture.session(vec![watched]).await;
    manager.until_state(ID, TaskState::Running).await;
    assert!(!manager.statuses[&ID].ready);
    manager.until("failed", |all| all[&ID].state == TaskState::Failed).await;
    assert_eq!(manager.statuses[&ID].err, "unhealthy");
}

/// Sets up a task that has been ready, and whose readiness probe fails from this point on.
async fn losing_readiness(monitor_ns: u64) -> (Fixture, Manager) {
    let mut fixture = Fixture::new().await;
    let mut watched = Task { monitor_ns: Some(monitor_ns), ..task() };
    Arc::make_mut(&mut watched.spec).readiness =
        Some(Probe { check: "tcp:80".to_owned(), ..Probe::default() });
    let mut manager = fixture.session(vec![watched]).await;
    manager.until("ready", |all| all.get(&ID).is_some_and(|status| status.ready)).await;
    *fixture.runtime.fails_probes.lock() = true;
    (fixture, manager)
}

#[tokio::test(start_paused = true)]
async fn readiness_that_is_lost_under_watch_fails_the_task() {
    let (fixture, mut manager) = losing_readiness(u64::MAX).await;
    manager.until_state(ID, TaskState::Failed).await;
    let err = &manager.statuses[&ID].err;
    assert!(err.contains("lost readiness during the update") && err.contains("refused"), "{err}");
    assert_eq!(fixture.runtime.running(), 0);
}

#[tokio::test(start_paused = true)]
async fn readiness_that_is_lost_later_is_reported_as_flapping() {
    let (fixture, mut manager) = losing_readiness(1).await;
    manager.until("not ready", |all| all[&ID].message == TaskStatus::UNREADY).await;
    *fixture.runtime.fails_probes.lock() = false;
    manager.until("back", |all| all[&ID].message == TaskStatus::READY_AGAIN).await;
    let status = &manager.statuses[&ID];
    assert_eq!((status.state, status.ready, status.restarts), (TaskState::Running, true, 0));
}

#[tokio::test(start_paused = true)]
async fn a_crash_is_repaired_without_managers() {
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(vec![task()]).await;
    manager.until_state(ID, TaskState::Running).await;
    drop(manager);
    fixture.runtime.crash(ID, 1);
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(fixture.runtime.running(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_agent_keeps_its_tasks_and_removes_unassigned_ones_after_a_complete_set() {
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(vec![task()]).await;
    manager.until_state(ID, TaskState::Running).await;
    fixture.agent.shutdown().await;
    let unassigned = Task { id: TaskId::from_bits(9), ..task() };
    let id = fixture.runtime.create(&unassigned, 0, None).await.unwrap();
    fixture.runtime.start(id).await.unwrap();

    let mut fixture = start(fixture.runtime, fixture.disk).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(fixture.runtime.running(), 2, "nothing is guessed");
    // Discard the session attempts that timed out while the test slept, so that the newest one is
    // used.
    while fixture.sessions.try_recv().is_ok() {}
    let mut manager = fixture.session(vec![task()]).await;
    let runtime = Arc::clone(&fixture.runtime);
    manager.until("unassigned removed", |_| runtime.len() == 1).await;
    manager.until_state(ID, TaskState::Running).await;
    assert_eq!(manager.statuses[&ID].restarts, 0, "the container was found");
}

#[tokio::test(start_paused = true)]
async fn a_restarted_agent_keeps_five_crashed_containers_and_records_no_exit_twice() {
    let mut slow = task();
    Arc::make_mut(&mut slow.spec).restart.delay_ns = Some(5_000_000_000);
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(vec![slow.clone()]).await;
    for restarts in 0..7 {
        let runs = |status: &TaskStatus| status.ready && status.restarts == restarts;
        manager.until("it runs", |all| all.get(&ID).is_some_and(runs)).await;
        fixture.runtime.crash(ID, 1);
    }
    manager.until("it waits", |all| !all[&ID].ready).await;
    let exits = manager.statuses[&ID].exits.clone();
    fixture.agent.shutdown().await;

    let mut fixture = start(fixture.runtime, fixture.disk).await;
    let mut manager = fixture.session(vec![slow]).await;
    manager.until("it runs", |all| all.get(&ID).is_some_and(|status| status.ready)).await;
    assert_eq!(manager.statuses[&ID].exits, exits);
    assert_eq!((fixture.runtime.running(), fixture.runtime.len()), (1, 6));
}

#[tokio::test(start_paused = true)]
async fn a_damaged_record_keeps_containers_until_the_complete_set_claims_them() {
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(vec![task()]).await;
    manager.until_state(ID, TaskState::Running).await;
    fixture.agent.shutdown().await;
    *fixture.disk.0.lock() = Some(b"\xff\xffgarbage".to_vec());

    let mut fixture = start(fixture.runtime, fixture.disk).await;
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(fixture.runtime.running(), 1, "nothing is guessed");
    while fixture.sessions.try_recv().is_ok() {}
    let mut manager = fixture.session(vec![task()]).await;
    manager.until_state(ID, TaskState::Running).await;
    assert_eq!((fixture.runtime.running(), fixture.runtime.len()), (1, 1));
    assert_eq!(manager.statuses[&ID].restarts, 0, "the container was found");
}

#[tokio::test(start_paused = true)]
async fn a_missing_volume_rejects_the_task_with_the_reason() {
    let mut fixture = Fixture::new().await;
    *fixture.runtime.missing_volume.lock() = true;
    let mut manager = fixture.session(vec![task()]).await;
    manager.until_state(ID, TaskState::Rejected).await;
    assert!(manager.statuses[&ID].err.contains("volume `data`"));
}

fn peer(number: u8) -> ManagerPeer {
    ManagerPeer {
        key: None,
        node_id: NodeId::from_bits(number.into()),
        addr: SocketAddr::from(([10, 0, 0, number], 2377)),
    }
}
