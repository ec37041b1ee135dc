//! Limits and devices of a container.

use super::heading;
use clap::Args;

// What `run` sets and `update` changes.
#[derive(Debug, Default, PartialEq, Args)]
pub(crate) struct LimitFlags {
    /// Memory limit
    #[arg(short, long, help_heading = heading::RESOURCES)]
    pub(crate) memory: Option<String>,
    /// Limit on memory plus swap (-1 for unlimited swap)
    #[arg(long, allow_hyphen_values = true, help_heading = heading::RESOURCES)]
    pub(crate) memory_swap: Option<String>,
    /// Soft memory limit, applied when the host runs low
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) memory_reservation: Option<String>,
    /// Number of CPUs
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) cpus: Option<String>,
    /// CPU shares (relative weight)
    #[arg(short, long, help_heading = heading::RESOURCES)]
    pub(crate) cpu_shares: Option<i64>,
    /// CPUs in which to allow execution (0-3, 0,1)
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) cpuset_cpus: Option<String>,
    /// Maximum number of processes (-1 for unlimited)
    #[arg(long, allow_hyphen_values = true, help_heading = heading::RESOURCES)]
    pub(crate) pids_limit: Option<i64>,
    /// Memory nodes in which to allow execution (0-3, 0,1)
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) cpuset_mems: Option<String>,
    /// Length of a CPU period in microseconds
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) cpu_period: Option<i64>,
    /// CPU time per period in microseconds
    #[arg(long, allow_hyphen_values = true, help_heading = heading::RESOURCES)]
    pub(crate) cpu_quota: Option<i64>,
    /// Length of a real-time period in microseconds
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) cpu_rt_period: Option<i64>,
    /// Real-time CPU time per period in microseconds
    #[arg(long, allow_hyphen_values = true, help_heading = heading::RESOURCES)]
    pub(crate) cpu_rt_runtime: Option<i64>,
    /// Block I/O weight (10 to 1000)
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) blkio_weight: Option<u16>,
}

#[derive(Debug, Args)]
pub(crate) struct DeviceFlags {
    /// Add a host device to the container: PATH[:PATH[:rwm]], or a CDI name
    #[arg(long = "device", help_heading = heading::RESOURCES)]
    pub(crate) devices: Vec<String>,
    /// Allow access to devices (e.g. 'c 42:* rwm')
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) device_cgroup_rule: Vec<String>,
    /// GPUs to add: all, a number, or device=ID
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) gpus: Vec<String>,
    /// Block I/O weight on a device: PATH:WEIGHT
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) blkio_weight_device: Vec<String>,
    /// Limit the bytes read per second: PATH:SIZE
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) device_read_bps: Vec<String>,
    /// Limit the bytes written per second: PATH:SIZE
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) device_write_bps: Vec<String>,
    /// Limit the reads per second: PATH:NUMBER
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) device_read_iops: Vec<String>,
    /// Limit the writes per second: PATH:NUMBER
    #[arg(long, help_heading = heading::RESOURCES)]
    pub(crate) device_write_iops: Vec<String>,
}
