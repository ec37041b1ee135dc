//! Durations, sizes and numbers of CPUs, as Docker's users write them.

#![forbid(unsafe_code)]

use std::time::Duration;

/// Parses a duration in Go's syntax: `1h30m`, `1.5s`, `200ms`.
pub fn parse_go_duration(text: &str) -> Option<Duration> {
    let mut rest = text;
    let mut total = 0f64;
    while !rest.is_empty() {
        let number_len = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let number: f64 = rest[..number_len].parse().ok()?;
        rest = &rest[number_len..];
        let unit_len = rest.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(rest.len());
        let seconds = match &rest[..unit_len] {
            "ns" => 1e-9,
            "us" | "µs" | "μs" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return None,
        };
        rest = &rest[unit_len..];
        total += number * seconds;
    }
    (!text.is_empty()).then(|| Duration::try_from_secs_f64(total).ok()).flatten()
}

/// Like [`parse_go_duration`], but whole days may come first: `90d`, `1d12h`.
pub fn parse_days(text: &str) -> Option<Duration> {
    let Some((days, rest)) = text.split_once('d') else { return parse_go_duration(text) };
    let days = Duration::from_secs(u64::from(days.parse::<u32>().ok()?) * 24 * 3600);
    if rest.is_empty() { Some(days) } else { days.checked_add(parse_go_duration(rest)?) }
}

/// Parses a duration, or `0`, into nanoseconds. The result fits an `i64`.
pub fn parse_nanos(text: &str) -> Option<u64> {
    let span = if text == "0" { Duration::ZERO } else { parse_go_duration(text)? };
    i64::try_from(span.as_nanos()).ok().map(i64::unsigned_abs)
}

/// Parses a number of CPUs, such as `1.5`, into billionths of a CPU.
pub fn parse_nano_cpus(text: &str) -> Option<i64> {
    let cpus = text.parse::<f64>().ok().filter(|cpus| (0.0..=1e6).contains(cpus))?;
    Some((cpus * 1e9).round() as i64)
}

/// Parses a size such as `1000`, `512k`, `10MB` or `1.5GiB` into bytes. Units are powers of 1024.
/// The result fits an `i64`.
pub fn parse_size(text: &str) -> Option<u64> {
    let lower = text.trim().to_ascii_lowercase();
    let unit = lower.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number: f64 = lower.strip_suffix(unit)?.parse().ok()?;
    let unit = unit.trim_start().trim_end_matches('b').trim_end_matches('i');
    let power = ["", "k", "m", "g", "t", "p"].iter().position(|known| *known == unit)?;
    let bytes = number * (1_u64 << (10 * power)) as f64;
    (bytes < i64::MAX as f64).then_some(bytes as u64)
}

/// Formats a duration as Docker does: `About a minute`, `3 hours`.
pub fn human_duration(span: Duration) -> String {
    let seconds = span.as_secs();
    let minutes = seconds / 60;
    let hours = (span.as_secs_f64() / 3600.0).round() as u64;
    match () {
        () if seconds < 1 => "Less than a second".to_owned(),
        () if seconds == 1 => "1 second".to_owned(),
        () if seconds < 60 => format!("{seconds} seconds"),
        () if minutes == 1 => "About a minute".to_owned(),
        () if minutes < 60 => format!("{minutes} minutes"),
        () if hours == 1 => "About an hour".to_owned(),
        () if hours < 48 => format!("{hours} hours"),
        () if hours < 24 * 7 * 2 => format!("{} days", hours / 24),
        () if hours < 24 * 30 * 2 => format!("{} weeks", hours / 24 / 7),
        () if hours < 24 * 365 * 2 => format!("{} months", hours / 24 / 30),
        () => format!("{} years", hours / 24 / 365),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn days_may_come_before_a_span() {
        let hours = |text| parse_days(text).map(|span| span.as_secs() / 3600);
        assert_eq!(["90d", "1d12h", "2h"].map(hours), [Some(2160), Some(36), Some(2)]);
        assert_eq!(["d", "1h1d", "1dd", "-1d", "3"].map(hours), [None; 5]);
    }

    #[test]
    fn sizes_are_read_as_docker_reads_them() {
        for (text, bytes) in [("10", 10), ("10k", 10 << 10), ("2MB", 2 << 20), ("1.5GiB", 3 << 29)]
        {
            assert_eq!(parse_size(text), Some(bytes), "{text}");
        }
        for text in ["", "m", "-1", "1x", "9999p"] {
            assert_eq!(parse_size(text), None, "{text}");
        }
    }

    #[test]
    fn spans_are_worded_as_docker_words_them() {
        for (seconds, text) in [
            (0, "Less than a second"),
            (1, "1 second"),
            (59, "59 seconds"),
            (61, "About a minute"),
            (3_599, "59 minutes"),
            (3_600, "About an hour"),
            (7_300, "2 hours"),
            (3 * 24 * 3600, "3 days"),
            (15 * 24 * 3600, "2 weeks"),
            (70 * 24 * 3600, "2 months"),
            (800 * 24 * 3600, "2 years"),
        ] {
            assert_eq!(human_duration(Duration::from_secs(seconds)), text);
        }
    }
}
