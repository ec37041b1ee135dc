//! The receivers of alerts, and silences. See docs/reference/alerts.md.

use super::endpoint::{Endpoint, Method};
use super::status::Severity;
use crate::define::with_schema::{objects, words};

pub const RECEIVERS: Endpoint<Vec<Receiver>> =
    Endpoint::new(Method::Get, "/receivers", "Lists the receivers of alerts, by name.");

pub const ADD_RECEIVER: Endpoint<AddedReceiver, (), NewReceiver> = Endpoint::new(
    Method::Post,
    "/receivers",
    "Adds a receiver of alerts. No other answer has its signing key, and none has its URL.",
)
.status(201);

pub const REMOVE_RECEIVER: Endpoint = Endpoint::new(
    Method::Delete,
    "/receivers/{name}",
    "Removes a receiver, with the messages that wait for it.",
);

pub const TEST_RECEIVER: Endpoint = Endpoint::new(
    Method::Post,
    "/receivers/{name}/test",
    "Makes the leader send a test message, and fails unless the receiver takes it.",
);

pub const SILENCES: Endpoint<Vec<Silence>> =
    Endpoint::new(Method::Get, "/silences", "Lists the silences that last, by their end.");

pub const ADD_SILENCE: Endpoint<AddedSilence, (), NewSilence> =
    Endpoint::new(Method::Post, "/silences", "Keeps some conditions from being sent for a while.")
        .status(201);

pub const REMOVE_SILENCE: Endpoint = Endpoint::new(
    Method::Delete,
    "/silences/{id}",
    "Ends the silence with this id, or with this beginning of an id.",
);

words! {
    /// The kind of request that a receiver expects. A `heartbeat` gets no alerts, but a request at
    /// a fixed interval.
    pub enum ReceiverType {
        Webhook = "webhook",
        Slack = "slack",
        Discord = "discord",
        Ntfy = "ntfy",
        Alertmanager = "alertmanager",
        Heartbeat = "heartbeat",
    }
}

objects! {
    /// A receiver to add.
    pub struct NewReceiver {
        /// A user and a password in it are sent as basic authentication.
        #[serde(rename = "URL")]
        url: String,
        /// The default is the word of its type.
        name: Option<String>,
        /// The default follows from the URL, and is otherwise `webhook`.
        r#type: Option<ReceiverType>,
        /// What messages call this cluster. The default is Shoal in titles, and the beginning of
        /// its id in fields for programs.
        cluster: Option<String>,
        /// Conditions below it are not sent. The default is `warning`.
        severity: Option<Severity>,
        /// How long a change must last before it is sent. The default is 30.
        wait_seconds: Option<u64>,
        /// The time between two heartbeats. The default is 60.
        interval_seconds: Option<u64>,
    }
    omitempty {
        /// Alerts also have what tasks and other programs have said, which may hold passwords.
        quotes: bool,
    }

    /// A receiver that was added.
    pub struct AddedReceiver {
        name: String,
        r#type: ReceiverType,
        /// The key that signs its requests, in the form of Standard Webhooks: `whsec_` and Base64.
        key: String,
    }

    /// A receiver of alerts.
    pub struct Receiver {
        name: String,
        r#type: ReceiverType,
        /// The scheme, host and port of its URL.
        server: String,
        cluster: Option<String>,
        /// Null for a heartbeat, as is `WaitSeconds`.
        severity: Option<Severity>,
        wait_seconds: Option<u64>,
        /// Null unless it is a heartbeat.
        interval_seconds: Option<u64>,
        /// Whether its alerts have what tasks and other programs have said.
        quotes: bool,
        /// The messages that it has not taken yet.
        queued: u64,
        /// When it last took a message. Heartbeats and tests don't count.
        delivered_at: Option<String>,
        /// Since when its requests fail.
        failing_since: Option<String>,
        /// Why the last request failed.
        problem: Option<String>,
    }

    /// A silence to add.
    pub struct NewSilence {
        /// A kind of condition, such as `node_down`. Null stands for all.
        kind: Option<String>,
        /// The name of a subject or of its stack, in which a `*` at the end stands for any text.
        /// Null stands for all.
        subject: Option<String>,
        /// How long it lasts: at least a second, and at most 366 days.
        seconds: u64,
        comment: String,
    }

    /// A silence that was added.
    pub struct AddedSilence {
        #[serde(rename = "ID")]
        id: String,
    }

    /// Keeps the beginning of some conditions from being sent.
    pub struct Silence {
        #[serde(rename = "ID")]
        id: String,
        kind: Option<String>,
        subject: Option<String>,
        until: String,
        comment: String,
        /// The name of a login, or `USER@NODE`.
        author: Option<String>,
    }
}
