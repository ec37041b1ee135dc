//! The volumes of one node.

use super::value::{Labels, Unsupported};
use crate::define::objects;

objects! {
    /// The body of `POST /volumes/create`.
    pub struct VolumeCreate {} omitempty {
        /// If empty, the daemon generates a name.
        name: String,
        driver: String,
        driver_opts: Labels,
        labels: Labels,
        /// The settings of a CSI volume, which Shoal refuses.
        cluster_volume_spec: Unsupported,
    }

    /// A volume, in a list or inspected.
    pub struct Volume {
        created_at: String,
        driver: String,
        labels: Option<Labels>,
        mountpoint: String,
        name: String,
        options: Option<Labels>,
        scope: String,
    } omitempty {
        /// Only in `GET /system/df`.
        usage_data: Option<VolumeUsage>,
    }

    /// The space that a volume takes, and how many containers use it.
    pub struct VolumeUsage {
        ref_count: i64,
        /// The size in bytes, or -1 if it is not known.
        size: i64,
    }

    /// The answer of `GET /volumes`.
    pub struct VolumeList { volumes: Vec<Volume>, warnings: Option<Vec<String>> }
}
