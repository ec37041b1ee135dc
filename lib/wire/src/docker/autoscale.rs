//! Autoscaling settings. Flags, labels and stack files all use the same keys for them.

use super::labels::{Form, LabelError, MILLISECONDS_OR_ZERO, Transfer};
use super::volume_policy::{SettingError, Settings, set_one};
use crate::define::objects;

const LABEL: &str = "shoal.autoscale";
/// The keys of the settings other than the replica range, formatted for an error message.
pub const KEYS: &str = "cpu, memory, down-delay or warm-up";

objects! {
    /// Lets the leader choose the number of replicas. Without a target, it aims for 70 % of the
    /// CPU.
    pub struct Autoscale {} omitempty {
        replicas: Option<ReplicaRange>,
        /// The target mean CPU usage in percent, from 1 to 90. It is relative to a task's limit, or
        /// else to its reservation, or else to one CPU.
        #[serde(rename = "CPUPercent")]
        cpu_percent: Option<u8>,
        /// The target mean memory usage in percent. It requires a memory limit or reservation.
        memory_percent: Option<u8>,
        /// How long the load must have needed fewer replicas before the service is scaled down. The
        /// default is 5 minutes.
        down_delay_ms: Option<u64>,
        /// How long a task must have been serving before its usage is taken into account. The
        /// default is 30 s.
        warm_up_ms: Option<u64>,
    }

    /// The minimum and maximum number of replicas. The text form is `MIN-MAX`.
    pub struct ReplicaRange { min: u64, max: u64 }
}

/// The text form of a replica range: `MIN-MAX`.
pub const RANGE: Form<ReplicaRange> = Form {
    expected: "the minimum and maximum number of replicas, such as 2-10",
    parse: |text| {
        let (min, max) = text.split_once('-')?;
        Some(ReplicaRange { min: min.parse().ok()?, max: max.parse().ok()? })
    },
    show: |range| format!("{}-{}", range.min, range.max),
};

/// An integer percentage. The `%` sign is required, because a bare number could be mistaken for
/// CPUs or bytes.
pub const PERCENT: Form<u8> = Form {
    expected: "a percentage such as 70%",
    parse: |text| text.strip_suffix('%')?.parse().ok(),
    show: |percent| format!("{percent}%"),
};

impl Autoscale {
    pub(crate) fn transfer(&mut self, to: &mut Transfer<'_>) -> Result<(), LabelError> {
        let prefix = format!("{LABEL}.");
        self.transfer_keys(LABEL, &prefix, to)?;
        to.refuse_rest(&prefix, &format!("expected {KEYS}"))
    }

    fn transfer_keys(
        &mut self,
        range: &str,
        prefix: &str,
        to: &mut Transfer<'_>,
    ) -> Result<(), LabelError> {
        let label = |key: &str| format!("{prefix}{key}");
        to.optional(range, &mut self.replicas, RANGE)?;
        to.optional(&label("cpu"), &mut self.cpu_percent, PERCENT)?;
        to.optional(&label("memory"), &mut self.memory_percent, PERCENT)?;
        to.optional(&label("down-delay"), &mut self.down_delay_ms, MILLISECONDS_OR_ZERO)?;
        to.optional(&label("warm-up"), &mut self.warm_up_ms, MILLISECONDS_OR_ZERO)
    }
}

impl Settings for Autoscale {
    fn set(&mut self, key: &str, text: &str) -> Result<(), SettingError> {
        set_one(key, text, &format!("replicas, {KEYS}"), |to| {
            self.transfer_keys("replicas", "", to)
        })
    }
}
