//! Small hosts: limits on the cgroup that holds a host's containers and its own processes.
//!
//! The daemon treats the limits of its cgroup parent as the size of its machine. `free` and
//! `/proc/meminfo` on such a host still show the real machine's size.

use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};
use std::{fs, io};

const ROOT: &str = "/sys/fs/cgroup";

/// The name of the cgroup for a resource-limited host's own processes. It is a sibling of its
/// containers' cgroups.
const OWN_GROUP: &str = "playground-host";

/// A host's resource limits. A resource that is `None` is shared with this machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostSize {
    /// The memory limit in bytes. A host with this limit has no swap.
    pub memory_bytes: Option<u64>,
    /// The maximum number of processes and threads.
    pub pids: Option<u64>,
    /// The size of the disk that holds its data root.
    pub disk_bytes: Option<u64>,
}

impl HostSize {
    /// Limits the cgroup `parent`, and moves the host's init below it.
    pub(crate) fn impose(self, parent: &str, init_pid: i32) -> io::Result<()> {
        if let Some(bytes) = self.memory_bytes {
            let dir = enclose("memory", parent, init_pid)?;
            let (memory, swap, swap_bytes) = if is_v2() {
                ("memory.max", "memory.swap.max", 0)
            } else {
                ("memory.limit_in_bytes", "memory.memsw.limit_in_bytes", bytes)
            };
            fs::write(dir.join(memory), bytes.to_string())?;
            if dir.join(swap).exists() {
                fs::write(dir.join(swap), swap_bytes.to_string())?;
            }
        }
        if let Some(pids) = self.pids {
            fs::write(enclose("pids", parent, init_pid)?.join("pids.max"), pids.to_string())?;
        }
        Ok(())
    }
}

/// Moves this process into the cgroups of the host whose init is `init_pid`, if that host has
/// limits.
pub(crate) fn share_limits(init_pid: i32) -> io::Result<()> {
    let table = fs::read_to_string(format!("/proc/{init_pid}/cgroup"))?;
    let own = table.lines().filter(|line| line.ends_with(OWN_GROUP));
    for (controller, path) in own.filter_map(|line| line.split_once(':')?.1.split_once(":/")) {
        fs::write(Path::new(ROOT).join(controller).join(path).join("cgroup.procs"), "0")?;
    }
    Ok(())
}

/// Moves a process below `parent`, and returns the directory that has the controller's limits.
fn enclose(controller: &str, parent: &str, pid: i32) -> io::Result<PathBuf> {
    let mut dir = Path::new(ROOT).join(if is_v2() { "" } else { controller });
    for part in Path::new(parent.trim_start_matches('/')) {
        if is_v2() {
            fs::write(dir.join("cgroup.subtree_control"), format!("+{controller}"))?;
        }
        dir.push(part);
        fs::create_dir_all(&dir)?;
    }
    fs::create_dir_all(dir.join(OWN_GROUP))?;
    fs::write(dir.join(OWN_GROUP).join("cgroup.procs"), pid.to_string())?;
    Ok(dir)
}

fn is_v2() -> bool {
    Path::new(ROOT).join("cgroup.controllers").exists()
}
