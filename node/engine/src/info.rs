//! Information about containers, volumes, networks and the engine itself.

use crate::config::driver::Driver;
use crate::config::network_request::NetworkRequest;
use crate::config::owner::Owner;
use crate::config::{ContainerConfig, ContainerPort, NetworkMode};
use crate::event::Event;
use serde::{Deserialize, Serialize};
use shoal_model::storage::host_path::is_of_system;
use shoal_model::task::priority::{MemoryKill, Priority};
use shoal_model::{ContainerId, Labels, Timestamp};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::sync::Arc;

/// State of a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ContainerStatus {
    /// The container was created but never started.
    Created,
    Running,
    Paused,
    /// The container has exited, and is waiting to be restarted.
    Restarting,
    /// The container is being removed.
    Removing,
    Exited,
    /// The container's record could not be recovered or its removal failed; only a removal is
    /// possible.
    Dead,
}

impl ContainerStatus {
    /// Returns the name used in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Restarting => "restarting",
            Self::Removing => "removing",
            Self::Exited => "exited",
            Self::Dead => "dead",
        }
    }

    /// Returns whether the container has a process or is waiting to be restarted. Docker calls both
    /// "running".
    pub const fn is_active(self) -> bool {
        self.is_running() || matches!(self, Self::Restarting)
    }

    /// Returns whether the container has a process.
    pub const fn is_running(self) -> bool {
        match self {
            Self::Running | Self::Paused => true,
            Self::Created | Self::Restarting | Self::Removing | Self::Exited | Self::Dead => false,
        }
    }
}

impl std::fmt::Display for ContainerStatus {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.pad(self.as_str())
    }
}

/// Health of a container with a health check.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum HealthStatus {
    /// The container is in its start period, and has no result yet.
    Starting,
    /// The last probe succeeded.
    Healthy,
    /// The configured number of consecutive probes failed.
    Unhealthy,
}

impl HealthStatus {
    /// Returns the name used in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Healthy => "healthy",
            Self::Unhealthy => "unhealthy",
        }
    }
}

/// The result of one health check probe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthProbe {
    pub start: Timestamp,
    pub end: Timestamp,
    /// The probe's exit code. Zero means healthy, and -1 means that the probe could not be run or
    /// timed out.
    pub exit_code: i32,
    /// The beginning of the probe's output.
    pub output: String,
}

/// A container's health status, with its latest probes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Health {
    pub status: HealthStatus,
    /// The number of consecutive failed probes.
    pub failing_streak: u64,
    /// The last probes, newest last, at most [`crate::HEALTH_PROBES_KEPT_MAX`].
    pub log: Vec<HealthProbe>,
}

/// The runtime state of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerState {
    pub status: ContainerStatus,
    /// Process id on the host; zero when it does not run.
    pub pid: u32,
    /// Exit code of the last run; 128 + n for signal n.
    pub exit_code: i32,
    /// Why the container could not be started or can't be controlled. It is empty if nothing is
    /// wrong.
    pub error: String,
    /// Whether this engine can't understand the container's shim or record. Such a container can
    /// only be killed and removed.
    pub uncontrollable: bool,
    /// Whether the kernel OOM-killed the container in its last run.
    pub oom_killed: bool,
    /// The last out-of-memory kill of any of the container's processes, in its present or last run.
    pub memory_kill: Option<MemoryKill>,
    /// Whether the last run neither exited on its own nor was stopped on request. That is the case
    /// if its lease expired, the daemon stopped it, or its shim or machine went away.
    pub interrupted: bool,
    /// Whether the last run was interrupted because its fencing deadline was not renewed.
    pub fenced: bool,
    /// Start of the last run.
    pub started_at: Option<Timestamp>,
    /// End of the last run.
    pub finished_at: Option<Timestamp>,
    /// The container's health, if it has a health check.
    pub health: Option<Health>,
}

/// The kind of a mount's source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountPointKind {
    /// A path of the host.
    Bind,
    Volume,
    Tmpfs,
    Image,
}

impl MountPointKind {
    /// Returns the name used in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Bind => "bind",
            Self::Volume => "volume",
            Self::Tmpfs => "tmpfs",
            Self::Image => "image",
        }
    }
}

/// A mount of a container as it was resolved.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MountPoint {
    pub kind: MountPointKind,
    /// Name of the volume or image; empty for other kinds.
    pub name: String,
    /// Path on the host; empty for tmpfs.
    pub source: String,
    /// Path in the container.
    pub target: String,
    pub writable: bool,
    /// Propagation of a bind: `rprivate`…
    pub propagation: String,
    /// The options as the user wrote them, or for tmpfs the mount options.
    pub mode: String,
    /// The volume is anonymous and belongs to this container.
    pub anonymous: bool,
    /// Fill an empty volume with the image's content.
    pub copy_up: bool,
    /// Whether a missing source directory is created, as it is for the short form of a bind mount.
    pub create_source: bool,
    /// The subpath of `source` that is mounted. If it is empty, all of `source` is mounted.
    pub subpath: String,
    pub submounts: crate::config::mount::Submounts,
    /// The volume is a file system that is mounted on `source` only while it is in use.
    pub has_device: bool,
    /// The plugin that provides the volume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plugin: Option<String>,
    pub image_id: String,
}

impl MountPoint {
    /// Returns whether the container can persist data in this mount.
    pub fn holds_data(&self) -> bool {
        self.writable
            && match self.kind {
                MountPointKind::Volume => !self.is_project_copy(),
                MountPointKind::Bind => !is_of_system(&self.source),
                MountPointKind::Tmpfs | MountPointKind::Image => false,
            }
    }

    /// Returns whether this is a volume that contains a copy of an uploaded bind mount. The copy
    /// comes from the image `image_id`.
    pub fn is_project_copy(&self) -> bool {
        self.kind == MountPointKind::Volume && !self.image_id.is_empty()
    }

    /// Returns the volume's driver, or an empty string if the mount is not a volume.
    pub fn driver(&self) -> &str {
        let built_in = if self.kind == MountPointKind::Volume { "local" } else { "" };
        self.plugin.as_deref().unwrap_or(built_in)
    }
}

/// A container's attachment to a network.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Endpoint {
    /// Name of the network.
    pub network: String,
    pub network_id: String,
    /// The container's IPv4 address, or `None` in the networks `host` and `none`.
    pub address: Option<Ipv4Addr>,
    /// The prefix length of the network's IPv4 subnet.
    pub prefix_len: u8,
    pub gateway: Option<Ipv4Addr>,
    /// The container's IPv6 address, if the network has IPv6.
    pub ipv6: Option<Ipv6Addr>,
    /// The prefix length of the network's IPv6 subnet.
    pub ipv6_prefix_len: u8,
    pub ipv6_gateway: Option<Ipv6Addr>,
    /// The MAC address, such as `02:42:…`. It is empty in the networks `host` and `none`.
    pub mac: String,
    /// The container's additional DNS names in the network.
    pub aliases: Vec<String>,
    /// All DNS names of the container in the network.
    pub dns_names: Vec<String>,
    pub driver: Driver,
    /// The interface name inside the container, such as `eth0`.
    pub interface: String,
    /// The name of the host's end of the veth pair, in a bridge network.
    pub host_link: String,
    /// Whether the endpoint can carry the default route without a gateway, as in ipvlan's layer 3
    /// modes.
    pub routes_on_link: bool,
    /// The settings that were requested for the container in this network.
    pub request: NetworkRequest,
}

/// A port that is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PublishedPort {
    /// The port inside the container.
    pub container: ContainerPort,
    pub host_ip: IpAddr,
    /// The chosen host port. It is zero in a routed network, which uses no host port.
    pub host_port: u16,
}

/// A container's network settings.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct NetworkSettings {
    /// The container's network attachments. The list is empty when the container is not running.
    pub endpoints: Vec<Endpoint>,
    pub ports: Vec<PublishedPort>,
    /// The path at which the container's network namespace is pinned.
    pub sandbox: Option<PathBuf>,
}

/// All information about a container.
#[derive(Debug, Clone)]
pub struct ContainerInfo {
    pub id: ContainerId,
    /// Name without a leading slash.
    pub name: String,
    pub created: Timestamp,
    /// Digest of the image's config, `sha256:…`.
    pub image_id: String,
    /// The user's settings, merged with the image's defaults.
    pub config: Arc<ContainerConfig>,
    pub path: String,
    pub args: Vec<String>,
    /// The container's runtime state.
    pub state: ContainerState,
    /// The number of restarts by the restart policy since a user last started the container.
    pub restart_count: u32,
    pub mounts: Arc<Vec<MountPoint>>,
    pub network: NetworkSettings,
    /// The network mode. If it refers to another container, that container's id has been resolved.
    pub network_mode: NetworkMode,
    /// The log file; `None` with log driver `none`.
    pub log_path: Option<PathBuf>,
    /// The host file that is mounted as /etc/hostname.
    pub hostname_path: PathBuf,
    /// The host file that is mounted as /etc/hosts.
    pub hosts_path: PathBuf,
    /// The host file that is mounted as /etc/resolv.conf.
    pub resolv_conf_path: PathBuf,
    /// Exec instances that have not ended.
    pub exec_ids: Vec<ExecId>,
    /// The directory of the container's writable layer.
    pub upper_dir: PathBuf,
}

/// Returns a container's priority. It is derived and never stored, so containers that older
/// versions created have one too.
pub(crate) fn rank(config: &ContainerConfig, mounts: &[MountPoint]) -> Option<Priority> {
    match config.owner {
        Owner::User => config.is_build_step.then_some(Priority::Chore),
        Owner::RestoreTest | Owner::StackBuild => Some(Priority::Chore),
        Owner::Task(_) if mounts.iter().any(MountPoint::holds_data) => Some(Priority::WithData),
        Owner::Task(_) => Some(Priority::WithoutData),
    }
}

impl ContainerInfo {
    /// The container's priority (`rank`), which determines what is killed or throttled first when
    /// resources run short. A standalone container has none, unless it is a build step.
    pub fn rank(&self) -> Option<Priority> {
        rank(&self.config, &self.mounts)
    }

    /// An event about this container, with the current time.
    pub(crate) fn event(&self, action: &str) -> Event {
        crate::event::of_container(self.id, &self.name, &self.config, action)
    }
}

/// The id of an exec instance: 256 random bits as 64 hexadecimal digits.
pub type ExecId = String;

/// Information about an exec instance.
#[derive(Debug, Clone)]
pub struct ExecInfo {
    pub id: ExecId,
    pub container_id: ContainerId,
    pub running: bool,
    /// The exit code, once the exec has ended.
    pub exit_code: Option<i32>,
    /// Process id on the host; zero before the start.
    pub pid: u32,
    pub config: Arc<crate::requests::ExecConfig>,
}

/// A volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeInfo {
    /// The volume's name, which is unique on this node.
    pub name: String,
    /// `local`, or the name of a plugin.
    pub driver: String,
    /// Where the data is. It is empty for a plugin's volume that this engine has never used.
    pub mountpoint: PathBuf,
    pub created: Timestamp,
    /// The labels that the user has set.
    pub labels: Labels,
    pub options: BTreeMap<String, String>,
    /// Whether the volume is anonymous: created for one container, without a user-given name.
    pub anonymous: bool,
    /// The containers that mount the volume.
    pub used_by: Vec<ContainerId>,
}

impl VolumeInfo {
    /// Whether the data is on a device or with a plugin, and is mounted only while it is in use.
    pub fn is_elsewhere(&self) -> bool {
        self.driver != "local" || self.options.contains_key("device")
    }
}

/// One sample of a container's resource usage. Values are zero if their cgroup controller is
/// missing.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContainerStats {
    /// When the statistics were read.
    pub read: Timestamp,
    /// The total CPU time in nanoseconds.
    pub cpu_total_ns: u64,
    /// Nanoseconds in user space.
    pub cpu_user_ns: u64,
    /// Nanoseconds in the kernel.
    pub cpu_system_ns: u64,
    /// Nanoseconds of CPU time of the whole host.
    pub host_cpu_total_ns: u64,
    /// CPUs of the host.
    pub online_cpus: u32,
    /// The CPU time on each CPU in nanoseconds. Only cgroup v1 reports it.
    pub per_cpu_ns: Vec<u64>,
    /// Periods of the CPU quota that have passed.
    pub periods: u64,
    pub throttled_periods: u64,
    /// Nanoseconds throttled.
    pub throttled_ns: u64,
    /// Bytes in use.
    pub memory_usage_bytes: u64,
    pub memory_peak_bytes: u64,
    /// How often the memory limit was hit.
    pub memory_failures: u64,
    /// The kernel's `memory.stat`. Its keys depend on the version of cgroups.
    pub memory_counters: BTreeMap<String, u64>,
    /// Bytes of inactive file cache, which Docker's CLI subtracts.
    pub memory_inactive_file_bytes: u64,
    /// The memory limit in bytes, or the host's total memory if there is no limit.
    pub memory_limit_bytes: u64,
    /// The number of processes and threads.
    pub pids: u64,
    /// The limit on processes and threads, or zero if there is no limit.
    pub pids_limit: u64,
    pub block_devices: Vec<shoal_runtime::BlockIoStats>,
    /// Per interface: name and counters.
    pub networks: Vec<(String, InterfaceStats)>,
}

/// Counters of one interface in the container.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct InterfaceStats {
    pub rx_bytes: u64,
    pub rx_packets: u64,
    pub rx_errors: u64,
    /// Packets dropped on receive.
    pub rx_dropped: u64,
    pub tx_bytes: u64,
    pub tx_packets: u64,
    pub tx_errors: u64,
    /// Packets dropped on send.
    pub tx_dropped: u64,
}

/// The engine and its machine.
#[derive(Debug, Clone)]
pub struct EngineInfo {
    /// The names of the volume plugins that have responded.
    pub volume_plugins: Vec<String>,
    /// The total number of containers.
    pub containers: usize,
    pub containers_running: usize,
    /// Containers that are paused.
    pub containers_paused: usize,
    /// Containers that have ended or were never started.
    pub containers_stopped: usize,
    pub images: usize,
    pub event_listeners: usize,
    pub kernel_version: String,
    /// The operating system's name, such as `Debian GNU/Linux 12 (bookworm)`.
    pub operating_system: String,
    /// The operating system's version, such as `12`.
    pub os_version: String,
    /// The CPU architecture, such as `x86_64`.
    pub architecture: String,
    /// CPUs that may be used.
    pub cpus: usize,
    pub memory_bytes: u64,
    /// The cgroup version, 1 or 2. A hybrid hierarchy counts as version 1.
    pub cgroup_version: u8,
    /// Always `cgroupfs`: no service manager is involved.
    pub cgroup_driver: &'static str,
    /// Always `overlay2`: Docker's name for the same layout.
    pub storage_driver: &'static str,
    /// Default log driver.
    pub log_driver: String,
    pub hostname: String,
    /// Where the engine's data is.
    pub data_root: PathBuf,
    /// Whether IPv4 forwarding is enabled on the host.
    pub ipv4_forwarding: bool,
    /// Messages for the user about state that could not be recovered from disk.
    pub warnings: Vec<String>,
}
