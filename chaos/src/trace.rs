//! A hash of a run's history. Two runs with the same seed must have the same hash.

use parking_lot::{Mutex, MutexGuard};
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

#[derive(Debug, Default)]
struct State {
    now: Duration,
    hasher: DefaultHasher,
    events: u64,
    printed: bool,
    violations: Vec<String>,
}

/// Collects events and violations. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Trace(Arc<Mutex<State>>);

impl Trace {
    /// A trace that also prints each event on standard error.
    pub fn printed() -> Self {
        let trace = Self::default();
        trace.lock().printed = true;
        trace
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Sets the simulated time for the events that are recorded next.
    pub fn set_now(&self, now: Duration) {
        self.lock().now = now;
    }

    /// The simulated time.
    pub fn now(&self) -> Duration {
        self.lock().now
    }

    /// Records an event.
    pub fn note(&self, event: fmt::Arguments<'_>) {
        let text = event.to_string();
        let mut state = self.lock();
        let now = state.now;
        if state.printed {
            eprintln!("{:>10.3} {text}", now.as_secs_f64());
        }
        (now, text).hash(&mut state.hasher);
        state.events += 1;
    }

    /// Records the violation of a rule.
    pub fn violation(&self, rule: String) {
        self.note(format_args!("VIOLATION {rule}"));
        let mut state = self.lock();
        let at = state.now.as_secs_f64();
        state.violations.push(format!("at {at:.3} s: {rule}"));
    }

    /// Rules that were broken so far.
    pub fn violations(&self) -> Vec<String> {
        self.lock().violations.clone()
    }

    /// Returns a hash of all events so far.
    pub fn hash(&self) -> u64 {
        self.lock().hasher.finish()
    }

    /// The number of events noted so far.
    pub fn events(&self) -> u64 {
        self.lock().events
    }
}
