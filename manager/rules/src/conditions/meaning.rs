//! What each kind of condition means for users and for data.
//!
//! The text depends only on the kind, the severity and the kind of subject, so it is never stored,
//! and names no object.

use shoal_model::monitoring::condition::{Condition, ConditionKind as Kind, Severity, Subject};

/// One or two whole sentences that say what the condition means for users and for data.
#[expect(clippy::too_many_lines, reason = "it is one table, with a row for each kind")]
pub const fn meaning(condition: &Condition) -> &'static str {
    use Severity::{Critical, Notice};
    match (condition.kind, condition.severity, condition.subject) {
        (Kind::QuorumLost, ..) => {
            "Tasks on the missing machines may be down, and nothing is replaced, deployed or \
             backed up until a majority of the managers is back. Other tasks keep running, unless \
             they are set to stop during a network partition. A machine that reboots meanwhile \
             serves no routes."
        }
        (Kind::QuorumFragile, ..) => {
            "This alone does not affect users or data. If one more manager fails, nothing can be deployed or moved until it is back."
        }
        (Kind::NodeDown, Notice, _) => {
            "This is probably intended. The node runs no tasks, and any volumes on it are out of reach."
        }
        (Kind::NodeDown, Critical, _) => {
            "No node can reach the only manager, so nothing is deployed or backed up. The data on \
             its disk is intact, and the machine does not need to be replaced."
        }
        (Kind::NodeDown, ..) => {
            "Its tasks move to other nodes where they fit. Tasks whose volumes are on it wait until you start the machine or replace it with `shoal machine replace`, unless those volumes fail over."
        }
        (Kind::DiskLow, ..) => {
            "Containers on this node keep running. If the disk fills up, databases on it can no \
             longer write."
        }
        (Kind::DiskFilled, ..) => {
            "The remaining disk space is reserved for data. A task that was stopped starts again \
             with empty files. Containers that were left running can still fill the disk, and \
             then databases can no longer write."
        }
        (Kind::MemoryLow, ..) => {
            "Requests may be slower, and the kernel may soon kill a process on this machine."
        }
        (Kind::NetworkStale, ..) => {
            "These nodes may send requests to tasks that no longer exist, and releases that \
             depend on these nodes have to wait. Stored data is not affected."
        }
        (Kind::MeshPathBroken, ..) => {
            "Tasks on these nodes can't reach each other, so some requests may fail. Stored data is not affected."
        }
        (Kind::ReplicasMissing, Critical, _) => {
            "The service is down, so users and other services that need it get errors."
        }
        (Kind::ReplicasMissing, ..) => "The other replicas still serve, but they carry more load.",
        (Kind::CrashLoop, _, Subject::Container(_)) => {
            "The container is restarted after each crash, and serves no requests in between. Its \
             volumes are kept."
        }
        (Kind::CrashLoop, Critical, _) => {
            "No replica stays up, so users and other services that need this service get errors, \
             and its work is not done. No stored data is deleted."
        }
        (Kind::CrashLoop, ..) => {
            "The task is restarted after each crash, and any work in progress is interrupted. No \
             stored data is deleted."
        }
        (Kind::OutOfMemory, ..) => {
            "Requests in progress failed, and data that was not yet written was lost. This can \
             happen again until the container gets more memory or needs less."
        }
        (Kind::UpdateStuck, ..) => {
            "The new version is not fully live. If any replica was not updated yet, it keeps the old version."
        }
        (Kind::UpdateRolledBack, Notice, _) => {
            "Another service made the deployment fail. The stack runs a mix of two versions until you deploy again."
        }
        (Kind::UpdateRolledBack, ..) => {
            "Services that were rolled back run their previous version, until you fix the problem and deploy again. A rollback does not undo what the new version or a migration has written."
        }
        (Kind::JobFailed, ..) => "The job's work was not done, or was done only in part.",
        (Kind::JobHanging, ..) => {
            "The job is not completing its work, and later runs may have to wait or be skipped."
        }
        (Kind::JobMissed, ..) => "The job's work was not done at the scheduled time.",
        (Kind::CertificateNotRenewed, Critical, _) => {
            "The certificate has expired or is about to, and browsers then refuse the site."
        }
        (Kind::CertificateNotRenewed, ..) => {
            "Browsers refuse the site whenever it has no valid certificate. An existing \
             certificate works until it expires."
        }
        (Kind::BackupLate, ..) => {
            "This alone does not affect users, but data written since the last successful backup is not backed up."
        }
        (Kind::CopyLate, ..) => {
            "This alone does not affect users, but a failover could lose more recent writes than \
             you planned for, or find no standby copy."
        }
        (Kind::AlertsUndelivered, ..) => {
            "You may not be notified of other problems. The alerts are queued, and sent when the \
             receiver works again."
        }
        (Kind::Disconnected, ..) => {
            "This machine receives no changes from the cluster. The cluster may start this \
             machine's tasks on other nodes."
        }
        (Kind::Unhealthy, ..) => {
            "The container keeps running, but probably does not serve requests."
        }
        (Kind::AutomationStalled, ..) => {
            "The service keeps running as it is, but autoscaling or automatic image updates may not work."
        }
        (Kind::CopiesSplit, ..) => {
            "This alone does not affect users now. After a failover, the data in these volumes might be inconsistent."
        }
        (Kind::FailoverNotArmed, ..) => {
            "This alone does not affect users now. If the volume's node fails, its service stays down until somebody acts."
        }
        (Kind::WritesSetAside, ..) => {
            "The service continues without those writes. They are kept in a separate, retained \
             volume on the old node."
        }
        (Kind::RehearsalFailed, ..) => {
            "This alone does not affect users, but it is not verified that the latest backup can be restored."
        }
        (Kind::VolumeDataMissing, ..) => {
            "No task can start with this volume. Shoal does not replace it with an empty volume."
        }
        (Kind::VolumeRoomLow, ..) => {
            "If the space runs out, writes to the volume or to its standby copy fail."
        }
        (Kind::VolumeInDoubt, Critical, _) => {
            "The service may be down until you choose which data to use. No data is deleted meanwhile."
        }
        (Kind::VolumeInDoubt, ..) => {
            "A disk may have newer data than the cluster has on record. No data is deleted \
             meanwhile."
        }
        (Kind::RepositoryDamaged, ..) => {
            "The live data is not affected, but a restore from this repository may fail."
        }
        (Kind::RepositoryUnchecked, ..) => {
            "The live data is not affected, but damage to the backups would go unnoticed."
        }
        (Kind::BackupsUnknown, Notice, _) => {
            "This cluster never removes those backups, and restores one only if you name it."
        }
        (Kind::BackupsUnknown, ..) => {
            "Those backups may contain data that the live data lacks. They are not removed \
             meanwhile."
        }
        (Kind::BackupsMissing, ..) => {
            "The live data is not affected, but something other than this cluster is deleting \
             from the repository. No backup is removed meanwhile."
        }
        (Kind::BackupsReduced, ..) => {
            "Existing backups are kept, but newer data may not be backed up. If nobody intended \
             this, a deployer's login may have been stolen."
        }
        (Kind::ClusterRestored, ..) => {
            "This is expected in a disaster recovery drill. After a real disaster, the backup \
             repositories grow until you mark this cluster as production."
        }
        (Kind::BackupTooSmall, ..) => {
            "The volume may have lost data, or the service writes somewhere else. Restoring this \
             backup would recover little data."
        }
        (Kind::BackupSplit, ..) => {
            "This alone does not affect users. After a restore, the data in these volumes might be inconsistent."
        }
        (Kind::BackupPauseLong, ..) => {
            "Requests wait during each pause, and the pause grows with the data."
        }
        (Kind::NotBackedUp, ..) => {
            "The current data can't be restored if it is deleted, or lost with its node. Set up backups with `x-backup` in the stack's file."
        }
        (Kind::ClusterRehearsalFailed, ..) => {
            "This alone does not affect users, but it is not verified that the cluster can be restored if all managers are lost."
        }
        (Kind::AnonymousVolume, Notice, _) => {
            "This is fine for a cache. The data is not backed up. A task starts without the data \
             if it moves to another node, or if a release starts it while the old task is still \
             running."
        }
        (Kind::AnonymousVolume, ..) => {
            "The data at that path is not backed up, and the next task may start without it."
        }
        (Kind::ProjectFilesWritten, _, Subject::Node(_)) => {
            "No task uses these files, and they are not backed up. They are kept until you remove \
             them with `shoal volume rm` on that node."
        }
        (Kind::ProjectFilesWritten, Notice, _) => {
            "This is fine for a program that adjusts its settings when it starts. Store data in a \
             volume instead, because these files are not backed up or copied to other nodes."
        }
        (Kind::ProjectFilesWritten, ..) => {
            "The service is running without the files that it wrote earlier. Those files are \
             still on the other node, and are not backed up."
        }
        (Kind::SecondWriter, ..) => {
            "That is fine for shared files, but two database servers on one volume destroy its data."
        }
        (Kind::RouteClosed, ..) => "Clients can't reach the service through these routers.",
        (Kind::RoutesUnreviewed, Critical, _) => {
            "Anybody may be able to reach something that was meant to be private."
        }
        (Kind::RoutesUnreviewed, ..) => {
            "Requests are served as before, and no route is known to be open by mistake."
        }
        (Kind::RouteFailing, Critical, _) => {
            "Most requests to this route fail, although its tasks are running."
        }
        (Kind::PathFailing, ..) => {
            "Users get errors from a page or an action that used to work. If a release has caused that, roll it back."
        }
        (Kind::RouteFailing, ..) => "Some users get errors, although the tasks are running.",
        (Kind::PortTaken, ..) => {
            "Clients of that port reach the other program on the node, or nothing. Find that \
             program with `ss -ltunp` on the node and stop it. Alternatively, publish another \
             port, or publish this port only on an address that the program does not use."
        }
        (Kind::ReplicaGroupColocated, ..) => {
            "If the members of this replica group replicate each other, they lose their quorum \
             when this one node fails. Use `shoal volume move` to move a member to another node, \
             or set `x-replica-group: false` to remove a service from its group."
        }
        (Kind::ReplicaGroupWaiting, ..) => {
            "The other members of the replica group keep running, so that the group keeps its \
             quorum. The operation continues when the missing member is back."
        }
        (Kind::TaskUnkillable, ..) => {
            "The task is stuck in the kernel, usually on a disk or a network file system that \
             does not respond. A task with data or fencing is not replaced until it has ended. \
             Repair the storage, or reboot the machine."
        }
        (Kind::ServiceOrphaned, ..) => {
            "The service keeps its old version, and still uses resources. Deployments no longer update it."
        }
        (Kind::RouteUnanswered, ..) => "Requests fail or time out.",
        (Kind::RoutePortsClosed, Critical, _) => {
            "Users can't reach your routes, even if the services are running."
        }
        (Kind::RoutePortsClosed, Notice, _) => {
            "HTTPS still works. Users who connect with `http://` are not redirected, and \
             certificates may not be renewed."
        }
        (Kind::RoutePortsClosed, ..) => {
            "Users who are sent to these nodes get no response. The other ingress nodes still \
             serve traffic."
        }
        (Kind::FloatingAddressFailing, Critical, _) => {
            "Users who connect to this address may get no response."
        }
        (Kind::FloatingAddressFailing, ..) => {
            "The address may not lead clients to a working node, now or after the next failure of a node."
        }
        (Kind::DnsRecordStale, Critical, _) => {
            "Users get no response, even if the services are running. After you change the \
             records, the sites work again once the old records have expired."
        }
        (Kind::DnsRecordStale, Notice, _) => {
            "Users may be reaching someone else's server. If the address leads to one of your nodes, confirm that with `shoal ingress address`."
        }
        (Kind::DnsRecordStale, ..) => {
            "Some users wait or get no response. Browsers try the next address after a while, but \
             many other programs do not."
        }
        (Kind::DnsNameTaken, ..) => {
            "Shoal leaves those records alone, so users may be sent to another server, or to a node that is down."
        }
        (Kind::DnsRecordsFailing, Critical, _) => {
            "Some or all users are sent to a node that is not serving traffic."
        }
        (Kind::DnsRecordsFailing, ..) => {
            "Clients may not find a working node, now or after the next failure of a node."
        }
        (Kind::MoveUnfinished, ..) => {
            "The application is down, and its data is safe. If you start it with Docker's own commands, it does not come back after a crash or a reboot."
        }
        (Kind::CopyUnknown, ..) => {
            "If a manager was reverted to an earlier state, this may be the last copy of the data. It stays until you remove it."
        }
        (Kind::NodeCloned, ..) => {
            "Only one of the machines runs tasks, and the other keeps its data. No backup of the node's volumes is removed until you choose."
        }
        (Kind::ManagerLogDamaged, ..) => {
            "The other managers have the cluster's state, so none of it is lost. The same disk may also damage the volumes on this machine, so check it and your backups."
        }
        (Kind::AuditFailing, ..) => {
            "This alone does not affect users or data, but the record of who did what may have gaps."
        }
    }
}
