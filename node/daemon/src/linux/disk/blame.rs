//! Determines which containers are filling a disk. This module does no I/O.

use super::level::Level;
use shoal_model::cluster::node::DiskRemedy;
use shoal_model::task::priority::Priority;
use std::cmp::Reverse;

/// The amount of disk space or inodes that a container uses.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Share {
    pub(super) held: u64,
    /// The part of `held` that the container has added since disk space ran low.
    pub(super) growth: u64,
    /// Whether the container has contributed to the latest drop in free space.
    pub(super) is_current: bool,
}

/// The process that is growing the writable layer of a task with data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LayerWriter {
    /// The writer is unknown, and may have finished already.
    Unknown,
    /// The writer may be an exec, such as a database dump.
    Exec,
    /// The writer is the task itself: it also endangered other containers at the previous
    /// measurement, and has since grown without an exec.
    Task,
}

/// What to stop when a task with data fills the disk: its execs, or the task itself. Each variant
/// contains the task's index in the list of suspects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LastResort {
    KillExecs(usize),
    Stop(usize),
}

/// A running container.
#[derive(Debug, Clone, Copy)]
pub(super) struct Suspect {
    /// The container's priority, or `None` for a standalone container.
    pub(super) rank: Option<Priority>,
    pub(super) files: Share,
    /// The part of `files` that is not unlinked. Its growth includes only what is certain to be
    /// new. Unlinked files are excluded because databases use them for sorting, and free them
    /// automatically when a write fails.
    pub(super) layer: Share,
    pub(super) writer: LayerWriter,
    pub(super) log: Share,
    /// Whether another running container has data on the disk.
    pub(super) is_beside_data: bool,
}

impl Suspect {
    pub(super) fn is_growing(&self, level: Level) -> bool {
        self.share().growth > level.floor / 64
    }

    /// Returns whether this is a task with data whose writable layer endangers other containers'
    /// data. That is the case if the layer is larger than the floor (the space reserved for data),
    /// and has contributed significantly to the shortage.
    pub(super) fn endangers_others(&self, level: Level, is_fast: bool) -> bool {
        self.rank == Some(Priority::WithData)
            && self.is_beside_data
            && self.layer.held >= level.floor
            && self.layer.growth >= level.floor / 4
            && (self.layer.is_current || !is_fast)
    }

    /// The first remedy for this container if it fills the disk. See also [`last_resort`].
    pub(super) fn remedy(&self) -> DiskRemedy {
        match self.rank {
            Some(_) if self.log.growth > self.files.growth => DiskRemedy::LogEmptied,
            rank if may_stop(rank) => DiskRemedy::Stopped,
            _ => DiskRemedy::OnlyNamed,
        }
    }

    fn share(&self) -> Share {
        if self.log.growth > self.files.growth { self.log } else { self.files }
    }
}

/// Returns whether a container with this priority is stopped first: it is managed by Shoal, and has
/// no data.
pub(super) fn may_stop(rank: Option<Priority>) -> bool {
    rank.is_some_and(|rank| rank < Priority::WithData)
}

/// Estimates the growth of a container that has not been measured before, from the size of its
/// `fresh` files. Those files may only have been rewritten, so the estimate is capped at the free
/// space that the disk has `lost` in the same time. The estimate is zero if the files explain only
/// a small part of that loss.
pub(super) fn first_growth(fresh: u64, lost: u64) -> u64 {
    if fresh >= lost / 8 { fresh.min(lost) } else { 0 }
}

/// The indices of the suspects that fill the disk, in the order in which remedies are applied to
/// them.
pub(super) fn fillers(suspects: &[Suspect], level: Level) -> Vec<usize> {
    let mut found: Vec<_> = suspects.iter().enumerate().collect();
    found.retain(|(_, it)| it.is_growing(level));
    // A container that has finished writing is not to blame while another still writes.
    if found.iter().any(|(_, it)| it.share().is_current) {
        found.retain(|(_, it)| it.share().is_current);
    }
    // Stopping a container that grows much more slowly than another would not help.
    let most = found.iter().map(|(_, it)| it.share().growth).max().unwrap_or(0);
    found.retain(|(_, it)| it.share().growth >= most / 4);
    let held: u64 = found.iter().map(|(_, it)| it.share().held).sum();
    let growth: u64 = found.iter().map(|(_, it)| it.share().growth).sum();
    // While free space is above the floor (the space reserved for data), the growing containers are
    // left alone, provided that they could grow by the same amount again without filling the disk.
    let is_danger = level.free < level.floor || growth >= level.free;
    if !is_danger || held < level.floor / 4 {
        return Vec::new();
    }
    found.sort_by_key(|(_, it)| (it.remedy(), it.rank, Reverse(it.share().growth)));
    found.into_iter().map(|(at, _)| at).collect()
}

/// Returns the one task with data among the [`fillers`] that has to be stopped, if any. Such a task
/// may first use up half of the floor (the space reserved for data), unless it writes so fast that
/// the node could then not stop it in time.
pub(super) fn last_resort(suspects: &[Suspect], level: Level, is_fast: bool) -> Option<LastResort> {
    let limit = if is_fast { level.floor } else { level.floor / 2 };
    let found = fillers(suspects, level).into_iter();
    let left_running = found.filter(|at| suspects[*at].remedy() == DiskRemedy::OnlyNamed);
    let worst = left_running.max_by_key(|at| suspects[*at].share().growth)?;
    if level.free >= limit || !suspects[worst].endangers_others(level, is_fast) {
        return None;
    }
    // On a disk this full, the task's own writes fail too, and only stopping the task frees its
    // layer. So the task is stopped regardless of which process is writing.
    let is_full = level.free < level.floor / 64;
    match suspects[worst].writer {
        LayerWriter::Unknown if !is_full => None,
        LayerWriter::Exec if !is_full => Some(LastResort::KillExecs(worst)),
        _ => Some(LastResort::Stop(worst)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use DiskRemedy::{LogEmptied, OnlyNamed, Stopped};
    use shoal_model::cluster::node::DiskShortage;

    const BUILD: Option<Priority> = Some(Priority::Chore);
    const WEB: Option<Priority> = Some(Priority::WithoutData);
    const DB: Option<Priority> = Some(Priority::WithData);

    #[test]
    fn at_first_a_filler_is_stopped_only_if_it_is_ours_and_has_no_data() {
        check(60, &[files(WEB, 90, 90), files(BUILD, 50, 50)], &[(1, Stopped), (0, Stopped)]);
        check(60, &[files(DB, 90, 90)], &[(0, OnlyNamed)]);
        check(60, &[files(None, 90, 90)], &[(0, OnlyNamed)]);
        let log = Share { held: 90, growth: 20, is_current: true };
        check(60, &[Suspect { log, ..files(DB, 0, 0) }], &[(0, LogEmptied)]);
        check(60, &[Suspect { log, ..files(None, 0, 0) }], &[(0, OnlyNamed)]);
    }

    #[test]
    fn nothing_is_stopped_that_would_not_help() {
        check(60, &[files(WEB, 300, 0)], &[]);
        let mut finished = files(WEB, 90, 90);
        finished.files.is_current = false;
        check(60, &[finished, files(WEB, 20, 20)], &[(1, Stopped)]);
        check(60, &[files(WEB, 10, 10)], &[]);
        check(60, &[files(BUILD, 20, 20), files(None, 200, 200)], &[(1, OnlyNamed)]);
        check(100, &[files(WEB, 90, 90)], &[]);
        check(100, &[files(WEB, 110, 110)], &[(0, Stopped)]);
    }

    #[test]
    fn a_task_with_data_is_stopped_only_to_save_the_data_of_others() {
        let hog = files(DB, 200, 100);
        let finished = Suspect { layer: Share { is_current: false, ..hog.layer }, ..hog };
        for (why, free, is_fast, suspects, expected) in [
            ("half of the floor is gone", 30, false, vec![hog], Some(0)),
            ("it may still finish", 40, false, vec![hog], None),
            ("there is no time", 60, true, vec![hog], Some(0)),
            ("the floor is whole", 70, true, vec![hog], None),
            ("it harms only itself", 0, true, vec![Suspect { is_beside_data: false, ..hog }], None),
            ("it has some temporary files", 0, true, vec![files(DB, 60, 60)], None),
            ("it sorts in deleted files", 0, true, vec![Suspect { layer: hog.log, ..hog }], None),
            ("a volume takes the space", 0, false, vec![files(DB, 200, 10)], None),
            ("it has finished", 0, true, vec![finished], None),
            ("only the worst stops", 0, true, vec![files(DB, 90, 90), hog], Some(1)),
            ("a plain container is worse", 0, true, vec![hog, files(None, 150, 150)], None),
        ] {
            let level = Level { kind: DiskShortage::Space, free, floor: 64 };
            assert_eq!(
                last_resort(&suspects, level, is_fast),
                expected.map(LastResort::Stop),
                "{why}"
            );
        }
    }

    #[test]
    fn a_dump_does_not_stop_its_database_while_that_can_write() {
        for (writer, free, expected) in [
            (LayerWriter::Exec, 5, Some(LastResort::KillExecs(0))),
            (LayerWriter::Unknown, 5, None),
            (LayerWriter::Unknown, 0, Some(LastResort::Stop(0))),
        ] {
            let level = Level { kind: DiskShortage::Space, free, floor: 64 };
            let database = Suspect { writer, ..files(DB, 200, 100) };
            assert_eq!(last_resort(&[database], level, true), expected, "{writer:?}");
        }
    }

    fn files(rank: Option<Priority>, held: u64, growth: u64) -> Suspect {
        let files = Share { held, growth, is_current: true };
        Suspect {
            rank,
            files,
            layer: files,
            writer: LayerWriter::Task,
            log: Share::default(),
            is_beside_data: true,
        }
    }

    fn check(free: u64, suspects: &[Suspect], expected: &[(usize, DiskRemedy)]) {
        let found = fillers(suspects, Level { kind: DiskShortage::Space, free, floor: 64 });
        let found: Vec<_> = found.into_iter().map(|at| (at, suspects[at].remedy())).collect();
        assert_eq!(found, expected, "{suspects:?}");
    }
}
