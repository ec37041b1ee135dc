//! Distinguishes a load balancer from a person who tries out the health check path: only a load
//! balancer keeps checking. Does no I/O.

use std::time::Duration;
use tokio::time::Instant;

/// Checks that are closer together than this count as one round, since a load balancer may check
/// from several machines.
const ROUND: Duration = Duration::from_millis(900);
const ROUNDS_MIN: u32 = 3;
/// The longest pause that is expected between two checks of a load balancer.
const PAUSE_MAX: Duration = Duration::from_secs(150);

/// The current series of health checks, that is, those received without a long pause between them.
#[derive(Default)]
pub(crate) struct Balancer(Option<Series>);

#[derive(Clone, Copy)]
struct Series {
    began_at: Instant,
    last_round_at: Instant,
    rounds: u32,
}

impl Balancer {
    pub(crate) fn checked(&mut self, now: Instant) {
        match &mut self.0 {
            Some(series) if series.lasts(now) => {
                if now.saturating_duration_since(series.last_round_at) >= ROUND {
                    series.last_round_at = now;
                    series.rounds = series.rounds.saturating_add(1);
                }
            }
            _ => self.0 = Some(Series { began_at: now, last_round_at: now, rounds: 1 }),
        }
    }

    pub(crate) fn is_present(&self, now: Instant) -> bool {
        self.0.is_some_and(|series| series.rounds >= ROUNDS_MIN && series.lasts(now))
    }
}

impl Series {
    /// Whether the series of checks is still ongoing at `now`. A pause longer than `PAUSE_MAX` ends
    /// the series. After `ROUNDS_MIN` rounds, a pause longer than the whole series so far also ends
    /// it.
    fn lasts(&self, now: Instant) -> bool {
        let length = self.last_round_at.saturating_duration_since(self.began_at);
        let pause_max = if self.rounds < ROUNDS_MIN { PAUSE_MAX } else { length.min(PAUSE_MAX) };
        now.saturating_duration_since(self.last_round_at) <= pause_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(checks_s: &[u64], now_s: u64, expected: bool) {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut balancer = Balancer::default();
        checks_s.iter().for_each(|seconds| balancer.checked(at(*seconds)));
        assert_eq!(balancer.is_present(at(now_s)), expected);
    }

    #[test]
    fn only_checks_that_keep_coming_show_a_load_balancer() {
        check(&[0], 0, false);
        check(&[0, 0, 0, 0], 0, false);
        check(&[0, 300, 600], 600, false);
        check(&[0, 60, 120], 179, true);
        check(&[0, 2, 4], 6, true);
        check(&[0, 2, 4], 9, false);
        check(&[0, 100, 200, 300], 451, false);
    }
}
