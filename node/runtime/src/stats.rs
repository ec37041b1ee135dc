//! Counters of a container, as its cgroups show them.

use serde::{Deserialize, Serialize};

/// A reading of all counters.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Stats {
    pub cpu: CpuStats,
    pub memory: MemoryStats,
    /// Processes and threads.
    pub pids: PidsStats,
    /// Block devices, one entry each.
    pub block_io: Vec<BlockIoStats>,
}

/// CPU time.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct CpuStats {
    /// The total CPU time in nanoseconds.
    pub usage_ns: u64,
    /// The CPU time in user mode, in nanoseconds.
    pub user_ns: u64,
    /// The CPU time in kernel mode, in nanoseconds.
    pub system_ns: u64,
    /// The number of CPU quota periods that have elapsed.
    pub periods: u64,
    /// Quota periods in which the quota was used up.
    pub throttled_periods: u64,
    /// The time spent throttled, waiting for the next quota period, in nanoseconds.
    pub throttled_ns: u64,
}

/// Memory.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MemoryStats {
    /// Bytes charged now, page cache included.
    pub usage_bytes: u64,
    /// Peak usage; zero if the kernel does not report it.
    pub max_usage_bytes: u64,
    /// The limit; `None` for no limit.
    pub limit_bytes: Option<u64>,
    /// Page cache that can be dropped first (docker subtracts it from the usage it shows).
    pub inactive_file_bytes: u64,
    pub anon_bytes: u64,
    pub file_bytes: u64,
    /// The number of processes killed by the out-of-memory killer.
    pub oom_kills: u64,
}

/// Processes and threads.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct PidsStats {
    pub current: u64,
    /// The most processes and threads allowed, or `None` for no limit.
    pub limit: Option<u64>,
}

/// One block device.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct BlockIoStats {
    pub major: u64,
    pub minor: u64,
    pub read_bytes: u64,
    pub write_bytes: u64,
    pub read_ops: u64,
    pub write_ops: u64,
}
