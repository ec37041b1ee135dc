//! Tracks how long each condition has been active or resolved. A new leader starts from zero, which
//! can only delay a resolution.

use shoal_model::Timestamp;
use shoal_model::monitoring::condition::{Condition, ConditionKind, Severity, Subject};
use std::collections::BTreeMap;
use std::time::Duration;

/// A condition that has been resolved for this long is forgotten. No wait before reporting a
/// resolution is longer.
const MEMORY: Duration = Duration::from_secs(3600);
/// A condition flaps once it has returned this often without being forgotten.
const FLAPPING_RETURNS_MIN: u32 = 2;
/// The resolution of a flapping condition is delayed by this multiple of the normal wait.
const FLAPPING_FACTOR: u32 = 20;

/// Identifies a condition.
pub(super) type Key = (ConditionKind, Subject);

pub(super) const fn key(condition: &Condition) -> Key {
    (condition.kind, condition.subject)
}

/// The conditions at the last check, with their recent history. All times here are by a monotonic
/// clock.
#[derive(Debug, Default)]
pub(super) struct Sightings {
    first_at: Option<Timestamp>,
    now: Timestamp,
    all: BTreeMap<Key, Sighting>,
}

#[derive(Debug, Default)]
struct Sighting {
    /// For each severity, the time since which the condition has been at least that severe. Empty
    /// while the condition is resolved.
    reached_at: BTreeMap<Severity, Timestamp>,
    gone_at: Option<Timestamp>,
    returns: u32,
}

impl Sightings {
    /// Records that exactly the conditions in `present` are active at `now`.
    pub(super) fn observe(&mut self, present: &BTreeMap<Key, &Condition>, now: Timestamp) {
        let is_first = self.first_at.is_none();
        self.first_at.get_or_insert(now);
        self.now = now;
        self.all.retain(|key, sighting| {
            if !present.contains_key(key) {
                sighting.reached_at.clear();
                sighting.gone_at.get_or_insert(now);
            }
            sighting.gone_at.is_none_or(|at| now.since(at) < MEMORY)
        });
        for (key, condition) in present {
            let sighting = self.all.entry(*key).or_default();
            let has_returned = sighting.gone_at.take().is_some();
            sighting.returns = sighting.returns.saturating_add(has_returned.into());
            // Count the time under the previous leader too. Otherwise frequent leader changes would
            // prevent any alert from being sent.
            let at = match (is_first, sighting.reached_at.is_empty()) {
                (true, _) => condition.since.min(now),
                // The grace period before the condition was stored counts too, so that it is not
                // added to the receiver's own wait.
                (false, true) => {
                    let grace_ns = condition.meta.created_at.0.saturating_sub(condition.since.0);
                    Timestamp(now.0.saturating_sub(grace_ns.max(0)))
                }
                (false, false) => now,
            };
            for severity in [Severity::Notice, Severity::Warning, Severity::Critical] {
                if severity <= condition.severity {
                    sighting.reached_at.entry(severity).or_insert(at);
                } else {
                    sighting.reached_at.remove(&severity);
                }
            }
        }
    }

    /// How long the condition has had at least this severity. `None` if it does not have it.
    pub(super) fn lasted(&self, key: Key, severity: Severity) -> Option<Duration> {
        Some(self.now.since(*self.all.get(&key)?.reached_at.get(&severity)?))
    }

    /// Returns how long a condition has been resolved, and how long it must stay resolved before a
    /// receiver with this `wait` is notified.
    pub(super) fn absence(&self, key: Key, wait: Duration) -> (Duration, Duration) {
        let sighting = self.all.get(&key);
        let gone_at =
            sighting.and_then(|sighting| sighting.gone_at).or(self.first_at).unwrap_or(self.now);
        let flaps = sighting.is_some_and(|sighting| sighting.returns >= FLAPPING_RETURNS_MIN);
        let factor = if flaps { FLAPPING_FACTOR } else { 1 };
        (self.now.since(gone_at), wait.saturating_mul(factor).min(MEMORY))
    }
}
