//! The last day of CPU, memory, network and disk usage.
//!
//! Nodes also send these types to each other, so a field that is added needs a default.

use super::endpoint::{Endpoint, Method};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `GET /shoal/v1/usage/history`
pub const USAGE_HISTORY: Endpoint<UsageHistory, UsageQuery> = Endpoint::new(
    Method::Get,
    "/usage/history",
    "Reads up to a day of resource usage history for the cluster, a node, a stack, a service, a \
     task or a container.",
);

/// Selects the usage to report, and the time span. At most one of `stack`, `service`, `task` and
/// `container` may be given. If none is, the response covers whole machines.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct UsageQuery {
    /// Query only this node: a name, an id, or `self`, which also works on a worker and outside of
    /// a cluster.
    pub node: Option<String>,
    pub stack: Option<String>,
    /// A name, or at least 12 characters of an id. A service that was removed is found by its name.
    pub service: Option<String>,
    /// At least 12 characters of an id.
    pub task: Option<String>,
    /// A name, or at least 12 characters of an id. Without `node`, the container is one of this
    /// node.
    pub container: Option<String>,
    /// The length of the time span: 1 to 86,400, and 3,600 by default.
    pub seconds: Option<u32>,
    /// The end of the time span in seconds since 1970, and now by default.
    pub until: Option<u64>,
    /// The most steps into which the span is divided: 1 to 720, and 120 by default.
    pub points: Option<u32>,
}

/// Columns of numbers, with one entry for each of `Times`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct UsageHistory {
    /// The end of each step in seconds since 1970, oldest first.
    pub times: Vec<u64>,
    pub step_seconds: u32,
    /// The sum of everything that the query selects. For the cluster or a node, this is the usage
    /// of the whole machines.
    pub total: UsageSeries,
    /// The breakdown of the total, sorted by name: by node for the cluster, by service and other
    /// container for a node, by service for a stack, and by replica for a service. If there are
    /// more than 32 parts, only the largest are kept, but nodes are never omitted.
    pub parts: Vec<UsageSeries>,
    /// The unreachable nodes, whose data is missing.
    pub silent_nodes: Vec<UsageGap>,
}

/// A time series of usage. Each entry is the step's mean for a rate, and the step's peak for an
/// amount. An entry is `null` if nothing ran or nothing was recorded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct UsageSeries {
    /// The name of a node, a service or a container, or `SERVICE.SLOT`. The total has none.
    pub name: String,
    /// 1,000 is one busy CPU.
    #[serde(rename = "MilliCPUs")]
    pub milli_cpus: Vec<Option<u64>>,
    /// Without the file cache that the kernel can drop.
    pub memory_bytes: Vec<Option<u64>>,
    /// A machine's memory, or the sum of the containers' limits, which is zero if they have none.
    pub memory_limit_bytes: Vec<Option<u64>>,
    pub received_bytes_per_second: Vec<Option<u64>>,
    pub sent_bytes_per_second: Vec<Option<u64>>,
    pub read_bytes_per_second: Vec<Option<u64>>,
    pub written_bytes_per_second: Vec<Option<u64>>,
    /// The space in use on the file system of a machine's data root. It is zero for containers.
    pub disk_bytes: Vec<Option<u64>>,
    /// The used and the free disk space together.
    pub disk_total_bytes: Vec<Option<u64>>,
}

/// A node that did not respond.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct UsageGap {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    pub error: String,
}

impl UsageSeries {
    /// All columns, in the order of the fields.
    pub const fn columns_mut(&mut self) -> [&mut Vec<Option<u64>>; 9] {
        [
            &mut self.milli_cpus,
            &mut self.memory_bytes,
            &mut self.memory_limit_bytes,
            &mut self.received_bytes_per_second,
            &mut self.sent_bytes_per_second,
            &mut self.read_bytes_per_second,
            &mut self.written_bytes_per_second,
            &mut self.disk_bytes,
            &mut self.disk_total_bytes,
        ]
    }
}
