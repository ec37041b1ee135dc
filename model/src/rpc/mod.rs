//! Remote calls: the methods, who may call them, and how they fail.

pub mod query;

use serde::{Deserialize, Serialize};

/// An RPC method. The numbers are part of the wire format and are never reused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[repr(u16)]
pub enum Method {
    /// Exchange a join token and a signing request for a certificate.
    Join = 1,
    /// Exchange a signing request, authenticated by the old (possibly expired) key, for a new
    /// certificate.
    Readmit = 2,
    /// Requests a new certificate over a connection that is authenticated with a valid one.
    RenewCertificate = 10,
    /// The dispatcher session ([`crate::messages::session`]).
    Session = 11,
    /// The node leaves the cluster for good.
    Leave = 12,
    /// The network state of the node ([`crate::messages::netstate`]).
    NetFeed = 13,
    /// Requests addresses for the calling node's containers, or announces that the node's proxy
    /// will stop.
    Attach = 14,
    /// The locations of images ([`crate::messages::images::ImageRequest`]).
    Images = 15,
    /// The leader's volume instructions to the node, and the node's reports
    /// ([`crate::volume::feed`]).
    VolumeFeed = 16,
    /// Raft: append entries.
    RaftAppend = 20,
    RaftVote = 21,
    /// Raft: a snapshot, streamed.
    RaftSnapshot = 22,
    /// Raft: transfer of leadership.
    RaftTransferLeader = 23,
    /// Raft: pre-vote request.
    RaftPreVote = 24,
    /// A manager asks to become a member of Raft.
    RaftJoin = 25,
    /// A request of the control API ([`crate::control`]).
    Control = 40,
    /// A stream of store events of the control API.
    ControlWatch = 41,
    /// A request of the control API that a manager passes on to the leader.
    ControlForward = 42,
    /// Logs of one container, from the node that runs it.
    TaskLogs = 60,
    /// The node's report on the paths to its peers.
    NetCheck = 61,
    /// Counters of the node and its containers, as JSON text.
    Usage = 62,
    /// Parts of an image ([`crate::messages::images::PeerRequest`]).
    Pieces = 63,
    /// Tells the node to download an image ([`crate::messages::images::TakeImage`]).
    TakeImage = 64,
    /// Transfers the files of a volume that is being moved, from its primary node to the target
    /// node.
    VolumeFiles = 65,
    /// A snapshot of a volume, from its primary node to a standby copy.
    VolumeSnapshot = 66,
    /// The backups in a repository ([`crate::volume::feed::BackupQuery`]).
    ListBackups = 67,
    /// A tunnel into a task ([`crate::messages::task_access::ReachRequest`]).
    Reach = 100,
    /// Raft: the members according to the called manager's log.
    RaftMembers = 26,
    /// Queries the node's resource usage history or disk usage, or prunes the node. Request and
    /// response are JSON text.
    Resources = 80,
    /// Streams the node's stored events and new events, as JSON texts.
    Events = 70,
    /// The resource usage of the listed tasks ([`crate::service::automation::TaskLoad`]).
    TaskLoads = 90,
    /// One file of a backup ([`crate::volume::restore::FileQuery`]).
    ReadBackup = 68,
    /// Which of the listed paths the node lacks.
    MissingPaths = 91,
    /// Which of the listed uploaded bind mounts have been written to by tasks on the node.
    WrittenCopies = 97,
    /// Returns the request counts of the node's proxy for the last day.
    RequestHistory = 110,
    /// The state of the node's proxy and of its ports
    /// ([`crate::route::reachability::CheckIngress`]).
    CheckIngress = 111,
    /// Asks the node to try connecting to the ports of an ingress node
    /// ([`crate::route::reachability::ConnectToIngress`]).
    ConnectToIngress = 112,
    /// Whether the node's proxy serves ([`crate::route::reachability::CheckProxy`]).
    CheckProxy = 120,
    /// The floating IPs that the node is to hold ([`crate::ingress::floating_ip::HoldAddresses`]).
    HoldAddresses = 130,
    /// Whether the manager listens on the access port ([`crate::access::port::CheckAccessPort`]).
    CheckAccessPort = 150,
    /// A page of the node's audit records.
    Audit = 145,
    /// Returns how full the node's audit journals are, and how much of their content has been sent.
    AuditState = 146,
    /// A manager that has lost its log asks for a new Raft id
    /// ([`crate::control::RaftRejoinRequest`]).
    RaftRejoin = 160,
    /// Raft: the leader notifies a member that the member's log is missing an entry that it had
    /// acknowledged.
    RaftLogLost = 161,
    /// Inspects the given host paths on the node ([`crate::storage::host_path::InspectPaths`]).
    InspectPaths = 92,
    /// The memory of the node and of its tasks ([`crate::monitoring::readings::ReadMemory`]).
    Memory = 93,
    /// A project's state in the node's Docker, or one step of its migration. Request and response
    /// are JSON text.
    Docker = 170,
    /// A machine requests permission to act under its node identity, which guards against clones
    /// ([`crate::cluster::clones::AdmitMachine`]).
    AdmitMachine = 180,
    /// Returns the [`crate::primitives::id::BootId`] of the called machine, to a caller that has
    /// the same node key.
    Boot = 181,
    /// A heartbeat on a separate stream, while the session is busy
    /// ([`crate::messages::session::ProlongLease`]).
    ProlongLease = 17,
    /// A manager announces the managers' new addresses
    /// ([`crate::messages::relocation::Relocation`]).
    Relocate = 182,
    /// The node's records of failed requests
    /// ([`crate::route::failed_requests::ReadFailedRequests`]).
    FailedRequests = 113,
    /// [`Self::NetFeed`] relayed through a manager other than the leader, for a node that can't
    /// reach the leader.
    RelayedNetFeed = 190,
    /// The relaying manager's call to the leader for a relayed feed. Its first frame is the node's
    /// id.
    ForwardedNetFeed = 191,
    /// Which directories have an SQLite file ([`crate::storage::sqlite::FindSqlite`]).
    FindSqlite = 192,
    /// Probes the tasks of some routes, and returns their responses
    /// ([`crate::route::probe::ProbeRoutes`]).
    ProbeRoutes = 193,
}

/// The rights that a method needs, or that a caller has. Each level includes those before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Access {
    /// Anyone, also without a certificate.
    Open,
    /// A certificate signed by the cluster's root CA. This proves little: a certificate stays valid
    /// after its node is removed, and a former manager can sign one for any id.
    Certificate,
    /// The key of a node of the cluster.
    Node,
    /// The key of a node that has the manager role.
    Manager,
    /// The key of a member of Raft.
    Member,
}

impl Method {
    /// All methods.
    pub const ALL: [Self; 56] = [
        Self::Join,
        Self::Readmit,
        Self::RenewCertificate,
        Self::Session,
        Self::AdmitMachine,
        Self::Boot,
        Self::Relocate,
        Self::Leave,
        Self::NetFeed,
        Self::RelayedNetFeed,
        Self::ForwardedNetFeed,
        Self::ProlongLease,
        Self::Attach,
        Self::RaftAppend,
        Self::RaftVote,
        Self::RaftSnapshot,
        Self::RaftTransferLeader,
        Self::RaftPreVote,
        Self::RaftLogLost,
        Self::RaftJoin,
        Self::RaftRejoin,
        Self::RaftMembers,
        Self::CheckAccessPort,
        Self::Control,
        Self::ControlWatch,
        Self::ControlForward,
        Self::TaskLogs,
        Self::Events,
        Self::Audit,
        Self::AuditState,
        Self::NetCheck,
        Self::Usage,
        Self::TaskLoads,
        Self::Memory,
        Self::MissingPaths,
        Self::InspectPaths,
        Self::FindSqlite,
        Self::ProbeRoutes,
        Self::WrittenCopies,
        Self::Resources,
        Self::Images,
        Self::Pieces,
        Self::Docker,
        Self::TakeImage,
        Self::Reach,
        Self::VolumeFeed,
        Self::VolumeFiles,
        Self::VolumeSnapshot,
        Self::ListBackups,
        Self::ReadBackup,
        Self::HoldAddresses,
        Self::RequestHistory,
        Self::FailedRequests,
        Self::CheckIngress,
        Self::CheckProxy,
        Self::ConnectToIngress,
    ];

    /// Returns the access level that a caller needs for this method. This is the only place that
    /// defines it.
    pub const fn access(self) -> Access {
        match self {
            Self::Join | Self::Readmit => Access::Open,
            // A certificate is enough, because these handlers look up the key and tell a removed
            // node that it is removed.
            Self::RenewCertificate | Self::Session => Access::Certificate,
            // A certificate is enough, because these handlers compare the caller's key themselves.
            Self::AdmitMachine | Self::Boot | Self::Relocate => Access::Certificate,
            Self::Leave
            | Self::NetFeed
            | Self::RelayedNetFeed
            | Self::ProlongLease
            | Self::Attach
            | Self::Images
            | Self::Pieces
            | Self::VolumeFeed
            | Self::VolumeFiles
            | Self::VolumeSnapshot => Access::Node,
            Self::RaftAppend
            | Self::RaftVote
            | Self::RaftSnapshot
            | Self::RaftTransferLeader
            | Self::RaftLogLost
            | Self::RaftPreVote => Access::Member,
            Self::RaftJoin
            | Self::RaftRejoin
            | Self::RaftMembers
            | Self::Control
            | Self::ControlWatch
            | Self::ControlForward
            | Self::ForwardedNetFeed
            | Self::TaskLogs
            | Self::Events
            | Self::Audit
            | Self::AuditState
            | Self::NetCheck
            | Self::Usage
            | Self::TaskLoads
            | Self::Memory
            | Self::MissingPaths
            | Self::InspectPaths
            | Self::FindSqlite
            | Self::ProbeRoutes
            | Self::WrittenCopies
            | Self::Resources
            | Self::TakeImage
            | Self::ListBackups
            | Self::Docker
            | Self::ReadBackup
            | Self::HoldAddresses
            | Self::RequestHistory
            | Self::FailedRequests
            | Self::CheckIngress
            | Self::CheckAccessPort
            | Self::CheckProxy
            | Self::ConnectToIngress
            | Self::Reach => Access::Manager,
        }
    }

    /// The number on the wire.
    pub const fn number(self) -> u16 {
        self as u16
    }

    /// The method with that number.
    pub fn from_number(number: u16) -> Option<Self> {
        Self::ALL.into_iter().find(|method| method.number() == number)
    }
}

/// The kind of error of a failed call. Each API boundary maps it to a status or an exit code in a
/// single `match`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ErrorCode {
    /// The request is wrong; the same request will fail again.
    InvalidArgument,
    NotFound,
    /// The name or id is taken.
    AlreadyExists,
    /// The object changed meanwhile: read again and retry.
    Conflict,
    /// The request is not allowed in the current state, such as a demotion that would lose the
    /// quorum.
    FailedPrecondition,
    /// The caller's role or token does not allow it.
    PermissionDenied,
    /// A limit was reached.
    ResourceExhausted,
    /// There is no leader or no quorum, or the peer is unreachable. The caller may try again later.
    Unavailable,
    /// This node is not the leader; the caller may look for the leader and retry there.
    NotLeader,
    Internal,
    /// The change may have taken effect. Read the current state before retrying.
    OutcomeUnknown,
}

impl ErrorCode {
    /// Whether the same call may succeed later without a change.
    pub const fn is_retryable(self) -> bool {
        match self {
            Self::Unavailable | Self::NotLeader | Self::OutcomeUnknown => true,
            Self::InvalidArgument
            | Self::NotFound
            | Self::AlreadyExists
            | Self::Conflict
            | Self::FailedPrecondition
            | Self::PermissionDenied
            | Self::ResourceExhausted
            | Self::Internal => false,
        }
    }
}

/// The error of a failed call, as it is sent over the wire.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{message}")]
pub struct RpcError {
    pub code: ErrorCode,
    /// The user-facing error message, including the whole chain of causes.
    pub message: String,
}

impl RpcError {
    /// An error with `code` and `message`.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_joining_and_readmission_are_open() {
        let open: Vec<_> = Method::ALL.into_iter().filter(|m| m.access() == Access::Open).collect();
        assert_eq!(open, [Method::Join, Method::Readmit]);
    }

    #[test]
    fn numbers_name_methods() {
        for method in Method::ALL {
            assert_eq!(Method::from_number(method.number()), Some(method));
        }
        assert_eq!(Method::from_number(0), None);
    }
}
