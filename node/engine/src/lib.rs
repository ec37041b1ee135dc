//! The engine of one node: containers, images, volumes, networks, events.
//!
//! Inside are actors (actix, on arbiters of their own), one per long-lived thing; callers see only [`EngineHandle`].
//! The engine never forks, unshares or enters a namespace on a thread that lives on: containers belong to their shims,
//! and outlive it.

mod actors;
mod base_layer;
mod cdi;
mod clock;
mod commit;
pub mod config;
mod container;
mod copy;
mod defaults;
mod devices;
mod disk;
mod engine;
mod env;
mod error;
mod etc_files;
pub mod event;
mod event_bus;
mod exec_output;
mod filters;
mod halt;
mod handle;
mod handover;
mod host;
mod host_mounts;
mod images;
pub mod info;
mod inside;
mod join;
mod kept_exec;
mod limits;
mod list;
mod logging;
mod merge;
mod mount_config;
mod mounts;
mod names;
mod network;
mod network_options;
mod networks;
mod objects;
mod observe;
mod oci;
mod oci_mounts;
mod options;
mod owner;
mod policy;
mod processes;
mod quota;
pub mod requests;
mod rootfs;
mod security;
mod signal;
mod size;
mod sources;
mod status_text;
mod stdio;
mod supervisor;
mod tree_size;
mod trouble;
mod user;
mod userns;
mod volume;
mod yaml;

pub use clock::parse_time;
pub use commit::{Commit, TarStream};
pub use config::{BlockRule, DeviceRequest, IpcSharing};
pub use config::{
    ContainerConfig, ContainerPort, DeviceMapping, Fencing, HostConfig, LogConfig, NamespaceMode,
    NetworkMode, PortBinding, ResourceLimits, RestartPolicy, TerminalSize,
};
pub use defaults::ContainerDefaults;
pub use error::{EngineError, ErrorKind};
pub use event::{Event, EventType};
pub use handle::EngineHandle;
pub use images::new_tag;
pub use info::{ContainerInfo, ContainerState, ContainerStatus, EngineInfo};
pub use kept_exec::{KeptExec, KeptExecs};
pub use limits::{Limit, has_cgroup_v2};
pub use list::{LIST_FILTER_KEYS, NamePatterns};
pub use logging::driver::LOG_DRIVERS;
pub use mount_config::{ContainerMount, MountOptions, MountSource, Submounts};
pub use network::{
    Attacher, Driver, Link, Mac, Network, NetworkCreate, NetworkWish, Pool, PoolUsage,
};
pub use network_options::{AddressPool, BRIDGE_MTU_DEFAULT, NetworkOptions};
pub use options::EngineOptions;
pub use owner::Owner;
pub use policy::Policy;
pub use processes::{Process, ProcessExtras};
pub use requests::{
    ArchivePutOptions, AttachOptions, ContainerUpdate, Created, EventFilter, ExecConfig,
    ListFilter, LogEntry, LogOptions, OutputChunk, PathStat, Pruned, RemoveOptions,
    STOP_TIMEOUT_DEFAULT, StdStream, VolumeCreate, WaitCondition, WaitResult,
};
pub use security::{Security, parse_bool};
pub use shoal_runtime::{EndWatch, parcel};
pub use size::parse_size;
pub use stdio::{AttachStreams, Input, Log, Output};
pub use tree_size::tree_bytes;

/// The running program, even after an upgrade has replaced its file. A daemon starts helpers of its own version only.
pub const OWN_PROGRAM: &str = "/proc/self/exe";

/// Probes that a container's health log keeps.
pub const HEALTH_PROBES_KEPT_MAX: usize = 5;
