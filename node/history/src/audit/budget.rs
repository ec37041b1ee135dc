//! Rate-limits audit records, and counts the records that exceed the limit.
//!
//! Each source has a leaky bucket. A source is one user's actions of one kind, one user's refused
//! requests, or the address of an unauthenticated client. Records that overflow a bucket are not
//! written to the journal that the source shares with others. That journal gets a periodic summary
//! instead.

use super::record::{NO_CREDENTIAL, Record};
use shoal_model::Timestamp;
use shoal_wire::v1::audit::{AuditJournal, AuditKind, AuditOutcome, AuditVia};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// The record size that counts as one unit in a bucket. A larger record counts as several.
const RECORD_BYTES: usize = 512;
/// The maximum number of unauthenticated client addresses that get their own bucket. All other
/// addresses share one bucket for each refusal reason, and there are only a few reasons.
const STRANGERS_MAX: usize = 64;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum BudgetKey {
    Actions(Option<String>, Option<AuditVia>, AuditKind),
    Refusals(Option<String>, Option<AuditVia>),
    /// An unauthenticated client's address, and the reason why it was refused.
    Stranger(Option<IpAddr>, Option<String>),
}

impl BudgetKey {
    /// Returns the capacity of this source's bucket in records, and the time it takes to drain one
    /// record.
    const fn bucket(&self) -> (u32, Duration) {
        match self {
            Self::Actions(..) => (2_000, Duration::from_mins(1)),
            Self::Refusals(..) => (200, Duration::from_mins(5)),
            Self::Stranger(..) => (20, Duration::from_mins(10)),
        }
    }
}

#[derive(Default)]
struct Bucket {
    empty_at: Timestamp,
    /// A summary of the records that have overflowed since the last summary.
    summary: Option<Record>,
}

/// The buckets of all sources. Their number is bounded, because the store limits the number of
/// users.
#[derive(Default)]
pub(super) struct Budget {
    users: BTreeMap<BudgetKey, Bucket>,
    strangers: BTreeMap<BudgetKey, Bucket>,
}

impl Budget {
    /// Returns whether `record`, whose size is `bytes`, may be written to its journal. If not, it
    /// is counted for a summary. `now` must never decrease.
    pub(super) fn admits(&mut self, record: &Record, bytes: usize, now: Timestamp) -> bool {
        let (buckets, source) = match record.journal() {
            AuditJournal::Strangers => {
                let own = BudgetKey::Stranger(record.address.map(network), record.reason.clone());
                // A request without a credential does not get its own bucket. Scanners use many
                // addresses, and must not use up the buckets meant for clients that actually try to
                // authenticate.
                let has_space = self.strangers.len() < STRANGERS_MAX
                    && record.reason.as_deref() != Some(NO_CREDENTIAL);
                let is_own = has_space || self.strangers.contains_key(&own);
                (
                    &mut self.strangers,
                    if is_own { own } else { BudgetKey::Stranger(None, record.reason.clone()) },
                )
            }
            AuditJournal::Refusals => {
                (&mut self.users, BudgetKey::Refusals(record.user.clone(), record.via))
            }
            AuditJournal::Actions | AuditJournal::Excess => {
                (&mut self.users, BudgetKey::Actions(record.user.clone(), record.via, record.kind))
            }
        };
        let (records, each) = source.bucket();
        let bucket = buckets.entry(source).or_default();
        let cost = each.saturating_mul(bytes.div_ceil(RECORD_BYTES) as u32);
        let empty_at = bucket.empty_at.max(now).plus(cost);
        let is_admitted = empty_at.since(now) <= each * records;
        if is_admitted {
            bucket.empty_at = empty_at;
        } else {
            bucket.summary = Some(summary(bucket.summary.take(), record));
        }
        is_admitted
    }

    /// Returns and clears the summaries of overflowed records, and removes the sources whose
    /// buckets are empty.
    pub(super) fn summaries(&mut self, now: Timestamp) -> Vec<Record> {
        let mut summaries = Vec::new();
        for buckets in [&mut self.users, &mut self.strangers] {
            summaries.extend(buckets.values_mut().filter_map(|bucket| bucket.summary.take()));
            buckets.retain(|_, bucket| bucket.empty_at > now);
        }
        summaries
    }

    /// Returns whether any source currently has a bucket.
    pub(super) fn is_in_use(&self) -> bool {
        !self.users.is_empty() || !self.strangers.is_empty()
    }
}

/// Merges `record` into a summary. The summary keeps only the field values that all of its records
/// share.
fn summary(before: Option<Record>, record: &Record) -> Record {
    let Some(mut summary) = before else { return Record { count: Some(1), ..record.clone() } };
    summary.count = summary.count.map(|count| count + 1);
    summary.address.take_if(|address| Some(*address) != record.address);
    for (own, other) in [
        (&mut summary.subject, &record.subject),
        (&mut summary.credential, &record.credential),
        (&mut summary.role, &record.role),
        (&mut summary.object, &record.object),
        (&mut summary.stack, &record.stack),
        (&mut summary.reason, &record.reason),
    ] {
        own.take_if(|own| Some(own.as_str()) != other.as_deref());
    }
    if summary.action != record.action {
        "various actions".clone_into(&mut summary.action);
    }
    if summary.outcome != record.outcome {
        summary.outcome = AuditOutcome::Unknown;
    }
    summary
}

/// Returns the address under which an unauthenticated client is counted. An IPv6 address is
/// truncated to its /64, because one machine often has a whole /64.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() & (u128::MAX << 64)).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(user: &str, kind: AuditKind, outcome: AuditOutcome) -> Record {
        Record { user: Some(user.to_owned()), kind, outcome, ..Record::default() }
    }

    /// Submits one record per second for a simulated day, and returns how many were admitted.
    fn day(budget: &mut Budget, record: impl Fn(u32) -> Record) -> usize {
        let at = |second: u32| Timestamp::from_seconds(second.into());
        (0..86_400).filter(|second| budget.admits(&record(*second), 400, at(*second))).count()
    }

    #[test]
    fn a_flood_gets_a_small_share_is_counted_and_leaves_all_other_budgets_alone() {
        let (budget, end) = (&mut Budget::default(), Timestamp::from_seconds(86_399));
        let admitted = day(budget, |_| of("anna", AuditKind::Write, AuditOutcome::Ok));
        assert!((3_400..=3_440).contains(&admitted), "{admitted}");
        assert!(budget.admits(&of("ben", AuditKind::Write, AuditOutcome::Ok), 400, end));
        assert!(budget.admits(&of("anna", AuditKind::Terminal, AuditOutcome::Ok), 400, end));
        assert!(budget.admits(&of("anna", AuditKind::Write, AuditOutcome::Refused), 400, end));
        let counts: Vec<_> = budget.summaries(end).iter().map(|summary| summary.count).collect();
        assert_eq!(counts, [Some(86_400 - admitted as u64)]);
        assert_eq!(budget.summaries(end), []);
    }

    #[test]
    fn scanners_hide_no_attempt_and_their_summary_blames_no_address() {
        let (budget, now) = (&mut Budget::default(), Timestamp(0));
        let from = |number: u32, reason: &str| Record {
            address: Some(IpAddr::V4(number.into())),
            reason: Some(reason.to_owned()),
            outcome: AuditOutcome::Refused,
            ..Record::default()
        };
        let scanners =
            (0..200).filter(|number| budget.admits(&from(*number, NO_CREDENTIAL), 400, now));
        assert_eq!(scanners.count(), 20);
        assert!(budget.admits(&from(7, "unknown credential"), 400, now));
        let expected = Record { address: None, count: Some(180), ..from(0, NO_CREDENTIAL) };
        assert_eq!(budget.summaries(now), [expected]);
    }

    #[test]
    fn outsiders_with_endless_addresses_take_bounded_memory_and_space() {
        let budget = &mut Budget::default();
        let from = |number: u32| Record {
            address: Some(IpAddr::V4(number.into())),
            outcome: AuditOutcome::Refused,
            ..Record::default()
        };
        let admitted = day(budget, from);
        assert!(admitted < 300 && budget.strangers.len() <= STRANGERS_MAX + 1, "{admitted}");
    }
}
