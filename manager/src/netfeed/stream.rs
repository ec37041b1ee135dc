//! One node's feed: sends its updates and receives its acknowledgements.

use super::term::{Changed, FeedBatch, FeedTerm, Update};
use shoal_model::NodeId;
use shoal_model::messages::netstate::{
    NET_CHANGES_PER_MESSAGE_MAX, NetFeedMessage, NetFeedRequest, NetUpdate,
};
use shoal_transport::{RpcReceiver, RpcSender, RpcStream, StreamError};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::debug;

/// Timeout for the first frame of a feed.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// A node that accepts no message for this long is considered gone.
pub(super) const SEND_TIMEOUT: Duration = Duration::from_secs(5);

/// Shortest time between two updates. The first change after a pause is sent at once; later ones
/// within this period are batched.
const UPDATES_PERIOD_MIN: Duration = Duration::from_millis(4);

/// The time between two updates during a sustained burst of changes. Each update costs its node an
/// nftables transaction and a file write, however few changes it contains.
const UPDATES_PERIOD_MAX: Duration = Duration::from_millis(32);

/// The time between two updates is the length of the burst so far divided by this, but between
/// `UPDATES_PERIOD_MIN` and `UPDATES_PERIOD_MAX`. So a short burst is hardly delayed.
const PERIODS_PER_BURST: u32 = 16;

/// An update starts a new burst if it is sent at least this long after the earliest allowed time. A
/// shorter delay may just be a late timer on a busy leader.
const BURST_GAP_MAX: Duration = Duration::from_millis(10);

/// The maximum bytes of changes in one message, unless a single change is larger.
const MESSAGE_BYTES_FULL: usize = 4 << 20;

/// Why a feed ended early.
#[derive(Debug, thiserror::Error)]
enum FeedError {
    /// The stream broke.
    #[error("the feed stream failed")]
    Stream(#[from] StreamError),
    /// The node broke the protocol.
    #[error("received a second hello message in one network feed")]
    Protocol,
}

pub(super) async fn run(term: Arc<FeedTerm>, node_id: NodeId, mut stream: RpcStream) {
    let hello = tokio::time::timeout(HELLO_TIMEOUT, stream.recv::<NetFeedRequest>()).await;
    let Ok(Ok(Some(NetFeedRequest::Hello))) = hello else {
        debug!(%node_id, "a network feed did not start with a hello message");
        return;
    };
    let (sender, receiver) = stream.split();
    let (id, wake) = term.open(node_id);
    let mut active = Active { term: Arc::clone(&term), node_id, id, sender, burst: None };
    let result = active.serve(receiver, &wake).await;
    term.close(node_id, id);
    match result {
        Ok(()) => debug!(%node_id, "network feed ended"),
        Err(err) => debug!(%node_id, err = &err as &dyn std::error::Error, "network feed failed"),
    }
}

struct Active {
    term: Arc<FeedTerm>,
    node_id: NodeId,
    id: u64,
    sender: RpcSender,
    burst: Option<Burst>,
}

/// A run of updates that were each sent at the earliest allowed time.
#[derive(Debug, Clone, Copy)]
struct Burst {
    began_at: Instant,
    /// The next update is not sent before this.
    next_at: Instant,
}

impl Burst {
    /// The burst that an update sent `now` belongs to.
    fn with_update(last: Option<Self>, now: Instant) -> Self {
        let lasting = last.filter(|burst| now < burst.next_at + BURST_GAP_MAX);
        let began_at = lasting.map_or(now, |burst| burst.began_at);
        let period = (now - began_at) / PERIODS_PER_BURST;
        Self { began_at, next_at: now + period.clamp(UPDATES_PERIOD_MIN, UPDATES_PERIOD_MAX) }
    }
}

impl Active {
    async fn serve(&mut self, mut receiver: RpcReceiver, wake: &Notify) -> Result<(), FeedError> {
        let cancel = self.term.cancel().clone();
        loop {
            tokio::select! {
                request = receiver.recv::<NetFeedRequest>() => match request? {
                    Some(NetFeedRequest::Applied { version }) => {
                        if !self.term.applied(self.node_id, self.id, version) {
                            return Ok(());
                        }
                    }
                    Some(NetFeedRequest::Proxy(report)) => self.term.reported(self.node_id, self.id, report),
                    Some(NetFeedRequest::Suspects(peers)) => self.term.suspected(self.node_id, self.id, peers),
                    Some(NetFeedRequest::Polled(answer)) => self.term.polled(self.node_id, answer),
                    Some(NetFeedRequest::Draining(tasks)) => self.term.drains(self.node_id, self.id, tasks),
                    Some(NetFeedRequest::Hello) => return Err(FeedError::Protocol),
                    None => return Ok(()),
                },
                () = self.due(wake) => {
                    let Some(batch) = self.term.next_batch(self.node_id, self.id) else {
                        return Ok(());
                    };
                    self.send_batch(batch).await?;
                }
                () = cancel.cancelled() => return Ok(()),
            }
        }
    }

    /// Waits until there is something to send, and it may be sent. Dropping the future midway loses
    /// no wake-up, because the wake-up is restored.
    async fn due(&self, wake: &Notify) {
        if let Some(burst) = self.burst {
            tokio::time::sleep_until(burst.next_at).await;
        }
        wake.notified().await;
    }

    async fn send_batch(&mut self, batch: FeedBatch) -> Result<(), FeedError> {
        if let Some(update) = batch.update {
            for message in messages(&update) {
                self.send(&NetFeedMessage::Update(message)).await?;
            }
            self.burst = Some(Burst::with_update(self.burst, Instant::now()));
        }
        if let Some(version) = batch.confirmed {
            self.send(&NetFeedMessage::Confirmed { version }).await?;
        }
        if let Some(traffic_poll) = batch.traffic_poll {
            self.send(&NetFeedMessage::TrafficPoll(Arc::unwrap_or_clone(traffic_poll))).await?;
        }
        if batch.rotate_key {
            self.send(&NetFeedMessage::RotateKey).await?;
        }
        Ok(())
    }

    async fn send(&mut self, message: &NetFeedMessage) -> Result<(), FeedError> {
        self.sender.send_within(SEND_TIMEOUT, message).await?;
        Ok(())
    }
}

/// Splits an update into messages. An update without changes still yields one message.
pub(super) fn messages(update: &Update) -> impl Iterator<Item = NetUpdate> + '_ {
    let mut rest = Some(update.changes.as_slice());
    std::iter::from_fn(move || {
        let (piece, later) = rest.map(|changes| changes.split_at(piece_len(changes)))?;
        rest = Some(later).filter(|later| !later.is_empty());
        Some(NetUpdate {
            complete: update.complete,
            version: update.version,
            changes: piece.iter().map(Changed::to_change).collect(),
            more: rest.is_some(),
        })
    })
}

/// Returns how many of the changes fit in the next message.
fn piece_len(changes: &[Changed]) -> usize {
    let mut bytes = 0;
    let fits = |change: &&Changed| {
        bytes += change.bytes_about();
        bytes <= MESSAGE_BYTES_FULL
    };
    let changes = changes.iter().take(NET_CHANGES_PER_MESSAGE_MAX);
    let any = changes.len().min(1);
    changes.take_while(fits).count().max(any)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn updates_come_less_often_in_a_long_burst_and_quickly_again_after_a_pause() {
        let mut burst = Burst::with_update(None, Instant::now());
        let mut period_after = |pause: Duration| {
            let now = burst.next_at + pause;
            burst = Burst::with_update(Some(burst), now);
            burst.next_at - now
        };
        let periods: Vec<_> = (0..100).map(|_| period_after(Duration::ZERO)).collect();
        assert_eq!([periods[10], periods[99]], [UPDATES_PERIOD_MIN, UPDATES_PERIOD_MAX]);
        assert_eq!(period_after(Duration::from_millis(20)), UPDATES_PERIOD_MIN);
    }
}
