//! The specs of services and their tasks. Users write these specs; Shoal only pins the revisions of
//! their secrets.
//!
//! These types mirror Docker's `ServiceSpec` (Engine API 1.51) field by field. Durations are in
//! nanoseconds, as in that API.

pub(crate) mod autoscale;
pub mod container;
pub mod device;
pub mod exposed;
pub mod lifecycle;
pub mod mount;
pub mod mount_content;
pub mod placement;
pub mod platform;
pub mod probe;
pub mod registry_login;
pub mod replica_group;
pub mod route_defaults;

use crate::network::NetworkAttachment;
use crate::primitives::redacted::Redacted;
use crate::primitives::resources::ResourceRequirements;
use crate::primitives::schedule::Schedule;
use crate::secret::SecretRef;
use crate::spec::probe::{Probe, ProbeKind};
use crate::storage::host_path::{BindData, BindRule, DOCKER_SOCKETS, HostBind};
use crate::{Labels, NetworkId, SecretId};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

pub use crate::primitives::protocol::Protocol;

/// A service as the user declares it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ServiceSpec {
    /// Unique in the cluster.
    pub name: String,
    /// Labels of the service (not of its containers).
    pub labels: Labels,
    /// The template for each task.
    pub task: TaskSpec,
    /// How many tasks, and where.
    pub mode: ServiceMode,
    /// How a change is rolled out.
    pub update: UpdateConfig,
    /// How a rollback is rolled out.
    pub rollback: UpdateConfig,
    pub endpoint: EndpointSpec,
    /// What a node does with the service's tasks when it loses contact with the managers. See
    /// [`Self::effective_on_partition`].
    pub on_partition: Option<OnPartition>,
    /// How long a node may be unreachable before this service's tasks are replaced, in
    /// milliseconds. `None` means the cluster's node timeout.
    pub down_limit_ms: Option<u64>,
    /// The service's affinities (`near`), followed by its anti-affinities (`apart`).
    pub affinities: Vec<crate::spec::placement::Affinity>,
    #[serde(default, with = "crate::codec::Setting::<10, 12>")]
    pub together: crate::spec::placement::Together,
    /// Whether the leader spreads the service's tasks evenly over the nodes without being asked.
    pub auto_rebalance: bool,
    /// How long a node must be stable before tasks are moved to it. `None`: the default.
    pub rebalance_after_ms: Option<u64>,
    /// Credentials for the image's registry, as clients send them (`X-Registry-Auth`). They are
    /// sent to the nodes of the service's tasks, are stored on disk only in Raft's encrypted data,
    /// and are never shown. Another spec or a task gets them only through
    /// [`crate::spec::registry_login`].
    pub registry_auth: Option<Redacted<String>>,
    /// Whether the user has set [`Self::rollback`]. If not, rollbacks use [`Self::update`].
    pub has_rollback: bool,
    /// Makes the service a job: each slot or node of [`Self::mode`] runs to completion once.
    pub job: Option<Job>,
    /// The job runs at these times, and not when it is created or changed.
    pub schedule: Option<Schedule>,
    /// The progress deadline: an update that makes no progress for this long has failed. `None`
    /// means the default, and zero means no deadline.
    pub update_deadline_ms: Option<u64>,
    /// If set, failed requests to the service's routes neither roll back an update nor abort a
    /// canary.
    #[serde(default, with = "crate::codec::Setting::<9, 260>")]
    pub ignores_requests: bool,
    /// A canary is promoted automatically once it has served for this many milliseconds, if it has
    /// had enough requests and did no worse than the stable version.
    #[serde(default, with = "crate::codec::Setting::<9, 261>")]
    pub promote_after_ms: Option<u64>,
    /// If set, the service becomes a job if its program exits with 0 during the stack deployment
    /// that first deploys it.
    #[serde(default, with = "crate::codec::Setting::<10, 100>")]
    pub may_be_job: bool,
    /// The autoscaling settings. If set, the leader chooses the replica count in [`Self::mode`].
    pub autoscale: Option<crate::spec::autoscale::Autoscale>,
    /// The interval, in seconds, at which the image's tag is checked. A new digest starts an
    /// update.
    pub follow_image_s: Option<u32>,
    pub omitted: OmittedSections,
    /// The service's routes, sorted by key. The store adds the routes defined by Traefik labels.
    pub routes: Vec<crate::route::RouteSpec>,
    /// Settings for the volumes that the service's tasks mount, keyed by the volume name in the
    /// mount. Changing these settings replaces no task.
    pub volumes: std::collections::BTreeMap<String, crate::storage::policy::VolumePolicy>,
    /// The connection draining timeout: how long a stopping task may take to finish its routes'
    /// requests. See [`crate::Service::drain_timeout`].
    #[serde(default, with = "crate::codec::Setting::<9, 222>")]
    pub drain_timeout_ms: Option<u64>,
    #[serde(default, with = "crate::codec::Setting::<11, 150>")]
    pub replica_group: crate::spec::replica_group::Membership,
}

/// The optional sections of Docker's spec that the user did not send. This has no effect on the
/// tasks. Docker returns a spec exactly as it was sent, and tools rely on absent sections staying
/// absent and empty ones staying empty.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct OmittedSections {
    pub endpoint: bool,
    pub placement: bool,
    pub resources: bool,
}

/// The settings of a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The maximum number of tasks that run at once. A global job has no limit.
    pub max_concurrent: u64,
}

/// How many tasks a service has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ServiceMode {
    /// A fixed number of slots.
    Replicated {
        /// Wanted number of running tasks.
        replicas: u64,
    },
    /// One task on every eligible node.
    Global,
}

impl Default for ServiceMode {
    fn default() -> Self {
        Self::Replicated { replicas: 1 }
    }
}

/// The policy for tasks on a node that is cut off from the managers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum OnPartition {
    /// The task is [fenced](crate::primitives::fencing), so that a slot never runs twice.
    Stop,
    /// The task keeps running. A replacement may run at the same time until the partition heals.
    Keep,
}

/// A task's workload and the conditions under which it runs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TaskSpec {
    pub container: ContainerSpec,
    pub resources: ResourceRequirements,
    /// When and how often an ended container is started again.
    pub restart: RestartPolicy,
    /// Where it may run.
    pub placement: Placement,
    /// Log driver and options; `None`: the node's default (`json-file`).
    pub log_driver: Option<LogDriver>,
    /// Incremented by `--force`. A new value replaces every task, which for a job starts a new run.
    pub force_update: u64,
    #[serde(default, with = "crate::codec::Setting::<10, 101>")]
    pub lifecycle: crate::spec::lifecycle::Lifecycle,
    /// The multi-host networks that the task's container joins. Empty means the node's default
    /// bridge.
    pub networks: Vec<NetworkAttachment>,
    /// A node's own network that the container joins instead of [`Self::networks`].
    pub node_network: Option<NodeNetwork>,
    /// Docker's `DriverOpts`, for each network in [`Self::networks`] that has driver options.
    pub network_options: BTreeMap<NetworkId, Labels>,
    /// The node-local networks that the container joins. They are defined cluster-wide, but each
    /// node has a separate instance.
    pub local_networks: Vec<crate::network::LocalAttachment>,
    /// The units of its node's generic resources that the task reserves, by kind. `KIND=NAME`
    /// reserves that specific unit.
    pub generic_resources: BTreeMap<String, u64>,
    /// The readiness probe. If set, it decides instead of the health check whether the task is in
    /// load-balancer rotation.
    pub readiness: Option<Probe>,
    /// The liveness probe. If set, it decides instead of the health check whether the task's
    /// container is restarted.
    pub liveness: Option<Probe>,
    /// The placement rules for the task's bind mounts, keyed by mount target. A rule has no effect
    /// if no bind mount has that target.
    #[serde(default, with = "crate::codec::Setting::<10, 40>")]
    pub binds: BTreeMap<String, BindRule>,
}

/// A network that every node has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeNetwork {
    Host,
    Bridge,
}

impl NodeNetwork {
    /// Returns the network's name, which is also its id in a service's spec.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Host => "host",
            Self::Bridge => "bridge",
        }
    }

    /// The network of that name.
    pub fn named(name: &str) -> Option<Self> {
        [Self::Host, Self::Bridge].into_iter().find(|network| network.as_str() == name)
    }
}

/// A container of a task.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ContainerSpec {
    /// Image reference, possibly with a digest.
    pub image: String,
    pub labels: Labels,
    /// Replaces the image's entrypoint when not empty.
    pub command: Vec<String>,
    /// Replaces the image's command when not empty.
    pub args: Vec<String>,
    /// Host name; empty: the container's short id.
    pub hostname: String,
    /// Environment variables as `KEY=value`, added to the image's variables.
    pub env: Vec<String>,
    /// Working directory; empty: the image's.
    pub dir: String,
    /// `user[:group]`; empty: the image's.
    pub user: String,
    pub groups: Vec<String>,
    /// Whether an init runs as process 1 and reaps zombies.
    pub init: Option<bool>,
    /// Whether the container gets a terminal.
    pub tty: bool,
    pub open_stdin: bool,
    pub read_only: bool,
    pub mounts: Vec<Mount>,
    /// The signal that stops the container. If this is empty and the image sets no stop signal,
    /// `SIGTERM` is used.
    pub stop_signal: String,
    /// Nanoseconds between the stop signal and SIGKILL; `None`: 10 s.
    pub stop_grace_period_ns: Option<u64>,
    /// Health check; `None`: the image's.
    pub healthcheck: Option<Healthcheck>,
    /// Lines for /etc/hosts, `IP name…`, as Docker's API has them.
    pub hosts: Vec<String>,
    pub dns: DnsConfig,
    /// The sysctls to set in the container's namespaces.
    pub sysctls: BTreeMap<String, String>,
    /// Added capabilities, `CAP_…` or `ALL`.
    pub cap_add: Vec<String>,
    pub cap_drop: Vec<String>,
    pub ulimits: Vec<Ulimit>,
    /// -1000 to 1000.
    pub oom_score_adj: i64,
    pub no_new_privileges: bool,
    /// Secrets and configs.
    pub secrets: Vec<SecretRef>,
    /// The values of `--security-opt`, such as `seccomp=…`, `apparmor=unconfined` or
    /// `label=disable`.
    pub security_options: Vec<String>,
    pub privileged: bool,
    /// The values of `--device`. See [`crate::spec::device::Device`].
    pub devices: Vec<String>,
    /// Size of /dev/shm; zero: the node's default.
    pub shm_size_bytes: i64,
    /// The container's weight when containers compete for a node's CPUs. Zero means 1024.
    pub cpu_shares: u16,
    pub image_mounts: Vec<crate::spec::mount::ImageMount>,
    /// The container reaches the cloud's metadata service even if the cluster
    /// [closes it](crate::cluster::CloudMetadata).
    #[serde(default, with = "crate::codec::Setting::<9, 103>")]
    pub cloud_metadata: bool,
    /// The ports that the container declares in addition to those of its image.
    #[serde(default, with = "crate::codec::Setting::<10, 160>")]
    pub exposed_ports: Vec<crate::spec::exposed::ExposedPorts>,
}

/// A process limit, see setrlimit(2).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ulimit {
    /// `nofile`, `nproc`…
    pub name: String,
    /// Soft limit; -1: unlimited.
    pub soft: i64,
    /// Hard limit; -1: unlimited.
    pub hard: i64,
}

/// Resolver settings of a container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DnsConfig {
    /// Addresses of name servers.
    pub nameservers: Vec<String>,
    pub search: Vec<String>,
    /// Lines of `options`.
    pub options: Vec<String>,
}

/// A mount of a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Mount {
    pub kind: MountKind,
    /// Absolute path in the container.
    pub target: String,
    pub read_only: bool,
    pub options: crate::spec::mount::MountOptions,
}

/// The kind of a mount's source.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MountKind {
    /// A path of the host.
    Bind {
        /// Absolute path on the host.
        source: String,
        /// Mount propagation: `private`, `rprivate`, `shared`, `rshared`, `slave`, `rslave`; empty:
        /// `rprivate`.
        propagation: String,
    },
    /// A named volume, or an anonymous one when the name is empty.
    Volume {
        /// Name; empty: anonymous.
        name: String,
        /// Driver; empty: `local`.
        driver: String,
        options: BTreeMap<String, String>,
        /// The labels that the volume gets when it is created.
        labels: Labels,
        /// Do not copy the image's content into an empty volume.
        no_copy: bool,
    },
    Tmpfs {
        /// Bytes; zero: no limit.
        size_bytes: i64,
        /// Permission bits; zero: 1777 octal.
        mode: u32,
    },
}

/// How a container's health is tested. Durations in nanoseconds; zero means the default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Healthcheck {
    /// `["NONE"]`, `["CMD", …]`, `["CMD-SHELL", line]`; empty: inherit.
    pub test: Vec<String>,
    /// The time between two probes. The default is 30 s.
    pub interval_ns: u64,
    /// The time limit of one probe. The default is 30 s.
    pub timeout_ns: u64,
    /// Failures in a row that make it unhealthy; default 3.
    pub retries: u64,
    /// Failures do not count for this long after the start.
    pub start_period_ns: u64,
    /// The time between two probes in the start period. The default is 5 s.
    pub start_interval_ns: u64,
}

/// When an ended container is started again.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum RestartCondition {
    None,
    /// Restart if the container exits with a non-zero code or is unhealthy.
    OnFailure,
    #[default]
    Any,
}

/// A task's restart settings. An absent field does not mean zero: the node's default applies, which
/// is to restart immediately, with back-off and without limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RestartPolicy {
    pub condition: RestartCondition,
    /// Nanoseconds before each restart.
    pub delay_ns: Option<u64>,
    /// Maximum number of restarts within the window.
    pub max_attempts: Option<u64>,
    /// The window in which restarts are counted, in nanoseconds; zero or absent: unbounded.
    pub window_ns: Option<u64>,
}

/// Where a task may run.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Placement {
    /// Constraints such as `node.labels.zone == a`. A node must satisfy all of them.
    pub constraints: Vec<String>,
    /// The labels over which tasks are spread, such as `node.labels.zone`, in order of precedence.
    pub spread: Vec<String>,
    /// Maximum number of tasks of the service on one node; zero: no limit.
    pub max_replicas_per_node: u64,
    /// Platforms that the image runs on; empty: any.
    pub platforms: Vec<Platform>,
}

/// An operating system and an architecture; an empty field matches any.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Platform {
    /// `linux`.
    pub os: String,
    /// The architecture, such as `amd64` or `arm64`. Except in a placement, it may include a
    /// variant, as in `arm/v6`.
    pub architecture: String,
}

/// Log driver and options.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogDriver {
    /// `json-file` or `none`.
    pub name: String,
    /// `max-size`, `max-file`.
    pub options: BTreeMap<String, String>,
}

/// Whether an update stops the old task first or starts the new task first.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum UpdateOrder {
    /// Stop, then start.
    #[default]
    StopFirst,
    /// Start, then stop.
    StartFirst,
}

/// How an update reacts when a new task fails.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum FailureAction {
    /// Stop and wait for the user.
    #[default]
    Pause,
    Continue,
    /// Return to the previous spec.
    Rollback,
}

/// How a change is rolled out.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateConfig {
    /// The number of slots that are updated at a time. Zero means all at once.
    pub parallelism: u64,
    /// Nanoseconds between two batches.
    pub delay_ns: u64,
    /// The action taken when a new task fails.
    pub failure_action: FailureAction,
    /// Nanoseconds that a new task is watched for failure; zero: not set.
    pub monitor_ns: u64,
    /// Thousandths of the tasks that may fail.
    pub max_failure_permille: u32,
    /// Whether the old task stops or the new one starts first.
    pub order: UpdateOrder,
    /// Whether the user has explicitly set the order to `stop-first`. If not, a stored `stop-first`
    /// stands for "unset", and the [default](crate::spec::route_defaults) applies.
    #[serde(default, with = "crate::codec::Added::<9, 220>")]
    pub states_stop_first: bool,
    /// Whether the user has explicitly set the failure action to `pause`. If not, a stored `pause`
    /// stands for "unset", and the default applies.
    #[serde(default, with = "crate::codec::Added::<9, 221>")]
    pub states_pause: bool,
}

/// Docker's default monitor window.
const MONITOR_DEFAULT_NS: u64 = 5_000_000_000;

/// The default minimum healthy time of a new task. It is long enough for a misconfigured program to
/// fail, and short enough to wait for in every batch.
const MIN_HEALTHY_DEFAULT_NS: u64 = 2_000_000_000;

impl UpdateConfig {
    /// The update order, unless the user has left it unset.
    pub fn stated_order(&self) -> Option<UpdateOrder> {
        (self.states_stop_first || self.order != UpdateOrder::StopFirst).then_some(self.order)
    }

    /// The failure action, unless the user has left it unset.
    pub fn stated_failure_action(&self) -> Option<FailureAction> {
        let is_stated = self.states_pause || self.failure_action != FailureAction::Pause;
        is_stated.then_some(self.failure_action)
    }

    /// Returns these settings as version 0.1.0 stores them. That version can't distinguish an
    /// explicit `stop-first` or `pause` from an unset field.
    #[must_use]
    pub const fn unstated(self) -> Self {
        Self { states_stop_first: false, states_pause: false, ..self }
    }

    /// Returns the monitor window: if a new task exits before it has served this long, the update
    /// fails.
    pub const fn window_ns(&self) -> u64 {
        if self.monitor_ns == 0 { MONITOR_DEFAULT_NS } else { self.monitor_ns }
    }

    /// The minimum healthy time: how long a new task must serve before the update relies on it.
    pub const fn min_healthy_ns(&self) -> u64 {
        if self.monitor_ns == 0 { MIN_HEALTHY_DEFAULT_NS } else { self.monitor_ns }
    }
}

impl Default for UpdateConfig {
    fn default() -> Self {
        Self {
            parallelism: 1,
            delay_ns: 0,
            failure_action: FailureAction::Pause,
            monitor_ns: MONITOR_DEFAULT_NS,
            max_failure_permille: 0,
            order: UpdateOrder::StopFirst,
            states_stop_first: false,
            states_pause: false,
        }
    }
}

/// How a port is published.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum PublishMode {
    /// The port is published on every node.
    Ingress,
    /// The port is published only on the task's own node.
    #[default]
    Host,
}

/// A published port.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct PortConfig {
    pub name: String,
    pub protocol: Protocol,
    /// Port in the container.
    pub target: u16,
    /// Port on the host; zero: a free one.
    pub published: u16,
    pub mode: PublishMode,
    /// The node addresses on which the port is published. Empty means all addresses.
    pub addrs: Vec<IpNet>,
    /// The client addresses that may connect. Empty means all clients.
    pub allow: Vec<IpNet>,
}

/// How clients find the tasks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EndpointSpec {
    pub mode: EndpointMode,
    pub ports: Vec<PortConfig>,
    /// Session affinity: a client's connections go to the same task until the client has been idle
    /// for this many seconds. With `None`, each connection may go to any task.
    pub sticky_s: Option<u32>,
}

impl EndpointSpec {
    /// Whether a port is published on every node.
    pub fn has_ingress_ports(&self) -> bool {
        self.ports.iter().any(|port| port.mode == PublishMode::Ingress)
    }
}

/// How a service's name resolves.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub enum EndpointMode {
    /// A virtual IP.
    #[default]
    Vip,
    /// The tasks' addresses.
    DnsRoundRobin,
}

impl RestartPolicy {
    /// The maximum number of restarts of one task that a node counts.
    pub const ATTEMPTS_COUNTED_MAX: usize = 1_000;

    /// The limit on restarts. As in Docker, zero means no limit.
    pub fn attempts_max(&self) -> Option<u64> {
        self.max_attempts.filter(|&attempts| attempts > 0)
    }

    /// A warning for the user if the limit on restarts can never be reached.
    pub fn unreachable_limit(&self) -> Option<String> {
        let attempts = self.attempts_max()?;
        let counted = Self::ATTEMPTS_COUNTED_MAX;
        let [delay, window] =
            [self.delay_ns, self.window_ns].map(|ns| Duration::from_nanos(ns.unwrap_or(0)));
        let needed = delay.saturating_mul(u32::try_from(attempts).unwrap_or(u32::MAX));
        let why = if attempts > counted as u64 {
            format!("at most {counted} restarts are counted")
        } else if !window.is_zero() && needed >= window {
            format!(
                "with a delay of {delay:?} the restarts take {needed:?}, but only those within \
                 the window of {window:?} count"
            )
        } else {
            return None;
        };
        Some(format!(
            "the limit of {attempts} restarts is never reached, so restarts continue: {why}"
        ))
    }
}

impl ContainerSpec {
    /// The time between the stop signal and SIGKILL.
    pub fn stop_grace_period(&self) -> Duration {
        self.stop_grace_period_ns.map_or(Duration::from_secs(10), Duration::from_nanos)
    }

    /// Returns the container's own image, and then the images that it mounts.
    pub fn images(&self) -> impl Iterator<Item = &String> {
        std::iter::once(&self.image).chain(self.image_mounts.iter().map(|mount| &mount.image))
    }
}

impl TaskSpec {
    /// Returns the revision of the secret that the spec pins, if it uses the secret.
    pub fn revision_of(&self, id: SecretId) -> Option<u64> {
        self.container.secrets.iter().find(|used| used.id == id).map(|used| used.revision)
    }

    /// Whether the spec exposes this secret as an environment variable.
    pub fn has_variable_of(&self, id: SecretId) -> bool {
        self.container.secrets.iter().any(|used| used.is_variable && used.id == id)
    }

    /// Whether the spec itself defines a health check or a readiness probe. Only the nodes know
    /// whether the image has a health check.
    pub fn has_health_check(&self) -> bool {
        let kind = self.container.healthcheck.as_ref().and_then(|check| check.test.first());
        self.readiness.is_some() || kind.is_some_and(|kind| kind != "NONE")
    }

    /// Whether the mount is a bind mount whose rule declares that it contains no data, as for a
    /// socket.
    pub fn binds_no_data(&self, mount: &Mount) -> bool {
        matches!(mount.kind, MountKind::Bind { .. })
            && self.binds.get(&mount.target).is_some_and(|rule| rule.data == BindData::None)
    }

    /// Returns the task's bind mounts, each with its rule.
    pub fn host_binds(&self) -> impl Iterator<Item = HostBind<'_>> {
        self.container.mounts.iter().filter_map(|mount| {
            let MountKind::Bind { source, .. } = &mount.kind else { return None };
            Some(HostBind {
                source,
                target: &mount.target,
                is_writable: !mount.read_only,
                is_provided: mount.options.create_source
                    || DOCKER_SOCKETS.contains(&source.as_str()),
                rule: self.binds.get(&mount.target).copied(),
            })
        })
    }

    /// The bind-mounted paths whose data is on a single node, shared by all tasks that mount them.
    pub fn linking_paths(&self) -> impl Iterator<Item = &str> {
        self.host_binds().filter(|bind| bind.data() == Some(BindData::One)).map(|bind| bind.source)
    }

    /// Returns the task's readiness and liveness probes, if set.
    pub fn probes(&self) -> impl Iterator<Item = (ProbeKind, &Probe)> {
        let both = [(ProbeKind::Readiness, &self.readiness), (ProbeKind::Liveness, &self.liveness)];
        both.into_iter().filter_map(|(kind, probe)| Some((kind, probe.as_ref()?)))
    }

    /// The first mount of the volume with this name.
    pub fn mount_of(&self, volume: &str) -> Option<&Mount> {
        let mut mounts = self.container.mounts.iter();
        mounts.find(|mount| matches!(&mount.kind, MountKind::Volume { name, .. } if name == volume))
    }

    /// Whether the task mounts this volume for writing.
    pub fn writes(&self, volume: &str) -> bool {
        let mut writable = self.container.mounts.iter().filter(|mount| !mount.read_only);
        writable
            .any(|mount| matches!(&mount.kind, MountKind::Volume { name, .. } if name == volume))
    }

    /// Returns the names of the named volumes that the task mounts, in order of appearance.
    pub fn named_volumes(&self) -> impl Iterator<Item = &str> {
        self.container.mounts.iter().filter_map(|mount| match &mount.kind {
            MountKind::Volume { name, .. } if !name.is_empty() => Some(name.as_str()),
            MountKind::Volume { .. } | MountKind::Bind { .. } | MountKind::Tmpfs { .. } => None,
        })
    }
}

impl ServiceSpec {
    /// Returns Docker's name for the service's mode.
    pub const fn mode_name(&self) -> &'static str {
        match (&self.mode, self.job) {
            (ServiceMode::Replicated { .. }, None) => "replicated",
            (ServiceMode::Replicated { .. }, Some(_)) => "replicated-job",
            (ServiceMode::Global, None) => "global",
            (ServiceMode::Global, Some(_)) => "global-job",
        }
    }

    /// The effective partition policy. The default is `keep`, even with a named volume: the volume
    /// binds its slot to one node, so no second copy can start elsewhere, and stopping the task
    /// would protect nothing. Only the single writer of a shared volume is fenced by default,
    /// because it could not move to another node otherwise.
    pub fn effective_on_partition(&self) -> OnPartition {
        self.on_partition_with(&[])
    }

    /// Whether its tasks may be reached through the ingress network: by published ports, or by
    /// routes if they have no other network.
    pub fn needs_ingress_network(&self) -> bool {
        self.endpoint.has_ingress_ports()
            || (!self.routes.is_empty() && self.task.networks.is_empty())
    }

    /// Whether the service or its containers have a label for Traefik.
    pub fn has_traefik_labels(&self) -> bool {
        let mut names = self.labels.keys().chain(self.task.container.labels.keys());
        names.any(|name| crate::route::traefik::label_key(name).is_some())
    }

    /// Why the service's running tasks are never moved, phrased as the end of a sentence. `None` if
    /// they may be moved.
    pub fn why_immovable(&self) -> Option<&'static str> {
        let task = &self.task;
        let is_local = task.node_network == Some(NodeNetwork::Host)
            || !task.local_networks.is_empty()
            || self.endpoint.ports.iter().any(|port| port.mode == PublishMode::Host);
        let reasons = [
            (self.job.is_some(), "it is a job"),
            (self.mode == ServiceMode::Global, "it is a global service"),
            (task.has_local_files(), "its tasks have volumes or writable bind mounts"),
            (
                self.together == crate::spec::placement::Together::Stack,
                "its stack runs on one node",
            ),
            (is_local, "its tasks use host ports or node-local networks"),
            (
                self.effective_on_partition() == OnPartition::Stop,
                "`--on-partition stop` does not allow two tasks in one slot at the same time",
            ),
            (task.restart.condition == RestartCondition::None, "its tasks are never restarted"),
        ];
        reasons.into_iter().find_map(|(applies, why)| applies.then_some(why))
    }

    /// The host ports that each task occupies on its node.
    pub fn host_ports(&self) -> impl Iterator<Item = (Protocol, u16)> {
        self.endpoint
            .ports
            .iter()
            .filter(|port| port.mode == PublishMode::Host && port.published != 0)
            .map(|port| (port.protocol, port.published))
    }
}
