//! Which limits this machine's control groups can enforce.

use crate::error::{EngineError, Result};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

const ROOT: &str = "/sys/fs/cgroup";

/// A kind of limit that a kernel may lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    Memory,
    Swap,
    Swappiness,
    OomKillDisable,
    CpuShares,
    CpuQuota,
    RealTime,
    Cpuset,
    Pids,
    BlockWeight,
    BlockDeviceWeight,
    BlockThrottle,
}

/// Whether the controllers are in the unified hierarchy.
pub fn has_cgroup_v2() -> bool {
    static UNIFIED: LazyLock<bool> =
        LazyLock::new(|| Path::new(ROOT).join("cgroup.controllers").exists());
    *UNIFIED
}

impl Limit {
    /// Returns whether this machine can enforce this kind of limit.
    pub fn is_supported(self) -> bool {
        let (controller, first, second): (_, &[&str], &[&str]) = match self {
            Self::Memory => ("memory", &["limit_in_bytes"], &["max"]),
            Self::Swap => ("memory", &["memsw.limit_in_bytes"], &["swap.max"]),
            Self::Swappiness => ("memory", &["swappiness"], &[]),
            Self::OomKillDisable => ("memory", &["oom_control"], &[]),
            Self::CpuShares => ("cpu", &["shares"], &["weight"]),
            Self::CpuQuota => ("cpu", &["cfs_quota_us"], &["max"]),
            Self::RealTime => ("cpu", &["rt_runtime_us"], &[]),
            Self::Cpuset => ("cpuset", &["cpus"], &["cpus"]),
            Self::Pids if !has_cgroup_v2() => return Path::new(ROOT).join("pids/tasks").exists(),
            Self::Pids => ("pids", &[], &["max"]),
            // The root group of cgroup v1 has the BFQ scheduler's counters but not its weight
            // files, so a counter also shows support.
            Self::BlockWeight => {
                ("blkio", &["weight", "bfq.io_serviced"], &["weight", "bfq.weight"])
            }
            Self::BlockDeviceWeight => {
                ("blkio", &["weight_device", "bfq.io_serviced"], &["bfq.weight"])
            }
            Self::BlockThrottle => ("blkio", &["throttle.read_bps_device"], &["max"]),
        };
        if has_cgroup_v2() {
            return unified_has(controller.trim_start_matches("blk"), second);
        }
        has_file(&Path::new(ROOT).join(controller), controller, first)
    }
}

fn has_file(group: &Path, controller: &str, files: &[&str]) -> bool {
    files.iter().any(|file| group.join(format!("{controller}.{file}")).exists())
}

/// Returns whether cgroup v2 has `controller` with one of these files. The root cgroup has no files
/// for limits, so a child cgroup is checked. If that is inconclusive, this returns true, and the
/// container's start shows whether the limit works.
fn unified_has(controller: &str, files: &[&str]) -> bool {
    let controls = |group: &Path| {
        let list = fs::read_to_string(group.join("cgroup.controllers")).unwrap_or_default();
        list.split_whitespace().any(|name| name == controller)
    };
    let mut entries = fs::read_dir(ROOT).into_iter().flatten().flatten();
    let child = entries.find(|entry| controls(&entry.path())).map(|entry| entry.path());
    let lacks = child.is_some_and(|child| !has_file(&child, controller, files) && controls(&child));
    !files.is_empty() && controls(Path::new(ROOT)) && !lacks
}

/// The CPUs (`cpus`) or memory nodes (`mems`) that containers can have.
pub(super) fn available(kind: &str) -> String {
    let file = if has_cgroup_v2() {
        format!("cpuset.{kind}.effective")
    } else {
        format!("cpuset/cpuset.{kind}")
    };
    fs::read_to_string(Path::new(ROOT).join(file)).unwrap_or_default().trim().to_owned()
}

/// Gives each cgroup down to `parent` a real-time CPU budget to pass on to its children. A new
/// cgroup has none.
pub(crate) fn grant_real_time(parent: &Path, period_us: i64, runtime_us: i64) -> Result<()> {
    let mut group = PathBuf::from(ROOT).join("cpu");
    for part in parent.iter().filter(|part| *part != "/") {
        group.push(part);
        crate::disk::create_dir_all(&group, 0o755)?;
        for (file, value) in [("cpu.rt_period_us", period_us), ("cpu.rt_runtime_us", runtime_us)] {
            let path = group.join(file);
            if value != 0 {
                fs::write(&path, value.to_string()).map_err(EngineError::disk("write", &path))?;
            }
        }
    }
    Ok(())
}
