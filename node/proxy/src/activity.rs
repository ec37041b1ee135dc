//! Tracks the activity on one client connection, which determines its inactivity timeout.

use crate::limits::Limits;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::time::Instant;

/// By how much a client's cancelled requests may outnumber its answered ones. A browser that leaves
/// a page cancels all its streams at once.
const CANCELLATIONS: u64 = 500;
/// How many refused HTTP/2 uploads of a connection are read and discarded at a time. They don't
/// count as open requests.
const DISCARDING_MAX: u64 = 16;

pub(crate) struct Activity {
    accepted: Instant,
    moved_ms: AtomicU64,
    begun: AtomicU64,
    open: AtomicU64,
    /// The open requests that wait for a backend, and not for the client.
    waiting: AtomicU64,
    cancelled: AtomicU64,
    discarding: AtomicU64,
    /// The body of the latest request has not been read to its end. Only HTTP/1 sets it.
    has_unread_body: AtomicBool,
    /// Whether the connection was upgraded from HTTP to another protocol.
    is_tunnel: AtomicBool,
    /// Whether the latest response has neither a length nor chunked encoding, so that only closing
    /// the connection marks its end.
    answer_ends_by_closing: AtomicBool,
}

impl Activity {
    pub(crate) fn new() -> Arc<Self> {
        let [moved_ms, begun, open, waiting, cancelled] = <[AtomicU64; 5]>::default();
        Arc::new(Self {
            accepted: Instant::now(),
            moved_ms,
            begun,
            open,
            waiting,
            cancelled,
            discarding: AtomicU64::new(0),
            has_unread_body: AtomicBool::new(false),
            is_tunnel: AtomicBool::new(false),
            answer_ends_by_closing: AtomicBool::new(false),
        })
    }

    pub(crate) fn set_unread_body(&self, has_unread_body: bool) {
        self.has_unread_body.store(has_unread_body, Relaxed);
    }

    pub(crate) fn has_unread_body(&self) -> bool {
        self.has_unread_body.load(Relaxed)
    }

    /// Whether the rest of one more refused upload may be read and discarded. If so, the caller
    /// must call [`Self::end_discarding`] afterwards.
    pub(crate) fn begin_discarding(&self) -> bool {
        let is_allowed = self.discarding.fetch_add(1, Relaxed) < DISCARDING_MAX;
        if !is_allowed {
            self.end_discarding();
        }
        is_allowed
    }

    pub(crate) fn end_discarding(&self) {
        self.discarding.fetch_sub(1, Relaxed);
    }

    pub(crate) fn become_tunnel(&self) {
        self.is_tunnel.store(true, Relaxed);
    }

    pub(crate) fn set_answer_ends_by_closing(&self, ends_by_closing: bool) {
        self.answer_ends_by_closing.store(ends_by_closing, Relaxed);
    }

    pub(crate) fn answer_ends_by_closing(&self) -> bool {
        self.answer_ends_by_closing.load(Relaxed)
    }

    /// Returns the number of requests so far, if the HTTP/1 connection is between requests, so that
    /// the next bytes must start a request head.
    pub(crate) fn awaits_head(&self) -> Option<u64> {
        let is_between = self.is_idle() && !self.has_unread_body() && !self.is_tunnel.load(Relaxed);
        is_between.then(|| self.begun.load(Relaxed))
    }

    pub(crate) fn moved(&self) {
        self.moved_ms.store(self.accepted.elapsed().as_millis() as u64, Relaxed);
    }

    pub(crate) fn last_move(&self) -> Instant {
        self.accepted + Duration::from_millis(self.moved_ms.load(Relaxed))
    }

    fn is_idle(&self) -> bool {
        self.open.load(Relaxed) == 0
    }

    /// Returns the time at which the connection times out unless there is new activity.
    pub(crate) fn deadline(&self, limits: &Limits, idle: Duration) -> Instant {
        let silence_max = if self.begun.load(Relaxed) == 0 {
            limits.handshake
        } else if self.is_idle() {
            idle
        } else if self.waiting.load(Relaxed) == 0 {
            limits.client_silence
        } else {
            limits.stream_silence.max(limits.answer * 2 + limits.hold)
        };
        self.last_move() + silence_max
    }

    /// Whether the client starts requests only to cancel them, which is cheap for the client and
    /// expensive for the backends.
    pub(crate) fn is_abusive(&self) -> bool {
        self.cancelled.load(Relaxed) > CANCELLATIONS + self.begun.load(Relaxed) / 2
    }

    pub(crate) fn begin(self: &Arc<Self>) -> Open {
        for count in [&self.begun, &self.open, &self.waiting] {
            count.fetch_add(1, Relaxed);
        }
        self.moved();
        Open { activity: Arc::clone(self), is_waiting: true, is_answered: false }
    }
}

/// One request, from its head to the end of its response.
pub(crate) struct Open {
    activity: Arc<Activity>,
    is_waiting: bool,
    is_answered: bool,
}

impl Open {
    /// Records that a part of the response is ready, so that the request is waiting for the client
    /// to read it.
    pub(crate) fn delivered(&mut self) {
        self.is_answered = true;
        self.activity.moved();
        if std::mem::take(&mut self.is_waiting) {
            self.activity.waiting.fetch_sub(1, Relaxed);
        }
    }

    /// Records that the client is ready for more data, so that the request is waiting for the
    /// backend.
    pub(crate) fn starved(&mut self) {
        if !std::mem::replace(&mut self.is_waiting, true) {
            self.activity.waiting.fetch_add(1, Relaxed);
        }
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        if !self.is_answered {
            self.activity.cancelled.fetch_add(1, Relaxed);
        }
        self.delivered();
        self.activity.open.fetch_sub(1, Relaxed);
    }
}
