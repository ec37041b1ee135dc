//! One open session: its stream, its heartbeats, and the lease that they renew.

use super::error::SessionError;
use super::prolongation::Prolongation;
use crate::clock::AgentClock;
use crate::lease::Lease;
use crate::reports::Batch;
use shoal_model::cluster::node::NodeDescription;
use shoal_model::messages::session::{NodeMessage, NodeVolumes};
use shoal_model::volume::VolumePlugin;
use shoal_transport::{Expect, RpcReceiver, RpcSender, RpcStream};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;

/// The timeout for sending one message.
const SEND_TIMEOUT: Duration = Duration::from_secs(3);

/// Periods without an answer to a heartbeat after which the session is given up.
const SILENT_PERIODS_MAX: u32 = 3;

/// Round trips that are added to `SILENT_PERIODS_MAX` heartbeat periods, up to one more period.
/// Each lost packet costs a far node at least one round trip.
const SILENT_ROUND_TRIPS_MAX: u32 = 2;

/// If this many bytes arrive in one period, the answers to heartbeats are only queued behind a long
/// message. A new session would have to start that message again.
const BUSY_BYTES_MIN: u64 = 1 << 10;

/// An answer that takes this long is late, however long the period is. A large cluster sends
/// heartbeats rarely, but answers them as quickly as a small one.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// Heartbeats per period until the first answer: a manager that was elected just now answers once
/// it has confirmed that it leads, and the lease from its predecessor is about to end.
const FIRST_HEARTBEATS_PER_PERIOD: u32 = 4;

/// Periods from the last answered heartbeat to the first one that is sent outside the session, on a
/// separate stream.
const PERIODS_BEFORE_PROLONGING: u32 = 2;

/// An unanswered heartbeat.
struct Asked {
    sequence: u64,
    at: Instant,
    /// When the heartbeat was sent, by CLOCK_BOOTTIME. The lease counts from this time.
    boottime_ns: u64,
}

/// Statuses that wait for their acknowledgement.
pub(super) struct Sent {
    pub(super) number: u64,
    pub(super) batch: Batch,
    pub(super) repeat_at: Instant,
}

/// One open session.
pub(super) struct Open {
    pub(super) addr: SocketAddr,
    /// The identity that the manager has proved, and must prove again for each further call.
    pub(super) manager: Expect,
    sender: RpcSender,
    pub(super) receiver: RpcReceiver,
    pub(super) heartbeat_period: Duration,
    pub(super) heartbeat_at: Instant,
    pub(super) prolongation: Prolongation,
    fence_timeout: Duration,
    asked: Vec<Asked>,
    sequence: u64,
    /// The receiver's count of bytes at the last heartbeat.
    bytes_received: u64,
    /// When a long message was last seen to be arriving.
    busy_at: Instant,
    /// Until when a long message of this node may be on its way, with heartbeats behind it.
    pub(super) sending_until: Instant,
    /// The shortest time in which a heartbeat of this session was answered. `None` until the first
    /// answer.
    round_trip: Option<Duration>,
    /// One batch at a time, so that new reports accumulate in the meantime.
    pub(super) batch: Option<Sent>,
    pub(super) batches: u64,
    /// The node description that was sent to this manager.
    pub(super) description: watch::Receiver<NodeDescription>,
    pub(super) volumes: NodeVolumes,
    pub(super) plugins: Vec<VolumePlugin>,
    /// Whether a complete set of assignments has arrived.
    pub(super) synced: bool,
    /// What the leader's last welcome said about the cloud's metadata service.
    pub(super) closes_cloud_metadata: bool,
    /// When a hold was sent, by CLOCK_BOOTTIME, and the caller that waits for its confirmation.
    pub(super) hold: Option<(u64, oneshot::Sender<()>)>,
    /// The caller that waits until this node's tasks are out of rotation everywhere.
    pub(super) draining: Option<oneshot::Sender<()>>,
    /// Whether this session has ended any hold of the previous daemon.
    pub(super) hold_ended: bool,
}

impl Open {
    pub(super) fn new(
        addr: SocketAddr,
        manager: Expect,
        stream: RpcStream,
        description: watch::Receiver<NodeDescription>,
    ) -> Self {
        let (sender, receiver) = stream.split();
        Self {
            addr,
            manager,
            sender,
            receiver,
            heartbeat_period: Duration::ZERO,
            heartbeat_at: Instant::now(),
            prolongation: Prolongation::new(),
            fence_timeout: Duration::ZERO,
            asked: Vec::new(),
            sequence: 0,
            bytes_received: 0,
            busy_at: Instant::now(),
            sending_until: Instant::now(),
            round_trip: None,
            batch: None,
            batches: 0,
            description,
            volumes: NodeVolumes::default(),
            plugins: Vec::new(),
            synced: false,
            closes_cloud_metadata: false,
            hold: None,
            draining: None,
            hold_ended: false,
        }
    }

    /// Takes the times that the leader has named. They change as the cluster grows or shrinks.
    pub(super) fn set_times(&mut self, heartbeat_period_ms: u64, fence_timeout_ms: u64) {
        self.heartbeat_period = Duration::from_millis(heartbeat_period_ms.max(1));
        self.fence_timeout = Duration::from_millis(fence_timeout_ms);
        self.heartbeat_at = self.heartbeat_at.min(Instant::now() + self.heartbeat_period);
        self.prolongation.next_at = Instant::now() + self.heartbeat_period;
    }

    /// The node's description with these volume plugins, which then counts as sent.
    pub(super) fn describe(&mut self, plugins: Vec<VolumePlugin>) -> Box<NodeDescription> {
        let mut description = self.description.borrow_and_update().clone();
        description.volumes.plugins.clone_from(&plugins);
        self.plugins = plugins;
        Box::new(description)
    }

    pub(super) async fn send(&mut self, message: &NodeMessage) -> Result<(), SessionError> {
        let travel = tokio::select! {
            biased;
            sent = self.sender.send_within(SEND_TIMEOUT, message) => sent?,
            never = self.prolongation.run(self.heartbeat_period) => match never {},
        };
        if !travel.is_zero() {
            self.sending_until = self.sending_until.max(Instant::now() + travel);
        }
        Ok(())
    }

    pub(super) async fn heartbeat(&mut self, clock: &dyn AgentClock) -> Result<(), SessionError> {
        let now = Instant::now();
        let before = std::mem::replace(&mut self.bytes_received, self.receiver.bytes_received());
        if self.bytes_received - before >= BUSY_BYTES_MIN {
            self.busy_at = now;
        }
        let patience = self.silence_max().saturating_sub(self.silence(now));
        if patience.is_zero() {
            return Err(SessionError::Unanswered);
        }
        let next = if self.round_trip.is_some() {
            shoal_spawn::beat::next(self.heartbeat_period)
        } else {
            now + self.heartbeat_period / FIRST_HEARTBEATS_PER_PERIOD
        };
        self.heartbeat_at = next.min(now + patience);
        self.sequence += 1;
        let sequence = self.sequence;
        self.asked.push(Asked { sequence, at: now, boottime_ns: clock.boottime_ns() });
        self.send(&NodeMessage::Heartbeat { sequence }).await
    }

    pub(super) fn answered(&mut self, sequence: u64, lease: &Lease) {
        if let Some(asked) = self.asked.iter().find(|asked| asked.sequence == sequence) {
            lease.renew(asked.boottime_ns, self.fence_timeout);
            let late_at = asked.at + self.heartbeat_period * PERIODS_BEFORE_PROLONGING;
            self.prolongation.next_at = self.prolongation.next_at.max(late_at);
            let taken = asked.at.elapsed();
            self.round_trip = Some(self.round_trip.map_or(taken, |shortest| shortest.min(taken)));
        }
        self.asked.retain(|asked| asked.sequence > sequence);
    }

    /// From when an answer is so late that the manager may be gone. `None` if no heartbeat waits
    /// for one.
    pub(super) fn doubtful_at(&self) -> Option<Instant> {
        let wait = match self.round_trip {
            Some(_) => self.heartbeat_period.min(ANSWER_WAIT_MAX),
            // A new leader gets more time, because all other nodes connect to it at the same
            // moment.
            None => self.heartbeat_period,
        };
        Some(self.asked.first()?.at + wait)
    }

    /// The silence after which the session is given up. The search for another leader does not wait
    /// for that.
    fn silence_max(&self) -> Duration {
        let for_distance = self.round_trip.unwrap_or_default() * SILENT_ROUND_TRIPS_MAX;
        self.heartbeat_period * SILENT_PERIODS_MAX + for_distance.min(self.heartbeat_period)
    }

    /// How long the oldest unanswered heartbeat has waited while no long message was under way.
    fn silence(&self, now: Instant) -> Duration {
        let (oldest, busy_at) = (self.asked.first(), self.busy_at.max(self.sending_until));
        oldest.map_or(Duration::ZERO, |asked| now.duration_since(asked.at.max(busy_at)))
    }
}
