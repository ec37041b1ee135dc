//! State that survives a crash, and the external view of the cluster.

use crate::catalog::Catalog;
use crate::milestone::Milestone;
use crate::{FakeEngine, FakeOverlay, MemoryDisk, RecordDisk, Register, SimulatedClock, Trace};
use parking_lot::{Mutex, MutexGuard};
use shoal_agent::AgentHandle;
use shoal_daemon::Lifecycle;
use shoal_manager::ManagerHandle;
use shoal_model::cluster::UnlockKey;
use shoal_model::{Labels, NodeId, NodeRole, RaftNodeId, ServiceId};
use shoal_store::State;
use shoal_store::consensus::Leadership;
use shoal_transport::{Identity, IdentityHandle};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Nodes 1 to `CANDIDATES` take turns as managers. At any time, all but one of them are managers.
pub const CANDIDATES: u64 = 4;

/// Nodes, each with an agent and an engine.
pub const NODES: u64 = 10;

/// The node that leaves and joins again. It gets no volumes, because their tasks would wait for it
/// forever.
pub(crate) const LEAVER: u64 = NODES;

/// The shortest certificate lifetime that a cluster allows.
pub(crate) const CERTIFICATE_LIFE: Duration = Duration::from_secs(3600);

/// Name of the host that the client runs on.
pub(crate) const CLIENT: &str = "client";

/// The persistent state of one machine.
#[derive(Debug, Clone)]
pub struct Machine {
    /// A real directory for the node's key, certificate and record.
    pub data_root: PathBuf,
    /// Disk of the manager.
    pub disk: MemoryDisk,
    /// Disk of the agent.
    pub record: RecordDisk,
    /// Disk of the agent for the state of the networks.
    pub network_records: [RecordDisk; 2],
    pub clock: SimulatedClock,
    pub engine: FakeEngine,
    pub overlay: FakeOverlay,
    /// Signals the daemon to announce a restart and to end.
    pub restart: Arc<Notify>,
}

/// A fault that lasts until its user ends it, whatever else is repaired meanwhile. It names the
/// node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Outage {
    PowerOff(u64),
    /// The machine runs, but reaches no other.
    Isolation(u64),
}

/// The desired state of the cluster and its machines, as set by the simulated users.
#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The candidate that was last chosen to be a worker.
    pub(crate) demoted: Option<u64>,
    /// The member whose log was damaged: its node, and the Raft id that it had.
    pub(crate) damaged: Option<(u64, RaftNodeId)>,
    /// The cloned machine that runs alongside its original, and that the owner has not chosen.
    pub(crate) unchosen_clone: Option<u64>,
    /// The nodes that the user removes for good.
    pub(crate) removed: BTreeSet<u64>,
    /// Nodes that must leave, and then be removed from the store.
    pub(crate) leaving: BTreeSet<NodeId>,
    /// Certificates that were due for renewal when their daemon started.
    pub(crate) overdue: BTreeSet<Vec<u8>>,
    /// The key that the administrator has last received.
    pub(crate) unlock_key: Option<UnlockKey>,
    /// The labels of the nodes.
    labels: BTreeMap<u64, Labels>,
    /// The requested outages, keyed by the name of the database whose primary node is to be lost.
    pub(crate) outages: BTreeMap<&'static str, Outage>,
    /// The names of the services in each edition of a stack that was sent.
    pub(crate) editions: BTreeMap<String, Vec<String>>,
}

#[derive(Debug, Default)]
struct Known {
    starts: u64,
    have_faults_ended: bool,
    /// The users who have not finished.
    busy_users: BTreeSet<&'static str>,
    reached: BTreeSet<Milestone>,
    /// Counts how often each node has started a manager.
    manager_starts: BTreeMap<u64, u64>,
    daemons: BTreeMap<u64, Lifecycle>,
    /// The identity with which each node most recently opened its ports.
    identities: BTreeMap<u64, IdentityHandle>,
    plan: Plan,
    registers: BTreeMap<ServiceId, Register>,
}

/// The machines and shared state of one simulation run. Clones share the same state.
#[derive(Debug, Clone)]
pub struct World {
    seed: u64,
    /// Nodes 1 to `candidates` can be managers.
    candidates: u64,
    trace: Trace,
    machines: Arc<BTreeMap<u64, Machine>>,
    known: Arc<Mutex<Known>>,
    catalog: Arc<Mutex<Catalog>>,
}

/// Name of a node's host.
pub(crate) fn host(number: u64) -> String {
    format!("node{number}")
}

impl World {
    /// A world in which everything follows from `seed`. The nodes' data roots are in `directory`.
    pub fn new(seed: u64, trace: Trace, directory: &Path) -> Self {
        Self::sized(seed, trace, directory, CANDIDATES, NODES)
    }

    /// A world with this many nodes, of which the first `candidates` can be managers.
    pub(crate) fn sized(
        seed: u64,
        trace: Trace,
        directory: &Path,
        candidates: u64,
        nodes: u64,
    ) -> Self {
        let machine = |number: u64| Machine {
            data_root: directory.join(host(number)),
            disk: MemoryDisk::default(),
            record: RecordDisk::default(),
            network_records: Default::default(),
            clock: SimulatedClock::default(),
            engine: FakeEngine::new(number, seed ^ (number << 32), trace.clone()),
            overlay: FakeOverlay::new(seed ^ (number << 48)),
            restart: Arc::default(),
        };
        Self {
            seed,
            candidates,
            machines: Arc::new((1..=nodes).map(|number| (number, machine(number))).collect()),
            trace,
            known: Arc::default(),
            catalog: Arc::default(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Known> {
        self.known.lock()
    }

    /// The history so far.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// A machine.
    pub fn machine(&self, number: u64) -> &Machine {
        &self.machines[&number]
    }

    /// All machines by number.
    pub fn machines(&self) -> impl Iterator<Item = (u64, &Machine)> {
        self.machines.iter().map(|(number, machine)| (*number, machine))
    }

    /// Returns a new seed on each call, so that each start of a component gets its own.
    pub(crate) fn fresh_seed(&self) -> u64 {
        let mut known = self.lock();
        known.starts += 1;
        self.seed.wrapping_mul(1_000_003).wrapping_add(known.starts)
    }

    pub(crate) fn with_plan<T>(&self, act: impl FnOnce(&mut Plan) -> T) -> T {
        act(&mut self.lock().plan)
    }

    /// The nodes that can be managers.
    pub(crate) fn candidates(&self) -> impl Iterator<Item = u64> + use<> {
        1..=self.candidates
    }

    /// The nodes that should be managers.
    pub(crate) fn wanted_managers(&self) -> Vec<u64> {
        let worker = self.lock().plan.demoted.unwrap_or(CANDIDATES);
        self.candidates().filter(|number| *number != worker).collect()
    }

    pub(crate) fn wanted_role(&self, number: u64) -> NodeRole {
        if self.wanted_managers().contains(&number) { NodeRole::Manager } else { NodeRole::Worker }
    }

    /// Whether the node's current membership must end.
    pub(crate) fn must_leave(&self, number: u64) -> bool {
        self.node_id(number).is_some_and(|id| self.lock().plan.leaving.contains(&id))
    }

    /// Plans for the node to get this label, with the value `true`.
    pub(crate) fn want_label(&self, number: u64, key: &str) {
        self.lock()
            .plan
            .labels
            .entry(number)
            .or_default()
            .insert(key.to_owned(), "true".to_owned());
    }

    pub(crate) fn wanted_labels(&self, number: u64) -> Labels {
        self.lock().plan.labels.get(&number).cloned().unwrap_or_default()
    }

    /// Marks the end of the faults. After this, users only work towards the milestones that they
    /// have not reached yet.
    pub(crate) fn end_faults(&self) {
        self.lock().have_faults_ended = true;
    }

    pub(crate) fn have_faults_ended(&self) -> bool {
        self.lock().have_faults_ended
    }

    /// Runs a user on the current host. The run waits for its end.
    pub(crate) fn spawn_user(
        &self,
        name: &'static str,
        user: impl Future<Output = ()> + Send + 'static,
    ) {
        self.lock().busy_users.insert(name);
        let world = self.clone();
        shoal_spawn::spawn(async move {
            user.await;
            world.lock().busy_users.remove(name);
        });
    }

    pub(crate) fn busy_users(&self) -> BTreeSet<&'static str> {
        self.lock().busy_users.clone()
    }

    pub(crate) fn reach(&self, milestone: Milestone) {
        if self.lock().reached.insert(milestone) {
            self.trace.note(format_args!("MILESTONE {milestone:?}"));
        }
    }

    pub(crate) fn has_reached(&self, milestone: Milestone) -> bool {
        self.lock().reached.contains(&milestone)
    }

    pub(crate) fn with_catalog<T>(&self, act: impl FnOnce(&mut Catalog) -> T) -> T {
        act(&mut self.catalog.lock())
    }

    pub(crate) fn set_daemon(&self, number: u64, daemon: Lifecycle) {
        self.lock().daemons.insert(number, daemon);
    }

    /// Forgets a node's daemon, because it is stopping or its process has exited.
    pub(crate) fn forget_daemon(&self, number: u64) {
        self.lock().daemons.remove(&number);
    }

    pub(crate) fn count_manager_start(&self, number: u64) {
        *self.lock().manager_starts.entry(number).or_default() += 1;
    }

    pub(crate) fn set_identity(&self, number: u64, identity: IdentityHandle) {
        self.lock().identities.insert(number, identity);
    }

    /// Forgets a machine's identity, because the machine and its key were deleted.
    pub(crate) fn forget_identity(&self, number: u64) {
        self.lock().identities.remove(&number);
    }

    /// The certificate that a node presents, or presented last.
    pub(crate) fn identity(&self, number: u64) -> Option<Identity> {
        self.lock().identities.get(&number)?.current()
    }

    pub(crate) fn node_id(&self, number: u64) -> Option<NodeId> {
        self.identity(number).map(|identity| identity.node_id())
    }

    pub(crate) fn number_of(&self, id: NodeId) -> Option<u64> {
        (1..=NODES).find(|number| self.node_id(*number) == Some(id))
    }

    /// The running agent of a node.
    pub fn agent(&self, number: u64) -> Option<AgentHandle> {
        self.lock().daemons.get(&number)?.agent()
    }

    fn manager(&self, number: u64) -> Option<ManagerHandle> {
        self.lock().daemons.get(&number)?.manager()
    }

    pub(crate) fn leadership(&self, number: u64) -> Option<Leadership> {
        Some(self.manager(number)?.consensus().leadership().borrow().clone())
    }

    /// The members of Raft according to a node's manager. None if that does not run.
    pub(crate) fn members(&self, number: u64) -> Vec<shoal_store::consensus::Member> {
        self.manager(number).map(|manager| manager.consensus().members()).unwrap_or_default()
    }

    /// The current content of a running manager's store.
    pub fn state(&self, number: u64) -> Option<Arc<State>> {
        self.store(number).map(|(_, state)| state)
    }

    /// The content of a running manager's store, with a count that changes each time the manager is
    /// started again.
    pub fn store(&self, number: u64) -> Option<(u64, Arc<State>)> {
        let state = self.manager(number)?.store().view();
        Some((*self.lock().manager_starts.get(&number)?, state))
    }

    /// Returns the manager that believes it is the leader, preferring the highest term.
    pub fn leader(&self) -> Option<u64> {
        let leading = self.candidates().filter_map(|number| match self.leadership(number)? {
            Leadership::Leader { term } => Some((term, number)),
            Leadership::Follower { .. } | Leadership::Stopped { .. } => None,
        });
        leading.max().map(|(_, number)| number)
    }

    /// The newest state of all running managers.
    pub fn newest(&self) -> Option<Arc<State>> {
        let states = self.candidates().filter_map(|number| self.state(number));
        states.max_by_key(|state| state.version())
    }

    /// The client's view of each service.
    pub fn registers(&self) -> BTreeMap<ServiceId, Register> {
        self.lock().registers.clone()
    }

    pub(crate) fn with_registers<T>(
        &self,
        act: impl FnOnce(&mut BTreeMap<ServiceId, Register>) -> T,
    ) -> T {
        act(&mut self.lock().registers)
    }
}
