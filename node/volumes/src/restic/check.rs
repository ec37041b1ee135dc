//! Checks a repository without locking it.
//!
//! The lock taken by `restic check` would block all backups during the check, and for another half
//! hour after a crash. Without the lock, however, a concurrent removal of old backups looks like
//! damage. So damage is reported only if it is found again while nothing is being removed.

use super::output::{Trouble, gist};
use super::{Call, Restic, WORK_SILENCE_MAX};
use crate::error::Result;
use shoal_model::volume::checks::{CheckOutcome, Checks, Share};
use std::collections::BTreeSet;

/// The maximum number of attempts at a check, which is repeated if old backups were removed while
/// it ran.
const ATTEMPTS_MAX: u32 = 3;
/// The length of the short id by which restic names a snapshot in its errors.
const SHORT_ID_CHARS: usize = 8;

impl Restic {
    /// Verifies all snapshots and that all data is present, and reads the next subset of the data
    /// in the rotation.
    pub(crate) async fn examine(&self, earlier: &Checks) -> Result<CheckOutcome> {
        let last = earlier.last.as_ref().map(|record| &record.result);
        let share = Share::after(last, self.files("packs").await?.len());
        let outcome = |damage| CheckOutcome { share, damage, inventory: None };
        let subset = format!("--read-data-subset={}/{}", share.number, share.of);
        let call = Call::reading(&["check", &subset], WORK_SILENCE_MAX);
        if self.run(&call).await?.0.code == Some(0) {
            return Ok(outcome(None));
        }
        for _ in 0..ATTEMPTS_MAX {
            let indexes = self.files("index").await?;
            let snapshots = self.files("snapshots").await?;
            let (ended, _) = self.run(&call).await?;
            if ended.code != Some(1) || Trouble::of(&ended) != Trouble::Other {
                return self.check("check", &ended).map(|()| outcome(None));
            }
            // If the server has gone away, these listings fail too, so an outage is not reported as
            // damage.
            let was_pruned = !indexes.is_subset(&self.files("index").await?);
            let remaining = self.files("snapshots").await?;
            let mut forgotten =
                snapshots.difference(&remaining).filter_map(|id| id.get(..SHORT_ID_CHARS));
            if !was_pruned && !forgotten.any(|id| ended.error_output.contains(id)) {
                return Ok(outcome(Some(gist(&ended.error_output))));
            }
        }
        Err(self.failure("check", "every attempt was disturbed by the removal of old backups"))
    }

    /// The ids of the repository's files of one kind.
    async fn files(&self, kind: &str) -> Result<BTreeSet<String>> {
        let (ended, output) = self.run(&Call::reading(&["list", kind], WORK_SILENCE_MAX)).await?;
        self.check("check", &ended)?;
        Ok(String::from_utf8_lossy(&output).lines().map(str::to_owned).collect())
    }
}
