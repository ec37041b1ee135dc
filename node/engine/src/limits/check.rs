//! Validates resource limits against Docker's allowed ranges, with Docker's error messages.

use super::kernel::{self, Limit};
use crate::config::{BlockRule, HostConfig, ResourceLimits};
use crate::error::{EngineError, Result};
use std::ops::RangeInclusive;

/// Docker's smallest memory limit: 6 MiB.
const MEMORY_BYTES_MIN: i64 = 6 << 20;

/// Rejects invalid limits, and drops those that the kernel does not support. Returns the warnings.
pub(crate) fn admit(host: &mut HostConfig) -> Result<Vec<String>> {
    check_memory(&host.resources)?;
    check_cpu(&host.resources)?;
    check_weights(&host.resources)?;
    let mut warnings = discard_unsupported(host);
    let limits = &host.resources;
    check_cpuset(&limits.cpuset_cpus, "cpus", "CPUs")?;
    check_cpuset(&limits.cpuset_mems, "mems", "memory nodes")?;
    if host.oom_kill_disable && limits.memory_bytes == 0 {
        warnings.push(
            "OOM killer is disabled for the container, but no memory limit is set, this can result in the system \
             running out of resources."
                .to_owned(),
        );
    }
    Ok(warnings)
}

fn first_broken(rules: &[(bool, &str)]) -> Result<()> {
    rules.iter().find(|rule| rule.0).map_or(Ok(()), |rule| Err(EngineError::bad_setting(rule.1)))
}

fn check_memory(limits: &ResourceLimits) -> Result<()> {
    let memory = limits.memory_bytes;
    let swap = limits.memory_swap_bytes;
    if let Some(value) = limits.memory_swappiness.filter(|value| !(0..=100).contains(value)) {
        let message = format!("Invalid value: {value}, valid memory swappiness range is 0-100");
        return Err(EngineError::bad_setting(message));
    }
    first_broken(&[
        (memory != 0 && memory < MEMORY_BYTES_MIN, "Minimum memory limit allowed is 6MB"),
        (swap > 0 && swap < memory, "Minimum memoryswap limit should be larger than memory limit"),
        (
            swap > 0 && memory == 0,
            "You should always set the Memory limit when using Memoryswap limit",
        ),
        (
            memory > 0 && limits.memory_reservation_bytes > memory,
            "Minimum memory limit can not be less than memory reservation limit",
        ),
    ])
}

fn check_cpu(limits: &ResourceLimits) -> Result<()> {
    let ResourceLimits { nano_cpus, cpu_period, cpu_quota, cpu_shares, .. } = *limits;
    if cpu_shares < 0 {
        let message =
            format!("invalid CPU shares ({cpu_shares}): value must be a positive integer");
        return Err(EngineError::bad_setting(message));
    }
    if nano_cpus != 0 {
        let cpus = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        if !usize::try_from(nano_cpus).is_ok_and(|nano| nano.div_ceil(1_000_000_000) <= cpus) {
            return Err(EngineError::bad_setting(format!(
                "range of CPUs is from 0.01 to {cpus}.00, as there are only {cpus} CPUs available"
            )));
        }
    }
    let period = limits.cpu_rt_period_us;
    let runtime = limits.cpu_rt_runtime_us;
    first_broken(&[
        (
            nano_cpus > 0 && cpu_period > 0,
            "Conflicting options: Nano CPUs and CPU Period cannot both be set",
        ),
        (
            nano_cpus > 0 && cpu_quota > 0,
            "Conflicting options: Nano CPUs and CPU Quota cannot both be set",
        ),
        (
            nano_cpus > 0 && !Limit::CpuQuota.is_supported(),
            "NanoCPUs can not be set, as your kernel does not support CPU CFS scheduler",
        ),
        (
            cpu_period != 0 && !(1_000..=1_000_000).contains(&cpu_period),
            "CPU cfs period can not be less than 1ms (i.e. 1000) or larger than 1s (i.e. 1000000)",
        ),
        ((1..1_000).contains(&cpu_quota), "CPU cfs quota can not be less than 1ms (i.e. 1000)"),
        (
            (period, runtime) != (0, 0) && !Limit::RealTime.is_supported(),
            "Your kernel does not support CPU real-time scheduler; it needs cgroup v1",
        ),
        (
            period != 0 && runtime > period,
            "cpu real-time runtime cannot be higher than cpu real-time period",
        ),
    ])
}

fn check_weights(limits: &ResourceLimits) -> Result<()> {
    let of_devices = limits.block_devices.get(&BlockRule::Weight).into_iter().flatten();
    let mut weights = of_devices.map(|(_, weight)| *weight).chain([limits.blkio_weight.into()]);
    let broken = weights.any(|weight| weight != 0 && !(10..=1000).contains(&weight));
    first_broken(&[(broken, "Range of blkio weight is from 10 to 1000")])
}

fn discard_unsupported(host: &mut HostConfig) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut lacks = |wanted: bool, limit: Limit, what: &str| {
        let lacks = wanted && !limit.is_supported();
        warnings.extend(lacks.then(|| {
            format!("Your kernel does not support {what} or the cgroup is not mounted. Limitation discarded.")
        }));
        lacks
    };
    let limits = &mut host.resources;
    for (value, limit, what) in [
        (&mut limits.memory_bytes, Limit::Memory, "memory limit capabilities"),
        (&mut limits.memory_reservation_bytes, Limit::Memory, "memory soft limit capabilities"),
        (&mut limits.cpu_shares, Limit::CpuShares, "CPU shares"),
        (&mut limits.cpu_period, Limit::CpuQuota, "CPU cfs period"),
        (&mut limits.cpu_quota, Limit::CpuQuota, "CPU cfs quota"),
        (&mut limits.pids_limit, Limit::Pids, "PIDs limit capabilities"),
    ] {
        if lacks(*value != 0, limit, what) {
            *value = 0;
        }
    }
    if lacks(limits.swap_bytes() > 0, Limit::Swap, "swap limit capabilities") {
        limits.memory_swap_bytes = -1;
    }
    limits
        .memory_swappiness
        .take_if(|_| lacks(true, Limit::Swappiness, "memory swappiness capabilities"));
    host.oom_kill_disable &= !lacks(host.oom_kill_disable, Limit::OomKillDisable, "OomKillDisable");
    for set in [&mut limits.cpuset_cpus, &mut limits.cpuset_mems] {
        if lacks(!set.is_empty(), Limit::Cpuset, "cpuset") {
            set.clear();
        }
    }
    if lacks(limits.blkio_weight != 0, Limit::BlockWeight, "Block I/O weight") {
        limits.blkio_weight = 0;
    }
    limits.block_devices.retain(|rule, devices| match rule {
        _ if devices.is_empty() => false,
        BlockRule::Weight => !lacks(true, Limit::BlockDeviceWeight, "Block I/O weight_device"),
        _ => !lacks(true, Limit::BlockThrottle, "Block I/O limits"),
    });
    warnings
}

fn check_cpuset(set: &str, kind: &str, noun: &str) -> Result<()> {
    if set.is_empty() {
        return Ok(());
    }
    let invalid = || EngineError::bad_setting(format!("Invalid value {set} for cpuset {kind}"));
    let wanted = ranges(set).ok_or_else(invalid)?;
    let available = kernel::available(kind);
    let Some(present) = ranges(&available) else { return Ok(()) };
    if wanted.into_iter().flatten().all(|one| present.iter().any(|range| range.contains(&one))) {
        return Ok(());
    }
    Err(EngineError::bad_setting(format!(
        "Requested {noun} are not available - requested {set}, available: {available}"
    )))
}

/// Parses a list of ranges such as `0-2,4`.
fn ranges(set: &str) -> Option<Vec<RangeInclusive<u32>>> {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(first.parse().ok()?..=last.parse().ok()?).filter(|range| !range.is_empty())
    };
    set.split(',').map(range).collect()
}
