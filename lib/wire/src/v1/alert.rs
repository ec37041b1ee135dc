//! Alert receivers and silences. See docs/reference/alerts.md.

use super::endpoint::{Endpoint, Method};
use super::status::Severity;
use crate::define::with_schema::{objects, words};

pub const RECEIVERS: Endpoint<Vec<Receiver>> =
    Endpoint::new(Method::Get, "/receivers", "Lists the alert receivers, by name.");

pub const ADD_RECEIVER: Endpoint<AddedReceiver, (), NewReceiver> = Endpoint::new(
    Method::Post,
    "/receivers",
    "Adds an alert receiver. Only this response contains its signing key, and no response \
     contains its URL.",
)
.status(201);

pub const REMOVE_RECEIVER: Endpoint = Endpoint::new(
    Method::Delete,
    "/receivers/{name}",
    "Removes a receiver and its queued messages.",
);

pub const TEST_RECEIVER: Endpoint = Endpoint::new(
    Method::Post,
    "/receivers/{name}/test",
    "Makes the leader send a test message, and fails unless the receiver accepts it.",
);

pub const SILENCES: Endpoint<Vec<Silence>> =
    Endpoint::new(Method::Get, "/silences", "Lists the active silences, by end time.");

pub const ADD_SILENCE: Endpoint<AddedSilence, (), NewSilence> = Endpoint::new(
    Method::Post,
    "/silences",
    "Mutes the alerts for some conditions for a period of time.",
)
.status(201);

pub const REMOVE_SILENCE: Endpoint =
    Endpoint::new(Method::Delete, "/silences/{id}", "Ends the silence with this id or id prefix.");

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
        /// The receiver's URL. If it contains a user and a password, they are sent as basic
        /// authentication.
        #[serde(rename = "URL")]
        url: String,
        /// The default is the name of its type.
        name: Option<String>,
        /// The default follows from the URL, and is otherwise `webhook`.
        r#type: Option<ReceiverType>,
        /// The name of this cluster in messages. The default is Shoal in titles, and a prefix of
        /// its id in machine-readable fields.
        cluster: Option<String>,
        /// The minimum severity of the conditions that are sent. The default is `warning`.
        severity: Option<Severity>,
        /// How long a change must last before it is sent. The default is 30.
        wait_seconds: Option<u64>,
        /// The time between two heartbeats. The default is 60.
        interval_seconds: Option<u64>,
    }
    omitempty {
        /// Include log excerpts in alerts. They may contain passwords.
        quotes: bool,
    }

    /// A receiver that was added.
    pub struct AddedReceiver {
        name: String,
        r#type: ReceiverType,
        /// The key that signs its requests, in the form of Standard Webhooks: `whsec_` and Base64.
        key: String,
    }

    /// An alert receiver.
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
        /// Whether its alerts include log excerpts.
        quotes: bool,
        /// The messages that are not delivered yet.
        queued: u64,
        /// When it last accepted a message. Heartbeats and tests don't count.
        delivered_at: Option<String>,
        /// The time since which requests to the receiver have been failing.
        failing_since: Option<String>,
        /// Why the last request failed.
        problem: Option<String>,
    }

    /// A silence to add.
    pub struct NewSilence {
        /// A kind of condition, such as `node_down`. Null matches all.
        kind: Option<String>,
        /// The name of a subject or of its stack, in which a `*` at the end matches any text. Null
        /// matches all.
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

    /// Mutes the alerts for some conditions.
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
