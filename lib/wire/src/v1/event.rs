//! The events of the whole cluster, from the files that its nodes keep.

use super::endpoint::{Endpoint, Lines, Method};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub const EVENTS: Endpoint<Lines<EventLine>, EventsQuery> = Endpoint::new(
    Method::Get,
    "/events",
    "Lists past events, oldest first, and can follow new ones. A manager queries all nodes. Any \
     other daemon returns only its own events.",
);

/// The largest [`EventsQuery::tail`].
pub const TAIL_EVENTS_MAX: usize = 2_000;

/// The parameters of [`EVENTS`]. A time is in RFC 3339, in seconds since 1970, or a span before now
/// such as `24h`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct EventsQuery {
    /// Leave out events before this time.
    pub since: Option<String>,
    /// Leave out events after this time. It also ends `follow`.
    pub until: Option<String>,
    /// Return only this many of the newest past events, at most 2000. The default is all.
    pub tail: Option<usize>,
    /// Continue to stream new events.
    #[serde(default)]
    pub follow: bool,
    /// Only events of the service with this name, and of its tasks and containers. It need not
    /// exist any more.
    pub service: Option<String>,
    /// Only events of the stack with this name, and of its services, tasks and containers.
    pub stack: Option<String>,
    /// Only events that have happened on or to this node, by name or id.
    pub node: Option<String>,
    /// The filters of Docker's `GET /events`, such as `{"type":["service","task"]}`.
    pub filters: Option<String>,
    /// Only changes and problems. Routine events of containers, images, tasks and scheduled runs
    /// are omitted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub important: bool,
}

/// One line of [`EVENTS`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "Type", content = "Value", rename_all = "snake_case")]
pub enum EventLine {
    Event(Box<Event>),
    /// The events of this node are missing. With `follow` it is retried.
    Silent(SilentNode),
    /// All past events have been sent. Without `follow` this is the last line.
    Synced,
}

/// An event. It never contains environment variables, a program's arguments or a secret's data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Event {
    /// The time by the node's clock, or by the leader's clock if the scope is `swarm`.
    pub time: String,
    /// The kind of object: `container`, `image`, `volume`, `network`, `builder`, `daemon`,
    /// `service`, `task`, `stack`, `condition`, `node`, `secret` or `config`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// Docker's word, such as `start`, `die`, `update` or `exec_start: sh`. A task has `assigned`,
    /// `crashed`, `stopping` and its states; a condition has `begin` and `end`.
    pub action: String,
    /// The object's id.
    #[serde(rename = "ID")]
    pub id: String,
    /// As in Docker: `name`, `image`, `exitCode`, a container's labels, `replicas.old`,
    /// `replicas.new` and so on.
    pub attributes: BTreeMap<String, String>,
    /// `local` for an event of one node's engine, and `swarm` for one of the cluster's objects.
    pub scope: String,
    /// The user who has asked for it: the name of a login, or `USER@NODE`. Absent if Shoal or a
    /// program has caused it.
    pub author: Option<String>,
    /// The node on which the event happened, or that the event is about. Absent outside of a
    /// cluster.
    #[serde(rename = "NodeID")]
    pub node_id: Option<String>,
    /// That node's name.
    pub node: Option<String>,
    /// What has happened, in whole sentences for people. The wording may change, so programs read
    /// the other fields.
    #[serde(default)]
    pub text: String,
    #[serde(default)]
    pub tone: Tone,
}

/// Whether an event is good or bad news.
#[derive(
    Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Tone {
    #[default]
    Neutral,
    Good,
    Warning,
    Bad,
}

/// An unreachable node, whose part of a response is missing or truncated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SilentNode {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    /// The node's name.
    pub node: String,
    pub error: String,
}
