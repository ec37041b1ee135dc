//! Reads the snapshots of a volume, or of the cluster's state, and decides whether any of them may
//! be removed.

mod compare;
#[cfg(test)]
mod tests;

use crate::counts::CLOCK_ERROR_MAX;
use crate::error::{Result, VolumeError};
use crate::restic::{Restic, Snapshot};
use parking_lot::Mutex;
use shoal_model::primitives::error::chain;
use shoal_model::primitives::time::ClockWatch;
use shoal_model::volume::Retention;
use shoal_model::volume::catalog::{
    Catalog, Caveat, DiskNote, Hold, Inventory, Maker, Seen, ShortId, Sighting,
};
use shoal_model::volume::checks::{CheckOutcome, REPAIR_ADVICE, Share};
use shoal_model::volume::status::{Backups, MadeBackup};
use shoal_model::{NodeId, Timestamp};
use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

/// The key of the tag with the id of the backup, which the volumes of a group share.
pub(crate) const BACKUP: &str = "backup";
/// The keys of the tags for a [`Caveat`]. Their values are the time of the restore, and the newest
/// unknown snapshot or [`NEW_ADDRESS`].
const RESTORED: &str = "restored";
const DISPUTED: &str = "disputed";
const NEW_ADDRESS: &str = "new-address";

/// How long backup removal is suspended after the clock has jumped by more than
/// [`CLOCK_ERROR_MAX`].
const PAUSE_AFTER_JUMP: Duration = Duration::from_secs(24 * 3600);

/// Detects jumps of the wall clock. There is only one such clock, so volume backups and cluster
/// backups share this state.
static CLOCK: Mutex<ClockWatch> = Mutex::new(ClockWatch::new(CLOCK_ERROR_MAX));
static FIRST_LOOK: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The recorded state of the backups of one volume or of the cluster, against which the repository
/// is compared.
#[derive(Clone, Copy)]
pub(crate) struct Expected<'a> {
    pub(crate) backups: &'a Backups,
    pub(crate) keep: Retention,
    pub(crate) hold: Option<Hold>,
    /// The node that reads the repository.
    pub(crate) node_id: NodeId,
    /// The note of the volume's last backup, from the disk of the node that reads the repository.
    pub(crate) on_disk: Option<DiskNote>,
}

/// The backups of one volume, or of the cluster's state, as their repository lists them.
#[derive(Clone)]
pub(crate) struct Review {
    catalog: Catalog,
    keep: Retention,
    hold: Option<Hold>,
    is_damaged: bool,
    /// The listed snapshots, the oldest first, or why they could not be listed.
    listed: Result<Vec<Snapshot>, Obstacle>,
}

/// A reason why no backup may be removed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("the repository is damaged, so this backup may not be restorable; {}", REPAIR_ADVICE)]
    Damaged,
    #[error("{0}")]
    Unlisted(String),
    #[error(
        "this cluster was restored and may be a recovery drill; if it is the production cluster, \
         run `shoal swarm backup --accept`"
    )]
    Restored,
    #[error("a node that stores this data has been cloned: see `shoal status`")]
    Cloned,
    #[error(
        "this machine has a new address and may be a clone; wait until this warning clears \
         automatically, or use `--accept`"
    )]
    Moved,
    #[error("the repository has {0} that this cluster has no record of: see `shoal status`")]
    Unknown(Sighting),
    #[error("the volume was reverted to a snapshot from before {0}: see `shoal status`")]
    Forgotten(Sighting),
    /// Snapshots are missing. They may still be recoverable, and pruning would destroy their data.
    #[error("the repository is missing {0} that this cluster created: see `shoal status`")]
    Missing(Sighting),
    #[error("this node's clock has jumped within the last day; check that it is right")]
    ClockJumped,
}

/// Checks a repository, and compares its snapshots that have `tag` with the backup catalog.
pub(crate) async fn check(
    restic: &Restic,
    tag: &str,
    expected: Expected<'_>,
) -> Result<CheckOutcome> {
    // The snapshots are listed before the check, because the backup catalog does not know the
    // backups that begin during a long check.
    let listed = restic.snapshots(tag, true).await;
    let checks = &expected.backups.checks;
    let outcome = if checks.only_compares() {
        // This result is a placeholder. When only a comparison was requested, the leader reads
        // nothing but the inventory.
        CheckOutcome { share: Share::after(None, 0), damage: None, inventory: None }
    } else {
        restic.examine(checks).await?
    };
    if outcome.damage.is_some() && listed.is_err() {
        return Ok(outcome);
    }
    let review = Review::new(expected, Ok(listed?));
    if restic.is_directory() && review.is_another_directory(expected.node_id) {
        return Err(VolumeError::Failed(format!(
            "`{}` on this node lacks the last backups (they were deleted, or are in the same \
             directory on another node); create a new backup",
            restic.location()
        )));
    }
    Ok(CheckOutcome { inventory: review.inventory(), ..outcome })
}

/// Returns the caveat that was recorded in a snapshot's tags when it was created.
pub(crate) fn caveat(snapshot: &Snapshot) -> Option<Caveat> {
    let restored_at = snapshot.tag(RESTORED).and_then(|text| Timestamp::from_rfc3339(&text));
    restored_at.map(Caveat::Restored).or_else(|| snapshot.tag(DISPUTED).map(|_| Caveat::Disputed))
}

/// Whether the wall clock has jumped recently. The daemon also calls this at startup, to take a
/// baseline reading.
pub(crate) fn is_clock_in_doubt() -> bool {
    let elapsed = FIRST_LOOK.elapsed();
    let mut clock = CLOCK.lock();
    clock.look(SystemTime::now().into(), elapsed);
    clock.since_jump(elapsed).is_some_and(|steady| steady < PAUSE_AFTER_JUMP)
}

impl Review {
    /// Lists the snapshots that have `tag`. The backup is made even if that fails.
    pub(crate) async fn before_backup(restic: &Restic, tag: &str, expected: Expected<'_>) -> Self {
        let listed = restic.snapshots(tag, true).await;
        let mut review = Self::new(expected, listed.map_err(|err| Obstacle::Unlisted(chain(&err))));
        if restic.is_directory() {
            review.enter_directory(expected.node_id);
        }
        review
    }

    fn new(expected: Expected<'_>, listed: Result<Vec<Snapshot>, Obstacle>) -> Self {
        let Expected { backups, keep, hold, .. } = expected;
        let mut catalog = std::mem::take(backups.clone().catalog_mut());
        catalog.attempts.extend(backups.wanted);
        let inventory = &mut catalog.inventory;
        if let Some(Hold::Restored(at)) = hold {
            inventory.restored_at = Some(at);
        }
        // A new backup catalog dates the last backup by the leader's clock, and the primary node's
        // clock may be ahead. So `accepted_until` is raised to that snapshot's own time.
        if let Some(last) = backups.last_success.as_ref().filter(|_| inventory.revision == 0) {
            let mut all = listed.iter().flatten();
            let found = all.find(|snapshot| snapshot.id.starts_with(&last.made.snapshot));
            let made_at = found.map(|snapshot| snapshot.at).unwrap_or_default();
            inventory.accepted_until = inventory.accepted_until.max(made_at);
        }
        let is_damaged = backups.checks.damage().is_some();
        let mut review = Self { catalog, keep, hold, is_damaged, listed };
        let forgotten = expected.on_disk.and_then(|on_disk| review.newer_than(on_disk));
        review.catalog.inventory.forgotten = review.catalog.inventory.forgotten.or(forgotten);
        review
    }

    /// Finds backups that were made from this disk, but are newer than the disk's own note of its
    /// last backup. A move, a restore or a failover begins a new epoch, whose data has no backups
    /// yet.
    fn newer_than(&self, on_disk: DiskNote) -> Option<Sighting> {
        let noted =
            self.catalog.inventory.disk_note.filter(|noted| noted.epoch == on_disk.epoch)?;
        let own = self.own().filter_map(seen);
        let newer = own.filter(|seen| on_disk.at < seen.at && seen.at <= noted.at);
        Sighting::of(newer.map(|seen| (seen.at, seen.snapshot)))
    }

    /// Whether the repository on `node_id` is a different directory from the one that received the
    /// last backups. That is assumed if another node may have made those backups and none of them
    /// is found here.
    fn is_another_directory(&self, node_id: NodeId) -> bool {
        let Inventory { present, directory_of, .. } = &self.catalog.inventory;
        let is_noted = |seen: &Seen| present.iter().any(|noted| noted.snapshot == seen.snapshot);
        *directory_of != Some(node_id) && !present.is_empty() && !self.seen().iter().any(is_noted)
    }

    /// Records that the repository is a directory on `node_id`. If that is a different directory
    /// than before, the snapshots in the catalog don't count as missing. Older snapshots are
    /// accepted, because this node may have created them earlier.
    fn enter_directory(&mut self, node_id: NodeId) {
        if self.is_another_directory(node_id) {
            let Inventory { present, missing, accepted_until, .. } = &mut self.catalog.inventory;
            let times = present.drain(..).chain(missing.drain(..)).map(|noted| noted.at);
            *accepted_until = times.fold(*accepted_until, Timestamp::max);
        }
        self.catalog.inventory.directory_of = Some(node_id);
    }

    /// Returns the caveat tag for the next snapshot, if its data may not be the authoritative data.
    /// The tag warns anyone who restores without the backup catalog.
    pub(crate) fn caveat_tag(&self) -> Option<String> {
        if let Some(Hold::Restored(at)) = self.hold {
            return Some(format!("{RESTORED}={}", at.rfc3339()));
        }
        match self.inventory().and_then(|found| found.unremembered()) {
            Some(found) => Some(format!("{DISPUTED}={}", found.newest)),
            None => (self.hold == Some(Hold::Moved)).then(|| format!("{DISPUTED}={NEW_ADDRESS}")),
        }
    }

    /// Adds the snapshot that was just made to the listing, and stores the updated inventory in the
    /// backup's report, `made`.
    pub(crate) fn add(&mut self, made: &mut MadeBackup, tags: &[String], at: Timestamp) {
        if let Ok(listed) = &mut self.listed {
            listed.push(Snapshot::new(&made.snapshot, at, tags));
            listed.sort_by_key(|snapshot| snapshot.at);
        }
        made.inventory = self.inventory();
    }

    /// Returns the reason why no backup may be removed from the repository, if there is one. No
    /// other code makes this decision.
    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        if self.is_damaged {
            return Some(Obstacle::Damaged);
        }
        let Some(found) = self.inventory() else { return self.listed.clone().err() };
        let held = self.hold.map(|hold| match hold {
            Hold::Restored(_) => Obstacle::Restored,
            Hold::Cloned => Obstacle::Cloned,
            Hold::Moved => found.unknown.map_or(Obstacle::Moved, Obstacle::Unknown),
        });
        let has_jumped = !self.keep.keeps_all() && is_clock_in_doubt();
        held.or(found.unknown.map(Obstacle::Unknown))
            .or(found.forgotten.map(Obstacle::Forgotten))
            .or(found.loss().map(Obstacle::Missing))
            .or(has_jumped.then_some(Obstacle::ClockJumped))
    }

    /// Returns the snapshots that this cluster has created or accepted, oldest first. Other
    /// snapshots are never removed, and don't count towards the retention.
    pub(crate) fn own(&self) -> impl Iterator<Item = &Snapshot> {
        self.listed.iter().flatten().filter(|snapshot| {
            seen(snapshot).is_some_and(|seen| self.catalog.maker_of(&seen) == Maker::ThisCluster)
        })
    }

    fn inventory(&self) -> Option<Box<Inventory>> {
        let now = SystemTime::now().into();
        let found = || Box::new(compare::compare(&self.catalog, &self.seen(), self.keep, now));
        self.listed.is_ok().then(found)
    }

    fn seen(&self) -> Vec<Seen> {
        self.listed.iter().flatten().filter_map(seen).collect()
    }
}

fn seen(snapshot: &Snapshot) -> Option<Seen> {
    Some(Seen {
        snapshot: ShortId::of(&snapshot.id)?,
        at: snapshot.at,
        backup_id: snapshot.tag(BACKUP).and_then(|id| id.parse().ok()),
        caveat: caveat(snapshot),
    })
}
