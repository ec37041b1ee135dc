//! Changes of Raft's membership and leadership.
//!
//! Members are added one at a time: first as a learner that only receives the log, then as a voter.
//! Both steps are Raft entries. Adding or removing one voter takes a single entry, because every
//! old majority overlaps every new one. A leader running Shoal 0.1.0 uses joint consensus instead,
//! so a log may still contain two sets of voters.

use super::handle::RaftHandle;
use super::leadership;
use super::types::TypeConfig;
use async_trait::async_trait;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{ChangeMembers, Instant as _, RaftMetrics, ServerState};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::store::command::StoreAction;
use shoal_model::{RaftNodeId, Version};
use shoal_store::consensus::{Consensus, Leadership, Member, ProposeError};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long one attempt waits for a new member to catch up. It is short, because it blocks other
/// membership changes. The learner keeps receiving the log until the next attempt.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// Longest wait for another member to take over leadership.
const TRANSFER_MAX: Duration = Duration::from_secs(2);

#[async_trait]
impl Consensus for RaftHandle {
    async fn propose_as(
        &self,
        author: Option<std::sync::Arc<shoal_model::Author>>,
        actions: Vec<StoreAction>,
    ) -> Result<Version, ProposeError> {
        self.propose_actions(author, actions).await
    }

    async fn read_barrier(&self) -> Result<(), ProposeError> {
        self.barrier().await
    }

    fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership_watch()
    }

    fn leader_silence(&self) -> Option<Duration> {
        self.inner.server.contacts.leader_silence()
    }

    fn staleness(&self) -> Option<Duration> {
        let applied = self.inner.raft.metrics().borrow_watched().last_applied?;
        let current_at = self.inner.server.contacts.freshness.lock().current_at(applied.index)?;
        Some(current_at.elapsed())
    }

    fn majority_silence(&self) -> Option<Duration> {
        let metrics = self.inner.raft.metrics();
        leadership::majority_silence(&metrics.borrow_watched())
    }

    async fn add_member(&self, raft_id: RaftNodeId, peer: ManagerPeer) -> Result<(), ProposeError> {
        let _one_at_a_time = self.inner.changing_members.lock().await;
        let metrics = self.metrics();
        if let Some(known) = metrics.membership_config.get_node(&raft_id) {
            if known.node_id != peer.node_id {
                return Err(ProposeError::Membership {
                    reason: format!("Raft id {raft_id} belongs to node `{}`", known.node_id),
                });
            }
            if *known != peer {
                let moved = ChangeMembers::SetNodes(BTreeMap::from([(raft_id, peer.clone())]));
                self.change(moved).await?;
            }
        }
        if is_settled_voter(&self.metrics(), raft_id) {
            return Ok(());
        }
        if metrics.membership_config.get_node(&raft_id).is_none() {
            self.write(|| self.inner.raft.add_learner(raft_id, peer.clone(), false)).await?;
        }
        self.caught_up(raft_id, &peer).await?;
        self.change(ChangeMembers::AddVoterIds(BTreeSet::from([raft_id]))).await
    }

    async fn remove_member(&self, raft_id: RaftNodeId) -> Result<(), ProposeError> {
        let _one_at_a_time = self.inner.changing_members.lock().await;
        let metrics = self.metrics();
        if metrics.membership_config.get_node(&raft_id).is_none() {
            return Ok(());
        }
        let is_voter = metrics.membership_config.voter_ids().any(|id| id == raft_id);
        if !is_voter {
            return self.change(ChangeMembers::RemoveNodes(BTreeSet::from([raft_id]))).await;
        }
        self.refuse_loss_of_quorum(&metrics, raft_id)?;
        self.change(ChangeMembers::RemoveVoters(BTreeSet::from([raft_id]))).await
    }

    fn members(&self) -> Vec<Member> {
        let metrics = self.metrics();
        let members = metrics.membership_config.nodes().map(|(id, peer)| Member {
            raft_id: *id,
            node_id: peer.node_id,
            addr: peer.addr,
            key: peer.key,
            voter: is_settled_voter(&metrics, *id),
            leader: metrics.current_leader == Some(*id),
            reachable: self.is_reachable(&metrics, *id),
        });
        let mut members: Vec<Member> = members.collect();
        members.sort_by_key(|member| member.raft_id);
        members
    }

    async fn transfer_leadership(&self, to: Option<RaftNodeId>) -> Result<(), ProposeError> {
        self.hand_over(to).await
    }
}

/// Whether `id` is a voter that is not still being added. During joint consensus the old voters
/// still need their own majority, so a new voter can't substitute for any of them yet. Not counting
/// the new voter also makes the next leader finish an interrupted change.
fn is_settled_voter(metrics: &RaftMetrics<TypeConfig>, id: RaftNodeId) -> bool {
    metrics.membership_config.get_joint_config().first().is_some_and(|old| old.contains(&id))
}

impl RaftHandle {
    /// Waits until a learner responds promptly and has the current log. Promoting it earlier could
    /// cause the loss of the quorum. openraft's own wait is not enough, because it treats any lag
    /// below `replication_lag_threshold` as no lag.
    async fn caught_up(&self, id: RaftNodeId, peer: &ManagerPeer) -> Result<(), ProposeError> {
        let wanted = self.metrics().last_log_index;
        let mut watched = self.inner.raft.metrics();
        let round_trip_max = self.inner.timing.round_trip_max();
        let has_log = |now: &RaftMetrics<TypeConfig>| {
            let matching = now.replication.as_ref().and_then(|all| *all.get(&id)?);
            matching.map(|log_id| log_id.index) >= wanted
        };
        let is_ready = |now: &RaftMetrics<TypeConfig>| {
            // This is when the leader sent the newest message that the learner has answered.
            let sent = now.heartbeat.as_ref().and_then(|all| *all.get(&id)?);
            has_log(now) && sent.is_some_and(|sent| sent.elapsed() < round_trip_max)
        };
        match timeout(CATCH_UP_MAX, watched.wait_until(is_ready)).await {
            Ok(ready) => ready.map(drop).map_err(|_| self.shut_down()),
            Err(_) if has_log(&self.metrics()) => Err(ProposeError::Membership {
                reason: format!(
                    "node `{}` at {} does not respond within {} ms, so it can't become a voter; \
                     if its network latency is that high, demote it, or run `shoal swarm update \
                     --election-tick 30` and restart each manager",
                    peer.node_id,
                    peer.addr,
                    round_trip_max.as_millis()
                ),
            }),
            Err(_) => Err(ProposeError::Membership {
                reason: format!(
                    "node `{}` at {} did not catch up with the log within {} s: is its control port reachable from the managers?",
                    peer.node_id,
                    peer.addr,
                    CATCH_UP_MAX.as_secs()
                ),
            }),
        }
    }

    async fn change(
        &self,
        members: ChangeMembers<RaftNodeId, ManagerPeer>,
    ) -> Result<(), ProposeError> {
        self.write(|| self.inner.raft.change_membership(members.clone(), false)).await.map(drop)
    }

    fn refuse_loss_of_quorum(
        &self,
        metrics: &RaftMetrics<TypeConfig>,
        leaving: RaftNodeId,
    ) -> Result<(), ProposeError> {
        if metrics.state != ServerState::Leader {
            // Only the leader has to check. On any other member Raft itself refuses the change, and
            // names the leader.
            return Ok(());
        }
        let rest: BTreeSet<RaftNodeId> =
            metrics.membership_config.voter_ids().filter(|id| *id != leaving).collect();
        let reachable = rest.iter().filter(|id| self.is_reachable(metrics, **id)).count();
        let needed = rest.len() / 2 + 1;
        if rest.is_empty() {
            return Err(ProposeError::Membership {
                reason: "it is the last manager: promote another node first".to_owned(),
            });
        }
        if reachable >= needed {
            return Ok(());
        }
        Err(ProposeError::Membership {
            reason: format!(
                "without this manager, {} managers would remain; {reachable} of them are \
                 reachable, but quorum needs {needed}: {}",
                rest.len(),
                self.quorum_reason(metrics)
            ),
        })
    }

    /// Transfers leadership to another member, and waits until this member is no longer the leader.
    pub(crate) async fn hand_over(&self, to: Option<RaftNodeId>) -> Result<(), ProposeError> {
        let metrics = self.metrics();
        if metrics.state != ServerState::Leader {
            let leader = metrics.current_leader.and_then(|id| leadership::peer_of(&metrics, id));
            return Err(ProposeError::NotLeader { leader });
        }
        let Some(to) = to.or_else(|| self.furthest(&metrics)) else {
            return Err(ProposeError::Membership {
                reason: "no other manager is reachable to take over leadership".to_owned(),
            });
        };
        if to == metrics.id {
            return Ok(());
        }
        self.inner.raft.trigger().transfer_leader(to).await.map_err(|_| self.shut_down())?;
        let mut watched = self.inner.raft.metrics();
        let handed = watched.wait_until(|now| {
            now.state != ServerState::Leader && now.current_leader.is_some_and(|id| id != now.id)
        });
        match timeout(TRANSFER_MAX, handed).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(self.shut_down()),
            Err(_) => Err(ProposeError::Membership {
                reason: format!(
                    "Raft member {to} did not take over leadership within {} s",
                    TRANSFER_MAX.as_secs()
                ),
            }),
        }
    }

    /// Returns the reachable voter with the most up-to-date log.
    fn furthest(&self, metrics: &RaftMetrics<TypeConfig>) -> Option<RaftNodeId> {
        let replication = metrics.replication.as_ref()?;
        metrics
            .membership_config
            .voter_ids()
            .filter(|id| *id != metrics.id && self.is_reachable(metrics, *id))
            .max_by_key(|id| {
                let matching = replication.get(id).and_then(|matching| *matching);
                (matching.map(|log_id| log_id.index), std::cmp::Reverse(*id))
            })
    }
}
