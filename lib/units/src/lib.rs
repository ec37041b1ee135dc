//! Durations, sizes and numbers of CPUs, as Docker's users write them.

#![forbid(unsafe_code)]

use std::time::Duration;

/// Reads Go's spans: `1h30m`, `1.5s`, `200ms`.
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

/// A duration, or `0`, in nanoseconds. The result fits an `i64`.
pub fn parse_nanos(text: &str) -> Option<u64> {
    let span = if text == "0" { Duration::ZERO } else { parse_go_duration(text)? };
    i64::try_from(span.as_nanos()).ok().map(i64::unsigned_abs)
}

/// `1.5` CPUs, in billionths.
pub fn parse_nano_cpus(text: &str) -> Option<i64> {
    let cpus = text.parse::<f64>().ok().filter(|cpus| (0.0..=1e6).contains(cpus))?;
    Some((cpus * 1e9).round() as i64)
}

/// `1000`, `512k`, `10MB`, `1.5GiB`, in powers of 1024. The result fits an `i64`.
pub fn parse_size(text: &str) -> Option<u64> {
    let lower = text.trim().to_ascii_lowercase();
    let unit = lower.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number: f64 = lower.strip_suffix(unit)?.parse().ok()?;
    let unit = unit.trim_start().trim_end_matches('b').trim_end_matches('i');
    let power = ["", "k", "m", "g", "t", "p"].iter().position(|known| *known == unit)?;
    let bytes = number * (1_u64 << (10 * power)) as f64;
    (bytes < i64::MAX as f64).then_some(bytes as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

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
}
