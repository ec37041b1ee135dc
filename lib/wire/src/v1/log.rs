//! The merged logs of a stack, a service or a task, with those of containers that were removed in
//! the last week.

use super::endpoint::{Endpoint, Lines, Method};
use super::event::SilentNode;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const SERVICE_LOGS: Endpoint<Lines<LogsLine>, LogsQuery> = Endpoint::new(
    Method::Get,
    "/services/{name}/logs",
    "Reads, searches and follows the logs of a service's tasks, including tasks that have ended.",
);
pub const STACK_LOGS: Endpoint<Lines<LogsLine>, LogsQuery> = Endpoint::new(
    Method::Get,
    "/stacks/{name}/logs",
    "Reads, searches and follows the logs of all services that a stack has now.",
);
pub const TASK_LOGS: Endpoint<Lines<LogsLine>, LogsQuery> = Endpoint::new(
    Method::Get,
    "/tasks/{name}/logs",
    "Reads, searches and follows the log of one task.",
);

/// Selects log lines. A time is in RFC 3339, in seconds since 1970, or a span before now such as
/// `24h`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LogsQuery {
    /// Leave out lines before this time.
    pub since: Option<String>,
    /// Leave out lines after this time. Not with `follow`.
    pub until: Option<String>,
    /// Return only this many of the last lines of each container. A slot's removed containers count
    /// as one. With `grep` or `until`, only matching lines are counted. The default is all.
    pub tail: Option<u64>,
    /// Continue to stream new lines, also from new tasks. Lines then arrive as the nodes send them.
    /// Without it, they are ordered by time.
    #[serde(default)]
    pub follow: bool,
    /// Only lines that match this regular expression of at most 1024 bytes. `(?i)` at its start
    /// ignores case.
    pub grep: Option<String>,
    /// Only the lines of the task whose id is, or begins with, this text. The task may be gone.
    pub task: Option<String>,
}

/// One line of the answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "Type", content = "Value", rename_all = "snake_case")]
pub enum LogsLine {
    Line(LogLine),
    /// Lines of this node are missing. With `follow` it is retried.
    Silent(SilentNode),
}

/// A line that a task has written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct LogLine {
    /// By the node's clock, always with nine decimals and in UTC, so that the texts sort by time.
    pub time: String,
    /// The service's name.
    pub service: String,
    #[serde(rename = "TaskID")]
    pub task_id: String,
    /// 0 in a global service.
    pub slot: u64,
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The node's name.
    pub node: String,
    pub stream: LogStream,
    /// The line as the program wrote it, with its line feed and any control characters.
    pub text: String,
    /// The labels and variables that the log options ask for.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub attributes: BTreeMap<String, String>,
}

/// The output stream to which a program wrote a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LogStream {
    Stdout,
    Stderr,
}
