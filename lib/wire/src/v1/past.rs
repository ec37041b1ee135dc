//! The last day: the use of nodes and containers, and events. Each node keeps its own, and a manager asks them all.

use super::endpoint::{Endpoint, Method};
use crate::define::objects;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const USAGE_HISTORY: Endpoint<UsageHistory, HistoryQuery> = Endpoint::new(
    Method::Get,
    "/usage/history",
    "Reads the past use of the nodes, or of the containers that the query selects.",
);

pub const PAST_EVENTS: Endpoint<PastEvents, EventsQuery> = Endpoint::new(
    Method::Get,
    "/events",
    "Reads the newest stored events of all nodes, or of this engine if it is no manager.",
);

/// The parameters of [`USAGE_HISTORY`]. Without `service`, `task` or `container`, the series are those of nodes.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HistoryQuery {
    /// Only this node, by name or id.
    pub node: Option<String>,
    /// The tasks of the service with this name, those that have ended too.
    pub service: Option<String>,
    /// The task with this id.
    pub task: Option<String>,
    /// The container with this name or full id.
    pub container: Option<String>,
    /// How far to look back. The default is an hour, and the most is a day.
    pub seconds: Option<u64>,
}

/// The parameters of [`PAST_EVENTS`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EventsQuery {
    /// How far to look back. The default is a day.
    pub seconds: Option<u64>,
    /// Only the newest so many. The default is 500, and the most is 10,000.
    pub limit: Option<usize>,
    /// Only events of this type, such as `service`.
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// Only events with this text in their action or in the value of an attribute, in any case.
    pub search: Option<String>,
}

objects! {
    /// The answer of [`USAGE_HISTORY`].
    pub struct UsageHistory {
        /// The time between two points. All series have their points at multiples of it, so they can be added up.
        step_seconds: u64,
        series: Vec<Series>,
        missing: Vec<MissingNode>,
    }

    /// The past use of one node, task or container.
    pub struct Series {
        /// The node's name.
        node: String,
        /// The name of the node, of the task (`web.3`) or of the container.
        name: String,
        /// The id of the task or container. Empty for a node.
        #[serde(rename = "ID")]
        id: String,
        /// The node's memory, or the container's limit.
        memory_limit_bytes: u64,
        /// The node's CPUs. Zero for a container.
        #[serde(rename = "CPUs")]
        cpus: u64,
        /// The size of the file system of the node's data root. Zero for a container.
        disk_total_bytes: u64,
        /// Oldest first. There is none for a time in which it did not run.
        points: Vec<Point>,
    }

    /// The use during one step.
    #[derive(Copy)]
    pub struct Point {
        /// Seconds since 1970.
        time: u64,
        /// Thousandths of one CPU.
        #[serde(rename = "MilliCPUs")]
        milli_cpus: u64,
        /// The highest reading.
        memory_bytes: u64,
        /// Bytes a second, received and sent.
        net_rate: [u64; 2],
        /// Bytes a second, read and written.
        block_rate: [u64; 2],
        /// The used part of the file system of the node's data root. Zero for a container.
        disk_bytes: u64,
    }

    /// A node whose part of an answer is missing.
    pub struct MissingNode {
        name: String,
        error: String,
    }

    /// The answer of [`PAST_EVENTS`].
    pub struct PastEvents {
        /// Oldest first.
        events: Vec<PastEvent>,
        missing: Vec<MissingNode>,
    }

    /// An event, with the words of Docker's `GET /events`.
    pub struct PastEvent {
        time: String,
        #[serde(rename = "Type")]
        kind: String,
        action: String,
        /// The id of the object.
        #[serde(rename = "ID")]
        id: String,
        /// The name of the node where it happened. Empty for a change of the cluster's objects.
        node: String,
        /// Among them are `name`, and `author` if a user has caused it.
        attributes: BTreeMap<String, String>,
    }
}
