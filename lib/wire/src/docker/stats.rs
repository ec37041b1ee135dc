//! The resource usage of a container. CPU times are nanoseconds, and sizes are bytes.

use crate::define::objects_named;
use std::collections::BTreeMap;

objects_named! {
    "snake_case";

    /// One sample of `GET /containers/{id}/stats`, with the CPU times of the previous sample to
    /// compute a rate from.
    pub struct Stats {
        id: String,
        name: String,
        os_type: String,
        read: String,
        preread: String,
        num_procs: u32,
        pids_stats: PidsStats,
        cpu_stats: CpuStats,
        precpu_stats: CpuStats,
        memory_stats: MemoryStats,
        blkio_stats: BlkioStats,
        /// Only Windows fills it.
        storage_stats: BTreeMap<String, u64>,
    } omitempty {
        /// The counters of each network interface, by its name.
        networks: BTreeMap<String, NetworkStats>,
    }

    /// The number of processes and threads.
    pub struct PidsStats {} omitempty { current: u64, limit: u64 }

    /// The CPU time of the container, and of the whole machine.
    pub struct CpuStats { cpu_usage: CpuUsage, throttling_data: ThrottlingData } omitempty {
        system_cpu_usage: u64,
        online_cpus: u32,
    }

    /// The CPU time of the container since its start.
    pub struct CpuUsage { total_usage: u64, usage_in_kernelmode: u64, usage_in_usermode: u64 } omitempty {
        /// Only with cgroup v1.
        percpu_usage: Vec<u64>,
    }

    /// How often and for how long the container was throttled by its CPU quota.
    pub struct ThrottlingData { periods: u64, throttled_periods: u64, throttled_time: u64 }

    /// The memory of the container, including the page cache.
    pub struct MemoryStats {} omitempty {
        usage: u64,
        max_usage: u64,
        /// The lines of the cgroup's `memory.stat`.
        stats: Option<BTreeMap<String, u64>>,
        failcnt: u64,
        limit: u64,
    }

    /// Bytes and operations on block devices. The other lists came from an I/O scheduler that Linux
    /// 5.0 removed.
    pub struct BlkioStats {
        io_service_bytes_recursive: Option<Vec<BlkioEntry>>,
        io_serviced_recursive: Option<Vec<BlkioEntry>>,
        io_queue_recursive: Option<Vec<BlkioEntry>>,
        io_service_time_recursive: Option<Vec<BlkioEntry>>,
        io_wait_time_recursive: Option<Vec<BlkioEntry>>,
        io_merged_recursive: Option<Vec<BlkioEntry>>,
        io_time_recursive: Option<Vec<BlkioEntry>>,
        sectors_recursive: Option<Vec<BlkioEntry>>,
    }

    /// One counter of one block device.
    pub struct BlkioEntry {
        major: u64,
        minor: u64,
        /// `read` or `write`; capitalised with cgroup v1.
        op: String,
        value: u64,
    }

    /// The counters of one network interface.
    pub struct NetworkStats {
        rx_bytes: u64,
        rx_packets: u64,
        rx_errors: u64,
        rx_dropped: u64,
        tx_bytes: u64,
        tx_packets: u64,
        tx_errors: u64,
        tx_dropped: u64,
    }
}
