//! Tasks.

use super::service::PortConfig;
use super::task_spec::{GenericResource, TaskSpec};
use super::value::{Driver, Labels, Time, Version};
use crate::define::{objects, words};

words! {
    /// The states of a task, in the order in which it passes them.
    pub enum TaskState {
        New = "new",
        Pending = "pending",
        Assigned = "assigned",
        Accepted = "accepted",
        Preparing = "preparing",
        Ready = "ready",
        Starting = "starting",
        Running = "running",
        Complete = "complete",
        Shutdown = "shutdown",
        Failed = "failed",
        Rejected = "rejected",
        Remove = "remove",
        Orphaned = "orphaned",
    }
}

objects! {
    /// A task, in a list or inspected.
    pub struct Task {
        #[serde(rename = "ID")]
        id: String,
        version: Version,
        created_at: Time,
        updated_at: Time,
        name: String,
        labels: Labels,
        spec: TaskSpec,
        #[serde(rename = "ServiceID")]
        service_id: String,
        status: TaskStatus,
        desired_state: TaskState,
        shoal: TaskDetails,
    } omitempty {
        /// The slot number. It starts at 1, or at 0 in a job. A task of a global service has no
        /// slot.
        slot: Option<u64>,
        #[serde(rename = "NodeID")]
        node_id: String,
        job_iteration: Option<Version>,
        assigned_generic_resources: Vec<GenericResource>,
        networks_attachments: Vec<NetworkAttachment>,
    }

    /// The last observed status of a task.
    pub struct TaskStatus {
        timestamp: Time,
        state: TaskState,
        message: String,
        port_status: PortStatus,
    } omitempty { err: String, container_status: Option<ContainerStatus> }

    /// A task's current or last container.
    pub struct ContainerStatus {
        #[serde(rename = "ContainerID")]
        container_id: String,
        #[serde(rename = "PID")]
        pid: i64,
        exit_code: i64,
    }

    /// The ports that are published on the task's own node.
    pub struct PortStatus {} omitempty { ports: Vec<PortConfig> }

    /// Additional information about a task that Docker's fields don't cover.
    pub struct TaskDetails {
        /// Whether the task is ready, and so receives connections.
        ready: bool,
        /// How often its node has replaced its container.
        restarts: u64,
        /// The most recent exits of the task's containers, the newest last.
        exits: Vec<Exit>,
    } omitempty {
        /// Set only in a list entry that represents an exited container: the id of that container's
        /// task.
        #[serde(rename = "TaskID")]
        task_id: String,
    }

    /// The exit of one of a task's containers.
    pub struct Exit {
        #[serde(rename = "ContainerID")]
        container_id: String,
        at: Time,
        exit_code: i64,
        reason: String,
    }

    /// A task's addresses in one network.
    pub struct NetworkAttachment { network: SwarmNetwork, addresses: Vec<String> }

    /// A network, as embedded in a task. If the network was removed, only its id is set.
    pub struct SwarmNetwork { #[serde(rename = "ID")] id: String } omitempty {
        version: Option<Version>,
        created_at: Time,
        updated_at: Time,
        spec: Option<SwarmNetworkSpec>,
        driver_state: Driver,
        #[serde(rename = "IPAMOptions")]
        ipam_options: IpamOptions,
    }

    /// The settings of a network, as a task shows them.
    pub struct SwarmNetworkSpec {
        name: String,
        labels: Labels,
        driver_configuration: NetworkDriver,
        #[serde(rename = "IPv6Enabled")]
        ipv6_enabled: bool,
        internal: bool,
        attachable: bool,
        ingress: bool,
        #[serde(rename = "IPAMOptions")]
        ipam_options: IpamOptions,
        scope: String,
    }

    /// A network's driver with its options.
    pub struct NetworkDriver { name: String, options: Labels }

    /// A network's subnets, and the driver that gives out their addresses.
    pub struct IpamOptions { driver: Driver } omitempty { configs: Vec<Subnet> }

    /// One subnet of a network.
    pub struct Subnet { subnet: String, gateway: String } omitempty {
        #[serde(rename = "IPRange")]
        ip_range: String,
    }
}
