//! The container configuration that a user requests. It has Docker's fields, in the engine's own
//! types. The API layer converts between the two.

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
    /// The port number. It is never zero.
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
    /// The first and last host port that may be allocated. `(0, 0)` means any free port.
    pub host_ports: (u16, u16),
    /// Whether the user specified 0.0.0.0 explicitly. If not, a `host_ip` of 0.0.0.0 means that no
    /// address was given, so the port is published on IPv6 too.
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
    /// The host's network namespace.
    Host,
    /// Only a loopback interface.
    None,
    /// The network namespace of another container, given by name or id.
    Container(String),
    /// A local network or an attachable cluster network, by name or id.
    Named(String),
}

impl NetworkMode {
    /// Parses a network mode in Docker's string format.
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
    /// Parses Docker's string format. `field` is the field name to use in the error.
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

/// When the engine restarts a container that has exited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum RestartPolicy {
    #[default]
    No,
    /// Always restart the container, and also start it when the engine starts.
    Always,
    /// Always restart the container, unless the user stopped it.
    UnlessStopped,
    /// Restart the container when its exit code is not zero.
    OnFailure {
        /// Maximum number of restarts; zero: no limit.
        retries_max: u32,
    },
}

/// The logging configuration for a container's output.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogConfig {
    /// `json-file`, `none`, or empty for the engine's default.
    pub driver: String,
    /// The log driver's options, such as `max-size` and `max-file`.
    pub options: BTreeMap<String, String>,
}

/// A device of the host that the container sees.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceMapping {
    /// The device's path on the host.
    pub host_path: String,
    /// The device's path in the container. If it is empty, the host's path is used.
    pub container_path: String,
    /// The access permissions: `rwm` or a subset of it.
    pub permissions: String,
}

/// A request for devices that a vendor describes, from `--gpus` or `--device
/// vendor.com/class=name`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeviceRequest {
    /// The device driver: `cdi`, a vendor such as `nvidia`, or empty.
    pub driver: String,
    /// The number of devices. -1 means all.
    pub count: i64,
    pub device_ids: Vec<String>,
    pub capabilities: Vec<Vec<String>>,
    pub options: BTreeMap<String, String>,
}

/// The sharing modes of a container's own IPC namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum IpcSharing {
    Private,
    /// Other containers may join it.
    Shareable,
    /// The namespace is private, and `/dev/shm` is not mounted.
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
    /// The CPU limit, in billionths of one CPU.
    pub nano_cpus: i64,
    /// The relative CPU weight, where 1024 is one full share.
    pub cpu_shares: i64,
    /// Microseconds of CPU time per period.
    pub cpu_quota: i64,
    /// The CPU scheduling period in microseconds.
    pub cpu_period: i64,
    /// The CPUs that the container may run on, such as `0-2,4`.
    pub cpuset_cpus: String,
    /// The memory nodes that the container may use, such as `0-1`.
    pub cpuset_mems: String,
    /// Maximum number of processes and threads; -1 and 0: no limit.
    pub pids_limit: i64,
    /// The swappiness, from 0 to 100.
    pub memory_swappiness: Option<i64>,
    pub cpu_rt_period_us: i64,
    pub cpu_rt_runtime_us: i64,
    /// The relative block I/O weight, from 10 to 1000.
    pub blkio_weight: u16,
    /// For each kind of block device rule, the device paths and their values.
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
    /// The tmpfs mounts, as a map from target path to options such as `size=64m,mode=1777,ro`.
    pub tmpfs: BTreeMap<String, String>,
    /// `NAME[:ro|rw]` of containers whose mounts this one gets too.
    pub volumes_from: Vec<String>,
    pub network_mode: NetworkMode,
    pub port_bindings: BTreeMap<ContainerPort, Vec<PortBinding>>,
    /// Whether a task's container may reach the cloud's metadata service even if the cluster blocks
    /// it. Containers that users create directly can always reach it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub cloud_metadata: bool,
    /// Publish every exposed port on a free host port.
    pub publish_all_ports: bool,
    /// Whether to ignore the bindings of ports that are not exposed, as API versions before 1.52
    /// do.
    pub publish_exposed_only: bool,
    pub links: Vec<Link>,
    pub restart_policy: RestartPolicy,
    /// Remove the container and its anonymous volumes when it ends.
    pub auto_remove: bool,
    /// Run with every capability and device that the daemon has, and without confinement.
    pub privileged: bool,
    /// Added capabilities, with or without `CAP_`, or `ALL`.
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    /// `KEY=VALUE`, as in `--security-opt`.
    pub security_opt: Vec<String>,
    pub read_only_rootfs: bool,
    /// The name servers. If the list is empty, the host's name servers are used.
    pub dns: Vec<String>,
    pub dns_search: Vec<String>,
    pub dns_options: Vec<String>,
    /// `NAME:ADDRESS` for /etc/hosts; `host-gateway` stands for the bridge's own address.
    pub extra_hosts: Vec<String>,
    pub pid_mode: NamespaceMode,
    /// The IPC namespace, which contains System V and POSIX IPC objects.
    pub ipc_mode: NamespaceMode,
    /// The UTS (host name) namespace: private or host.
    pub uts_mode: NamespaceMode,
    /// The cgroup namespace: private or host. `None` selects the daemon's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cgroupns_mode: Option<NamespaceMode>,
    pub resources: ResourceLimits,
    /// The OOM score adjustment, from -1000 to 1000.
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
    /// The initial size of the terminal.
    pub console_size: Option<TerminalSize>,
    /// Run an init as process 1 that reaps zombie processes. `None` selects the daemon's default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub init: Option<bool>,
    pub log: LogConfig,
    /// Masked paths; `None`: the default ones.
    pub masked_paths: Option<Vec<String>>,
    /// Read-only paths; `None`: the default ones.
    pub readonly_paths: Option<Vec<String>>,
    /// Whether other containers may join the IPC namespace. In a request, `None` selects the
    /// daemon's default.
    pub ipc_sharing: Option<IpcSharing>,
    /// Annotations for the OCI configuration, where hooks read them.
    pub annotations: BTreeMap<String, String>,
    /// The parent control group. If it is empty, the daemon's default is used.
    pub cgroup_parent: String,
    /// Additional device cgroup rules, such as `c 1:3 rwm`.
    pub device_cgroup_rules: Vec<String>,
    pub device_requests: Vec<DeviceRequest>,
    /// The storage options, such as `size`.
    pub storage_opt: BTreeMap<String, String>,
    /// The driver for volumes in the short form; empty: `local`.
    pub volume_driver: String,
    pub umask: Option<u32>,
    /// Use the host's user namespace even if the daemon remaps users.
    pub userns_host: bool,
    /// The user namespace's id mapping. The engine sets it at creation, from the daemon's
    /// `userns-remap`.
    pub id_map: Option<shoal_runtime::IdMap>,
    /// Whether the daemon created the sources of all of this container's bind mounts. If so, their
    /// owners are remapped like those of volumes. Clients can't set this field.
    pub owns_binds: bool,
    /// The runtime name that the client specified. It refers to Shoal's runtime.
    pub runtime: String,
    /// The isolation technology: empty or `default`, which mean the same.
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

/// The deadline until which a container may run without a lease renewal. The shim
/// [stops it](shoal_model::primitives::fencing) even if no daemon runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Fencing {
    /// The deadline, in nanoseconds on `CLOCK_BOOTTIME`.
    pub deadline_boottime_ns: u64,
}

/// The configuration that a user requests. In [`crate::ContainerInfo`], the image's settings have
/// been merged into it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ContainerConfig {
    /// Reference or id of the image.
    pub image: String,
    /// The host name. If it is empty, the container's short id is used.
    pub hostname: String,
    pub domainname: String,
    /// The user to run as, written `user[:group]`. If it is empty, the image's user is used.
    pub user: String,
    /// The client attaches standard input (reported by inspect).
    pub attach_stdin: bool,
    /// The client attaches standard output.
    pub attach_stdout: bool,
    /// The client attaches standard error.
    pub attach_stderr: bool,
    pub tty: bool,
    pub open_stdin: bool,
    /// Close standard input when the first attached client disconnects.
    pub stdin_once: bool,
    /// Environment variables as `KEY=value`. A `KEY` without a value removes that variable.
    pub env: Vec<String>,
    /// Environment variables from secrets, which override those in [`Self::env`]. API requests
    /// can't set them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub secret_env: Vec<shoal_runtime::SecretVariable>,
    /// The command. `None` selects the image's command, unless an entrypoint is given.
    pub cmd: Option<Vec<String>>,
    /// The entrypoint. `None` selects the image's entrypoint. An empty list removes the image's
    /// entrypoint, and `[""]` removes the image's command too.
    pub entrypoint: Option<Vec<String>>,
    /// The working directory. If it is empty, the image's working directory is used.
    pub working_dir: String,
    pub labels: Labels,
    /// Targets of anonymous volumes.
    pub volumes: BTreeSet<String>,
    /// An earlier container's anonymous volumes, which are reused instead of creating new ones. The
    /// map goes from mount target to volume name. API requests can't set this field.
    #[serde(skip)]
    pub kept_volumes: BTreeMap<String, String>,
    /// Ports that the image or the user declares.
    pub exposed_ports: BTreeSet<ContainerPort>,
    /// The health check. `None` selects the image's health check.
    pub healthcheck: Option<Healthcheck>,
    /// The shell that runs a `CMD-SHELL` health check. An empty list means `/bin/sh -c`.
    pub shell: Vec<String>,
    /// The ONBUILD instructions for an image that is committed from this container.
    pub on_build: Vec<String>,
    /// The signal that asks the container to stop. If it is empty, the image's stop signal or else
    /// SIGTERM is used.
    pub stop_signal: String,
    /// Seconds between the stop signal and SIGKILL. `None` means 10, and -1 means no limit.
    pub stop_timeout_s: Option<i64>,
    /// No network at all.
    pub network_disabled: bool,
    /// For a task, the container's addresses in cluster networks, as allocated by the managers. If
    /// there are any, the container is attached to these networks instead of the default bridge.
    pub endpoints: Vec<Endpoint>,
    /// Additional host names for the addresses of `endpoints`, written to the container's own
    /// /etc/hosts. API requests can't set them.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub own_names: Vec<(std::net::IpAddr, String)>,
    /// The network in `endpoints` that the API hides from its listings. API requests can't set this
    /// field.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unlisted_network: Option<shoal_model::NetworkId>,
    /// The networks that the container names explicitly. [`Self::network_requests`] adds the one
    /// that its network mode implies.
    pub networks: Vec<NetworkRequest>,
    /// Whether the network mode `bridge` no longer implies the default bridge. That is the case if
    /// the container has left that network, or if `networks` already contains it.
    pub off_default_bridge: bool,
    /// Whether the container has the network mode `none`, but was disconnected from the `none`
    /// network and so may join other networks.
    pub off_none: bool,
    /// The requested MAC address for the container's first network.
    #[serde(skip)]
    pub mac: Option<Mac>,
    /// The settings for how the host runs the container.
    pub host: HostConfig,
    /// If set, the container is killed at a deadline unless the deadline is renewed. This is used
    /// for tasks with `--on-partition stop`.
    pub fencing: Option<Fencing>,
    pub owner: Owner,
    /// Whether the container runs a build step, regardless of who requested the build. API requests
    /// can't set this field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_build_step: bool,
    /// Whether the container must never run a second time, because the agent gives its name and its
    /// volumes to a new container when it exits. API requests can't set this field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub runs_once: bool,
    /// Whether the container is started by a client, and stops when no client is attached. API
    /// requests can't set this field.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub ends_with_client: bool,
}

/// Size of a terminal in characters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct TerminalSize {
    pub width: u16,
    pub height: u16,
}
