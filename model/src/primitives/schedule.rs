//! Scheduled jobs: when they are due, and the record of their runs.

use crate::primitives::time::{Timestamp, parse_go_duration};
use crate::primitives::zone::Zone;
use croner::Cron;
use croner::parser::CronParser;
use jiff::SignedDuration;
use jiff::civil::DateTime;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone};
use serde::{Deserialize, Serialize};

/// The maximum number of runs kept in the history, including skipped runs.
const RUNS_KEPT_MAX: usize = 20;

/// The start of the search that checks whether a schedule ever fires. croner searches until the
/// year 5000, so starting here keeps the search short for a date that never occurs, but still
/// covers the 28 years after which dates and weekdays repeat.
const CHECK_FROM: DateTime = jiff::civil::datetime(4970, 1, 1, 0, 0, 0, 0);

/// The names and ranges of the fields of a crontab.
const FIELDS: [(&str, u32, u32); 5] =
    [("minute", 0, 59), ("hour", 0, 23), ("day", 1, 31), ("month", 1, 12), ("weekday", 0, 7)];

/// The maximum number of local times that one search examines: every minute of the few days that a
/// UTC offset change can affect.
const CANDIDATES_MAX: usize = 5 * 24 * 60;

/// When a job runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// When the job runs: a crontab expression, `@every 90s` or `@never`.
    pub times: String,
    pub zone: Zone,
    pub overlap: Overlap,
}

/// The policy for a run that is due before the previous one has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Overlap {
    #[default]
    Skip,
    /// The run waits, unless another run is already waiting.
    Queue,
    /// The previous run is stopped.
    Replace,
}

/// The managers' state of a scheduled job.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Runs {
    /// Every scheduled time up to this one has been dealt with.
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
    /// The id of the user request that triggered this run, so that a repeated request does not
    /// trigger a second run.
    pub request: Option<u64>,
    pub state: RunState,
    pub started_at: Option<Timestamp>,
    pub ended_at: Option<Timestamp>,
}

/// The state of a run.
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

/// The reason why a schedule expression is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TimesError {
    #[error("this date never occurs")]
    NeverOccurs,
    #[error("expected whole seconds, such as `@every 90s`")]
    Period,
    #[error(
        "expected `MINUTE HOUR DAY MONTH WEEKDAY`, @hourly, @daily, @weekly, @monthly, \
         @yearly, `@every 90s` or @never"
    )]
    Syntax,
    #[error("`{text}` is not a valid {name}: use numbers from {min} to {max}")]
    Field { text: String, name: &'static str, min: u32, max: u32 },
}

impl Runs {
    /// Returns the newest run in `state`.
    pub fn find(&self, state: RunState) -> Option<&Run> {
        self.log.iter().rfind(|run| run.state == state)
    }

    /// Whether a new run would be skipped under the `overlap` policy.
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
        // Always keep the last finished run, however many runs were skipped since it began.
        let result = self.log.iter().rfind(|run| run.ended_at.is_some()).map(|run| run.number);
        if self.log.len() > RUNS_KEPT_MAX
            && let Some(oldest) =
                self.log.iter().position(|run| is_over(run) && Some(run.number) != result)
        {
            self.log.remove(oldest);
        }
    }

    /// Moves the run in state `from`, if there is one, to state `to`.
    pub fn advance(&mut self, from: RunState, to: RunState, now: Timestamp) {
        for run in self.log.iter_mut().filter(|run| run.state == from) {
            run.state = to;
            let at = if to == RunState::Running { &mut run.started_at } else { &mut run.ended_at };
            *at = Some(now);
        }
    }

    /// Returns the next scheduled time that has had no run. Times that are already in the run
    /// history are skipped, which matters after the clock was set back.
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
    /// The schedule's times are invalid, or never occur.
    pub fn check_times(&self) -> Result<(), TimesError> {
        match Times::parse(&self.times)? {
            Times::Cron(cron) if cron.find_next_occurrence(&CHECK_FROM, true).is_err() => {
                Err(TimesError::NeverOccurs)
            }
            Times::Cron(_) | Times::Every(_) | Times::Never => Ok(()),
        }
    }

    /// The first time that is later than `after`.
    pub fn next_after(&self, after: Timestamp) -> Option<Timestamp> {
        let after = after.seconds();
        let next = match Times::parse(&self.times).ok()? {
            Times::Never => None,
            Times::Every(period) => (after.div_euclid(period) + 1).checked_mul(period),
            Times::Cron(cron) => next_in_zone(&cron, after, &self.zone.parse()?),
        };
        next.map(Timestamp::from_seconds)
    }
}

enum Times {
    Never,
    /// At multiples of this many seconds since 1970.
    Every(i64),
    Cron(Box<Cron>),
}

impl Times {
    fn parse(text: &str) -> Result<Self, TimesError> {
        let cron = match *text.split_whitespace().collect::<Vec<_>>() {
            ["@never"] => return Ok(Self::Never),
            ["@every", period] => {
                return parse_go_duration(period)
                    .filter(|period| period.subsec_nanos() == 0 && !period.is_zero())
                    .and_then(|period| i64::try_from(period.as_secs()).ok())
                    .map(Self::Every)
                    .ok_or(TimesError::Period);
            }
            [minute, hour, day, month, weekday] => {
                let fields = [minute, hour, day, month, weekday];
                Some(parse_fields(fields).ok_or_else(|| name_bad_field(fields))?)
            }
            [nickname] => nickname.parse().ok(),
            _ => None,
        };
        cron.map(|cron| Self::Cron(Box::new(cron))).ok_or(TimesError::Syntax)
    }
}

fn parse_fields(fields: [&str; 5]) -> Option<Cron> {
    // Detect steps larger than the field's maximum. For example, `*/90` in the minutes field would
    // run every hour, not every 90 minutes as intended.
    let has_long_step = fields.iter().zip(FIELDS).any(|(field, (_, _, max))| {
        let steps = field.split(',').filter_map(|part| part.split_once('/')?.1.parse().ok());
        steps.max().is_some_and(|step: u32| step > max)
    });
    // As in cron, either the day of the month or the weekday may match, unless one of the two
    // fields begins with a star. Then both must match.
    let both_days = fields[2].starts_with('*') || fields[4].starts_with('*');
    let parser = CronParser::builder().sloppy_ranges(true).dom_and_dow(both_days).build();
    parser.parse(&fields.join(" ")).ok().filter(|_| !has_long_step)
}

/// Finds the invalid field by parsing each field alone, because croner's errors don't say which
/// field is wrong.
fn name_bad_field(fields: [&str; 5]) -> TimesError {
    let alone = |at| std::array::from_fn(|other| if other == at { fields[at] } else { "*" });
    let at = (0..fields.len()).find(|at| parse_fields(alone(*at)).is_none()).unwrap_or(0);
    let (name, min, max) = FIELDS[at];
    TimesError::Field { text: fields[at].to_owned(), name, min, max }
}

/// The first time of `cron` in `zone` that is later than `after`. Both are Unix seconds.
///
/// A local time that a clock change skips is interpreted with the offset from before the change, so
/// 02:30 runs at 03:30. A local time that is repeated runs only once, unless the job runs in every
/// hour. croner's own time zone handling would drop runs of some daily jobs and repeat others, so
/// croner is used only to compute local times.
fn next_in_zone(cron: &Cron, after: i64, zone: &TimeZone) -> Option<i64> {
    let after = jiff::Timestamp::from_second(after).ok()?;
    let is_hourly = cron.pattern.hours.values().len() == 24;
    // Around an offset change, a local time may be in the past under one offset and in the future
    // under the other.
    let nearby = [-24, 0, 24].map(|hours| after.checked_add(SignedDuration::from_hours(hours)));
    let least = nearby.into_iter().flatten().map(|at| zone.to_offset(at)).min()?;
    let mut best: Option<jiff::Timestamp> = None;
    for local in cron.iter_after(least.to_datetime(after)).take(CANDIDATES_MAX) {
        if best.is_some_and(|best| local > Offset::MAX.to_datetime(best)) {
            break;
        }
        let time = zone.to_ambiguous_timestamp(local);
        let repeats = is_hourly && matches!(time.offset(), AmbiguousOffset::Fold { .. });
        let times = [time.compatible().ok(), time.later().ok().filter(|_| repeats)];
        best = times.into_iter().flatten().filter(|at| *at > after).chain(best).min();
        if best.is_some() && !time.is_ambiguous() {
            break;
        }
    }
    best.map(jiff::Timestamp::as_second)
}

#[cfg(test)]
mod tests {
    use super::*;

    const BERLIN: &str = "CET-1CEST,M3.5.0,M10.5.0/3";

    fn schedule(times: &str, zone: &str) -> Schedule {
        Schedule { times: times.to_owned(), zone: Zone::named(zone), overlap: Overlap::Skip }
    }

    /// Checks that each time in `row` is the schedule's next one after the time before it. The
    /// times are in UTC, to the minute.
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
        check("0 0 */2 * 5", "", "27-01-01T00:00 27-01-15T00:00");
        check("0 0 L * *", "", "27-01-31T00:00 27-02-28T00:00");
        check("0 0 * * 5L,1#2", "", "27-01-01T00:00 27-01-11T00:00 27-01-29T00:00");
        check("5/30 0 * * *", "", "27-01-01T00:05 27-01-01T00:35");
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
        check("30 2,14 * * *", BERLIN, "27-03-27T13:30 27-03-28T01:30 27-03-28T12:30");
        check("30 2,14 * * *", BERLIN, "27-10-30T12:30 27-10-31T00:30 27-10-31T13:30");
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
        let message = schedule("0 24 * * *", "").check_times().unwrap_err().to_string();
        assert_eq!(message, "`24` is not a valid hour: use numbers from 0 to 23");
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
