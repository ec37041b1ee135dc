//! Resources that tasks ask for and nodes have.

use crate::codec::Setting;
use serde::{Deserialize, Serialize};

/// An amount of CPU and memory.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Resources {
    /// Billionths of one CPU.
    pub nano_cpus: i64,
    pub memory_bytes: i64,
}

/// A task's resource limits and reservations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ResourceRequirements {
    /// Enforced by cgroups; zero in a field means "no limit".
    pub limits: Resources,
    /// Maximum number of processes and threads; zero means "no limit".
    pub pids_limit: i64,
    /// Counted by the scheduler.
    pub reservations: Resources,
    /// Swap on top of the memory limit; -1: unlimited; `None`: as much as that limit.
    #[serde(default, with = "Setting::<3, 24>")]
    pub swap_bytes: Option<i64>,
    /// 0 to 100; `None`: the node's.
    #[serde(default, with = "Setting::<3, 25>")]
    pub swappiness: Option<i64>,
}
