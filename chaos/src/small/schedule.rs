//! A schedule as plain data, and the JSON in which it is saved.

use crate::program::Quality;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::fmt;
use std::str::FromStr;

/// Defines an enum without fields, and `ALL` with its variants.
macro_rules! listed {
    ($(#[$doc:meta])* $name:ident { $($(#[$about:meta])* $variant:ident,)* }) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        #[derive(serde::Serialize, serde::Deserialize)]
        #[serde(rename_all = "snake_case")]
        pub(super) enum $name {
            $($(#[$about])* $variant,)*
        }

        impl $name {
            pub(super) const ALL: &[Self] = &[$(Self::$variant,)*];
        }
    };
}
pub(super) use listed;

/// A cluster, its services, and what happens to them once all tasks serve.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Schedule {
    /// A description of what a saved schedule tests.
    #[serde(default)]
    pub about: String,
    /// The guarantees that a saved schedule is known to violate. Empty: it must pass.
    #[serde(default)]
    pub violates: Vec<String>,
    /// The seed for everything that the schedule does not specify, such as the latency of each
    /// packet.
    pub seed: u64,
    pub(super) cluster: ClusterShape,
    pub(super) services: Vec<ServiceShape>,
    pub(super) events: Vec<Event>,
}

/// The size of the cluster. The managers are the lowest-numbered nodes, and tasks run only on
/// workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct ClusterShape {
    pub(super) managers: u64,
    pub(super) workers: u64,
    pub(super) fence_timeout_ms: u64,
}

impl ClusterShape {
    pub(super) const fn nodes(self) -> u64 {
        self.managers + self.workers
    }

    pub(super) fn worker_nodes(self) -> impl Iterator<Item = u64> {
        self.managers + 1..=self.nodes()
    }
}

/// The features of a service. A saved schedule names only those that differ from the default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct ServiceShape {
    pub(super) global: bool,
    pub(super) replicas: u64,
    pub(super) start_first: bool,
    pub(super) fenced: bool,
    /// Each slot has a volume of its own.
    pub(super) volume: bool,
    /// It publishes a port, so every node sends it connections.
    pub(super) port: bool,
    pub(super) route: bool,
    /// How long each request to the route takes. Zero means that no requests are sent.
    pub(super) request_ms: u64,
    pub(super) readiness: Readiness,
    /// How many slots an update replaces at a time. Zero means all.
    pub(super) parallelism: u64,
    pub(super) delay_ms: u64,
    pub(super) monitor_ms: u64,
    /// The failure action is `rollback`, and not `pause`.
    pub(super) rolls_back: bool,
    /// From the start of a program until it answers.
    pub(super) start_ms: u64,
    /// The time from a program's stop signal until it exits.
    pub(super) stop_ms: u64,
    /// The service's own node timeout.
    pub(super) node_timeout_ms: Option<u64>,
}

impl Default for ServiceShape {
    fn default() -> Self {
        Self {
            global: false,
            replicas: 1,
            start_first: false,
            fenced: false,
            volume: false,
            port: false,
            route: false,
            request_ms: 0,
            readiness: Readiness::Unchecked,
            parallelism: 1,
            delay_ms: 0,
            monitor_ms: 2_000,
            rolls_back: false,
            start_ms: 0,
            stop_ms: 100,
            node_timeout_ms: None,
        }
    }
}

impl ServiceShape {
    /// Whether Shoal can tell that a new program does not answer yet.
    pub(super) fn awaits_answer(&self) -> bool {
        self.readiness != Readiness::Unchecked || (self.route && !self.volume)
    }

    /// A canary runs beside the stable version, which makes sense only for a start-first service.
    pub(super) const fn allows_canary(&self) -> bool {
        self.route && self.start_first && !self.volume && !self.fenced && !self.global
    }
}

/// How Shoal checks that a program answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Readiness {
    Unchecked,
    Probe,
    HealthCheck,
}

/// An operation or a fault. Its wait begins when the previous event has fired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Event {
    /// The trigger that the event waits for first, for a limited time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) on: Option<Trigger>,
    /// An additional delay after the trigger.
    #[serde(default)]
    pub(super) after_ms: u64,
    #[serde(rename = "do")]
    pub(super) action: Action,
}

listed! {
    /// Something that an event can wait for.
    Trigger {
        TaskStarted,
        /// The managers have put a task in rotation.
        TaskReady,
        TaskUnwanted,
        /// A program has got its stop signal.
        TaskSignalled,
        NodeDown,
        /// A node that was declared down is ready again.
        NodeReady,
        LeaderChanged,
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    /// An operation on the service with this index.
    Service(usize, ServiceOperation),
    Node(NodeChoice, NodeOperation),
    /// `swarm update --dispatcher-heartbeat`.
    HeartbeatMs(u64),
    /// A fault that ends after so many milliseconds.
    Fault(FaultKind, NodeChoice, u64),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum ServiceOperation {
    Update(Quality),
    Canary(Quality),
    /// Promotes a canary of a good version, and aborts any other.
    EndCanary,
    Scale(u64),
    /// Changes how updates proceed, and replaces no task.
    Tune {
        parallelism: u64,
        delay_ms: u64,
    },
    Pause,
    Resume,
    /// Returns to the previous spec, if that has an earlier version which works.
    Rollback,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum NodeOperation {
    Drain,
    Activate,
    /// `node rm`, which is refused unless the node is down.
    Remove,
    /// `node rm --force`.
    ForceRemove,
}

/// Selects a node by its role in the run, so that a schedule keeps its meaning if tasks are placed
/// differently.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum NodeChoice {
    Leader,
    /// Another manager, if there is one.
    Follower,
    /// The node of the program that has run longest.
    OldestTask,
    /// The node of the program that has started last.
    NewestTask,
    /// A worker with the fewest programs.
    IdleWorker,
    /// The worker that the last trigger was about.
    OfTrigger,
    /// The worker that an event selected most recently.
    SameWorker,
}

listed! {
    /// What can happen to a node.
    FaultKind {
        Partition,
        /// Nothing reaches the node, but its own packets arrive.
        InboundPartition,
        /// The node's packets don't arrive, but it receives those of others.
        OutboundPartition,
        /// The daemon is frozen, as by SIGSTOP. Its containers run on.
        Pause,
        /// The daemon is killed. Its containers run on.
        Kill,
        /// The daemon announces a restart, and ends.
        Restart,
        PowerLoss,
        /// The next sync of a manager's disk fails.
        FailedSync,
        /// One program on the node exits with an error.
        TaskCrash,
        /// The programs on the node answer neither requests nor probes.
        TaskHang,
        /// The node gets no answers to its probes through the mesh. Its daemon is not affected.
        BrokenMesh,
    }
}

impl FromStr for Schedule {
    type Err = serde_json::Error;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        serde_json::from_str(text)
    }
}

/// JSON with one line for each service and each event.
impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plain = json!(ServiceShape::default());
        let services = self.services.iter().map(|shape| {
            let mut shape = json!(shape);
            shape
                .as_object_mut()
                .into_iter()
                .for_each(|it| it.retain(|key, set| *set != plain[key]));
            shape.to_string()
        });
        let events: Result<Vec<_>, _> = self.events.iter().map(serde_json::to_string).collect();
        writeln!(f, "{{\n  \"about\": {},", json!(self.about))?;
        writeln!(f, "  \"violates\": {},\n  \"seed\": {},", json!(self.violates), self.seed)?;
        writeln!(f, "  \"cluster\": {},", json!(self.cluster))?;
        writeln!(f, "  \"services\": [\n    {}\n  ],", Vec::from_iter(services).join(",\n    "))?;
        let events = events.map_err(|_| fmt::Error)?.join(",\n    ");
        writeln!(f, "  \"events\": [\n    {events}\n  ]\n}}")
    }
}
