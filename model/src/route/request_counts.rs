//! Request counters per route and version. Proxies collect them, and nodes retain them for a day.

use crate::route::proxy::DURATION_BOUNDS_MS;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The key by which request counts are grouped.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestSubject {
    /// `HOST[/PATH]`.
    pub route: String,
    /// The name of the route's service.
    pub service: String,
    /// The [version](crate::Task::version) of the last task that was chosen for the request. `None`
    /// if no task was chosen.
    pub version: Option<u64>,
}

/// Counters for a set of requests. No sum overflows, whatever values a proxy or a node reports.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestCounts {
    /// Response counts by status class, from 1xx to 5xx.
    pub responses: [u64; 5],
    /// The number of requests whose client disconnected before the response.
    pub abandoned: u64,
    /// Requests by the time until the response head arrived or the client left. There is one bucket
    /// for each of [`DURATION_BOUNDS_MS`], and one for longer times. The counts are not cumulative.
    pub durations: [u64; DURATION_BOUNDS_MS.len() + 1],
    pub duration_sum_us: u64,
    pub duration_max_us: u64,
}

impl RequestCounts {
    /// Returns the counters for a single request. `status` is `None` if the client disconnected
    /// first.
    pub fn one(status: Option<u16>, time: Duration) -> Self {
        let micros = u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let mut counts =
            Self { duration_sum_us: micros, duration_max_us: micros, ..Self::default() };
        match status {
            Some(status) => counts.responses[usize::from(status / 100).clamp(1, 5) - 1] = 1,
            None => counts.abandoned = 1,
        }
        counts.durations[DURATION_BOUNDS_MS.partition_point(|bound| bound * 1_000 < micros)] = 1;
        counts
    }

    /// Adds the counters of `other` to these counters.
    pub fn include(&mut self, other: &Self) {
        let responses = self.responses.iter_mut().zip(other.responses);
        for (sum, more) in responses.chain(self.durations.iter_mut().zip(other.durations)) {
            *sum = sum.saturating_add(more);
        }
        self.abandoned = self.abandoned.saturating_add(other.abandoned);
        self.duration_sum_us = self.duration_sum_us.saturating_add(other.duration_sum_us);
        self.duration_max_us = self.duration_max_us.max(other.duration_max_us);
    }

    /// Returns the total number of requests, with or without a response.
    pub fn requests(&self) -> u64 {
        self.responses.into_iter().fold(self.abandoned, u64::saturating_add)
    }

    /// A time in milliseconds that `percent` of the requests did not exceed: a bucket's upper
    /// bound, or the longest observed time.
    pub fn percentile_ms(&self, percent: u8) -> u64 {
        let all: u128 = self.durations.into_iter().map(u128::from).sum();
        let longest_ms = self.duration_max_us.div_ceil(1_000);
        let mut covered = 0;
        for (count, bound) in self.durations.into_iter().zip(DURATION_BOUNDS_MS) {
            covered += u128::from(count);
            if covered * 100 >= all * u128::from(percent) {
                return bound.min(longest_ms);
            }
        }
        longest_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_percentile_is_the_end_of_its_bucket_but_never_above_the_longest_time() {
        let mut counts = RequestCounts::default();
        assert_eq!(counts.percentile_ms(50), 0);
        for (times, status, millis) in [(90, Some(200), 7), (9, Some(503), 300), (1, None, 60_000)]
        {
            let one = RequestCounts::one(status, Duration::from_millis(millis));
            (0..times).for_each(|_| counts.include(&one));
        }
        assert_eq!(
            (counts.requests(), counts.responses, counts.abandoned),
            (100, [0, 90, 0, 0, 9], 1)
        );
        assert_eq!(
            [50, 90, 95, 100].map(|percent| counts.percentile_ms(percent)),
            [10, 10, 500, 60_000]
        );
        assert_eq!(
            RequestCounts::one(Some(200), Duration::from_millis(300)).percentile_ms(50),
            300
        );
    }
}
