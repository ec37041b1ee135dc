//! Rate-limits the requests of one token, to stay within the provider's limit. A new leader starts
//! with a full budget, so the budgets are well below the limits.

use std::time::{Duration, SystemTime};
use tokio::time::Instant;

/// The maximum time that a request waits for the rate limiter. A request that would have to wait
/// longer fails.
const WAIT_MAX: Duration = Duration::from_secs(5);
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// Our share of a provider's rate limit: a burst of `burst` requests, and then one per `interval`.
#[derive(Clone, Copy)]
pub(super) struct Share {
    pub(super) burst: u32,
    pub(super) interval: Duration,
}

/// Whether a request may exceed our share of the provider's rate limit.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Urgency {
    Usual,
    /// Users are waiting for the request. It is delayed only if the provider itself reports a rate
    /// limit.
    Urgent,
}

/// The state of one token's limit.
#[derive(Default)]
pub(super) struct Limit {
    /// When the whole burst is available again.
    full_at: Option<Instant>,
    /// The provider has asked for no request before this time.
    paused_until: Option<Instant>,
}

impl Limit {
    /// Reserves a request, and returns how long to wait before sending it. The error is the time
    /// after which to try again.
    pub(super) fn take(
        &mut self,
        share: Share,
        urgency: Urgency,
        now: Instant,
    ) -> Result<Duration, Duration> {
        if let Some(until) = self.paused_until.filter(|until| now < *until) {
            return Err(until - now);
        }
        if urgency == Urgency::Urgent {
            return Ok(Duration::ZERO);
        }
        let full_at = self.full_at.map_or(now, |full_at| full_at.max(now)) + share.interval;
        let wait = (full_at - now).saturating_sub(share.interval * share.burst);
        if wait > WAIT_MAX {
            return Err(wait);
        }
        self.full_at = Some(full_at);
        Ok(wait)
    }

    /// Applies a pause that the provider has requested, within limits. Returns the length of the
    /// pause.
    pub(super) fn pause(&mut self, asked: Duration, now: Instant) -> Duration {
        let pause = asked.clamp(PAUSE_MIN, PAUSE_MAX);
        self.paused_until = self.paused_until.max(Some(now + pause));
        pause
    }

    /// Gives up the remaining burst, because other clients have used most of the rate limit.
    pub(super) fn slow_down(&mut self, share: Share, now: Instant) {
        self.full_at = self.full_at.max(Some(now + share.interval * share.burst));
    }
}

/// Parses a `Retry-After` header, which contains a number or a date, into a delay in seconds.
pub(crate) fn retry_after_seconds(header: &str) -> Option<u64> {
    let date = || httpdate::parse_http_date(header).ok()?.duration_since(SystemTime::now()).ok();
    header.trim().parse().ok().or_else(|| Some(date()?.as_secs()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);
    const SHARE: Share = Share { burst: 2, interval: Duration::from_secs(4) };

    #[test]
    fn requests_after_a_burst_wait_and_then_fail() {
        let now = Instant::now();
        let mut limit = Limit::default();
        let turns = [(); 4].map(|()| limit.take(SHARE, Urgency::Usual, now));
        let at_once = Ok(Duration::ZERO);
        assert_eq!(turns, [at_once, at_once, Ok(SECOND * 4), Err(SECOND * 8)]);
        assert_eq!(limit.take(SHARE, Urgency::Urgent, now), Ok(Duration::ZERO));
        assert_eq!(limit.take(SHARE, Urgency::Usual, now + SECOND * 8), Ok(Duration::ZERO));
    }

    #[test]
    fn a_pause_holds_back_every_request_for_a_bounded_time() {
        let now = Instant::now();
        let mut limit = Limit::default();
        assert_eq!(limit.pause(Duration::MAX, now), PAUSE_MAX);
        limit.pause(SECOND, now);
        assert_eq!(limit.take(SHARE, Urgency::Urgent, now), Err(PAUSE_MAX));
        assert_eq!(limit.take(SHARE, Urgency::Usual, now + PAUSE_MAX), Ok(Duration::ZERO));
    }
}
