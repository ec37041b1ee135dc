//! Decides whose Raft messages this member accepts.
//!
//! Normally the newest membership in the member's own log decides, committed or not. That is not
//! enough in two cases. A new member replays old memberships, so it uses its node's list of
//! managers until the log includes it. A lagging member may not know the new leader, so it queries
//! the managers that it knows, and trusts the one with the newest log.

use super::Raft;
use super::journal::LogImage;
use super::types::LogId;
use super::wire::{self, Members};
use futures_util::stream::FuturesUnordered;
use futures_util::{StreamExt as _, TryFutureExt as _};
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::{Mutex, MutexGuard};
use shoal_model::NodeId;
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::Method;
use shoal_transport::{Connector, Expect, PeerIdentity, call};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

/// Timeout for querying a manager for its membership.
const ASK_DEADLINE: Duration = Duration::from_secs(1);
/// The pause after each round of membership queries. It limits their rate, since anyone with a
/// certificate can trigger a round.
const ASK_PAUSE: Duration = Duration::from_millis(200);
/// Minimum interval between warnings that no manager responds.
const WARNING_PERIOD: Duration = Duration::from_secs(60);

/// The managers whose messages a member accepts.
pub struct Roster {
    raft: Raft,
    log: Arc<Mutex<LogImage>>,
    outside: Mutex<ExternalKnowledge>,
    trusted: watch::Sender<Vec<ManagerPeer>>,
    doubt: Notify,
}

/// Membership information from sources other than this member's log.
#[derive(Default)]
struct ExternalKnowledge {
    /// The node's list of managers.
    listed: Vec<ManagerPeer>,
    heard: Option<NewerMembership>,
}

/// The members according to a newer log.
struct NewerMembership {
    /// The manager that has the newer log.
    from: NodeId,
    /// The last entry of the newer log.
    last: LogId,
    members: Vec<ManagerPeer>,
}

impl Roster {
    pub(crate) fn new(raft: Raft, log: Arc<Mutex<LogImage>>) -> Self {
        let (outside, trusted, doubt) = Default::default();
        Self { raft, log, outside, trusted, doubt }
    }

    /// Whether the sender is a trusted member, with that member's key.
    pub fn admits(&self, sender: &PeerIdentity) -> bool {
        self.trusted.borrow().iter().any(|member| Expect::exactly(member).admits(sender))
    }

    /// Signals each change of [`Self::admits`].
    pub fn subscribe(&self) -> watch::Receiver<Vec<ManagerPeer>> {
        self.trusted.subscribe()
    }

    /// Sets the node's own list of managers.
    pub fn set_listed(&self, managers: Vec<ManagerPeer>) {
        self.outside().listed = managers;
        self.update();
    }

    /// Reports that a sender was rejected, so that `resolve_doubts` asks other managers whether it
    /// is a member after all.
    pub fn doubt(&self) {
        self.doubt.notify_one();
    }

    /// To be called whenever Raft's membership or its applied entries may have changed.
    pub(crate) fn update(&self) {
        let mut outside = self.outside();
        let metrics = self.raft.metrics().borrow_watched().clone();
        let own = &metrics.membership_config;
        let reached = metrics.last_applied.max(*own.log_id());
        let witnesses = self.witnesses(&outside);
        // Discard the membership reported by another manager once that manager is no longer a
        // member, no matter how new it claimed its log to be.
        outside.heard.take_if(|heard| {
            Some(heard.last) <= reached
                || witnesses.iter().all(|witness| witness.node_id != heard.from)
        });
        let trusted = match &outside.heard {
            Some(heard) => heard.members.clone(),
            None if own.get_node(&metrics.id).is_none() => outside.listed.clone(),
            None => own.nodes().map(|(_, member)| member.clone()).collect(),
        };
        self.trusted.send_if_modified(|old| std::mem::replace(old, trusted) != *old);
    }

    /// Returns the managers whose membership reports are trusted: those in the node's list, plus
    /// those in this member's log once the log includes this member.
    fn witnesses(&self, outside: &ExternalKnowledge) -> BTreeSet<ManagerPeer> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let own = Some(&metrics.membership_config).filter(|it| it.get_node(&metrics.id).is_some());
        let members = own.into_iter().flat_map(|own| own.nodes()).map(|(_, member)| member);
        members.chain(&outside.listed).cloned().collect()
    }

    /// Returns the response to [`Method::RaftMembers`]. It queries Raft's core, because the metrics
    /// lag behind the log.
    pub(crate) async fn own_members(&self) -> Option<Members> {
        let log = Arc::clone(&self.log);
        let read = self.raft.with_raft_state(move |state| {
            let nodes = state.membership_state.effective().nodes();
            let members = nodes.map(|(_, member)| member.clone()).collect();
            Members { last: wire::log_id_to_wire(last_entry(&log).as_ref()), members }
        });
        read.await.ok()
    }

    /// Asks the known managers for their members after each [`Self::doubt`]. Never returns.
    pub(crate) async fn resolve_doubts(&self, connector: &dyn Connector, own: NodeId) {
        let mut warned_at: Option<Instant> = None;
        loop {
            self.doubt.notified().await;
            let mut known = self.witnesses(&self.outside());
            known.retain(|peer| peer.node_id != own);
            let is_answered = known.is_empty() || self.ask(connector, &known).await;
            if !is_answered && warned_at.is_none_or(|at| at.elapsed() >= WARNING_PERIOD) {
                warned_at = Some(Instant::now());
                tracing::warn!(
                    "refusing an unknown manager, because no known manager responds to confirm \
                     it; if the managers were replaced while this node was offline, run `shoal \
                     join --token none ADDRESS` on this node with the address of a current manager"
                );
            }
            tokio::time::sleep(ASK_PAUSE).await;
        }
    }

    /// Asks the known managers for their members, and returns whether any has answered.
    async fn ask(&self, connector: &dyn Connector, known: &BTreeSet<ManagerPeer>) -> bool {
        let ask = |peer: &ManagerPeer| {
            let from = peer.node_id;
            let expect = Expect::exactly(peer);
            call(connector, peer.addr, expect, Method::RaftMembers, &(), ASK_DEADLINE)
                .map_ok(move |members| (from, members))
        };
        let mut answers: FuturesUnordered<_> = known.iter().map(ask).collect();
        let mut is_answered = false;
        while let Some(answer) = answers.next().await {
            if let Ok((from, members)) = answer {
                is_answered = true;
                self.hear(from, members);
            }
        }
        is_answered
    }

    pub(crate) fn hear(&self, from: NodeId, Members { last, members }: Members) {
        let last = wire::log_id_from_wire(last);
        let own_last = last_entry(&self.log);
        let mut outside = self.outside();
        if last > own_last.max(outside.heard.as_ref().map(|heard| heard.last)) {
            outside.heard = last.map(|last| NewerMembership { from, last, members });
            drop(outside);
            self.update();
        }
    }

    fn outside(&self) -> MutexGuard<'_, ExternalKnowledge> {
        self.outside.lock()
    }
}

fn last_entry(log: &Mutex<LogImage>) -> Option<LogId> {
    log.lock().last_log_id()
}
