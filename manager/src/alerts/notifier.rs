//! Keeps each receiver's outbox up to date, with at most one request in flight per receiver.
//!
//! The caller stores the outboxes: the leader in Raft (`cluster`), and a manager without a leader
//! in a file (`quorum`).

use super::outbox::{self, Inputs};
use super::send::{SendError, send};
use super::sightings::{Sightings, key};
use crate::context::Context;
use crate::runner::Jobs;
use futures_util::FutureExt as _;
use shoal_backoff::Backoff;
use shoal_model::Timestamp;
use shoal_model::monitoring::alert::{Alert, Form, Message, Outbox, Receiver, Transition};
use shoal_model::monitoring::condition::Condition;
use shoal_model::primitives::id::{MessageId, ReceiverId};
use shoal_store::State;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

/// The pauses after failed requests.
const BACKOFF: Backoff =
    Backoff::new(Duration::from_secs(1), Duration::from_secs(60)).without_jitter();
/// The upper limit for a delay that a receiver requests, and for a wait that depends on the wall
/// clock, which may jump.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(600);
/// The retry delay while there is no leader, or after an outbox could not be stored.
pub(super) const RETRY_PERIOD: Duration = Duration::from_millis(500);
/// Alertmanager forgets its alerts when it restarts, and expects its clients to repeat them.
const ALERTMANAGER_PERIOD: Duration = Duration::from_secs(60);

/// The result of a request, with the id of the queued message if the request carried one.
type Outcome = (Option<MessageId>, Result<(), SendError>);

/// On whose behalf a notifier sends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Sender {
    /// The leader sends on behalf of the cluster, so a majority must confirm its leadership before
    /// each request.
    Leader,
    /// A manager sends on its own behalf.
    Manager,
}

pub(super) struct Notifier {
    context: Context,
    sender: Sender,
    /// When the notifier started, by the wall clock and by the monotonic clock. Timestamps that
    /// never jump are derived from this pair.
    started: (Timestamp, Instant),
    sightings: Sightings,
    deliveries: BTreeMap<ReceiverId, Delivery>,
    requests: Jobs<ReceiverId, Outcome>,
}

/// The state of the requests to one receiver. A new leader may forget all of this.
#[derive(Default)]
struct Delivery {
    /// The last request's outcome. It is kept until it is stored, so that an accepted message is
    /// not sent again.
    outcome: Option<Outcome>,
    started_at: Option<Instant>,
    failures: u32,
    retry_at: Option<Instant>,
}

/// The result of [`Notifier::pass`].
#[derive(Default)]
pub(super) struct Round<'a> {
    /// The outboxes that must be stored. Their receivers get no request until a later pass finds
    /// them stored.
    pub(super) changed: Vec<(&'a Receiver, Outbox)>,
    /// The time until the next pass is needed, even if nothing changes.
    pub(super) wake_after: Option<Duration>,
}

impl Notifier {
    pub(super) fn new(context: &Context, sender: Sender) -> Self {
        Self {
            context: context.clone(),
            sender,
            started: (context.clock.now(), Instant::now()),
            sightings: Sightings::default(),
            deliveries: BTreeMap::new(),
            requests: Jobs::default(),
        }
    }

    /// Waits until a request has ended, and keeps its outcome for the next pass. The wait may be
    /// cancelled.
    pub(super) async fn request_ended(&mut self) {
        let (receiver_id, outcome) = self.requests.next_ended().await;
        let Some(delivery) = self.deliveries.get_mut(&receiver_id) else { return };
        match &outcome.1 {
            Ok(()) => {
                if delivery.failures > 0 {
                    info!(%receiver_id, "an alert receiver is accepting alerts again");
                }
                delivery.failures = 0;
                delivery.retry_at = None;
            }
            Err(err) => {
                if delivery.failures == 0 {
                    warn!(%receiver_id, %err, "an alert receiver is not accepting alerts");
                }
                let pause = BACKOFF.pause_after(delivery.failures.saturating_add(1));
                let asked = err.retry_after().unwrap_or_default().min(WAIT_MAX);
                delivery.retry_at = Some(Instant::now() + pause.max(asked));
                delivery.failures = delivery.failures.saturating_add(1);
            }
        }
        delivery.outcome = Some(outcome);
    }

    /// Works out the outboxes for these conditions, and starts the requests that are due. `stored`
    /// returns a receiver's outbox as it is stored, or `None` if that receiver gets nothing from
    /// this notifier.
    pub(super) fn pass<'a, 'c>(
        &mut self,
        state: &'a State,
        conditions: impl Iterator<Item = &'c Condition>,
        stored: impl Fn(&Receiver) -> Option<Outbox>,
    ) -> Round<'a> {
        self.deliveries.retain(|id, _| state.receiver(*id).is_some());
        if state.receivers().next().is_none() {
            self.sightings = Sightings::default();
            return Round::default();
        }
        let conditions = conditions.map(|condition| (key(condition), condition)).collect();
        self.sightings.observe(&conditions, self.started.0.plus(self.started.1.elapsed()));
        let silences = state.silences().map(|silence| &**silence).collect();
        let now = self.context.clock.now();
        let inputs = Inputs { state, conditions, silences, sightings: &self.sightings, now };
        let mut changed = Vec::new();
        let mut unchanged = Vec::new();
        let mut waits = Vec::new();
        for receiver in state.receivers().map(|receiver| &**receiver) {
            let Some(before) = stored(receiver) else { continue };
            let mut after = before.clone();
            let delivery = self.deliveries.entry(receiver.id).or_default();
            if let Some((message_id, outcome)) = &delivery.outcome {
                outbox::settle(&mut after, *message_id, outcome, now);
            }
            if receiver.spec.form != Form::Heartbeat {
                let ids = &*self.context.ids;
                waits.extend(outbox::compose(&mut after, &receiver.spec, &inputs, ids));
            }
            if after == before {
                delivery.outcome = None;
                unchanged.push((receiver, after));
            } else {
                changed.push((receiver, after));
            }
        }
        for (receiver, outbox) in unchanged {
            waits.extend(self.start_due(state, receiver, outbox));
        }
        Round { changed, wake_after: waits.into_iter().min() }
    }

    /// Starts the receiver's next request if it is due, and otherwise returns the time until it is.
    fn start_due(
        &mut self,
        state: &State,
        receiver: &Receiver,
        outbox: Outbox,
    ) -> Option<Duration> {
        if self.requests.contains(receiver.id) {
            return None;
        }
        let delivery = self.deliveries.get_mut(&receiver.id)?;
        let queued = outbox.queue.into_iter().next();
        let period = match receiver.spec.form {
            _ if queued.is_some() => Duration::ZERO,
            Form::Heartbeat => receiver.spec.period,
            Form::Alertmanager if !outbox.announced.is_empty() => ALERTMANAGER_PERIOD,
            _ => return None,
        };
        let now = Instant::now();
        let due_at = delivery.retry_at.or(delivery.started_at.map(|at| at + period)).unwrap_or(now);
        if now < due_at {
            return Some(due_at - now);
        }
        delivery.started_at = Some(now);
        let message_id = queued.as_ref().map(|message| message.id);
        let at = self.context.clock.now();
        let message = queued.unwrap_or_else(|| {
            let lasting = |condition| Alert { condition, transition: Transition::Began };
            let alerts = outbox.announced.into_iter().map(lasting).collect();
            Message { id: MessageId::from_bits(self.context.ids.bits()), at, alerts }
        });
        let request = send(state, &receiver.spec, &message, at);
        let consensus = (self.sender == Sender::Leader).then(|| self.context.consensus.clone());
        let request = async move {
            // A partitioned leader must not repeat its successor's messages, or send the heartbeat
            // that signals a healthy cluster.
            while let Some(consensus) = &consensus
                && consensus.read_barrier().await.is_err()
            {
                tokio::time::sleep(RETRY_PERIOD).await;
            }
            (message_id, request.await)
        };
        self.requests.start(receiver.id, request.boxed());
        None
    }
}
