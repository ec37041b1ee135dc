//! Conditions: the one notion of what is wrong. docs/reference/conditions.md has the rule of each
//! kind.
//!
//! The leader keeps one object in the store for each condition that lasts, so every manager has the
//! list, and a start survives a change of leader. Those that no leader can know of are made by the
//! node that has them.

use crate::cluster::level;
use crate::codec::Added;
use crate::monitoring::sentence::Sentence;
use crate::primitives::error::{printable, printable_bytes};
use crate::primitives::quote::{Quote, with_quote};
use crate::route::{RouteKey, RouteSpec};
use crate::{
    CertificateId, ContainerId, Meta, Node, NodeId, ServiceId, TaskId, Timestamp, VolumeId,
};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;

/// The maximum number of characters of [`Condition::reason`], and of [`Condition::quote`].
pub const REASON_CHARS_MAX: usize = 600;
/// The maximum number of characters of [`Condition::name`] and [`Condition::stack`].
pub const NAME_CHARS_MAX: usize = 256;
/// The maximum number of bytes of [`Condition::release`].
const RELEASE_BYTES_MAX: usize = 480;

/// Something that is wrong now. There is at most one of each kind for a subject.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Condition {
    pub kind: ConditionKind,
    pub subject: Subject,
    pub meta: Meta,
    /// The subject's name, as users know it.
    pub name: String,
    /// The stack that the subject belongs to.
    pub stack: Option<String>,
    /// The severity may change while the condition lasts, and so may the reason and the command.
    pub severity: Severity,
    /// When it began. It never changes, so with [`Self::key`] it identifies one occurrence.
    pub since: Timestamp,
    /// Read through [`Self::reason`]. If `quote` is `None`, it has the form of 0.1.0, and ends with
    /// the quote.
    reason: String,
    /// The command that is suggested to the user. It is read-only, or retries something that has
    /// failed; it is never destructive.
    pub command: String,
    /// Read through [`Self::quote`]. `None` in what was stored below feature level 9.
    #[serde(default, with = "Added::<9, 120>")]
    quote: Option<Quote>,
    /// One line about the latest release of the subject's stack, if that release has a name.
    #[serde(default, with = "Added::<9, 305>")]
    pub release: Option<String>,
    /// `None` if no cause is known that other conditions could share, and below feature level 10.
    #[serde(default, with = "Added::<10, 1>")]
    pub cause: Option<Cause>,
    /// `None` in an alert, and in what was stored below feature level 10.
    #[serde(default, with = "Added::<10, 2>")]
    details: Option<Box<ConditionDetails>>,
}

/// The first known link of the chain that has led to a condition.
///
/// Conditions with equal causes are one problem. If an application crashes because its database
/// waits for a dead node, then the conditions of all three have the cause `NodeDown`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Cause {
    NodeDown(NodeId),
    /// A drain is no condition itself, so only its effects have this cause.
    NodeDrained(NodeId),
    MeshPathBroken,
    /// The service crashes or does not serve, and nothing else is to blame.
    ServiceDown(ServiceId),
    /// The update of this service has failed, perhaps with the deployment of its whole stack.
    UpdateFailed(ServiceId),
    DiskLow(NodeId),
    MemoryLow(NodeId),
    /// The data of the volume is missing, or conflicting.
    DataUnusable(VolumeId),
}

impl Cause {
    /// The object whose conditions report the cause itself.
    pub const fn subject(self) -> Subject {
        match self {
            Self::NodeDown(id)
            | Self::NodeDrained(id)
            | Self::DiskLow(id)
            | Self::MemoryLow(id) => Subject::Node(id),
            Self::MeshPathBroken => Subject::Cluster,
            Self::ServiceDown(id) | Self::UpdateFailed(id) => Subject::Service(id),
            Self::DataUnusable(id) => Subject::Volume(id),
        }
    }
}

/// Something that a condition is about in addition to its subject, whether or not the condition's
/// reason names it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Involved {
    Node(NodeId),
    Route(RouteKey),
    /// The subject's routes to this port of its tasks.
    RoutesToPort(u16),
    /// Every route of the subject.
    AllRoutes,
    /// The task whose log the command reads.
    LogOf(TaskId),
    /// A route that loses only some clients, while others of the same condition lose all.
    ImpairedRoute(RouteKey),
}

/// The values behind the texts of a condition.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct ConditionDetails {
    reason: Sentence,
    command: Sentence,
    involved: BTreeSet<Involved>,
}

/// How much a condition matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Severity {
    /// Worth knowing, but probably meant. It does not fail `shoal status`.
    Notice,
    /// Somebody should look today.
    Warning,
    /// Something does not serve, or is about to stop.
    Critical,
}

/// The object that a condition is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Subject {
    Cluster,
    Node(NodeId),
    Service(ServiceId),
    Volume(VolumeId),
    Certificate(CertificateId),
    /// The machine that is asked, if it runs no manager. Never stored.
    Engine,
    /// A container of a machine that runs no manager. Never stored.
    Container(ContainerId),
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $kind:ident = $word:literal,)*) => {
        /// What is wrong.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum ConditionKind {
            $($(#[$doc])* $kind,)*
        }

        impl ConditionKind {
            /// Every kind.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// The word in the API, in metrics and in alerts.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$kind => $word,)*
                }
            }
        }
    };
}

// The order of the rows is the order on disk and on the wire: append only.
kinds! {
    /// A manager has no leader. Each manager reports this itself, so it is never stored.
    QuorumLost = "quorum_lost",
    /// A manager is missing, and the loss of another one would lose the quorum.
    QuorumFragile = "quorum_fragile",
    NodeDown = "node_down",
    DiskLow = "disk_low",
    MemoryLow = "memory_low",
    /// A node gets no answers from other nodes that are up.
    MeshPathBroken = "mesh_path_broken",
    ReplicasMissing = "replicas_missing",
    CrashLoop = "crash_loop",
    /// The kernel has lately killed a container for lack of memory.
    OutOfMemory = "out_of_memory",
    UpdateStuck = "update_stuck",
    UpdateRolledBack = "update_rolled_back",
    JobFailed = "job_failed",
    JobHanging = "job_hanging",
    JobMissed = "job_missed",
    CertificateNotRenewed = "certificate_not_renewed",
    /// The backup of a volume, or of the cluster's state, has failed or is overdue.
    BackupLate = "backup_late",
    /// A volume has fewer recent standby copies than its policy asks for.
    CopyLate = "copy_late",
    /// A receiver does not take its alerts.
    AlertsUndelivered = "alerts_undelivered",
    /// The machine that is asked belongs to a cluster, and has no contact with it. Never stored.
    Disconnected = "disconnected",
    /// A container fails its health check. Never stored: in a cluster such a task is replaced.
    Unhealthy = "unhealthy",
    /// The leader can't scale a service, or can't follow its tag.
    AutomationStalled = "automation_stalled",
    /// The standby copies of volumes that a task writes together were not captured at the same
    /// instant.
    CopiesSplit = "copies_split",
    /// A volume asks for automatic failover, and would not get it.
    FailoverNotArmed = "failover_not_armed",
    /// A failover has left writes behind, and nobody has acknowledged that.
    WritesSetAside = "writes_set_aside",
    /// The restore test of a backup has failed or is overdue.
    RehearsalFailed = "rehearsal_failed",
    /// A btrfs image of a volume is nearly full, or can't grow to what the volume's size needs.
    VolumeRoomLow = "volume_room_low",
    /// A disk has newer data of a volume than the cluster's record, or may have.
    VolumeInDoubt = "volume_in_doubt",
    /// A check has found damage in the repository of a volume, or of the cluster's state.
    RepositoryDamaged = "repository_damaged",
    /// The checks of a repository keep failing before they produce a result.
    RepositoryUnchecked = "repository_unchecked",
    /// The last backup of a volume is empty, or has collapsed.
    BackupTooSmall = "backup_too_small",
    /// The volumes that a task writes are not backed up at one instant.
    BackupSplit = "backup_split",
    /// A backup freezes a volume's containers for nearly as long as its limit allows.
    BackupPauseLong = "backup_pause_long",
    /// A service writes a volume that has no backups.
    NotBackedUp = "not_backed_up",
    /// The restore test of the cluster's state has failed, or is overdue.
    ClusterRehearsalFailed = "cluster_rehearsal_failed",
    /// A service keeps data in an anonymous volume, perhaps at a path inside a named one.
    AnonymousVolume = "anonymous_volume",
    /// A new service writes a volume that an older service writes.
    SecondWriter = "second_writer",
    /// A router of Traefik's labels opens no route, or closes a part of the service's routes.
    RouteClosed = "route_closed",
    /// The cluster has read Traefik's labels since 0.1.0, and nobody has reviewed the list of
    /// routes that the labels open.
    RoutesUnreviewed = "routes_unreviewed",
    /// A route of a service, or its canary, fails a large share of its requests.
    RouteFailing = "route_failing",
    /// No task of a service answers at the port of a route.
    RouteUnanswered = "route_unanswered",
    /// Clients can't reach port 80 or 443 of an ingress node, or there is no such node.
    RoutePortsClosed = "route_ports_closed",
    /// A floating IP has no node that serves it, its provider does not assign it, or another
    /// machine answers for it.
    FloatingAddressFailing = "floating_address_failing",
    /// A name of the routes has DNS records that are not the cluster's.
    DnsNameTaken = "dns_name_taken",
    /// The DNS records of the routes' names can't be made, read or changed.
    DnsRecordsFailing = "dns_records_failing",
    /// A manager can't write its audit records, or a receiver does not take them.
    AuditFailing = "audit_failing",
    /// A manager has lately got a new Raft log in place of a damaged one, so its disk may be
    /// failing.
    ManagerLogDamaged = "manager_log_damaged",
    /// A service needs a volume whose data is gone from its node.
    VolumeDataMissing = "volume_data_missing",
    /// Tasks have written to uploaded bind mounts, and the changes exist only on the node of those
    /// tasks.
    ProjectFilesWritten = "project_files_written",
    /// Several machines have the key of one node, and the operator has to choose one.
    NodeCloned = "node_cloned",
    /// A repository has backups of a volume, or of the cluster's state, that this cluster does not
    /// remember.
    BackupsUnknown = "backups_unknown",
    /// A repository lacks backups that the cluster has made and not removed.
    BackupsMissing = "backups_missing",
    /// A deployer has turned a volume's backups off, or has weakened one of their settings.
    BackupsReduced = "backups_reduced",
    /// The cluster was restored from a backup, and has not been told that it is the real one.
    ClusterRestored = "cluster_restored",
    /// A node has retained a standby copy that the cluster did not know about.
    CopyUnknown = "copy_unknown",
    /// A move has stopped a project in Docker, and the cluster does not run it.
    MoveUnfinished = "move_unfinished",
    /// A service or a container was filling a disk that has data.
    DiskFilled = "disk_filled",
    /// Nodes that are up do not apply the changes of routes, addresses and names.
    NetworkStale = "network_stale",
    /// A path of a route has worked, and now fails for several clients.
    PathFailing = "path_failing",
    /// A DNS record that the user keeps leads clients to a node that is dead or gone.
    DnsRecordStale = "dns_record_stale",
    /// A node does not serve a published port, because another program of its machine uses it.
    PortTaken = "port_taken",
    /// One node of several has a majority of the members of a replica group.
    ReplicaGroupColocated = "replica_group_colocated",
    /// An update, a drain or a move waits for a member of a replica group.
    ReplicaGroupWaiting = "replica_group_waiting",
    /// A task has not ended, although its node has sent it SIGKILL.
    TaskUnkillable = "task_unkillable",
    /// A service still runs although the current version of its stack does not have it.
    ServiceOrphaned = "service_orphaned",
}

impl ConditionKind {
    /// The feature level that brought this kind. Below it the kind is not stored, as an older
    /// manager could not read it.
    pub const fn feature_level(self) -> u32 {
        if self as u32 > Self::PortTaken as u32 {
            return level::V0_4;
        }
        if self as u32 > Self::VolumeDataMissing as u32 {
            return level::V0_3;
        }
        let last_of_baseline = Self::AutomationStalled;
        if self as u32 > last_of_baseline as u32 { level::V0_2 } else { level::BASELINE }
    }
}

impl Condition {
    /// A condition without a stack, with its texts cut to their bounds and free of control
    /// characters.
    ///
    /// Everybody gets `reason`, so it has only Shoal's own words, names and numbers. See
    /// [`Self::quoting`].
    pub fn worded(
        kind: ConditionKind,
        subject: (Subject, &str),
        severity: Severity,
        since: Timestamp,
        reason: &Sentence,
        command: &Sentence,
    ) -> Self {
        let plain =
            Self::new(kind, subject, severity, since, &reason.to_string(), &command.to_string());
        let [reason, command] = [reason, command].map(|text| text.printable(REASON_CHARS_MAX));
        let details = ConditionDetails { reason, command, involved: BTreeSet::new() };
        Self { details: Some(Box::new(details)), ..plain }
    }

    /// Like [`Self::worded`], for an alert or for a node's own condition, which have only texts.
    pub fn new(
        kind: ConditionKind,
        (subject, name): (Subject, &str),
        severity: Severity,
        since: Timestamp,
        reason: &str,
        command: &str,
    ) -> Self {
        Self {
            kind,
            subject,
            meta: Meta::default(),
            name: printable(name, NAME_CHARS_MAX),
            stack: None,
            severity,
            since,
            reason: printable(reason, REASON_CHARS_MAX),
            command: printable(command, REASON_CHARS_MAX),
            quote: Some(Quote::default()),
            release: None,
            cause: None,
            details: None,
        }
    }

    /// Adds the objects that a condition from [`Self::worded`] is about in addition to its subject.
    #[must_use]
    pub fn involving(mut self, objects: impl IntoIterator<Item = Involved>) -> Self {
        if let Some(details) = &mut self.details {
            details.involved.extend(objects);
        }
        self
    }

    /// The condition with its finished texts and its cause, but without its sentences and objects.
    #[must_use]
    pub fn without_details(self) -> Self {
        Self { details: None, ..self }
    }

    /// The condition with the texts that `word` makes for one reader. It must not be stored.
    #[must_use]
    pub fn reworded(&self, word: impl Fn(&Sentence) -> String) -> Self {
        let unmarked = |text: &str| word(&Sentence::unmarked(text));
        let (reason, command) = match &self.details {
            Some(details) => (word(&details.reason), word(&details.command)),
            None => (unmarked(self.reason()), unmarked(&self.command)),
        };
        let quote = Some(Quote::new(unmarked(self.texts().1)));
        Self { reason, command, quote, ..self.clone() }
    }

    /// Whether a condition of the cluster involves this node.
    pub fn involves_node(&self, node: &Node) -> bool {
        match &self.details {
            Some(details) => details.involved.contains(&Involved::Node(node.id)),
            None => level_9::names_node(self.reason(), node),
        }
    }

    /// Whether a condition of a service involves `route`. `all` yields every route of that service,
    /// including `route`.
    pub fn involves_route<'a>(
        &self,
        route: &RouteSpec,
        all: impl Iterator<Item = &'a RouteSpec>,
    ) -> bool {
        let Some(details) = &self.details else {
            let is_by_port = self.kind == ConditionKind::RouteUnanswered;
            let alike = all
                .filter(|other| other.key == route.key || (is_by_port && other.port == route.port));
            return level_9::covers_any(self.reason(), alike);
        };
        details.involved.iter().any(|object| match object {
            Involved::Route(key) => *key == route.key,
            Involved::RoutesToPort(port) => *port == route.port,
            Involved::AllRoutes => true,
            Involved::Node(_) | Involved::LogOf(_) | Involved::ImpairedRoute(_) => false,
        })
    }

    /// Whether the condition has this [`Involved::ImpairedRoute`].
    pub fn impairs_route(&self, key: &RouteKey) -> bool {
        let route = Involved::ImpairedRoute(key.clone());
        self.details.as_ref().is_some_and(|details| details.involved.contains(&route))
    }

    /// The one task whose log the command reads.
    pub fn log_task(&self) -> Option<TaskId> {
        self.details.as_ref()?.involved.iter().find_map(|object| match object {
            Involved::LogOf(id) => Some(*id),
            _ => None,
        })
    }

    /// Names the latest release of the subject's stack.
    pub fn set_release(&mut self, text: &str) {
        self.release = Some(printable_bytes(text, RELEASE_BYTES_MAX));
    }

    /// Adds what a task, a node or another program has said about the trouble.
    #[must_use]
    pub fn quoting(self, text: &str) -> Self {
        Self { quote: Some(Quote::new(printable(text, REASON_CHARS_MAX))), ..self }
    }

    /// The same condition without its quote.
    #[must_use]
    pub fn without_quote(self) -> Self {
        Self { reason: self.reason().to_owned(), quote: Some(Quote::default()), ..self }
    }

    /// The form in which a cluster with this feature level stores it. Below level 9 there is only
    /// one text.
    #[must_use]
    pub fn for_level(mut self, feature_level: u32) -> Self {
        if feature_level < level::V0_3 {
            (self.cause, self.details) = (None, None);
        }
        if feature_level >= level::V0_2 {
            return self;
        }
        Self {
            reason: printable(&self.line(), REASON_CHARS_MAX),
            quote: None,
            release: None,
            ..self
        }
    }

    /// One line that names the subject, and holds no password. Nodes choose their own names, so it
    /// is still hostile text.
    pub fn reason(&self) -> &str {
        self.texts().0
    }

    /// What a task, a node or another program has said. It may hold a password, and is empty if
    /// there is nothing.
    pub fn quote(&self) -> Quote {
        Quote::new(self.texts().1)
    }

    /// The reason, followed by the quote. It may hold a password.
    pub fn line(&self) -> String {
        let (reason, quote) = self.texts();
        with_quote(reason, quote)
    }

    fn texts(&self) -> (&str, &str) {
        match &self.quote {
            Some(quote) => (&self.reason, quote.reveal()),
            // The format of 0.1.0 has the quote somewhere after the first colon.
            None => self.reason.split_once(": ").unwrap_or((&self.reason, "")),
        }
    }

    /// The same text whenever this subject has this kind, such as `node_down/ID` or
    /// `quorum_lost/cluster`.
    pub fn key(&self) -> String {
        format!("{}/{}", self.kind, self.subject)
    }

    /// Sorts the gravest first, and among equals the causes before their effects.
    pub fn sort(all: &mut [Self]) {
        all.sort_by_cached_key(|it| (Reverse(it.severity), it.kind, it.name.clone()));
    }
}

impl Severity {
    /// The word in the API, in metrics and in alerts.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Notice => "notice",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

impl Subject {
    /// The word for its kind in the API, in metrics and in alerts.
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Node(_) => "node",
            Self::Service(_) => "service",
            Self::Volume(_) => "volume",
            Self::Certificate(_) => "certificate",
            Self::Engine => "engine",
            Self::Container(_) => "container",
        }
    }
}

/// The id, or the kind of a subject that has none.
impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cluster | Self::Engine => f.pad(self.kind()),
            Self::Node(id) => fmt::Display::fmt(id, f),
            Self::Service(id) => fmt::Display::fmt(id, f),
            Self::Volume(id) => fmt::Display::fmt(id, f),
            Self::Certificate(id) => fmt::Display::fmt(id, f),
            Self::Container(id) => fmt::Display::fmt(id, f),
        }
    }
}

impl fmt::Display for ConditionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}

/// Below feature level 10 the reason is the only record of a condition's objects. These functions
/// read that format, as the managers of 0.2.0 in the same cluster do.
mod level_9 {
    use crate::Node;
    use crate::route::RouteSpec;

    /// Whether `reason` names the node. A long list of nodes is truncated there, so such a list
    /// counts as naming any node.
    pub(crate) fn names_node(reason: &str, node: &Node) -> bool {
        reason.contains(&format!("`{}`", node.display_name())) || reason.contains("` and ")
    }

    /// Whether `reason` covers one of `routes`. A reason that names no route, such as one about a
    /// canary, covers all routes.
    pub(crate) fn covers_any<'a>(
        reason: &str,
        mut routes: impl Iterator<Item = &'a RouteSpec>,
    ) -> bool {
        !["route `", "routes `"].iter().any(|word| reason.contains(word))
            || routes.any(|route| reason.contains(&format!("`{}`", route.key)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{codec, testing};

    #[test]
    fn the_quote_stays_apart_from_the_reason_at_every_feature_level() {
        let subject = (Subject::Cluster, "cluster");
        let reason = "a: b has failed";
        let kind = ConditionKind::BackupLate;
        let made = Condition::new(kind, subject, Severity::Warning, Timestamp(0), reason, "");
        let made = made.quoting("hunter2: denied");
        for (feature_level, shown) in [(level::BASELINE, "a"), (level::V0_2, reason)] {
            let written = made.clone().for_level(feature_level);
            let bytes = codec::encode_at(feature_level, &written).unwrap();
            let stored: Condition = codec::decode(&bytes).unwrap();
            assert_eq!(stored, written, "the leader would write it again and again");
            assert_eq!(stored.reason(), shown);
            assert_eq!(stored.line(), "a: b has failed: hunter2: denied");
            assert_eq!(stored.without_quote().line(), shown);
        }
    }

    #[test]
    fn the_cause_and_the_objects_are_stored_from_level_10_on() {
        let mut made = saying("it fails").involving([Involved::Route(route("a.test").key)]);
        made.cause = Some(Cause::NodeDown(NodeId::MIN));
        for feature_level in [level::BASELINE, level::V0_2, level::V0_3] {
            let written = made.clone().for_level(feature_level);
            let bytes = codec::encode_at(feature_level, &written).unwrap();
            let stored: Condition = codec::decode(&bytes).unwrap();
            assert_eq!(stored, written, "the leader would write it again and again");
            assert_eq!(stored == made, feature_level == level::V0_3);
        }
    }

    #[test]
    fn no_wording_changes_what_a_condition_is_about() {
        let nodes = [1, 2].map(|bits| testing::ready_node(NodeId::from_bits(bits)));
        let routes = ["a.test", "b.test"].map(route);
        let misleading = format!("route `b.test` and `{}` are well", nodes[1].display_name());
        for reason in ["", "route `a.test` fails", &misleading] {
            let objects = [Involved::Node(nodes[0].id), Involved::Route(routes[0].key.clone())];
            let made = saying(reason).involving(objects);
            assert_eq!(nodes.each_ref().map(|node| made.involves_node(node)), [true, false]);
            let found = routes.each_ref().map(|route| made.involves_route(route, routes.iter()));
            assert_eq!(found, [true, false]);
        }
    }

    #[test]
    fn a_condition_of_level_9_is_about_the_routes_that_it_names() {
        let routes = ["a.test", "b.test"].map(route);
        for (reason, is_about_b) in [("route `a.test` fails", false), ("the canary fails", true)] {
            let old = saying(reason).for_level(level::V0_2);
            let found = routes.each_ref().map(|route| old.involves_route(route, routes.iter()));
            assert_eq!(found, [true, is_about_b]);
        }
    }

    fn saying(reason: &str) -> Condition {
        let subject = (Subject::Service(ServiceId::MIN), "web");
        let text = Sentence::public(reason);
        Condition::worded(
            ConditionKind::RouteFailing,
            subject,
            Severity::Warning,
            Timestamp(0),
            &text,
            &text,
        )
    }

    fn route(host: &str) -> RouteSpec {
        RouteSpec::new(host.parse().unwrap(), 80)
    }
}
