//! Alerts: who is told when a condition begins and ends.

use super::endpoint::{Endpoint, Method};
use super::status::{Condition, Severity};
use crate::define::{objects, words};

pub const ALERTS: Endpoint<Alerts> =
    Endpoint::new(Method::Get, "/alerts", "Lists the receivers of alerts, and the silences.");

pub const ADD_RECEIVER: Endpoint<AddedReceiver, (), NewReceiver> =
    Endpoint::new(Method::Post, "/alerts/receivers", "Adds a receiver of alerts, or a heartbeat.");

pub const REMOVE_RECEIVER: Endpoint =
    Endpoint::new(Method::Delete, "/alerts/receivers/{name}", "Removes a receiver.");

pub const TEST_RECEIVER: Endpoint = Endpoint::new(
    Method::Post,
    "/alerts/receivers/{name}/test",
    "Has the leader send a test message, and fails if the receiver does not accept it.",
);

pub const SILENCE: Endpoint<(), (), NewSilence> = Endpoint::new(
    Method::Post,
    "/alerts/silences",
    "Keeps matching conditions from being sent for a time. Zero seconds end the silence.",
);

words! {
    /// The form of a receiver's messages. A `heartbeat` gets no conditions, only a sign of life.
    pub enum Format {
        Webhook = "webhook",
        Slack = "slack",
        Discord = "discord",
        Ntfy = "ntfy",
        Alertmanager = "alertmanager",
        Heartbeat = "heartbeat",
    }
}

objects! {
    /// The settings of alerts.
    pub struct Alerts {
        receivers: Vec<Receiver>,
        silences: Vec<Silence>,
    }

    /// A receiver of alerts.
    pub struct Receiver {
        name: String,
        /// The URL's scheme and host. The rest is often a secret, and is never shown.
        origin: String,
        format: Format,
        /// The lowest severity that is sent.
        severity: Severity,
        wait_seconds: u64,
        /// The conditions whose beginning it was told, and not yet their end.
        firing: u64,
        /// Why the last attempt failed, if it did.
        error: Option<String>,
    }

    /// The body of [`ADD_RECEIVER`].
    pub struct NewReceiver {
        /// The default is the name of the format.
        name: Option<String>,
        #[serde(rename = "URL")]
        url: String,
        /// The default follows from the URL's host.
        format: Option<Format>,
        severity: Severity,
        /// How long a condition must last, or be over, before that is sent; the default is 30. For a heartbeat, its
        /// period; the default is 60.
        wait_seconds: Option<u64>,
    }

    /// The answer of [`ADD_RECEIVER`].
    pub struct AddedReceiver {
        name: String,
        format: Format,
        /// The key of the signatures, in the form of Standard Webhooks. It is shown only here.
        signing_key: String,
    }

    /// The body of [`SILENCE`].
    pub struct NewSilence {
        /// A kind of condition, an object's name, `KIND/NAME`, or `all`.
        matches: String,
        seconds: u64,
    }

    /// A silence that is in force.
    pub struct Silence {
        matches: String,
        until: String,
    }

    /// The body that a receiver of the format `webhook` gets.
    pub struct Notification {
        /// The same in every attempt to deliver this message, also by another leader.
        #[serde(rename = "ID")]
        id: String,
        #[serde(rename = "ClusterID")]
        cluster_id: String,
        /// Whether `shoal alert test` has sent it.
        test: bool,
        begun: Vec<Condition>,
        ended: Vec<Condition>,
    }
}
