//! Time zones as data. A spec carries its zone's rules, so all managers agree on them, with or without tzdata.

use chrono::{DateTime, Datelike as _, Days, NaiveDate};
use serde::{Deserialize, Serialize};

pub(crate) const DAY_S: i64 = 86_400;
const HOUR_S: i64 = 3_600;

/// Changes before 2026 are of no use to a schedule.
const CHANGES_FROM_S: i64 = 1_767_225_600;

/// A time zone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Zone {
    /// As the user wrote it; empty: UTC.
    pub name: String,
    /// Unix seconds, and the seconds east of UTC from then on.
    pub changes: Vec<(i64, i32)>,
    /// In the form of POSIX's `TZ`, for the time after the last change; empty: the name is unknown.
    pub rule: String,
}

impl Zone {
    /// The zone as far as its name defines it: UTC, or a rule such as `CET-1CEST,M3.5.0,M10.5.0/3`.
    pub fn named(name: &str) -> Self {
        // POSIX reads `UTC+2` as two hours west, which nobody means.
        let misleads = name.starts_with("UTC") || (name.starts_with("GMT") && !name.contains(','));
        let rule = match name {
            "" | "UTC" => "UTC0",
            _ if misleads || Rule::parse(name).is_none() => "",
            _ => name,
        };
        Self { name: name.to_owned(), changes: Vec::new(), rule: rule.to_owned() }
    }

    /// Reads a file of tzdata (RFC 8536, from version 2 on).
    pub fn from_tzif(name: &str, file: &[u8]) -> Option<Self> {
        let ([is_ut, is_std, leaps, times, types, letters], body) = tzif_header(file)?;
        let second = body.get(times * 5 + types * 6 + letters + leaps * 8 + is_std + is_ut..)?;
        let ([_, _, leaps, times, ..], body) = tzif_header(second)?;
        let (instants, rest) = body.split_at_checked(times * 8)?;
        let (kinds, types) = rest.split_at_checked(times)?;
        let change = |(instant, kind): (&[u8; 8], &u8)| {
            let offset = types.get(usize::from(*kind) * 6..)?.first_chunk()?;
            Some((i64::from_be_bytes(*instant), i32::from_be_bytes(*offset)))
        };
        let changes = instants.as_chunks().0.iter().zip(kinds).map(change);
        let mut changes: Vec<_> = changes.collect::<Option<_>>()?;
        let past = changes.partition_point(|(at, _)| *at < CHANGES_FROM_S);
        changes.drain(..past.saturating_sub(1));
        let rule = str::from_utf8(file.rsplit(|byte| *byte == b'\n').nth(1)?).ok()?;
        let zone = Self { name: name.to_owned(), changes, rule: rule.to_owned() };
        (leaps == 0 && zone.is_known()).then_some(zone)
    }

    /// It has rules.
    pub fn is_known(&self) -> bool {
        Rule::parse(&self.rule).is_some()
    }

    /// Seconds east of UTC at a time in Unix seconds.
    pub(crate) fn offset_at(&self, time: i64) -> Option<i64> {
        let passed = self.changes.partition_point(|(at, _)| *at <= time);
        match self.changes.get(passed.saturating_sub(1)) {
            Some((_, offset)) if passed < self.changes.len() => Some(i64::from(*offset)),
            Some(_) | None => Rule::parse(&self.rule)?.offset_at(time),
        }
    }
}

/// The six counts, and what follows them.
fn tzif_header(file: &[u8]) -> Option<([usize; 6], &[u8])> {
    let (header, body) = file.strip_prefix(b"TZif")?.split_at_checked(40)?;
    let mut counts = [0; 6];
    for (count, bytes) in counts.iter_mut().zip(header[16..].as_chunks().0) {
        *count = usize::from(u16::try_from(u32::from_be_bytes(*bytes)).ok()?);
    }
    Some((counts, body))
}

struct Rule<'a> {
    /// Seconds east of UTC.
    standard: i64,
    /// The other offset, and when it begins and ends.
    summer: Option<(i64, &'a str, &'a str)>,
}

impl<'a> Rule<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (offsets, days) = text.split_once(',').unwrap_or((text, ""));
        let rest = after_abbreviation(offsets)?;
        let end = rest.find(|it: char| it == '<' || it.is_ascii_alphabetic()).unwrap_or(rest.len());
        let east = |text| clock(text).filter(|west| west.abs() < DAY_S).map(|west| -west);
        let standard = east(&rest[..end])?;
        if end == rest.len() {
            return days.is_empty().then_some(Self { standard, summer: None });
        }
        let summer = match after_abbreviation(&rest[end..])? {
            "" => standard + HOUR_S,
            text => east(text)?,
        };
        let (begins, ends) = days.split_once(',')?;
        local_time(begins, 2026).and(local_time(ends, 2026))?;
        Some(Self { standard, summer: Some((summer, begins, ends)) })
    }

    fn offset_at(&self, time: i64) -> Option<i64> {
        let Some((summer, begins, ends)) = self.summer else { return Some(self.standard) };
        let year = DateTime::from_timestamp(time, 0)?.year();
        let mut changes = Vec::new();
        for year in year - 1..=year + 1 {
            changes.push((local_time(begins, year)? - self.standard, true));
            changes.push((local_time(ends, year)? - summer, false));
        }
        let (_, is_summer) = changes.into_iter().filter(|(at, _)| *at <= time).max()?;
        Some(if is_summer { summer } else { self.standard })
    }
}

/// Skips `CET` or `<+03>`.
fn after_abbreviation(text: &str) -> Option<&str> {
    if text.starts_with('<') {
        return text.split_once('>').map(|(_, rest)| rest);
    }
    let rest = text.trim_start_matches(|it: char| it.is_ascii_alphabetic());
    (text.len() - rest.len() >= 3).then_some(rest)
}

/// `-3:30` in seconds.
fn clock(text: &str) -> Option<i64> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |rest| (-1, rest));
    let parts = text.splitn(3, ':').zip([HOUR_S, 60, 1]);
    parts.map(|(part, unit)| Some(sign * unit * i64::from(part.parse::<u8>().ok()?))).sum()
}

/// `M3.5.0/2` (month, week, weekday, time), `J60` or `59` in a year, as seconds by the local clock.
fn local_time(text: &str, year: i32) -> Option<i64> {
    let (day, time) = text.split_once('/').unwrap_or((text, "2"));
    let date = if let Some(day) = day.strip_prefix('M') {
        let mut numbers = day.splitn(3, '.').map(|part| part.parse::<u32>().ok());
        let (month, week, weekday) = (numbers.next()??, numbers.next()??, numbers.next()??);
        let first = NaiveDate::from_ymd_opt(year, month, 1)?;
        let days = first.iter_days().take_while(|date| date.month() == month);
        let days = days.filter(|date| date.weekday().num_days_from_sunday() == weekday);
        days.take(usize::try_from(week).ok()?).last()?
    } else if let Some(day) = day.strip_prefix('J') {
        // These never count 29 February.
        NaiveDate::from_yo_opt(2026, day.parse().ok()?)?.with_year(year)?
    } else {
        let days = Days::new(day.parse::<u16>().ok()?.into());
        NaiveDate::from_yo_opt(year, 1)?.checked_add_days(days)?
    };
    Some(date.and_hms_opt(0, 0, 0)?.and_utc().timestamp() + clock(time)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Timestamp;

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
            let minutes = |at| Zone::named(rule).offset_at(at).unwrap() / 60;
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
            let counts = [0, 0, 0, times, types, 0].map(u32::to_be_bytes).concat();
            [b"TZif2".as_slice(), &[0; 15], &counts].concat()
        };
        let (first, second) = (CHANGES_FROM_S + 10, CHANGES_FROM_S + 20);
        let instants = [0, 5, first, second].map(i64::to_be_bytes).concat();
        let kinds_and_types = vec![0, 1, 0, 1, 0, 0, 0, 7, 0, 0, 0, 0, 0, 9, 0, 0];
        let file =
            [header(0, 0), header(4, 2), instants, kinds_and_types, b"\nABC-1\n".to_vec()].concat();
        let zone = Zone::from_tzif("x", &file).unwrap();
        let offsets = [first - 1, first, second].map(|at| zone.offset_at(at).unwrap());
        assert_eq!((offsets, zone.changes.len()), ([9, 7, 3_600], 3));
        assert!((0..file.len()).all(|end| Zone::from_tzif("x", &file[..end]).is_none()));
    }
}
