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

/// The number of heartbeat periods without a response after which the session is abandoned.
const SILENT_PERIODS_MAX: u32 = 3;

/// The number of round-trip times added to the `SILENT_PERIODS_MAX` timeout. The addition is capped
/// at one heartbeat period. It allows for congested links, and for distant nodes, where each lost
/// packet costs at least one round trip.
const SILENT_ROUND_TRIPS_MAX: u32 = 2;

/// If this many bytes arrive in one heartbeat period, the heartbeat responses are assumed to be
/// merely queued behind a long message. The session is kept, because a new session would have to
/// transfer that message again from the start.
const BUSY_BYTES_MIN: u64 = 1 << 10;

/// A heartbeat response that takes this long counts as late, regardless of the heartbeat period. In
/// a large cluster heartbeats are less frequent, but they are answered as quickly as in a small
/// cluster.
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(2);

/// The number of heartbeats sent per period until the first response. The rate is higher because a
/// newly elected manager responds only after it has confirmed its leadership, and the lease from
/// its predecessor is about to expire.
const FIRST_HEARTBEATS_PER_PERIOD: u32 = 4;

/// How many periods after the last answered heartbeat the agent starts to send heartbeats outside
/// the session, on a separate stream.
const PERIODS_BEFORE_PROLONGING: u32 = 2;

/// An unanswered heartbeat.
struct Asked {
    sequence: u64,
    at: Instant,
    /// When the heartbeat was sent, by CLOCK_BOOTTIME. The lease counts from this time.
    boottime_ns: u64,
}

/// A batch of statuses that was sent and is not yet acknowledged.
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
    /// The total number of bytes that had been received at the last heartbeat.
    bytes_received: u64,
    /// The last time at which a long message was still being received.
    busy_at: Instant,
    /// Until when a long message from this node may still be in transit, delaying the heartbeats
    /// queued behind it.
    pub(super) sending_until: Instant,
    /// How long the latest answered heartbeat of this session took. `None` until the first answer.
    round_trip: Option<Duration>,
    /// The batch of statuses in flight. Only one is sent at a time, so that new statuses accumulate
    /// in the meantime.
    pub(super) batch: Option<Sent>,
    pub(super) batches: u64,
    /// The node description that was sent to this manager.
    pub(super) description: watch::Receiver<NodeDescription>,
    pub(super) volumes: NodeVolumes,
    pub(super) plugins: Vec<VolumePlugin>,
    /// Whether a complete set of assignments has arrived.
    pub(super) synced: bool,
    /// Whether access to the cloud metadata service must be blocked, according to the leader's last
    /// welcome message.
    pub(super) closes_cloud_metadata: bool,
    /// A pending hold request, which asks the leader to extend the lease across a daemon restart.
    /// Contains the send time in `CLOCK_BOOTTIME`, and the channel that notifies the caller of the
    /// confirmation.
    pub(super) hold: Option<(u64, oneshot::Sender<()>)>,
    /// Notifies the waiting caller once this node's tasks are out of rotation on all nodes.
    pub(super) draining: Option<oneshot::Sender<()>>,
    /// Whether this session has cancelled any hold (the lease extension for a restart) that the
    /// previous daemon requested.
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

    /// Applies the heartbeat period and fence timeout that the leader has sent. They change as the
    /// cluster grows or shrinks.
    pub(super) fn set_times(&mut self, heartbeat_period_ms: u64, fence_timeout_ms: u64) {
        self.heartbeat_period = Duration::from_millis(heartbeat_period_ms.max(1));
        self.fence_timeout = Duration::from_millis(fence_timeout_ms);
        self.heartbeat_at = self.heartbeat_at.min(Instant::now() + self.heartbeat_period);
        self.prolongation.next_at = Instant::now() + self.heartbeat_period;
    }

    /// Returns the node's description with these volume plugins, and marks it as sent.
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
            self.round_trip = Some(asked.at.elapsed());
        }
        self.asked.retain(|asked| asked.sequence > sequence);
    }

    /// Returns the time from which a heartbeat response is so late that the manager may be dead.
    /// `None` if no heartbeat is awaiting a response.
    pub(super) fn doubtful_at(&self) -> Option<Instant> {
        let wait = match self.round_trip {
            Some(_) => self.heartbeat_period.min(ANSWER_WAIT_MAX),
            // A new leader gets more time, because all other nodes connect to it at the same
            // moment.
            None => self.heartbeat_period,
        };
        Some(self.asked.first()?.at + wait)
    }

    /// Returns how long heartbeats may go unanswered before the session is abandoned. The search
    /// for another leader starts earlier than that.
    fn silence_max(&self) -> Duration {
        let for_distance = self.round_trip.unwrap_or_default() * SILENT_ROUND_TRIPS_MAX;
        self.heartbeat_period * SILENT_PERIODS_MAX + for_distance.min(self.heartbeat_period)
    }

    /// Returns how long the oldest unanswered heartbeat has been waiting, excluding time during
    /// which a long message was in transit.
    fn silence(&self, now: Instant) -> Duration {
        let (oldest, busy_at) = (self.asked.first(), self.busy_at.max(self.sending_until));
        oldest.map_or(Duration::ZERO, |asked| now.duration_since(asked.at.max(busy_at)))
    }
}
