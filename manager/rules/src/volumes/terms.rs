//! Remembers the settings under which the earlier backups of a volume were made. Pure.
//!
//! The holder keeps each backup for as long as those would have. A deployment never ends that, not
//! even an admin's: its file, or the version that it rolls back to, may be a deployer's work.

use shoal_model::volume::policy::RetentionTerms;
use shoal_model::volume::{Retention, VolumePolicy};
use shoal_model::{Timestamp, Volume};

/// The most earlier settings that a volume remembers.
const EARLIER_TERMS_MAX: usize = 32;

/// Notes the volume's present terms, if they end with the `new` policy.
pub(super) fn remember(volume: &mut Volume, new: &VolumePolicy, now: Timestamp) {
    let Some(old) = volume.policy.backup.as_ref().map(RetentionTerms::of) else { return };
    if new.backup.as_ref().is_some_and(|new| RetentionTerms::of(new) == old) {
        return;
    }
    let earlier = &mut volume.status.earlier_terms;
    earlier.push(RetentionTerms { ended_at: Some(now), ..old });
    if earlier.len() > EARLIER_TERMS_MAX {
        // Many changes must not wear a promise down, so what is left from that time stays for good.
        earlier.remove(0);
        earlier[0].keep = Retention::default();
    }
}

/// Lets an admin's command change the present terms in place, and so for the backups that were made
/// under them too. Earlier terms stay, because the admin may not know that they have ended.
pub(crate) fn amend(stored: &Volume, changed: &mut Volume) {
    if let (Some(old), Some(new)) = (&stored.policy.backup, &changed.policy.backup)
        && old.repository.location == new.repository.location
    {
        changed.status.earlier_terms.clone_from(&stored.status.earlier_terms);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::volume::{BackupPolicy, Repository};
    use shoal_model::{NodeId, VolumeId};
    use std::time::Duration;

    /// Each change is a `--keep-last`, or turns the backups off. Returns the counts on record.
    fn remembered(changes: impl IntoIterator<Item = Option<u32>>) -> Vec<u32> {
        let mut volume = Volume::new(VolumeId::MIN, "data".to_owned(), NodeId::MIN);
        for last in changes {
            let backup = last.map(|last| BackupPolicy {
                repository: Repository { location: "/b".to_owned(), secret: "key".to_owned() },
                schedule: None,
                keep: Retention { last, ..Retention::default() },
                pause_max: Duration::ZERO,
                before: None,
                after: None,
                verify: None,
                verify_every: None,
                check_every: None,
                size_bytes_min: None,
            });
            let policy = VolumePolicy { backup, ..VolumePolicy::default() };
            remember(&mut volume, &policy, Timestamp(1));
            volume.policy = policy;
        }
        volume.status.earlier_terms.iter().map(|terms| terms.keep.last).collect()
    }

    #[test]
    fn neither_a_pause_nor_many_changes_end_a_promise() {
        assert_eq!(remembered([Some(9), Some(9), None, Some(1)]), [9]);
        let worn = remembered((1..100).rev().map(Some));
        assert_eq!((worn.len(), worn[0]), (EARLIER_TERMS_MAX, 0));
    }
}
