//! Converts resource limits to and from their API form. They are top-level fields in `HostConfig`
//! and in the body of an update.

use crate::body::BodyPath;
use crate::error::ApiResult;
use shoal_engine::{BlockRule, ResourceLimits};
use shoal_wire::docker::host::{HostConfig, ThrottleDevice, WeightDevice};
use std::collections::BTreeMap;
use std::mem;

/// Takes the limits out of `host`, so that an update can tell which other fields were set.
pub(crate) fn take(host: &mut HostConfig, at: &BodyPath) -> ApiResult<ResourceLimits> {
    for (name, value) in [
        ("KernelMemory", &mut host.kernel_memory),
        ("KernelMemoryTCP", &mut host.kernel_memory_tcp),
        ("CpuCount", &mut host.cpu_count),
        ("CpuPercent", &mut host.cpu_percent),
    ] {
        if mem::take(value) > 0 {
            at.warn(format!("Linux does not support {name}. Limitation discarded."));
        }
    }
    at.refuse("IOMaximumIOps", host.io_maximum_iops != 0, "it only applies to Windows")?;
    at.refuse("IOMaximumBandwidth", host.io_maximum_bandwidth != 0, "it only applies to Windows")?;
    Ok(ResourceLimits {
        memory_bytes: mem::take(&mut host.memory),
        memory_swap_bytes: mem::take(&mut host.memory_swap),
        memory_reservation_bytes: mem::take(&mut host.memory_reservation),
        memory_swappiness: host.memory_swappiness.take().filter(|value| *value != -1),
        nano_cpus: mem::take(&mut host.nano_cpus),
        cpu_shares: mem::take(&mut host.cpu_shares),
        cpu_quota: mem::take(&mut host.cpu_quota),
        cpu_period: mem::take(&mut host.cpu_period),
        cpu_rt_period_us: mem::take(&mut host.cpu_realtime_period),
        cpu_rt_runtime_us: mem::take(&mut host.cpu_realtime_runtime),
        cpuset_cpus: mem::take(&mut host.cpuset_cpus),
        cpuset_mems: mem::take(&mut host.cpuset_mems),
        // In an update, zero removes the limit.
        pids_limit: host.pids_limit.take().map_or(0, |limit| if limit > 0 { limit } else { -1 }),
        blkio_weight: mem::take(&mut host.blkio_weight),
        block_devices: take_block_devices(host, at),
    })
}

fn take_block_devices(
    host: &mut HostConfig,
    at: &BodyPath,
) -> BTreeMap<BlockRule, Vec<(String, u64)>> {
    let weights =
        |all: Vec<WeightDevice>| Vec::from_iter(all.into_iter().map(|it| (it.path, it.weight)));
    let rates =
        |all: Vec<ThrottleDevice>| Vec::from_iter(all.into_iter().map(|it| (it.path, it.rate)));
    let rules = [
        (BlockRule::Weight, host.blkio_weight_device.take().map(weights)),
        (BlockRule::ReadBytes, host.blkio_device_read_bps.take().map(rates)),
        (BlockRule::WriteBytes, host.blkio_device_write_bps.take().map(rates)),
        (BlockRule::ReadOperations, host.blkio_device_read_iops.take().map(rates)),
        (BlockRule::WriteOperations, host.blkio_device_write_iops.take().map(rates)),
    ];
    let given = rules.into_iter().filter_map(|(rule, devices)| Some((rule, devices?)));
    // In an update, an empty list clears the rule. From clients before API 1.55, an empty list has
    // no meaning and is ignored.
    given.filter(|(_, devices)| !devices.is_empty() || at.version().since(55)).collect()
}

/// A `HostConfig` that has only the limits.
pub(super) fn write(limits: &ResourceLimits) -> HostConfig {
    let devices = |rule: BlockRule| limits.block_devices.get(&rule).into_iter().flatten().cloned();
    let rates =
        |rule| Some(devices(rule).map(|(path, rate)| ThrottleDevice { path, rate }).collect());
    let weights = devices(BlockRule::Weight).map(|(path, weight)| WeightDevice { path, weight });
    HostConfig {
        memory: limits.memory_bytes,
        memory_swap: limits.swap_bytes(),
        memory_reservation: limits.memory_reservation_bytes,
        memory_swappiness: limits.memory_swappiness,
        nano_cpus: limits.nano_cpus,
        cpu_shares: limits.cpu_shares,
        cpu_quota: limits.cpu_quota,
        cpu_period: limits.cpu_period,
        cpu_realtime_period: limits.cpu_rt_period_us,
        cpu_realtime_runtime: limits.cpu_rt_runtime_us,
        cpuset_cpus: limits.cpuset_cpus.clone(),
        cpuset_mems: limits.cpuset_mems.clone(),
        pids_limit: (limits.pids_limit != 0).then_some(limits.pids_limit.max(0)),
        blkio_weight: limits.blkio_weight,
        blkio_weight_device: Some(weights.collect()),
        blkio_device_read_bps: rates(BlockRule::ReadBytes),
        blkio_device_write_bps: rates(BlockRule::WriteBytes),
        blkio_device_read_iops: rates(BlockRule::ReadOperations),
        blkio_device_write_iops: rates(BlockRule::WriteOperations),
        ..HostConfig::default()
    }
}
