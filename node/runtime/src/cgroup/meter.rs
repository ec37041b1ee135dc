//! Reads the few counters that the usage history needs, without involving the container's shim.

use super::files::{CGROUP_ROOT, read_number, read_text, value_of};
use super::{v1, v2};
use std::path::{Path, PathBuf};

/// The counters of one run of a container, or of a machine. Those of an absent controller are zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counters {
    pub cpu_ns: u64,
    /// Memory usage, excluding the inactive file cache.
    pub memory_bytes: u64,
    /// The memory that the programs need: usage excluding all file cache and the kernel's dentry
    /// and inode caches.
    pub needed_memory_bytes: u64,
    /// The memory limit, or zero if there is none.
    pub memory_limit_bytes: u64,
    /// The network bytes received and sent, in that order.
    pub net_bytes: [u64; 2],
    /// The block device bytes read and written, in that order.
    pub block_bytes: [u64; 2],
}

/// Reads the counters of the control groups that [`crate::Bundle::read_cgroups`] returns. Control
/// groups have no network counters. Returns `None` if the groups are gone. This call blocks.
pub fn read_counters(dirs: &[PathBuf]) -> Option<Counters> {
    let first = dirs.first()?;
    let dir = |name: &str| {
        let mount = Path::new(CGROUP_ROOT).join(name);
        dirs.iter().find(|dir| dir.starts_with(&mount))
    };
    let (cpu_ns, memory, [used, limit, inactive], devices) = if dirs.len() == 1 {
        let cpu_us = value_of(&read_text(&first.join("cpu.stat")), "usage_usec");
        let devices = read_text(&first.join("io.stat")).lines().filter_map(v2::block_io).collect();
        let names = ["memory.current", "memory.max", "inactive_file"];
        (cpu_us.saturating_mul(1_000), first, names, devices)
    } else {
        // If `cpu` and `cpuacct` share a hierarchy, only `cpu` is listed.
        let cpu = dir("cpuacct").or_else(|| dir("cpu")).unwrap_or(first);
        let block = dir("blkio").unwrap_or(first).join("blkio.throttle.io_service_bytes_recursive");
        let names = ["memory.usage_in_bytes", "memory.limit_in_bytes", "total_inactive_file"];
        let (memory, devices) =
            (dir("memory").unwrap_or(first), v1::block_io(&read_text(&block), ""));
        (read_number(&cpu.join("cpuacct.usage")), memory, names, devices)
    };
    let stat = read_text(&memory.join("memory.stat"));
    let used = read_number(&memory.join(used));
    let needed_memory_bytes = needed_bytes(&stat, (dirs.len() == 1).then_some(used));
    let limit = read_number(&memory.join(limit));
    let counters = Counters {
        cpu_ns,
        memory_bytes: used.saturating_sub(value_of(&stat, inactive)),
        needed_memory_bytes,
        memory_limit_bytes: if limit < v1::MEMORY_UNLIMITED_MIN { limit } else { 0 },
        net_bytes: [0, 0],
        block_bytes: devices.iter().fold([0, 0], |[read, written], device| {
            [read + device.read_bytes, written + device.write_bytes]
        }),
    };
    // Every process has used some CPU time, so zero means that the file was gone.
    (cpu_ns > 0).then_some(counters)
}

/// [`Counters::needed_memory_bytes`], from a group's `memory.stat` and its `memory.current`.
pub(super) fn needed_bytes(stat: &str, used_on_v2: Option<u64>) -> u64 {
    let sum_of = |names: &[&str]| names.iter().map(|name| value_of(stat, name)).sum::<u64>();
    // `active_file` is subtracted too, because a file that was read twice is "active" cache. Shared
    // memory and tmpfs still count: they can't be dropped, and are in neither file counter.
    match used_on_v2 {
        Some(used) => {
            used.saturating_sub(sum_of(&["active_file", "inactive_file", "slab_reclaimable"]))
        }
        None => sum_of(&["total_rss", "total_shmem"]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_of_v2_is_read_until_it_is_gone() {
        let dir = tempfile::tempdir().unwrap();
        let dirs = [dir.path().to_owned()];
        assert_eq!(read_counters(&dirs), None);
        for (name, text) in [
            ("cpu.stat", "usage_usec 7\nuser_usec 5\n"),
            ("io.stat", "8:0 rbytes=1 wbytes=2 rios=9\n8:1 rbytes=10 wbytes=20\n"),
            ("memory.current", "100\n"),
            ("memory.max", "max\n"),
            ("memory.stat", "active_file 20\ninactive_file 30\nshmem 9\nslab_reclaimable 5\n"),
        ] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }
        let expected = Counters {
            cpu_ns: 7_000,
            memory_bytes: 70,
            needed_memory_bytes: 45,
            block_bytes: [11, 22],
            ..Counters::default()
        };
        assert_eq!(read_counters(&dirs), Some(expected));
    }
}
