//! Decides who is filling a disk. Pure.

use super::level::Level;
use shoal_model::node::DiskRemedy;
use shoal_model::rank::Rank;
use std::cmp::Reverse;

/// Bytes or inodes that a container has.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Share {
    pub(super) held: u64,
    /// The part that it has taken since room became short.
    pub(super) growth: u64,
    /// Whether it has had a part in the last fall of the free room.
    pub(super) is_current: bool,
}

/// A running container.
#[derive(Debug, Clone, Copy)]
pub(super) struct Suspect {
    /// `None` for a plain container.
    pub(super) rank: Option<Rank>,
    pub(super) files: Share,
    pub(super) log: Share,
}

impl Suspect {
    pub(super) fn is_growing(&self, level: Level) -> bool {
        self.share().growth > level.floor / 64
    }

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

pub(super) fn may_stop(rank: Option<Rank>) -> bool {
    rank.is_some_and(|rank| rank < Rank::WithData)
}

/// The growth of what is measured for the first time. A file that is rewritten in place is `fresh`
/// too, so no more counts than the disk has `lost`, and nothing if others have taken most of that.
pub(super) fn first_growth(fresh: u64, lost: u64) -> u64 {
    if fresh >= lost / 8 { fresh.min(lost) } else { 0 }
}

/// The positions of those that fill the disk, in the order in which they give way.
pub(super) fn fillers(suspects: &[Suspect], level: Level) -> Vec<usize> {
    let mut found: Vec<_> = suspects.iter().enumerate().collect();
    found.retain(|(_, it)| it.is_growing(level));
    // One that has finished its writing is not to blame while another goes on.
    if found.iter().any(|(_, it)| it.share().is_current) {
        found.retain(|(_, it)| it.share().is_current);
    }
    let most = found.iter().map(|(_, it)| it.share().growth).max().unwrap_or(0);
    found.retain(|(_, it)| it.share().growth >= most / 4);
    let held: u64 = found.iter().map(|(_, it)| it.share().held).sum();
    let growth: u64 = found.iter().map(|(_, it)| it.share().growth).sum();
    // Above the floor, they may go on for as long as the same amount would fit once more.
    let is_danger = level.free < level.floor || growth >= level.free;
    if !is_danger || held < level.floor / 4 {
        return Vec::new();
    }
    found.sort_by_key(|(_, it)| (it.remedy(), it.rank, Reverse(it.share().growth)));
    found.into_iter().map(|(at, _)| at).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use DiskRemedy::{LogEmptied, OnlyNamed, Stopped};
    use shoal_model::node::DiskShortage;

    const BUILD: Option<Rank> = Some(Rank::Chore);
    const WEB: Option<Rank> = Some(Rank::WithoutData);
    const DB: Option<Rank> = Some(Rank::WithData);

    #[test]
    fn a_filler_is_stopped_only_if_it_is_ours_and_has_no_data() {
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

    fn files(rank: Option<Rank>, held: u64, growth: u64) -> Suspect {
        Suspect { rank, files: Share { held, growth, is_current: true }, log: Share::default() }
    }

    fn check(free: u64, suspects: &[Suspect], expected: &[(usize, DiskRemedy)]) {
        let found = fillers(suspects, Level { kind: DiskShortage::Space, free, floor: 64 });
        let found: Vec<_> = found.into_iter().map(|at| (at, suspects[at].remedy())).collect();
        assert_eq!(found, expected, "{suspects:?}");
    }
}
