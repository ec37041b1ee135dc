//! The audit log: who has done what. See docs/reference/audit.md.

use super::endpoint::{Endpoint, Lines, Method};
use super::event::SilentNode;
use crate::define::with_schema::{objects, words};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub const AUDIT: Endpoint<Lines<AuditLine>, AuditQuery> = Endpoint::new(
    Method::Get,
    "/audit",
    "Lists the audit records of all managers, oldest first, and can follow new ones. It needs no quorum.",
);

pub const AUDIT_STATUS: Endpoint<AuditStatus> = Endpoint::new(
    Method::Get,
    "/audit/status",
    "Shows whether audit logging is on, what each manager stores, and how far it has delivered \
     its records.",
);

pub const START_AUDIT: Endpoint = Endpoint::new(
    Method::Post,
    "/audit/start",
    "Turns audit logging on, even if the cluster has no users.",
);

pub const STOP_AUDIT: Endpoint = Endpoint::new(
    Method::Post,
    "/audit/stop",
    "Turns audit logging off, except for changes to the audit log and to who may log in.",
);

pub const ADD_AUDIT_RECEIVER: Endpoint<AddedAuditReceiver, (), NewAuditReceiver> = Endpoint::new(
    Method::Post,
    "/audit/receivers",
    "Makes every manager send its audit records to a server. Only this response contains the \
     signing key.",
)
.status(201);

pub const REMOVE_AUDIT_RECEIVER: Endpoint = Endpoint::new(
    Method::Delete,
    "/audit/receivers/{name}",
    "Stops sending audit records to a server.",
);

/// The largest [`AuditQuery::tail`].
pub const TAIL_RECORDS_MAX: usize = 10_000;

/// The parameters of [`AUDIT`]. A time is in RFC 3339, in seconds since 1970, or a span before now
/// such as `24h`.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct AuditQuery {
    /// Leave out records before this time.
    pub since: Option<String>,
    /// Leave out records after this time. It also ends `follow`.
    pub until: Option<String>,
    /// Return only this many of the newest past records, at most 10000. The default is all.
    pub tail: Option<usize>,
    /// Continue to stream new records.
    #[serde(default)]
    pub follow: bool,
    /// Only records of the user or token with this name, or with this subject at a provider.
    pub user: Option<String>,
    /// Only records about this stack and its objects.
    pub stack: Option<String>,
    /// Only records about the object with this name. A service's name also matches its tasks.
    pub object: Option<String>,
    /// Only records whose action contains this text.
    pub action: Option<String>,
    pub kind: Option<AuditKind>,
    pub outcome: Option<AuditOutcome>,
}

/// One line of [`AUDIT`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "Type", content = "Value", rename_all = "snake_case")]
pub enum AuditLine {
    Record(Box<AuditRecord>),
    /// The records of this manager are missing. With `follow` it is retried.
    Silent(SilentNode),
    /// All past records have been sent. Without `follow` this is the last line.
    Synced,
}

// Only append variants to these enums: managers store the words on disk, and send each other the
// variants' indexes.
words! {
    /// What sort of action a record is about. A `read` is recorded only if it is refused, and `log`
    /// is about the audit log itself.
    pub enum AuditKind {
        Write = "write",
        Read = "read",
        Login = "login",
        Terminal = "terminal",
        Copy = "copy",
        Tunnel = "tunnel",
        Secret = "secret",
        Log = "log",
    }

    /// The outcome of an action. After `begun`, a second record has the final outcome. With
    /// `unknown`, the action may have taken effect.
    pub enum AuditOutcome {
        Unknown = "unknown",
        Begun = "begun",
        Ok = "ok",
        Failed = "failed",
        Refused = "refused",
    }

    /// How a request reached its manager: through a unix socket, also over ssh; the access port; or
    /// a TCP listener of the daemon's own `--host`.
    pub enum AuditVia {
        Socket = "socket",
        Port = "port",
        Tcp = "tcp",
    }

    /// A journal of a manager. Each has its own limit on disk space.
    pub enum AuditJournal {
        Actions = "actions",
        Excess = "excess",
        Refusals = "refusals",
        Strangers = "strangers",
    }
}

objects! {
    /// A record of an action that somebody performed or attempted. It never contains a request
    /// body, a command, an error message or a token.
    pub struct AuditRecord {
        /// Unique in the cluster, and the same each time that the record is sent.
        #[serde(rename = "ID")]
        id: String,
        /// The time of the action, by the manager's clock.
        time: String,
        /// The name of the manager that received the request.
        manager: String,
        kind: AuditKind,
        /// In plain words, such as `update service`.
        action: String,
        outcome: AuditOutcome,
    }
    omitempty {
        /// The user or token; on a socket, the unix user. Absent for an unauthenticated client.
        user: Option<String>,
        /// The user's subject at the login provider.
        subject: Option<String>,
        /// The id of the certificate, token or session.
        credential: Option<String>,
        /// The user's role in the object's stack, or else the highest one.
        role: Option<String>,
        via: Option<AuditVia>,
        /// The client's IP address.
        address: Option<String>,
        /// The object's name. If it was not found, the name that the request gave.
        object: Option<String>,
        stack: Option<String>,
        /// Why the outcome is not `ok`: the code of the error, or a few fixed words.
        reason: Option<String>,
        /// Set only in a summary record: the number of records that it represents. A summary has
        /// only the fields that are equal in all of them.
        count: Option<u64>,
        /// The id of the record with the outcome `begun` for the same action.
        #[serde(rename = "BegunID")]
        begun_id: Option<String>,
    }

    /// The state of the audit log.
    pub struct AuditStatus {
        recording: bool,
        /// Whether an admin has explicitly set `Recording`.
        chosen: bool,
        receivers: Vec<AuditReceiver>,
        /// The managers, and the former managers that still have records.
        managers: Vec<AuditManager>,
        silent: Vec<SilentNode>,
    }

    /// A server that gets the audit records.
    pub struct AuditReceiver {
        name: String,
        /// The receiver's address. For a URL, only the scheme, the host and the port are shown.
        server: String,
    }

    /// The audit log on one manager.
    pub struct AuditManager {
        name: String,
        journals: Vec<AuditJournalUsage>,
        /// The number of records that could not be written to disk since its daemon started.
        lost: u64,
        /// Why the last write has failed.
        problem: Option<String>,
        deliveries: Vec<AuditDelivery>,
    }

    /// How full a journal is.
    pub struct AuditJournalUsage {
        journal: AuditJournal,
        bytes: u64,
        bytes_max: u64,
        /// The time of its oldest record.
        oldest: Option<String>,
    }

    /// The delivery progress from one manager to one receiver.
    pub struct AuditDelivery {
        receiver: String,
        /// The receiver has all records up to this time.
        sent_until: Option<String>,
        /// Whether newer records are waiting to be delivered.
        behind: bool,
        failing_since: Option<String>,
        /// Why the last attempt has failed.
        problem: Option<String>,
    }

    /// A receiver of audit records to add.
    pub struct NewAuditReceiver {
        /// `https://` or `http://` for HTTP. For syslog, `tcp+tls://`, `tcp://`, `udp://` or
        /// `unix://`.
        #[serde(rename = "URL")]
        url: String,
        /// The default is `http` or `syslog`.
        name: Option<String>,
    }

    /// A receiver of audit records that was added.
    pub struct AddedAuditReceiver {
        name: String,
        /// For HTTP, the key that signs the requests, in the form of Standard Webhooks: `whsec_`
        /// and Base64.
        key: Option<String>,
    }
}
