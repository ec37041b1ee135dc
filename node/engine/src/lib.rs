//! The engine of one node: containers, images, volumes, networks and events.
//!
//! Each long-lived object is an actor. The actors are built on actix, which no other crate uses,
//! and run on threads of their own. Other crates see only the [`EngineHandle`].
//!
//! # Modules
//!
//! * `handle` has the methods that callers use. `requests` and `info` have their argument and
//!   result types.
//! * `container` has the container actor. A container's whole lifecycle is one enum, in
//!   `container/state.rs`.
//! * `config` is the configuration that a user requests, and `oci` turns it into the OCI spec that
//!   the runtime runs.
//! * `images`, `volume` and `network` manage the other objects. `logging` forwards logs to
//!   collectors.
//!
//! # What it never does
//!
//! The engine knows nothing of clusters. It never forks, unshares or enters a namespace on a
//! long-lived thread. Containers belong to their shims, and outlive the engine. Every mailbox is
//! bounded, and no actor waits for a volume plugin.
//!
//! # Invariants
//!
//! * A panic in an actor aborts the daemon, because the daemon would otherwise stay up without
//!   answering. Containers keep running.
//! * A failed start leaves nothing behind. Leftovers from a crash in the middle of a start are
//!   cleaned up when the engine starts again.
//! * A container's `Owner` determines whether it belongs to a task. Labels are never used for this,
//!   because any user can set them.
//! * `volume/gates.rs` is the only place that keeps a container from starting on a volume.

mod actors;
mod build_needs;
mod clock;
pub mod config;
mod container;
mod disk;
mod engine;
mod error;
pub mod event;
mod handle;
mod host;
mod images;
pub mod info;
mod limits;
mod logging;
mod network;
mod oci;
mod options;
mod policy;
pub mod requests;
mod volume;

pub use build_needs::BuildNeeds;
pub use clock::parse_time;
pub use config::defaults::ContainerDefaults;
pub use config::driver::Driver;
pub use config::mount::{ContainerMount, MountOptions, MountSource, Submounts};
pub use config::network_options::{AddressPool, BRIDGE_MTU_DEFAULT, NetworkOptions};
pub use config::network_request::{Link, Mac, NetworkRequest};
pub use config::owner::Owner;
pub use config::security::{Security, parse_bool};
pub use config::{BlockRule, DeviceRequest, IpcSharing};
pub use config::{
    ContainerConfig, ContainerPort, DeviceMapping, Fencing, HostConfig, LogConfig, NamespaceMode,
    NetworkMode, PortBinding, ResourceLimits, RestartPolicy, TerminalSize,
};
pub use container::footprint::{DiskAmount, FileUsage, Footprint, empty_log};
pub use container::kept_exec::{KeptExec, KeptExecs};
pub use container::meter::Meter;
pub use container::stdio::{AttachStreams, Input, Log, Output};
pub use error::{EngineError, ErrorKind};
pub use event::recent::{RecentEvents, Subscription};
pub use event::{Event, EventType};
pub use handle::EngineHandle;
pub use handle::commit::{Commit, TarStream};
pub use handle::freeze::FreezeError;
pub use handle::list::{LIST_FILTER_KEYS, NamePatterns};
pub use host::interfaces;
pub use host::processes::Process;
pub use host::tree_size::tree_bytes;
pub use images::new_tag;
pub use info::{ContainerInfo, ContainerState, ContainerStatus, EngineInfo};
pub use limits::{Limit, has_cgroup_v2};
pub use logging::driver::LOG_DRIVERS;
pub use logging::syslog::{SyslogMessage, SyslogServer};
pub use network::{Attacher, Network, NetworkCreate, NetworkInfo, Pool, PoolUsage};
pub use options::EngineOptions;
pub use policy::Policy;
pub use requests::{
    ArchivePutOptions, AttachOptions, ContainerUpdate, Created, EventFilter, ExecConfig,
    ListFilter, LogEntry, LogOptions, OutputChunk, PathStat, Pruned, RemoveOptions, RemovedLog,
    STOP_TIMEOUT_DEFAULT, StdStream, VolumeCreate, WaitCondition, WaitResult,
};
pub use shoal_runtime::{
    Counters, EndWatch, Frozen, Memory, NodeGroup, SecretVariable, boot_name, fd_message,
    oom_score, sandbox,
};
pub use volume::btrfs;
pub use volume::gates::{Gate, VolumeRun};
pub use volume::marks::GenerationMarker;
pub use volume::staging::{LocalVolume, StagedVolume, VolumeStage};

/// The path of the running executable. It stays valid after an upgrade has replaced the file, so a
/// daemon starts only helpers of its own version.
pub const OWN_PROGRAM: &str = "/proc/self/exe";

/// The maximum number of probe results in a container's health log.
pub const HEALTH_PROBES_KEPT_MAX: usize = 5;
