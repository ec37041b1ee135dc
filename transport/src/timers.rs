//! quinn's runtime for tokio, except that a postponed timer does not wake its thread at its old
//! deadline.
//!
//! A connection postpones its timer for each packet that is acknowledged. tokio does not reschedule
//! a postponed timer until its old deadline arrives, which wakes the thread. On a quiet connection,
//! that causes more wake-ups than the packets do.

use quinn::{AsyncTimer, AsyncUdpSocket, TokioRuntime};
use std::io;
use std::net::UdpSocket;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;
use tokio::time::{Sleep, sleep_until};

#[derive(Debug)]
pub(crate) struct QuietRuntime;

impl quinn::Runtime for QuietRuntime {
    fn new_timer(&self, at: Instant) -> Pin<Box<dyn AsyncTimer>> {
        Box::pin(Timer(Box::pin(sleep_until(at.into()))))
    }

    fn spawn(&self, future: Pin<Box<dyn Future<Output = ()> + Send>>) {
        TokioRuntime.spawn(future);
    }

    fn wrap_udp_socket(&self, socket: UdpSocket) -> io::Result<Arc<dyn AsyncUdpSocket>> {
        TokioRuntime.wrap_udp_socket(socket)
    }

    fn now(&self) -> Instant {
        TokioRuntime.now()
    }
}

#[derive(Debug)]
struct Timer(Pin<Box<Sleep>>);

impl AsyncTimer for Timer {
    /// Replaces the timer. The new one has no waker yet, which is safe because quinn polls it right
    /// afterwards.
    fn reset(mut self: Pin<&mut Self>, at: Instant) {
        self.0.set(sleep_until(at.into()));
    }

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        Future::poll(self.0.as_mut(), context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quinn::Runtime as _;
    use std::future::poll_fn;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Duration;

    /// Counts how often the thread goes to sleep while it waits for a timer that was postponed
    /// once.
    fn sleeps(quic: &dyn quinn::Runtime) -> u32 {
        let sleeps = Arc::new(AtomicU32::new(0));
        let counter = Arc::clone(&sleeps);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .on_thread_park(move || {
                counter.fetch_add(1, Ordering::Relaxed);
            })
            .build()
            .unwrap();
        runtime.block_on(async {
            let after = |millis| QuietRuntime.now() + Duration::from_millis(millis);
            let (first, second) = (after(10), after(20));
            let mut timer = quic.new_timer(first);
            assert!(poll_fn(|cx| Poll::Ready(timer.as_mut().poll(cx))).await.is_pending());
            timer.as_mut().reset(second);
            poll_fn(|cx| timer.as_mut().poll(cx)).await;
            assert!(after(0) >= second);
        });
        sleeps.load(Ordering::Relaxed)
    }

    #[test]
    fn a_postponed_timer_does_not_wake_its_thread_at_the_old_time() {
        assert!(sleeps(&QuietRuntime) < sleeps(&TokioRuntime));
    }
}
