//! Docker-style events. Each engine reports events for its local objects, and a manager reports
//! events for cluster objects.

use crate::Timestamp;
use crate::image::reference::split_tag;
use crate::primitives::quote::Quote;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The attribute with the service's name in a container's or a task's event.
pub const SERVICE_NAME_LABEL: &str = "com.docker.swarm.service.name";
/// The attribute with the service's id in a container's or a task's event.
pub const SERVICE_ID_LABEL: &str = "com.docker.swarm.service.id";
/// The attribute with the node's id in a task's or a volume's event.
pub const NODE_ID_LABEL: &str = "com.docker.swarm.node.id";

/// Kind of object that an event is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EventType {
    Container,
    Image,
    Volume,
    Network,
    Daemon,
    Builder,
    Service,
    Node,
    Secret,
    Config,
    /// Docker has no events of tasks, stacks or conditions, so such events are only in the history.
    Task,
    Stack,
    Condition,
}

impl EventType {
    /// The name of this value in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Container => "container",
            Self::Image => "image",
            Self::Volume => "volume",
            Self::Network => "network",
            Self::Daemon => "daemon",
            Self::Builder => "builder",
            Self::Service => "service",
            Self::Node => "node",
            Self::Secret => "secret",
            Self::Config => "config",
            Self::Task => "task",
            Self::Stack => "stack",
            Self::Condition => "condition",
        }
    }
}

/// Whether an event is about an object of one engine, or of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Scope {
    Local,
    Swarm,
}

impl Scope {
    /// The name of this value in Docker's API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Swarm => "swarm",
        }
    }
}

/// One event. The history keeps it as JSON, so a field that is added needs a default.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Kind of object.
    pub kind: EventType,
    /// `create`, `start`, `die`, `health_status: healthy`…
    pub action: String,
    /// The command line of an exec. Docker's API has it [in the action](Self::full_action).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<Quote>,
    /// Id or name of the object.
    pub actor_id: String,
    /// Name, image, labels, exit code…
    pub attributes: BTreeMap<String, String>,
    pub time: Timestamp,
    pub scope: Scope,
    /// The user who caused the event: a login name, or `USER@NODE`. `None` if Shoal or a program
    /// caused it.
    pub author: Option<Arc<str>>,
}

impl Event {
    /// An event without attributes.
    pub fn new(
        kind: EventType,
        action: impl Into<String>,
        actor_id: impl Into<String>,
        time: Timestamp,
    ) -> Self {
        Self {
            kind,
            action: action.into(),
            command: None,
            actor_id: actor_id.into(),
            attributes: BTreeMap::new(),
            time,
            scope: Scope::Local,
            author: None,
        }
    }

    /// The total size of the event's strings, in bytes.
    pub fn text_bytes(&self) -> usize {
        let attributes = self.attributes.iter().map(|(key, value)| key.len() + value.len());
        let command = self.command.as_ref().map_or(0, |command| command.reveal().len());
        self.action.len() + command + attributes.sum::<usize>()
    }

    /// The action as Docker writes it, such as `exec_start: sh -c date`. It may hold a password.
    pub fn full_action(&self) -> String {
        match &self.command {
            Some(command) => format!("{}: {}", self.action, command.reveal()),
            None => self.action.clone(),
        }
    }

    /// Adds the command line of an exec.
    #[must_use]
    pub fn running(self, command: impl Into<String>) -> Self {
        Self { command: Some(Quote::new(command)), ..self }
    }

    /// Adds an attribute.
    #[must_use]
    pub fn with(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.attributes.insert(key.into(), value.into());
        self
    }

    /// Sets the user who caused the event.
    #[must_use]
    pub fn by(self, author: Option<Arc<str>>) -> Self {
        Self { author, ..self }
    }

    /// Whether the event passes Docker's filters: for every key, at least one value must match.
    pub fn matches(&self, filters: &BTreeMap<String, Vec<String>>) -> bool {
        filters.iter().all(|(key, values)| values.is_empty() || self.matches_one(key, values))
    }

    fn matches_one(&self, key: &str, values: &[String]) -> bool {
        let name = self.attributes.get("name").map_or("", String::as_str);
        // As in Docker, the beginning of an id or a name is enough.
        let is_named = |value: &String| self.actor_id.starts_with(value) || name.starts_with(value);
        match key {
            "type" => values.iter().any(|value| value == self.kind.as_str()),
            "event" => {
                let action = self.full_action();
                let head = action.split_once(':').map(|(head, _)| head);
                values.iter().any(|value| action == *value || head == Some(value))
            }
            "container" | "volume" | "network" | "daemon" | "service" | "node" | "secret"
            | "config" => self.kind.as_str() == key && values.iter().any(is_named),
            "image" => {
                let key = if self.kind == EventType::Image { "name" } else { "image" };
                let mut images = self.attributes.get(key).into_iter().chain([&self.actor_id]);
                images.any(|image| {
                    values.iter().any(|value| value == image || value == split_tag(image).0)
                })
            }
            "label" => values.iter().all(|value| match value.split_once('=') {
                Some((name, wanted)) => self.attributes.get(name).is_some_and(|v| v == wanted),
                None => self.attributes.contains_key(value),
            }),
            "scope" => values.iter().any(|value| value == self.scope.as_str()),
            _ => false,
        }
    }
}

/// Filter keys that [`Event::matches`] understands.
pub const EVENT_FILTER_KEYS: [&str; 14] = [
    "type",
    "event",
    "container",
    "image",
    "volume",
    "network",
    "label",
    "daemon",
    "scope",
    "service",
    "node",
    "secret",
    "config",
    "plugin",
];
