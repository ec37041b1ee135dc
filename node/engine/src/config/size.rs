//! Sizes in options that are plain text.

/// `1000`, `512k`, `10MB`, `1.5GiB`, in powers of 1024. The result fits an `i64`.
pub fn parse_size(text: &str) -> Option<u64> {
    let lower = text.to_ascii_lowercase();
    let unit = lower.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    let number: f64 = lower.strip_suffix(unit)?.parse().ok()?;
    let unit = unit.strip_suffix("ib").or(unit.strip_suffix('b')).unwrap_or(unit).trim_start();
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
