//! Wall-clock time as data.

use chrono::{DateTime, SecondsFormat};
use serde::{Deserialize, Serialize};
pub use shoal_units::parse_go_duration;
use std::time::{Duration, SystemTime};

/// Nanoseconds since 1970-01-01T00:00:00Z by the writer's wall clock.
///
/// Used for display, history and expiry; never to order events between nodes (versions do that).
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Timestamp(pub i64);

impl Timestamp {
    /// The point in time `since_epoch` after the Unix epoch; saturates in the year 2262.
    pub fn from_unix(since_epoch: Duration) -> Self {
        Self(i64::try_from(since_epoch.as_nanos()).unwrap_or(i64::MAX))
    }

    /// Reads RFC 3339. A time outside the years 1677 to 2262 saturates.
    pub fn from_rfc3339(text: &str) -> Option<Self> {
        let time = DateTime::parse_from_rfc3339(text).ok()?;
        Some(time.timestamp_nanos_opt().map_or_else(|| Self::from_seconds(time.timestamp()), Self))
    }

    /// Reads a time as Docker does: Unix seconds with an optional fraction, RFC 3339, or a span before `now` (`1h30m`).
    pub fn parse(text: &str, now: Self) -> Option<Self> {
        parse_unix(text).or_else(|| Self::from_rfc3339(text)).or_else(|| {
            let span = i64::try_from(parse_go_duration(text)?.as_nanos()).unwrap_or(i64::MAX);
            Some(Self(now.0.saturating_sub(span)))
        })
    }

    /// Whole seconds after the Unix epoch, saturating.
    pub const fn from_seconds(seconds: i64) -> Self {
        Self(seconds.saturating_mul(1_000_000_000))
    }

    /// Whole seconds since the Unix epoch, rounded down.
    pub const fn seconds(self) -> i64 {
        self.0.div_euclid(1_000_000_000)
    }

    /// RFC 3339 in UTC, with nine digits of fraction.
    pub fn rfc3339(self) -> String {
        DateTime::from_timestamp_nanos(self.0).to_rfc3339_opts(SecondsFormat::Nanos, true)
    }

    /// The time in UTC by a pattern of strftime(3), which must be valid.
    pub fn format(self, pattern: &'static str) -> String {
        DateTime::from_timestamp_nanos(self.0).format(pattern).to_string()
    }

    /// This time plus `duration`, saturating.
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)))
    }

    /// How long after `earlier` this is; zero if it is not.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }
}

impl From<SystemTime> for Timestamp {
    fn from(time: SystemTime) -> Self {
        Self::from_unix(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
    }
}

fn parse_unix(text: &str) -> Option<Timestamp> {
    let (seconds, fraction) = text.split_once('.').unwrap_or((text, ""));
    let seconds: i64 = seconds.parse().ok()?;
    if fraction.len() > 9 || !fraction.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let fraction: i64 = format!("{fraction:0<9}").parse().ok()?;
    Some(Timestamp(Timestamp::from_seconds(seconds).0.saturating_add(fraction)))
}
