//! Finds the leader: contacts the known managers at short intervals, until one of them accepts a
//! session with this node.
//!
//! The search never blocks on one manager: a dead manager costs only one interval. A manager that
//! is not the leader redirects to the leader. Back-off, jitter and a per-node order spread out the
//! requests of a thousand nodes when their leader dies. All times here are multiplied by the
//! cluster's slowdown factor, because even an abandoned attempt costs a manager a handshake.

use super::error::SessionError;
use super::open::Open;
use super::prolongation::Heartbeat;
use crate::presence::SessionState;
use crate::tasks::Tasks;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use rand::RngExt;
use rand::rngs::StdRng;
use shoal_model::NodeRole;
use shoal_model::cluster::SLOWDOWN_MAX;
use shoal_model::cluster::node::NodeDescription;
use shoal_model::messages::session::{ManagerMessage, NodeMessage};
use shoal_model::rpc::Method;
use shoal_transport::{Connector, Expect, TransportError};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

/// The longest wait before a search for the leader, in a cluster without a slowdown. Each step of
/// the slowdown factor adds `DELAY_PER_SLOWDOWN`.
const DELAY_MAX: Duration = Duration::from_millis(50);
const DELAY_PER_SLOWDOWN: Duration = Duration::from_millis(500);

/// The timeout for a manager's welcome message.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(2);

/// The maximum number of volumes listed in a hello message. The hello must be short, because no
/// heartbeat can be sent until the manager has replied with a welcome. A node with more volumes
/// lists them all in its next description.
const HELLO_VOLUMES_MAX: usize = 200;

/// How long to wait for one manager's response before also contacting the next manager.
const NEXT_AFTER: Duration = Duration::from_millis(100);

/// The initial interval between two rounds of contacting the managers. It grows by half each round,
/// up to [`ROUND_MAX`]. The first rounds are short because a new leader declares a node down after
/// three seconds.
const ROUND_MIN: Duration = Duration::from_millis(100);

/// The longest time between two rounds of asking the managers.
const ROUND_MAX: Duration = Duration::from_secs(1);

/// The inputs of a search.
pub(crate) struct Search {
    pub(crate) connector: Arc<dyn Connector>,
    pub(crate) tasks: Tasks,
    pub(crate) description: watch::Receiver<NodeDescription>,
    pub(crate) state: watch::Sender<SessionState>,
    /// The slowdown factor last received from a leader.
    pub(crate) slowdown: AtomicU32,
    /// Cancelled once a leader has reported that another machine uses this node's identity.
    pub(crate) cloned: CancellationToken,
}

impl Search {
    pub(super) fn set_slowdown(&self, slowdown: u32) {
        let slowdown = slowdown.clamp(1, SLOWDOWN_MAX);
        self.slowdown.store(slowdown, Ordering::Relaxed);
        self.connector.set_slowdown(slowdown);
    }

    pub(super) fn slowed(&self, time: Duration) -> Duration {
        time * self.slowdown.load(Ordering::Relaxed)
    }

    /// Returns the delay before a search once a session has ended. It spreads the load, because all
    /// nodes' sessions may end at once.
    pub(super) fn delay(&self, random: &mut StdRng) -> Duration {
        let for_crowd = self.slowed(DELAY_PER_SLOWDOWN) - DELAY_PER_SLOWDOWN;
        jittered(DELAY_MAX, random) + for_crowd.mul_f64(random.random())
    }

    /// Contacts the managers until one accepts a session with this node. While an earlier session
    /// is still open, its manager is skipped.
    pub(super) async fn leader(self: Arc<Self>, mut random: StdRng) -> Open {
        let mut attempts = FuturesUnordered::new();
        let mut unanswered = BTreeSet::new();
        let mut state = self.state.subscribe();
        let mut round = ROUND_MIN;
        let mut has_warned = false;
        loop {
            let mut next_round = Instant::now() + jittered(self.slowed(round), &mut random);
            let mut refused = BTreeSet::new();
            loop {
                let session = *state.borrow_and_update();
                let skip = |socket_addr: &SocketAddr| {
                    matches!(session, SessionState::Open { addr, .. } if addr == *socket_addr)
                        || unanswered.contains(socket_addr)
                        || refused.contains(socket_addr)
                };
                let next = self.next(skip, &mut random);
                if let Some(addr) = next {
                    unanswered.insert(addr);
                    attempts.push(self.attempt(addr));
                }
                let pause = match next {
                    Some(_) => Instant::now() + self.slowed(NEXT_AFTER),
                    None => next_round,
                };
                tokio::select! {
                    Some((addr, opened)) = attempts.next() => match opened {
                        Ok(open) => return open,
                        Err(err) => {
                            debug!(
                                %addr,
                                err = &err as &dyn std::error::Error,
                                "failed to open a session with this manager"
                            );
                            if matches!(err, SessionError::Removed) {
                                self.removed();
                            }
                            if is_unknown_manager(&err) && !std::mem::replace(&mut has_warned, true) {
                                warn!(%addr, "refusing an unknown manager: if it was restored from \
                                     a backup, run `shoal join --token none {addr}` on this node");
                            }
                            unanswered.remove(&addr);
                            refused.insert(addr);
                        }
                    },
                    // The session has changed or ended, so the search goes back to its shortest
                    // pause.
                    Ok(()) = state.changed() => {
                        round = ROUND_MIN;
                        next_round = next_round.min(Instant::now() + self.delay(&mut random));
                    }
                    () = tokio::time::sleep_until(pause) => if next.is_none() { break },
                }
            }
            round = (round * 3 / 2).min(ROUND_MAX);
        }
    }

    /// Stops all tasks, because the cluster has removed this node and replaced them elsewhere.
    pub(super) fn removed(&self) {
        let is_news = |state: &mut SessionState| {
            std::mem::replace(state, SessionState::Removed) != SessionState::Removed
        };
        if self.state.send_if_modified(is_news) {
            warn!("this node was removed from its cluster; stopping and removing its tasks");
            self.tasks.drop_all();
        }
    }

    /// The next manager to try: the presumed leader, then the others in any order.
    fn next(&self, skip: impl Fn(&SocketAddr) -> bool, random: &mut StdRng) -> Option<SocketAddr> {
        let candidates = self.tasks.managers().addresses();
        let leader = candidates.first().filter(|addr| !skip(addr)).copied();
        leader.or_else(|| {
            let others: Vec<_> = candidates.into_iter().filter(|addr| !skip(addr)).collect();
            let chosen = random.random_range(0..others.len().max(1));
            others.get(chosen).copied()
        })
    }

    async fn attempt(&self, addr: SocketAddr) -> (SocketAddr, Result<Open, SessionError>) {
        (addr, self.open(addr).await)
    }

    async fn open(&self, addr: SocketAddr) -> Result<Open, SessionError> {
        let managers = self.tasks.managers();
        let mut manager = managers.expect_at(addr);
        let mut opened = self.connector.open(addr, manager, Method::Session).await;
        // Managers may have swapped their addresses while this node was away. So if another known
        // manager answers here, the call is repeated with its identity.
        if let Err(TransportError::WrongPeer { found, .. }) = &opened
            && let Some(other) =
                managers.list().iter().map(Expect::listed).find(|it| it.admits(found))
        {
            manager = other;
            opened = self.connector.open(addr, manager, Method::Session).await;
        }
        let stream = opened?;
        // Further calls in this session are pinned to the manager that responded. Accepting any
        // manager's certificate may be safe now, but would not be after another manager is demoted.
        let manager = stream.callee().map_or(manager, |(id, key)| Expect::Node(id, Some(key)));
        let mut open = Open::new(addr, manager, stream, self.description.clone());
        open.volumes = self.tasks.volumes_unless_busy().await;
        open.volumes.present.truncate(HELLO_VOLUMES_MAX);
        let hello = NodeMessage::Hello {
            description: open.describe(self.tasks.shared().runtime.volume_plugins()),
            volumes: open.volumes.clone(),
        };
        open.send(&hello).await?;
        tokio::time::timeout(self.slowed(WELCOME_TIMEOUT), self.welcome(&mut open))
            .await
            .map_err(|_| SessionError::NoWelcome)??;
        Ok(open)
    }

    async fn welcome(&self, open: &mut Open) -> Result<(), SessionError> {
        loop {
            match open.receiver.recv().await?.ok_or(SessionError::Ended)? {
                ManagerMessage::Welcome {
                    session_id,
                    heartbeat_period_ms,
                    fence_timeout_ms,
                    slowdown,
                    closes_cloud_metadata,
                } => {
                    open.prolongation.heartbeat = Some(Heartbeat {
                        connector: Arc::clone(&self.connector),
                        addr: open.addr,
                        manager: open.manager,
                        session_id,
                        tasks: self.tasks.clone(),
                    });
                    open.closes_cloud_metadata = closes_cloud_metadata;
                    self.set_slowdown(slowdown);
                    open.set_times(heartbeat_period_ms, fence_timeout_ms);
                    return Ok(());
                }
                ManagerMessage::Managers(managers, as_of) => {
                    self.tasks.managers().redirect(managers, as_of)
                }
                ManagerMessage::Closed(reason) => return Err(SessionError::Closed(reason)),
                ManagerMessage::Removed => return Err(SessionError::Removed),
                ManagerMessage::Cloned => {
                    self.cloned.cancel();
                    return Err(SessionError::Cloned);
                }
                ManagerMessage::Role(_)
                | ManagerMessage::RollCall(_)
                | ManagerMessage::Held
                | ManagerMessage::Renew
                | ManagerMessage::Drained
                | ManagerMessage::Assignments(_)
                | ManagerMessage::HeartbeatAck { .. }
                | ManagerMessage::StatusesAck { .. } => {}
            }
        }
    }
}

fn is_unknown_manager(err: &SessionError) -> bool {
    matches!(err, SessionError::Transport(TransportError::WrongPeer { found, .. })
        if found.role == NodeRole::Manager)
}

/// Returns a random duration between half of `time` and `time`.
fn jittered(time: Duration, random: &mut StdRng) -> Duration {
    time.mul_f64(0.5 + random.random::<f64>() / 2.0)
}
