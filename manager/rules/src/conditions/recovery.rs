//! The text of the alert that is sent when a condition is resolved.
//!
//! A condition also ends when its subject is removed, when its setting is switched off, or when it
//! has become too old. So a text claims a success only if the state shows one, and otherwise only
//! says that the problem is no longer reported.

use super::replicas::{Replicas, replicas};
use shoal_model::monitoring::condition::{Condition, ConditionKind as Kind, Severity, Subject};
use shoal_model::primitives::schedule::RunState;
use shoal_model::{Service, TaskState, Timestamp};
use shoal_store::State;

/// Returns the condition as it appears in its "resolved" alert: the reason says what has recovered,
/// and there is no excerpt or command. The fields that receivers use to match it with the original
/// alert are unchanged.
pub fn ended(state: &State, condition: &Condition) -> Condition {
    let Condition { kind, subject, severity, since, .. } = *condition;
    let reason = reason(state, condition);
    let mut ended = Condition::new(kind, (subject, &condition.name), severity, since, &reason, "");
    ended.stack.clone_from(&condition.stack);
    ended.release.clone_from(&condition.release);
    ended.cause = condition.cause;
    ended
}

/// Returns the reason text of a resolved condition. It contains no colon, because below feature
/// level 9 everything after a colon is treated as an excerpt.
fn reason(state: &State, condition: &Condition) -> String {
    let name = &condition.name;
    let (subject, exists) = match condition.subject {
        Subject::Cluster => ("the cluster".to_owned(), true),
        Subject::Node(id) => (format!("node `{name}`"), state.node(id).is_some()),
        Subject::Service(id) => {
            let exists = state.service(id).is_some_and(|service| !service.pending_delete);
            let is_job =
                matches!(condition.kind, Kind::JobFailed | Kind::JobHanging | Kind::JobMissed);
            (format!("{} `{name}`", if is_job { "job" } else { "service" }), exists)
        }
        Subject::Volume(id) => (format!("volume `{name}`"), state.volume(id).is_some()),
        Subject::Certificate(id) => {
            (format!("the certificate of `{name}`"), state.certificate(id).is_some())
        }
        Subject::Engine | Subject::Container(_) => (format!("`{name}`"), true),
    };
    if !exists {
        return format!("{subject} was removed");
    }
    let words = |kind: Kind| kind.as_str().replace('_', " ");
    let news = success(state, condition, &subject).unwrap_or_else(|| {
        format!("\"{}\" is no longer reported for {subject}", words(condition.kind))
    });
    let others = Kind::ALL.iter().filter(|kind| **kind != condition.kind);
    let others = others.filter_map(|kind| state.condition(*kind, condition.subject));
    let others = others.filter(|other| other.severity > Severity::Notice);
    match others.max_by_key(|other| other.severity) {
        Some(other) => format!("{news}, but another problem remains ({})", words(other.kind)),
        None => news,
    }
}

/// Describes the recovery of the condition's subject, which the text refers to as `it`. Returns
/// `None` if the state shows no recovery.
#[expect(clippy::too_many_lines, reason = "one arm for each kind of condition")]
fn success(state: &State, condition: &Condition, it: &str) -> Option<String> {
    let is_new = |at: Timestamp| at >= condition.since;
    let subject = condition.subject;
    let service = if let Subject::Service(id) = subject { state.service(id) } else { None };
    let volume = if let Subject::Volume(id) = subject { state.volume(id) } else { None };
    let is_up = matches!(subject, Subject::Node(id) if state.ready_node(id).is_some());
    let when = |holds: bool, what: &str| holds.then(|| format!("{it} {what}"));
    let now = |what: &str| when(true, what);
    let proved = |at| when(is_new(at), "has a backup that has passed its restore test");
    match condition.kind {
        Kind::QuorumLost => now("has a leader again"),
        Kind::QuorumFragile => now("has enough reachable managers again"),
        Kind::NodeDown => when(is_up, "is up again"),
        Kind::MoveUnfinished => now("no longer has an unfinished migration from Docker"),
        Kind::CopyUnknown => when(is_up, "has no unknown standby copy any more"),
        Kind::NodeCloned => now("is no longer used by more than one machine"),
        Kind::DiskFilled => when(is_up, "no longer reports anything that is filling its disk"),
        Kind::DiskLow => when(is_up, "has enough free disk space again"),
        Kind::MemoryLow => when(is_up, "has enough free memory again"),
        Kind::NetworkStale => now("has its current network state on all nodes that are up"),
        Kind::MeshPathBroken => now("has working paths between all nodes that are up"),
        Kind::ReplicasMissing => match replicas(state, service?)? {
            Replicas { desired: 0, .. } => now("is now scaled to 0 replicas"),
            Replicas { ready, desired } => when(ready >= desired, "has all its replicas again"),
        },
        Kind::CrashLoop => now("has stopped crashing"),
        Kind::OutOfMemory => now("has not run out of memory again"),
        Kind::UpdateStuck => now("no longer has a stuck update"),
        Kind::AutomationStalled => now("no longer has stalled automation"),
        Kind::JobFailed => when(has_completed(state, service?, is_new), "has completed a run"),
        Kind::JobHanging => now("no longer has a run that hangs"),
        Kind::CertificateNotRenewed => now("no longer has a renewal problem"),
        Kind::BackupLate => {
            let of_cluster = &state.cluster()?.backups;
            let backups = volume.map_or(of_cluster, |volume| &volume.status.backups);
            when(is_new(backups.last_success.as_ref()?.at), "has a new backup")
        }
        Kind::NotBackedUp => when(volume?.policy.backup.is_some(), "now has backups configured"),
        Kind::RehearsalFailed => proved(volume?.status.restore_tests.last_success.as_ref()?.at),
        Kind::ClusterRehearsalFailed => proved(state.cluster()?.restore_tests.proved_at?),
        Kind::RepositoryDamaged => now("no longer uses a repository with known damage"),
        Kind::CopyLate => when(volume?.policy.copies.is_some(), "has recent standby copies again"),
        Kind::FailoverNotArmed => when(volume?.status.is_failover_armed, "can fail over again"),
        Kind::VolumeDataMissing => now("no longer lacks data that a service needs"),
        Kind::VolumeRoomLow => now("has enough free space again"),
        Kind::VolumeInDoubt => now("no longer has conflicting data"),
        Kind::AlertsUndelivered => now("no longer has a receiver that refuses its alerts"),
        Kind::AuditFailing => now("no longer has problems with its audit records"),
        // This condition only ends by expiring. Nothing shows that the disk is healthy, so no
        // success is claimed.
        Kind::ManagerLogDamaged => None,
        Kind::ProjectFilesWritten => {
            now("is no longer reported for writes to uploaded bind mounts")
        }
        Kind::AnonymousVolume => now("no longer keeps data in an anonymous volume"),
        Kind::RouteClosed => now("no longer has a Traefik router that is not served"),
        Kind::PortTaken => now("no longer has a published port that another program uses"),
        Kind::ReplicaGroupColocated => {
            now("no longer has a majority of its replica group on one node")
        }
        Kind::ReplicaGroupWaiting => now("no longer waits for a member of its replica group"),
        Kind::ServiceOrphaned => now("is no longer an orphan of its stack"),
        Kind::TaskUnkillable => now("no longer has a task that can't be killed"),
        Kind::PathFailing => now("no longer has a URL path with failing requests"),
        Kind::RouteFailing => now("no longer has many failing requests"),
        Kind::RouteUnanswered => {
            let is_routed = state.routes_of(service?.id).next().is_some();
            when(is_routed && !service?.spec.is_scaled_to_zero(), "answers requests again")
        }
        Kind::RoutePortsClosed => now("no longer has a closed port that a route needs"),
        Kind::FloatingAddressFailing => now("no longer has a failing floating IP"),
        Kind::DnsRecordStale => now("no longer has a DNS name that points to a lost node"),
        Kind::DnsNameTaken | Kind::DnsRecordsFailing => now("no longer has this DNS problem"),
        // These either trigger no alert, or end by expiring or by a settings change as often as by
        // a success.
        Kind::UpdateRolledBack
        | Kind::JobMissed
        | Kind::SecondWriter
        | Kind::WritesSetAside
        | Kind::BackupTooSmall
        | Kind::BackupsUnknown
        | Kind::BackupsMissing
        | Kind::BackupsReduced
        | Kind::ClusterRestored
        | Kind::BackupSplit
        | Kind::BackupPauseLong
        | Kind::RepositoryUnchecked
        | Kind::CopiesSplit
        | Kind::RoutesUnreviewed
        | Kind::Disconnected
        | Kind::Unhealthy => None,
    }
}

/// Whether a run of the job has completed at a time for which `is_new` returns true.
fn has_completed(state: &State, job: &Service, is_new: impl Fn(Timestamp) -> bool) -> bool {
    if job.spec.schedule.is_some() {
        let mut completed = job.runs.log.iter().filter(|run| run.state == RunState::Completed);
        return completed.any(|run| run.ended_at.is_some_and(&is_new));
    }
    state
        .tasks_by_service(job.id)
        .any(|task| task.status.state == TaskState::Complete && is_new(task.meta.updated_at))
}
