//! The settings of autoscaling, which flags, labels and stacks write with the same keys.

use super::labels::{Form, LabelError, MILLISECONDS_OR_ZERO, Transfer};
use super::volume_policy::{SettingError, Settings, set_one};
use crate::define::objects;

const LABEL: &str = "shoal.autoscale";
/// The settings beside the range of replicas, as an error lists them.
pub const KEYS: &str = "cpu, memory, down-delay or warm-up";

objects! {
    /// Lets the leader choose the number of replicas. Without a target, it aims for 70 % of the
    /// CPU.
    pub struct Autoscale {} omitempty {
        replicas: Option<ReplicaRange>,
        /// The mean use to aim for, from 1 to 90: a share of a task's limit, or else of its
        /// reservation, or else of one CPU.
        #[serde(rename = "CPUPercent")]
        cpu_percent: Option<u8>,
        /// The same for memory, which needs a limit or a reservation.
        memory_percent: Option<u8>,
        /// How long fewer replicas must have been enough before any is removed. The default is 5
        /// minutes.
        down_delay_ms: Option<u64>,
        /// How long a task must have served before its use counts. The default is 30 s.
        warm_up_ms: Option<u64>,
    }

    /// The least and the most replicas. As text it is `MIN-MAX`.
    pub struct ReplicaRange { min: u64, max: u64 }
}

/// `MIN-MAX`.
pub const RANGE: Form<ReplicaRange> = Form {
    expected: "the least and the most replicas, such as 2-10",
    parse: |text| {
        let (min, max) = text.split_once('-')?;
        Some(ReplicaRange { min: min.parse().ok()?, max: max.parse().ok()? })
    },
    show: |range| format!("{}-{}", range.min, range.max),
};

/// A whole percentage. The sign is required, because a bare number could be taken for CPUs or
/// bytes.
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
