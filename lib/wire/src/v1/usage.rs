//! The counters of nodes and their containers. Nothing is sampled or kept: the load is the
//! difference of two readings.

use super::endpoint::{Endpoint, Method};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const USAGE: Endpoint<Vec<NodeUsage>> = Endpoint::new(
    Method::Get,
    "/usage",
    "Reads the counters of every node and of its running containers.",
);

/// One node's usage counters, or the reason why it did not report any.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeUsage {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// The node's state, as in `Status.State` of Docker's API.
    pub state: String,
    pub reading: Option<Reading>,
    pub error: Option<String>,
}

/// The counters of one machine. Nodes also send this to each other, so a field that is added needs
/// a default.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Reading {
    #[serde(rename = "CPUs")]
    pub cpus: u64,
    /// Clock ticks since the boot that were not idle, on all CPUs.
    #[serde(rename = "CPUBusyTicks")]
    pub cpu_busy_ticks: u64,
    #[serde(rename = "CPUTotalTicks")]
    pub cpu_total_ticks: u64,
    /// Memory that is not available to new programs.
    pub memory_bytes: u64,
    pub memory_total_bytes: u64,
    pub containers: Vec<ContainerUsage>,
}

/// The counters of one running container, since its start.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ContainerUsage {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    /// The service's name, if the container belongs to a task.
    pub service: Option<String>,
    /// When the counters were read, in nanoseconds since 1970.
    pub read_ns: u64,
    /// Nanoseconds of CPU time.
    #[serde(rename = "CPUNs")]
    pub cpu_ns: u64,
    /// The memory in use, not counting the inactive file cache.
    pub memory_bytes: u64,
    pub memory_limit_bytes: u64,
    /// The network bytes received and sent, in that order.
    pub net_bytes: [u64; 2],
    /// The block I/O bytes read and written, in that order.
    pub block_bytes: [u64; 2],
    #[serde(rename = "PIDs")]
    pub pids: u64,
}
