//! Limits all streams of one identity to a quarter of a CPU in total.
//!
//! An identity's streams take turns to compute, and never run on the runtime's threads, which serve
//! admins and send the node's heartbeats. A stream does not hold its turn while it waits for new
//! data or for its client.

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use nix::time::{ClockId, clock_gettime};
use shoal_spawn::semaphores::{Permit, Semaphores};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// After computing, an identity's streams pause for this multiple of the time that they computed.
const REST_FACTOR: u32 = 3;
/// Pauses shorter than this are accumulated, because a timer would round each of them up.
const REST_MIN: Duration = Duration::from_millis(10);
/// Once a stream has produced this many bytes in one turn, or has computed for `TURN_TIME_MAX`, it
/// starts no further chunk in that turn.
const TURN_BYTES_MAX: usize = 64 << 10;
const TURN_TIME_MAX: Duration = Duration::from_millis(10);

/// Allows one stream of each identity to compute at a time. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Pacer(Arc<Semaphores<Arc<str>>>);

impl Pacer {
    pub(crate) fn new() -> Self {
        Self(Arc::new(Semaphores::new(1)))
    }

    /// Returns the same chunks as `body`, but computes them only during the turns of `identity`.
    pub(crate) fn pace(
        &self,
        identity: Arc<str>,
        body: BoxStream<'static, Bytes>,
    ) -> BoxStream<'static, Bytes> {
        let paced = PacedStream {
            pacer: self.clone(),
            identity,
            body,
            state: BodyState::Ready,
            woken: Arc::default(),
            rest_owed: Duration::ZERO,
        };
        stream::unfold(paced, PacedStream::next_pieces).flat_map(stream::iter).boxed()
    }
}

struct PacedStream {
    pacer: Pacer,
    identity: Arc<str>,
    body: BoxStream<'static, Bytes>,
    state: BodyState,
    woken: Arc<Woken>,
    rest_owed: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum BodyState {
    Ready,
    Waiting,
    Ended,
}

impl PacedStream {
    async fn next_pieces(mut self) -> Option<(Vec<Bytes>, Self)> {
        match self.state {
            BodyState::Ready => {}
            BodyState::Waiting => self.woken.0.notified().await,
            BodyState::Ended => return None,
        }
        let turn = self.pacer.0.take(Arc::clone(&self.identity)).await;
        let computing = shoal_spawn::spawn_blocking(move || {
            let before = thread_time();
            let pieces = self.ready_pieces();
            self.end_turn(turn, thread_time().saturating_sub(before));
            (pieces, self)
        });
        computing.await.ok()
    }

    fn ready_pieces(&mut self) -> Vec<Bytes> {
        let waker = Waker::from(Arc::clone(&self.woken));
        let (mut pieces, mut bytes, began) = (Vec::new(), 0, Instant::now());
        self.state = loop {
            match self.body.poll_next_unpin(&mut Context::from_waker(&waker)) {
                Poll::Pending => break BodyState::Waiting,
                Poll::Ready(None) => break BodyState::Ended,
                Poll::Ready(Some(piece)) => {
                    bytes += piece.len();
                    pieces.push(piece);
                }
            }
            if bytes >= TURN_BYTES_MAX || began.elapsed() >= TURN_TIME_MAX {
                break BodyState::Ready;
            }
        };
        pieces
    }

    /// Releases the turn after a pause that is proportional to `cost`. The pause runs in a spawned
    /// task, so it neither delays the computed chunks nor ends when the client disconnects.
    fn end_turn(&mut self, turn: Permit, cost: Duration) {
        self.rest_owed += cost * REST_FACTOR;
        if self.rest_owed >= REST_MIN {
            let rest = tokio::time::sleep(std::mem::take(&mut self.rest_owed));
            shoal_spawn::spawn(async move {
                rest.await;
                drop(turn);
            });
        }
    }
}

#[derive(Default)]
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Returns this thread's CPU time. With wall-clock time, a stream would be charged for the load of
/// a busy machine.
fn thread_time() -> Duration {
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map(Duration::from).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;

    #[tokio::test]
    async fn the_streams_of_an_identity_compute_elsewhere_and_rest_together() {
        const COST: Duration = Duration::from_millis(20);
        let runtime_thread = std::thread::current().id();
        let costly = move || {
            assert_ne!(std::thread::current().id(), runtime_thread);
            let end = thread_time() + COST;
            while thread_time() < end {}
            Bytes::new()
        };
        let (pacer, began) = (Pacer::new(), Instant::now());
        let open = || pacer.pace("ann".into(), stream::repeat_with(costly).take(2).boxed());
        assert_eq!(join_all([open().count(), open().count()]).await, [2, 2]);
        assert!(began.elapsed() >= 4 * COST * (1 + REST_FACTOR));
    }

    #[tokio::test]
    async fn neither_an_idle_stream_nor_an_unread_one_nor_a_colleague_holds_a_stream_up() {
        let pacer = Pacer::new();
        let _computing = pacer.0.take("bob".into()).await;
        let endless = || stream::repeat(Bytes::from(vec![0_u8; 1_000]));
        let mut idle = pacer.pace("ann".into(), endless().take(1).chain(stream::pending()).boxed());
        let mut unread = pacer.pace("ann".into(), endless().boxed());
        assert!(idle.next().await.is_some() && unread.next().await.is_some());
        assert_eq!(pacer.pace("ann".into(), endless().take(200).boxed()).count().await, 200);
    }
}
