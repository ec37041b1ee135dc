//! Converts resource limits to their OCI form.

use crate::config::{BlockRule, HostConfig, ResourceLimits};
use crate::error::{EngineError, Result};
use oci_spec::runtime::{
    LinuxBlockIo, LinuxCpu, LinuxMemory, LinuxPids, LinuxResources, LinuxThrottleDevice,
    LinuxThrottleDeviceBuilder, LinuxWeightDevice, LinuxWeightDeviceBuilder,
};
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};

/// Microseconds of a CPU period when only the number of CPUs is given.
const CPU_PERIOD_DEFAULT_US: i64 = 100_000;
/// The number of nano-CPUs in one CPU.
const NANO: i64 = 1_000_000_000;

/// Returns the OCI resource settings, except for the device rules.
pub(crate) fn resources(host: &HostConfig) -> Result<LinuxResources> {
    let limits = &host.resources;
    let mut memory = LinuxMemory::default();
    memory
        .set_limit(given(limits.memory_bytes))
        .set_reservation(given(limits.memory_reservation_bytes))
        .set_swap(given(limits.swap_bytes()))
        .set_swappiness(limits.memory_swappiness.map(i64::unsigned_abs))
        .set_disable_oom_killer(host.oom_kill_disable.then_some(true));
    let mut pids = LinuxPids::default();
    pids.set_limit(limits.pids_limit);
    let mut resources = LinuxResources::default();
    resources
        .set_memory(given(memory))
        .set_cpu(given(cpu(limits)))
        .set_pids(given(pids))
        .set_block_io(given(block_io(limits)?));
    Ok(resources)
}

fn given<T: Default + PartialEq>(value: T) -> Option<T> {
    (value != T::default()).then_some(value)
}

fn cpu(limits: &ResourceLimits) -> LinuxCpu {
    let (period, quota) = match limits.nano_cpus {
        0 => (limits.cpu_period, limits.cpu_quota),
        nano => (CPU_PERIOD_DEFAULT_US, nano / (NANO / CPU_PERIOD_DEFAULT_US)),
    };
    let positive = |value: i64| u64::try_from(value).ok().and_then(given);
    let mut cpu = LinuxCpu::default();
    cpu.set_period(positive(period))
        .set_quota(given(quota))
        .set_shares(positive(limits.cpu_shares))
        .set_realtime_period(positive(limits.cpu_rt_period_us))
        .set_realtime_runtime(given(limits.cpu_rt_runtime_us))
        .set_cpus(given(limits.cpuset_cpus.clone()))
        .set_mems(given(limits.cpuset_mems.clone()));
    cpu
}

fn block_io(limits: &ResourceLimits) -> Result<LinuxBlockIo> {
    let mut block = LinuxBlockIo::default();
    block.set_weight(given(limits.blkio_weight));
    for (rule, devices) in &limits.block_devices {
        let list = devices.iter().map(|(path, rate)| throttle(path, *rate));
        let list = list.collect::<Result<Vec<_>>>()?;
        match rule {
            BlockRule::Weight => {
                block.set_weight_device(Some(list.iter().filter_map(weight).collect()))
            }
            BlockRule::ReadBytes => block.set_throttle_read_bps_device(Some(list)),
            BlockRule::WriteBytes => block.set_throttle_write_bps_device(Some(list)),
            BlockRule::ReadOperations => block.set_throttle_read_iops_device(Some(list)),
            BlockRule::WriteOperations => block.set_throttle_write_iops_device(Some(list)),
        };
    }
    Ok(block)
}

/// A rate limit for the block device at `path`. Its major and minor numbers are looked up at each
/// start, because a reboot may change them.
fn throttle(path: &str, rate: u64) -> Result<LinuxThrottleDevice> {
    let refuse = |reason: String| EngineError::invalid(format!("block device `{path}`"), reason);
    let meta = std::fs::metadata(path).map_err(|err| refuse(err.to_string()))?;
    if !meta.file_type().is_block_device() {
        return Err(refuse("name a whole disk, such as /dev/sda".to_owned()));
    }
    let major = libc::major(meta.rdev());
    let minor = libc::minor(meta.rdev());
    let device = LinuxThrottleDeviceBuilder::default().major(major).minor(minor).rate(rate);
    device.build().map_err(|err| refuse(err.to_string()))
}

/// The I/O weight for a device, taken from the rate in `of`. This does not fail: the weight's range
/// was checked, and the builder has no required fields.
fn weight(of: &LinuxThrottleDevice) -> Option<LinuxWeightDevice> {
    let device = LinuxWeightDeviceBuilder::default().major(of.major()).minor(of.minor());
    device.weight(u16::try_from(of.rate()).ok()?).build().ok()
}
