//! Support for tests: an in-memory consensus with one member, a manual clock, and deterministic
//! ids.

use async_trait::async_trait;
use parking_lot::Mutex;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::store::command::{ACTIONS_PER_COMMAND_MAX, Command, Outcome, StoreAction};
use shoal_model::{RaftNodeId, Timestamp, Version};
use shoal_rules::IdSource;
use shoal_store::Store;
use shoal_store::consensus::{Consensus, Leadership, Member, ProposeError, WallClock};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// A clock that stands still until it is moved.
#[derive(Debug, Default)]
pub(crate) struct ManualClock(AtomicI64);

impl ManualClock {
    /// Starts at `now`.
    pub(crate) const fn new(now: Timestamp) -> Self {
        Self(AtomicI64::new(now.0))
    }

    /// Advances the clock.
    pub(crate) fn advance(&self, by: Duration) {
        let next = self.now().plus(by);
        self.0.store(next.0, Ordering::Relaxed);
    }
}

impl WallClock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.0.load(Ordering::Relaxed))
    }
}

/// Ids that count up.
#[derive(Debug, Default)]
pub(crate) struct CountingIds(AtomicU64);

impl CountingIds {
    /// The first id is one more than `last`.
    pub(crate) const fn after(last: u64) -> Self {
        Self(AtomicU64::new(last))
    }
}

impl IdSource for CountingIds {
    fn bits(&self) -> u128 {
        u128::from(self.0.fetch_add(1, Ordering::Relaxed)) + 1
    }
}

/// An in-memory consensus with one member, which applies proposals immediately. Tests can queue
/// failures in advance.
pub(crate) struct LocalConsensus {
    store: Store,
    clock: Arc<dyn WallClock>,
    index: Mutex<u64>,
    leadership: watch::Sender<Leadership>,
    members: Mutex<Vec<Member>>,
    failures: Mutex<VecDeque<(ProposeError, Applied)>>,
}

/// Whether a proposal that fails takes effect nevertheless.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Applied {
    /// The proposal takes effect, and only the response is lost.
    Yes,
    /// The proposal has no effect.
    No,
}

impl LocalConsensus {
    /// Creates a consensus over `store` that is the leader in term 1, and has no members.
    pub(crate) fn new(store: Store, clock: Arc<dyn WallClock>) -> Self {
        let index = store.view().version().0;
        Self {
            store,
            clock,
            index: Mutex::new(index),
            leadership: watch::Sender::new(Leadership::Leader { term: 1 }),
            members: Mutex::new(Vec::new()),
            failures: Mutex::new(VecDeque::new()),
        }
    }

    /// Changes who leads.
    pub(crate) fn set_leadership(&self, leadership: Leadership) {
        self.leadership.send_replace(leadership);
    }

    /// Queues a failure. Each proposal consumes one queued failure, in order.
    pub(crate) fn fail_next(&self, error: ProposeError, applied: Applied) {
        self.failures.lock().push_back((error, applied));
    }

    fn check_leader(&self) -> Result<(), ProposeError> {
        match &*self.leadership.borrow() {
            Leadership::Leader { .. } => Ok(()),
            Leadership::Follower { leader } => {
                Err(ProposeError::NotLeader { leader: leader.clone() })
            }
            Leadership::Stopped { reason } => {
                Err(ProposeError::Shutdown { reason: reason.clone() })
            }
        }
    }

    fn apply(
        &self,
        author: Option<std::sync::Arc<shoal_model::Author>>,
        actions: Vec<StoreAction>,
    ) -> Result<Version, ProposeError> {
        let mut index = self.index.lock();
        *index += 1;
        let command = Command { time: self.clock.now(), author, actions };
        match self.store.apply(*index, &command) {
            Outcome::Applied { version } => Ok(version),
            Outcome::Rejected(rejection) => Err(rejection.into()),
        }
    }
}

#[async_trait]
impl Consensus for LocalConsensus {
    async fn propose_as(
        &self,
        author: Option<std::sync::Arc<shoal_model::Author>>,
        actions: Vec<StoreAction>,
    ) -> Result<Version, ProposeError> {
        // Yield, because other requests run while a real proposal is in progress.
        tokio::task::yield_now().await;
        self.check_leader()?;
        if actions.len() > ACTIONS_PER_COMMAND_MAX {
            return Err(ProposeError::TooManyActions {
                actions: actions.len(),
                actions_max: ACTIONS_PER_COMMAND_MAX,
            });
        }
        let failure = self.failures.lock().pop_front();
        match failure {
            Some((error, Applied::No)) => Err(error),
            Some((error, Applied::Yes)) => {
                self.apply(author, actions)?;
                Err(error)
            }
            None => self.apply(author, actions),
        }
    }

    async fn read_barrier(&self) -> Result<(), ProposeError> {
        self.check_leader()
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    async fn add_member(&self, raft_id: RaftNodeId, peer: ManagerPeer) -> Result<(), ProposeError> {
        self.check_leader()?;
        let mut members = self.members.lock();
        members.retain(|member| member.raft_id != raft_id);
        members.push(Member {
            raft_id,
            node_id: peer.node_id,
            addr: peer.addr,
            key: peer.key,
            voter: true,
            leader: false,
            reachable: true,
        });
        members.sort_by_key(|member| member.raft_id);
        Ok(())
    }

    async fn remove_member(&self, raft_id: RaftNodeId) -> Result<(), ProposeError> {
        self.check_leader()?;
        self.members.lock().retain(|member| member.raft_id != raft_id);
        Ok(())
    }

    fn members(&self) -> Vec<Member> {
        self.members.lock().clone()
    }

    async fn transfer_leadership(&self, to: Option<RaftNodeId>) -> Result<(), ProposeError> {
        self.check_leader()?;
        let mut members = self.members.lock();
        let next = members
            .iter()
            .find(|member| !member.leader && to.is_none_or(|wanted| wanted == member.raft_id))
            .map(|member| member.raft_id)
            .ok_or_else(|| ProposeError::Membership {
                reason: "there is nobody to hand leadership to".to_owned(),
            })?;
        for member in members.iter_mut() {
            member.leader = member.raft_id == next;
        }
        self.set_leadership(Leadership::Follower { leader: None });
        Ok(())
    }
}
