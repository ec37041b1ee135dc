//! Zones, record changes, and the text form of record values. Both APIs use the zone file format
//! for values.

use shoal_model::ingress::dns_record::{Record, RecordData};

/// The longest string in a TXT record.
pub(super) const STRING_BYTES_MAX: usize = 255;

/// A zone that the provider holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Zone {
    /// The name of its apex.
    pub name: String,
    /// The zone's id in API paths. Empty for a DNS server.
    pub(super) id: String,
}

/// A change of one name's records. Records that it does not mention stay.
#[derive(Debug, Clone, Copy, Default)]
pub struct Edit<'a> {
    /// The records to add. One that exists already gets the TTL and `is_proxied` given here. These
    /// must be the same for all addresses of a family.
    pub add: &'a [Record],
    /// The records to remove. A missing record is not an error. None of these may also be in `add`.
    pub remove: &'a [RecordData],
}

impl Zone {
    /// `name` without the zone's name, or `@` for the apex. `None` if it is outside of the zone.
    pub(super) fn relative<'a>(&self, name: &'a str) -> Option<&'a str> {
        match name.strip_suffix(self.name.as_str())? {
            "" => Some("@"),
            head => head.strip_suffix('.'),
        }
    }
}

/// Returns the name in lower case, without a trailing dot.
pub(super) fn canonical(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}

/// Whether the name is safe in a URL's path and query, and fits into a DNS message.
pub(super) fn is_name(name: &str) -> bool {
    let is_plain = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
    let is_label = |label: &str| (1..64).contains(&label.len()) && label.bytes().all(is_plain);
    name.len() <= 253 && name.split('.').all(|label| label == "*" || is_label(label))
}

/// Formats a record's value in zone file syntax.
pub(super) fn format_value(data: &RecordData) -> String {
    match data {
        RecordData::Address(address) => address.to_string(),
        RecordData::Alias(name) => format!("{name}."),
        RecordData::Text(text) => {
            let strings: Vec<_> = text.as_bytes().chunks(STRING_BYTES_MAX).map(quote).collect();
            strings.join(" ")
        }
    }
}

/// Parses a record value that an API has returned. Returns `None` for types other than those of
/// [`RecordData`].
pub(super) fn parse_value(kind: &str, value: &str) -> Option<RecordData> {
    match kind {
        "A" | "AAAA" => value.parse().ok().map(RecordData::Address),
        "CNAME" => Some(RecordData::Alias(canonical(value))),
        "TXT" => Some(RecordData::Text(unquote(value))),
        _ => None,
    }
}

fn quote(string: &[u8]) -> String {
    let escape = |byte: &u8| match *byte {
        b'"' | b'\\' => format!("\\{}", char::from(*byte)),
        b' '..=b'~' => char::from(*byte).to_string(),
        _ => format!("\\{byte:03}"),
    };
    format!("\"{}\"", string.iter().map(escape).collect::<String>())
}

/// Decodes the quoted strings of a TXT value. Cloudflare also has values without any quotes, which
/// are taken literally.
fn unquote(value: &str) -> String {
    if !value.starts_with('"') {
        return value.to_owned();
    }
    let mut text = Vec::new();
    let mut is_quoted = false;
    let mut rest = value.as_bytes();
    while let Some((byte, tail)) = rest.split_first() {
        rest = tail;
        match *byte {
            b'"' => is_quoted = !is_quoted,
            b' ' if !is_quoted => {}
            b'\\' => {
                let digits = rest.get(..3).and_then(|digits| std::str::from_utf8(digits).ok());
                let number = digits.and_then(|digits| digits.parse::<u8>().ok());
                text.extend(number.or(rest.first().copied()));
                rest = rest.get(if number.is_some() { 3 } else { 1 }..).unwrap_or_default();
            }
            other => text.push(other),
        }
    }
    String::from_utf8_lossy(&text).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_survives_its_quoting() {
        for text in ["plain", "a \"b\" \\ c", "grüße\n", "x".repeat(600).as_str()] {
            let data = RecordData::Text(text.to_owned());
            assert_eq!(parse_value("TXT", &format_value(&data)), Some(data));
        }
        assert_eq!(format_value(&RecordData::Text("a\"b".to_owned())), r#""a\"b""#);
        assert_eq!(unquote("v=spf1 -all"), "v=spf1 -all");
        assert_eq!(unquote(r#""a b" "c\"#), "a bc");
    }

    #[test]
    fn a_zone_holds_only_whole_labels() {
        let zone = Zone { name: "example.com".to_owned(), id: String::new() };
        assert_eq!(zone.relative("example.com"), Some("@"));
        assert_eq!(zone.relative("*.shop.example.com"), Some("*.shop"));
        assert_eq!(zone.relative("myexample.com"), None);
    }

    #[test]
    fn a_name_cannot_leave_its_place_in_a_url() {
        assert!(is_name("_acme-challenge.example.com") && is_name("*.example.com"));
        for name in ["", "a..b", "a/b.com", "a?b.com", "a&b.com", "a%2f.com", "A.com"] {
            assert!(!is_name(name), "{name}");
        }
    }
}
