//! The container configuration that a user requests. Docker's fields in the engine's own types; the
//! API converts at its edge.

pub(crate) mod apparmor;
pub(crate) mod defaults;
pub(crate) mod driver;
pub(crate) mod merge;
pub(crate) mod mount;
pub(crate) mod network_options;
pub(crate) mod network_request;
pub(crate) mod owner;
pub(crate) mod security;
pub(crate) mod signal;

use serde::{Deserialize, Serialize};
use shoal_model::Labels;
use shoal_model::network::Endpoint;
use shoal_model::spec::{Healthcheck, Ulimit};
use shoal_overlay_net::Transport;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use crate::config::mount::ContainerMount;
use crate::config::owner::Owner;
use crate::error::EngineError;
use network_request::{Link, Mac, NetworkRequest};

/// A port of a container: `80/tcp`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContainerPort {
    /// Number, never zero.
    pub port: u16,
    pub protocol: Transport,
}

impl fmt::Display for ContainerPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.port, self.protocol.as_str())
    }
}

impl FromStr for ContainerPort {
    type Err = EngineError;

    fn from_str(text: &str) -> Result<Self, EngineError> {
        let (number, protocol) = text.split_once('/').unwrap_or((text, "tcp"));
        let protocol = match protocol.to_ascii_lowercase().as_str() {
            "" | "tcp" => Transport::Tcp,
            "udp" => Transport::Udp,
            "sctp" => Transport::Sctp,
            other => {
                return Err(EngineError::unsupported(
                    format!("port `{text}`"),
                    format!("protocol `{other}`; use tcp, udp or sctp"),
                ));
            }
        };
        match number.parse() {
            Ok(port) if port > 0 => Ok(Self { port, protocol }),
            _ => Err(EngineError::invalid(
                format!("port `{text}`"),
                "expected a number from 1 to 65535, `/tcp` or `/udp`",
            )),
        }
    }
}

impl Serialize for ContainerPort {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for ContainerPort {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

/// Where on the host a container's port is published.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PortBinding {
    pub host_ip: IpAddr,
    /// First and last host port that may be taken; `(0, 0)`: any free one.
    pub host_ports: (u16, u16),
    /// Whether the user asked for 0.0.0.0 explicitly. Otherwise a `host_ip` of 0.0.0.0 means that
    /// no address was named, which includes IPv6.
    pub ipv4_only: bool,
}

impl PortBinding {
    /// Whether the user chose `host_ip`.
    pub fn names_address(&self) -> bool {
        self.ipv4_only || self.host_ip != Ipv4Addr::UNSPECIFIED
    }
}

impl Default for PortBinding {
    fn default() -> Self {
        Self { host_ip: IpAddr::V4(Ipv4Addr::UNSPECIFIED), host_ports: (0, 0), ipv4_only: false }
    }
}

/// Which network a container is in.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum NetworkMode {
    /// The default bridge.
    #[default]
    Bridge,
    /// The host's own.
    Host,
    /// Only a loopback interface.
    None,
    /// The network namespace of another container, given by name or id.
    Container(String),
    /// A local network or an attachable one of the cluster, by name or id.
    Named(String),
}

impl NetworkMode {
    /// Reads Docker's text.
    pub fn parse(text: &str) -> Self {
        match text {
            "" | "default" | "bridge" => Self::Bridge,
            "host" => Self::Host,
            "none" => Self::None,
            other => match other.strip_prefix("container:") {
                Some(name) => Self::Container(name.to_owned()),
                None => Self::Named(other.to_owned()),
            },
        }
    }
}

impl fmt::Display for NetworkMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Bridge => f.write_str("bridge"),
            Self::Host => f.write_str("host"),
            Self::None => f.write_str("none"),
            Self::Container(name) => write!(f, "container:{name}"),
            Self::Named(name) => f.write_str(name),
        }
    }
}

/// A namespace of the container: its own, the host's, or that of another container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum NamespaceMode {
    #[default]
    Private,
    Host,
    /// The namespace of another container, given by name or id.
    Container(String),
}

impl NamespaceMode {
    /// Reads Docker's text; `field` names it in the error.
    pub fn parse(field: &str, text: &str) -> Result<Self, EngineError> {
        match text {
            "" | "private" => Ok(Self::Private),
            "host" => Ok(Self::Host),
            other => match other.strip_prefix("container:") {
                Some(name) if !name.is_empty() => Ok(Self::Container(name.to_owned())),
                _ => Err(EngineError::invalid(field, other)),
            },
        }
    }
}

impl fmt::Display for NamespaceMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Private => f.write_str("private"),
            Self::Host => f.write_str("host"),
            Self::Container(name) => write!(f, "container:{name}"),
        }
    }
}

/// When an ended container is started again by the engine.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum RestartPolicy {
    #[default]
    No,
    /// Always, also after a start of the engine.
    Always,
    /// Always, unless the user stopped it.
    UnlessStopped,
    /// When the exit code is not zero.
    OnFailure {
        /// Maximum number of restarts; zero: no limit.
        retries_max: u32,
    },
}

/// How output is kept.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogConfig {
    /// `json-file`, `none`, or empty for the engine's default.
    pub driver: String,
    /// `max-size`, `max-file`.
    pub options: BTreeMap<String, String>,
}

/// A device of the host that the container sees.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceMapping {
    /// On the host.
    pub host_path: String,
    /// The device's path in the container. If it is empty, the host's path is used.
    pub container_path: String,
    /// `rwm` or a part of it.
    pub permissions: String,
}

/// Devices that a vendor describes: `--gpus`, `--device vendor.com/class=name`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRequest {
    /// `cdi`, a vendor such as `nvidia`, or empty.
    pub driver: String,
    /// -1: all.
    pub count: i64,
    pub device_ids: Vec<String>,
    pub capabilities: Vec<Vec<String>>,
    pub options: BTreeMap<String, String>,
}

/// The kinds of an IPC namespace of the container's own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum IpcSharing {
    Private,
    /// Other containers may join it.
    Shareable,
    /// Private, and without `/dev/shm`.
    NoMemory,
}

/// A setting for one block device. Rates are per second.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BlockRule {
    Weight,
    ReadBytes,
    WriteBytes,
    ReadOperations,
    WriteOperations,
}

/// Limits of a container. Zero means "no limit" unless stated otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ResourceLimits {
    pub memory_bytes: i64,
    /// Bytes of memory and swap together; -1: unlimited; 0: twice the memory.
    pub memory_swap_bytes: i64,
    pub memory_reservation_bytes: i64,
    /// Billionths of one CPU.
    pub nano_cpus: i64,
    /// Relative weight; 1024 is one share.
    pub cpu_shares: i64,
    /// Microseconds of CPU time per period.
    pub cpu_quota: i64,
    /// Microseconds.
    pub cpu_period: i64,
    /// `0-2,4`.
    pub cpuset_cpus: String,
    /// `0-1`.
    pub cpuset_mems: String,
    /// Maximum number of processes and threads; -1 and 0: no limit.
    pub pids_limit: i64,
    /// 0 to 100.
    pub memory_swappiness: Option<i64>,
    pub cpu_rt_period_us: i64,
    pub cpu_rt_runtime_us: i64,
    /// 10 to 1000.
    pub blkio_weight: u16,
    /// Paths of devices, each with its value.
    pub block_devices: BTreeMap<BlockRule, Vec<(String, u64)>>,
}

impl ResourceLimits {
    /// The limit in effect for memory and swap together.
    pub fn swap_bytes(&self) -> i64 {
        match self.memory_swap_bytes {
            0 => self.memory_bytes.saturating_mul(2),
            bytes => bytes,
        }
    }
}

/// How the host runs a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HostConfig {
    /// `SOURCE:TARGET[:OPTIONS]`; a source with a leading `/` is a path, otherwise the name of a
    /// volume.
    pub binds: Vec<String>,
    /// Mounts in the long form.
    pub mounts: Vec<ContainerMount>,
    /// Target to options of memory file systems: `size=64m,mode=1777,ro`.
    pub tmpfs: BTreeMap<String, String>,
    /// `NAME[:ro|rw]` of containers whose mounts this one gets too.
    pub volumes_from: Vec<String>,
    pub network_mode: NetworkMode,
    pub port_bindings: BTreeMap<ContainerPort, Vec<PortBinding>>,
    /// The container of a task reaches the cloud's metadata service even if the cluster closes it.
    /// Users' containers always do.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cloud_metadata: bool,
    /// Publish every exposed port on a free host port.
    pub publish_all_ports: bool,
    /// Bindings of ports that are not exposed have no effect, as before version 1.52 of the API.
    pub publish_exposed_only: bool,
    pub links: Vec<Link>,
    pub restart_policy: RestartPolicy,
    /// Remove the container and its anonymous volumes when it ends.
    pub auto_remove: bool,
    /// Every capability and device that the daemon has, no confinement.
    pub privileged: bool,
    /// Added capabilities, with or without `CAP_`, or `ALL`.
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    /// `KEY=VALUE`, as in `--security-opt`.
    pub security_opt: Vec<String>,
    pub read_only_rootfs: bool,
    /// Name servers; empty: the host's.
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    /// `NAME:ADDRESS` for /etc/hosts; `host-gateway` stands for the bridge's own address.
    pub extra_hosts: Vec<String>,
    pub pid_mode: NamespaceMode,
    /// System V and POSIX objects.
    pub ipc_mode: NamespaceMode,
    /// Host name: private or host.
    pub uts_mode: NamespaceMode,
    /// Cgroup view: private or host. `None`: the daemon's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cgroupns_mode: Option<NamespaceMode>,
    pub resources: ResourceLimits,
    /// -1000 to 1000.
    pub oom_score_adj: i32,
    /// Do not let the kernel kill processes when memory runs out (cgroup v1 only).
    pub oom_kill_disable: bool,
    /// Bytes of /dev/shm; zero: 64 MiB.
    pub shm_size_bytes: i64,
    /// Kernel settings of the container's namespaces.
    pub sysctls: BTreeMap<String, String>,
    pub ulimits: Vec<Ulimit>,
    pub devices: Vec<DeviceMapping>,
    /// Supplementary groups, by name or number.
    pub group_add: Vec<String>,
    /// First size of the terminal.
    pub console_size: Option<TerminalSize>,
    /// Run an init as process 1 that reaps. `None`: the daemon's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
    pub log: LogConfig,
    /// Masked paths; `None`: the default ones.
    pub masked_paths: Option<Vec<String>>,
    /// Read-only paths; `None`: the default ones.
    pub readonly_paths: Option<Vec<String>>,
    /// `None` in a request: the daemon's default.
    pub ipc_sharing: Option<IpcSharing>,
    /// Annotations for the OCI configuration, where hooks read them.
    pub annotations: BTreeMap<String, String>,
    /// The parent control group. If it is empty, the daemon's default is used.
    pub cgroup_parent: String,
    /// `c 1:3 rwm`.
    pub device_cgroup_rules: Vec<String>,
    pub device_requests: Vec<DeviceRequest>,
    /// `size`.
    pub storage_opt: BTreeMap<String, String>,
    /// The driver for volumes in the short form; empty: `local`.
    pub volume_driver: String,
    pub umask: Option<u32>,
    /// Keep the host's users although the daemon remaps them.
    pub userns_host: bool,
    /// Set by the engine at creation, from the daemon's `userns-remap`.
    pub id_map: Option<shoal_runtime::IdMap>,
    /// The daemon has made the sources of all binds for this container, so they are remapped like
    /// volumes. No client can set it.
    pub owns_binds: bool,
    /// The client's name for our runtime.
    pub runtime: String,
    /// Empty or `default`, which mean the same.
    pub isolation: String,
    /// The path of `--cidfile`, which only the client uses.
    pub container_id_file: String,
}

impl HostConfig {
    /// The size of `/dev/shm` in effect.
    pub fn shm_bytes(&self) -> u64 {
        let own = u64::try_from(self.shm_size_bytes).ok().filter(|bytes| *bytes > 0);
        own.unwrap_or(shoal_runtime::spec::SHM_SIZE_BYTES)
    }
}

impl ContainerConfig {
    /// The signal that asks the program to stop.
    pub(crate) fn stop_signal_number(&self) -> i32 {
        crate::config::signal::parse(&self.stop_signal).unwrap_or(libc::SIGTERM)
    }
}

/// Until when a container may run without a renewal. The shim [stops
/// it](shoal_model::primitives::fencing) even if no daemon runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fencing {
    /// Nanoseconds of CLOCK_BOOTTIME.
    pub deadline_boottime_ns: u64,
}

/// The configuration that a user requests. In [`crate::ContainerInfo`], the result of merging in
/// the image's settings.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerConfig {
    /// Reference or id of the image.
    pub image: String,
    /// Host name; empty: the short id.
    pub hostname: String,
    pub domainname: String,
    /// `user[:group]`; empty: the image's.
    pub user: String,
    /// The client attaches standard input (reported by inspect).
    pub attach_stdin: bool,
    /// The client attaches standard output.
    pub attach_stdout: bool,
    /// The client attaches standard error.
    pub attach_stderr: bool,
    pub tty: bool,
    pub open_stdin: bool,
    /// Close standard input when the first attached client goes.
    pub stdin_once: bool,
    /// `KEY=value`; `KEY` alone removes it.
    pub env: Vec<String>,
    /// Variables from secrets, which replace those of [`Self::env`]. No request of the API can set
    /// them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secret_env: Vec<shoal_runtime::SecretVariable>,
    /// Command; `None`: the image's, unless the entrypoint is given.
    pub cmd: Option<Vec<String>>,
    /// Entrypoint; `None`: the image's. An empty one removes it; `[""]` removes the image's command
    /// too.
    pub entrypoint: Option<Vec<String>>,
    /// Working directory; empty: the image's.
    pub working_dir: String,
    pub labels: Labels,
    /// Targets of anonymous volumes.
    pub volumes: BTreeSet<String>,
    /// The anonymous volumes of an earlier container that take the place of new ones: their names,
    /// by their targets. No request of the API can set them.
    #[serde(skip)]
    pub kept_volumes: BTreeMap<String, String>,
    /// Ports that the image or the user declares.
    pub exposed_ports: BTreeSet<ContainerPort>,
    /// Health check; `None`: the image's.
    pub healthcheck: Option<Healthcheck>,
    /// Runs a health check of the form `CMD-SHELL`; empty: `/bin/sh -c`.
    pub shell: Vec<String>,
    /// Build instructions for an image that is committed from it.
    pub on_build: Vec<String>,
    /// Signal that asks it to stop; empty: the image's or SIGTERM.
    pub stop_signal: String,
    /// Seconds between the stop signal and SIGKILL; `None`: 10; -1: for ever.
    pub stop_timeout_s: Option<i64>,
    /// No network at all.
    pub network_disabled: bool,
    /// The container's addresses in networks of the cluster, given out by the managers, for tasks.
    /// With any, the container is in these networks and not on the default bridge.
    pub endpoints: Vec<Endpoint>,
    /// Further names for the addresses of `endpoints` in the container's own /etc/hosts. No request
    /// of the API can set them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub own_names: Vec<(std::net::IpAddr, String)>,
    /// The network among those of `endpoints` that the API does not list. No request of the API can
    /// set it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unlisted_network: Option<shoal_model::NetworkId>,
    /// The networks that the container names explicitly. [`Self::network_requests`] adds the one
    /// that its network mode implies.
    pub networks: Vec<NetworkRequest>,
    /// Mode `bridge` implies nothing: the container has left that network, or it is among
    /// `networks`.
    pub off_default_bridge: bool,
    /// Whether the container has the mode `none`, but has left that network and may join others.
    pub off_none: bool,
    /// The hardware address that a request asks for in the container's first network.
    #[serde(skip)]
    pub mac: Option<Mac>,
    /// How the host runs it.
    pub host: HostConfig,
    /// Killed at a deadline that must be renewed; for tasks with `--on-partition stop`.
    pub fencing: Option<Fencing>,
    pub owner: Owner,
    /// Whether the container runs a step of a build, whoever has asked for that build. No request
    /// of the API can set this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_build_step: bool,
    /// The agent gives its name and its volumes to a new container when it ends, so it must never
    /// run again. No request of the API can set this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub runs_once: bool,
    /// A client starts the container, and it stops when no client is attached. No request of the
    /// API can set this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ends_with_client: bool,
}

/// Size of a terminal in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    pub width: u16,
    pub height: u16,
}
