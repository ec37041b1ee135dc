//! The forms that log records, snapshots and Raft's messages have on disk and on the wire.
//!
//! These types are separate from the Raft library's types, so that an update of the library can't
//! change a format. All of them go through [`shoal_model::codec`].

use super::commands::Commands;
use super::types::{
    Entry, LeaderId, LogId, Membership, Payload, Proposal, SnapshotMeta, StoredMembership, Vote,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use shoal_model::cluster::node::KeyDigest;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::primitives::error::ReportedError;
use shoal_model::{NodeId, RaftNodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// A log id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireLogId {
    term: u64,
    leader: RaftNodeId,
    index: u64,
}

impl From<&LogId> for WireLogId {
    fn from(id: &LogId) -> Self {
        Self { term: id.leader_id.term, leader: id.leader_id.node_id, index: id.index }
    }
}

impl From<WireLogId> for LogId {
    fn from(id: WireLogId) -> Self {
        LogId { leader_id: LeaderId { term: id.term, node_id: id.leader }, index: id.index }
    }
}

/// Converts an optional log id to its wire form.
pub(crate) fn log_id_to_wire(id: Option<&LogId>) -> Option<WireLogId> {
    id.map(WireLogId::from)
}

/// Converts an optional log id from its wire form.
pub(crate) fn log_id_from_wire(id: Option<WireLogId>) -> Option<LogId> {
    id.map(LogId::from)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireVote {
    term: u64,
    candidate: RaftNodeId,
    committed: bool,
}

impl From<&Vote> for WireVote {
    fn from(vote: &Vote) -> Self {
        Self {
            term: vote.leader_id.term,
            candidate: vote.leader_id.node_id,
            committed: vote.committed,
        }
    }
}

impl From<WireVote> for Vote {
    fn from(vote: WireVote) -> Self {
        Vote {
            leader_id: LeaderId { term: vote.term, node_id: vote.candidate },
            committed: vote.committed,
        }
    }
}

/// A membership: one set of voters, or two while it changes, and where every member listens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireMembership {
    voters: Vec<BTreeSet<RaftNodeId>>,
    members: BTreeMap<RaftNodeId, (NodeId, SocketAddr)>,
    keys: BTreeMap<RaftNodeId, KeyDigest>,
}

impl From<&Membership> for WireMembership {
    fn from(membership: &Membership) -> Self {
        Self {
            voters: membership.get_joint_config().clone(),
            members: membership
                .nodes()
                .map(|(id, peer)| (*id, (peer.node_id, peer.addr)))
                .collect(),
            keys: membership.nodes().filter_map(|(id, peer)| Some((*id, peer.key?))).collect(),
        }
    }
}

/// A membership whose voters are not all members.
#[derive(Debug, thiserror::Error)]
#[error("a membership names voters that are not members")]
pub(crate) struct InvalidMembership;

impl TryFrom<WireMembership> for Membership {
    type Error = InvalidMembership;

    fn try_from(membership: WireMembership) -> Result<Self, InvalidMembership> {
        let members: BTreeMap<RaftNodeId, ManagerPeer> = membership
            .members
            .into_iter()
            .map(|(id, (node_id, addr))| {
                (id, ManagerPeer { node_id, addr, key: membership.keys.get(&id).copied() })
            })
            .collect();
        Membership::new(membership.voters, members).map_err(|_| InvalidMembership)
    }
}

/// The payload of an entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum WirePayload {
    /// Nothing: a new leader's first entry.
    Blank,
    Command {
        level: u32,
        bytes: Bytes,
    },
    /// A change of members.
    Membership(WireMembership),
    Commands {
        level: u32,
        /// The encoded commands, in order.
        commands: Commands,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireEntry {
    id: WireLogId,
    payload: WirePayload,
}

impl WireEntry {
    pub(crate) fn log_id(&self) -> LogId {
        self.id.into()
    }
}

impl From<&Entry> for WireEntry {
    fn from(entry: &Entry) -> Self {
        let payload = match &entry.payload {
            Payload::Blank => WirePayload::Blank,
            Payload::Normal(proposal) => match proposal.commands.single() {
                Some(command) => {
                    WirePayload::Command { level: proposal.level, bytes: command.clone() }
                }
                None => WirePayload::Commands {
                    level: proposal.level,
                    commands: proposal.commands.clone(),
                },
            },
            Payload::Membership(membership) => WirePayload::Membership(membership.into()),
        };
        Self { id: (&entry.log_id).into(), payload }
    }
}

impl WireEntry {
    pub(crate) fn into_entry(self) -> Result<Entry, InvalidMembership> {
        let entry = self;
        let payload = match entry.payload {
            WirePayload::Blank => Payload::Blank,
            WirePayload::Command { level, bytes } => {
                Payload::Normal(Proposal { level, commands: bytes.into() })
            }
            WirePayload::Commands { level, commands } => {
                Payload::Normal(Proposal { level, commands })
            }
            WirePayload::Membership(membership) => Payload::Membership(membership.try_into()?),
        };
        Ok(Entry { log_id: entry.id.into(), payload })
    }
}

/// One operation in the log's history on disk. New variants must be added at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Record {
    /// The values carried over from earlier segments; the first record of a segment.
    State {
        vote: Option<WireVote>,
        /// Last entry known to be committed.
        committed: Option<WireLogId>,
        /// The last entry that was purged because a snapshot covers it.
        purged: Option<WireLogId>,
    },
    /// A new vote.
    Vote(WireVote),
    /// A new last committed entry.
    Committed(Option<WireLogId>),
    /// An entry, right after the last one.
    Entry(WireEntry),
    /// The entries after this one are discarded.
    TruncateAfter(Option<WireLogId>),
    /// Entries up to this one are in a snapshot.
    Purge(WireLogId),
}

/// Describes the state that a snapshot represents.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct WireSnapshotMeta {
    last: Option<WireLogId>,
    membership_at: Option<WireLogId>,
    membership: WireMembership,
}

impl From<&SnapshotMeta> for WireSnapshotMeta {
    fn from(meta: &SnapshotMeta) -> Self {
        Self {
            last: log_id_to_wire(meta.last_log_id.as_ref()),
            membership_at: log_id_to_wire(meta.last_membership.log_id().as_ref()),
            membership: meta.last_membership.membership().into(),
        }
    }
}

impl TryFrom<WireSnapshotMeta> for SnapshotMeta {
    type Error = InvalidMembership;

    fn try_from(meta: WireSnapshotMeta) -> Result<Self, InvalidMembership> {
        Ok(SnapshotMeta {
            last_log_id: log_id_from_wire(meta.last),
            last_membership: StoredMembership::new(
                log_id_from_wire(meta.membership_at),
                meta.membership.try_into()?,
            ),
        })
    }
}

/// The first message on every Raft stream. A manager that was removed and has rejoined has a new
/// Raft id, and must not accept messages meant for the old one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) from: RaftNodeId,
    pub(crate) to: RaftNodeId,
}

/// The newest membership in a manager's log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Members {
    /// The last entry of the manager's log.
    pub(crate) last: Option<WireLogId>,
    pub(crate) members: Vec<ManagerPeer>,
}

/// Entries of the leader.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AppendRequest {
    pub(crate) vote: WireVote,
    pub(crate) prev: Option<WireLogId>,
    pub(crate) entries: Vec<WireEntry>,
    pub(crate) committed: Option<WireLogId>,
}

/// Answer to each [`AppendRequest`], in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum AppendReply {
    /// The log has durably stored everything up to this entry.
    Matching(Option<WireLogId>),
    /// The log has a different entry at this index, or none.
    Conflict(WireLogId),
    /// There is a newer leader or candidate.
    HigherVote(WireVote),
    /// This manager has stopped. The string gives the reason.
    Stopped(String),
}

/// A vote request or a pre-vote request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    pub(crate) vote: WireVote,
    pub(crate) last: Option<WireLogId>,
    pub(crate) transfer: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteReply {
    pub(crate) vote: WireVote,
    pub(crate) granted: bool,
    pub(crate) last: Option<WireLogId>,
}

/// The leader transfers leadership to `to`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransferRequest {
    pub(crate) from_leader: WireVote,
    pub(crate) to: RaftNodeId,
    pub(crate) last: Option<WireLogId>,
}

/// The answer to a `TransferRequest`. An error says why it was not carried out.
pub(crate) type TransferReply = Result<(), ReportedError>;

/// The messages of a snapshot transfer: a header, the pages, and an end marker.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SnapshotMessage {
    Head {
        /// The leader's vote.
        vote: WireVote,
        meta: WireSnapshotMeta,
    },
    /// A piece of the state.
    Page(Bytes),
    /// Last: all pages were sent.
    End {
        /// How many pages there were.
        pages: u64,
    },
}

/// The receiver's vote once the snapshot is installed, or why it is not.
pub(crate) type SnapshotReply = Result<WireVote, ReportedError>;
