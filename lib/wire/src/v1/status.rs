//! What is wrong with the cluster. `shoal status`, alerts, metrics and the dashboard all show this one list.

use super::endpoint::{Endpoint, Method};
use crate::define::{objects, words};

pub const STATUS: Endpoint<Status> = Endpoint::new(
    Method::Get,
    "/status",
    "Lists what is wrong. It also answers without a quorum, and on an engine that is in no cluster.",
);

words! {
    /// `critical` means that users notice it, or that data is at risk.
    pub enum Severity {
        Warning = "warning",
        Critical = "critical",
    }

    /// The kinds of conditions.
    pub enum ConditionKind {
        QuorumLost = "quorum_lost",
        QuorumFragile = "quorum_fragile",
        NodeDown = "node_down",
        DiskShort = "disk_short",
        MemoryShort = "memory_short",
        MeshBroken = "mesh_broken",
        TooFewReplicas = "too_few_replicas",
        CrashLoop = "crash_loop",
        OutOfMemory = "out_of_memory",
        UpdateStuck = "update_stuck",
        UpdateRolledBack = "update_rolled_back",
        JobFailed = "job_failed",
        JobHangs = "job_hangs",
        JobMissed = "job_missed",
        CertificateNotRenewed = "certificate_not_renewed",
        BackupLate = "backup_late",
        CopyLate = "copy_late",
        AlertsFailing = "alerts_failing",
    }

    /// The kind of object that a condition is about.
    pub enum SubjectKind {
        Cluster = "cluster",
        Node = "node",
        Service = "service",
        Container = "container",
        Certificate = "certificate",
        Volume = "volume",
        Alert = "alert",
    }
}

objects! {
    /// The health of a cluster, or of a single engine.
    pub struct Status {
        /// The critical ones first, and then the oldest.
        conditions: Vec<Condition>,
        /// Absent on an engine that is in no cluster. Without a quorum, it is what this manager last knew.
        cluster: Option<Census>,
    }

    /// The size of a cluster.
    pub struct Census {
        /// The leader's name. Absent without a quorum.
        leader: Option<String>,
        managers: Count,
        nodes: Count,
        /// Jobs are not counted.
        services: Count,
        tasks: Count,
        /// How many receivers of alerts there are.
        receivers: u64,
    }

    /// How many objects of a kind are well, out of how many.
    pub struct Count {
        well: u64,
        total: u64,
    }

    /// One thing that is wrong.
    pub struct Condition {
        /// `KIND/SUBJECT`, such as `node_down/b`.
        #[serde(rename = "ID")]
        id: String,
        kind: ConditionKind,
        severity: Severity,
        subject_kind: SubjectKind,
        /// The object's name.
        subject: String,
        since: String,
        /// One sentence for people.
        reason: String,
        /// The command that helps.
        command: String,
        /// Whether a silence keeps it from being sent.
        silenced: bool,
    }
}
