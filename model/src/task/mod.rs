//! Tasks: one unit of a service, bound to one node.

pub mod one_off;
pub mod priority;
pub mod proof;

use crate::codec::{Added, Setting};
use crate::network::Endpoint;
use crate::route::Host;
use crate::spec::lifecycle::{AnonymousVolume, Lifecycle, TaskTerms, slot_hostname};
use crate::spec::{NodeNetwork, OnPartition, PortConfig, Protocol, PublishMode, RestartCondition};
use crate::task::one_off::OneOff;
use crate::task::priority::{MemoryKill, Shortage};
use crate::task::proof::{Proof, ProofTimes};
use crate::{ContainerId, Meta, NodeId, ServiceId, TaskId, TaskSpec, Timestamp, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// The states of a task, in lifecycle order. The observed state never moves backwards.
///
/// Only `Ready`, `Running`, `Shutdown` and `Remove` are used as desired states.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum TaskState {
    /// Made by an orchestrator.
    #[default]
    New,
    /// The task's resources are allocated, and it is waiting to be assigned to a node.
    Pending,
    /// Bound to a node by the scheduler.
    Assigned,
    /// The agent has accepted the task.
    Accepted,
    /// Image and mounts are being made ready.
    Preparing,
    /// The task is prepared and could be started.
    Ready,
    /// The container is starting.
    Starting,
    /// The container runs.
    Running,
    /// Exited on its own, successfully.
    Complete,
    /// The task ended because it was asked to.
    Shutdown,
    /// Exited on its own, with an error.
    Failed,
    /// The task never started, because its node could not create it.
    Rejected,
    /// Used only as a desired state: stop the task, then delete its record.
    Remove,
    /// The task's node has been unreachable for so long that the task's outcome will never be
    /// known.
    Orphaned,
}

impl TaskState {
    /// All states in order.
    pub const ALL: [Self; 14] = [
        Self::New,
        Self::Pending,
        Self::Assigned,
        Self::Accepted,
        Self::Preparing,
        Self::Ready,
        Self::Starting,
        Self::Running,
        Self::Complete,
        Self::Shutdown,
        Self::Failed,
        Self::Rejected,
        Self::Remove,
        Self::Orphaned,
    ];

    /// Returns the state's name in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::New => "new",
            Self::Pending => "pending",
            Self::Assigned => "assigned",
            Self::Accepted => "accepted",
            Self::Preparing => "preparing",
            Self::Ready => "ready",
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Complete => "complete",
            Self::Shutdown => "shutdown",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
            Self::Remove => "remove",
            Self::Orphaned => "orphaned",
        }
    }

    /// Whether the state is final: the task does not run and never will again.
    pub const fn is_terminal(self) -> bool {
        match self {
            Self::New
            | Self::Pending
            | Self::Assigned
            | Self::Accepted
            | Self::Preparing
            | Self::Ready
            | Self::Starting
            | Self::Running => false,
            Self::Complete
            | Self::Shutdown
            | Self::Failed
            | Self::Rejected
            | Self::Remove
            | Self::Orphaned => true,
        }
    }
}

impl std::fmt::Display for TaskState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

/// A record of how one of a task's containers ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExitRecord {
    /// The container that ended.
    pub container_id: Option<ContainerId>,
    pub at: Timestamp,
    /// Exit code; 128 + n for signal n.
    pub exit_code: i32,
    /// The reason for the exit, if more is known than the exit code: `out of memory`, `unhealthy`,
    /// or a start error.
    pub reason: String,
    pub cause: ExitCause,
}

/// What ended a container of a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum ExitCause {
    /// Only the exit code and the reason are known.
    #[default]
    Unknown,
    /// The program exited, or died of a signal.
    Program,
    /// The kernel killed the container for lack of memory.
    OutOfMemory,
    /// The node found the container unhealthy or could not start it. [`ExitRecord::reason`] says
    /// which.
    Faulty,
    /// The container was fenced, or its daemon or machine went down. The exit was not caused by the
    /// program.
    Interrupted,
}

/// The [`ExitRecord::reason`] of a container that its node stopped to keep the disk from filling
/// up. Managers read this text, so it must never change.
pub const FILLED_DISK: &str =
    "stopped because it was filling the disk of its node, whose last room is kept for data";

impl ExitRecord {
    /// The exit reason of a container that has failed its health check. Managers read this text, so
    /// it must never change.
    pub const UNHEALTHY: &str = "unhealthy";
    /// The prefix of the exit reason of a container that has failed its liveness probe. Managers
    /// read this text, so it must never change.
    pub const NOT_LIVE: &str = "liveness probe failed: ";
    /// The prefix of the exit reason of a container that has failed its readiness probe while an
    /// update watches the task. Managers read this text, so it must never change.
    pub const LOST_READINESS: &str = "lost readiness during the update: ";

    /// Whether the node stopped the container because it failed a health check or a probe.
    pub fn is_unhealthy(&self) -> bool {
        let beginnings = [Self::UNHEALTHY, Self::NOT_LIVE, Self::LOST_READINESS];
        self.cause == ExitCause::Faulty && beginnings.iter().any(|it| self.reason.starts_with(it))
    }

    /// The program finished on its own with exit code 0.
    pub const fn is_success(&self) -> bool {
        self.exit_code == 0 && matches!(self.cause, ExitCause::Unknown | ExitCause::Program)
    }

    /// Whether the container failed for a reason of its own, rather than because of its node or the
    /// cluster.
    pub const fn is_crash(&self) -> bool {
        !self.is_success() && !matches!(self.cause, ExitCause::Interrupted)
    }
}

/// The container of a task as its node reports it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContainerStatus {
    pub container_id: ContainerId,
    /// Process id on the node; zero when it does not run.
    pub pid: u32,
    /// Exit code of the last run.
    pub exit_code: i32,
    /// Whether the container runs with a volume. The node reports this because only the node knows
    /// about volumes that the image declares.
    pub has_volumes: bool,
}

/// Why a node or a group of nodes can't take a task, in words that the user can act on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    pub filter: RefusalKind,
    /// The reason in words, such as `insufficient memory on 3 nodes`.
    pub reason: String,
    /// A suggested fix, such as `free 200 MiB on node b, or lower --reserve-memory`.
    pub fix: String,
    /// The number of nodes that were rejected for this reason.
    pub nodes: u32,
}

impl Refusal {
    /// Whether this refusal's texts may include the error from a volume operation, and so may
    /// contain a password.
    pub fn may_quote(&self) -> bool {
        self.filter == RefusalKind::Volume
    }
}

/// The placement rule behind a [`Refusal`]. It is stored and sent as its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "&str", try_from = "String")]
pub enum RefusalKind {
    Ready,
    Platform,
    Constraint,
    Volume,
    /// The node is not part of the mesh.
    Network,
    Resources,
    HostPort,
    MaxReplicas,
    /// A node is eligible, but one of the task's networks has no free address.
    Address,
    /// The node is nearly out of disk.
    Disk,
    /// An affinity (`--near`) or anti-affinity (`--apart`) rule excludes the node.
    Affinity,
}

impl From<RefusalKind> for &str {
    fn from(kind: RefusalKind) -> Self {
        match kind {
            RefusalKind::Ready => "ready",
            RefusalKind::Platform => "platform",
            RefusalKind::Constraint => "constraint",
            RefusalKind::Volume => "volume",
            RefusalKind::Network => "network",
            RefusalKind::Resources => "resources",
            RefusalKind::HostPort => "host-port",
            RefusalKind::MaxReplicas => "max-replicas",
            RefusalKind::Address => "address",
            RefusalKind::Disk => "disk",
            RefusalKind::Affinity => "affinity",
        }
    }
}

/// The error for a name that matches no [`RefusalKind`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{name}` is not a placement rule")]
pub struct UnknownRefusalKind {
    name: String,
}

impl TryFrom<String> for RefusalKind {
    type Error = UnknownRefusalKind;

    fn try_from(name: String) -> Result<Self, Self::Error> {
        let all = [
            Self::Ready,
            Self::Platform,
            Self::Constraint,
            Self::Volume,
            Self::Network,
            Self::Resources,
            Self::HostPort,
            Self::MaxReplicas,
            Self::Address,
            Self::Disk,
            Self::Affinity,
        ];
        let found = all.into_iter().find(|&kind| <&str>::from(kind) == name);
        found.ok_or(UnknownRefusalKind { name })
    }
}

/// The observed state of a task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskStatus {
    pub state: TaskState,
    /// When that state was reached, by the reporter's clock.
    pub at: Timestamp,
    /// The current activity: `started`, `pulling image`.
    pub message: String,
    /// The last error; empty if there was none.
    pub err: String,
    /// Whether the task is in load-balancer rotation: it is running and passes its readiness probe
    /// or, if it has none, its health check.
    pub ready: bool,
    /// How often the node has restarted the task's container.
    pub restarts: u32,
    /// The last exits of the task's containers, newest last, at most [`EXITS_KEPT_MAX`].
    pub exits: Vec<ExitRecord>,
    /// The container, once there is one.
    pub container: Option<ContainerStatus>,
    /// Host ports in use, with the numbers that were chosen.
    pub ports: Vec<PortConfig>,
    /// Why the task has not been assigned to a node. The list is empty once the task is assigned.
    pub refusals: Vec<Refusal>,
    /// The image bytes that the node has received while preparing the task. Only the increase
    /// matters: it distinguishes a slow pull from a stuck pull.
    pub pulled_bytes: u64,
    /// The anonymous volumes that the image of the task's newest container declares inside the
    /// task's named volumes. At most [`NESTED_VOLUMES_MAX`] are listed.
    #[serde(default, with = "Added::<9, 62>")]
    pub nested_volumes: Vec<NestedVolume>,
    /// Whether the container is running, and the task is unready only because it does not listen on
    /// its [`Task::route_ports`] or [`Task::awaited_ports`] yet.
    #[serde(default, with = "Added::<9, 223>")]
    pub awaits_port: bool,
    /// The ports in [`Task::tcp_targets`] on which the task's container listens, sorted.
    #[serde(default, with = "Added::<11, 102>")]
    pub listening_ports: Vec<u16>,
    /// The anonymous volumes of the task's newest container. Only a task with
    /// [`Lifecycle::Compose`] reports them.
    #[serde(default, with = "Added::<10, 102>")]
    pub anonymous_volumes: Vec<AnonymousVolume>,
    /// The last out-of-memory kill in any of the task's containers.
    #[serde(default, with = "Added::<10, 400>")]
    pub memory_kill: Option<MemoryKill>,
    /// Whether the task has served for the minimum healthy time or for the whole monitor window.
    /// Only a task with [`Task::proof_times`] reports this.
    #[serde(default, with = "Added::<11, 1>")]
    pub proof: Proof,
    /// Whether the container has not ended although the node has sent SIGKILL. Its processes can't
    /// run their own code any more, but a write that is stuck in the kernel may still complete.
    #[serde(default, with = "Added::<11, 159>")]
    pub is_unkillable: bool,
}

/// Maximum length of [`TaskStatus::nested_volumes`].
pub const NESTED_VOLUMES_MAX: usize = 8;

/// An anonymous volume that an image declares inside a named volume. Data written under that path
/// is not stored in the named volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NestedVolume {
    /// The absolute path in the container.
    pub target: String,
    /// The volume's name on the node, which consists of hexadecimal digits.
    pub name: String,
}

impl TaskStatus {
    /// The status message of a task that has left load-balancer rotation after its monitor window.
    /// Managers match on this text, so it must never change.
    pub const UNREADY: &str = "not ready";
    /// The status message of a task that has returned to load-balancer rotation. Managers match on
    /// this text, so it must never change.
    pub const READY_AGAIN: &str = "ready again";
    /// The message of a task that can't start before a manager has sent its files. This text must
    /// never change.
    pub const AWAITING_FILES: &str = "waiting for its secrets and configs";
    /// The prefix of the error of a task that is running but not ready. This text must never
    /// change.
    pub const UNREADY_BECAUSE: &str = "not ready: ";

    /// Whether the task has neither crashed nor left the rotation. If this is true and the task is
    /// not ready, it is still starting.
    pub fn has_had_no_fault(&self) -> bool {
        !self.has_flapped() && !self.exits.iter().any(ExitRecord::is_crash)
    }

    /// Whether the task is in a crash loop: it is not serving, and its last [`EXITS_KEPT_MAX`]
    /// containers have all crashed.
    pub fn only_crashes(&self) -> bool {
        !self.ready && self.exits.iter().filter(|exit| exit.is_crash()).count() == EXITS_KEPT_MAX
    }

    /// Whether the container has left load-balancer rotation before. If so, the task's monitor
    /// window is over, no matter how recent this status is.
    pub fn has_flapped(&self) -> bool {
        self.message == Self::UNREADY || self.message == Self::READY_AGAIN
    }
}

/// The maximum number of exits in a task's status. The node keeps the same number of the task's
/// exited containers, for their logs.
pub const EXITS_KEPT_MAX: usize = 5;

/// A volume that a task mounts on its node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeAttachment {
    pub volume_id: VolumeId,
    /// The volume's name on the node.
    pub name: String,
    /// Whether the volume has existed before. If so, and the node does not find it, the task is
    /// rejected.
    pub must_exist: bool,
    /// The volume's epoch when the task was assigned. `None` if the volume was in its first epoch.
    #[serde(default, with = "Added::<10, 302>")]
    pub epoch: Option<u64>,
}

impl VolumeAttachment {
    /// Whether data with this generation marker had been replaced before the task was assigned. A
    /// disk that was reverted to a snapshot may have such data under the volume's name.
    pub fn is_replaced(&self, volume_id: VolumeId, epoch: u64) -> bool {
        volume_id == self.volume_id && Some(epoch) < self.epoch
    }
}

/// The container TCP ports that a new task must listen on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedPorts {
    /// Sorted, and not empty.
    pub ports: Vec<u16>,
    /// Whether the task must listen on all of the ports. If false, any one of them is enough.
    pub needs_all: bool,
    /// The timeout after which the task counts as ready even without these ports. With `None`, the
    /// task waits until its update fails.
    pub limit_ms: Option<u64>,
}

/// A task.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Task {
    pub id: TaskId,
    pub meta: Meta,
    pub service_id: ServiceId,
    /// Name of the service when the task was made.
    pub service_name: String,
    /// The task's slot number, starting at 1. It is 0 for a global service.
    pub slot: u64,
    /// The task's node, chosen by the scheduler, or by the orchestrator for a global service.
    pub node_id: Option<NodeId>,
    /// A copy of the service's task spec at creation; shared between the tasks of one version.
    pub spec: Arc<TaskSpec>,
    /// The [`crate::Service::spec_version`] that the task was made from.
    pub spec_version: u64,
    /// The ports that the task publishes.
    pub ports: Vec<PortConfig>,
    /// What the node does with the task when it can't reach the managers.
    pub on_partition: OnPartition,
    /// The state that the managers want the task to reach.
    pub desired: TaskState,
    pub status: TaskStatus,
    /// The task's named volumes, filled in when it is assigned to a node.
    pub volumes: Vec<VolumeAttachment>,
    /// The task's addresses in multi-host networks, filled in when it is assigned to a node.
    pub endpoints: Vec<Endpoint>,
    /// How long an update monitors the task once it is serving. During this window, the task's
    /// first failure counts as a failure of the update, and the node does not restart the task
    /// locally.
    pub monitor_ns: Option<u64>,
    /// The earliest time at which the task may start, derived from the restart policy's delay. For
    /// an orphaned task, the field has [another meaning](Self::unexpired_fence).
    pub not_before: Option<Timestamp>,
    /// Whether the task's service is a job. If so, [`Self::spec_version`] identifies the run.
    pub of_job: bool,
    /// The kind and name of each of the task's named generic resources, filled in when the task is
    /// assigned to a node.
    pub named_resources: Vec<(String, String)>,
    /// When the task last made progress towards serving for the first time, by the managers' clock.
    /// Set by the store.
    pub advanced_at: Option<Timestamp>,
    /// Whether the service had routes when the task was created. If so, the task needs an address
    /// that proxies can reach.
    pub routed: bool,
    /// Set if this is a one-off task, which runs one command for a client and is not a replica of
    /// its service.
    #[serde(default, with = "Setting::<9, 321>")]
    pub one_off: Option<OneOff>,
    /// The sorted TCP ports on which each new container of the task must accept connections before
    /// it is ready. While an update monitors the task, all ports are required; otherwise any one is
    /// enough.
    #[serde(default, with = "Added::<9, 224>")]
    pub route_ports: Vec<u16>,
    /// The ports that the task must listen on before it first becomes ready, because the task that
    /// it replaces listens on the corresponding ports.
    #[serde(default, with = "Added::<11, 103>")]
    pub awaited_ports: Option<AwaitedPorts>,
    /// The host name that the task's HTTP probes send if the program rejects `localhost`. It is
    /// taken from one of the service's routes when the task is created. `None` for a task without
    /// an HTTP probe.
    #[serde(default, with = "Added::<10, 106>")]
    pub probe_host: Option<Host>,
    #[serde(default, with = "Added::<10, 103>")]
    pub terms: TaskTerms,
    /// The [number of the service's version](crate::service::history::SpecVersion::number) that the
    /// task was made from. It is 0 if the task was made below feature level 9.
    #[serde(default, with = "Added::<9, 283>")]
    pub version: u64,
    /// Set by the store. Read it with [`Self::stack`].
    #[serde(default, with = "Added::<9, 631>")]
    pub stack: crate::RecordedStack,
    /// Set if the leader waits for the task to stay healthy for a minimum time, because the task
    /// was created during an update or as a planned replacement. Its node then reports a
    /// [`TaskStatus::proof`].
    #[serde(default, with = "Added::<11, 2>")]
    pub proof_times: Option<ProofTimes>,
    /// Whether connection draining is skipped because the task's node was down when the task was
    /// asked to stop or was given up. No node sends new connections to such a task. Set by the
    /// store, and never cleared.
    #[serde(default, with = "Added::<11, 3>")]
    pub skips_draining: bool,
    /// The leader has stopped waiting for the task's node, so a replacement may start. Set by
    /// [`StoreAction::GiveUp`](crate::store::command::StoreAction::GiveUp), and never cleared.
    #[serde(default, with = "Added::<11, 4>")]
    pub is_given_up: bool,
}

impl Task {
    /// The stack that the task's service belongs to.
    pub fn stack(&self) -> Option<&str> {
        self.stack.name(&self.spec.container.labels)
    }

    /// Returns this running task as it is sent to its node during connection draining, while the
    /// leader delays the stop request.
    #[must_use]
    pub fn as_draining(&self) -> Self {
        Self { desired: TaskState::Ready, ..self.clone() }
    }

    /// Whether this is an assignment from [`Self::as_draining`]. For such an assignment, the node
    /// keeps a running container running, but starts no new container. A stored task is never
    /// running with the desired state `Ready`, unless the store was restored from an older backup.
    /// A node of an older version keeps the task's previous desired state.
    pub fn is_draining(&self) -> bool {
        self.desired == TaskState::Ready && self.status.state == TaskState::Running
    }

    /// Returns the name used for the task's container and in `service ps`: `web.3`,
    /// `web.<node id>`, or `web.run` for a one-off task.
    pub fn name(&self) -> String {
        match (self.slot, self.node_id) {
            _ if self.one_off.is_some() => format!("{}.run", self.service_name),
            (0, Some(node_id)) => format!("{}.{node_id}", self.service_name),
            (slot, _) => format!("{}.{slot}", self.service_name),
        }
    }

    /// Returns the host name for the task's containers. If it is empty, each container gets the
    /// engine's default.
    pub fn hostname(&self) -> String {
        let own = &self.spec.container.hostname;
        let is_of_slot = own.is_empty()
            && self.spec.lifecycle == Lifecycle::Compose
            && self.spec.node_network != Some(NodeNetwork::Host);
        match (self.slot, self.node_id) {
            _ if !is_of_slot => own.clone(),
            (0, Some(node_id)) => slot_hostname(&self.service_name, &node_id.to_string()),
            (slot, _) => slot_hostname(&self.service_name, &slot.to_string()),
        }
    }

    /// Whether the task needs an address in a multi-host network: it lists such networks, has
    /// routes, or publishes a port on every node.
    pub fn needs_network(&self) -> bool {
        !self.spec.networks.is_empty()
            || self.routed
            || self.ports.iter().any(|port| port.mode == PublishMode::Ingress)
    }

    /// The TCP ports that the task publishes on every node.
    pub fn ingress_tcp_ports(&self) -> impl Iterator<Item = &PortConfig> {
        let ports = self.ports.iter();
        ports.filter(|port| port.mode == PublishMode::Ingress && port.protocol == Protocol::Tcp)
    }

    /// Returns the container ports that [`Self::ingress_tcp_ports`] forward to.
    pub fn tcp_targets(&self) -> BTreeSet<u16> {
        self.ingress_tcp_ports().map(|port| port.target).collect()
    }

    /// Returns the task's last out-of-memory kill. A node of an older version reports only kills
    /// that terminate a container.
    pub fn memory_kill(&self) -> Option<MemoryKill> {
        self.status.memory_kill.or_else(|| {
            let exit =
                self.status.exits.iter().rfind(|exit| exit.cause == ExitCause::OutOfMemory)?;
            let shortage = Shortage::by_limit(self.spec.resources.limits.memory_bytes);
            Some(MemoryKill { at: exit.at, shortage })
        })
    }

    /// For a task that was orphaned by its node's removal but may still be running, returns how
    /// long the node's fence takes to expire. The duration counts from when the leader saw the node
    /// down or removed. The leader clears the value once that time has passed.
    pub fn unexpired_fence(&self) -> Option<Duration> {
        let until = self.not_before.filter(|_| self.status.state == TaskState::Orphaned)?;
        Some(until.since(self.status.at)).filter(|wait| !wait.is_zero())
    }

    /// Whether the task is a job with `restart: "no"`, such as a migration. Once it may have
    /// started, nothing starts it again automatically.
    pub fn runs_at_most_once(&self) -> bool {
        self.of_job && self.spec.restart.condition == RestartCondition::None
    }

    /// Whether the task has used up its slot's only attempt in run number `run` of its job. If so,
    /// the task's record must be kept, even if the task was stopped.
    pub fn is_spent(&self, run: u64) -> bool {
        self.runs_at_most_once()
            && self.spec_version == run
            && self.desired < TaskState::Remove
            && self.status.state >= TaskState::Assigned
    }

    /// Whether the task keeps running after the timeout of a node drain has passed. That applies to
    /// tasks whose work nothing would restart.
    pub fn outlasts_drain(&self) -> bool {
        self.runs_at_most_once() || self.one_off.is_some()
    }

    /// Returns when a serving task began to serve, by the managers' clock. For a task that has
    /// crashed or left rotation before, returns the time of the last change to its record.
    pub fn serving_since(&self) -> Timestamp {
        let is_first_run = self.status.restarts == 0 && self.status.has_had_no_fault();
        self.advanced_at.filter(|_| is_first_run).unwrap_or(self.meta.updated_at)
    }

    /// Whether the task is assigned to a node and not yet known to have ended.
    pub fn occupies_node(&self) -> bool {
        self.node_id.is_some() && !self.status.state.is_terminal()
    }
}
