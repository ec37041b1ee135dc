//! The list of all current problems (conditions). See docs/reference/conditions.md.

use super::endpoint::{Endpoint, Lines, Method};
use crate::define::with_schema::{objects, words};

pub const STATUS: Endpoint<Status> = Endpoint::new(
    Method::Get,
    "/status",
    "Lists the current problems. It works on every node, even without a cluster or a leader.",
);
pub const WATCH_STATUS: Endpoint<Lines<Status>> = Endpoint::new(
    Method::Get,
    "/status/watch",
    "Streams the whole status: at once, when a condition or the leader changes, and at least every 10 seconds.",
);

words! {
    /// What a status covers. A manager reports on the `cluster`. A node without a running manager
    /// is a `worker`, and a daemon outside of a cluster is an `engine`: both report only on their
    /// own machine.
    pub enum Scope {
        Engine = "engine",
        Worker = "worker",
        Cluster = "cluster",
    }

    /// The severity of a condition. A `notice` is worth knowing about, but is probably intentional.
    pub enum Severity {
        Notice = "notice",
        Warning = "warning",
        Critical = "critical",
    }

    /// The overall health, derived from all conditions. It is `unknown` if a manager has no leader,
    /// and knows of nothing critical.
    pub enum StatusHealth {
        Unknown = "unknown",
        Ok = "ok",
        Warning = "warning",
        Critical = "critical",
    }

    /// The kind of object that a condition is about. `engine` is the machine that received the
    /// request.
    pub enum SubjectKind {
        Cluster = "cluster",
        Node = "node",
        Service = "service",
        Volume = "volume",
        Certificate = "certificate",
        Engine = "engine",
        Container = "container",
    }

    /// A request that may fix a condition and loses no data. It is about the condition's subject,
    /// except that `abort_deployment` is about the subject's stack, and `test_receiver` about a
    /// receiver of alerts.
    pub enum CureKind {
        BackUp = "back_up",
        SetUpBackups = "set_up_backups",
        TestRestore = "rehearse",
        CheckRepository = "check_repository",
        AcknowledgeFailover = "acknowledge_failover",
        RenewCertificate = "renew_certificate",
        RunJob = "run_job",
        AbortUpdate = "abort_update",
        AbortDeployment = "abort_deployment",
        Prune = "prune",
        TestReceiver = "test_receiver",
    }
}

objects! {
    /// The state of a cluster or of one machine.
    pub struct Status {
        scope: Scope,
        /// The name of the node that answers.
        node: String,
        /// The name of the leading manager. Null if this node knows none, or runs no manager.
        leader: Option<String>,
        /// This manager has no leader, so all conditions except `quorum_lost` are from its last
        /// known state.
        stale: bool,
        health: StatusHealth,
        /// The most severe first.
        conditions: Vec<Condition>,
        /// The same conditions, grouped by their cause. The most severe problem comes first, and
        /// among equals production comes before staging and previews.
        problems: Vec<Problem>,
        /// The nodes that are up. This and the next three are zero unless the scope is `cluster`.
        nodes: Count,
        managers: Count,
        /// The services that have all their replicas. Jobs are left out.
        services: Count,
        /// The replicas of these services that serve.
        replicas: Count,
        /// This machine's containers that run. Zero if the scope is `cluster`.
        containers: Count,
    }

    /// A group of conditions that have the same cause. Each is referenced by its `Key`.
    pub struct Problem {
        /// The severity of the problem's most severe condition.
        severity: Severity,
        /// The condition that reports the cause, or else the most important effect.
        cause: String,
        /// The other conditions, the most important first.
        effects: Vec<String>,
        /// The condition whose command and suggested fix are the next step.
        next_step: String,
    }

    /// How many of some objects are healthy.
    pub struct Count {
        ready: u64,
        total: u64,
    }

    /// A problem that currently exists in the cluster or on a machine.
    pub struct Condition {
        /// A stable identifier for this kind of condition on this subject, such as `node_down/ID`.
        key: String,
        /// A word such as `node_down` or `crash_loop`. Later versions may add kinds.
        kind: String,
        severity: Severity,
        subject: Subject,
        /// When it began.
        since: String,
        /// One line for people, which names the subject. It holds no password.
        reason: String,
        /// A log excerpt or an error from a task, a node or another program. It may contain a
        /// password, so it is empty on the read-only socket.
        quote: String,
        /// The impact on users and on data, in whole sentences. It names no object.
        meaning: String,
        /// A command that helps to resolve the condition.
        command: String,
    }
    omitempty {
        /// The suggested fix, which is safe to apply now. It is absent if a person has to
        /// investigate first.
        cure: Option<Cure>,
        /// The id of a task, if the command reads the log of only that one.
        log_task: Option<String>,
        /// The ids of the services whose users or data it concerns.
        affects: Vec<String>,
    }

    /// A suggested fix for a condition that is safe to apply. The caller's role may not allow it.
    pub struct Cure {
        kind: CureKind,
    }
    omitempty {
        /// The name of the receiver, for `test_receiver`.
        receiver: Option<String>,
    }

    /// The object that a condition is about.
    pub struct Subject {
        kind: SubjectKind,
        /// The object's id. For the cluster and the engine it repeats the kind.
        #[serde(rename = "ID")]
        id: String,
        name: String,
        /// The stack that it belongs to.
        stack: Option<String>,
    }
}

impl StatusHealth {
    /// Returns the overall health for `conditions`. `is_stale` means that they may be out of date.
    pub fn of(conditions: &[Condition], is_stale: bool) -> Self {
        match conditions.iter().map(|condition| condition.severity).max() {
            Some(Severity::Critical) => Self::Critical,
            _ if is_stale => Self::Unknown,
            Some(Severity::Warning) => Self::Warning,
            Some(Severity::Notice) | None => Self::Ok,
        }
    }
}
