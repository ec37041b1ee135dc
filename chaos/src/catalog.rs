//! Records the writes that the databases have acknowledged, and checks at each new write that the
//! volume still has all of them.

use crate::milestone::Milestone;
use crate::volume_disk::{Content, LocalVolume};
use shoal_model::Volume;
use shoal_model::volume::{DataSource, Step};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The writes of all databases, and the repository with their backups.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    writes: u64,
    /// Each database's write history, keyed by volume name.
    databases: BTreeMap<String, History>,
    /// The content of each backup, keyed by snapshot id.
    pub(crate) backups: BTreeMap<String, Content>,
    /// The writes that the standbys had when their primary node's disk was reverted. Some disk must
    /// keep one of them, unless the database continues from it.
    pub(crate) newer: Option<RangeInclusive<u64>>,
}

#[derive(Debug)]
struct History {
    /// The epoch of the last write.
    epoch: u64,
    /// The successive contents of the volume since it was last restored or reset, oldest first.
    /// Never empty.
    contents: Vec<Content>,
    /// How each later epoch has begun.
    switches: BTreeMap<u64, Switch>,
}

/// The source of a new epoch's data, according to the store.
#[derive(Debug, Clone, Copy)]
enum Switch {
    Move,
    Failover(Milestone),
    Restore(Option<Content>),
    Reset,
    /// The operator has chosen the data on a disk that was reverted to a snapshot.
    Adoption,
}

impl Catalog {
    /// Registers the volume `name` as a database, so that containers that mount it start writing.
    pub(crate) fn add_database(&mut self, name: &str) {
        let history =
            History { epoch: 1, contents: vec![Content::EMPTY], switches: BTreeMap::new() };
        self.databases.insert(name.to_owned(), history);
    }

    /// The number of the last write of any database.
    pub(crate) const fn writes(&self) -> u64 {
        self.writes
    }

    pub(crate) fn is_database(&self, name: &str) -> bool {
        self.databases.contains_key(name)
    }

    /// Whether the database has written to the present data of its volume.
    pub(crate) fn has_written(&self, volume: &Volume) -> bool {
        let history = self.databases.get(&volume.name);
        history.is_some_and(|history| history.epoch == volume.epoch && history.contents.len() > 1)
    }

    /// Takes note of the volume's switch to new data, if the store shows one.
    pub(crate) fn note_switch(&mut self, volume: &Volume) {
        let operation = volume.status.operation.as_ref();
        let Some(operation) = operation.filter(|one| one.step == Step::Activating) else { return };
        let switch = match &operation.source {
            DataSource::Holder => Switch::Move,
            DataSource::Local(_) => Switch::Adoption,
            DataSource::Copy if volume.failover_within().is_some() => {
                Switch::Failover(Milestone::VolumeFailedOverByItself)
            }
            DataSource::Copy => Switch::Failover(Milestone::VolumeFailedOverByHand),
            DataSource::Backup { choice, .. } => Switch::Restore(
                choice.snapshot.as_ref().and_then(|id| self.backups.get(id)).copied(),
            ),
            DataSource::Empty => Switch::Reset,
        };
        if let Some(history) = self.databases.get_mut(&volume.name) {
            history.switches.insert(volume.epoch, switch);
        }
    }

    /// Simulates an acknowledged database write to a local volume. Returns a milestone for each
    /// volume operation since the previous write.
    ///
    /// # Errors
    /// The volume does not have the data that it must have.
    pub(crate) fn write(
        &mut self,
        name: &str,
        volume: &mut LocalVolume,
    ) -> Result<Vec<Milestone>, String> {
        let Some(history) = self.databases.get_mut(name) else { return Ok(Vec::new()) };
        // Assume epoch 1 if there is no generation marker, because the first task may write before
        // the leader's first order delivers the marker.
        let epoch = volume.marker.map_or(1, |marker| marker.epoch);
        if epoch < history.epoch {
            return Err(format!("it is of epoch {epoch}, but {} has had writes", history.epoch));
        }
        let reached = history.advance(epoch, volume.content)?;
        self.newer.take_if(|newer| newer.contains(&volume.content.0));
        self.writes += 1;
        volume.content = Content(self.writes);
        history.contents.push(volume.content);
        Ok(reached)
    }
}

impl History {
    /// Follows the switches up to `epoch`, and checks that they can have led to `found`.
    fn advance(&mut self, epoch: u64, found: Content) -> Result<Vec<Milestone>, String> {
        let mut reached = Vec::new();
        // Standby copies are asynchronous, so a failover may lose the newest writes. Otherwise,
        // writes may be lost only by the operator's choice.
        let mut may_lose_writes = false;
        for epoch in self.epoch + 1..=epoch {
            let switch = self.switches.get(&epoch);
            match *switch.ok_or_else(|| format!("the store never switched to epoch {epoch}"))? {
                Switch::Move => reached.push(Milestone::VolumeMoved),
                Switch::Failover(milestone) => {
                    may_lose_writes = true;
                    reached.push(milestone);
                }
                Switch::Restore(backup) => {
                    self.contents = vec![backup.ok_or("it was restored from no known backup")?];
                    reached.push(Milestone::VolumeRestored);
                }
                Switch::Adoption => may_lose_writes = true,
                Switch::Reset => {
                    self.contents = vec![Content::EMPTY];
                    reached.push(Milestone::VolumeReset);
                }
            }
        }
        self.epoch = epoch;
        // Contents that an earlier failover discarded stay in `contents`, because another standby
        // may still have them.
        let last = self.contents.last();
        let is_possible =
            last == Some(&found) || (may_lose_writes && self.contents.contains(&found));
        if !is_possible {
            return Err(format!(
                "it has {found:?} after {reached:?}, but {last:?} was acknowledged"
            ));
        }
        Ok(reached)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_engine::GenerationMarker;
    use shoal_model::VolumeId;

    /// Whether a write may find `content` in `epoch`, after writes 1 to 3 in the first epoch and
    /// these switches.
    fn allows(switches: &[Switch], epoch: u64, content: u64) -> bool {
        let mut catalog = Catalog::default();
        catalog.add_database("db");
        let mut first = LocalVolume::new(Content::EMPTY, None);
        for _ in 1..=3 {
            catalog.write("db", &mut first).unwrap();
        }
        catalog.databases.get_mut("db").unwrap().switches = (2..).zip(switches.to_vec()).collect();
        let marker = GenerationMarker { volume_id: VolumeId::from_bits(1), epoch };
        catalog.write("db", &mut LocalVolume::new(Content(content), Some(marker))).is_ok()
    }

    #[test]
    fn only_a_failover_may_lose_writes() {
        let failover = Switch::Failover(Milestone::VolumeFailedOverByHand);
        assert!(allows(&[Switch::Move], 2, 3));
        assert!(!allows(&[Switch::Move], 2, 2));
        assert!(!allows(&[], 1, 0));
        assert!(allows(&[failover], 2, 2));
        assert!(!allows(&[failover], 2, 7));
    }

    #[test]
    fn replaced_data_never_comes_back() {
        let failover = Switch::Failover(Milestone::VolumeFailedOverByHand);
        assert!(allows(&[Switch::Restore(Some(Content(1)))], 2, 1));
        assert!(!allows(&[Switch::Restore(Some(Content(1)))], 2, 3));
        assert!(allows(&[Switch::Reset, failover], 3, 0));
        assert!(!allows(&[Switch::Reset, failover], 3, 2));
        assert!(!allows(&[], 2, 3));
    }
}
