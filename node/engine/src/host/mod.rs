//! Information about the host machine.

pub(crate) mod mounts;
pub(crate) mod processes;
pub(crate) mod quota;
pub(crate) mod tree_size;

use crate::error::{EngineError, Result};
use crate::info::InterfaceStats;
use std::fs;

/// Host properties that do not change while the engine runs.
#[derive(Debug, Clone)]
pub(crate) struct HostFacts {
    pub(crate) kernel_version: String,
    pub(crate) operating_system: String,
    pub(crate) os_version: String,
    pub(crate) architecture: String,
    pub(crate) hostname: String,
    pub(crate) cpus: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) cgroup_version: u8,
}

/// Reads the properties of this host.
pub(crate) fn facts(memory_bytes: u64) -> Result<HostFacts> {
    let names = nix::sys::utsname::uname()
        .map_err(|errno| EngineError::disk("read", "/proc/sys/kernel")(errno.into()))?;
    let text = |part: &std::ffi::OsStr| part.to_string_lossy().into_owned();
    let release = read("/etc/os-release");
    let field = |key: &str| {
        release
            .lines()
            .find_map(|line| line.strip_prefix(key)?.strip_prefix('='))
            .map(|value| value.trim_matches('"').to_owned())
            .unwrap_or_default()
    };
    Ok(HostFacts {
        kernel_version: text(names.release()),
        operating_system: field("PRETTY_NAME"),
        os_version: field("VERSION_ID"),
        architecture: text(names.machine()),
        hostname: text(names.nodename()),
        cpus: std::thread::available_parallelism().map_or(1, std::num::NonZero::get),
        memory_bytes,
        cgroup_version: if crate::limits::has_cgroup_v2() { 2 } else { 1 },
    })
}

fn read(path: &str) -> String {
    // A property that the host does not report is left empty.
    fs::read_to_string(path).unwrap_or_default()
}

/// Returns whether IPv4 forwarding is enabled on the host.
pub(crate) fn forwards_ipv4() -> bool {
    read("/proc/sys/net/ipv4/ip_forward").trim() == "1"
}

/// Returns the total CPU time of all CPUs since boot in nanoseconds, and the number of CPUs.
pub(crate) fn cpu_time() -> (u64, u32) {
    const NANOS_PER_TICK: u64 = 10_000_000;
    let stat = read("/proc/stat");
    // The columns are user, nice, system, idle, iowait, irq, softirq and steal. The user column
    // already includes guest time.
    let ticks: u64 = stat
        .lines()
        .next()
        .into_iter()
        .flat_map(|line| line.split_whitespace().skip(1).take(8))
        .filter_map(|word| word.parse::<u64>().ok())
        .sum();
    let cpus = stat.lines().skip(1).filter(|line| line.starts_with("cpu")).count();
    (ticks.saturating_mul(NANOS_PER_TICK), u32::try_from(cpus).unwrap_or(u32::MAX))
}

/// Counters of the interfaces that a process sees, without the loopback.
pub fn interfaces(pid: u32) -> Vec<(String, InterfaceStats)> {
    read(&format!("/proc/{pid}/net/dev"))
        .lines()
        .filter_map(|line| {
            let (name, rest) = line.split_once(':')?;
            let numbers: Vec<u64> =
                rest.split_whitespace().filter_map(|word| word.parse().ok()).collect();
            let at = |place: usize| numbers.get(place).copied().unwrap_or(0);
            (numbers.len() >= 12 && name.trim() != "lo").then(|| {
                let stats = InterfaceStats {
                    rx_bytes: at(0),
                    rx_packets: at(1),
                    rx_errors: at(2),
                    rx_dropped: at(3),
                    tx_bytes: at(8),
                    tx_packets: at(9),
                    tx_errors: at(10),
                    tx_dropped: at(11),
                };
                (name.trim().to_owned(), stats)
            })
        })
        .collect()
}
