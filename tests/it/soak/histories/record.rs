//! The history: each client's requests, their responses, and their times. `tests/porcupine` reads
//! it.

use parking_lot::Mutex;
use serde::Serialize;
use std::path::Path;
use std::time::Instant;

/// The state of a register, which is a service whose label `value` holds a number.
#[derive(Debug, Clone, Serialize)]
pub(super) struct Register {
    pub(super) key: String,
    pub(super) value: u64,
    pub(super) version: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Outcome {
    Acknowledged,
    /// The answer was that the version is out of date.
    Refused,
    /// The write may have taken effect, and it may still do so at any later time.
    Unknown,
}

#[derive(Debug, Clone, Serialize)]
#[serde(tag = "type", rename_all = "lowercase")]
pub(super) enum Event {
    Read(Register),
    /// A compare-and-swap, sent with the version at which the client read `expected`. No two writes
    /// have the same value.
    Write {
        key: String,
        expected: u64,
        value: u64,
        outcome: Outcome,
        answer: String,
    },
    /// A watch has opened a new stream. The remaining events are lines of that stream.
    Connected,
    Reset,
    Shown(Register),
    Synced {
        position: u64,
    },
}

#[derive(Debug, Clone, Serialize)]
pub(super) struct Entry {
    pub(super) client: usize,
    pub(super) manager: String,
    /// A time before the request was sent, from [`History::now`].
    pub(super) start: u64,
    /// A time after the answer had arrived.
    pub(super) end: u64,
    #[serde(flatten)]
    pub(super) event: Event,
}

/// All clients share one history, and so one clock.
pub(super) struct History {
    began: Instant,
    pub(super) entries: Mutex<Vec<Entry>>,
}

impl History {
    pub(super) fn new() -> Self {
        Self { began: Instant::now(), entries: Mutex::default() }
    }

    /// Nanoseconds on the monotonic clock since the history began.
    pub(super) fn now(&self) -> u64 {
        self.began.elapsed().as_nanos().try_into().unwrap()
    }

    pub(super) fn count(&self, matches: impl Fn(&Entry) -> bool) -> usize {
        self.entries.lock().iter().filter(|&entry| matches(entry)).count()
    }

    /// Writes one JSON object per line.
    pub(super) fn save(&self, path: &Path) {
        let line = |entry: &Entry| serde_json::to_string(entry).unwrap() + "\n";
        std::fs::write(path, self.entries.lock().iter().map(line).collect::<String>()).unwrap();
    }
}
