//! The options and results of the engine's methods.

use crate::config::TerminalSize;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shoal_model::{ContainerId, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// The result of creating a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Created {
    /// The new container.
    pub id: ContainerId,
    pub warnings: Vec<String>,
}

/// The condition that a client waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum WaitCondition {
    /// The container is not running. This is immediately true for a container that was never
    /// started.
    #[default]
    NotRunning,
    /// The container's next exit.
    NextExit,
    /// The container has been removed.
    Removed,
}

/// The result of waiting for a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WaitResult {
    /// Exit code of the last run.
    pub exit_code: i32,
    /// Why the container could not be started or removed. It is empty if nothing went wrong.
    pub error: String,
}

/// How a container is removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct RemoveOptions {
    /// Whether to kill the container if it is running.
    pub force: bool,
    /// Remove its anonymous volumes.
    pub volumes: bool,
}

/// Selects the containers in a list. A container must match every filter key, and any one of that
/// key's values.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ListFilter {
    /// Whether to include containers that are not running.
    pub all: bool,
    /// Maximum number of results, newest first; zero means no limit. Implies `all`.
    pub limit: usize,
    /// Docker's filters: `id name label status exited ancestor before since volume network publish
    /// expose health is-task`.
    pub filters: BTreeMap<String, Vec<String>>,
}

/// A standard stream of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum StdStream {
    /// Standard output, or all output if there is a terminal.
    Stdout,
    Stderr,
}

/// The options for reading a container's log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOptions {
    /// Whether to keep streaming new lines until the container exits.
    pub follow: bool,
    pub stdout: bool,
    pub stderr: bool,
    /// Leaves out lines from before this time.
    pub since: Option<Timestamp>,
    /// Leaves out lines from after this time.
    pub until: Option<Timestamp>,
    /// Returns only this many lines from the end of the log. `None` returns all lines.
    pub tail: Option<usize>,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { follow: false, stdout: true, stderr: true, since: None, until: None, tail: None }
    }
}

/// The log of a container that was removed. Its files may be moved away.
#[derive(Debug, Clone, Copy)]
pub struct RemovedLog<'a> {
    pub id: shoal_model::ContainerId,
    pub created: Timestamp,
    pub config: &'a crate::config::ContainerConfig,
    /// The newest file. It does not exist if the container never ran, has no log, or logs to a
    /// collector.
    pub path: &'a std::path::Path,
}

pub(crate) type RemovedLogSink = Box<dyn Fn(RemovedLog<'_>) + Send + Sync>;

/// One line of a log, with its line end.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogEntry {
    /// The stream that the line was written to.
    pub stream: StdStream,
    pub time: Timestamp,
    pub line: Bytes,
    /// Whether this continues the line of the previous entry of its stream.
    pub continued: bool,
    /// The container's labels and environment variables that the log options select.
    pub attributes: BTreeMap<String, String>,
}

/// A chunk of a container's output.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutputChunk {
    /// The stream that the bytes were written to.
    pub stream: StdStream,
    pub bytes: Bytes,
}

/// The streams that a client attaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct AttachOptions {
    pub stdin: bool,
    pub stdout: bool,
    pub stderr: bool,
    /// Send the existing log first.
    pub logs: bool,
    /// Whether to keep streaming new output.
    pub stream: bool,
}

/// An additional process in a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExecConfig {
    /// Program and arguments.
    pub cmd: Vec<String>,
    /// The user, as `user[:group]`. If it is empty, the container's user is used.
    pub user: String,
    /// The working directory. If it is empty, the container's working directory is used.
    pub working_dir: String,
    /// Variables that are added to the container's environment.
    pub env: Vec<String>,
    pub tty: bool,
    pub attach_stdin: bool,
    pub attach_stdout: bool,
    pub attach_stderr: bool,
    pub privileged: bool,
    /// The initial size of the terminal.
    pub console_size: Option<TerminalSize>,
    /// The key sequence that detaches a client, as the client wrote it. If it is empty, the default
    /// keys are used.
    pub detach_keys: String,
}

/// A change of a container's settings; `None` leaves a field as it is.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContainerUpdate {
    /// All resource limits, as in Docker's request body. Fields that are zero or empty are left
    /// unchanged.
    pub resources: Option<crate::config::ResourceLimits>,
    pub restart_policy: Option<crate::config::RestartPolicy>,
}

/// The objects that a prune removed.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Pruned {
    /// The names or ids of the removed objects.
    pub removed: Vec<String>,
    /// The number of bytes freed.
    pub reclaimed_bytes: u64,
}

/// A file in a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PathStat {
    /// Last part of the path.
    pub name: String,
    pub size: u64,
    /// Mode bits as stat(2) gives them.
    pub mode: u32,
    /// When the file's content was last modified.
    pub modified: Timestamp,
    /// Target of a symbolic link; empty for others.
    pub link_target: String,
}

/// How an archive is unpacked into a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ArchivePutOptions {
    /// Refuse to replace a directory by a file and the reverse.
    pub no_overwrite_dir_non_dir: bool,
    /// Whether the files become owned by the container's user, if it has one. Otherwise they keep
    /// the owners from the archive.
    pub copy_uid_gid: bool,
}

/// A callback that receives each event of an engine. It must never block, because containers wait
/// for it.
pub type EventTap = Box<dyn Fn(&std::sync::Arc<shoal_model::monitoring::event::Event>) + Send>;

/// Selects the events that a listener receives.
#[derive(Debug, Clone, Default)]
pub struct EventFilter {
    /// Replays the events since this time, as far as they are still buffered.
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// Docker's filters: `type event container image volume network label`.
    pub filters: BTreeMap<String, Vec<String>>,
}

/// A request to create a volume.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VolumeCreate {
    /// The volume's name. If it is empty, an anonymous volume is created.
    pub name: String,
    /// The volume driver: `local`, the name of a plugin, or empty.
    pub driver: String,
    pub options: BTreeMap<String, String>,
    pub labels: shoal_model::Labels,
}

/// The grace period before SIGKILL if neither the stop request nor the container specifies one.
pub const STOP_TIMEOUT_DEFAULT: Duration = Duration::from_secs(10);
