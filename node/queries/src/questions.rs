//! The queries that the API sends to nodes, each with its response type, its deadline and its size
//! limits.
//!
//! The queries that the manager itself sends are
//! [`shoal_model::service::automation::ReadTaskLoads`] and those of
//! [`shoal_model::route::reachability`].

use crate::disk::LARGEST_MAX;
use crate::json::{self, ResourcesRequest};
use shoal_history::{audit, events, requests, usage};
use shoal_model::control::{LogLine, LogsRequest};
use shoal_model::messages::task_access::ReachRequest;
use shoal_model::primitives::error::printable;
use shoal_model::rpc::query::NodeQuery;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::volume::feed::{BackupQuery, ListedBackup};
use shoal_model::volume::restore::{FilePart, FileQuery};
use shoal_overlay_net::NodeNetCheck;
use shoal_wire::v1::disk::{NodeDisk, NodePruned, PruneNode};
use shoal_wire::v1::usage::Reading;
use shoal_wire::v1::usage_history::UsageHistory;
use std::time::Duration;

/// The deadline for a report that a node can produce immediately.
const REPORT_DEADLINE: Duration = Duration::from_secs(3);
/// The deadline for work that visits every file of a node.
const DISK_DEADLINE: Duration = Duration::from_mins(15);
/// The deadline for a stream to start. It allows for a node behind a NAT, which is reached only
/// after a connection attempt of 3 s has failed.
const STREAM_DEADLINE: Duration = Duration::from_secs(5);
/// The deadline for reading the audit log, which may have to wait for its writer and for other
/// readers.
const AUDIT_DEADLINE: Duration = Duration::from_secs(10);
const AUDIT_JOURNALS_MAX: usize = 16;

/// Maximum length of a name or a message.
pub(crate) const TEXT_LENGTH_MAX: usize = 1_024;
/// Maximum number of peers, and of ports in use, in one network check.
const CHECK_ENTRIES_MAX: usize = 4_096;
/// Maximum number of firewall warnings in one network check.
const CHECK_WARNINGS_MAX: usize = 32;
/// Maximum number of other volumes that one backup lists.
const GROUP_NAMES_MAX: usize = 64;
/// Size limit of one reading of a node's counters, enough for about 3,000 containers.
const READING_BYTES_MAX: usize = 1 << 20;

/// Asks for a node's paths to its peers, and the rest of its network report.
#[derive(Debug)]
pub struct CheckNetwork;

impl NodeQuery for CheckNetwork {
    const METHOD: Method = Method::NetCheck;
    type Request = ();
    type Frame = NodeNetCheck;
    type Answer = NodeNetCheck;

    fn deadline(&self) -> Duration {
        REPORT_DEADLINE
    }

    /// A node that is down is asked too, because its network report may tell why.
    fn asks_down_node(&self) -> bool {
        true
    }

    fn request(&self) {}

    fn check(&self, report: Self::Frame) -> Result<Self::Answer, RpcError> {
        let NodeNetCheck { mut peers, taken_ports, mut firewall_warnings } = report;
        peers.truncate(CHECK_ENTRIES_MAX);
        peers.shrink_to_fit();
        peers.iter_mut().for_each(|peer| make_printable(&mut peer.name));
        firewall_warnings.truncate(CHECK_WARNINGS_MAX);
        firewall_warnings.shrink_to_fit();
        firewall_warnings.iter_mut().for_each(make_printable);
        let taken_ports = taken_ports.into_iter().take(CHECK_ENTRIES_MAX).collect();
        Ok(NodeNetCheck { peers, taken_ports, firewall_warnings })
    }
}

/// Asks for the counters of a node and of its running containers.
#[derive(Debug)]
pub struct ReadUsage;

impl NodeQuery for ReadUsage {
    const METHOD: Method = Method::Usage;
    type Request = ();
    type Frame = String;
    type Answer = Reading;

    fn deadline(&self) -> Duration {
        REPORT_DEADLINE
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) {}

    fn check(&self, text: Self::Frame) -> Result<Self::Answer, RpcError> {
        if text.len() > READING_BYTES_MAX {
            let message =
                "the node's statistics are larger than 1 MiB: run `shoal stats` on that node";
            return Err(RpcError::new(ErrorCode::ResourceExhausted, message));
        }
        let mut reading: Reading = json::read(&text)?;
        for container in &mut reading.containers {
            let texts = [&mut container.id, &mut container.name];
            texts.into_iter().chain(&mut container.service).for_each(make_printable);
        }
        Ok(reading)
    }
}

/// Requests a node's part of the usage history.
#[derive(Debug)]
pub struct ReadUsageHistory {
    pub query: usage::Query,
    /// The length of the time span that the user has asked for.
    pub seconds: u32,
}

impl NodeQuery for ReadUsageHistory {
    const METHOD: Method = Method::Resources;
    const IS_REPEATABLE: bool = false;
    type Request = String;
    type Frame = String;
    type Answer = UsageHistory;

    fn deadline(&self) -> Duration {
        history_deadline(self.seconds)
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self::Request {
        json::write(&ResourcesRequest::Usage(self.query.clone()))
    }

    /// No further limits are checked here, because [`usage::merge`] bounds the columns and the
    /// names.
    fn check(&self, text: Self::Frame) -> Result<Self::Answer, RpcError> {
        json::read_resources(&text)
    }
}

/// Requests a node's part of the request history.
#[derive(Debug)]
pub struct ReadRequestHistory {
    pub query: requests::Query,
    /// The length of the time span that the user has asked for.
    pub seconds: u32,
}

impl NodeQuery for ReadRequestHistory {
    const METHOD: Method = Method::RequestHistory;
    const IS_REPEATABLE: bool = false;
    type Request = requests::Query;
    type Frame = requests::Share;
    type Answer = requests::Share;

    fn deadline(&self) -> Duration {
        history_deadline(self.seconds)
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self::Request {
        self.query.clone()
    }

    /// Nothing is checked here, because [`requests::merge`] bounds the steps and the names.
    fn check(&self, share: Self::Frame) -> Result<Self::Answer, RpcError> {
        Ok(share)
    }
}

/// Requests a breakdown of a node's disk usage.
#[derive(Debug)]
pub struct MeasureDisk;

impl NodeQuery for MeasureDisk {
    const METHOD: Method = Method::Resources;
    const IS_REPEATABLE: bool = false;
    type Request = String;
    type Frame = String;
    type Answer = NodeDisk;

    fn deadline(&self) -> Duration {
        DISK_DEADLINE
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self::Request {
        json::write(&ResourcesRequest::Disk)
    }

    fn check(&self, text: Self::Frame) -> Result<Self::Answer, RpcError> {
        let mut disk: NodeDisk = json::read_resources(&text)?;
        disk.kinds.sort_by_key(|share| share.kind);
        disk.kinds.dedup_by_key(|share| share.kind);
        disk.largest.truncate(LARGEST_MAX);
        disk.largest.iter_mut().for_each(|item| make_printable(&mut item.name));
        Ok(disk)
    }
}

/// Tells a node to free disk space.
#[derive(Debug)]
pub struct PruneDisk {
    pub request: PruneNode,
    /// Who requested the prune: the name of a login, or `USER@NODE`. The node records this in its
    /// events.
    pub author: String,
}

impl NodeQuery for PruneDisk {
    const METHOD: Method = Method::Resources;
    const IS_REPEATABLE: bool = false;
    type Request = String;
    type Frame = String;
    type Answer = NodePruned;

    fn deadline(&self) -> Duration {
        DISK_DEADLINE
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self::Request {
        json::write(&ResourcesRequest::Prune {
            request: self.request.clone(),
            author: self.author.clone(),
        })
    }

    fn check(&self, text: Self::Frame) -> Result<Self::Answer, RpcError> {
        let mut pruned: NodePruned = json::read_resources(&text)?;
        pruned.kinds.sort_by_key(|share| share.kind);
        pruned.kinds.dedup_by_key(|share| share.kind);
        Ok(pruned)
    }
}

/// Asks which of these absolute paths a node lacks.
#[derive(Debug)]
pub struct FindMissingPaths(pub Vec<String>);

impl NodeQuery for FindMissingPaths {
    const METHOD: Method = Method::MissingPaths;
    type Request = Vec<String>;
    type Frame = Vec<String>;
    type Answer = Vec<String>;

    fn deadline(&self) -> Duration {
        REPORT_DEADLINE
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self::Request {
        self.0.clone()
    }

    /// Keeps only the paths that were in the request, without duplicates.
    fn check(&self, missing: Self::Frame) -> Result<Self::Answer, RpcError> {
        Ok(self.0.iter().filter(|path| missing.contains(path)).cloned().collect())
    }
}

/// Asks a node to list the backups in a repository, oldest first.
#[derive(Debug)]
pub struct ListBackups(pub BackupQuery);

impl NodeQuery for ListBackups {
    const METHOD: Method = Method::ListBackups;
    type Request = BackupQuery;
    type Frame = Vec<ListedBackup>;
    type Answer = Vec<ListedBackup>;

    /// The deadline allows for a distant repository.
    fn deadline(&self) -> Duration {
        Duration::from_secs(150)
    }

    /// A node that is down is asked too. The caller has chosen it, and it may be the only one that
    /// has the repository.
    fn asks_down_node(&self) -> bool {
        true
    }

    fn request(&self) -> Self::Request {
        self.0.clone()
    }

    /// Makes the backups' text fields printable, and sorts the backups by time. Their number is
    /// limited only by the frame size: no backup is omitted, because it may be the one that the
    /// user needs.
    fn check(&self, mut listed: Self::Frame) -> Result<Self::Answer, RpcError> {
        for backup in &mut listed {
            backup.with.truncate(GROUP_NAMES_MAX);
            let texts = [&mut backup.snapshot, &mut backup.volume, &mut backup.host];
            texts.into_iter().chain(&mut backup.with).for_each(make_printable);
        }
        listed.sort_by_key(|backup| backup.at);
        Ok(listed)
    }
}

/// Asks a node to read one file of a backup. The response is a stream.
#[derive(Debug)]
pub struct ReadBackupFile(pub FileQuery);

impl NodeQuery for ReadBackupFile {
    const METHOD: Method = Method::ReadBackup;
    const IS_LONG: bool = true;
    type Request = FileQuery;
    type Frame = FilePart;
    type Answer = FilePart;

    fn deadline(&self) -> Duration {
        Duration::from_secs(20)
    }

    /// As for [`ListBackups`], a node that is down is asked too, because it may be the only one
    /// that has the repository.
    fn asks_down_node(&self) -> bool {
        true
    }

    fn request(&self) -> Self::Request {
        self.0.clone()
    }

    /// The bytes are passed on frame by frame, and never shown as text.
    fn check(&self, part: Self::Frame) -> Result<Self::Answer, RpcError> {
        Ok(part)
    }
}

/// Requests the events in a node's journal. The response is a stream that starts immediately: see
/// [`crate::events()`].
#[derive(Debug)]
pub struct ReadEvents(pub events::Query);

impl NodeQuery for ReadEvents {
    const METHOD: Method = Method::Events;
    type Request = String;
    type Frame = String;
    type Answer = Option<events::Frame>;

    fn deadline(&self) -> Duration {
        STREAM_DEADLINE
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self::Request {
        json::write(&self.0)
    }

    /// Parses a frame. Returns `None` for a frame that must be skipped, such as one that only a
    /// newer version understands.
    fn check(&self, text: Self::Frame) -> Result<Self::Answer, RpcError> {
        Ok(events::Frame::parse(&text))
    }
}

/// Asks for a page of a node's audit records.
#[derive(Debug)]
pub struct ReadAudit(pub audit::Query);

impl NodeQuery for ReadAudit {
    const METHOD: Method = Method::Audit;
    type Request = audit::Query;
    type Frame = audit::Page;
    type Answer = audit::Page;

    fn deadline(&self) -> Duration {
        AUDIT_DEADLINE
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self::Request {
        self.0.clone()
    }

    fn check(&self, page: Self::Frame) -> Result<Self::Answer, RpcError> {
        let records = page.records.into_iter().take(audit::PAGE_RECORDS_MAX);
        Ok(audit::Page { records: records.map(audit::Record::bounded).collect(), ..page })
    }
}

/// Asks how full a node's audit journals are, and up to which record they have been sent.
#[derive(Debug)]
pub struct ReadAuditState;

impl NodeQuery for ReadAuditState {
    const METHOD: Method = Method::AuditState;
    type Request = ();
    type Frame = audit::LogState;
    type Answer = audit::LogState;

    fn deadline(&self) -> Duration {
        AUDIT_DEADLINE
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self::Request {}

    fn check(&self, mut state: Self::Frame) -> Result<Self::Answer, RpcError> {
        state.journals.truncate(AUDIT_JOURNALS_MAX);
        let troubles = state.deliveries.values_mut().filter_map(|sent| sent.trouble.as_mut());
        for text in troubles.map(|trouble| &mut trouble.message).chain(&mut state.problem) {
            *text = printable(text, TEXT_LENGTH_MAX);
        }
        Ok(state)
    }
}

/// Asks for the logs of tasks. The answer is a stream: see [`crate::task_logs()`].
#[derive(Debug)]
pub struct ReadTaskLogs(pub LogsRequest);

impl NodeQuery for ReadTaskLogs {
    const METHOD: Method = Method::TaskLogs;
    type Request = LogsRequest;
    type Frame = LogLine;
    type Answer = LogLine;

    fn deadline(&self) -> Duration {
        STREAM_DEADLINE
    }

    /// A node that is marked down is queried too, if the request lists tasks. It may be unreachable
    /// only for the leader, and still have the last lines of its tasks.
    fn asks_down_node(&self) -> bool {
        !self.0.task_ids.is_empty()
    }

    fn request(&self) -> Self::Request {
        self.0.clone()
    }

    /// Nothing is checked here. A log line is whatever the program wrote, and lines are passed on
    /// one at a time. The caller knows which tasks the node has.
    fn check(&self, line: Self::Frame) -> Result<Self::Answer, RpcError> {
        Ok(line)
    }
}

/// Asks for a tunnel into a task. The node confirms with one frame, and then the call carries
/// bytes.
#[derive(Debug)]
pub struct ReachTask(pub ReachRequest);

impl NodeQuery for ReachTask {
    const METHOD: Method = Method::Reach;
    const IS_LONG: bool = true;
    type Request = ReachRequest;
    type Frame = ();
    type Answer = ();

    /// The deadline is longer than the time that a node waits for a task's port.
    fn deadline(&self) -> Duration {
        Duration::from_secs(20)
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self::Request {
        self.0.clone()
    }

    fn check(&self, (): Self::Frame) -> Result<Self::Answer, RpcError> {
        Ok(())
    }
}

/// The deadline for a query of `seconds` of history. It grows by a second for every two hours that
/// the node must read.
fn history_deadline(seconds: u32) -> Duration {
    REPORT_DEADLINE + Duration::from_secs((seconds / 7_200).into())
}

fn make_printable(text: &mut String) {
    *text = printable(text, TEXT_LENGTH_MAX);
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_wire::v1::usage::ContainerUsage;

    #[test]
    fn a_nodes_answers_are_bounded_and_can_not_drive_a_terminal() {
        let container = ContainerUsage { name: "a\x1b[2J".to_owned(), ..Default::default() };
        let reading = Reading { containers: vec![container], ..Reading::default() };
        let reading = ReadUsage.check(json::write(&reading)).unwrap();
        assert!(!reading.containers[0].name.contains('\x1b'));
        let huge = format!("[{}0]", "0,".repeat(READING_BYTES_MAX));
        assert_eq!(ReadUsage.check(huge).unwrap_err().code, ErrorCode::ResourceExhausted);
        assert!(ReadUsage.check("[".repeat(100_000)).is_err());
        let many = format!("[{}[]]", "[],".repeat(10_000));
        assert_eq!(MeasureDisk.check(many).unwrap_err().code, ErrorCode::ResourceExhausted);
    }

    #[test]
    fn the_requests_about_resources_are_those_of_the_first_release() {
        assert_eq!(MeasureDisk.request(), r#""Disk""#);
        let prune = PruneDisk { request: PruneNode::default(), author: "ann@one".to_owned() };
        assert_eq!(
            prune.request(),
            r#"{"Prune":{"request":{"AllImages":false,"Containers":false,"Volumes":[]},"author":"ann@one"}}"#
        );
        let query = usage::Query { select: usage::Select::Node, span: usage::Span::new(60, 60, 1) };
        assert_eq!(
            ReadUsageHistory { query, seconds: 60 }.request(),
            r#"{"Usage":{"select":"Node","span":{"start_s":0,"step_s":60,"points":1}}}"#
        );
    }
}
