//! Receivers of alerts, what each has been told, and silences. See `docs/reference/alerts.md`.

use crate::codec::Setting;
use crate::monitoring::condition::{Condition, ConditionKind, Severity};
use crate::primitives::id::{MessageId, ReceiverId, SilenceId};
use crate::primitives::redacted::Redacted;
use crate::{Author, Meta, Timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A server that is told when conditions begin and end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    pub id: ReceiverId,
    pub meta: Meta,
    pub spec: ReceiverSpec,
    #[serde(rename = "ledger")]
    pub outbox: Outbox,
}

/// What the user says about a receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverSpec {
    pub name: String,
    /// The receiver's URL. Whoever knows it can write to the user's chat, so lists have only its
    /// scheme, host and port.
    pub url: Redacted<String>,
    /// Signs the requests. Empty in lists.
    pub key: Redacted<Vec<u8>>,
    pub form: Form,
    /// What messages call this cluster. `None`: "Shoal" in titles, and the beginning of its id in
    /// fields for programs.
    pub cluster: Option<String>,
    /// Conditions below this severity are not sent.
    pub severity: Severity,
    /// How long a change must last before it is sent. For [`Form::Heartbeat`], the time between two
    /// requests.
    pub period: Duration,
    /// Whether alerts have the [quotes](Condition::quote) of their conditions, which may hold
    /// passwords.
    #[serde(default, with = "Setting::<9, 121>")]
    pub gets_quotes: bool,
}

/// The kind of request that a receiver expects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Form {
    Webhook,
    Slack,
    Discord,
    Ntfy,
    Alertmanager,
    /// No alerts, but a request at a fixed interval for as long as the cluster has a leader.
    Heartbeat,
}

/// What a receiver knows, and the messages on their way there. For serde it keeps the names that
/// the frozen formats list.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename = "Ledger")]
pub struct Outbox {
    /// The conditions that the receiver believes to be active once it has taken all of `queue`.
    #[serde(rename = "told")]
    pub announced: Vec<Condition>,
    /// Oldest first. A message is stored before it is sent, and removed once the receiver has taken
    /// it.
    pub queue: Vec<Message>,
    /// When the receiver last took a message.
    pub delivered_at: Option<Timestamp>,
    /// Set while requests fail.
    pub trouble: Option<Trouble>,
}

/// Why a receiver does not take its requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// When the current series of failures began.
    pub since: Timestamp,
    /// The last failure, for people. It holds neither the URL's path nor anything that the server
    /// has said.
    pub message: String,
}

/// Changes that are sent in one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The same in every attempt, by any leader.
    pub id: MessageId,
    pub at: Timestamp,
    /// The gravest first, and ends last. Empty in a test.
    pub alerts: Vec<Alert>,
}

/// One change of one condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    pub condition: Condition,
    pub transition: Transition,
}

/// What has happened to a condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transition {
    Began,
    /// Its severity has risen above the one that the receiver knows.
    Worsened {
        from: Severity,
    },
    Ended {
        at: Timestamp,
    },
}

/// Keeps some conditions from being sent for a while.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Silence {
    pub id: SilenceId,
    pub meta: Meta,
    pub spec: SilenceSpec,
    pub until: Timestamp,
    pub author: Option<Author>,
}

/// Which conditions a silence covers, and why.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SilenceSpec {
    /// `None`: every kind.
    pub kind: Option<ConditionKind>,
    /// The name of the subject or of its stack. A `*` at the end stands for any text. `None`: every
    /// subject.
    pub subject: Option<String>,
    pub comment: String,
}

impl SilenceSpec {
    /// Whether the condition has the kind and the subject.
    pub fn covers(&self, condition: &Condition) -> bool {
        let mut names = std::iter::once(&condition.name).chain(&condition.stack);
        let is_named = |pattern: &String| match pattern.strip_suffix('*') {
            Some(start) => names.any(|name| name.starts_with(start)),
            None => names.any(|name| name == pattern),
        };
        self.kind.is_none_or(|kind| kind == condition.kind)
            && self.subject.as_ref().is_none_or(is_named)
    }
}
