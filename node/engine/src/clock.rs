//! Time and random ids: the only two external inputs that this crate reads directly.

use rand::Rng as _;
use shoal_model::{ContainerId, Timestamp};
use std::time::{Duration, SystemTime};

/// Returns the current wall clock time.
pub(crate) fn now() -> Timestamp {
    SystemTime::now().into()
}

/// Returns the time since boot, on the clock that fencing deadlines use. If the clock can't be
/// read, every deadline counts as expired.
pub(crate) fn boottime() -> Duration {
    nix::time::ClockId::CLOCK_BOOTTIME.now().map_or(Duration::MAX, Duration::from)
}

/// A fresh container id.
pub(crate) fn container_id() -> ContainerId {
    ContainerId::from_bytes(random_bytes())
}

/// 256 random bits as 64 hexadecimal digits.
pub(crate) fn hex_id() -> String {
    container_id().to_string()
}

fn random_bytes() -> [u8; 32] {
    let mut bytes = [0; 32];
    rand::rng().fill_bytes(&mut bytes);
    bytes
}

/// Parses a time in a format that Docker's API accepts: RFC 3339, seconds since the epoch with an
/// optional fraction, or a duration before now, such as `1h30m`.
pub fn parse_time(text: &str) -> Option<Timestamp> {
    Timestamp::parse(text, now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_count_back_from_now() {
        for (text, seconds) in [("0s", 0), ("10m", 600), ("1h30m", 5_400), ("1.5h", 5_400)] {
            let then = parse_time(text).unwrap().0;
            let passed = now().0 - then - seconds * 1_000_000_000;
            assert!((0..60_000_000_000).contains(&passed), "{text}: {passed}");
        }
        assert_eq!(parse_time("1x"), None);
    }

    #[test]
    fn times_are_read_in_both_forms() {
        for (text, nanos) in [
            ("0", Some(0)),
            ("12.5", Some(12_500_000_000)),
            ("1970-01-01T00:00:01Z", Some(1_000_000_000)),
            ("1.0000000001", None),
            ("soon", None),
        ] {
            assert_eq!(parse_time(text).map(|t| t.0), nanos, "{text}");
        }
    }
}
