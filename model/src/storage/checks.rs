//! Integrity checks of backup repositories, and restore tests of the backup of the cluster's state.

use super::catalog::Inventory;
use super::policy::{CHECK_EVERY_DEFAULT, CLUSTER_VERIFY_EVERY_DEFAULT};
use crate::codec::Added;
use crate::primitives::error::ReportedError;
use crate::primitives::id::BootId;
use crate::{NodeId, OperationId, Timestamp};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const HOUR: Duration = Duration::from_secs(3_600);
const DAY: Duration = Duration::from_secs(24 * 3_600);

/// What the user can do about a damaged repository.
pub const REPAIR_ADVICE: &str = "repair it as the guide on backups says and check it again with `--check`, or begin \
                                 another with `--to`";

/// The checks of one repository. All volumes that are backed up to it get the same results.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Checks {
    /// When the first backup finished. Zero if it predates support for checks.
    pub began_at: Timestamp,
    /// The check that is due or running.
    pub wanted: Option<OperationId>,
    /// The last check that has produced a result.
    pub last: Option<CheckRecord>,
    /// The last check that failed without producing a result, if it ran after `last`.
    pub last_failure: Option<Attempt>,
    #[serde(default, with = "Added::<10, 315>")]
    pub after_boot: Option<Box<BootCheck>>,
}

/// The check that follows each boot of a volume's primary node, whose disk may have been reverted
/// to a snapshot. It only compares the repository with the backup catalog, and does not check for
/// damage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootCheck {
    pub node_id: NodeId,
    pub boot: BootId,
    /// The number of remaining attempts. Set to zero once an attempt has succeeded.
    pub attempts_left: u8,
    /// The last attempt, and when it began.
    pub attempt: Option<(OperationId, Timestamp)>,
}

/// A check that has produced a result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckRecord {
    pub id: OperationId,
    pub at: Timestamp,
    #[serde(rename = "verdict")]
    pub result: CheckOutcome,
}

/// The result of a node's check of a repository.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "CheckVerdict")]
pub struct CheckOutcome {
    /// The part of the repository's data that the check read.
    pub share: Share,
    /// The damage as described by restic. `None` if restic found no damage.
    pub damage: Option<String>,
    /// How the repository compares with the backup catalog. The leader moves this inventory into
    /// the catalog.
    #[serde(default, with = "Added::<10, 312>")]
    pub inventory: Option<Box<Inventory>>,
}

/// One of the equal parts into which restic divides the data of a repository.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    /// The part's number, from 1 to `of`.
    pub number: u16,
    /// The total number of parts, from 1 to [`Self::PARTS_MAX`].
    pub of: u16,
}

/// A failed check or restore test.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    pub id: OperationId,
    pub at: Timestamp,
    pub reason: String,
}

/// The restore tests of the cluster's state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(rename = "StateRehearsals")]
pub struct StateRestoreTests {
    /// The restore test that the user has asked for.
    pub wanted: Option<OperationId>,
    /// When a backup last passed a restore test.
    pub proved_at: Option<Timestamp>,
    /// The last failed restore test, if it ran after `proved_at`.
    pub last_failure: Option<Attempt>,
}

impl Share {
    /// The maximum number of parts into which restic can divide a repository's data for a check.
    pub const PARTS_MAX: u16 = 256;
    const PARTS_MIN: u16 = 20;
    /// The maximum number of packs that one check should read. A pack has about 16 MiB, so this is
    /// about 1 GiB.
    const PACKS_MAX: usize = 64;

    /// Returns the part to read next in a repository with this many packs. If the `last` check
    /// found damage, the same part is read again, because no other part can show that the damage is
    /// repaired.
    pub fn after(last: Option<&CheckOutcome>, packs: usize) -> Self {
        let parts = u16::try_from(packs.div_ceil(Self::PACKS_MAX)).unwrap_or(u16::MAX);
        let of = parts.clamp(Self::PARTS_MIN, Self::PARTS_MAX);
        match last {
            Some(CheckOutcome { share, damage: Some(_), .. }) => *share,
            Some(CheckOutcome { share, damage: None, .. }) => {
                Self { number: share.number % of + 1, of }
            }
            None => Self { number: 1, of },
        }
    }

    /// Clamps the share to the valid range.
    #[must_use]
    pub fn bounded(self) -> Self {
        let of = self.of.clamp(Self::PARTS_MIN, Self::PARTS_MAX);
        Self { number: self.number.clamp(1, of), of }
    }
}

impl Checks {
    /// Returns the damage that the last check found, if any.
    pub fn damage(&self) -> Option<&str> {
        self.last.as_ref()?.result.damage.as_deref()
    }

    /// Returns when the next check is due, given the interval `every`. `None` if checks are
    /// disabled.
    pub fn due_at(&self, every: Option<Duration>, now: Timestamp) -> Option<Timestamp> {
        let every = period(every, CHECK_EVERY_DEFAULT)?;
        let retry =
            self.last_failure.as_ref().map(|failure| after(failure.at, every.min(HOUR), now));
        Some(self.regular_time(every, now)).max(retry)
    }

    /// Returns the last failed attempt, if attempts have been failing for longer than a transient
    /// outage would explain.
    pub fn lasting_failure(&self, every: Option<Duration>, now: Timestamp) -> Option<&Attempt> {
        let every = period(every, CHECK_EVERY_DEFAULT)?;
        let is_overdue = now.since(self.regular_time(every, now)) > every.min(DAY);
        self.last_failure.as_ref().filter(|_| is_overdue)
    }

    /// Whether `id` is the pending check, the last check with a result, or the last failed check.
    pub fn knows(&self, id: OperationId) -> bool {
        let last = self.last.as_ref().map(|record| record.id);
        let failed = self.last_failure.as_ref().map(|attempt| attempt.id);
        [self.wanted, last, failed].contains(&Some(id))
    }

    /// Whether the pending check is a [`BootCheck`].
    pub fn only_compares(&self) -> bool {
        let attempt = self.after_boot.as_ref().and_then(|check| check.attempt);
        attempt.is_some_and(|(id, _)| self.wanted == Some(id))
    }

    /// Records the end of a check.
    pub fn end(
        &mut self,
        id: OperationId,
        outcome: Result<CheckOutcome, ReportedError>,
        at: Timestamp,
    ) {
        let only_compares = self.only_compares();
        self.wanted.take_if(|wanted| *wanted == id);
        if let Some(check) = self.after_boot.as_mut().filter(|_| outcome.is_ok()) {
            check.attempts_left = 0;
        }
        if only_compares {
            return;
        }
        self.last_failure = None;
        match outcome {
            Ok(result) => self.last = Some(CheckRecord { id, at, result }),
            Err(err) => self.last_failure = Some(Attempt { id, at, reason: err.message }),
        }
    }

    fn regular_time(&self, every: Duration, now: Timestamp) -> Timestamp {
        match &self.last {
            None => after(self.began_at, every.min(HOUR), now),
            // A damaged repository is checked at least daily, so that the condition that reports
            // the damage clears soon after a repair.
            Some(last) if last.result.damage.is_some() => after(last.at, every.min(DAY), now),
            Some(last) => after(last.at, every, now),
        }
    }
}

impl StateRestoreTests {
    /// Returns when the next restore test is due, given that the last backup finished at
    /// `backed_up_at`. `None` if restore tests are disabled.
    pub fn due_at(
        &self,
        every: Option<Duration>,
        backed_up_at: Timestamp,
        now: Timestamp,
    ) -> Option<Timestamp> {
        let every = period(every, CLUSTER_VERIFY_EVERY_DEFAULT)?;
        Some(match (&self.last_failure, self.proved_at) {
            (Some(failure), _) if failure.at >= backed_up_at => {
                after(failure.at, every.min(HOUR), now)
            }
            (None, Some(proved_at)) => after(proved_at, every, now),
            _ => backed_up_at,
        })
    }
}

fn period(every: Option<Duration>, default: Duration) -> Option<Duration> {
    Some(every.unwrap_or(default)).filter(|period| !period.is_zero())
}

/// Returns the end of a wait that began at `start`. A `start` far in the future must come from a
/// wrong clock, so it causes no wait.
fn after(start: Timestamp, wait: Duration, now: Timestamp) -> Timestamp {
    if start.since(now) > HOUR { now } else { start.plus(wait) }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: OperationId = OperationId::from_bits(1);

    fn hour(number: i64) -> Timestamp {
        Timestamp::from_seconds(number * 3_600)
    }

    fn result(number: u16, damage: Option<&str>) -> CheckOutcome {
        CheckOutcome {
            share: Share { number, of: 20 },
            damage: damage.map(str::to_owned),
            inventory: None,
        }
    }

    #[test]
    fn checks_are_weekly_and_sooner_after_trouble() {
        let mut checks = Checks { began_at: hour(10), ..Checks::default() };
        assert_eq!(checks.due_at(None, hour(10)), Some(hour(11)));
        assert_eq!(checks.due_at(Some(Duration::ZERO), hour(10)), None);
        checks.end(ID, Ok(result(1, None)), hour(11));
        assert_eq!(checks.due_at(None, hour(11)), Some(hour(179)));
        assert_eq!(checks.due_at(None, hour(2)), Some(hour(2)));
        checks.end(ID, Ok(result(2, Some("a pack is missing"))), hour(179));
        assert_eq!(checks.due_at(None, hour(179)), Some(hour(203)));
        checks.end(ID, Err(ReportedError::new("no answer")), hour(203));
        assert_eq!(checks.due_at(None, hour(203)), Some(hour(204)));
        assert!(checks.damage().is_some() && checks.lasting_failure(None, hour(204)).is_none());
        assert!(checks.lasting_failure(None, hour(228)).is_some());
    }

    #[test]
    fn shares_are_small_and_take_turns_but_a_damaged_one_is_read_again() {
        assert_eq!(Share::after(None, 3), Share { number: 1, of: 20 });
        assert_eq!(Share::after(Some(&result(20, None)), 3), Share { number: 1, of: 20 });
        assert_eq!(Share::after(Some(&result(20, None)), 6_400), Share { number: 21, of: 100 });
        assert_eq!(Share::after(None, usize::MAX).of, 256);
        assert_eq!(Share::after(Some(&result(7, Some("bad"))), 6_400), Share { number: 7, of: 20 });
    }
}
