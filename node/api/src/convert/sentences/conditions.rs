//! The sentences that describe the start and the end of each kind of condition.
//!
//! A condition also ends when its object is removed, or when it simply ages out. So the sentence
//! for an end says only that the problem is over, and does not promise that all is well.

use super::facts::{Facts, Told};
use shoal_model::monitoring::condition::{ConditionKind as Kind, Subject};
use shoal_wire::v1::event::Tone;

pub(super) fn tell(facts: &Facts<'_>) -> Option<Told> {
    let kind = facts.get("kind")?;
    let (_, begin, end) = SENTENCES.iter().find(|row| row.0.as_str() == kind)?;
    let (tone, text) = match (facts.action(), facts.get("severity")) {
        ("begin", Some("critical")) if kind == Kind::ReplicasMissing.as_str() => {
            (Tone::Bad, &"Service NAME is down.")
        }
        ("begin", Some("critical")) => (Tone::Bad, begin),
        ("begin", Some("notice")) => (Tone::Neutral, begin),
        ("end", Some("notice")) => (Tone::Neutral, end),
        ("begin", _) => (Tone::Warning, begin),
        ("end", _) => (Tone::Good, end),
        _ => return None,
    };
    let is_of_cluster = facts.event.actor_id == format!("{kind}/{}", Subject::Cluster);
    let data = if is_of_cluster { "the cluster's state" } else { "volume NAME" };
    Some((tone, text.replace("DATA", data).replace("NAME", facts.name())))
}

/// `NAME` stands for the name of the condition's subject, and `DATA` for a volume or the cluster's
/// state.
const SENTENCES: &[(Kind, &str, &str)] = &[
    (
        Kind::QuorumLost,
        "The managers have lost their quorum, so nothing in the cluster can be changed.",
        "The managers have a quorum again.",
    ),
    (
        Kind::QuorumFragile,
        "The cluster would lose its quorum if one more manager failed.",
        "The quorum is no longer at risk.",
    ),
    (Kind::NodeDown, "Node NAME is down.", "Node NAME is no longer reported as down."),
    (
        Kind::DiskLow,
        "The disk of node NAME is nearly full.",
        "The disk of node NAME is no longer nearly full.",
    ),
    (
        Kind::DiskFilled,
        "Something was filling the disk of node NAME.",
        "The warning that the disk of node NAME was filling up has ended.",
    ),
    (
        Kind::MemoryLow,
        "Node NAME is running out of memory.",
        "Node NAME is no longer short of memory.",
    ),
    (
        Kind::NetworkStale,
        "Some nodes are not applying changes to the cluster's network.",
        "All running nodes are applying changes to the cluster's network again.",
    ),
    (
        Kind::MeshPathBroken,
        "Some nodes can't reach each other over the cluster's network.",
        "All running nodes can reach each other again.",
    ),
    (
        Kind::ReplicasMissing,
        "Service NAME has fewer replicas than it should.",
        "Service NAME is no longer missing replicas.",
    ),
    (Kind::CrashLoop, "Service NAME keeps crashing.", "Service NAME has stopped crashing."),
    (
        Kind::OutOfMemory,
        "A process of service NAME was killed for lack of memory.",
        "The warning that service NAME ran out of memory has ended.",
    ),
    (
        Kind::UpdateStuck,
        "The update of service NAME is not making progress.",
        "The update of service NAME is no longer stuck.",
    ),
    (
        Kind::UpdateRolledBack,
        "A release that included service NAME failed, and led to a rollback.",
        "The warning about the rollback of service NAME has ended.",
    ),
    (Kind::JobFailed, "Job NAME has failed.", "Job NAME is no longer reported as failed."),
    (
        Kind::JobHanging,
        "Job NAME can't start, or is taking too long.",
        "Job NAME is no longer hanging.",
    ),
    (
        Kind::JobMissed,
        "Job NAME missed a run, or began it late.",
        "The warning about a missed run of job NAME has ended.",
    ),
    (
        Kind::CertificateNotRenewed,
        "The certificate for NAME has not been issued or renewed.",
        "The certificate for NAME is no longer overdue.",
    ),
    (
        Kind::BackupLate,
        "The backup of DATA is late or has failed.",
        "The backup of DATA is no longer late.",
    ),
    (
        Kind::CopyLate,
        "Volume NAME has too few recent standby copies.",
        "Volume NAME is no longer short of standby copies.",
    ),
    (
        Kind::AlertsUndelivered,
        "Alerts are not reaching one of their receivers.",
        "Alerts are no longer failing to be delivered.",
    ),
    (
        Kind::Disconnected,
        "This node has no contact with its cluster.",
        "This node is in contact with its cluster again.",
    ),
    (
        Kind::Unhealthy,
        "Container NAME is failing its health check.",
        "Container NAME is no longer failing its health check.",
    ),
    (
        Kind::AutomationStalled,
        "Service NAME can't be scaled automatically, or its automatic image updates are failing.",
        "Autoscaling and automatic image updates of service NAME are no longer stalled.",
    ),
    (
        Kind::CopiesSplit,
        "The standby copies of volume NAME and of the volumes used with it are not from the same moment.",
        "The standby copies of volume NAME are no longer out of sync with those of the volumes \
         used with it.",
    ),
    (
        Kind::FailoverNotArmed,
        "Volume NAME would not fail over automatically if its node died.",
        "The warning that volume NAME would not fail over has ended.",
    ),
    (
        Kind::WritesSetAside,
        "Volume NAME failed over, and its latest writes may have stayed on the old node.",
        "The notice about the failover of volume NAME has ended.",
    ),
    (
        Kind::RehearsalFailed,
        "The restore test of volume NAME has failed or is overdue.",
        "The restore test of volume NAME is no longer failed or overdue.",
    ),
    (
        Kind::VolumeDataMissing,
        "The data of volume NAME is missing on its node.",
        "Volume NAME is no longer missing data that a service needs.",
    ),
    (
        Kind::VolumeRoomLow,
        "Volume NAME is running out of disk space.",
        "Volume NAME is no longer short of disk space.",
    ),
    (
        Kind::VolumeInDoubt,
        "A node may have newer data of volume NAME than the cluster has recorded.",
        "Volume NAME no longer has conflicting data.",
    ),
    (
        Kind::RepositoryDamaged,
        "The backup repository of DATA is damaged.",
        "The backup repository of DATA is no longer reported as damaged.",
    ),
    (
        Kind::RepositoryUnchecked,
        "The backup repository of DATA could not be checked.",
        "The check of the backup repository of DATA is no longer overdue.",
    ),
    (
        Kind::BackupsUnknown,
        "The repository of DATA has backups that are not in the cluster's backup catalog.",
        "The repository of DATA is no longer reported to have unknown backups.",
    ),
    (
        Kind::BackupsMissing,
        "Backups of DATA have disappeared from their repository.",
        "Backups of DATA are no longer reported as missing.",
    ),
    (
        Kind::BackupsReduced,
        "The backups of volume NAME were turned off, or made less frequent.",
        "The warning that backups of volume NAME were turned off or reduced has ended.",
    ),
    (
        Kind::ClusterRestored,
        "The cluster was restored, and deletes no backups until it is marked as production.",
        "The restored cluster is now marked as production, and will delete expired backups.",
    ),
    (
        Kind::BackupTooSmall,
        "The last backup of DATA is empty, or much smaller than expected.",
        "The backup of DATA is no longer reported as too small.",
    ),
    (
        Kind::BackupSplit,
        "Volume NAME is not backed up at the same moment as the volumes used with it.",
        "The backup of volume NAME is no longer out of sync with those of the volumes used with \
         it.",
    ),
    (
        Kind::BackupPauseLong,
        "The backup of volume NAME pauses its tasks for a long time.",
        "The backup of volume NAME no longer pauses its tasks for too long.",
    ),
    (
        Kind::NotBackedUp,
        "Volume NAME is being written to, but is not backed up.",
        "The notice that volume NAME is not backed up has ended.",
    ),
    (
        Kind::ClusterRehearsalFailed,
        "The restore test of the cluster's state has failed or is overdue.",
        "The restore test of the cluster's state is no longer failed or overdue.",
    ),
    (
        Kind::ProjectFilesWritten,
        "Tasks have written to uploaded bind mounts of NAME, and those changes are not backed up.",
        "Changes to uploaded bind mounts of NAME are no longer reported.",
    ),
    (
        Kind::AnonymousVolume,
        "Service NAME keeps data in an anonymous volume, which can be lost when its task is replaced.",
        "Service NAME no longer keeps data in an anonymous volume.",
    ),
    (
        Kind::SecondWriter,
        "Service NAME writes to a volume that another service also writes to.",
        "The notice that service NAME shares a volume has ended.",
    ),
    (
        Kind::RouteClosed,
        "A route in the Traefik labels of service NAME is closed to clients.",
        "The Traefik labels of service NAME no longer leave a route closed.",
    ),
    (
        Kind::RoutesUnreviewed,
        "The routes created from Traefik labels have not been reviewed.",
        "The routes created from Traefik labels no longer need a review.",
    ),
    (
        Kind::RouteFailing,
        "Many requests to service NAME are failing.",
        "Requests to service NAME are no longer failing in large numbers.",
    ),
    (
        Kind::PathFailing,
        "A URL path of service NAME that used to work is failing.",
        "No URL path of service NAME is reported as failing any more.",
    ),
    (
        Kind::PortTaken,
        "Another program uses a published port of service NAME.",
        "No other program is known to use a published port of service NAME any more.",
    ),
    (
        Kind::ReplicaGroupColocated,
        "One node runs a majority of the replica group of service NAME.",
        "No node runs a majority of the replica group of service NAME any more.",
    ),
    (
        Kind::ReplicaGroupWaiting,
        "An update, drain or move of service NAME is waiting for a member of its replica group.",
        "Service NAME is no longer waiting for a member of its replica group.",
    ),
    (
        Kind::TaskUnkillable,
        "A task of service NAME can't be killed.",
        "Service NAME no longer has a task that can't be killed.",
    ),
    (
        Kind::ServiceOrphaned,
        "Service NAME is no longer in the files of its stack.",
        "Service NAME is no longer an orphan of its stack.",
    ),
    (
        Kind::RouteUnanswered,
        "No task of service NAME responds on the port of its route.",
        "The route of service NAME is no longer reported as unresponsive.",
    ),
    (
        Kind::RoutePortsClosed,
        "Clients can't reach port 80 or 443 of an ingress node.",
        "The ports of the ingress nodes are no longer reported as closed.",
    ),
    (
        Kind::FloatingAddressFailing,
        "A floating IP does not point to a working node.",
        "No floating IP is failing any more.",
    ),
    (
        Kind::DnsNameTaken,
        "The host name of a route has DNS records that the cluster does not own.",
        "No DNS records conflict with the routes any more.",
    ),
    (
        Kind::DnsRecordStale,
        "The host name of a route points to a node that is down or was removed.",
        "No host name is reported to point to a down or removed node any more.",
    ),
    (
        Kind::DnsRecordsFailing,
        "The DNS records of the routes can't be kept up to date.",
        "Updates of the routes' DNS records are no longer failing.",
    ),
    (
        Kind::AuditFailing,
        "The audit log can't be written, or is not reaching one of its receivers.",
        "The audit log is no longer failing.",
    ),
    (
        Kind::MoveUnfinished,
        "A migration from Docker has stopped an application on node NAME, and has not finished.",
        "Node NAME no longer has an unfinished migration from Docker.",
    ),
    (
        Kind::CopyUnknown,
        "Node NAME found a standby copy unknown to the cluster, and kept it as a retained volume.",
        "Node NAME no longer reports an unknown standby copy.",
    ),
    (
        Kind::NodeCloned,
        "Node NAME exists on more than one machine.",
        "Node NAME no longer has a clone.",
    ),
    (
        Kind::ManagerLogDamaged,
        "Manager NAME had a damaged copy of the cluster's state, which is being replaced. Its \
         disk may be failing.",
        "The damage on manager NAME is no longer reported.",
    ),
];
