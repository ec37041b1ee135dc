//! Services.

use super::labels::{Direction, HasSettings, LabelError, Transfer};
use super::settings::{PortSettings, ServiceSettings};
use super::task_spec::{NetworkAttachmentConfig, TaskSpec};
use super::value::{Labels, Nanos, Time, Version};
use crate::define::{objects, optional_word, words};
use std::collections::BTreeMap;

words! {
    /// The state of one run of a scheduled job.
    #[derive(schemars::JsonSchema)]
    pub enum RunState {
        Waiting = "waiting",
        Running = "running",
        Completed = "completed",
        Failed = "failed",
        Replaced = "replaced",
        Skipped = "skipped",
    }
    /// What an update does when too many of its tasks fail.
    #[derive(schemars::JsonSchema)]
    pub enum FailureAction { Pause = "pause" | "", Continue = "continue", Rollback = "rollback" }
    /// Whether an old task stops before its replacement starts.
    #[derive(schemars::JsonSchema)]
    pub enum UpdateOrder { StopFirst = "stop-first" | "", StartFirst = "start-first" }
    /// Whether a service's name resolves to a virtual IP or to its tasks.
    pub enum EndpointMode { Vip = "vip" | "", DnsRoundRobin = "dnsrr" }
    /// Whether a port answers on every node, or only on the nodes of the tasks.
    pub enum PublishMode { Ingress = "ingress" | "", Host = "host" }
    /// The transport protocol of a port. A service can't publish SCTP ports.
    pub enum Protocol { Tcp = "tcp" | "", Udp = "udp", Sctp = "sctp" }

    /// The state of an update or a rollback.
    pub enum UpdateState {
        Updating = "updating" | "",
        Paused = "paused",
        Completed = "completed",
        RollbackStarted = "rollback_started",
        RollbackPaused = "rollback_paused",
        RollbackCompleted = "rollback_completed",
    }
}

objects! {
    /// A service as the user declares it.
    pub struct ServiceSpec {
        name: String,
        labels: Labels,
        task_template: TaskSpec,
        mode: ServiceMode,
    } omitempty {
        update_config: Option<UpdateConfig>,
        /// If this is absent, rollbacks follow `UpdateConfig`.
        rollback_config: Option<UpdateConfig>,
        /// The legacy location of `TaskTemplate.Networks`, used before API 1.25.
        networks: Vec<NetworkAttachmentConfig>,
        endpoint_spec: Option<EndpointSpec>,
        shoal: ServiceSettings,
    }

    /// The mode of a service. At most one of the four fields may be set. If none is set, the
    /// service has one replica.
    pub struct ServiceMode {} omitempty {
        replicated: Option<Replicated>,
        global: Option<Global>,
        replicated_job: Option<ReplicatedJob>,
        global_job: Option<Global>,
    }

    /// A fixed number of tasks that keep running.
    pub struct Replicated {} omitempty {
        /// If absent, a new service gets one replica and an existing service keeps its replica
        /// count.
        replicas: Option<u64>,
    }

    /// One task on each eligible node.
    pub struct Global {}

    /// A fixed number of tasks that run to completion.
    pub struct ReplicatedJob {} omitempty {
        /// The default is 1.
        max_concurrent: Option<u64>,
        /// The default is `MaxConcurrent`.
        total_completions: Option<u64>,
    }

    /// How an update or a rollback proceeds.
    pub struct UpdateConfig {
        /// The number of tasks to update at a time. Zero means all at once.
        parallelism: u64,
        /// The fraction of tasks that may fail, from 0 to 1.
        max_failure_ratio: f64,
    } omitempty {
        /// The default is `pause`, or `rollback` for the update of a service with a route and no
        /// data of its own.
        #[serde(deserialize_with = "optional_word")]
        failure_action: Option<FailureAction>,
        /// The default is `stop-first`, or `start-first` for a service with a route and no data of
        /// its own.
        #[serde(deserialize_with = "optional_word")]
        order: Option<UpdateOrder>,
        delay: Nanos,
        monitor: Nanos,
    }

    /// The effective update settings of a service: the values from its spec, with defaults for the
    /// rest.
    #[derive(schemars::JsonSchema)]
    pub struct UpdateRules {
        order: UpdateOrder,
        failure_action: FailureAction,
        /// A task counts as ready only once the target ports of the routes accept connections.
        awaits_ports: bool,
        /// The connection draining timeout: how long a stopping task may finish its requests while
        /// another task is serving.
        drain_timeout_ms: u64,
        /// The connection draining timeout that applies while no other task is serving.
        drain_timeout_alone_ms: u64,
    }

    /// How clients reach a service.
    pub struct EndpointSpec {} omitempty { mode: Option<EndpointMode>, ports: Vec<PortConfig> }

    /// A published port.
    pub struct PortConfig {
        protocol: Protocol,
        target_port: u16,
        publish_mode: PublishMode,
    } omitempty {
        name: String,
        /// If zero, a free port is assigned.
        published_port: u16,
        shoal: PortSettings,
    }

    /// A service, in a list or inspected.
    pub struct Service {
        #[serde(rename = "ID")]
        id: String,
        version: Version,
        created_at: Time,
        updated_at: Time,
        spec: ServiceSpec,
        endpoint: Endpoint,
    } omitempty {
        previous_spec: Option<Box<ServiceSpec>>,
        update_status: Option<UpdateStatus>,
        /// Only with `status=true`.
        service_status: Option<ServiceStatus>,
        job_status: Option<JobStatus>,
        shoal: ServiceDetails,
    }

    /// The ports and virtual IPs that the cluster has given to a service.
    pub struct Endpoint { spec: EndpointSpec } omitempty {
        /// The published ports, with the numbers that were assigned.
        ports: Vec<PortConfig>,
        #[serde(rename = "VirtualIPs")]
        virtual_ips: Vec<VirtualIp>,
    }

    /// A service's address in one network.
    pub struct VirtualIp { #[serde(rename = "NetworkID")] network_id: String, addr: String }

    /// The state of a service's last update or rollback.
    pub struct UpdateStatus { state: UpdateState, started_at: Time, message: String } omitempty {
        completed_at: Option<Time>,
    }

    /// The counts of a service's tasks.
    pub struct ServiceStatus { running_tasks: u64, desired_tasks: u64, completed_tasks: u64 }

    /// Which run of a job is the current one, and when it began.
    pub struct JobStatus { job_iteration: Version, last_execution: Time }

    /// Additional information about a service that Docker's fields don't cover.
    pub struct ServiceDetails {} omitempty {
        /// The revision of each secret and config that the service uses, by id.
        revisions: BTreeMap<String, u64>,
        /// The latest note from the autoscaler.
        scaling: Option<AutomationNote>,
        /// The latest note about automatic image updates.
        following: Option<AutomationNote>,
        /// The digests that automatic image updates skip, because they were rolled back.
        rolled_back_digests: Vec<String>,
        /// Only with `status=true`.
        crash_looping_tasks: u64,
        rebalance: RebalanceStatus,
        /// Set only if the service has a route, or is in a stack and has no data.
        update_rules: Option<UpdateRules>,
        /// The newest run of a scheduled job that has begun.
        last_run: Option<LastRun>,
        /// When the next run of a scheduled job is due.
        next_run: Option<Time>,
        /// The `Generation` of the service's progress. Only with `shoalFields=true`.
        generation: u64,
    }

    /// A run of a scheduled job that has begun.
    pub struct LastRun { run: u64, state: RunState, started_at: Time } omitempty {
        ended_at: Option<Time>,
    }

    /// The progress of rebalancing a service's tasks.
    pub struct RebalanceStatus {} omitempty {
        /// A user has requested a rebalance of the service, and it has not finished.
        requested: bool,
        /// A task is being moved.
        moving: bool,
        /// The tasks that were moved since the last request.
        moved_tasks: u64,
        /// Why the last move of a task was abandoned.
        failure: String,
    }

    /// A note from the leader: either a change that it made automatically, with the reason, or why
    /// it can't make one.
    pub struct AutomationNote { at: Time, text: String, is_problem: bool }

    /// The answer to the creation of a service. `Warnings` is null if there are none.
    pub struct ServiceCreated { #[serde(rename = "ID")] id: String, warnings: Option<Vec<String>> }
}

impl ServiceSpec {
    /// The ports that the spec publishes.
    pub fn ports(&self) -> &[PortConfig] {
        self.endpoint_spec.as_ref().map_or(&[], |endpoint| &endpoint.ports)
    }
}

impl HasSettings for ServiceSpec {
    fn transfer(&mut self, direction: Direction) -> Result<(), LabelError> {
        let to = &mut Transfer { labels: &mut self.labels, direction };
        self.shoal.transfer(to)?;
        let ports = self.endpoint_spec.iter_mut().flat_map(|endpoint| &mut endpoint.ports);
        PortSettings::transfer(ports.map(|port| (port.key(), &mut port.shoal)), to)
    }
}

impl ServiceMode {
    /// Whether the tasks run to completion.
    pub const fn is_job(&self) -> bool {
        self.replicated_job.is_some() || self.global_job.is_some()
    }
}

impl UpdateConfig {
    /// Returns the settings that clients start from, with a parallelism of 1. `Default` has 0,
    /// which would update all tasks at once.
    pub fn one_at_a_time() -> Self {
        Self { parallelism: 1, ..Self::default() }
    }
}

impl PortConfig {
    /// Returns a key such as `80:8080/tcp`, which identifies the port in labels and messages.
    pub fn key(&self) -> String {
        format!("{}:{}/{}", self.published_port, self.target_port, self.protocol)
    }
}

impl UpdateState {
    /// Whether this is a state of a rollback, which restores the spec from before an update.
    pub const fn is_rollback(self) -> bool {
        matches!(self, Self::RollbackStarted | Self::RollbackPaused | Self::RollbackCompleted)
    }
}
