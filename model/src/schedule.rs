//! Scheduled jobs: when they are due, and the record of their runs.

use crate::time::{Timestamp, parse_go_duration};
use crate::zone::{DAY_S, Zone};
use chrono::{DateTime, Datelike as _};
use serde::{Deserialize, Serialize};

/// Runs that are remembered, skipped ones included.
const RUNS_KEPT_MAX: usize = 20;

/// 29 February can be eight years away.
const DAYS_SEARCHED_MAX: i64 = 8 * 366 + 2;

const MONTHS: [&str; 12] =
    ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
const WEEKDAYS: [&str; 7] = ["sun", "mon", "tue", "wed", "thu", "fri", "sat"];

/// When a job runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// As in a crontab, or `@every 90s`, or `@never`.
    pub times: String,
    pub zone: Zone,
    pub overlap: Overlap,
}

/// The policy for a run that is due before the previous one has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Overlap {
    #[default]
    Skip,
    /// It waits, unless another one does.
    Queue,
    /// The last one is stopped.
    Replace,
}

/// The managers' state of a scheduled job.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Runs {
    /// Every time up to this one has been dealt with.
    pub handled_until: Timestamp,
    /// Oldest first. At most one is waiting, and at most one is running.
    pub log: Vec<Run>,
}

/// One run of a scheduled job.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Counts from 1, skipped runs included.
    pub number: u64,
    pub due: Timestamp,
    /// The user's request that caused it, so that a repeated request causes no second one.
    pub request: Option<u64>,
    pub state: RunState,
    pub started_at: Option<Timestamp>,
    pub ended_at: Option<Timestamp>,
}

/// Where a run stands.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RunState {
    Waiting,
    Running,
    Completed,
    Failed,
    Replaced,
    Skipped,
}

impl Runs {
    /// The newest run in that state.
    pub fn find(&self, state: RunState) -> Option<&Run> {
        self.log.iter().rfind(|run| run.state == state)
    }

    /// Whether another run would be skipped.
    pub fn is_busy(&self, overlap: Overlap) -> bool {
        self.find(RunState::Waiting).is_some()
            || (overlap == Overlap::Skip && self.find(RunState::Running).is_some())
    }

    /// Records a run as waiting or skipped.
    pub fn add(&mut self, due: Timestamp, request: Option<u64>, overlap: Overlap) {
        let number = self.log.last().map_or(1, |run| run.number + 1);
        let state = if self.is_busy(overlap) { RunState::Skipped } else { RunState::Waiting };
        self.log.push(Run { number, due, request, state, started_at: None, ended_at: None });
        let is_over = |run: &Run| !matches!(run.state, RunState::Waiting | RunState::Running);
        // The last result stays, however many runs were skipped since that run began.
        let result = self.log.iter().rfind(|run| run.ended_at.is_some()).map(|run| run.number);
        if self.log.len() > RUNS_KEPT_MAX
            && let Some(oldest) =
                self.log.iter().position(|run| is_over(run) && Some(run.number) != result)
        {
            self.log.remove(oldest);
        }
    }

    /// Moves the run that is in state `from`, if there is one.
    pub fn advance(&mut self, from: RunState, to: RunState, now: Timestamp) {
        for run in self.log.iter_mut().filter(|run| run.state == from) {
            run.state = to;
            let at = if to == RunState::Running { &mut run.started_at } else { &mut run.ended_at };
            *at = Some(now);
        }
    }

    /// The next time that has had no run. The log matters after the clock was set back.
    pub fn next_due(&self, schedule: &Schedule) -> Option<Timestamp> {
        let next = |after: &Timestamp| schedule.next_after(*after);
        let times = std::iter::successors(next(&self.handled_until), next);
        times.take(RUNS_KEPT_MAX + 1).find(|due| self.log.iter().all(|run| run.due != *due))
    }
}

impl Schedule {
    /// Checks [`Self::times`].
    ///
    /// # Errors
    /// A description of the problem, for the user.
    pub fn check_times(&self) -> Result<(), String> {
        match Times::parse(&self.times)? {
            Times::Calendar(calendar) if calendar.next_after(0, &Zone::named("")).is_none() => {
                Err("this date never occurs".to_owned())
            }
            Times::Calendar(_) | Times::Every(_) | Times::Never => Ok(()),
        }
    }

    /// The first time that is later than `after`.
    pub fn next_after(&self, after: Timestamp) -> Option<Timestamp> {
        let after = after.seconds();
        let next = match Times::parse(&self.times).ok()? {
            Times::Never => None,
            Times::Every(period) => (after.div_euclid(period) + 1).checked_mul(period),
            Times::Calendar(calendar) => calendar.next_after(after, &self.zone),
        };
        next.map(Timestamp::from_seconds)
    }
}

enum Times {
    Never,
    /// At multiples of this many seconds since 1970.
    Every(i64),
    Calendar(Calendar),
}

/// Each field has one bit for each of its values.
struct Calendar {
    minutes: u64,
    hours: u64,
    days: u64,
    months: u64,
    weekdays: u64,
    /// As in cron: if both kinds of days are restricted, one of them has to match.
    either_day: bool,
}

impl Times {
    fn parse(text: &str) -> Result<Self, String> {
        let fields = match text.trim() {
            "@never" => return Ok(Self::Never),
            "@hourly" => "0 * * * *",
            "@daily" | "@midnight" => "0 0 * * *",
            "@weekly" => "0 0 * * 0",
            "@monthly" => "0 0 1 * *",
            "@yearly" | "@annually" => "0 0 1 1 *",
            other => other,
        };
        match *fields.split_whitespace().collect::<Vec<_>>() {
            ["@every", period] => parse_go_duration(period)
                .filter(|period| period.subsec_nanos() == 0 && !period.is_zero())
                .and_then(|period| i64::try_from(period.as_secs()).ok())
                .map(Self::Every)
                .ok_or_else(|| "expected whole seconds, such as `@every 90s`".to_owned()),
            [minutes, hours, days, months, weekdays] => {
                let either_day = !days.starts_with('*') && !weekdays.starts_with('*');
                let weekdays = field(weekdays, "weekday", (0, 7), &WEEKDAYS)?;
                Ok(Self::Calendar(Calendar {
                    minutes: field(minutes, "minute", (0, 59), &[])?,
                    hours: field(hours, "hour", (0, 23), &[])?,
                    days: field(days, "day", (1, 31), &[])?,
                    months: field(months, "month", (1, 12), &MONTHS)?,
                    // Sunday is 0 and 7.
                    weekdays: weekdays | weekdays >> 7,
                    either_day,
                }))
            }
            _ => Err("expected `MINUTE HOUR DAY MONTH WEEKDAY`, @hourly, @daily, @weekly, \
                      @monthly, @yearly, `@every 90s` or @never"
                .to_owned()),
        }
    }
}

/// Reads `*`, `5`, `mon-fri`, `*/15`, and lists of them.
fn field(
    text: &str,
    name: &str,
    (min, max): (usize, usize),
    words: &[&str],
) -> Result<u64, String> {
    let value = |text: &str| {
        let named = words.iter().position(|word| word.eq_ignore_ascii_case(text));
        named.map(|at| at + min).or(text.parse().ok()).filter(|it| (min..=max).contains(it))
    };
    let bits = |part: &str| {
        let (range, step) = match part.split_once('/') {
            Some((range, step)) => {
                (range, Some(step.parse().ok().filter(|it| (1..=max).contains(it))?))
            }
            None => (part, None),
        };
        let (first, last) = match range.split_once('-') {
            Some((first, last)) => (value(first)?, value(last)?),
            None if range == "*" => (min, max),
            None => (value(range)?, if step.is_some() { max } else { value(range)? }),
        };
        let values = (first..=last).step_by(step.unwrap_or(1));
        values.map(|value| 1u64 << value).reduce(|all, bit| all | bit)
    };
    text.split(',').try_fold(0, |all, part| {
        let wrong = || format!("`{part}` is not a valid {name}: use numbers from {min} to {max}");
        Ok(all | bits(part).ok_or_else(wrong)?)
    })
}

impl Calendar {
    fn next_after(&self, after: i64, zone: &Zone) -> Option<i64> {
        // A local day is less than a day away from the same day in UTC.
        let first = after.div_euclid(DAY_S) - 1;
        let mut best: Option<i64> = None;
        for midnight in (first..=first + DAYS_SEARCHED_MAX).map(|day| day * DAY_S) {
            if best.is_some_and(|best| best < midnight - DAY_S) {
                break;
            }
            if self.has_day(midnight) {
                let times = self.times_of_day(midnight, zone)?.into_iter();
                best = times.filter(|time| *time > after).chain(best).min();
            }
        }
        best
    }

    fn has_day(&self, midnight: i64) -> bool {
        DateTime::from_timestamp(midnight, 0).is_some_and(|date| {
            let day = has(self.days, date.day());
            let weekday = has(self.weekdays, date.weekday().num_days_from_sunday());
            has(self.months, date.month())
                && if self.either_day { day || weekday } else { day && weekday }
        })
    }

    /// A time that the clocks jump over is read by the offset before the jump. One that they repeat counts once, unless
    /// the job runs in every hour.
    fn times_of_day(&self, midnight: i64, zone: &Zone) -> Option<Vec<i64>> {
        let (old, new) = (zone.offset_at(midnight - DAY_S)?, zone.offset_at(midnight + 2 * DAY_S)?);
        let mut times = Vec::new();
        for hour in (0..24).filter(|hour| has(self.hours, *hour)) {
            for minute in (0..60).filter(|minute| has(self.minutes, *minute)) {
                let local = midnight + i64::from(hour * 3_600 + minute * 60);
                let exists = |offset: i64| zone.offset_at(local - offset) == Some(offset);
                let as_new = old != new && exists(new);
                let as_old = !as_new || exists(old);
                times.extend(as_old.then_some(local - old));
                if as_new && (!as_old || self.hours.count_ones() == 24) {
                    times.push(local - new);
                }
            }
        }
        Some(times)
    }
}

const fn has(bits: u64, value: u32) -> bool {
    bits >> value & 1 == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

    fn schedule(times: &str, zone: &str) -> Schedule {
        Schedule { times: times.to_owned(), zone: Zone::named(zone), overlap: Overlap::Skip }
    }

    /// Each of `row` follows the one before. They are minutes in UTC.
    fn check(times: &str, zone: &str, row: &str) {
        let read = |text| Timestamp::from_rfc3339(&format!("20{text}:00Z")).unwrap();
        let row: Vec<_> = row.split(' ').map(read).collect();
        for pair in row.windows(2) {
            let next = schedule(times, zone).next_after(pair[0]).unwrap();
            assert_eq!(next.rfc3339(), pair[1].rfc3339(), "{times}");
        }
    }

    #[test]
    fn times_are_those_of_cron() {
        check("*/20 9-10 * * *", "", "27-01-01T10:30 27-01-01T10:40 27-01-02T09:00");
        check("0 0 * * MON-fri", "", "27-01-01T00:00 27-01-04T00:00");
        check("0 0 * * 7", "", "27-01-01T00:00 27-01-03T00:00");
        check("0 0 13 * 5", "", "27-01-02T00:00 27-01-08T00:00 27-01-13T00:00");
        check("0 0 29 feb *", "", "28-02-29T00:00 32-02-29T00:00");
        check("@monthly", "IST-5:30", "27-01-02T00:00 27-01-31T18:30");
        check("0 23 * * *", "HST10", "27-01-02T01:00 27-01-02T09:00");
        check("@every 2h", BERLIN, "27-01-01T00:30 27-01-01T02:00 27-01-01T04:00");
        assert_eq!(schedule("@never", "").next_after(Timestamp(0)), None);
    }

    #[test]
    fn daylight_saving_neither_drops_nor_repeats_a_daily_run() {
        check("30 2 * * *", BERLIN, "27-03-27T01:30 27-03-28T01:30 27-03-29T00:30");
        check("30 2 * * *", BERLIN, "27-10-30T00:30 27-10-31T00:30 27-11-01T01:30");
    }

    #[test]
    fn an_hourly_job_keeps_its_pace_when_the_clocks_change() {
        check("30 * * * *", BERLIN, "27-03-28T00:30 27-03-28T01:30 27-03-28T02:30");
        check("30 * * * *", BERLIN, "27-10-30T23:30 27-10-31T00:30 27-10-31T01:30 27-10-31T02:30");
    }

    #[test]
    fn bad_times_are_refused() {
        let fields = ["60 * * * *", "* * 0 * *", "*/0 * * * *", "*/90 * * * *", "5-1 * * * *"];
        let others = ["", "* * * *", "0 0 31 feb *", "@reboot", "@every 0s", "@every 1.5s"];
        for times in fields.into_iter().chain(others) {
            assert!(schedule(times, "").check_times().is_err(), "{times}");
        }
    }

    #[test]
    fn skipped_runs_do_not_push_the_running_one_out_of_the_log() {
        let mut runs = Runs::default();
        runs.add(Timestamp(0), None, Overlap::Skip);
        runs.advance(RunState::Waiting, RunState::Running, Timestamp(0));
        (1..100).for_each(|due| runs.add(Timestamp(due), None, Overlap::Skip));
        assert_eq!((runs.log.len(), runs.log[0].state), (RUNS_KEPT_MAX, RunState::Running));
        runs.advance(RunState::Running, RunState::Failed, Timestamp(100));
        runs.add(Timestamp(100), None, Overlap::Skip);
        assert_eq!((runs.log.len(), runs.log[0].state), (RUNS_KEPT_MAX, RunState::Failed));
    }
}
