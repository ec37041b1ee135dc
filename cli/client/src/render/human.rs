//! Sizes and times as Docker prints them.

use shoal_model::Timestamp;
use std::time::Duration;

const DECIMAL_UNITS: [&str; 6] = ["B", "kB", "MB", "GB", "TB", "PB"];

/// `4.26MB`: decimal units, three significant digits, as docker's tables.
pub fn size(bytes: i64) -> String {
    scaled(bytes, 1000.0, DECIMAL_UNITS, 3)
}

/// `4.261MB`, as `docker system df`. The API gives -1 for a size that it does not know.
pub(crate) fn precise_size(bytes: i64) -> String {
    if bytes < 0 { "N/A".to_owned() } else { scaled(bytes, 1000.0, DECIMAL_UNITS, 4) }
}

/// `1.944GiB`: binary units, four significant digits, as `docker info`.
pub(crate) fn binary_size(bytes: i64) -> String {
    scaled(bytes, 1024.0, ["B", "KiB", "MiB", "GiB", "TiB", "PiB"], 4)
}

fn scaled(bytes: i64, step: f64, units: [&str; 6], digits: usize) -> String {
    let mut value = bytes as f64;
    let mut unit = 0;
    while value.abs() >= step && unit + 1 < units.len() {
        value /= step;
        unit += 1;
    }
    format!("{}{}", significant(value, digits), units[unit])
}

/// Like Go's `%.Ng`: at most `digits` significant digits, no trailing zeros.
fn significant(value: f64, digits: usize) -> String {
    let whole = value.abs().trunc().to_string().len();
    let text = format!("{:.*}", digits.saturating_sub(whole), value);
    if text.contains('.') {
        text.trim_end_matches('0').trim_end_matches('.').to_owned()
    } else {
        text
    }
}

/// Formats the time from `then` to `now`, without the word `ago`.
pub(crate) fn since(then: Timestamp, now: Timestamp) -> String {
    let seconds = u64::try_from(now.seconds() - then.seconds()).unwrap_or(0);
    shoal_units::human_duration(Duration::from_secs(seconds))
}

/// Parses an API timestamp.
pub(crate) fn parse(text: &str) -> Option<Timestamp> {
    Timestamp::from_rfc3339(text)
}

/// The first twelve characters of an id, without its algorithm.
pub(crate) fn short_id(id: &str) -> String {
    let bare = id.strip_prefix("sha256:").unwrap_or(id);
    bare.chars().take(12).collect()
}

/// Returns a sort key for natural order, in which `v2` comes before `v10`.
pub(crate) fn natural_order(name: &str) -> Vec<u8> {
    let runs = name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit());
    runs.fold(Vec::new(), |mut key, run| {
        if run[0].is_ascii_digit() {
            key.extend([b'0', u8::try_from(run.len()).unwrap_or(u8::MAX)]);
        }
        key.extend(run);
        key
    })
}

/// Returns the text with its first letter in upper case.
pub(crate) fn capitalised(text: &str) -> String {
    let mut letters = text.chars();
    letters.next().map_or_else(String::new, |first| {
        first.to_uppercase().collect::<String>() + letters.as_str()
    })
}

/// Shortens to `length` characters with `…` at the end.
pub(crate) fn ellipsis(text: &str, length: usize) -> String {
    if text.chars().count() <= length {
        return text.to_owned();
    }
    let kept: String = text.chars().take(length.saturating_sub(1)).collect();
    format!("{kept}…")
}

/// The time that a request has taken: `250ms`, `2.5s`.
pub(crate) fn milliseconds(count: u64) -> String {
    match count {
        0..1_000 => format!("{count}ms"),
        _ => format!("{:.1}s", count as f64 / 1e3),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_read_as_dockers() {
        let cases = [
            (0, "0B"),
            (999, "999B"),
            (4_261_000, "4.26MB"),
            (1_000_000, "1MB"),
            (117_400_000, "117MB"),
        ];
        for (bytes, text) in cases {
            assert_eq!(size(bytes), text);
        }
        assert_eq!(binary_size(2_087_000_000), "1.944GiB");
    }
}
