//! The pauses between the attempts of a retry loop: exponential backoff with jitter.
//!
//! This crate only computes durations. The caller sleeps, so it works with any clock and inside a
//! `select!`.
//!
//! The library `backon` does not fit: its jitter makes a pause longer than the stated maximum, and
//! its pauses can't be reset after a success.

#![forbid(unsafe_code)]

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

/// Pauses that double with each failure, from a first one up to a maximum.
///
/// Jitter shortens each pause by up to half, so that nodes which failed together don't retry
/// together. It never makes a pause longer.
#[derive(Debug, Clone)]
pub struct Backoff {
    first: Duration,
    max: Duration,
    has_jitter: bool,
    failures: u32,
}

impl Backoff {
    /// The first pause is at most `first`, and no pause is longer than `max`.
    pub const fn new(first: Duration, max: Duration) -> Self {
        Self { first, max, has_jitter: true, failures: 0 }
    }

    /// Disables jitter. With jitter, a loop that gives up after a fixed number of attempts would
    /// give up earlier.
    #[must_use]
    pub const fn without_jitter(self) -> Self {
        Self { has_jitter: false, ..self }
    }

    /// Counts a failure, and returns the pause before the next attempt.
    #[must_use = "the caller has to sleep"]
    pub fn next_pause(&mut self) -> Duration {
        self.failures = self.failures.saturating_add(1);
        self.pause_after(self.failures)
    }

    /// Starts again with the first pause, as after a success.
    pub const fn reset(&mut self) {
        self.failures = 0;
    }

    /// The pause after this many failures in a row, for a caller that counts them itself. Zero
    /// counts as one.
    #[must_use = "the caller has to sleep"]
    pub fn pause_after(&self, failures: u32) -> Duration {
        let factor = 2_u32.saturating_pow(failures.saturating_sub(1));
        let pause = self.first.saturating_mul(factor).min(self.max);
        if self.has_jitter { pause - (pause / 2).mul_f64(random_fraction()) } else { pause }
    }
}

/// A number from 0 to 1.
///
/// It is derived from the random hasher keys of the standard library's hash maps, which differ with
/// each call. The simulation controls those keys, so a seed still reproduces its run.
fn random_fraction() -> f64 {
    let bits = RandomState::new().hash_one(()) as u32;
    f64::from(bits) / f64::from(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const FIRST: Duration = Duration::from_millis(100);
    const MAX: Duration = Duration::from_millis(500);

    #[test]
    fn pauses_double_up_to_the_maximum_until_a_reset() {
        let mut backoff = Backoff::new(FIRST, MAX).without_jitter();
        let pauses = [(); 5].map(|()| backoff.next_pause().as_millis());
        assert_eq!(pauses, [100, 200, 400, 500, 500]);
        backoff.reset();
        assert_eq!(backoff.next_pause(), FIRST);
    }

    #[test]
    fn jitter_spreads_the_pauses_and_never_lengthens_one() {
        let backoff = Backoff::new(FIRST, MAX);
        for (failures, longest) in [(0, FIRST), (1, FIRST), (2, FIRST * 2), (u32::MAX, MAX)] {
            let pauses: BTreeSet<_> = (0..100).map(|_| backoff.pause_after(failures)).collect();
            assert!(pauses.len() > 50, "{pauses:?}");
            assert!(pauses.iter().all(|pause| (longest / 2..=longest).contains(pause)));
        }
    }
}
