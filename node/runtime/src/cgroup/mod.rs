//! Control groups: cgroup v1 and hybrid hosts (one hierarchy per controller) and v2 hosts (one for
//! all).
//!
//! For both versions, pure functions first turn the OCI resources into a list of (file, value)
//! pairs, which are then written. On a hybrid host the v1 hierarchies are used, because the
//! controllers are attached to them.

mod devices;
mod files;
mod groups;
mod kills;
mod meter;
mod node;
mod processes;
mod thrashing;
mod v1;
mod v2;

pub(crate) use files::{CGROUP_ROOT, CgroupError};
pub use groups::Groups;
pub use kills::{KillCounter, KillCounts, kills_on_machine};
pub use meter::{Counters, read_counters};
pub use node::{Memory, NodeGroup};
pub use processes::Processes;
pub use thrashing::{Thrashing, memory_stall};

use crate::Stats;
use files::{make_dir, open_dir, write};
use nix::errno::Errno;
use nix::sys::statfs::{CGROUP_SUPER_MAGIC, CGROUP2_SUPER_MAGIC, statfs};
use oci_spec::runtime::LinuxResources;
use std::fs;
use std::io;
use std::path::{Component, Path, PathBuf};
use std::time::{Duration, Instant};

/// How long the kernel may take to freeze a group, or to allow the removal of an empty group.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between two checks while waiting for the kernel.
const SETTLE_PAUSE: Duration = Duration::from_millis(1);

/// How control groups are mounted on this host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Layout {
    /// Controller and mount point of each hierarchy.
    V1(Vec<(&'static str, PathBuf)>),
    V2(PathBuf),
}

impl Layout {
    /// Inspects the mounts below `root`.
    pub(crate) fn detect(root: &Path) -> Result<Self, CgroupError> {
        let magic = |path: &Path| statfs(path).ok().map(|s| s.filesystem_type());
        match magic(root) {
            Some(CGROUP2_SUPER_MAGIC) => return Ok(Self::V2(root.to_owned())),
            Some(_) => {}
            None => return Err(CgroupError::NotMounted),
        }
        let found: Vec<_> = v1::CONTROLLERS
            .into_iter()
            .map(|name| (name, root.join(name)))
            .filter(|(_, path)| magic(path) == Some(CGROUP_SUPER_MAGIC))
            .collect();
        if found.is_empty() {
            return Err(CgroupError::NotMounted);
        }
        Ok(Self::V1(found))
    }
}

/// The control groups of one container.
#[derive(Debug)]
pub(crate) struct Cgroup {
    layout: Layout,
    /// The group's path below the root of each hierarchy.
    path: PathBuf,
    /// On v1, the controllers in which the container gets a group.
    used: Vec<&'static str>,
}

impl Cgroup {
    /// Plans the groups at `path` below every hierarchy's root, without creating them.
    pub(crate) fn plan(
        layout: Layout,
        path: &Path,
        resources: Option<&LinuxResources>,
    ) -> Result<Self, CgroupError> {
        if path.components().any(|c| matches!(c, Component::ParentDir)) {
            return Err(CgroupError::BadPath(path.to_owned()));
        }
        let path = path.strip_prefix("/").unwrap_or(path).to_owned();
        let used = match &layout {
            Layout::V1(mounts) => v1::used(mounts, resources),
            Layout::V2(_) => Vec::new(),
        };
        Ok(Self { layout, path, used })
    }

    /// Every directory that belongs to the container alone.
    pub(crate) fn dirs(&self) -> Vec<PathBuf> {
        match &self.layout {
            Layout::V1(_) => self.used.iter().filter_map(|name| self.dir(name)).collect(),
            Layout::V2(root) => vec![root.join(&self.path)],
        }
    }

    /// Returns the group's directory: that of `controller` on v1, and the only one on v2.
    fn dir(&self, controller: &str) -> Option<PathBuf> {
        match &self.layout {
            Layout::V1(mounts) => mounts
                .iter()
                .find(|(name, _)| *name == controller)
                .map(|(_, mount)| mount.join(&self.path)),
            Layout::V2(root) => Some(root.join(&self.path)),
        }
    }

    /// Hierarchies and their mount points, for mounting inside the container.
    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// On v2, creates the group, so that processes can be cloned directly into it. That avoids a
    /// kernel lock over all processes of the machine. On v1, does nothing and returns `None`.
    pub(crate) fn birth_group(&self) -> Result<Option<fs::File>, CgroupError> {
        let Layout::V2(root) = &self.layout else {
            return Ok(None);
        };
        let dir = root.join(&self.path);
        match fs::File::open(&dir) {
            Ok(file) => return Ok(Some(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(CgroupError::io("open", &dir, &error)),
        }
        v2::enable_controllers(root, &self.path)?;
        make_dir(&dir)?;
        open_dir(&dir).map(Some)
    }

    /// On v2, opens the group of the container's first process, so that other processes can be
    /// cloned into it. That group may be a subgroup of the container's own: once a container has
    /// enabled controllers for its subgroups, the kernel allows no process in their parent.
    pub(crate) fn group_of(&self, first: u32) -> Result<Option<fs::File>, CgroupError> {
        let Layout::V2(root) = &self.layout else {
            return Ok(None);
        };
        let table = fs::read_to_string(format!("/proc/{first}/cgroup")).unwrap_or_default();
        let path = table.lines().find_map(|line| line.strip_prefix("0::/"));
        match path.map(|path| root.join(path)) {
            Some(dir) if dir.starts_with(root.join(&self.path)) => open_dir(&dir).map(Some),
            _ => self.birth_group(),
        }
    }

    /// Creates the groups on v1, and sets the limits on both versions.
    pub(crate) fn create(&self, resources: Option<&LinuxResources>) -> Result<(), CgroupError> {
        if let Layout::V1(mounts) = &self.layout {
            for dir in self.dirs() {
                make_dir(&dir)?;
            }
            if self.used.contains(&"cpuset") {
                v1::inherit_cpuset(mounts, &self.path)?;
            }
        }
        match resources {
            Some(resources) => self.apply(resources, true),
            None => Ok(()),
        }
    }

    /// Changes limits.
    pub(crate) fn update(&mut self, resources: &LinuxResources) -> Result<(), CgroupError> {
        if let Layout::V1(mounts) = &self.layout
            && v1::used(mounts, Some(resources)).contains(&"cpuset")
            && !self.used.contains(&"cpuset")
        {
            let pids = self.pids()?;
            self.used.push("cpuset");
            if let Some(dir) = self.dir("cpuset") {
                make_dir(&dir)?;
                v1::inherit_cpuset(mounts, &self.path)?;
                for pid in pids {
                    write(&dir.join("cgroup.procs"), &pid.to_string())?;
                }
            }
        }
        self.apply(resources, false)
    }

    fn apply(&self, resources: &LinuxResources, first: bool) -> Result<(), CgroupError> {
        let settings = match &self.layout {
            Layout::V1(_) => v1::settings(resources)?,
            Layout::V2(_) => v2::settings(resources)?,
        };
        let mut refused: Vec<(PathBuf, String, CgroupError)> = Vec::new();
        for setting in settings {
            let Some(dir) = self.dir(setting.controller) else {
                if setting.optional {
                    continue;
                }
                return Err(CgroupError::Unsupported(setting.controller));
            };
            let path = dir.join(&setting.file);
            match write(&path, &setting.value) {
                Ok(()) => {}
                Err(error) if setting.optional && error.errno() == Some(libc::ENOENT) => {}
                Err(error) => refused.push((path, setting.value, error)),
            }
        }
        // The memory limit and the memory+swap limit constrain each other, so a value that was
        // rejected before the other was set may be accepted now.
        for (path, value, first_error) in refused {
            write(&path, &value).map_err(|_| first_error)?;
        }
        if first && matches!(self.layout, Layout::V2(_)) {
            let rules = resources.devices().as_deref().unwrap_or_default();
            if let Some(dir) = self.dir("") {
                devices::attach(&dir, rules)?;
            }
        }
        Ok(())
    }

    /// On v1, opens the files through which a single-threaded process enters each group by writing
    /// "0". v2 has none.
    pub(crate) fn entrances(&self) -> Result<Vec<fs::File>, CgroupError> {
        let Layout::V1(_) = &self.layout else {
            return Ok(Vec::new());
        };
        let open = |dir: PathBuf| {
            let path = dir.join("tasks");
            let opened = fs::OpenOptions::new().write(true).open(&path);
            opened.map_err(|error| CgroupError::io("open", &path, &error))
        };
        self.dirs().into_iter().map(open).collect()
    }

    /// The processes of the container.
    pub(crate) fn pids(&self) -> Result<Vec<i32>, CgroupError> {
        let Some(dir) = self.dirs().into_iter().next() else {
            return Ok(Vec::new());
        };
        read_pids(&dir).map_err(|error| CgroupError::io("read the processes of", &dir, &error))
    }

    /// Freezes or thaws, and waits until it is done.
    pub(crate) fn freeze(&self, frozen: bool) -> Result<(), CgroupError> {
        let start = Instant::now();
        while !self.try_freeze(frozen)? {
            if start.elapsed() > SETTLE_TIMEOUT {
                return Err(CgroupError::NotFrozen(self.dir("freezer").unwrap_or_default()));
            }
            std::thread::sleep(SETTLE_PAUSE);
        }
        Ok(())
    }

    /// Starts to freeze or thaw, and returns whether that is done. v1 needs the call repeated while
    /// a process forks.
    pub(crate) fn try_freeze(&self, frozen: bool) -> Result<bool, CgroupError> {
        let (dir, file, value, event) = match &self.layout {
            Layout::V1(_) => {
                let dir = self.dir("freezer").ok_or(CgroupError::Unsupported("freezer"))?;
                let value = if frozen { "FROZEN" } else { "THAWED" };
                (dir, "freezer.state", value, "freezer.state")
            }
            Layout::V2(root) => {
                let value = if frozen { "1" } else { "0" };
                (root.join(&self.path), "cgroup.freeze", value, "cgroup.events")
            }
        };
        let expected = match (&self.layout, frozen) {
            (Layout::V1(_), _) => value.to_owned(),
            (Layout::V2(_), _) => format!("frozen {value}"),
        };
        write(&dir.join(file), value)?;
        let path = dir.join(event);
        let state =
            fs::read_to_string(&path).map_err(|error| CgroupError::io("read", &path, &error))?;
        Ok(state.lines().any(|line| line == expected))
    }

    /// Starts to count the container's OOM kills. The groups' limits must already be set.
    pub(crate) fn kill_counter(&self) -> KillCounter {
        KillCounter::open(Groups::new(self.dirs()), KillCounts::default())
    }

    /// Reads all counters; those of controllers that are not there stay zero.
    pub(crate) fn stats(&self) -> Result<Stats, CgroupError> {
        Ok(match &self.layout {
            Layout::V1(_) => v1::stats(|controller| self.dir(controller)),
            Layout::V2(root) => v2::stats(&root.join(&self.path)),
        })
    }
}

/// Kills the processes in `dirs` and removes the directories, including any subgroups that the
/// container has created. Directories that are already gone are not an error.
pub(crate) fn remove_dirs(dirs: &[PathBuf]) -> io::Result<()> {
    let start = Instant::now();
    dirs.iter().try_for_each(|dir| remove_group(dir, start))
}

fn remove_group(dir: &Path, start: Instant) -> io::Result<()> {
    loop {
        match fs::remove_dir(dir) {
            Ok(()) => return Ok(()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::EBUSY) => {
                if start.elapsed() > SETTLE_TIMEOUT {
                    return Err(error);
                }
            }
            Err(error) => return Err(error),
        }
        // Once all its processes are killed, none can create more groups.
        kill_in(dir)?;
        let mut had_groups = false;
        for entry in fs::read_dir(dir).into_iter().flatten() {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                had_groups = true;
                remove_group(&entry.path(), start)?;
            }
        }
        if !had_groups {
            std::thread::sleep(SETTLE_PAUSE);
        }
    }
}

/// Sends SIGKILL to every process in `dir`, and thaws it: on v1 a frozen process does not die.
fn kill_in(dir: &Path) -> io::Result<()> {
    for pid in read_pids(dir)? {
        let pid = nix::unistd::Pid::from_raw(pid);
        match nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL) {
            Ok(()) | Err(Errno::ESRCH) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    let state = dir.join("freezer.state");
    if state.exists() {
        fs::write(&state, "THAWED")?;
    }
    Ok(())
}

fn read_pids(dir: &Path) -> io::Result<Vec<i32>> {
    match fs::read_to_string(dir.join("cgroup.procs")) {
        Ok(text) => {
            Ok(text.lines().filter_map(|line| line.parse().ok()).filter(|p| *p > 0).collect())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        // `ENODEV` means that the group is being removed, so it has no processes.
        Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}
