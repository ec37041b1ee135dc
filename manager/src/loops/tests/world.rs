//! A simulated cluster for tests (a "world"): one state, the real reconcilers, and simulated hosts.
//! It tracks which containers actually run, independently of the store.

use super::volume_agents::VolumeAgents;
use crate::analysis_results::AnalysisResults;
use crate::loops::allocator::AllocatorLoop;
use crate::loops::conditions::ConditionLoop;
use crate::loops::deployer::Deployer;
use crate::loops::orchestrator::Orchestrator;
use crate::loops::previews::PreviewLoop;
use crate::loops::reaper::Reaper;
use crate::loops::scheduler::SchedulerLoop;
use crate::loops::volumes::VolumeLoop;
use crate::runner::Reconciler;
use shoal_model::codec;
use shoal_model::control::request::UpdateNode;
use shoal_model::monitoring::condition::ConditionKind;
use shoal_model::network::{
    Attachment, IpamConfig, NetworkAttachment, NetworkSpec, WireGuardBackend, WireGuardDescription,
};
use shoal_model::primitives::time::ClockWatch;
use shoal_model::service::UpdateStatus;
use shoal_model::spec::OnPartition;
use shoal_model::store::command::{Command, Object, ObjectKey, Outcome, StoreAction};
use shoal_model::task::ContainerStatus;
use shoal_model::task::proof::Proof;
use shoal_model::{
    Availability, Cluster, ClusterSpec, ContainerId, Meta, Network, NetworkId, Node,
    NodeDescription, NodeId, NodeSpec, NodeState, NodeStatus, Resources, Service, ServiceId,
    ServiceMode, ServiceSpec, Task, TaskId, TaskState, TaskStatus, Timestamp, Version, testing,
};
use shoal_rules::allocator::Addresses;
use shoal_rules::requests::volume_adoption::declaration;
use shoal_rules::{CLOCK_STEP_MAX, IdSource, Moment, allocator, requests};
use shoal_store::{State, check_invariants, holds_node};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// The maximum number of rounds within which the simulation must settle.
const ROUNDS_MAX: usize = 500;

#[derive(Default)]
pub(super) struct Ids(AtomicU64);

impl IdSource for Ids {
    fn bits(&self) -> u128 {
        u128::from(self.0.fetch_add(1, Ordering::Relaxed)) + 1_000
    }
}

fn new_allocator(confirmed: &Arc<AtomicU64>) -> AllocatorLoop {
    let confirmed = Arc::clone(confirmed);
    AllocatorLoop::new(move || Version(confirmed.load(Ordering::Relaxed)))
}

/// The state of a simulated host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Host {
    Up,
    /// It runs, but has been unreachable since that time.
    Cut(Duration),
    Dead(Duration),
}

pub(super) struct World {
    pub(super) state: State,
    now: Duration,
    /// By how many seconds the leader's wall clock is wrong.
    clock_error_s: i64,
    clock: ClockWatch,
    /// When the loops began.
    led_since: Duration,
    pub(super) ids: Ids,
    orchestrator: Orchestrator,
    scheduler: SchedulerLoop,
    reaper: Reaper,
    deployer: Deployer,
    previews: PreviewLoop,
    allocator: AllocatorLoop,
    pub(super) volumes: VolumeLoop,
    /// Only the tests of conditions have this loop.
    pub(super) conditions: Option<ConditionLoop>,
    pub(super) conditions_begun: usize,
    pub(super) volume_agents: VolumeAgents,
    /// The version of the networks that is in force everywhere.
    pub(super) confirmed: Arc<AtomicU64>,
    pub(super) hosts: BTreeMap<NodeId, Host>,
    /// The fence timeouts that apply to unreachable hosts.
    leases: BTreeMap<NodeId, Duration>,
    /// Containers that really run, with their hosts.
    pub(super) containers: BTreeMap<TaskId, NodeId>,
    /// When each ready container became ready.
    serving_since: BTreeMap<TaskId, Duration>,
    /// The tasks that their hosts consider fenced.
    pub(super) fenced: BTreeSet<TaskId>,
    /// Services whose tasks end in the given state as soon as they start.
    pub(super) sick: BTreeMap<ServiceId, TaskState>,
    /// Services whose health is not known yet.
    pub(super) starting: BTreeSet<ServiceId>,
    /// The tasks that stay ready while the others of their service are starting.
    pub(super) warm: BTreeSet<TaskId>,
    /// Hosts whose containers do not stop.
    pub(super) stuck: BTreeSet<NodeId>,
}

impl World {
    pub(super) fn new() -> Self {
        Self::at_level(shoal_model::cluster::level::FEATURE_LEVEL)
    }

    pub(super) fn at_level(feature_level: u32) -> Self {
        let cluster = testing::cluster(ClusterSpec::default());
        let confirmed = Arc::new(AtomicU64::new(u64::MAX));
        let mut world = Self {
            state: State::new(),
            allocator: new_allocator(&confirmed),
            confirmed,
            now: Duration::from_secs(1_000),
            clock_error_s: 0,
            clock: ClockWatch::new(CLOCK_STEP_MAX),
            led_since: Duration::ZERO,
            ids: Ids::default(),
            orchestrator: Orchestrator::default(),
            scheduler: SchedulerLoop::default(),
            reaper: Reaper::default(),
            deployer: Deployer::default(),
            previews: PreviewLoop::default(),
            volumes: VolumeLoop::default(),
            conditions: None,
            conditions_begun: 0,
            volume_agents: VolumeAgents::default(),
            fenced: BTreeSet::new(),
            hosts: BTreeMap::new(),
            leases: BTreeMap::new(),
            containers: BTreeMap::new(),
            serving_since: BTreeMap::new(),
            sick: BTreeMap::new(),
            starting: BTreeSet::new(),
            warm: BTreeSet::new(),
            stuck: BTreeSet::new(),
        };
        world.apply(vec![StoreAction::Create(Object::Cluster(Box::new(cluster)))]);
        world.apply(vec![StoreAction::RaiseFeatureLevel(feature_level)]);
        world
    }

    pub(super) fn wall(&self) -> Timestamp {
        Timestamp(Timestamp::from_unix(self.now).0 + Timestamp::from_seconds(self.clock_error_s).0)
    }

    /// Applies one entry, notifies every loop, and checks the invariants.
    pub(super) fn apply(&mut self, actions: Vec<StoreAction>) {
        let mut command = Command { time: self.wall(), author: None, actions };
        let agreed = self.state.feature_level();
        if self.state.cluster().is_some() && agreed < shoal_model::cluster::level::FEATURE_LEVEL {
            // As in Raft's log, the entry loses the fields of higher levels.
            command = codec::decode(&codec::encode_at(agreed, &command).unwrap()).unwrap();
        }
        let index = self.state.version().0 + 1;
        let (outcome, changes) = self.state.apply(index, &command);
        assert!(
            matches!(outcome, Outcome::Applied { .. }),
            "{outcome:?} for {:?}",
            command.actions
        );
        for change in &changes {
            self.orchestrator.note(change, &self.state);
            self.scheduler.note(change, &self.state);
            self.reaper.note(change, &self.state);
            self.deployer.note(change, &self.state);
            self.allocator.note(change, &self.state);
            self.volumes.note(change, &self.state);
            self.conditions.iter_mut().for_each(|condition| condition.note(change, &self.state));
            let is_condition = matches!(change.key, ObjectKey::Condition(kind, _) if kind != ConditionKind::NotBackedUp);
            self.conditions_begun += usize::from(is_condition && change.before.is_none());
        }
        assert_eq!(check_invariants(&self.state), []);
        self.check_reality();
    }

    /// Simulates a leader change: every loop loses its state, and starts with a full pass.
    pub(super) fn restart_loops(&mut self) {
        self.orchestrator = Orchestrator::default();
        self.scheduler = SchedulerLoop::default();
        self.allocator = new_allocator(&self.confirmed);
        self.volumes = VolumeLoop::default();
        self.previews = PreviewLoop::default();
        self.reaper = Reaper::default();
        self.clock = ClockWatch::new(CLOCK_STEP_MAX);
        self.led_since = self.now;
        self.ask_for_full_passes();
    }

    fn ask_for_full_passes(&mut self) {
        self.allocator.reset(&self.state);
        self.orchestrator.reset(&self.state);
        self.scheduler.reset(&self.state);
        self.reaper.reset(&self.state);
        self.deployer.reset(&self.state);
        self.volumes.reset(&self.state);
    }

    /// From now on, releases wait for these analysis results.
    pub(super) fn follow(&mut self, analysis_results: &AnalysisResults) {
        self.orchestrator = Orchestrator::following(analysis_results);
    }

    /// Lets loops and agents act until nothing changes.
    pub(super) fn settle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            self.now += Duration::from_nanos(1);
            let wall = self.wall();
            let elapsed = self.now - self.led_since;
            if self.clock.look(wall, elapsed).is_some() {
                self.ask_for_full_passes();
            }
            let moment = Moment::read(&mut self.clock, wall, elapsed);
            let before = self.state.version();
            let plan = self.deployer.plan(&self.state, moment, &self.ids);
            self.propose(plan.actions);
            let plan = self.previews.plan(&self.state, moment, &self.ids);
            self.propose(plan.actions);
            let plan = self.orchestrator.plan(&self.state, moment, &self.ids);
            self.propose(plan.actions);
            let plan = self.scheduler.plan(&self.state, moment, &self.ids);
            self.propose(plan.actions);
            let plan = self.allocator.plan(&self.state, moment, &self.ids);
            self.propose(plan.actions);
            let plan = self.reaper.plan(&self.state, moment, &self.ids);
            self.propose(plan.actions);
            let plan = self.volumes.plan(&self.state, moment, &self.ids);
            self.propose(plan.actions);
            let plan = self
                .conditions
                .as_mut()
                .map(|conditions| conditions.plan(&self.state, moment, &self.ids));
            self.propose(plan.unwrap_or_default().actions);
            let reports = self.agents();
            self.propose(reports);
            if self.state.version() == before {
                return;
            }
        }
        panic!("the loops do not come to rest: {}", self.show());
    }

    /// Lets the orchestrator and the scheduler decide on the same state, and stores the scheduler's
    /// decision first. The store may then reject the orchestrator's.
    pub(super) fn schedule_before_orchestrating(&mut self) {
        let (wall, elapsed) = (self.wall(), self.now - self.led_since);
        let moment = Moment::read(&mut self.clock, wall, elapsed);
        let actions = self.orchestrator.plan(&self.state, moment, &self.ids).actions;
        let plan = self.scheduler.plan(&self.state, moment, &self.ids);
        self.apply(plan.actions);
        let late = Command { time: wall, author: None, actions };
        let (outcome, _) = self.state.clone().apply(self.state.version().0 + 1, &late);
        if matches!(outcome, Outcome::Applied { .. }) {
            self.propose(late.actions);
        }
    }

    fn propose(&mut self, actions: Vec<StoreAction>) {
        if !actions.is_empty() {
            self.apply(actions);
        }
    }

    /// The actions and reports of the reachable hosts.
    fn agents(&mut self) -> Vec<StoreAction> {
        let mut reports = Vec::new();
        self.watch_containers();
        for task in self.state.tasks().filter(|task| holds_node(task)) {
            let Some(node_id) = task.node_id else {
                continue;
            };
            if self.hosts.get(&node_id) != Some(&Host::Up) {
                continue;
            }
            match task.on_partition {
                OnPartition::Stop => self.fenced.insert(task.id),
                OnPartition::Keep => self.fenced.remove(&task.id),
            };
            let runs = self.containers.contains_key(&task.id);
            let next = match (task.desired > TaskState::Running, task.status.state) {
                (true, _) if runs && self.stuck.contains(&node_id) => continue,
                (true, _) => TaskState::Shutdown,
                // A failed image pull is reported before the task starts, whereas a failing program
                // is noticed only afterwards.
                (false, _) if task.desired == TaskState::Ready => {
                    match self.sick.get(&task.service_id) {
                        Some(TaskState::Rejected) => TaskState::Rejected,
                        _ if task.status.state == TaskState::Ready => continue,
                        _ => TaskState::Ready,
                    }
                }
                (false, TaskState::Running) if !runs || self.crashes(task) => TaskState::Failed,
                (false, TaskState::Running)
                    if task.status.ready == self.is_ready(task)
                        && task.status.proof == self.proof(task) =>
                {
                    continue;
                }
                (false, _) => {
                    self.sick.get(&task.service_id).copied().unwrap_or(TaskState::Running)
                }
            };
            if next == TaskState::Running {
                self.containers.insert(task.id, node_id);
            } else {
                self.containers.remove(&task.id);
            }
            reports.push(self.report(task, next));
        }
        let state = &self.state;
        let hosts = &self.hosts;
        // A host stops the tasks that are not assigned to run on it.
        self.containers.retain(|task_id, node_id| {
            hosts.get(node_id) != Some(&Host::Up)
                || state.task(*task_id).is_some_and(|task| holds_node(task))
        });
        self.watch_containers();
        reports
    }

    fn watch_containers(&mut self) {
        let serving = self.running().filter(|task| self.is_ready(task));
        let since = |id| self.serving_since.get(&id).copied().unwrap_or(self.now);
        self.serving_since = serving.map(|task| (task.id, since(task.id))).collect();
    }

    /// Whether the task counts as ready as soon as it runs.
    fn is_ready(&self, task: &Task) -> bool {
        let is_starting = self.starting.contains(&task.service_id) && !self.warm.contains(&task.id);
        !is_starting && task.spec.container.args != ["unready"]
    }

    /// Returns the task's proof of health, as its host would report it. The host measures it with a
    /// monotonic clock.
    fn proof(&self, task: &Task) -> Proof {
        let served = self.serving_since.get(&task.id).map(|since| self.now - *since);
        let proof = task.proof_times.zip(served).map(|(times, served)| times.proof_after(served));
        let proof = proof.unwrap_or_default();
        if task.status.proof == Proof::Window { Proof::Window } else { proof }
    }

    fn report(&self, task: &Task, state: TaskState) -> StoreAction {
        let runs = state == TaskState::Running;
        let container = (runs || task.status.container.is_some()).then(|| ContainerStatus {
            container_id: ContainerId::from_bytes([1; 32]),
            pid: u32::from(runs),
            exit_code: 0,
            has_volumes: task.status.container.as_ref().is_some_and(|it| it.has_volumes),
        });
        StoreAction::SetTaskStatus {
            task_id: task.id,
            status: Box::new(TaskStatus {
                state,
                at: self.wall(),
                ready: state == TaskState::Running && self.is_ready(task),
                proof: if state == TaskState::Running {
                    self.proof(task)
                } else {
                    task.status.proof
                },
                awaits_port: state == TaskState::Running
                    && !self.is_ready(task)
                    && !task.route_ports.is_empty(),
                container,
                ..task.status.clone()
            }),
        }
    }

    /// Simulates that the live task with this name exits on its own.
    pub(super) fn report_end(&mut self, name: &str, state: TaskState) {
        let task = self
            .state
            .tasks()
            .find(|task| self.name(task) == name && holds_node(task))
            .unwrap_or_else(|| panic!("no task {name}: {}", self.show()))
            .clone();
        self.containers.remove(&task.id);
        let report = self.report(&task, state);
        self.apply(vec![report]);
    }

    /// Lets time pass in small steps; leases end and unreachable nodes are declared down on the
    /// way.
    pub(super) fn wait(&mut self, time: Duration) {
        let step = Duration::from_millis(250);
        let end = self.now + time;
        let down_limit = Duration::from_millis(self.settings().down_limit_ms);
        while self.now < end {
            self.now = end.min(self.now + step);
            let mut silent = Vec::new();
            for (node_id, host) in &self.hosts {
                let (Host::Cut(since) | Host::Dead(since)) = *host else {
                    continue;
                };
                let state = &self.state;
                if self.now >= since + self.leases[node_id] {
                    self.containers
                        .retain(|task_id, on| on != node_id || !self.fenced.contains(task_id));
                }
                let ready =
                    state.node(*node_id).is_some_and(|node| node.status.state == NodeState::Ready);
                if ready && self.now >= since + down_limit {
                    silent.push(*node_id);
                }
            }
            for node_id in silent {
                self.set_node_state(node_id, NodeState::Down);
            }
            self.keep_volumes();
            self.settle();
        }
    }

    /// Advances the time in a single step.
    pub(super) fn skip(&mut self, time: Duration) {
        self.now += time;
        self.settle();
    }

    /// Simulates that a manager whose clock is behind becomes the leader.
    pub(super) fn set_back(&mut self, time: Duration) {
        self.jump(-time.as_secs().cast_signed());
        self.restart_loops();
        self.settle();
    }

    /// Shifts the wall clock by `seconds`, without advancing the monotonic clock.
    pub(super) fn jump(&mut self, seconds: i64) {
        self.clock_error_s += seconds;
    }

    pub(super) fn set_node_state(&mut self, node_id: NodeId, state: NodeState) {
        let status = NodeStatus { state, ..NodeStatus::default() };
        self.apply(vec![StoreAction::SetNodeStatus { node_id, status, description: None }]);
    }

    pub(super) fn power(&mut self, node_id: NodeId, host: Host) {
        self.hosts.insert(node_id, host);
        self.leases.insert(node_id, self.settings().fence_timeout());
        if matches!(host, Host::Dead(_)) {
            self.containers.retain(|_, on| *on != node_id);
        }
        if host == Host::Up {
            self.set_node_state(node_id, NodeState::Ready);
        }
    }

    fn settings(&self) -> &ClusterSpec {
        &self.state.cluster().unwrap().spec
    }

    /// Changes the fence timeout. Only reachable nodes adopt the new value.
    pub(super) fn set_fence_timeout(&mut self, seconds: u64) {
        let mut cluster = Cluster::clone(self.state.cluster().unwrap());
        let spec = ClusterSpec { fence_timeout_ms: Some(seconds * 1_000), ..cluster.spec.clone() };
        cluster.set_spec(spec, self.wall());
        self.apply(vec![StoreAction::Update(Object::Cluster(Box::new(cluster)))]);
    }

    /// Changes the node timeout, after which an unreachable node is declared down.
    pub(super) fn set_down_limit(&mut self, seconds: u64) {
        let mut cluster = Cluster::clone(self.state.cluster().unwrap());
        let spec = ClusterSpec { down_limit_ms: seconds * 1_000, ..cluster.spec.clone() };
        cluster.set_spec(spec, self.wall());
        self.apply(vec![StoreAction::Update(Object::Cluster(Box::new(cluster)))]);
    }

    pub(super) fn set_history(&mut self, tasks: u64) {
        let mut cluster = Cluster::clone(self.state.cluster().unwrap());
        cluster.spec.task_history_max = tasks;
        self.apply(vec![StoreAction::Update(Object::Cluster(Box::new(cluster)))]);
    }

    /// Tasks whose containers really run.
    pub(super) fn running(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.containers.keys().filter_map(|id| self.state.task(*id))
    }

    /// A program with the argument `crash` exits after a second.
    fn crashes(&self, task: &Task) -> bool {
        task.spec.container.args == ["crash"]
            && self.wall().since(task.status.at) >= Duration::from_secs(1)
    }

    pub(super) fn since(&self) -> Duration {
        self.now
    }

    /// Checks the containers that actually run: no fenced slot runs twice, no slot has two volume
    /// writers, and no node exceeds a service's limit of replicas per node.
    fn check_reality(&self) {
        let mut running: BTreeMap<(ServiceId, u64), Vec<TaskId>> = BTreeMap::new();
        for task_id in self.containers.keys() {
            if let Some(task) = self.state.task(*task_id)
                && task.slot != 0
                && task.on_partition == OnPartition::Stop
            {
                let slot = (task.service_id, task.slot);
                running.entry(slot).or_default().push(*task_id);
            }
        }
        for task in self.running().filter(|task| task.spec.placement.max_replicas_per_node > 0) {
            let here =
                |it: &&Arc<Task>| (it.service_id, it.node_id) == (task.service_id, task.node_id);
            let count = self.running().filter(here).count() as u64;
            assert!(count <= task.spec.placement.max_replicas_per_node, "{}", self.show());
        }
        let mut writers = BTreeSet::new();
        let replicas = self.running().filter(|task| task.slot != 0 && task.one_off.is_none());
        for task in replicas.filter(|task| !task.volumes.is_empty()) {
            assert!(writers.insert((task.service_id, task.slot)), "two writers: {}", self.show());
        }
        for (slot, tasks) in running {
            assert!(tasks.len() < 2, "slot {slot:?} runs twice: {tasks:?}: {}", self.show());
        }
    }

    pub(super) fn add_node(&mut self, name: &str, labels: &[(&str, &str)]) -> NodeId {
        let id = NodeId::from_bits(self.hosts.len() as u128 + 1);
        let node = Node {
            spec: NodeSpec {
                name: name.to_owned(),
                labels: labels
                    .iter()
                    .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
                    .collect(),
                ..NodeSpec::default()
            },
            description: Some(NodeDescription {
                hostname: name.to_owned(),
                os: "linux".to_owned(),
                architecture: "amd64".to_owned(),
                resources: Resources { nano_cpus: 8_000_000_000, memory_bytes: 1 << 34 },
                ..NodeDescription::default()
            }),
            ..testing::ready_node(id)
        };
        self.hosts.insert(id, Host::Up);
        self.apply(vec![StoreAction::Create(Object::Node(Box::new(node)))]);
        id
    }

    pub(super) fn node(&self, name: &str) -> NodeId {
        self.state.node_by_name(name).unwrap_or_else(|| panic!("no node {name}")).id
    }

    pub(super) fn set_disk_full(&mut self, name: &str, is_full: bool) {
        let shortage = is_full.then_some(shoal_model::cluster::node::DiskShortage::Space);
        self.change_node(name, |node| node.description.as_mut().unwrap().disk_shortage = shortage);
    }

    pub(super) fn change_node(&mut self, name: &str, change: impl FnOnce(&mut Node)) {
        let mut node = Node::clone(self.state.node(self.node(name)).unwrap());
        change(&mut node);
        self.apply(vec![StoreAction::Update(Object::Node(Box::new(node)))]);
    }

    pub(super) fn set_availability(&mut self, name: &str, availability: Availability) {
        self.change_node(name, |node| node.spec.availability = availability);
    }

    /// `node drain`, with a timeout in milliseconds.
    pub(super) fn drain(&mut self, name: &str, drain_timeout_ms: Option<u64>) {
        let node = self.state.node(self.node(name)).unwrap();
        let availability = Availability::Drain;
        let spec = Box::new(NodeSpec { availability, drain_timeout_ms, ..node.spec.clone() });
        let request = UpdateNode { id: node.id, version: node.meta.version, spec };
        let (state, now) = (&self.state, self.wall());
        let actions =
            requests::node::update(state, &request, false, &|_| true, &[], now, &self.ids);
        self.apply(actions.unwrap());
    }

    /// `svc update`, without its validation.
    pub(super) fn release(&mut self, name: &str, change: impl FnOnce(&mut ServiceSpec)) {
        let now = self.wall();
        self.change_service(name, |service| {
            let mut spec = service.spec.clone();
            change(&mut spec);
            service.previous_spec = Some(Box::new(service.set_spec(spec, false, now)));
            service.spec_version += 1;
            service.update_status = Some(UpdateStatus::updating(now));
        });
    }

    /// No manager leads for some time, so nothing is reported. Then a new term begins.
    pub(super) fn pass_without_leader(&mut self, time: Duration) {
        self.now += time;
        self.restart_loops();
    }

    /// The tasks of that name that are to run, and have not ended.
    pub(super) fn live(&self, name: &str) -> Vec<Arc<Task>> {
        let is_live = |task: &Task| task.desired == TaskState::Running && holds_node(task);
        self.state.tasks().filter(|it| self.name(it) == name && is_live(it)).cloned().collect()
    }

    pub(super) fn add_service(&mut self, spec: ServiceSpec) {
        let mut service = testing::service(ServiceId::from_bits(self.ids.bits()), spec);
        service.runs.handled_until = self.wall();
        let mut actions = allocator::service::fill(&self.state, &mut service).unwrap();
        actions.push(StoreAction::Create(Object::Service(Box::new(service))));
        self.apply(actions);
    }

    pub(super) fn add_network(&mut self, name: &str, subnet: &str) {
        let spec = NetworkSpec {
            name: name.to_owned(),
            attachable: true,
            ipam: vec![IpamConfig {
                subnet: subnet.parse().unwrap(),
                gateway: None,
                ip_range: None,
            }],
            ..NetworkSpec::default()
        };
        let cluster = self.state.cluster().unwrap();
        let network = Network {
            id: NetworkId::from_bits(self.ids.bits()),
            meta: Meta::default(),
            stack: Default::default(),
            freed_vips: Vec::new(),
            subnets: allocator::subnets::choose(&self.state, cluster, &spec).unwrap(),
            spec,
        };
        self.apply(vec![StoreAction::Create(Object::Network(Box::new(network)))]);
    }

    pub(super) fn network(&self, name: &str) -> NetworkId {
        self.state.network_by_name(name).unwrap_or_else(|| panic!("no network {name}")).id
    }

    /// Simulates that the node reports a WireGuard key.
    pub(super) fn describe_wireguard(&mut self, name: &str) {
        self.change_node(name, |node| {
            if let Some(description) = &mut node.description {
                description.wireguard = Some(WireGuardDescription {
                    public_key: [1; 32],
                    next_key: None,
                    port: 51_820,
                    backend: WireGuardBackend::Userspace,
                });
            }
        });
    }

    /// Attaches a container on a node to a network, which allocates an address for it.
    pub(super) fn attach(&mut self, name: &str, node: &str, network: &str) {
        let node_id = self.node(node);
        let places = [NetworkAttachment { network_id: self.network(network), aliases: Vec::new() }];
        let mut addresses = Addresses::new(&self.state);
        let endpoints = addresses.endpoints(&places, node_id, 0).unwrap();
        let mut actions = addresses.into_actions();
        let mut bytes = [0; 32];
        bytes[..16].copy_from_slice(&self.ids.bits().to_be_bytes());
        actions.push(StoreAction::Create(Object::Attachment(Box::new(Attachment {
            container_id: ContainerId::from_bytes(bytes),
            meta: Meta::default(),
            node_id,
            name: name.to_owned(),
            endpoints,
        }))));
        self.apply(actions);
    }

    pub(super) fn detach(&mut self, name: &str) {
        let found = self.state.attachments().find(|attachment| attachment.name == name);
        let key = ObjectKey::Attachment(found.unwrap().container_id);
        self.apply(vec![StoreAction::Remove { key, version: None }]);
    }

    /// Leases of a network: `a:28 b:28,30`, with `?` for a node that has left.
    pub(super) fn leases(&self, network: &str) -> String {
        let leases = self.state.leases_in(self.network(network)).map(|lease| {
            let node = self.state.node(lease.node_id);
            let node = node.map_or("?".to_owned(), |node| node.display_name());
            let blocks = lease.blocks.iter().map(|block| block.prefix_len().to_string());
            format!("{node}:{}", blocks.collect::<Vec<_>>().join(","))
        });
        leases.collect::<Vec<_>>().join(" ")
    }

    pub(super) fn service(&self, name: &str) -> Arc<Service> {
        Arc::clone(self.state.service_by_name(name).unwrap_or_else(|| panic!("no service {name}")))
    }

    pub(super) fn change_service(&mut self, name: &str, change: impl FnOnce(&mut Service)) {
        let mut service = Service::clone(&self.service(name));
        change(&mut service);
        self.apply(vec![StoreAction::Update(Object::Service(Box::new(service)))]);
    }

    pub(super) fn remove_service(&mut self, name: &str) {
        self.change_service(name, |service| service.pending_delete = true);
    }

    pub(super) fn scale(&mut self, name: &str, replicas: u64) {
        self.change_service(name, |service| {
            service.spec.mode = ServiceMode::Replicated { replicas };
        });
    }

    pub(super) fn forget_node(&mut self, name: &str) {
        let node_id = self.node(name);
        let orphaned: Vec<StoreAction> = self
            .state
            .tasks_by_node(node_id)
            .filter(|task| holds_node(task))
            .map(|task| self.report(task, TaskState::Orphaned))
            .collect();
        let remove = StoreAction::Remove { key: ObjectKey::Node(node_id), version: None };
        self.containers.retain(|_, on| *on != node_id);
        self.apply(orphaned.into_iter().chain([remove]).collect());
    }

    /// `node rm`. Unlike after [`Self::forget_node`], the host's containers may run on.
    pub(super) fn remove_node(&mut self, name: &str) {
        let node = self.state.node(self.node(name)).unwrap();
        let actions = requests::node::removal(&self.state, node, self.wall(), &self.ids);
        self.apply(actions);
    }

    pub(super) fn declare_off(&mut self, name: &str) {
        let actions = declaration(&self.state, self.node(name), self.wall());
        self.apply(actions.unwrap());
    }

    fn name(&self, task: &Task) -> String {
        format!("{}.{}", task.service_name, task.slot)
    }

    /// Formats the wanted tasks by name, like `web.1@a`, or `web.2@-` for a task without a node.
    /// The state is appended unless the task is running or pending.
    pub(super) fn show(&self) -> String {
        let mut shown: Vec<String> = self
            .state
            .tasks()
            .filter(|task| task.desired <= TaskState::Running)
            .map(|task| {
                let node = task.node_id.and_then(|id| self.state.node(id));
                let node = node.map_or("-".to_owned(), |node| node.display_name());
                let version = match task.spec_version {
                    1 => String::new(),
                    n => format!("/{n}"),
                };
                let state = match task.status.state {
                    TaskState::Running | TaskState::Pending => String::new(),
                    other => format!(":{other}"),
                };
                format!("{}@{node}{state}{version}", self.name(task))
            })
            .collect();
        shown.sort();
        shown.join(" ")
    }

    /// Returns the number of containers that actually run.
    pub(super) fn containers(&self) -> usize {
        self.containers.len()
    }
}
