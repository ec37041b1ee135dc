//! Autoscaling settings. The rules that also depend on the rest of the spec are in
//! [`crate::service::automation`].

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The replica range and the usage targets of an autoscaled service. The current replica count is
/// stored in [`crate::ServiceSpec::mode`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Autoscale {
    /// At least 1.
    pub min: u64,
    pub max: u64,
    /// The target for average CPU usage, as a percentage of a task's limit, or else of its
    /// reservation, or else of one CPU. If no target at all is set, the default CPU target applies.
    pub cpu_percent: Option<u8>,
    /// The target for average memory usage, as a percentage of a task's limit, or else of its
    /// reservation. The task must have a limit or a reservation.
    pub memory_percent: Option<u8>,
    /// See [`Self::down_delay`].
    pub down_delay_ms: Option<u64>,
    /// See [`Self::warm_up`].
    pub warm_up_ms: Option<u64>,
}

impl Autoscale {
    /// Returns the count in the range that is closest to `replicas`. Unlike `clamp`, this does not
    /// panic on an invalid range.
    pub fn nearest(&self, replicas: u64) -> u64 {
        replicas.max(self.min).min(self.max)
    }

    /// Returns the effective CPU usage target, if any.
    pub fn cpu_target(&self) -> Option<u8> {
        self.cpu_percent.or(self.memory_percent.is_none().then_some(70))
    }

    /// The scale-down delay: how long fewer replicas must have been sufficient before any is
    /// removed.
    pub fn down_delay(&self) -> Duration {
        Duration::from_millis(self.down_delay_ms.unwrap_or(300_000))
    }

    /// The warm-up time: how long a task must have served before its resource usage is considered,
    /// because many programs are busy while they start.
    pub fn warm_up(&self) -> Duration {
        Duration::from_millis(self.warm_up_ms.unwrap_or(30_000))
    }
}
