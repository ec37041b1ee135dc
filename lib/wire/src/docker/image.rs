//! Images, and what registries say about them. Sizes are bytes.

use super::value::Labels;
use crate::define::{objects, objects_named};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

objects! {
    /// One row of `GET /images/json`.
    pub struct ImageSummary {
        /// How many containers use it; -1 if they were not counted.
        containers: i64,
        /// Seconds since 1970.
        created: i64,
        id: String,
        labels: Option<Labels>,
        parent_id: String,
        repo_digests: Vec<String>,
        repo_tags: Vec<String>,
        /// The size of the layers that are shared with other images; -1 if it was not computed.
        shared_size: i64,
        size: i64,
    } omitempty {
        descriptor: Option<Descriptor>,
        manifests: Option<Vec<Manifest>>,
        /// Present only before API 1.44.
        virtual_size: Option<i64>,
    }

    /// The answer of `GET /images/{name}/json`. Which empty fields are left out depends on the
    /// version of the API.
    pub struct ImageInspect {
        id: String,
        repo_tags: Vec<String>,
        repo_digests: Vec<String>,
        /// The defaults for containers, as the image's author wrote them.
        config: Map<String, Value>,
        architecture: String,
        os: String,
        size: i64,
        graph_driver: GraphDriver,
        #[serde(rename = "RootFS")]
        root_fs: RootFs,
        metadata: ImageMetadata,
    } omitempty {
        parent: Option<String>,
        comment: Option<String>,
        created: Option<String>,
        container: Option<String>,
        container_config: Option<Map<String, Value>>,
        docker_version: Option<String>,
        author: Option<String>,
        variant: String,
        os_version: String,
        virtual_size: Option<i64>,
        descriptor: Option<Descriptor>,
        manifests: Option<Vec<Manifest>>,
    }

    /// The storage driver of an image or a container, and its directories.
    pub struct GraphDriver { data: Option<Labels>, name: String }

    /// The digests of an image's unpacked layers, lowest first.
    pub struct RootFs {
        #[serde(rename = "Type")]
        kind: String,
        layers: Vec<String>,
    }

    /// Image metadata that is local to this node.
    pub struct ImageMetadata { last_tag_time: String }

    /// One manifest of an image, shown with `manifests=1`.
    pub struct Manifest {
        #[serde(rename = "ID")]
        id: String,
        descriptor: Descriptor,
        /// Whether all of its blobs are on this node.
        available: bool,
        size: ManifestSize,
        /// `image`, `attestation` or `unknown`.
        kind: String,
    } omitempty { image_data: Option<ImageData>, attestation_data: Option<AttestationData> }

    /// The disk usage of a [`Manifest`]: its blobs alone, and its blobs plus its unpacked layers.
    pub struct ManifestSize { content: i64, total: i64 }

    /// The details of a [`Manifest`] that is a runnable image.
    pub struct ImageData {
        platform: Platform,
        size: UnpackedSize,
        /// The ids of the containers that use it.
        containers: Vec<String>,
    }

    /// The space that the unpacked layers take.
    pub struct UnpackedSize { unpacked: i64 }

    /// The details of a [`Manifest`] that contains attestations about another manifest.
    pub struct AttestationData {
        #[serde(rename = "For")]
        subject: String,
    }

    /// One row of `GET /images/{name}/history`.
    pub struct HistoryItem {
        comment: String,
        /// Seconds since 1970.
        created: i64,
        created_by: String,
        id: String,
        size: i64,
        tags: Option<Vec<String>>,
    }

    /// One element of the parameter `outputs` of a build: an exporter and its attributes.
    pub struct BuildOutput { #[serde(rename = "Type")] kind: String, attrs: Labels }

    /// The answer of `GET /distribution/{name}/json`.
    pub struct DistributionInspect { descriptor: Descriptor, platforms: Vec<Platform> }
}

objects_named! {
    "camelCase";

    /// An OCI descriptor: a reference to a manifest, an index or a blob.
    pub struct Descriptor {
        media_type: String,
        digest: String,
        size: i64,
        /// Annotations, URLs and any other field.
        #[serde(flatten)]
        other: Map<String, Value>,
    } omitempty { platform: Option<Platform>, artifact_type: String }
}

objects_named! {
    "snake_case";

    /// An OCI platform.
    pub struct Platform {
        architecture: String,
        os: String,
        /// The version and features of the system, and any other field.
        #[serde(flatten)]
        other: Map<String, Value>,
    } omitempty { variant: String }

    /// One row of `GET /images/search`.
    pub struct SearchResult {
        star_count: u64,
        is_official: bool,
        name: String,
        is_automated: bool,
        description: String,
    }
}

/// One result of removing an image: a name that was untagged, or an id that was deleted.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Removed {
    Untagged(String),
    Deleted(String),
}
