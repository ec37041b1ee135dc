//! The setting by which a service joins a replica group. See docs/reference/replica-groups.md.

use serde::{Deserialize, Serialize};

/// The minimum size of an automatically detected group. A smaller group can't lose a member and
/// keep a majority.
pub const DETECTED_MEMBERS_MIN: usize = 3;

/// Which replica group the replicas of a service belong to.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Membership {
    /// The leader detects a group from the service's volumes and image.
    #[default]
    Auto,
    /// The service is in no group.
    Off,
    /// The service is in the group of this name. The name is local to the service's stack.
    Declared(String),
}

impl Membership {
    /// Reads the value of `x-replica-group`: `auto`, `off`, `false`, or the name of a group.
    pub fn from_setting(text: Option<String>) -> Self {
        match text.as_deref() {
            None | Some("auto") => Self::Auto,
            Some("off" | "false") => Self::Off,
            Some(name) => Self::Declared(name.to_owned()),
        }
    }

    /// The inverse of [`Self::from_setting`].
    pub fn to_setting(&self) -> Option<String> {
        match self {
            Self::Auto => None,
            Self::Off => Some("off".to_owned()),
            Self::Declared(name) => Some(name.clone()),
        }
    }
}
