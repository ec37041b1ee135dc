//! Statistics for repeated timings of one operation.

use std::fmt;
use std::time::Duration;

/// Durations of repetitions, and how they are reported.
#[derive(Debug, Default)]
pub(crate) struct Series(Vec<Duration>);

impl Series {
    pub(crate) const fn new() -> Self {
        Self(Vec::new())
    }

    pub(crate) fn push(&mut self, duration: Duration) {
        self.0.push(duration);
    }

    fn sorted(&self) -> Vec<Duration> {
        let mut sorted = self.0.clone();
        sorted.sort_unstable();
        sorted
    }

    /// Returns the median, or zero if the series is empty.
    pub(crate) fn median(&self) -> Duration {
        self.percentile(50)
    }

    /// Returns the given percentile, or zero if the series is empty.
    pub(crate) fn percentile(&self, percent: usize) -> Duration {
        let sorted = self.sorted();
        sorted.get(sorted.len() * percent / 100).copied().unwrap_or_default()
    }

    /// Formats the ratio of this median to the median of `rival`. Returns an empty string if either
    /// series is empty.
    pub(crate) fn ratio(&self, rival: &Self) -> String {
        if rival.0.is_empty() || self.0.is_empty() {
            return String::new();
        }
        let ratio = rival.median().as_secs_f64() / self.median().as_secs_f64();
        format!("   1/{ratio:.1} of the rival")
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sorted = self.sorted();
        let (Some(first), Some(last)) = (sorted.first(), sorted.last()) else {
            return f.write_str("not measured");
        };
        let ms = |duration: Duration| duration.as_secs_f64() * 1_000.0;
        let min = ms(*first);
        let median = ms(self.median());
        let max = ms(*last);
        write!(f, "{min:.1} / {median:.1} / {max:.1} ms, n={}", sorted.len())
    }
}
