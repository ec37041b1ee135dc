//! Wall-clock timestamps, and detection of wall-clock jumps.

use jiff::fmt::temporal::Pieces;
use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};
pub use shoal_units::{human_duration, parse_go_duration};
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
        let pieces = Pieces::parse(text).ok()?;
        // The time is computed by subtracting the epoch, because jiff accepts the last day of 9999
        // as a date but not as a timestamp.
        let epoch = jiff::civil::datetime(1970, 1, 1, 0, 0, 0, 0);
        let local = pieces.date().to_datetime(pieces.time()?).duration_since(epoch).as_nanos();
        let offset = i128::from(pieces.to_numeric_offset()?.seconds()) * 1_000_000_000;
        Some(Self::from_nanos(local - offset))
    }

    /// Reads `2026-01-02[T03[:04[:05]]]` with an optional offset. Without one, it is a time in
    /// `local`.
    pub fn from_date(text: &str, local: &TimeZone) -> Option<Self> {
        let (day, rest) = text.split_at_checked("2026-01-02".len())?;
        let (clock, offset) = rest.split_at(rest.find(['Z', 'z', '+', '-']).unwrap_or(rest.len()));
        let padding = "T00:00:00".get(clock.len()..).unwrap_or_default();
        let whole = format!("{day}{clock}{padding}{offset}");
        if offset.is_empty() {
            Some(Self::from_nanos(local.to_timestamp(whole.parse().ok()?).ok()?.as_nanosecond()))
        } else {
            Self::from_rfc3339(&whole)
        }
    }

    fn from_nanos(nanos: i128) -> Self {
        Self(i64::try_from(nanos).unwrap_or(if nanos < 0 { i64::MIN } else { i64::MAX }))
    }

    /// Reads a time as Docker does: Unix seconds with an optional fraction, RFC 3339, or a span
    /// before `now` (`1h30m`).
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
        format!("{:.9}", jiff::Timestamp::from(self))
    }

    /// RFC 3339 in UTC without trailing zeros in the fraction, as Go's `RFC3339Nano`. Allocates
    /// nothing.
    pub fn rfc3339_trimmed(self) -> impl std::fmt::Display {
        jiff::Timestamp::from(self)
    }

    /// The time in UTC by a pattern of strftime(3), which must be valid.
    pub fn format(self, pattern: &'static str) -> String {
        jiff::Timestamp::from(self).strftime(pattern).to_string()
    }

    /// This time plus `duration`, saturating.
    #[must_use]
    pub fn plus(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)))
    }

    /// Returns the time elapsed since `earlier`, or zero if `earlier` is later than this time.
    pub fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }
}

impl From<SystemTime> for Timestamp {
    fn from(time: SystemTime) -> Self {
        Self::from_unix(time.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default())
    }
}

impl From<Timestamp> for jiff::Timestamp {
    fn from(time: Timestamp) -> Self {
        // The default is never used: jiff's range is wider than that of 64 bits of nanoseconds.
        Self::from_nanosecond(time.0.into()).unwrap_or_default()
    }
}

/// Detects wall-clock jumps by comparing the wall clock with a monotonic clock.
///
/// A time service that only slews the clock changes both clocks' rates equally, so that does not
/// count as a jump.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClockWatch {
    /// Clock adjustments that add up to no more than this are not reported as a jump.
    tolerance: Duration,
    /// Both clocks' values at the first reading, or at the reading that detected the last jump.
    anchor: Option<(Timestamp, Duration)>,
    has_jumped: bool,
}

/// The direction and size of a wall-clock jump.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Jump {
    Forward(Duration),
    Back(Duration),
}

impl ClockWatch {
    /// Creates a watch that has taken no reading yet.
    pub const fn new(tolerance: Duration) -> Self {
        Self { tolerance, anchor: None, has_jumped: false }
    }

    /// Takes a reading of both clocks, and returns the jump since the last one. `elapsed` may count
    /// from any fixed point.
    pub fn look(&mut self, wall: Timestamp, elapsed: Duration) -> Option<Jump> {
        let (wall_then, elapsed_then) = *self.anchor.get_or_insert((wall, elapsed));
        let expected = wall_then.plus(elapsed.saturating_sub(elapsed_then));
        let jump = match (wall.since(expected), expected.since(wall)) {
            (ahead, _) if ahead > self.tolerance => Jump::Forward(ahead),
            (_, behind) if behind > self.tolerance => Jump::Back(behind),
            _ => return None,
        };
        (self.anchor, self.has_jumped) = (Some((wall, elapsed)), true);
        Some(jump)
    }

    /// How long before `elapsed` the last jump was noticed. `None`: there was none.
    pub fn since_jump(&self, elapsed: Duration) -> Option<Duration> {
        let (_, noticed) = self.anchor.filter(|_| self.has_jumped)?;
        Some(elapsed.saturating_sub(noticed))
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

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn known_times_are_written_and_read() {
        let check = |nanos, text: &str| {
            assert_eq!(Timestamp(nanos).rfc3339_trimmed().to_string(), text);
            assert_eq!(Timestamp::from_rfc3339(text), Some(Timestamp(nanos)), "{text}");
        };
        check(0, "1970-01-01T00:00:00Z");
        check(951_782_400_000_000_000, "2000-02-29T00:00:00Z");
        check(1_700_000_000_120_000_000, "2023-11-14T22:13:20.12Z");
        check(-1, "1969-12-31T23:59:59.999999999Z");
        assert_eq!(Timestamp(0).rfc3339(), "1970-01-01T00:00:00.000000000Z");
        assert_eq!(Timestamp(0).format("%b %e %FT%T%.6fZ"), "Jan  1 1970-01-01T00:00:00.000000Z");
        assert_eq!(Timestamp::from_rfc3339("0001-01-01T00:00:00Z"), Some(Timestamp(i64::MIN)));
        assert_eq!(Timestamp::from_rfc3339("9999-12-31T23:59:59Z"), Some(Timestamp(i64::MAX)));
    }

    #[test]
    fn offsets_are_read_and_rubbish_is_not() {
        assert_eq!(Timestamp::from_rfc3339("1970-01-01T02:00:00+02:00"), Some(Timestamp(0)));
        for text in
            ["", "1970", "1970-13-01T00:00:00Z", "1970-01-01T00:00:00", "197a-01-01T00:00:00Z"]
        {
            assert_eq!(Timestamp::from_rfc3339(text), None, "{text}");
        }
    }

    #[test]
    fn a_date_without_an_offset_is_local() {
        for (text, hours) in [
            ("1970-01-02", 23),
            ("1970-01-02Z", 24),
            ("1970-01-02T03", 26),
            ("1970-01-02T03:00-02:00", 29),
        ] {
            let read = Timestamp::from_date(text, &TimeZone::fixed(jiff::tz::offset(1)));
            assert_eq!(read, Some(Timestamp::from_seconds(hours * 3600)), "{text}");
        }
    }

    #[test]
    fn a_jump_is_noticed_once_and_small_steps_add_up() {
        let seconds = Duration::from_secs;
        let mut watch = ClockWatch::new(seconds(2));
        let mut look = |wall, elapsed| {
            let jump = watch.look(Timestamp::from_seconds(wall), seconds(elapsed));
            (jump, watch.since_jump(seconds(elapsed)).map(|since| since.as_secs()))
        };
        assert_eq!(look(1_000, 5), (None, None));
        assert_eq!(look(1_012, 15), (None, None));
        assert_eq!(look(1_023, 25), (Some(Jump::Forward(seconds(3))), Some(0)));
        assert_eq!(look(1_031, 35), (None, Some(10)));
        assert_eq!(look(43, 45), (Some(Jump::Back(seconds(1_000))), Some(0)));
        assert_eq!(look(50, 52), (None, Some(7)));
    }

    proptest! {
        #[test]
        fn every_time_survives_text(nanos in any::<i64>()) {
            let text = Timestamp(nanos).rfc3339_trimmed().to_string();
            prop_assert_eq!(Timestamp::from_rfc3339(&text), Some(Timestamp(nanos)));
        }

        #[test]
        fn any_text_is_a_time_or_none(text in "\\PC{0,40}") {
            assert!(Timestamp::from_rfc3339(&text).is_none_or(|time| Timestamp::from_rfc3339(&time.rfc3339()) == Some(time)));
        }
    }
}
