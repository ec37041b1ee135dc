//! The types that Raft is instantiated with.
//!
//! The payload of a normal entry is a list of commands, encoded once by the proposer. The log, the
//! network and the followers treat them as opaque bytes, and only `apply` decodes them.

use super::commands::Commands;
use super::tokio_runtime::TokioRuntime;
use serde::{Deserialize, Serialize};
use shoal_model::RaftNodeId;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::store::command::Outcome;
use std::fmt;

/// The async runtime under Raft: tokio, with every random number drawn from a seed that spawned
/// tasks inherit.
pub(crate) type Rt = openraft_rt::deterministic_rng::DeterministicRng<TokioRuntime>;

openraft::declare_raft_types!(
    /// Raft as Shoal uses it.
    pub(crate) TypeConfig:
        D = Proposal,
        R = Response,
        NodeId = RaftNodeId,
        Node = ManagerPeer,
        AsyncRuntime = Rt,
);

pub(crate) type LogId = openraft::type_config::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::type_config::alias::VoteOf<TypeConfig>;
pub(crate) type Entry = openraft::type_config::alias::EntryOf<TypeConfig>;
pub(crate) type Payload = openraft::type_config::alias::PayloadOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<RaftNodeId, ManagerPeer>;
pub(crate) type StoredMembership = openraft::type_config::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::type_config::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type LeaderId = openraft::type_config::alias::LeaderIdOf<TypeConfig>;

/// A batch of commands to be replicated. Each command is applied atomically.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Proposal {
    /// Store feature level that a manager needs to apply them; readable without decoding the
    /// commands.
    pub(crate) level: u32,
    pub(crate) commands: Commands,
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} commands of {} bytes, level {}",
            self.commands.count(),
            self.commands.bytes_len(),
            self.level
        )
    }
}

/// The result of applying an entry: one outcome per command, none for Raft's own entries.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Response(pub(crate) Vec<Outcome>);

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.0)
    }
}
