//! The loop: it stores what is due, and keeps at most one request to each receiver under way.

use super::books::Books;
use super::ledger::{self, Scene};
use super::send::{SendError, send};
use super::sightings::{Sightings, key};
use crate::context::Context;
use crate::store::State;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use shoal_model::Timestamp;
use shoal_model::alert::{Alert, Form, Ledger, Message, Receiver, Transition};
use shoal_model::id::{MessageId, ReceiverId};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::Instant;
use tracing::{debug, info, warn};

/// The wait after a failed request doubles from a second up to this.
const BACKOFF_MAX: Duration = Duration::from_secs(60);
/// Bounds the wait that a receiver may ask for, and a wait for a time of the wall clock, which may jump.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The wait for a leader, or after a ledger could not be stored.
const RETRY_PERIOD: Duration = Duration::from_millis(500);
/// Alertmanager forgets its alerts when it restarts, and expects its clients to repeat them.
const ALERTMANAGER_PERIOD: Duration = Duration::from_secs(60);

/// How a request has ended. The id is that of the queue's message, if it carried one.
type Outcome = (Option<MessageId>, Result<(), SendError>);

struct Notifier {
    context: Context,
    books: Books,
    /// The start by both clocks, from which a time is derived that never jumps.
    started: (Timestamp, Instant),
    lines: BTreeMap<ReceiverId, Line>,
    requests: JoinSet<(ReceiverId, Outcome)>,
}

/// The requests to one receiver. A new leader may forget all of this.
#[derive(Default)]
struct Line {
    is_busy: bool,
    /// Kept until it is stored, so that a message which was taken is not sent again.
    outcome: Option<Outcome>,
    started_at: Option<Instant>,
    failures: u32,
    retry_at: Option<Instant>,
}

/// Sends the alerts of `books` until it is cancelled. For those of the cluster, the caller sees to it that this manager
/// leads.
pub(crate) fn run(context: Context, books: Books) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let (cancel, started) = (context.cancel.clone(), (context.clock.now(), Instant::now()));
        let (lines, requests) = (BTreeMap::new(), JoinSet::new());
        let mut notifier = Notifier { context, books, started, lines, requests };
        cancel.run_until_cancelled(notifier.follow()).await;
        notifier.requests.shutdown().await;
    })
}

impl Notifier {
    async fn follow(&mut self) {
        let mut sightings = Sightings::default();
        loop {
            let wait = self.pass(&mut sightings).await;
            let timer = tokio::time::sleep(wait.unwrap_or(WAIT_MAX).min(WAIT_MAX));
            tokio::select! {
                biased;
                Some(Ok((id, outcome))) = self.requests.join_next() => self.note(id, outcome),
                () = timer, if wait.is_some() => {}
                () = self.books.changed() => {}
            }
        }
    }

    fn note(&mut self, receiver_id: ReceiverId, outcome: Outcome) {
        let Some(line) = self.lines.get_mut(&receiver_id) else { return };
        match &outcome.1 {
            Ok(()) => {
                if line.failures > 0 {
                    info!(%receiver_id, "a receiver takes its alerts again");
                }
                (line.failures, line.retry_at) = (0, None);
            }
            Err(err) => {
                if line.failures == 0 {
                    warn!(%receiver_id, %err, "a receiver does not take its alerts");
                }
                let backoff = Duration::from_secs(2_u64.saturating_pow(line.failures));
                let asked = err.retry_after().unwrap_or_default().min(WAIT_MAX);
                line.retry_at = Some(Instant::now() + backoff.min(BACKOFF_MAX).max(asked));
                line.failures = line.failures.saturating_add(1);
            }
        }
        (line.is_busy, line.outcome) = (false, Some(outcome));
    }

    /// Does what is due, and returns the time until more is.
    async fn pass(&mut self, sightings: &mut Sightings) -> Option<Duration> {
        let Some((state, conditions)) = self.books.read(&self.context) else {
            return Some(RETRY_PERIOD);
        };
        self.lines.retain(|id, _| state.receiver(*id).is_some());
        if state.receivers().next().is_none() {
            *sightings = Sightings::default();
            return None;
        }
        let conditions = conditions.iter().map(|it| (key(it), &**it)).collect();
        sightings.observe(&conditions, self.started.0.plus(self.started.1.elapsed()));
        let silences = state.silences().map(|it| &**it).collect();
        let scene = Scene { conditions, silences, sightings, now: self.context.clock.now() };
        let mut waits = Vec::new();
        for receiver in state.receivers() {
            let Some(stored) = self.books.ledger(receiver) else { continue };
            let mut ledger = stored.clone();
            let line = self.lines.entry(receiver.id).or_default();
            if let Some((sent, outcome)) = &line.outcome {
                ledger::settle(&mut ledger, *sent, outcome, scene.now);
            }
            if receiver.spec.form != Form::Heartbeat {
                let ids = &*self.context.ids;
                waits.extend(ledger::compose(&mut ledger, &receiver.spec, &scene, ids));
            }
            // Versions are checked, so a write with an unknown outcome can't queue a change twice.
            if ledger != stored
                && let Err(err) =
                    self.books.write(&self.context, &state, receiver, ledger.clone()).await
            {
                debug!(receiver_id = %receiver.id, %err, "a ledger could not be stored");
                waits.push(RETRY_PERIOD);
                continue;
            }
            line.outcome = None;
            waits.extend(self.start_due(&state, receiver, ledger));
        }
        waits.into_iter().min()
    }

    /// Starts the receiver's next request if it is due, and otherwise returns the time until it is.
    fn start_due(
        &mut self,
        state: &State,
        receiver: &Receiver,
        ledger: Ledger,
    ) -> Option<Duration> {
        let line = self.lines.get_mut(&receiver.id).filter(|it| !it.is_busy)?;
        let (queued, now) = (ledger.queue.into_iter().next(), Instant::now());
        let period = match receiver.spec.form {
            _ if queued.is_some() => Duration::ZERO,
            Form::Heartbeat => receiver.spec.period,
            Form::Alertmanager if !ledger.told.is_empty() => ALERTMANAGER_PERIOD,
            _ => return None,
        };
        let due_at = line.retry_at.or(line.started_at.map(|at| at + period)).unwrap_or(now);
        if now < due_at {
            return Some(due_at - now);
        }
        (line.is_busy, line.started_at) = (true, Some(now));
        let (id, sent, at) =
            (receiver.id, queued.as_ref().map(|it| it.id), self.context.clock.now());
        let message = queued.unwrap_or_else(|| {
            let lasting = |condition| Alert { condition, transition: Transition::Began };
            let alerts = ledger.told.into_iter().map(lasting).collect();
            Message { id: MessageId::from_bits(self.context.ids.bits()), at, alerts }
        });
        let request = send(state, &receiver.spec, &message, at);
        let consensus =
            matches!(self.books, Books::Cluster(_)).then(|| self.context.consensus.clone());
        let request = async move {
            // A leader that is cut off must neither repeat its successor's messages nor vouch for the cluster.
            while let Some(consensus) = &consensus
                && consensus.read_barrier().await.is_err()
            {
                tokio::time::sleep(RETRY_PERIOD).await;
            }
            (id, (sent, request.await))
        };
        self.requests.spawn(request.boxed());
        None
    }
}
