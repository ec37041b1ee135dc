//! The feature level that each request needs.

use super::{ControlRequest, Row, SetAcmeSettings};
use crate::cluster::level;

impl ControlRequest {
    /// The feature level that introduced this kind of request. An older leader can't decode it.
    pub fn feature_level(&self) -> u32 {
        if let Self::SetAcmeSettings(SetAcmeSettings(settings)) = self {
            return settings.feature_level();
        }
        let last_of_v0_3 = Row::ReviewNewVolumes;
        if self.row() > last_of_v0_3 {
            return level::V0_4;
        }
        let last_of_v0_2 = Row::ListStacks;
        if self.row() > last_of_v0_2 {
            return level::V0_3;
        }
        let last_of_baseline = Row::RemoveSilence;
        if self.row() > last_of_baseline { level::V0_2 } else { level::BASELINE }
    }
}
