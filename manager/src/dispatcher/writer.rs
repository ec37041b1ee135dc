//! Puts session reports into the store, in as few entries as possible: while one entry is being
//! written, everything that arrives waits for the next one.

use super::outbox::Outbox;
use crate::context::Context;
use shoal_model::codec;
use shoal_model::store::command::{ACTIONS_PER_COMMAND_MAX, StoreAction};
use shoal_store::consensus::ProposeError;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tracing::{debug, warn};

/// Maximum number of queued reports. Any more are dropped, and the node repeats them.
const REPORTS_WAITING_MAX: usize = 8_192;

/// Maximum encoded bytes of the reports that are queued or being written.
const REPORTS_WAITING_BYTES_MAX: u32 = 16 << 20;

/// The pause before an entry that could not be committed is proposed again.
const RETRY_PERIOD: Duration = Duration::from_millis(100);

/// A set of actions that is queued for the store.
pub(super) struct Report {
    pub(super) actions: Vec<StoreAction>,
    /// The outbox and batch number to acknowledge once the batch is in the store.
    pub(super) ack: Option<(Arc<Outbox>, u64)>,
}

/// Tells whether a queued report is still unwritten. It is a weak reference to the report's permit
/// for the queue, which is dropped once the report is written.
#[derive(Clone)]
pub(super) struct Receipt(Weak<OwnedSemaphorePermit>);

impl Receipt {
    /// Whether the report has not been written to the store yet.
    pub(super) fn is_pending(&self) -> bool {
        self.0.strong_count() > 0
    }
}

/// The sending side of the queue of reports.
#[derive(Clone)]
pub(super) struct Writer {
    sender: mpsc::Sender<(Report, Arc<OwnedSemaphorePermit>)>,
    /// One permit for each byte that may still be queued.
    capacity: Arc<Semaphore>,
}

/// The receiving side of the queue of reports, which the writing loop owns.
pub(super) struct Queue(mpsc::Receiver<(Report, Arc<OwnedSemaphorePermit>)>);

impl Writer {
    pub(super) fn new() -> (Self, Queue) {
        let (sender, receiver) = mpsc::channel(REPORTS_WAITING_MAX);
        let capacity = Arc::new(Semaphore::new(REPORTS_WAITING_BYTES_MAX as usize));
        (Self { sender, capacity }, Queue(receiver))
    }

    /// Queues a report without waiting, because a session must keep answering heartbeats. Returns
    /// false if the queue is full.
    pub(super) fn report(&self, report: Report) -> bool {
        self.report_with_receipt(report).is_some()
    }

    /// Like [`Self::report`], for a caller that must know when the report is written.
    pub(super) fn report_with_receipt(&self, report: Report) -> Option<Receipt> {
        let bytes =
            codec::encode(&report.actions).ok().and_then(|bytes| bytes.len().try_into().ok());
        let bytes = bytes.unwrap_or(u32::MAX).min(REPORTS_WAITING_BYTES_MAX);
        let capacity = Arc::clone(&self.capacity).try_acquire_many_owned(bytes);
        let receipt = capacity.ok().map(Arc::new).and_then(|capacity| {
            let receipt = Receipt(Arc::downgrade(&capacity));
            self.sender.try_send((report, capacity)).is_ok().then_some(receipt)
        });
        if receipt.is_none() {
            warn!(
                "too many status reports are waiting to be written; one was dropped, and its node \
                 will resend it"
            );
        }
        receipt
    }
}

impl Queue {
    pub(super) async fn run(mut self, context: &Context) {
        while let Some(first) = self.0.recv().await {
            let mut actions = Vec::new();
            let mut acks = Vec::new();
            // The budget is released when the entry is written.
            let mut rooms = Vec::new();
            let mut next = Some(first);
            while let Some((mut report, capacity)) = next {
                rooms.push(capacity);
                actions.append(&mut report.actions);
                acks.extend(report.ack);
                next = if actions.len() < ACTIONS_PER_COMMAND_MAX {
                    self.0.try_recv().ok()
                } else {
                    None
                };
            }
            if !write(context, &actions).await {
                return;
            }
            for (outbox, batch) in acks {
                outbox.ack(batch);
            }
        }
    }
}

/// Writes all of `actions`. Returns false if this manager has lost the leadership.
async fn write(context: &Context, actions: &[StoreAction]) -> bool {
    let mut rest = actions;
    let mut piece_max = ACTIONS_PER_COMMAND_MAX;
    while !rest.is_empty() {
        let piece = &rest[..rest.len().min(piece_max)];
        match context.consensus.propose(piece.to_vec()).await {
            Ok(_) => {
                rest = &rest[piece.len()..];
                piece_max = ACTIONS_PER_COMMAND_MAX;
            }
            Err(ProposeError::NotLeader { .. } | ProposeError::Shutdown { .. }) => return false,
            Err(
                ProposeError::Rejected(_)
                | ProposeError::TooLarge { .. }
                | ProposeError::TooManyActions { .. },
            ) if piece.len() > 1 => piece_max = piece.len() / 2,
            Err(
                err @ (ProposeError::Rejected(_)
                | ProposeError::TooLarge { .. }
                | ProposeError::TooManyActions { .. }
                | ProposeError::FeatureLevel { .. }
                | ProposeError::Membership { .. }),
            ) => {
                // A report that can't be applied must not hold up the others.
                warn!(err = %err, "a report was refused");
                rest = &rest[piece.len()..];
            }
            // It is safe to retry a report, because it only states an observation.
            Err(err @ (ProposeError::NoQuorum { .. } | ProposeError::Unknown { .. })) => {
                debug!(err = %err, "reports are delayed");
                tokio::time::sleep(RETRY_PERIOD).await;
            }
        }
    }
    true
}
