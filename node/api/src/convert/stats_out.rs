//! Writes a container's statistics.

use crate::time::rfc3339_or_never;
use serde_json::{Map, Value, json};
use shoal_engine::info::{ContainerStats, InterfaceStats};
use shoal_model::ContainerId;

/// Writes one sample with the one before it, which the client takes rates from. A container that does not run has none.
pub(crate) fn stats(
    (id, name): (ContainerId, &str),
    sample: Option<&ContainerStats>,
    before: Option<&ContainerStats>,
) -> Value {
    let zero = ContainerStats::default();
    let now = sample.unwrap_or(&zero);
    let networks = now.networks.iter().map(|(name, counters)| (name.clone(), interface(counters)));
    let mut out = json!({
        "id": id.to_string(),
        "name": format!("/{name}"),
        "os_type": "linux",
        "read": rfc3339_or_never(sample.map(|it| it.read)),
        "preread": rfc3339_or_never(before.map(|it| it.read)),
        "num_procs": 0,
        "pids_stats": without_zeros(json!({ "current": now.pids, "limit": now.pids_limit })),
        "cpu_stats": cpu(now),
        "precpu_stats": cpu(before.unwrap_or(&zero)),
        "memory_stats": without_zeros(json!({
            "usage": now.memory_usage_bytes,
            "max_usage": now.memory_peak_bytes,
            "failcnt": now.memory_failures,
            "limit": now.memory_limit_bytes,
            "stats": sample.map(|it| &it.memory_counters),
        })),
        "blkio_stats": block_devices(sample),
        "storage_stats": {},
    });
    if !now.networks.is_empty() {
        out["networks"] = networks.collect::<Map<_, _>>().into();
    }
    out
}

fn without_zeros(mut object: Value) -> Value {
    if let Value::Object(fields) = &mut object {
        fields.retain(|_, value| !value.is_null() && *value != 0);
    }
    object
}

fn cpu(sample: &ContainerStats) -> Value {
    let mut out = without_zeros(json!({
        "cpu_usage": {
            "total_usage": sample.cpu_total_ns,
            "usage_in_kernelmode": sample.cpu_system_ns,
            "usage_in_usermode": sample.cpu_user_ns,
        },
        "system_cpu_usage": sample.host_cpu_total_ns,
        "online_cpus": sample.online_cpus,
        "throttling_data": {
            "periods": sample.periods,
            "throttled_periods": sample.throttled_periods,
            "throttled_time": sample.throttled_ns,
        },
    }));
    if !sample.per_cpu_ns.is_empty() {
        out["cpu_usage"]["percpu_usage"] = json!(sample.per_cpu_ns);
    }
    out
}

fn block_devices(sample: Option<&ContainerStats>) -> Value {
    // Only cgroup v1 counts time by CPU. It also spells the operations with a capital.
    let is_v1 = sample.is_some_and(|it| !it.per_cpu_ns.is_empty());
    let (read, write) = if is_v1 { ("Read", "Write") } else { ("read", "write") };
    let (mut bytes, mut operations) = (Vec::new(), Vec::new());
    for device in sample.iter().flat_map(|it| &it.block_devices) {
        let row = |op: &str, value: u64| json!({ "major": device.major, "minor": device.minor, "op": op, "value": value });
        bytes.extend([row(read, device.read_bytes), row(write, device.write_bytes)]);
        operations.extend([row(read, device.read_ops), row(write, device.write_ops)]);
    }
    // These came from an I/O scheduler that Linux 5.0 removed.
    let gone = is_v1.then(|| json!([]));
    json!({
        "io_service_bytes_recursive": sample.map(|_| bytes),
        "io_serviced_recursive": sample.map(|_| operations),
        "io_queue_recursive": gone,
        "io_service_time_recursive": gone,
        "io_wait_time_recursive": gone,
        "io_merged_recursive": gone,
        "io_time_recursive": gone,
        "sectors_recursive": gone,
    })
}

fn interface(counters: &InterfaceStats) -> Value {
    json!({
        "rx_bytes": counters.rx_bytes,
        "rx_packets": counters.rx_packets,
        "rx_errors": counters.rx_errors,
        "rx_dropped": counters.rx_dropped,
        "tx_bytes": counters.tx_bytes,
        "tx_packets": counters.tx_packets,
        "tx_errors": counters.tx_errors,
        "tx_dropped": counters.tx_dropped,
    })
}
