//! The agent's interface to the container engine.

use async_trait::async_trait;
use shoal_model::cluster::Redacted;
use shoal_model::secret::TaskFile;
use shoal_model::spec::PortConfig;
use shoal_model::spec::lifecycle::AnonymousVolume;
use shoal_model::spec::probe::{Check, ProbeKind};
use shoal_model::task::priority::MemoryKill;
use shoal_model::task::{ContainerStatus, NestedVolume};
use shoal_model::{ContainerId, Task, TaskId, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

/// An error from the container runtime.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RuntimeError {
    /// The task can't run on this node as it is specified: no retry helps.
    #[error("{reason}")]
    Rejected {
        /// The error with all its causes, for the user.
        reason: String,
    },
    /// The container's program could not be started.
    #[error("{reason}")]
    Start {
        /// 126 if the program is not executable, 127 if it was not found, and 128 otherwise.
        exit_code: i32,
        /// The error with all its causes, for the user.
        reason: String,
    },
    /// One of the container's volumes is not available to it yet. This is not a failure, however
    /// long it lasts.
    #[error("{reason}")]
    Withheld {
        /// What the task waits for, for the user.
        reason: String,
    },
    /// The container has not ended after SIGKILL.
    #[error("{reason}")]
    Unkillable {
        /// The error with all its causes, for the user.
        reason: String,
    },
    /// The operation may succeed later.
    #[error("{reason}")]
    Unavailable {
        /// The error with all its causes, for the user.
        reason: String,
    },
}

/// Health of a running container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    /// The container has no health check.
    Unchecked,
    /// No result yet.
    Starting,
    /// The last probe succeeded.
    Healthy,
    /// The configured number of consecutive probes failed.
    Unhealthy,
}

/// A container that runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Running {
    /// Process id on this node.
    pub pid: u32,
    /// Host ports, with the numbers that were chosen.
    pub ports: Vec<PortConfig>,
    pub health: Health,
    /// Whether the container mounts a volume, either from its spec or because its image declares
    /// one.
    pub has_volumes: bool,
    /// See [`shoal_model::TaskStatus::nested_volumes`].
    pub nested_volumes: Vec<NestedVolume>,
    /// See [`shoal_model::TaskStatus::anonymous_volumes`].
    pub anonymous_volumes: Vec<AnonymousVolume>,
}

impl Running {
    /// Creates the state of a running container that has no ports, health check or volumes.
    pub const fn unchecked(pid: u32) -> Self {
        Self {
            pid,
            ports: Vec::new(),
            health: Health::Unchecked,
            has_volumes: false,
            nested_volumes: Vec::new(),
            anonymous_volumes: Vec::new(),
        }
    }

    pub(crate) const fn status(&self, container_id: ContainerId) -> ContainerStatus {
        ContainerStatus { container_id, pid: self.pid, exit_code: 0, has_volumes: self.has_volumes }
    }
}

/// A container's listening sockets that are reachable from outside. Loopback sockets are excluded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listeners {
    pub tcp_ports: BTreeSet<u16>,
    /// Whether the container has no listening TCP or UDP socket.
    pub is_empty: bool,
}

/// How a container ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Exit {
    /// Exit code; 128 + n for signal n.
    pub exit_code: i32,
    /// Whether the kernel killed the container because memory ran out.
    pub oom_killed: bool,
    /// The last out-of-memory kill of any of the container's processes.
    pub memory_kill: Option<MemoryKill>,
    /// Whether the run was cut short: the lease ran out, the daemon stopped it, or its shim or
    /// machine is gone.
    pub interrupted: bool,
    /// Whether the run was interrupted because the lease ran out. The node may have a new lease by
    /// now.
    pub fenced: bool,
    pub at: Timestamp,
    /// The reason why the container could not be started or was killed. Empty if no reason is
    /// known.
    pub reason: String,
}

impl Exit {
    pub(crate) const fn status(&self, container_id: ContainerId) -> ContainerStatus {
        ContainerStatus { container_id, pid: 0, exit_code: self.exit_code, has_volumes: false }
    }
}

/// The phase of a container's life.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerPhase {
    /// The container was created, but never started.
    Created,
    /// The container has a process.
    Running(Running),
    Exited(Exit),
}

/// An existing container that was created for a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Found {
    pub container_id: ContainerId,
    pub task_id: TaskId,
    /// When the container was created. If a task has several containers, the newest is its current
    /// one.
    pub created: Timestamp,
    pub phase: ContainerPhase,
}

/// A change in a running container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ContainerChange {
    /// The container's health has changed.
    Health(Health),
    /// The OOM killer has killed one of the container's processes, but the container is still
    /// running.
    Killed(MemoryKill),
    Exited(Exit),
}

/// The result of one probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    Passed,
    /// The probe failed, for a reason that is shown to the user.
    Failed(String),
    /// An HTTP probe failed with a status that servers return for an unknown host name.
    Refused(String),
    /// The probe could not be run, so the program's health is unknown.
    Unknown(String),
}

/// Runs the containers of tasks.
#[async_trait]
pub trait TaskRuntime: Send + Sync + 'static {
    /// Prepares for creating the container: fetches the image, and checks that required volumes
    /// exist. This may take a long time, and dropping the future cancels it. `auth` is the
    /// credentials for the image's registry, in the format that clients send.
    async fn prepare(
        &self,
        task: &Task,
        auth: Option<&Redacted<String>>,
    ) -> Result<(), RuntimeError>;

    /// Returns the image bytes that this node has received so far. All pulls are counted, because
    /// one pull may be waiting for another pull's layers, or be queued behind it.
    fn pulled_bytes(&self) -> u64 {
        0
    }

    /// Creates the container. `attempt` numbers the task's containers from 0. `deadline` is the
    /// fencing deadline, in nanoseconds of `CLOCK_BOOTTIME`. Like [`Self::prepare`], this rejects a
    /// task whose required volume is missing.
    async fn create(
        &self,
        task: &Task,
        attempt: u32,
        deadline: Option<u64>,
    ) -> Result<ContainerId, RuntimeError>;

    /// Stores the task's secrets and configs for its containers, unless these revisions are already
    /// stored. If `container` is running, it is sent the signals configured for a change. Otherwise
    /// the files' ownership is set up for it. Returns whether the task has files now, which may be
    /// from an earlier call.
    async fn put_files(
        &self,
        _task: &Task,
        _files: &[TaskFile],
        _container: Option<ContainerId>,
    ) -> Result<bool, RuntimeError> {
        Err(RuntimeError::Rejected { reason: "this runtime has no secrets or configs".to_owned() })
    }

    /// Discards the task's stored secrets and configs, if it has any.
    async fn drop_files(&self, _task_id: TaskId) {}

    /// Returns the tasks for which secrets or configs are stored.
    fn file_holders(&self) -> Vec<TaskId> {
        Vec::new()
    }

    /// Blocks or unblocks access to the cloud metadata service for tasks that have not requested
    /// it. This also applies to running tasks, and persists across restarts.
    async fn close_cloud_metadata(&self, _closed: bool) {}

    /// Starts the container.
    async fn start(&self, id: ContainerId) -> Result<Running, RuntimeError>;

    /// Waits until a running container exits, its health differs from `known`, or it survives an
    /// out-of-memory kill other than `known_kill`. Dropping the future is harmless.
    async fn changed(
        &self,
        id: ContainerId,
        known: Health,
        known_kill: Option<MemoryKill>,
    ) -> Result<ContainerChange, RuntimeError>;

    /// Returns the sockets on which a running container listens. `None` if they can't be read, for
    /// example after the container has exited.
    async fn listeners(&self, _running: &Running) -> Option<Listeners> {
        None
    }

    /// Probes a running container once, for at most `limit`.
    async fn probe(
        &self,
        _id: ContainerId,
        _kind: ProbeKind,
        _check: &Check,
        _limit: Duration,
    ) -> Finding {
        Finding::Unknown("this runtime has no probes".to_owned())
    }

    /// Asks the container to stop, kills it after its grace period, and returns once it has exited.
    /// Succeeds if it is not running.
    async fn stop(&self, id: ContainerId) -> Result<(), RuntimeError>;

    /// Removes the container with its anonymous volumes. A missing container is not an error.
    async fn remove(&self, id: ContainerId) -> Result<(), RuntimeError>;

    /// Sets the deadline until which the container may run.
    async fn renew(&self, id: ContainerId, deadline: u64) -> Result<(), RuntimeError>;

    /// Removes the container's fencing deadline, if it has one.
    async fn unfence(&self, id: ContainerId) -> Result<(), RuntimeError>;

    /// Returns all containers that were created for tasks.
    async fn found(&self) -> Result<Vec<Found>, RuntimeError>;

    /// Names of the volumes on this node.
    async fn volumes(&self) -> Result<Vec<String>, RuntimeError>;

    /// Whether a program has written a file to this anonymous volume.
    async fn has_data(&self, _volume: &str) -> bool {
        false
    }

    /// Returns the volume plugins that are responding on this node, without waiting for any plugin.
    fn volume_plugins(&self) -> Vec<shoal_model::volume::VolumePlugin> {
        Vec::new()
    }

    /// Returns the names of the volumes that the user has removed so far. The list may be
    /// incomplete.
    async fn removed_volumes(&self, _now: Timestamp) -> Result<Vec<String>, RuntimeError> {
        Ok(Vec::new())
    }
}
