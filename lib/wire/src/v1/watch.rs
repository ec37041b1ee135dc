//! The watch: a stream of the cluster's objects as they change.

use super::endpoint::{DockerObject, Endpoint, Lines, Method};
use super::error::Error;
use super::volume::Volume;
use crate::docker::network::Network;
use crate::docker::node::Node;
use crate::docker::secret::Secret;
use crate::docker::service::Service;
use crate::docker::task::Task;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const WATCH: Endpoint<Lines<WatchLine>, WatchQuery> = Endpoint::new(
    Method::Get,
    "/watch",
    "Streams the cluster's objects, and then each one that changes. Any manager can resume the stream.",
);

/// The parameters of [`WATCH`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct WatchQuery {
    /// The kinds of objects, separated by commas, such as `service,task`. The default is all kinds.
    pub kinds: Option<String>,
    /// Only this service and its tasks, by name or id.
    pub service: Option<String>,
    /// Resume after this position of a `synced` line. The other parameters must be the same as
    /// before.
    pub since: Option<u64>,
    /// Without `since`, begin with the next change instead of with all objects.
    #[serde(default)]
    pub changes_only: bool,
}

/// One line of a watch. An object is always sent whole, and replaces the client's copy.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(
    tag = "Type",
    content = "Value",
    rename_all = "snake_case",
    rename_all_fields = "PascalCase"
)]
pub enum WatchLine {
    /// The client must discard all its objects; the existing objects follow. It is sent at the
    /// start of a new watch, and when the position to resume from is too old.
    Reset,
    /// A service with its `ServiceStatus`.
    Service(#[schemars(with = "DockerObject")] Box<Service>),
    Task(#[schemars(with = "DockerObject")] Box<Task>),
    Node(#[schemars(with = "DockerObject")] Box<Node>),
    /// A network as `GET /networks` lists it.
    Network(#[schemars(with = "DockerObject")] Box<Network>),
    Volume(Box<Volume>),
    /// A secret without its data.
    Secret(#[schemars(with = "DockerObject")] Box<Secret>),
    /// A config without its data.
    Config(#[schemars(with = "DockerObject")] Box<Secret>),
    /// The object is gone. The client may never have seen it.
    Removed {
        kind: Kind,
        #[serde(rename = "ID")]
        id: String,
    },
    /// The lines so far add up to the cluster's state at this position. It is sent at least every
    /// 10 seconds.
    Synced {
        position: u64,
    },
    /// The last line of a watch that this manager can't continue. Resume it, on any manager.
    Error(Error),
}

/// A kind of object that can be watched.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    Service,
    Task,
    Node,
    Network,
    Volume,
    Secret,
    Config,
}
