//! The events of a round, for the person who has to explain a violation.

use parking_lot::Mutex;
use shoal_model::Timestamp;
use std::fmt;
use std::time::{Duration, Instant, SystemTime};

/// The clock of a round, and its events.
pub(super) struct Timeline {
    start: Instant,
    /// The start as Unix time. Lines carry the time of day in UTC, as the daemons' logs do.
    date: Duration,
    events: Mutex<Vec<(Duration, String)>>,
}

impl Timeline {
    pub(super) fn new() -> Self {
        let date = SystemTime::UNIX_EPOCH.elapsed().unwrap();
        Self { start: Instant::now(), date, events: Mutex::default() }
    }

    /// The time since the round began.
    pub(super) fn now(&self) -> Duration {
        self.start.elapsed()
    }

    pub(super) async fn sleep_until(&self, at: Duration) {
        tokio::time::sleep(at.saturating_sub(self.now())).await;
    }

    pub(super) fn note(&self, text: String) {
        self.note_at(self.now(), text);
    }

    pub(super) fn note_at(&self, at: Duration, text: String) {
        let mut events = self.events.lock();
        let index = events.partition_point(|(other, _)| *other <= at);
        events.insert(index, (at, text));
    }
}

impl fmt::Display for Timeline {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.events.lock().iter().try_for_each(|(at, text)| {
            writeln!(f, "  {} {text}", Timestamp::from_unix(self.date + *at).format("%T%.3f"))
        })
    }
}
