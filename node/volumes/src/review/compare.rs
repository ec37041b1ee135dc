//! Compares the snapshots in a repository with the backup catalog. Pure.
//!
//! A removal of old backups is never reported, because a crash could lose that report. Instead, a
//! snapshot counts as missing only if the retention policy would keep it.

use crate::counts::{CLOCK_ERROR_MAX, counted};
use shoal_model::Timestamp;
use shoal_model::volume::Retention;
use shoal_model::volume::catalog::{
    Catalog, Inventory, Maker, NOTED_MAX, Noted, Seen, ShortId, Sighting,
};
use shoal_model::volume::policy::KEEP_ALL_FOR_DEFAULT;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Computes the updated inventory. `listed` is sorted oldest first.
pub(super) fn compare(
    catalog: &Catalog,
    listed: &[Seen],
    keep: Retention,
    now: Timestamp,
) -> Inventory {
    let before = &catalog.inventory;
    let made_by = |maker: Maker| {
        let fitting = listed.iter().filter(move |seen| catalog.maker_of(seen) == maker);
        fitting.map(|seen| (seen.at, seen.snapshot))
    };
    let ids: BTreeSet<_> = listed.iter().map(|seen| seen.snapshot).collect();
    let noted = before.missing.iter().chain(&before.present).copied();
    let mut missing = Vec::from_iter(noted.filter(|noted| !ids.contains(&noted.snapshot)));
    // Unknown snapshots count towards the retention here, because the cluster that created them has
    // removed older snapshots under the same retention policy.
    let all = made_by(Maker::ThisCluster).chain(made_by(Maker::Unknown));
    let all = all.chain(missing.iter().map(|noted| (noted.at, noted.snapshot)));
    let owed = kept(all.collect(), keep, now);
    missing.retain(|noted| noted.is_owed && owed.contains(&noted.snapshot));
    missing.sort_by_key(|noted| noted.at);
    missing.drain(..missing.len().saturating_sub(NOTED_MAX));
    let own = made_by(Maker::ThisCluster);
    let own = own.map(|(at, snapshot)| Noted { snapshot, at, is_owed: owed.contains(&snapshot) });
    let (present, accepted_until) = sample(own.collect());
    Inventory {
        present,
        accepted_until,
        missing,
        unknown: Sighting::of(made_by(Maker::Unknown)),
        of_drills: Sighting::of(made_by(Maker::Drill)),
        ..*before
    }
}

/// Returns the minimum set of snapshots that any removal of old backups keeps.
fn kept(mut all: Vec<(Timestamp, ShortId)>, keep: Retention, now: Timestamp) -> BTreeSet<ShortId> {
    all.sort_by_key(|entry| Reverse(*entry));
    let future_count = all.partition_point(|(at, _)| *at > now.plus(CLOCK_ERROR_MAX));
    let by_count = counted(&all[future_count..], keep, |(at, _)| at);
    let all_for = keep.all_for.unwrap_or(KEEP_ALL_FOR_DEFAULT);
    all.retain(|(at, _)| keep.keeps_all() || now.since(*at) < all_for);
    all.into_iter().chain(by_count).map(|(_, snapshot)| snapshot).collect()
}

/// Returns as many snapshots as fit into a backup catalog, and the time up to which snapshots may
/// have been omitted. The oldest snapshot is always included, because a bucket's lifecycle rule
/// deletes it first.
fn sample(oldest_first: Vec<Noted>) -> (Vec<Noted>, Timestamp) {
    const HALF: usize = NOTED_MAX / 2;
    if oldest_first.len() <= NOTED_MAX {
        return (oldest_first, Timestamp::default());
    }
    let (older, newer) = oldest_first.split_at(oldest_first.len() - HALF);
    let spread = (0..HALF).map(|index| older[index * older.len() / HALF]);
    (spread.chain(newer.iter().copied()).collect(), older[older.len() - 1].at)
}
