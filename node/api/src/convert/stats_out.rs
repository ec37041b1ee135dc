//! Writes a container's statistics.

use crate::time::rfc3339_or_never;
use shoal_engine::info::{ContainerStats, InterfaceStats};
use shoal_model::ContainerId;
use shoal_wire::docker::stats as wire;

/// Writes one sample together with the previous sample, from which the client computes rates. A
/// container that is not running has no samples.
pub(crate) fn stats(
    (id, name): (ContainerId, &str),
    sample: Option<&ContainerStats>,
    before: Option<&ContainerStats>,
) -> wire::Stats {
    let zero = ContainerStats::default();
    let now = sample.unwrap_or(&zero);
    let networks = now.networks.iter().map(|(name, counters)| (name.clone(), interface(counters)));
    wire::Stats {
        id: id.to_string(),
        name: format!("/{name}"),
        os_type: "linux".into(),
        read: rfc3339_or_never(sample.map(|sample| sample.read)),
        preread: rfc3339_or_never(before.map(|container_stats| container_stats.read)),
        pids_stats: wire::PidsStats { current: now.pids, limit: now.pids_limit },
        cpu_stats: cpu(now),
        precpu_stats: cpu(before.unwrap_or(&zero)),
        memory_stats: wire::MemoryStats {
            usage: now.memory_usage_bytes,
            max_usage: now.memory_peak_bytes,
            failcnt: now.memory_failures,
            limit: now.memory_limit_bytes,
            stats: sample.map(|sample| sample.memory_counters.clone()),
        },
        blkio_stats: block_devices(sample),
        networks: networks.collect(),
        ..wire::Stats::default()
    }
}

fn cpu(sample: &ContainerStats) -> wire::CpuStats {
    wire::CpuStats {
        cpu_usage: wire::CpuUsage {
            total_usage: sample.cpu_total_ns,
            percpu_usage: sample.per_cpu_ns.clone(),
            usage_in_kernelmode: sample.cpu_system_ns,
            usage_in_usermode: sample.cpu_user_ns,
        },
        system_cpu_usage: sample.host_cpu_total_ns,
        online_cpus: sample.online_cpus,
        throttling_data: wire::ThrottlingData {
            periods: sample.periods,
            throttled_periods: sample.throttled_periods,
            throttled_time: sample.throttled_ns,
        },
    }
}

fn block_devices(sample: Option<&ContainerStats>) -> wire::BlkioStats {
    // Only cgroup v1 reports per-CPU times, which identifies it here. It also capitalizes the names
    // of the operations.
    let is_v1 = sample.is_some_and(|sample| !sample.per_cpu_ns.is_empty());
    let (read, write) = if is_v1 { ("Read", "Write") } else { ("read", "write") };
    let mut bytes = Vec::new();
    let mut operations = Vec::new();
    for device in sample.iter().flat_map(|container_stats| &container_stats.block_devices) {
        let row = |op: &str, value: u64| wire::BlkioEntry {
            major: device.major,
            minor: device.minor,
            op: op.into(),
            value,
        };
        bytes.extend([row(read, device.read_bytes), row(write, device.write_bytes)]);
        operations.extend([row(read, device.read_ops), row(write, device.write_ops)]);
    }
    let unused = || is_v1.then(Vec::new);
    wire::BlkioStats {
        io_service_bytes_recursive: sample.map(|_| bytes),
        io_serviced_recursive: sample.map(|_| operations),
        io_queue_recursive: unused(),
        io_service_time_recursive: unused(),
        io_wait_time_recursive: unused(),
        io_merged_recursive: unused(),
        io_time_recursive: unused(),
        sectors_recursive: unused(),
    }
}

fn interface(counters: &InterfaceStats) -> wire::NetworkStats {
    wire::NetworkStats {
        rx_bytes: counters.rx_bytes,
        rx_packets: counters.rx_packets,
        rx_errors: counters.rx_errors,
        rx_dropped: counters.rx_dropped,
        tx_bytes: counters.tx_bytes,
        tx_packets: counters.tx_packets,
        tx_errors: counters.tx_errors,
        tx_dropped: counters.tx_dropped,
    }
}
