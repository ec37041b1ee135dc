//! The public view of an image.

use crate::config::HistoryLine;
use oci_spec::image::ImageConfiguration;
use serde::{Deserialize, Serialize};
use shoal_model::Timestamp;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images::STACK_FIELD;
use shoal_model::spec::Platform;
use std::path::PathBuf;
use std::sync::Arc;

/// An image that is in the store. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Image {
    /// The digest of the configuration, Docker's image id.
    pub id: Digest,
    /// The digest of the manifest that names the configuration and the layers.
    pub manifest: Digest,
    /// The configuration as the OCI specification defines it.
    pub config: Arc<ImageConfiguration>,
    /// The fields of the configuration that are Docker's own.
    pub docker: Arc<DockerConfig>,
    /// Names with a tag, as Docker shows them: `busybox:latest`.
    pub repo_tags: Vec<String>,
    /// Names with the digest of the manifest, for images that came from a registry.
    pub repo_digests: Vec<String>,
    /// Bytes of all layers, unpacked.
    pub size: u64,
    /// The creation time that the image declares; zero if it has none.
    pub created: Timestamp,
    /// The layers, lowest first.
    pub layers: Arc<[Layer]>,
    /// The whole configuration, including fields that neither OCI nor Shoal defines.
    pub json: Arc<serde_json::Value>,
    /// The image that it was committed or built from, on this node.
    pub parent: Option<Digest>,
    /// When the image was last tagged on this node.
    pub tagged: Option<Timestamp>,
    /// Whether the image was removed by force, and is only kept for the stopped containers that use
    /// it.
    pub retired: bool,
}

impl Image {
    /// Returns the image's history entries, oldest first. Layers without an entry get a blank one.
    pub fn history(&self) -> Vec<serde_json::Value> {
        let mut lines = self.json["history"].as_array().cloned().unwrap_or_default();
        let described = lines.iter().filter(|line| line["empty_layer"] != true).count();
        let blank = HistoryLine { created: Some(self.created.rfc3339()), ..HistoryLine::default() };
        let blank = serde_json::Value::from(blank);
        lines.extend((described..self.layers.len()).map(|_| blank.clone()));
        lines
    }

    /// Returns the platform fields of the image's configuration, from which a child image's
    /// configuration starts.
    pub fn machine(&self) -> serde_json::Value {
        let keys = ["os", "architecture", "variant", "os.version"].into_iter();
        keys.filter_map(|key| Some((key, self.json.get(key)?.clone()))).collect()
    }

    /// Returns the stack that the image claims to have been built for. A forged claim only assigns
    /// the image to another stack.
    pub fn stack(&self) -> Option<&str> {
        self.json.get(STACK_FIELD)?.as_str()
    }

    /// Whether one of the image's names is in the repository of `name`. A lookup by digest can find
    /// an image that has no name in that repository.
    pub fn is_in_repository_of(&self, name: &Reference) -> bool {
        let mut own = self.repo_tags.iter().chain(&self.repo_digests);
        own.any(|own| Reference::parse(own).is_ok_and(|own| own.repository() == name.repository()))
    }

    /// The platform that the image is built for.
    pub fn platform(&self) -> Platform {
        platform_of(&self.json)
    }
}

/// The platform in a configuration, or in the field `platform` of a descriptor.
pub fn platform_of(json: &serde_json::Value) -> Platform {
    let text = |key: &str| json[key].as_str().unwrap_or_default();
    Platform::new(text("os"), text("architecture"), text("variant"))
}

/// The fields of a configuration that name a platform.
pub fn machine_of(platform: &Platform) -> serde_json::Value {
    let (architecture, variant) = platform.parts();
    let fields =
        [("os", platform.os.as_str()), ("architecture", architecture), ("variant", variant)];
    fields.into_iter().filter(|(_, value)| !value.is_empty()).collect()
}

/// One layer of an image.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    /// The digest of the blob as it is transferred.
    pub blob: Digest,
    /// The OCI or Docker media type of the blob.
    pub media_type: String,
    /// Bytes of the blob.
    pub blob_bytes: u64,
    /// The digest of the tar inside the blob.
    pub diff_id: Digest,
    /// Identifies this layer together with all layers below it. It is also the name of the layer's
    /// snapshot.
    pub chain_id: Digest,
    /// Bytes of the files in the layer, unpacked.
    pub unpacked_bytes: u64,
}

/// The part of an image configuration that the OCI specification leaves out.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DockerConfig {
    /// The health check for containers of this image.
    #[serde(rename = "Healthcheck")]
    pub healthcheck: Option<Healthcheck>,
    /// The shell of the shell form of `RUN`, `CMD` and `ENTRYPOINT`.
    #[serde(rename = "Shell")]
    pub shell: Option<Vec<String>>,
    /// Build instructions for images that are built on this one.
    #[serde(rename = "OnBuild")]
    pub on_build: Option<Vec<String>>,
}

/// Docker's `HEALTHCHECK`; times are nanoseconds, zero means the default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub struct Healthcheck {
    /// The test: `["CMD", …]`, `["CMD-SHELL", command]` or `["NONE"]`. If it is empty, the test is
    /// inherited.
    pub test: Vec<String>,
    /// Time between two checks.
    pub interval: i64,
    /// Maximum time for one check.
    pub timeout: i64,
    /// The period after the start in which failed checks do not count.
    pub start_period: i64,
    /// Time between two checks while starting.
    pub start_interval: i64,
    /// The number of consecutive failures after which the container is unhealthy.
    pub retries: i64,
}

/// An image that was loaded from an archive.
#[derive(Debug, Clone)]
pub struct LoadedImage {
    pub image: Image,
    /// The names that the archive gave the image. May be empty.
    pub names: Vec<Reference>,
}

/// One action of an image removal, as `docker rmi` prints it. Actions are reported in order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Removed {
    /// A name was removed from the image.
    Untagged(String),
    /// An image or a layer was deleted.
    Deleted(Digest),
}

/// The directories for the `lowerdir` option of overlayfs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RootfsLayers {
    /// Top layer first. These are short symlink paths, so that many of them fit into the one-page
    /// limit on mount options.
    pub lower: Vec<PathBuf>,
}
