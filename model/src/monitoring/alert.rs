//! Alert receivers, their delivery state, and silences. See `docs/reference/alerts.md`.

use crate::codec::Setting;
use crate::monitoring::condition::{Condition, ConditionKind, Severity};
use crate::primitives::id::{MessageId, ReceiverId, SilenceId};
use crate::primitives::redacted::Redacted;
use crate::{Author, Meta, Timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A server that is notified when conditions start and end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    pub id: ReceiverId,
    pub meta: Meta,
    pub spec: ReceiverSpec,
    #[serde(rename = "ledger")]
    pub outbox: Outbox,
}

/// The user's settings for a receiver.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverSpec {
    pub name: String,
    /// The receiver's URL. Anyone who knows it can post to the user's chat, so lists show only its
    /// scheme, host and port.
    pub url: Redacted<String>,
    /// The key that signs requests to the receiver. Blanked in list responses.
    pub key: Redacted<Vec<u8>>,
    pub form: Form,
    /// The cluster's name in messages. With `None`, titles use "Shoal", and machine-readable fields
    /// use a prefix of the cluster id.
    pub cluster: Option<String>,
    /// Conditions below this severity are not sent.
    pub severity: Severity,
    /// How long a change must last before it is sent. For [`Form::Heartbeat`], the time between two
    /// requests.
    pub period: Duration,
    /// Whether alerts include the [quotes](Condition::quote) (log excerpts) of their conditions,
    /// which may contain passwords.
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
    /// Instead of alerts, the receiver gets a request at a fixed interval for as long as the
    /// cluster has a leader.
    Heartbeat,
}

/// A receiver's delivery state: what it has been told, and the messages queued for it. The serde
/// names stay as listed in the frozen formats.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename = "Ledger")]
pub struct Outbox {
    /// The conditions that the receiver will consider active once all of `queue` has been
    /// delivered.
    #[serde(rename = "told")]
    pub announced: Vec<Condition>,
    /// Oldest first. A message is stored before it is sent, and removed once the receiver has
    /// accepted it.
    pub queue: Vec<Message>,
    /// When the receiver last accepted a message.
    pub delivered_at: Option<Timestamp>,
    /// Set while requests fail.
    pub trouble: Option<Trouble>,
}

/// Why deliveries to a receiver are failing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// When the current series of failures began.
    pub since: Timestamp,
    /// The last failure, for display. It contains neither the URL's path nor any part of the
    /// server's response.
    pub message: String,
}

/// Changes that are sent in one request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    /// The message id. It stays the same across retries and leader changes.
    pub id: MessageId,
    pub at: Timestamp,
    /// Most severe first, with resolved conditions last. Empty in a test message.
    pub alerts: Vec<Alert>,
}

/// One change of one condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    pub condition: Condition,
    pub transition: Transition,
}

/// The kind of change that a condition has gone through.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Transition {
    Began,
    /// The condition's severity has risen above the severity last sent to the receiver.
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
    /// The kind of condition to silence. `None` matches every kind.
    pub kind: Option<ConditionKind>,
    /// The name of the condition's subject, or of the subject's stack. A trailing `*` matches any
    /// suffix. `None` matches every subject.
    pub subject: Option<String>,
    pub comment: String,
}

impl SilenceSpec {
    /// Whether the condition matches the silence's kind and subject.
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
