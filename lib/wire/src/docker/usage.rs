//! Disk usage, and the reports of pruning. Sizes are bytes.

use super::container::ContainerSummary;
use super::image::{ImageSummary, Removed};
use super::volume::Volume;
use crate::define::objects;
use serde::{Deserialize, Serialize};

objects! {
    /// The response of `GET /system/df`. Since API 1.52 it has totals for each kind of object, and
    /// with `verbose` the lists of objects are nested in those totals.
    pub struct DiskUsage {} omitempty {
        layers_size: Option<i64>,
        images: Option<Vec<ImageSummary>>,
        containers: Option<Vec<ContainerSummary>>,
        volumes: Option<Vec<Volume>>,
        build_cache: Option<Vec<CacheRecord>>,
        image_usage: Option<Usage<ImageSummary>>,
        container_usage: Option<Usage<ContainerSummary>>,
        volume_usage: Option<Usage<Volume>>,
        build_cache_usage: Option<Usage<CacheRecord>>,
    }

    /// One entry of the build cache.
    pub struct CacheRecord {
        #[serde(rename = "ID")]
        id: String,
        #[serde(rename = "Type")]
        kind: String,
        description: String,
        in_use: bool,
        /// Whether the entry's layer is shared with an image.
        shared: bool,
        size: i64,
        created_at: String,
        last_used_at: String,
        usage_count: u64,
    }
}

/// The totals for one kind of object.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Usage<T: Default> {
    pub total_count: usize,
    pub active_count: usize,
    pub total_size: i64,
    pub reclaimable: i64,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<T>,
}

/// The answer of each `POST /…/prune`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct PruneReport {
    #[serde(flatten)]
    pub deleted: Pruned,
    /// Absent for networks.
    #[serde(rename = "SpaceReclaimed", skip_serializing_if = "Option::is_none")]
    pub space_reclaimed: Option<u64>,
}

/// The names or ids of what was pruned.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Pruned {
    #[serde(rename = "ContainersDeleted")]
    Containers(Option<Vec<String>>),
    #[serde(rename = "NetworksDeleted")]
    Networks(Option<Vec<String>>),
    #[serde(rename = "VolumesDeleted")]
    Volumes(Option<Vec<String>>),
    #[serde(rename = "ImagesDeleted")]
    Images(Option<Vec<Removed>>),
    #[serde(rename = "CachesDeleted")]
    Caches(Option<Vec<String>>),
}
