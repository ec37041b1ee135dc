//! The engine of one node: containers, images, volumes, networks, events.
//!
//! Inside are actors (actix, on arbiters of their own), one per long-lived thing; callers see only [`EngineHandle`].
//! The engine never forks, unshares or enters a namespace on a thread that lives on: containers belong to their shims,
//! and outlive it.

mod actors;
mod clock;
pub mod config;
mod container;
mod disk;
mod engine;
mod env;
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
pub mod requests;
mod volume;

pub use clock::parse_time;
pub use config::defaults::ContainerDefaults;
pub use config::mount::{ContainerMount, MountOptions, MountSource, Submounts};
pub use config::owner::Owner;
pub use config::policy::Policy;
pub use config::security::{Security, parse_bool};
pub use config::{BlockRule, DeviceRequest, IpcSharing};
pub use config::{
    ContainerConfig, ContainerPort, DeviceMapping, Fencing, HostConfig, LogConfig, NamespaceMode,
    NetworkMode, PortBinding, ResourceLimits, RestartPolicy, TerminalSize,
};
pub use container::kept_exec::{KeptExec, KeptExecs};
pub use container::meter::Meter;
pub use container::stdio::{AttachStreams, Input, Log, Output};
pub use error::{EngineError, ErrorKind};
pub use event::{Event, EventType, Scope};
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
pub use network::options::{AddressPool, BRIDGE_MTU_DEFAULT, NetworkOptions};
pub use network::{
    Attacher, Driver, Link, Mac, Network, NetworkCreate, NetworkRequest, Pool, PoolUsage,
};
pub use options::EngineOptions;
pub use requests::{
    ArchivePutOptions, AttachOptions, ContainerUpdate, Created, EventFilter, ExecConfig,
    ListFilter, LogEntry, LogOptions, OutputChunk, PathStat, Pruned, RemoveOptions, RemovedLog,
    STOP_TIMEOUT_DEFAULT, StdStream, VolumeCreate, WaitCondition, WaitResult,
};
pub use shoal_runtime::{Counters, EndWatch, fd_message};
pub use volume::btrfs;
pub use volume::gates::{Gate, VolumeRun};
pub use volume::marks::Stamp;
pub use volume::staging::{LocalVolume, StagedVolume, VolumeStage};

/// The running program, even after an upgrade has replaced its file. A daemon starts helpers of its own version only.
pub const OWN_PROGRAM: &str = "/proc/self/exe";

/// Probes that a container's health log keeps.
pub const HEALTH_PROBES_KEPT_MAX: usize = 5;
