//! The parent cgroup of a node's containers: their combined resources, and the groups for
//! background work. Everything here blocks.

use super::files::{CGROUP_ROOT, make_dir, meminfo_bytes, read_number, read_text};
use super::groups::Groups;
use super::meter::needed_bytes;
use super::processes::Processes;
use super::v2;
use shoal_model::task::priority::Priority;
use std::io;
use std::path::{Path, PathBuf};

/// The node's memory divided by this is the margin that builds must leave free. Tasks need that
/// margin, because they can't run without some file cache.
const MARGIN_DIVISOR: u64 = 16;
const MARGIN_BYTES_MAX: u64 = 256 << 20;

/// The lowest memory limit for builds, so that a small one may try even on a full node. Its OOM
/// score still makes it the first to be killed.
const BUILD_BYTES_MIN: u64 = 64 << 20;

/// A node's cgroup parent. A limit on it, or above it, counts as the size of the machine.
#[derive(Debug, Clone)]
pub struct NodeGroup {
    /// The group's path below the root of each cgroup hierarchy.
    path: PathBuf,
    is_v2: bool,
}

/// The memory of a node. Both numbers are zero if the kernel does not report them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Memory {
    pub total_bytes: u64,
    /// What programs can get without swapping. It includes the file cache.
    pub available_bytes: u64,
}

impl NodeGroup {
    /// The group that holds the containers of all builds.
    pub const BUILDS: &str = "builds";
    /// The group for background processes that are not containers.
    pub const CHORES: &str = "chores";
    /// The group that holds the stateless tasks, so that they can be limited together.
    pub const WITHOUT_DATA: &str = "without-data";

    /// Refers to the group `cgroup_parent`, which need not exist yet.
    pub fn new(cgroup_parent: &str) -> Self {
        let is_v2 = Path::new(CGROUP_ROOT).join("cgroup.controllers").exists();
        Self { path: cgroup_parent.trim_start_matches('/').into(), is_v2 }
    }

    /// The node's memory at this moment.
    pub fn memory(&self) -> Memory {
        let machine = Memory::parse(&read_text(Path::new("/proc/meminfo")));
        let limits = self.limits("memory", self.memory_limit_file());
        let binding = limits.iter().filter(|(_, limit)| *limit < machine.total_bytes);
        binding.fold(machine, |memory, (dir, limit)| Memory {
            total_bytes: memory.total_bytes.min(*limit),
            available_bytes: memory.available_bytes.min(limit.saturating_sub(self.needed(dir))),
        })
    }

    /// As [`Self::memory`], but free swap counts as available.
    pub fn memory_with_swap(&self) -> Memory {
        self.memory().plus(meminfo_bytes(&read_text(Path::new("/proc/meminfo")), "SwapFree:"))
    }

    /// Like [`Self::memory_with_swap`], but memory that the builds would have to give up also
    /// counts as available.
    pub fn memory_for_tasks(&self) -> Memory {
        self.memory_with_swap().plus(self.needed(&self.builds_dir()))
    }

    /// Returns the node's current number of processes, and the limit that the kernel and the node's
    /// groups impose.
    pub fn processes(&self) -> Processes {
        // In `0.20 0.18 0.12 1/80 11206`, the machine has 80 threads.
        let load = read_text(Path::new("/proc/loadavg"));
        let used = load.split(['/', ' ']).nth(4).and_then(|word| word.parse().ok()).unwrap_or(0);
        let mut all = vec![Processes { used, limit: kernel_processes_max() }];
        for (dir, limit) in self.limits("pids", "pids.max") {
            all.push(Processes { used: read_number(&dir.join("pids.current")), limit });
        }
        Processes::under_all(&all)
    }

    /// Returns the group [`Self::WITHOUT_DATA`], in the `pids` hierarchy only. The group is created
    /// with its first container.
    pub fn without_data(&self) -> Groups {
        Groups(vec![self.root("pids").join(&self.path).join(Self::WITHOUT_DATA)])
    }

    /// Creates the group [`Self::BUILDS`], and sets its limits.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn prepare_builds(&self) -> io::Result<()> {
        self.make_chore_groups(Self::BUILDS, &["cpu", "blkio", "memory"])?;
        self.bound_builds()
    }

    /// Limits all builds together to the memory that nothing else needs now. An OOM score alone
    /// would take effect only after the builds had evicted the tasks' files from the cache, or
    /// pushed the tasks' memory into swap.
    ///
    /// # Errors
    /// The kernel rejects the limit, as v1 does if the builds already use more.
    pub fn bound_builds(&self) -> io::Result<()> {
        let dir = self.builds_dir();
        // The builds' memory is read before and after the node's, and the larger value counts. A
        // build may grow or shrink in between, and must not be killed for that.
        let (before, memory, after) = (self.needed(&dir), self.memory(), self.needed(&dir));
        let limit = memory.for_builds(before.max(after));
        Groups(vec![dir]).set("memory", self.memory_limit_file(), limit)
    }

    /// Gives a child process of the daemon the CPU and I/O weight of background work. A nice value
    /// would not be enough: it applies only within the process's own group, and so not relative to
    /// any task.
    ///
    /// # Errors
    /// The kernel refuses, or the process has ended.
    pub fn add_chore(&self, pid: u32) -> io::Result<()> {
        let controllers = ["cpu", "blkio"];
        let groups = self.make_chore_groups(Self::CHORES, &controllers)?;
        controllers.iter().try_for_each(|name| groups.set(name, "cgroup.procs", pid.into()))
    }

    fn make_chore_groups(&self, name: &str, controllers: &[&str]) -> io::Result<Groups> {
        let path = self.path.join(name);
        if self.is_v2 {
            v2::enable_controllers(Path::new(CGROUP_ROOT), &path).map_err(io::Error::other)?;
        }
        let mut roots: Vec<_> = controllers.iter().map(|name| self.root(name)).collect();
        roots.dedup();
        for root in roots.iter().filter(|root| root.exists()) {
            make_dir(&root.join(&path)).map_err(io::Error::other)?;
        }
        let groups = Groups(roots.iter().map(|root| root.join(&path)).collect());
        groups.weigh_cpus(Priority::Chore)?;
        groups.weigh_disks(Priority::Chore)?;
        Ok(groups)
    }

    /// Returns this group and those of its ancestors that have a number in `file`, each with that
    /// number.
    fn limits(&self, controller: &str, file: &str) -> Vec<(PathBuf, u64)> {
        let root = self.root(controller);
        let dirs = self.path.ancestors().map(|path| root.join(path));
        dirs.filter_map(|dir| {
            let limit = read_text(&dir.join(file)).trim().parse().ok()?;
            Some((dir, limit))
        })
        .collect()
    }

    fn builds_dir(&self) -> PathBuf {
        self.root("memory").join(&self.path).join(Self::BUILDS)
    }

    fn needed(&self, dir: &Path) -> u64 {
        let used_on_v2 = self.is_v2.then(|| read_number(&dir.join("memory.current")));
        needed_bytes(&read_text(&dir.join("memory.stat")), used_on_v2)
    }

    fn root(&self, controller: &str) -> PathBuf {
        Path::new(CGROUP_ROOT).join(if self.is_v2 { "" } else { controller })
    }

    const fn memory_limit_file(&self) -> &'static str {
        if self.is_v2 { "memory.max" } else { "memory.limit_in_bytes" }
    }
}

impl Memory {
    fn parse(meminfo: &str) -> Self {
        let bytes = |key: &str| meminfo_bytes(meminfo, key);
        Self { total_bytes: bytes("MemTotal:"), available_bytes: bytes("MemAvailable:") }
    }

    /// Returns how much memory must stay available for programs to run well.
    pub fn margin_bytes(self) -> u64 {
        (self.total_bytes / MARGIN_DIVISOR).min(MARGIN_BYTES_MAX)
    }

    /// Whether less than the margin is available.
    pub fn is_short(self) -> bool {
        self.available_bytes < self.margin_bytes()
    }

    const fn plus(self, bytes: u64) -> Self {
        Self { available_bytes: self.available_bytes + bytes, ..self }
    }

    /// Returns the memory limit for builds that currently use `held_bytes`.
    fn for_builds(self, held_bytes: u64) -> u64 {
        (held_bytes + self.available_bytes).saturating_sub(self.margin_bytes()).max(BUILD_BYTES_MIN)
    }
}

fn kernel_processes_max() -> u64 {
    let read = |name: &str| read_number(&Path::new("/proc/sys/kernel").join(name));
    read("pid_max").min(read("threads-max"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_get_what_nothing_else_needs_but_for_a_margin() {
        for (total, available, held, expected) in [
            (1_024_u64, 500_u64, 0_u64, 436_u64),
            (1_024, 200, 300, 436),
            (1_024, 10, 300, 246),
            (1_024, 10, 0, 64),
            (65_536, 60_256, 0, 60_000),
        ] {
            let [total, available] = [total << 10, available << 10];
            let text =
                format!("MemTotal: {total} kB\nMemFree: 1 kB\nMemAvailable:  {available} kB");
            assert_eq!(Memory::parse(&text).for_builds(held << 20) >> 20, expected);
        }
    }
}
