//! The relevant fields of manifests, indexes and configurations, as found in registries and
//! archives.

use crate::image::{DockerConfig, Layer};
use crate::machine::machine_platform;
use crate::snapshot::chain_ids;
use oci_spec::image::ImageConfiguration;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use shoal_model::Timestamp;
use shoal_model::image::digest::Digest;
use shoal_model::spec::Platform;
use shoal_model::storage::uploaded_mount::ANY_ARCHITECTURE;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) const OCI_MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
pub(crate) const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
pub(crate) const DOCKER_MANIFEST: &str = "application/vnd.docker.distribution.manifest.v2+json";
pub(crate) const DOCKER_INDEX: &str = "application/vnd.docker.distribution.manifest.list.v2+json";
/// Maximum number of layers of an image: the limit of Docker's overlay driver.
pub const IMAGE_LAYERS_MAX: usize = 125;

/// Why a document does not describe an image that can run here.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// The document is not the JSON that it should be.
    #[error("malformed {what}")]
    Malformed {
        what: &'static str,
        /// The parser's error, which says where the document is wrong.
        #[source]
        err: serde_json::Error,
    },
    /// The manifest's schema version is not supported: it is 1, or too new.
    #[error("unsupported manifest schema version {version}")]
    Schema { version: u32 },
    /// The index has no image for the wanted platform.
    #[error("no matching manifest for {wanted} in the manifest list entries (it has {available})")]
    NoPlatform { wanted: String, available: String },
    /// The image is for another platform.
    #[error("image is for {found}, which does not match the platform {wanted}")]
    OtherPlatform {
        wanted: String,
        /// The platform that the image declares.
        found: String,
    },
    /// An artifact that is not a container image.
    #[error("`{media_type}` is not a container image")]
    NotAnImage {
        /// The artifact's media type.
        media_type: String,
    },
    /// Manifest and configuration contradict each other.
    #[error("the manifest has {layers} layers, but the image configuration has {diff_ids}")]
    LayerCount {
        /// The number of layers in the manifest.
        layers: usize,
        /// The number of layers in the configuration.
        diff_ids: usize,
    },
    #[error("the image has {layers} layers, more than the limit of {IMAGE_LAYERS_MAX}")]
    TooManyLayers { layers: usize },
    /// A layer identifier in the configuration is not a digest.
    #[error("the image configuration has a malformed layer id `{text}`")]
    DiffId { text: String },
}

/// A pointer to a blob.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Descriptor {
    #[serde(default)]
    pub(crate) media_type: String,
    pub(crate) digest: Digest,
    #[serde(default)]
    pub(crate) size: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) platform: Option<DescriptorPlatform>,
    #[serde(
        default,
        skip_serializing_if = "BTreeMap::is_empty",
        deserialize_with = "null_is_empty"
    )]
    pub(crate) annotations: BTreeMap<String, String>,
}

fn null_is_empty<'de, D: serde::Deserializer<'de>>(
    deserializer: D,
) -> Result<BTreeMap<String, String>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

/// The platform of an index entry.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct DescriptorPlatform {
    pub(crate) os: String,
    pub(crate) architecture: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) variant: Option<String>,
    #[serde(default, rename = "os.version", skip_serializing_if = "Option::is_none")]
    pub(crate) os_version: Option<String>,
}

/// An image manifest.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Manifest {
    pub(crate) schema_version: u32,
    #[serde(default)]
    pub(crate) media_type: String,
    pub(crate) config: Descriptor,
    pub(crate) layers: Vec<Descriptor>,
    #[serde(skip_deserializing, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) annotations: BTreeMap<String, String>,
}

/// The layers that a configuration names.
#[derive(Serialize)]
pub(crate) struct RootFs {
    #[serde(rename = "type")]
    kind: &'static str,
    diff_ids: Vec<Digest>,
}

impl RootFs {
    pub(crate) fn of(diff_ids: impl Iterator<Item = Digest>) -> Self {
        Self { kind: "layers", diff_ids: diff_ids.collect() }
    }
}

/// An image index or Docker manifest list.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ImageIndex {
    #[serde(default)]
    pub(crate) schema_version: u32,
    #[serde(skip_deserializing)]
    pub(crate) media_type: String,
    pub(crate) manifests: Vec<Descriptor>,
    #[serde(skip_deserializing, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) annotations: BTreeMap<String, String>,
}

/// An image manifest or an image index.
#[derive(Debug)]
pub(crate) enum Document {
    Manifest(Manifest),
    Index(ImageIndex),
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Probe {
    #[serde(default)]
    schema_version: u32,
    manifests: Option<serde::de::IgnoredAny>,
}

impl Document {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, ManifestError> {
        let malformed = |err| ManifestError::Malformed { what: "manifest", err };
        let probe: Probe = serde_json::from_slice(bytes).map_err(malformed)?;
        if probe.schema_version != 2 {
            return Err(ManifestError::Schema { version: probe.schema_version });
        }
        if probe.manifests.is_some() {
            return Ok(Self::Index(serde_json::from_slice(bytes).map_err(malformed)?));
        }
        let manifest: Manifest = serde_json::from_slice(bytes).map_err(malformed)?;
        let media_type = &manifest.config.media_type;
        let is_image = media_type.is_empty()
            || media_type == OCI_CONFIG
            || media_type.starts_with("application/vnd.docker.container.image")
            || media_type == "application/octet-stream";
        if !is_image {
            return Err(ManifestError::NotAnImage { media_type: media_type.clone() });
        }
        Ok(Self::Manifest(manifest))
    }
}

/// Fills the empty fields of `wanted` with this machine's.
pub(crate) fn complete(wanted: &Platform) -> Platform {
    let host = machine_platform();
    let or = |text: &String, default: String| {
        if text.is_empty() { default } else { text.clone() }
    };
    Platform {
        os: or(&wanted.os, host.os),
        architecture: or(&wanted.architecture, host.architecture),
    }
}

impl ImageIndex {
    pub(crate) fn new(media_type: &str, manifests: Vec<Descriptor>) -> Self {
        Self {
            schema_version: 2,
            media_type: media_type.to_owned(),
            manifests,
            annotations: BTreeMap::new(),
        }
    }

    /// Returns the entry for `wanted`. If several match, prefers the baseline variant, which every
    /// machine of that architecture can run. If `wanted` specifies a variant, returns the highest
    /// variant that does not exceed it.
    pub(crate) fn select(&self, wanted: &Platform) -> Result<&Descriptor, ManifestError> {
        let is_manifest = |d: &&Descriptor| {
            d.media_type.is_empty()
                || d.media_type == OCI_MANIFEST
                || d.media_type == DOCKER_MANIFEST
        };
        let candidates: Vec<&Descriptor> = self.manifests.iter().filter(is_manifest).collect();
        let (architecture, level) = wanted.parts();
        let matching = candidates.iter().filter(|d| {
            let platform = d.platform.as_ref();
            platform.is_some_and(|p| p.os == wanted.os && p.architecture == architecture)
        });
        let rank = |d: &&&Descriptor| {
            let variant = d.platform.as_ref().and_then(|p| p.variant.as_deref());
            match (wanted.architecture.as_str(), variant.unwrap_or("")) {
                (_, "") => 0,
                ("amd64", "v1") | ("arm64", "v8") | ("arm", "v7") => 1,
                ("arm", "v6") => 2,
                _ => 3,
            }
        };
        let level_of = |d: &&&Descriptor| {
            let variant = d.platform.as_ref().and_then(|p| p.variant.as_deref());
            Platform::new("", architecture, variant.unwrap_or("")).parts().1.to_owned()
        };
        let found = if architecture == wanted.architecture {
            matching.min_by_key(rank)
        } else {
            matching.filter(|d| level_of(d).as_str() <= level).max_by_key(level_of)
        };
        if let Some(found) = found {
            return Ok(found);
        }
        // An index with a single entry and no platforms is an OCI layout that contains one image.
        if let [only] = candidates.as_slice()
            && only.platform.is_none()
        {
            return Ok(only);
        }
        let platforms = candidates.iter().filter_map(|d| d.platform.as_ref());
        let available: Vec<String> =
            platforms.map(|p| format!("{}/{}", p.os, p.architecture)).collect();
        Err(ManifestError::NoPlatform {
            wanted: format!("{}/{}", wanted.os, wanted.architecture),
            available: available.join(", "),
        })
    }
}

/// An image configuration, in each of the representations that the store needs.
#[derive(Debug, Clone)]
pub(crate) struct ParsedConfig {
    pub(crate) config: ImageConfiguration,
    pub(crate) docker: DockerConfig,
    pub(crate) diff_ids: Vec<Digest>,
    pub(crate) created: Timestamp,
    pub(crate) json: Arc<Value>,
}

#[derive(Deserialize)]
struct DockerPart {
    config: Option<DockerConfig>,
}

impl ParsedConfig {
    pub(crate) fn parse(bytes: &[u8]) -> Result<Self, ManifestError> {
        let malformed = |err| ManifestError::Malformed { what: "image configuration", err };
        let json = with_defaults(serde_json::from_slice(bytes).map_err(malformed)?);
        let bytes = &json.to_string().into_bytes();
        let docker: DockerPart = serde_json::from_slice(bytes).map_err(malformed)?;
        let config: ImageConfiguration = serde_json::from_slice(bytes).map_err(malformed)?;
        let diff_ids = config
            .rootfs()
            .diff_ids()
            .iter()
            .map(|text| text.parse().map_err(|_| ManifestError::DiffId { text: text.clone() }));
        let diff_ids: Vec<Digest> = diff_ids.collect::<Result<_, _>>()?;
        if diff_ids.len() > IMAGE_LAYERS_MAX {
            return Err(ManifestError::TooManyLayers { layers: diff_ids.len() });
        }
        let created = config.created().as_deref().and_then(Timestamp::from_rfc3339);
        Ok(Self {
            diff_ids,
            json: Arc::new(json),
            docker: docker.config.unwrap_or_default(),
            // Reproducible builds set the date to the year 1, so any time before 1970 is clamped to
            // zero.
            created: created.unwrap_or_default().max(Timestamp(0)),
            config,
        })
    }

    /// Rejects an image for another platform.
    pub(crate) fn check_platform(&self, wanted: &Platform) -> Result<(), ManifestError> {
        let os = self.config.os().to_string();
        let architecture = self.config.architecture().to_string();
        if os == wanted.os && [ANY_ARCHITECTURE, wanted.parts().0].contains(&architecture.as_str())
        {
            return Ok(());
        }
        Err(ManifestError::OtherPlatform {
            wanted: format!("{}/{}", wanted.os, wanted.architecture),
            found: format!("{os}/{architecture}"),
        })
    }
}

/// Adds defaults for the fields that OCI requires and Docker does not.
fn with_defaults(config: serde_json::Map<String, Value>) -> Value {
    let mut config = Value::Object(config);
    let host = machine_platform();
    for (key, default) in [("os", host.os), ("architecture", host.architecture)] {
        if config[key].is_null() || config[key] == "" {
            config[key] = default.into();
        }
    }
    if config["rootfs"].is_object() && config["rootfs"]["diff_ids"].is_null() {
        config["rootfs"]["diff_ids"] = Value::Array(Vec::new());
    }
    config
}

/// Builds a manifest for an image that came without one.
pub(crate) fn synthesise(config: (&Digest, u64), layers: Vec<Descriptor>) -> Manifest {
    Manifest {
        schema_version: 2,
        media_type: OCI_MANIFEST.to_owned(),
        config: descriptor(OCI_CONFIG, config.0.clone(), config.1),
        layers,
        annotations: BTreeMap::new(),
    }
}

pub(crate) fn descriptor(media_type: &str, digest: Digest, size: u64) -> Descriptor {
    Descriptor {
        media_type: media_type.to_owned(),
        digest,
        size,
        platform: None,
        annotations: BTreeMap::new(),
    }
}

/// Combines each layer's data from the manifest and the configuration.
pub(crate) fn layers_of(
    manifest: &Manifest,
    config: &ParsedConfig,
) -> Result<Vec<Layer>, ManifestError> {
    let diff_ids = &config.diff_ids;
    if manifest.layers.len() != diff_ids.len() {
        return Err(ManifestError::LayerCount {
            layers: manifest.layers.len(),
            diff_ids: diff_ids.len(),
        });
    }
    let chains = chain_ids(diff_ids);
    let layers = manifest.layers.iter().zip(diff_ids).zip(chains);
    Ok(layers
        .map(|((blob, diff_id), chain_id)| Layer {
            blob: blob.digest.clone(),
            media_type: blob.media_type.clone(),
            blob_bytes: blob.size,
            diff_id: diff_id.clone(),
            chain_id,
            unpacked_bytes: 0,
        })
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_variant_gets_the_best_manifest_that_it_can_run() {
        let entry = |variant: &str| {
            let platform = json!({ "os": "linux", "architecture": "arm", "variant": variant });
            json!({ "digest": shoal_model::image::hash::sha256(variant), "platform": platform })
        };
        let chosen = |variants: &[&str], wanted: &str| {
            let manifests: Value = variants.iter().copied().map(entry).collect();
            let index: ImageIndex =
                serde_json::from_value(json!({ "manifests": manifests })).unwrap();
            index.select(&wanted.parse::<Platform>().unwrap()).ok()?.platform.clone()?.variant
        };
        assert_eq!(chosen(&["v5", "v7", "v6"], "linux/arm/v6").as_deref(), Some("v6"));
        assert_eq!(chosen(&["v5", "v7", "v6"], "linux/arm").as_deref(), Some("v7"));
        assert_eq!(chosen(&["v7", "v5"], "linux/arm/v6").as_deref(), Some("v5"));
        assert_eq!(chosen(&["v7", ""], "linux/arm/v6"), None);
    }
}
