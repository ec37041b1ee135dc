//! Logs one line when a manager stops responding and one when it recovers. Raft retries many times
//! a second, so single failures are not logged. Also records what each member has acknowledged, to
//! detect a member that has lost log entries.

use super::backlog::Backlog;
use super::freshness::Freshness;
use super::types::{LogId, Vote};
use parking_lot::{Mutex, MutexGuard};
use shoal_model::RaftNodeId;
use shoal_model::messages::session::ManagerPeer;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a manager must be unresponsive before that is logged.
const LOST_AFTER: Duration = Duration::from_secs(1);

/// After each packet of a long message, the message counts as still in transit for this long.
const ARRIVING_FOR: Duration = Duration::from_millis(400);

/// The members that have not responded since the last request to them.
#[derive(Clone, Default)]
pub(crate) struct Contacts {
    silent: Arc<Mutex<BTreeMap<RaftNodeId, Silence>>>,
    /// When a leader's message was last accepted.
    followed_at: Arc<Mutex<Option<Instant>>>,
    /// When a part of a long message from the leader last arrived.
    part_arrived_at: Arc<Mutex<Option<Instant>>>,
    acknowledged: Arc<Mutex<BTreeMap<RaftNodeId, Acknowledged>>>,
    pub(crate) backlog: Backlog,
    pub(crate) freshness: Arc<Mutex<Freshness>>,
}

/// The last entry that a member has reported as durable.
struct Acknowledged {
    /// The vote of the leader to which the member acknowledged the entry. Another leader may
    /// replace the entry.
    vote: Vote,
    index: u64,
    at: Instant,
}

struct Silence {
    peer: ManagerPeer,
    since: Instant,
    err: Option<String>,
    reported: bool,
}

impl Contacts {
    /// Records that a request is being sent. Attempts are tracked instead of failures, so that a
    /// member counts as unresponsive from the first unanswered request.
    pub(crate) fn calling(&self, id: RaftNodeId, peer: &ManagerPeer) {
        let mut silent = self.lock();
        let silence = silent.entry(id).or_insert_with(|| Silence {
            peer: peer.clone(),
            since: Instant::now(),
            err: None,
            reported: false,
        });
        if !silence.reported && silence.since.elapsed() >= LOST_AFTER {
            silence.reported = true;
            let err = silence.err.as_deref().unwrap_or("no answer");
            tracing::warn!(node_id = %peer.node_id, addr = %peer.addr, err, "manager is unreachable");
        }
    }

    pub(crate) fn failed(&self, id: RaftNodeId, err: &dyn std::fmt::Display) {
        if let Some(silence) = self.lock().get_mut(&id) {
            silence.err = Some(err.to_string());
        }
    }

    pub(crate) fn answered(&self, id: RaftNodeId) {
        if let Some(Silence { peer, since, reported: true, .. }) = self.lock().remove(&id) {
            let away_s = since.elapsed().as_secs();
            tracing::info!(node_id = %peer.node_id, addr = %peer.addr, away_s, "manager is reachable again");
        }
    }

    pub(crate) fn acknowledged(&self, id: RaftNodeId, vote: Vote, last: LogId) {
        let mut all = self.acknowledged.lock();
        if all.get(&id).is_none_or(|old| old.vote != vote || old.index < last.index) {
            all.insert(id, Acknowledged { vote, index: last.index, at: Instant::now() });
        }
    }

    /// Whether a member that reports that it `lacks` an entry had acknowledged that entry before
    /// the request was `sent`.
    pub(crate) fn has_forgotten(
        &self,
        id: RaftNodeId,
        vote: Vote,
        lacks: LogId,
        sent: Instant,
    ) -> bool {
        let all = self.acknowledged.lock();
        all.get(&id).is_some_and(|it| it.vote == vote && it.index >= lacks.index && it.at < sent)
    }

    /// Records that this member is following `leader`. A follower sends no requests, so reporting
    /// unreachable members is left to the leader.
    pub(crate) fn follow(&self, leader: RaftNodeId) {
        self.answered(leader);
        self.lock().clear();
        *self.followed_at.lock() = Some(Instant::now());
    }

    pub(crate) fn part_arrived(&self) {
        *self.part_arrived_at.lock() = Some(Instant::now());
    }

    /// Whether a long message from the leader is being received. That shows that the leader is
    /// alive, even if its heartbeats are queued behind the message's packets.
    pub(crate) fn is_leader_sending(&self) -> bool {
        self.part_arrived_at.lock().is_some_and(|at| at.elapsed() < ARRIVING_FOR)
    }

    pub(crate) fn leader_silence(&self) -> Option<Duration> {
        self.followed_at.lock().map(|at| at.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<RaftNodeId, Silence>> {
        self.silent.lock()
    }
}
