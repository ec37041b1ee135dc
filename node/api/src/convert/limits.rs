//! Resource limits, which stand flat in `HostConfig` and in the body of an update, in both directions.

use crate::error::ApiResult;
use crate::fields::Fields;
use serde_json::{Value, json};
use shoal_engine::{BlockRule, ResourceLimits};
use std::collections::BTreeMap;

/// Each rule's field, and the field of its value.
const BLOCK_RULES: [(BlockRule, &str, &str); 5] = [
    (BlockRule::Weight, "BlkioWeightDevice", "Weight"),
    (BlockRule::ReadBytes, "BlkioDeviceReadBps", "Rate"),
    (BlockRule::WriteBytes, "BlkioDeviceWriteBps", "Rate"),
    (BlockRule::ReadOperations, "BlkioDeviceReadIOps", "Rate"),
    (BlockRule::WriteOperations, "BlkioDeviceWriteIOps", "Rate"),
];

pub(crate) fn read(fields: &mut Fields) -> ApiResult<ResourceLimits> {
    for name in ["KernelMemory", "KernelMemoryTCP", "CpuCount", "CpuPercent"] {
        if fields.int::<i64>(name)? > 0 {
            fields.warn(format!("Linux does not support {name}. Limitation discarded."));
        }
    }
    fields.refuse(&[
        ("IOMaximumIOps", "it only applies to Windows"),
        ("IOMaximumBandwidth", "it only applies to Windows"),
    ])?;
    Ok(ResourceLimits {
        memory_bytes: fields.int("Memory")?,
        memory_swap_bytes: fields.int("MemorySwap")?,
        memory_reservation_bytes: fields.int("MemoryReservation")?,
        memory_swappiness: fields.opt_int("MemorySwappiness")?.filter(|value| *value != -1),
        nano_cpus: fields.int("NanoCpus")?,
        cpu_shares: fields.int("CpuShares")?,
        cpu_quota: fields.int("CpuQuota")?,
        cpu_period: fields.int("CpuPeriod")?,
        cpu_rt_period_us: fields.int("CpuRealtimePeriod")?,
        cpu_rt_runtime_us: fields.int("CpuRealtimeRuntime")?,
        cpuset_cpus: fields.string("CpusetCpus")?,
        cpuset_mems: fields.string("CpusetMems")?,
        // In an update, zero lifts the limit.
        pids_limit: fields
            .opt_int("PidsLimit")?
            .map_or(0, |limit| if limit > 0 { limit } else { -1 }),
        blkio_weight: fields.int("BlkioWeight")?,
        block_devices: block_devices(fields)?,
    })
}

fn block_devices(fields: &mut Fields) -> ApiResult<BTreeMap<BlockRule, Vec<(String, u64)>>> {
    let mut rules = BTreeMap::new();
    for (rule, name, value) in BLOCK_RULES {
        // An empty list clears the rule in an update. Older clients mean nothing by it.
        if fields.version().since(55) && fields.has(name) {
            rules.insert(rule, Vec::new());
        }
        for mut device in fields.objects(name)? {
            rules.entry(rule).or_default().push((device.string("Path")?, device.int(value)?));
            device.done()?;
        }
    }
    Ok(rules)
}

pub(super) fn write(limits: &ResourceLimits) -> Value {
    let mut out = json!({
        "Memory": limits.memory_bytes,
        "MemorySwap": limits.swap_bytes(),
        "MemoryReservation": limits.memory_reservation_bytes,
        "MemorySwappiness": limits.memory_swappiness,
        "NanoCpus": limits.nano_cpus,
        "CpuShares": limits.cpu_shares,
        "CpuQuota": limits.cpu_quota,
        "CpuPeriod": limits.cpu_period,
        "CpuRealtimePeriod": limits.cpu_rt_period_us,
        "CpuRealtimeRuntime": limits.cpu_rt_runtime_us,
        "CpusetCpus": limits.cpuset_cpus,
        "CpusetMems": limits.cpuset_mems,
        "PidsLimit": (limits.pids_limit != 0).then_some(limits.pids_limit.max(0)),
        "BlkioWeight": limits.blkio_weight,
        "CpuCount": 0,
        "CpuPercent": 0,
        "IOMaximumIOps": 0,
        "IOMaximumBandwidth": 0,
    });
    for (rule, name, field) in BLOCK_RULES {
        let devices = limits.block_devices.get(&rule).into_iter().flatten();
        out[name] = devices.map(|(path, value)| json!({ "Path": path, field: value })).collect();
    }
    out
}
