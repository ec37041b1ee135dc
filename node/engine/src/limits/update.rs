//! Changes the limits of a container.

use super::oci::resources;
use crate::config::{HostConfig, ResourceLimits};
use crate::error::{EngineError, Result, chain};
use shoal_model::ContainerId;
use shoal_runtime::ShimHandle;

/// Merges the limits in `new` into `old`. Fields that are zero or absent in `new` keep their old
/// value.
pub(crate) fn merge(old: &mut ResourceLimits, new: ResourceLimits) -> Result<()> {
    if new.memory_swap_bytes == 0 && (1..new.memory_bytes).contains(&old.memory_swap_bytes) {
        return Err(EngineError::conflict(
            "Memory limit should be smaller than already set memoryswap limit, update the memoryswap at the same time",
        ));
    }
    for (old, new) in [
        (&mut old.memory_bytes, new.memory_bytes),
        (&mut old.memory_swap_bytes, new.memory_swap_bytes),
        (&mut old.memory_reservation_bytes, new.memory_reservation_bytes),
        (&mut old.nano_cpus, new.nano_cpus),
        (&mut old.cpu_shares, new.cpu_shares),
        (&mut old.cpu_quota, new.cpu_quota),
        (&mut old.cpu_period, new.cpu_period),
        (&mut old.cpu_rt_period_us, new.cpu_rt_period_us),
        (&mut old.cpu_rt_runtime_us, new.cpu_rt_runtime_us),
        (&mut old.pids_limit, new.pids_limit),
    ] {
        if new != 0 {
            *old = new;
        }
    }
    for (old, new) in
        [(&mut old.cpuset_cpus, new.cpuset_cpus), (&mut old.cpuset_mems, new.cpuset_mems)]
    {
        if !new.is_empty() {
            *old = new;
        }
    }
    if new.blkio_weight != 0 {
        old.blkio_weight = new.blkio_weight;
    }
    old.memory_swappiness = new.memory_swappiness.or(old.memory_swappiness);
    old.block_devices.extend(new.block_devices);
    Ok(())
}

/// Changes the limits of a running container. If the kernel rejects one limit, the others are
/// rolled back.
pub(crate) async fn change(
    shim: &ShimHandle,
    id: ContainerId,
    old: &HostConfig,
    new: &HostConfig,
) -> Result<()> {
    let Err(err) = shim.update_resources(&resources(&lifting(old, new))?).await else {
        return Ok(());
    };
    if let Err(err) = shim.update_resources(&resources(&lifting(new, old))?).await {
        tracing::warn!(container_id = %id, err = chain(&err), "failed to restore a container's limits");
    }
    Err(EngineError::Runtime { action: "update", id, reason: chain(&err) })
}

/// Returns `to`, with an explicit "no limit" value for each limit that only `from` has. This is
/// needed because the kernel keeps any limit that is not overwritten.
fn lifting(from: &HostConfig, to: &HostConfig) -> HostConfig {
    let mut host = to.clone();
    let from = &from.resources;
    let to = &mut host.resources;
    to.memory_swap_bytes = to.swap_bytes();
    for (from, to, none) in [
        (from.memory_bytes, &mut to.memory_bytes, -1),
        (from.swap_bytes(), &mut to.memory_swap_bytes, -1),
        (from.cpu_quota.max(from.nano_cpus), &mut to.cpu_quota, -1),
        (from.cpu_shares, &mut to.cpu_shares, 1024),
        (from.pids_limit, &mut to.pids_limit, -1),
    ] {
        if from > 0 && *to == 0 {
            *to = none;
        }
    }
    for (rule, devices) in &from.block_devices {
        let list = to.block_devices.entry(*rule).or_default();
        for (path, _) in devices {
            if list.iter().all(|(kept, _)| kept != path) && std::path::Path::new(path).exists() {
                list.insert(0, (path.clone(), 0));
            }
        }
    }
    host
}
