//! The control API: a manager's interface for the nodes' Docker API and for other managers.
//!
//! One stream per request: the client sends one [`ControlRequest`], the server answers with frames
//! `Result<ControlResponse, RpcError>`. Lists come as several `…s` frames, each with at most
//! [`PAGE_ITEMS_MAX`] items, closed by [`ControlResponse::End`]; every other answer is one frame.
//! Reads are linearizable. A manager that does not lead passes the request on to the leader with
//! the caller's identity.

mod builds;
mod plan;
mod progress;
pub mod redact;
mod replacement;
pub mod request;
mod response;
mod review;
mod view;
mod watch;

pub use builds::{BuildPart, BuildPlan, BuildSite, ImageUser, WantedBuild};
pub use plan::{
    GroupLoss, LabelRouteChange, LostVolume, MemberLoss, NodeLoss, PlannedTask, ServicePlan,
    TaskStep,
};
pub use progress::{
    CanaryHealth, CanaryView, Deployed, LockedStack, MemberView, NeededBind, Phase, PreviewView,
    Running, ServiceProgress, SparedService, StackChange, StackSummary, StackView, TaskFailure,
    VersionProgress, VersionStatus,
};
pub use replacement::{HeldVolume, Pin, Replacement, Rescue};
pub use request::{ControlRequest, Request, Steering};
pub use response::{ControlResponse, PAGE_ITEMS_MAX, Response};
pub use review::{GroupWait, PlannedChange, Review};
pub use view::{
    Explanation, NetworkView, NodeNetworkView, NodeRefusal, NodeView, RouteBackend, RouteState,
    RouteView, ServiceView, TaskExplanation,
};
pub use watch::{WatchEvent, WatchKind, WatchRequest, WatchStart};

use crate::codec::{Added, Setting};
use crate::rpc::{ErrorCode, RpcError};
use crate::{CredentialId, Labels, NodeId, NodeRole, TaskId, Timestamp};
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// A request that a manager forwards to the leader. A recipient that is not the leader returns
/// [`crate::rpc::ErrorCode::NotLeader`], so a request is forwarded only once. Requests never
/// contain other requests, because malicious input could nest them until the reader's stack
/// overflows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardedRequest {
    /// The node that sent the original request.
    pub caller: NodeId,
    /// The user who called the forwarding manager's API, if the request came through that API.
    pub user: Option<String>,
    /// Whether this is a retry of an attempt that may already have taken effect.
    pub repeated: bool,
    pub request: ControlRequest,
    /// The credential that the user logged in with. `None` means root, so a leader that can't
    /// decode this field must reject the request.
    #[serde(default, with = "Setting::<9, 610>")]
    pub credential: Option<CredentialId>,
}

/// Returns the single object among `matches` that the user's `text` refers to.
///
/// # Errors
/// There is none, or there are several. The messages are Docker's.
pub fn only_match<T>(
    kind: &str,
    text: &str,
    mut matches: impl Iterator<Item = T>,
) -> Result<T, RpcError> {
    match (matches.next(), matches.count()) {
        (None, _) => Err(RpcError::new(ErrorCode::NotFound, format!("{kind} {text} not found"))),
        (Some(object), 0) => Ok(object),
        (Some(_), more) => {
            let message = format!("{kind} {text} is ambiguous ({} matches found)", more + 1);
            Err(RpcError::new(ErrorCode::InvalidArgument, message))
        }
    }
}

/// Asks to join the cluster: the caller has no certificate yet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinRequest {
    /// Secret half of the token.
    pub secret: crate::primitives::redacted::Redacted<String>,
    /// PKCS#10 DER, signed with the node's key.
    pub signing_request_der: Vec<u8>,
    /// The node's initial availability (`--availability`).
    pub availability: crate::cluster::node::Availability,
    /// The newest feature level that the node supports.
    pub feature_level_max: u32,
}

/// A certificate for the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateResponse {
    pub node_id: NodeId,
    /// The role in the certificate.
    pub role: NodeRole,
    pub certificate_der: Vec<u8>,
    pub root_der: Vec<u8>,
    /// Managers to talk to.
    pub managers: Vec<crate::messages::session::ManagerPeer>,
    /// See [`crate::ClusterSpec::data_path_port`].
    pub data_path_port: Option<u16>,
    /// See [`crate::cluster::Trust::other_root_der`].
    pub other_root_der: Option<Vec<u8>>,
}

/// Asks for a new certificate with the key of the old one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RenewRequest {
    /// PKCS#10 DER, signed with the node's key.
    pub signing_request_der: Vec<u8>,
}

/// The request of a node that is leaving the cluster permanently ([`crate::rpc::Method::Leave`]).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum LeaveRequest {
    /// The node's tasks are taken out of rotation, stopped within their grace period and replaced
    /// elsewhere.
    Drain,
    /// No task is running on the leaving node any more.
    Gone,
}

/// Asks to become a member of Raft.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftJoinRequest {
    /// Where peers reach the new manager's control port.
    pub addr: SocketAddr,
}

/// The answer to a request to join Raft.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftJoinResponse {
    pub raft_id: crate::RaftNodeId,
    pub members: Vec<(crate::RaftNodeId, NodeId, SocketAddr)>,
}

/// Asks to replace the caller's Raft member with a new one, because its log is damaged or missing.
/// The response is empty; a subsequent [`RaftJoinRequest`] returns the new id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftRejoinRequest {
    /// The Raft id to retire. If the node already has a different id, nothing changes, so the
    /// request is safe to retry.
    pub old: crate::RaftNodeId,
}

/// Asks a node for the log of a task's container.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LogsRequest {
    /// The tasks whose logs are requested. An empty list selects no task.
    pub task_ids: Vec<TaskId>,
    /// Keep streaming new lines as they arrive.
    pub follow: bool,
    /// Lines of standard output.
    pub stdout: bool,
    /// Lines of standard error.
    pub stderr: bool,
    /// Lines before this time are left out.
    pub since: Option<Timestamp>,
    /// Lines after this time are left out.
    pub until: Option<Timestamp>,
    /// Only the last N lines of each container.
    pub tail: Option<u64>,
    /// Restricts the response to this container of the tasks. Can't be combined with `follow`.
    pub container_id: Option<crate::ContainerId>,
    /// Return only the lines that match this regular expression. `tail` then counts only matching
    /// lines.
    pub grep: Option<String>,
    /// Also return the retained logs of these services' removed containers. Those logs are never
    /// followed.
    pub removed_of: Vec<crate::ServiceId>,
    /// Limits the logs of `removed_of` to the tasks whose ids begin with this prefix. An older node
    /// ignores the prefix.
    #[serde(default, with = "Added::<10, 860>")]
    pub task_prefix: String,
}

/// A line of a log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogLine {
    pub task_id: TaskId,
    /// When it was written.
    pub at: Timestamp,
    /// Whether the line comes from standard error.
    pub stderr: bool,
    /// The line with its line feed.
    pub data: Vec<u8>,
    /// Attributes, for `--details`.
    pub attributes: Labels,
    /// The service and slot of a removed container. They are included because the managers may have
    /// deleted its task.
    pub removed_from: Option<(crate::ServiceId, u64)>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;

    #[test]
    fn request_that_is_nested_in_itself_is_refused() {
        let caller_and_flag = codec::encode(&(NodeId::from_bits(0), false)).unwrap();
        for variant in 0..64 {
            let layer = [&[variant], &caller_and_flag[1..]].concat();
            let mut bytes = vec![codec::FORMAT_PLAIN];
            bytes.extend(layer.repeat(100_000));
            let read = codec::decode::<ControlRequest>(&bytes);
            assert!(read.is_err(), "variant {variant}");
        }
    }
}
