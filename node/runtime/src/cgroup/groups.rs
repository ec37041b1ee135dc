//! Lets the daemon change the control groups of a running container. This needs no shim, so it also
//! works for a container that an older version started. Everything here blocks.

use super::files::{CGROUP_ROOT, meminfo_bytes, read_number, read_text, value_of, write};
use super::meter::read_counters;
use super::processes::Processes;
use crate::oom_score;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use shoal_model::task::priority::Priority;
use std::io;
use std::path::{Path, PathBuf};

/// The weight that the kernel gives a new group on v2, for CPU and for I/O.
const WEIGHT_USUAL: u64 = 100;

/// One group on v2, and one in each hierarchy on v1.
#[derive(Debug, Clone)]
pub struct Groups(pub(super) Vec<PathBuf>);

impl Groups {
    /// The groups that [`crate::Bundle::read_cgroups`] names.
    pub const fn new(dirs: Vec<PathBuf>) -> Self {
        Self(dirs)
    }

    /// Sets the groups' share of CPU time under contention.
    ///
    /// # Errors
    /// The kernel rejects the write. In this and the following methods, a missing controller is not
    /// an error.
    pub fn weigh_cpus(&self, rank: Priority) -> io::Result<()> {
        let Some(weight) = weight(rank) else { return Ok(()) };
        if self.is_v2() {
            self.set("cpu", "cpu.weight", weight)
        } else {
            self.set("cpu", "cpu.shares", weight * 1_024 / WEIGHT_USUAL)
        }
    }

    /// Sets the groups' share of disk I/O. It has an effect only on a disk with BFQ or with
    /// `io.cost`.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn weigh_disks(&self, rank: Priority) -> io::Result<()> {
        let Some(weight) = weight(rank) else { return Ok(()) };
        let files: &[&str] =
            if self.is_v2() { &["io.weight", "io.bfq.weight"] } else { &["blkio.bfq.weight"] };
        files.iter().try_for_each(|file| self.set("blkio", file, weight))
    }

    /// Limits the number of processes to `max`, unless the groups already have a limit. The limit
    /// is at least 1.5 times the current number, so a container that already has many processes can
    /// still grow.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn bound_processes(&self, max: u64) -> io::Result<()> {
        if read_text(&self.file("pids", "pids.max")).trim() != "max" {
            return Ok(());
        }
        let current = self.processes().used;
        self.set_processes_max(max.max(current + current / 2))
    }

    /// Replaces the limit on the number of processes. Existing processes are not affected.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn set_processes_max(&self, max: u64) -> io::Result<()> {
        self.set("pids", "pids.max", max)
    }

    /// Sets the OOM score of each process whose present score is in `old`. Any other process has
    /// chosen its score itself, and keeps it.
    pub fn score_processes(&self, old: &[i32], score: i32) {
        // The second round finds the children that were forked during the first.
        for _ in 0..2 {
            for pid in self
                .pids()
                .into_iter()
                .filter(|pid| oom_score::read(*pid).is_some_and(|own| old.contains(&own)))
            {
                // Errors are ignored, because the process may have exited in the meantime.
                drop(oom_score::set(pid, score));
            }
        }
    }

    /// Returns the number of processes and threads, together with the groups' own limit.
    pub fn processes(&self) -> Processes {
        let read = |name: &str| read_number(&self.file("pids", name));
        Processes { used: read("pids.current"), limit: read("pids.max") }
    }

    /// How often a limit has kept a process or a thread from starting.
    pub fn refused_forks(&self) -> u64 {
        value_of(&read_text(&self.file("pids", "pids.events")), "max")
    }

    /// Whether these groups are nested in `parent`, so that its limits apply to them too.
    pub fn are_below(&self, parent: &Self) -> bool {
        parent.0.iter().all(|above| self.0.iter().any(|dir| dir.starts_with(above)))
    }

    /// Kills all processes, and so ends the container.
    pub fn kill_processes(&self) {
        for pid in self.pids() {
            // Errors are ignored, because the process may have exited in the meantime.
            kill(Pid::from_raw(pid), Signal::SIGKILL).ok();
        }
    }

    /// See [`crate::Counters::needed_memory_bytes`].
    pub fn needed_bytes(&self) -> u64 {
        read_counters(&self.0).map_or(0, |counters| counters.needed_memory_bytes)
    }

    /// The memory in the files of a tmpfs, and in other shared memory.
    pub fn shared_bytes(&self) -> u64 {
        let key = if self.is_v2() { "shmem" } else { "total_shmem" };
        value_of(&read_text(&self.file("memory", "memory.stat")), key)
    }

    /// The resident memory of the largest process.
    pub fn largest_process_bytes(&self) -> u64 {
        let status = |pid: i32| read_text(Path::new(&format!("/proc/{pid}/status")));
        self.pids().into_iter().map(|pid| meminfo_bytes(&status(pid), "VmRSS:")).max().unwrap_or(0)
    }

    pub(super) fn pids(&self) -> Vec<i32> {
        let listed = read_text(&self.file("memory", "cgroup.procs"));
        listed.lines().filter_map(|line| line.parse().ok()).filter(|pid: &i32| *pid > 0).collect()
    }

    pub(super) const fn is_v2(&self) -> bool {
        self.0.len() == 1
    }

    /// Returns the path of a controller's file. If the controller is missing, the path is empty,
    /// and so names no file.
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

/// Returns the cgroup weight for a priority. `None` stands for [`WEIGHT_USUAL`]. The weights are
/// close enough that no priority starves.
const fn weight(rank: Priority) -> Option<u64> {
    match rank {
        Priority::Chore => Some(WEIGHT_USUAL / 4),
        Priority::WithoutData => None,
        Priority::WithData => Some(WEIGHT_USUAL * 4),
    }
}
