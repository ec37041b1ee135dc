//! What an observer sees of one service and its nodes at one instant.

use std::fmt;
use std::time::Duration;

/// One service and its nodes at one instant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observation {
    /// The time since the run began.
    pub now: Duration,
    pub service: Service,
    /// Whether a manager leads with a quorum. Between two terms, this must be false at least once.
    pub has_leader: bool,
    /// The longest time from the loss of a node to the decision to replace its tasks: the node
    /// timeout, or for a fenced service the fence timeout and its margin.
    pub failover_time: Duration,
    /// Every node that could ever run a task of the service, including those that were removed.
    pub nodes: Vec<Node>,
    /// The programs that really run, on any node. Those of a canary are left out until it is
    /// promoted.
    pub processes: Vec<Process>,
    /// The slots whose program has exited, while the managers have kept its task in rotation until
    /// this instant because no report had reached them.
    pub unreported_exits: Vec<u64>,
}

/// A service's desired state, and the reported state of its update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Service {
    pub mode: Mode,
    /// The order in the spec, for updates and for rollbacks.
    pub order: Order,
    /// How many slots an update replaces at a time. Zero means all.
    pub parallelism: u64,
    pub failure_action: FailureAction,
    /// The service has `--on-partition stop`.
    pub is_fenced: bool,
    /// Each slot writes to a local volume of its own.
    pub has_volume: bool,
    /// The version in the stored spec. A rollback changes it too.
    pub version: Version,
    pub rollout: Rollout,
}

/// How many tasks a service wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Mode {
    /// This number of replicas.
    Replicated(u64),
    /// One task on each eligible node.
    Global,
    /// One run of a program with `restart: "no"`.
    Job,
}

/// The update order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Order {
    StopFirst,
    StartFirst,
}

/// The failure action of an update.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum FailureAction {
    Pause,
    Rollback,
}

/// A version of the service's program.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Version {
    /// Differs for each update that replaces tasks. A rollback returns to an earlier number.
    pub number: u64,
    pub behavior: Behavior,
}

/// How a version behaves. The test knows this, and Shoal has to find it out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Behavior {
    Good,
    /// It serves, and then exits with an error before its monitor window is over.
    Crashes,
    /// It runs, but never serves.
    NeverReady,
}

/// The state of the update as Shoal reports it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Rollout {
    /// No update is reported.
    None,
    /// `updating` or `rollback_started`.
    InProgress,
    PausedByUser,
    /// `paused` or `rollback_paused` after a failure.
    PausedByFailure,
    /// `completed` or `rollback_completed`.
    Completed,
}

/// A node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Node {
    pub number: u64,
    pub contact: Contact,
    /// The node is a member, is not drained, and satisfies the service's constraints.
    pub is_eligible: bool,
    /// The managers have declared the node down, or have removed it. Some guarantees make an
    /// exception for the tasks of such a node.
    pub is_declared_down: bool,
    /// The timeout of the node's drain has passed, and a fault may be the reason.
    pub is_drain_overdue: bool,
    /// The managers know that other nodes can't reach the node's tasks through the mesh.
    pub is_unreachable: bool,
}

/// Which faults a node has. A missing leader is no fault of the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Contact {
    /// The node and its daemon run, and can reach the managers.
    Connected,
    /// The managers have reason to wait for the node: its daemon has announced a restart, or its
    /// heartbeats arrive and its reports don't.
    Delayed,
    /// The node is off, cut off or removed, or its daemon is dead or frozen.
    Lost,
}

/// The running program of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Process {
    /// Identifies the task.
    pub task: u128,
    /// The [`Node::number`] of its node.
    pub node: u64,
    /// The task's slot. For a global service this is the number of its node.
    pub slot: u64,
    pub version: Version,
    pub phase: Phase,
    /// The managers currently direct new connections to the task.
    pub is_in_rotation: bool,
    /// Whether any node with a valid lease would send the process a new connection.
    pub gets_connections: bool,
    /// It has a request from a proxy, and the drain timeout has not passed since it left rotation.
    pub has_open_request: bool,
}

/// What a program is doing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Phase {
    /// It answers no requests.
    Starting,
    /// It answers requests.
    Serving,
    /// It has received its stop signal. An observer must report this phase at least once.
    Stopping(StopCause),
}

/// Why a program has received its stop signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum StopCause {
    /// The managers have asked for it, to update, scale, move or replace the task.
    Requested,
    /// Fencing, a failed probe, an operation on its volume, or the removal of its node or service.
    Other,
}

impl Observation {
    pub(crate) fn node_of(&self, process: &Process) -> Option<&Node> {
        self.nodes.iter().find(|node| node.number == process.node)
    }

    pub(crate) fn is_connected(&self, process: &Process) -> bool {
        self.node_of(process).is_some_and(Node::is_connected)
    }

    pub(crate) fn is_declared_down(&self, process: &Process) -> bool {
        self.node_of(process).is_none_or(|node| node.is_declared_down)
    }

    /// The number of tasks that the spec asks for.
    pub(crate) fn wanted(&self) -> u64 {
        match self.service.mode {
            Mode::Replicated(replicas) => replicas,
            Mode::Global => self.nodes.iter().filter(|node| node.is_eligible).count() as u64,
            Mode::Job => 1,
        }
    }

    /// Returns the number of tasks that can certainly run. A slot with a volume must wait for its
    /// own node, and any unusable node may be that node.
    pub(crate) fn attainable(&self) -> u64 {
        let usable = self.nodes.iter().filter(|node| node.is_usable()).count();
        match self.service.mode {
            Mode::Global => usable as u64,
            Mode::Replicated(_) if self.service.has_volume && usable < self.nodes.len() => 0,
            Mode::Replicated(replicas) if usable > 0 => replicas,
            Mode::Replicated(_) | Mode::Job => 0,
        }
    }

    /// Whether an update can try its version and still keep a good task, as far as the managers
    /// know. A stop-first update must stop its first batch of slots to try the version, so it needs
    /// more replicas than that.
    pub(crate) fn can_spare_a_task(&self, peak_capacity: u64) -> bool {
        let is_pinned = self.service.has_volume || self.service.mode == Mode::Global;
        let unknown =
            self.nodes.iter().filter(|it| is_pinned && it.is_usable() && it.is_declared_down);
        let replicas = self.attainable().saturating_sub(unknown.count() as u64).min(peak_capacity);
        let parallelism = self.service.parallelism;
        parallelism > 0 && (self.service.starts_first() || replicas > parallelism)
    }

    /// The number of slots that have a process for which `counts` is true.
    pub(crate) fn slots_with(&self, counts: impl Fn(&Process) -> bool) -> u64 {
        let is_first = |(index, process): &(usize, &Process)| {
            let mut earlier = self.processes[..*index].iter();
            counts(process) && !earlier.any(|other| other.slot == process.slot && counts(other))
        };
        self.processes.iter().enumerate().filter(is_first).count() as u64
    }

    /// All pairs of processes that share a slot.
    pub(crate) fn overlaps(&self) -> impl Iterator<Item = (&Process, &Process)> {
        self.processes.iter().enumerate().flat_map(|(index, first)| {
            let later = self.processes[index + 1..].iter();
            later.filter(move |second| second.slot == first.slot).map(move |second| (first, second))
        })
    }
}

impl Service {
    /// Whether a new task may start beside the old one. Fencing and volumes rule that out.
    pub(crate) fn starts_first(&self) -> bool {
        self.order == Order::StartFirst && !self.is_fenced && !self.has_volume
    }

    /// Whether the replicas form a replica group: three or more, with a volume each.
    pub(crate) fn is_group(&self) -> bool {
        self.has_volume && matches!(self.mode, Mode::Replicated(3..))
    }
}

impl Version {
    pub(crate) fn is_good(self) -> bool {
        self.behavior == Behavior::Good
    }
}

impl Rollout {
    pub(crate) const fn is_paused(self) -> bool {
        matches!(self, Self::PausedByUser | Self::PausedByFailure)
    }
}

impl Node {
    pub(crate) fn is_connected(&self) -> bool {
        self.contact == Contact::Connected
    }

    pub(crate) fn is_usable(&self) -> bool {
        self.is_eligible && self.is_connected()
    }
}

impl Process {
    pub(crate) fn serves(&self) -> bool {
        self.phase == Phase::Serving
    }

    pub(crate) fn serves_good_version(&self) -> bool {
        self.serves() && self.version.is_good()
    }

    pub(crate) const fn is_stopping(&self) -> bool {
        matches!(self.phase, Phase::Stopping(_))
    }
}

impl fmt::Display for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version {} in slot {} on node {}", self.version.number, self.slot, self.node)
    }
}
