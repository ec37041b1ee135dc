//! Decides which events are noise, that is, which ones keep repeating. Noise is kept in files of
//! its own, so it never pushes other events out.
//!
//! There is one leaky bucket for each event source, and one for the node as a whole. All events
//! that are admitted within a day fit into [`DAY_BYTES_MAX`].

use shoal_model::Timestamp;
use shoal_model::monitoring::event::{Event, SERVICE_NAME_LABEL};
use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

/// The maximum number of bytes admitted within 24 hours. This is the capacity of the node's bucket
/// plus the amount that leaks from it in that time.
pub(super) const DAY_BYTES_MAX: u64 = 30 << 20;
/// The node's bucket holds a third of `DAY_BYTES_MAX`, so it empties in half a day.
const NODE_BUCKET_BYTES: u64 = DAY_BYTES_MAX / 3;
const NODE_BUCKET: Duration = Duration::from_secs(12 * 3600);
/// The time in which one event leaks from a source's bucket, which holds 48 events.
const SOURCE_EVENT: Duration = Duration::from_secs(600);
const SOURCE_BUCKET: Duration = Duration::from_secs(48 * 600);
/// The maximum number of sources that have their own bucket.
const SOURCES_MAX: usize = 4_096;

/// The leaky buckets of the node and of each source. Each is stored as the time at which it will be
/// empty.
#[derive(Default)]
pub(super) struct Quota {
    node: Timestamp,
    sources: HashMap<u64, Timestamp>,
    hasher: RandomState,
}

impl Quota {
    /// Whether `event`, of size `bytes`, is within the quota and so belongs in the long-lived
    /// history. `now` must never decrease.
    pub(super) fn admits(&mut self, event: &Event, bytes: usize, now: Timestamp) -> bool {
        let key = self.hasher.hash_one(source(event));
        let source = self.sources.get(&key).map_or(now, |empty_at| now.max(*empty_at));
        let cost = NODE_BUCKET.mul_f64(bytes as f64 / NODE_BUCKET_BYTES as f64);
        let node = now.max(self.node).plus(cost);
        // The two buckets share one limit: the fuller the node's is, the emptier the source's must
        // be. So even many noisy sources leave capacity for a rare event.
        let levels = source.since(now).div_duration_f64(SOURCE_BUCKET)
            + node.since(now).div_duration_f64(NODE_BUCKET);
        let is_admitted = levels <= 1.0;
        if is_admitted {
            self.node = node;
        }
        if self.sources.len() >= SOURCES_MAX {
            // The table is full, so evict half of the sources: those with the emptiest buckets.
            let mut levels: Vec<_> = self.sources.values().copied().collect();
            let median = *levels.select_nth_unstable(SOURCES_MAX / 2).1;
            self.sources.retain(|_, empty_at| *empty_at > median);
        }
        // Events that are not admitted fill the source's bucket too, so a source stays noisy until
        // it pauses.
        self.sources.insert(key, source.min(now.plus(SOURCE_BUCKET)).plus(SOURCE_EVENT));
        is_admitted
    }
}

/// Returns the event's source, which is the part of an event that stays the same when it repeats. A
/// crash loop or `run --rm` has a new container each time, but the same service or image.
fn source(event: &Event) -> impl std::hash::Hash {
    let attribute = |key: &str| event.attributes.get(key);
    // An anonymous volume has no attribute `name`, and a new id each time.
    let origin = [SERVICE_NAME_LABEL, "image", "name"].into_iter().find_map(attribute);
    (event.kind, event.action.split(':').next(), origin, &event.author)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::monitoring::event::EventType;

    const BYTES: usize = 700;

    fn event(action: &str, image: &str) -> Event {
        Event::new(EventType::Container, action, "id", Timestamp(0)).with("image", image)
    }

    /// Simulates a day in which each of `sources` sources emits a `die` event every `period_s`
    /// seconds. Returns the bytes that were admitted.
    fn day(quota: &mut Quota, sources: usize, period_s: usize) -> u64 {
        let events: Vec<_> = (0..sources).map(|it| event("die", &it.to_string())).collect();
        let times = (0..86_400).step_by(period_s).map(Timestamp::from_seconds);
        let all = times.flat_map(|now| events.iter().map(move |event| (event, now)));
        all.filter(|(event, now)| quota.admits(event, BYTES, *now)).count() as u64 * BYTES as u64
    }

    #[test]
    fn a_crash_loop_gets_a_small_share_and_does_not_hide_other_actions() {
        let quota = &mut Quota::default();
        let end = Timestamp::from_seconds(86_399);
        let events = day(quota, 1, 5) / BYTES as u64;
        assert!((47..=49).contains(&events), "{events}");
        assert!(quota.admits(&event("oom", "0"), BYTES, end));
    }

    #[test]
    fn many_noisy_sources_stay_within_a_day_and_leave_space_for_a_quiet_one() {
        let quota = &mut Quota::default();
        let end = Timestamp::from_seconds(86_399);
        let bytes = day(quota, 400, 300);
        assert!(bytes < DAY_BYTES_MAX / 2, "{bytes}");
        assert!((0..20).all(|_| quota.admits(&event("die", "database"), BYTES, end)));
        // Each of these sources stays within its own rate limit, so only the node's bucket limits
        // them.
        let bytes = day(&mut Quota::default(), 1_000, 1_200);
        assert!((DAY_BYTES_MAX * 9 / 10..=DAY_BYTES_MAX).contains(&bytes), "{bytes}");
    }

    #[test]
    fn endless_new_sources_take_bounded_memory() {
        let quota = &mut Quota::default();
        for image in 0..3 * SOURCES_MAX {
            assert!(quota.admits(&event("die", &image.to_string()), 100, Timestamp(0)));
        }
        assert!(quota.sources.len() <= SOURCES_MAX);
    }
}
