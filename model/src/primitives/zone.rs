//! Time zones as data. A spec carries its zone's rules, so all managers agree on them, with or
//! without tzdata.

use jiff::tz::TimeZone;
use serde::{Deserialize, Serialize};

/// A time zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// The zone's name as the user wrote it. An empty name means UTC.
    pub name: String,
    pub rules: ZoneRules,
}

/// The rules that define a zone's UTC offset, and when that offset changes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ZoneRules {
    /// Only the zone's name is known so far, and not its rules.
    Unknown,
    /// A rule in the form of POSIX's `TZ`, such as `CET-1CEST,M3.5.0,M10.5.0/3`.
    Posix(String),
    /// The zone's file from tzdata (RFC 8536). The largest has about 4 KiB.
    Tzif(Vec<u8>),
}

impl Zone {
    /// Creates a zone from its name alone. Its rules are known only if the name is UTC or a POSIX
    /// rule such as `CET-1CEST,M3.5.0,M10.5.0/3`.
    pub fn named(name: &str) -> Self {
        // POSIX reads `UTC+2` as two hours west, which nobody means. So such a name is not taken as
        // a POSIX rule.
        let misleads = name.starts_with("UTC") || (name.starts_with("GMT") && !name.contains(','));
        let rules = match name {
            "" | "UTC" => ZoneRules::Posix("UTC0".to_owned()),
            _ if misleads || TimeZone::posix(name).is_err() => ZoneRules::Unknown,
            _ => ZoneRules::Posix(name.to_owned()),
        };
        Self { name: name.to_owned(), rules }
    }

    /// The zone of a file from tzdata, or `None` if `file` is not one.
    pub fn from_tzif(name: &str, file: &[u8]) -> Option<Self> {
        let zone = Self { name: name.to_owned(), rules: ZoneRules::Tzif(file.to_vec()) };
        zone.is_known().then_some(zone)
    }

    /// Whether the zone's rules are known.
    pub fn is_known(&self) -> bool {
        self.parse().is_some()
    }

    /// Parses the stored rules. Never consults the machine's own time zone database.
    pub(crate) fn parse(&self) -> Option<TimeZone> {
        match &self.rules {
            ZoneRules::Unknown => None,
            ZoneRules::Posix(rule) => TimeZone::posix(rule).ok(),
            ZoneRules::Tzif(file) => TimeZone::tzif(&self.name, file).ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timestamp;

    fn offset_at(zone: &Zone, seconds: i64) -> i32 {
        zone.parse().unwrap().to_offset(Timestamp::from_seconds(seconds).into()).seconds()
    }

    #[test]
    fn a_rule_gives_the_offset_on_both_sides_of_a_change() {
        for (rule, change, before, after) in [
            ("CET-1CEST,M3.5.0,M10.5.0/3", "2027-03-28T01:00:00Z", 60, 120),
            ("CET-1CEST,M3.5.0,M10.5.0/3", "2027-10-31T01:00:00Z", 120, 60),
            ("<+1030>-10:30<+11>-11,M10.1.0,M4.1.0", "2027-04-03T15:00:00Z", 660, 630),
            ("<-02>2<-01>,M3.5.0/-1,M10.5.0/0", "2027-03-28T01:00:00Z", -120, -60),
            ("IST-5:30", "2027-01-01T00:00:00Z", 330, 330),
        ] {
            let at = Timestamp::from_rfc3339(change).unwrap().seconds();
            let minutes = |at| offset_at(&Zone::named(rule), at) / 60;
            assert_eq!((minutes(at - 1), minutes(at)), (before, after), "{rule}");
        }
    }

    #[test]
    fn other_names_are_unknown() {
        for name in ["Europe/Berlin", "UTC+2", "CET", "CET-1CEST", "CET-1CEST,M13.1.0,M1.1.0", "é"]
        {
            assert!(!Zone::named(name).is_known(), "{name}");
        }
    }

    #[test]
    fn a_file_gives_its_changes_and_then_its_rule_and_a_part_of_one_gives_nothing() {
        let header = |times: u32, types: u32| {
            let counts = [0, 0, 0, times, types, 4].map(u32::to_be_bytes).concat();
            [b"TZif2".as_slice(), &[0; 15], &counts].concat()
        };
        let kind = |offset: i32| [&offset.to_be_bytes()[..], &[0, 0]].concat();
        let first = 1_800_000_000;
        let second = 1_900_000_000;
        let file = [
            [header(0, 1), kind(0), b"ABC\0".to_vec(), header(2, 2)].concat(),
            [first, second].map(i64::to_be_bytes).concat(),
            [vec![1, 0], kind(3_600), kind(60), b"ABC\0\nABC-1\n".to_vec()].concat(),
        ]
        .concat();
        let zone = Zone::from_tzif("x", &file).unwrap();
        assert_eq!([first - 1, first, second].map(|at| offset_at(&zone, at)), [3_600, 60, 3_600]);
        assert!((0..file.len()).all(|end| Zone::from_tzif("x", &file[..end]).is_none()));
    }
}
