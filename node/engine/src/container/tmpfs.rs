//! Kills a task without data that uses up the node's remaining memory with files in a tmpfs.
//!
//! The kernel does not attribute tmpfs files to any process, and a kill frees them only if the
//! whole container exits. Left alone, the kernel would first evict the database's page cache, and
//! then kill healthy containers without freeing these files.

use super::kills::GiveWay;
use super::record::{ContainerDir, ContainerRecord};
use crate::info::MountPointKind;
use actix::Recipient;
use shoal_model::task::priority::Priority;
use shoal_runtime::{Bundle, Groups, Memory, NodeGroup};
use std::time::Duration;

/// The approximate maximum rate at which a program can write to a tmpfs. The next check is
/// scheduled before the memory could run out at this rate, but its delay stays between `PAUSE_MIN`
/// and `PAUSE_MAX`.
const FILL_BYTES_PER_MS: u64 = 1 << 20;
const PAUSE_MIN: Duration = Duration::from_millis(100);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A task whose files have grown by less than the node's memory margin divided by this number is
/// not considered the cause.
const GROWTH_DIVISOR: u64 = 4;

/// The size of a task's files when the node last had enough memory, or their smallest size since.
struct Baseline(u64);

/// Returns whether the container may be killed when memory runs low, and has more tmpfs space than
/// the default `/dev/shm`. Build steps are not watched, because their files count against the
/// memory limit for builds.
pub(super) fn is_watched(record: &ContainerRecord) -> bool {
    let host = &record.config.host;
    let has_tmpfs = record.mounts.iter().any(|point| point.kind == MountPointKind::Tmpfs);
    (has_tmpfs || host.shm_bytes() > shoal_runtime::spec::SHM_SIZE_BYTES)
        && record.rank().is_some_and(|rank| rank < Priority::WithData)
        && !record.config.is_build_step
        && host.oom_score_adj >= 0
}

/// Watches one run of a container, and kills its first process if the container has to be killed to
/// free memory.
pub(super) struct TmpfsWatch {
    pub(super) dir: ContainerDir,
    pub(super) first_pid: i32,
    /// Whether an earlier daemon started the run. If so, its existing files don't count as growth.
    pub(super) is_adopted: bool,
    pub(super) actor: Recipient<GiveWay>,
}

impl TmpfsWatch {
    /// Watches the run's tmpfs files until it has to be killed. The counters are read on the
    /// calling thread, because on a node that is out of memory another thread would come too late.
    pub(super) async fn follow(self, node: &NodeGroup, record: &ContainerRecord) -> Option<()> {
        let Self { dir, first_pid, is_adopted, actor } = self;
        let bundle = Bundle::new(dir.bundle());
        let dirs = shoal_spawn::spawn_blocking(move || bundle.read_cgroups().ok()).await.ok()??;
        let groups = Groups::new(dirs);
        let reserved_bytes = record.config.host.resources.memory_reservation_bytes.unsigned_abs();
        let mut baseline = Baseline(if is_adopted { groups.shared_bytes() } else { 0 });
        loop {
            // The files' size is read before the node's memory, so that files written between the
            // two readings can't enter the baseline.
            let (bytes, memory) = (groups.shared_bytes(), node.memory_for_tasks());
            if baseline.is_outgrown(bytes, memory) && groups.needed_bytes() > reserved_bytes {
                return actor.send(GiveWay { pid: first_pid }).await.ok();
            }
            let spare_bytes = memory.available_bytes.saturating_sub(memory.margin_bytes());
            let pause = Duration::from_millis(spare_bytes / FILL_BYTES_PER_MS);
            tokio::time::sleep(pause.clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }
}

impl Baseline {
    /// Processes a new reading. Returns whether the files have grown into the node's memory margin,
    /// and are large enough that freeing them would restore that margin.
    fn is_outgrown(&mut self, bytes: u64, memory: Memory) -> bool {
        let margin_bytes = memory.margin_bytes();
        if !memory.is_short() || bytes < self.0 {
            self.0 = bytes;
        }
        bytes > margin_bytes && bytes - self.0 > margin_bytes / GROWTH_DIVISOR
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_files_that_grow_into_the_last_memory_are_blamed() {
        // Each reading is the size of the tmpfs files and the available memory, in MiB, on a node
        // with 1,024 MiB.
        for (case, readings, expected) in [
            ("a burst", [(0_u64, 500_u64), (480, 20), (480, 20)], Some(1)),
            ("a trickle", [(400, 65), (410, 55), (420, 45)], Some(2)),
            ("files that fit", [(0, 500), (400, 100), (430, 70)], None),
            ("a few files on a full node", [(0, 60), (20, 40), (30, 30)], None),
            ("a neighbour's leak", [(300, 200), (300, 20), (305, 0)], None),
        ] {
            let mut baseline = Baseline(0);
            let blamed = readings.into_iter().position(|(files, available)| {
                let memory = Memory { total_bytes: 1 << 30, available_bytes: available << 20 };
                baseline.is_outgrown(files << 20, memory)
            });
            assert_eq!(blamed, expected, "{case}");
        }
    }
}
