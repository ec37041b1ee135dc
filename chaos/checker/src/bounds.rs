//! Which operations and faults a run may have.

use shoal_guarantees::Disturbance;
use shoal_guarantees::expected::includes;
use std::fmt;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};

/// The disturbances that a search allows, in any order and at any step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Bounds {
    /// Every combination of disturbances that stays within these counts.
    Counts {
        total: usize,
        operations: usize,
        faults: usize,
        /// The faults in which a node is cut off, reboots or restarts its daemon. Each of them
        /// multiplies the states by about 30, and any other fault by about 5.
        node_outages: usize,
    },
    /// Only the listed disturbances, or a subset of them.
    Only(Vec<Disturbance>),
}

impl Bounds {
    /// Whether a run may have these disturbances.
    pub(crate) fn allow(&self, disturbances: &[Disturbance]) -> bool {
        match self {
            Self::Counts { .. } => self.remainder(disturbances).is_some(),
            Self::Only(all) => includes(all, disturbances),
        }
    }

    /// Whether a run that has had these disturbances may have any other.
    pub(crate) fn allow_more(&self, disturbances: &[Disturbance]) -> bool {
        match self {
            Self::Counts { total, .. } => disturbances.len() < *total,
            Self::Only(all) => disturbances.len() < all.len(),
        }
    }

    /// Returns a key that combines a state's fingerprint with the disturbances that are still
    /// allowed after `disturbances`.
    pub(crate) fn key(&self, fingerprint: u64, disturbances: &[Disturbance]) -> u64 {
        if !self.allow_more(disturbances) {
            return fingerprint;
        }
        let mut hasher = DefaultHasher::new();
        match self {
            Self::Counts { .. } => (fingerprint, self.remainder(disturbances)).hash(&mut hasher),
            Self::Only(_) => (fingerprint, disturbances).hash(&mut hasher),
        }
        hasher.finish()
    }

    /// Returns how much of each count remains after `disturbances`, or `None` if a count is
    /// exceeded.
    fn remainder(&self, disturbances: &[Disturbance]) -> Option<[usize; 4]> {
        let Self::Counts { total, operations, faults, node_outages } = *self else { return None };
        let from = |first| disturbances.iter().filter(|it| **it >= first).count();
        let had_faults = from(Disturbance::LeaderChange);
        let total = total.checked_sub(disturbances.len())?;
        let operations = operations.checked_sub(disturbances.len() - had_faults)?.min(total);
        let faults = faults.checked_sub(had_faults)?.min(total);
        let node_outages = node_outages.checked_sub(from(Disturbance::Partition))?.min(faults);
        Some([total, operations, faults, node_outages])
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Counts { total, operations, faults, node_outages } => f.pad(&format!(
                "total {total}, operations {operations}, faults {faults}, node outages {node_outages}"
            )),
            Self::Only(all) => f.pad(&Vec::from_iter(all.iter().map(ToString::to_string)).join(" ")),
        }
    }
}
