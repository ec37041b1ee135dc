//! The control groups of a running container, as the daemon changes them. That needs no shim, so it
//! also works for a container that an older version has started. Everything here blocks.

use super::files::{CGROUP_ROOT, read_number, read_text, write};
use crate::oom_score;
use shoal_model::rank::Rank;
use std::io;
use std::path::{Path, PathBuf};

/// The weight that the kernel gives a new group on v2, for processors and for disks.
const WEIGHT_USUAL: u64 = 100;

/// One group on v2, and one in each hierarchy on v1.
#[derive(Debug, Clone)]
pub struct Groups(pub(super) Vec<PathBuf>);

impl Groups {
    /// The groups that [`crate::Bundle::read_cgroups`] names.
    pub const fn new(dirs: Vec<PathBuf>) -> Self {
        Self(dirs)
    }

    /// Sets the share of the processors that the groups get when others want them too.
    ///
    /// # Errors
    /// The kernel refuses. Here and below, a controller that it lacks is no error.
    pub fn weigh_processors(&self, rank: Rank) -> io::Result<()> {
        let Some(weight) = weight(rank) else { return Ok(()) };
        if self.is_v2() {
            self.set("cpu", "cpu.weight", weight)
        } else {
            self.set("cpu", "cpu.shares", weight * 1_024 / WEIGHT_USUAL)
        }
    }

    /// Sets their share of the disks. It counts only on a disk with BFQ or with `io.cost`.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn weigh_disks(&self, rank: Rank) -> io::Result<()> {
        let Some(weight) = weight(rank) else { return Ok(()) };
        let files: &[&str] =
            if self.is_v2() { &["io.weight", "io.bfq.weight"] } else { &["blkio.bfq.weight"] };
        files.iter().try_for_each(|file| self.set("blkio", file, weight))
    }

    /// Limits the number of processes, unless it has a limit. A container that already has many
    /// keeps room for half as many more.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn bound_processes(&self, max: u64) -> io::Result<()> {
        if read_text(&self.file("pids", "pids.max")).trim() != "max" {
            return Ok(());
        }
        let current = read_number(&self.file("pids", "pids.current"));
        self.set("pids", "pids.max", max.max(current + current / 2))
    }

    /// Gives a score to the processes that have none.
    pub fn score_processes(&self, score: i32) {
        // The second round finds the children that were forked during the first.
        for _ in 0..2 {
            for pid in self.pids().into_iter().filter(|pid| oom_score::read(*pid) == Some(0)) {
                // The process may have ended by now.
                drop(oom_score::set(pid, score));
            }
        }
    }

    pub(super) fn pids(&self) -> Vec<i32> {
        let listed = read_text(&self.file("memory", "cgroup.procs"));
        listed.lines().filter_map(|line| line.parse().ok()).filter(|pid: &i32| *pid > 0).collect()
    }

    pub(super) const fn is_v2(&self) -> bool {
        self.0.len() == 1
    }

    /// The path is empty, and so names no file, if the controller is missing.
    pub(super) fn file(&self, controller: &str, name: &str) -> PathBuf {
        let mount = Path::new(CGROUP_ROOT).join(controller);
        let dir = self.0.iter().find(|dir| self.is_v2() || dir.starts_with(&mount));
        dir.map(|dir| dir.join(name)).unwrap_or_default()
    }

    pub(super) fn set(&self, controller: &str, name: &str, value: u64) -> io::Result<()> {
        match write(&self.file(controller, name), &value.to_string()) {
            Err(err) if err.errno() != Some(libc::ENOENT) => Err(io::Error::other(err)),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

/// `None` stands for [`WEIGHT_USUAL`]. The steps are small enough that no rank starves.
const fn weight(rank: Rank) -> Option<u64> {
    match rank {
        Rank::Chore => Some(WEIGHT_USUAL / 4),
        Rank::WithoutData => None,
        Rank::WithData => Some(WEIGHT_USUAL * 4),
    }
}
