//! Packages built images in the form that the build requested: a multi-platform index, annotations,
//! Docker's media types.
//!
//! The store has only one manifest and one index for each image id. The form is therefore recorded
//! in the image configuration, so that different forms get different ids.

use crate::attestation::{Attestation, documents};
use crate::config::sorted_json;
use crate::content::ContentError;
use crate::create::{CreateError, Role, oci_type};
use crate::image::Image;
use crate::index::{ImageRecord, Origin};
use crate::machine::machine_platform;
use crate::manifest::{
    DOCKER_INDEX, DOCKER_MANIFEST, Descriptor, ImageIndex, Manifest, OCI_CONFIG, OCI_INDEX,
    OCI_MANIFEST, descriptor,
};
use crate::store::{Hold, ImageLease, ImageStore, Inner, ResolveError};
use serde::Serialize;
use serde_json::Value;
use shoal_model::image::digest::{DOCUMENT_BYTES_MAX, Digest};
use shoal_model::image::hash::sha256;
use shoal_model::spec::Platform;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The image configuration field that contains the digest of the image's form and of its other
/// platforms.
pub(crate) const FORM_FIELD: &str = "shoal.form";
const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";

/// How a built image is packaged: its index, media types and annotations. The default is one plain
/// OCI manifest.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct Form {
    pub has_index: bool,
    pub has_docker_types: bool,
    annotations: Vec<Annotation>,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
struct Annotation {
    level: Level,
    /// The platform that the annotation applies to. `None` means all.
    platform: Option<Platform>,
    key: String,
    value: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
enum Level {
    Index,
    /// The index's entry for a manifest.
    Descriptor,
    Manifest,
}

/// Why an image can't have an annotation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum AnnotationError {
    #[error(
        "`{attribute}` is not supported: annotate index, manifest[PLATFORM] or manifest-descriptor[PLATFORM]"
    )]
    Unsupported { attribute: String },
    #[error("annotations need OCI media types: omit `oci-mediatypes=false`")]
    DockerTypes,
    #[error(
        "an annotation is for platform {other}, which is not being built: add it to --platform"
    )]
    OtherPlatform { other: Platform },
}

impl Form {
    /// Adds BuildKit's attribute `annotation.KEY` or `annotation-LEVEL.KEY`, which may have a
    /// platform in brackets.
    pub fn annotate(&mut self, attribute: &str, value: &str) -> Result<(), AnnotationError> {
        let wrong = || AnnotationError::Unsupported { attribute: attribute.to_owned() };
        let parts = attribute.split_once('.').filter(|(_, key)| !key.is_empty());
        let (place, key) = parts.ok_or_else(wrong)?;
        let (level, platform) = match place.strip_suffix(']').and_then(|it| it.split_once('[')) {
            Some((level, text)) => (level, Some(text.parse::<Platform>().map_err(|_| wrong())?)),
            None => (place, None),
        };
        let level = match level {
            "annotation" | "annotation-manifest" => Level::Manifest,
            "annotation-manifest-descriptor" => Level::Descriptor,
            "annotation-index" if platform.is_none() => Level::Index,
            _ => return Err(wrong()),
        };
        self.has_index |= level != Level::Manifest;
        let key = key.to_owned();
        let value = value.to_owned();
        self.annotations.push(Annotation { level, platform, key, value });
        Ok(())
    }

    /// Fails if an annotation has no target in a build for `platforms`.
    pub fn check(&self, platforms: &[Platform]) -> Result<(), AnnotationError> {
        if self.has_docker_types && !self.annotations.is_empty() {
            return Err(AnnotationError::DockerTypes);
        }
        let mut named = self.annotations.iter().filter_map(|one| one.platform.as_ref());
        match named.find(|platform| !platforms.contains(platform)) {
            Some(other) => Err(AnnotationError::OtherPlatform { other: other.clone() }),
            None => Ok(()),
        }
    }

    fn annotations_at(
        &self,
        level: Level,
        platform: Option<&Platform>,
    ) -> BTreeMap<String, String> {
        let is_meant = |one: &&Annotation| {
            one.level == level && (one.platform.is_none() || one.platform.as_ref() == platform)
        };
        self.annotations
            .iter()
            .filter(is_meant)
            .map(|one| (one.key.clone(), one.value.clone()))
            .collect()
    }
}

impl ImageStore {
    /// Combines `images`, on which the caller holds leases, into one image. Containers run the
    /// image for this machine's platform, or else for a variant of that platform, or else the first
    /// image. `attested` has a list of attestations for each image, and requires a form with an
    /// index.
    pub async fn assemble(
        &self,
        images: Vec<Image>,
        attested: Vec<Vec<Attestation>>,
        form: Form,
        role: Role,
        holder: &'static str,
    ) -> Result<(Image, ImageLease), CreateError> {
        let assembly = Assembly { inner: Arc::clone(&self.inner), form, holds: Vec::new() };
        let lease =
            shoal_spawn::spawn_blocking(move || assembly.run(&images, &attested, role, holder))
                .await??;
        Ok((self.resolve(&lease.image.to_string())?, lease))
    }
}

fn runnable(platforms: &[Platform], machine: &Platform) -> usize {
    let exact = platforms.iter().position(|one| one == machine);
    exact.or_else(|| platforms.iter().position(|one| machine.admits(one))).unwrap_or(0)
}

struct Assembly {
    inner: Arc<Inner>,
    form: Form,
    holds: Vec<Hold>,
}

impl Assembly {
    fn run(
        mut self,
        images: &[Image],
        attested: &[Vec<Attestation>],
        role: Role,
        holder: &str,
    ) -> Result<ImageLease, CreateError> {
        let ids: Vec<_> = images.iter().map(|image| &image.id).collect();
        let statements = attested.iter().flatten().map(|one| (&one.names, sha256(&one.predicate)));
        let mark =
            sha256(sorted_json(&(ids, &self.form, statements.collect::<Vec<_>>())).to_string());
        let mut attestations = Vec::new();
        let mut entries = Vec::new();
        let mut kept = Vec::new();
        let mut own = None;
        let platforms: Vec<_> = images.iter().map(Image::platform).collect();
        let runnable = runnable(&platforms, &machine_platform());
        for (at, image) in images.iter().enumerate() {
            let (id, record, entry) = self.manifest(image, &mark)?;
            entries.push(entry);
            kept.extend(record.layers.iter().map(|layer| layer.blob.clone()));
            kept.extend([id.clone(), record.manifest.clone()]);
            if let Some(all) = attested.get(at).filter(|all| !all.is_empty()) {
                let (blobs, entry) = documents(all, &record.manifest);
                for blob in blobs {
                    self.holds.push(self.inner.hold(vec![sha256(&blob)]));
                    kept.push(self.inner.content.put_document(blob.as_bytes())?);
                }
                attestations.push(entry);
            }
            if at == runnable {
                own = Some((id, record));
            }
        }
        entries.extend(attestations);
        let (id, record) = own.ok_or_else(|| ResolveError::NotFound { name: mark.to_string() })?;
        let manifest = record.manifest.clone();
        let mut origin = None;
        if self.form.has_index {
            let kind = if self.form.has_docker_types { DOCKER_INDEX } else { OCI_INDEX };
            let list = ImageIndex {
                annotations: self.form.annotations_at(Level::Index, None),
                ..ImageIndex::new(kind, entries)
            };
            origin = Some(Origin { manifest: manifest.clone(), top: self.put(&list)?.0, kept });
        }
        self.inner.change(|index| {
            let old = index.images.insert(id.clone(), record).map(|old| old.manifest);
            role.assign(index, &id, old.is_none());
            let notes = index.notes_mut(&id);
            notes.origin = origin;
            // Services may be pinned to the old manifest, which describes the same image with other
            // blobs. So its digest is remembered.
            notes.shared.twins.extend(old.filter(|old| *old != manifest));
            Ok(self.inner.lease(&id, holder))
        })
    }

    /// Stores the documents of one platform, and returns its id, its record and its entry for the
    /// index.
    fn manifest(
        &mut self,
        image: &Image,
        mark: &Digest,
    ) -> Result<(Digest, ImageRecord, Descriptor), ContentError> {
        let mut config = Value::clone(&image.json);
        let mut layers = image.layers.to_vec();
        config[FORM_FIELD] = mark.to_string().into();
        let (id, size) = self.put(&config)?;
        let (kind, config_kind) = if self.form.has_docker_types {
            (DOCKER_MANIFEST, DOCKER_CONFIG)
        } else {
            (OCI_MANIFEST, OCI_CONFIG)
        };
        let mut blobs = Vec::new();
        for layer in &mut layers {
            let oci = oci_type(layer).to_owned();
            layer.media_type = match oci.strip_prefix("application/vnd.oci.image.layer.v1.") {
                Some(end) if self.form.has_docker_types => {
                    format!("application/vnd.docker.image.rootfs.diff.{}", end.replace('+', "."))
                }
                _ => oci.clone(),
            };
            blobs.push(descriptor(&layer.media_type, layer.blob.clone(), layer.blob_bytes));
        }
        let config = descriptor(config_kind, id.clone(), size);
        let platform = image.platform();
        let annotations = self.form.annotations_at(Level::Manifest, Some(&platform));
        let (manifest, size) = self.put(&Manifest {
            schema_version: 2,
            media_type: kind.to_owned(),
            config,
            layers: blobs,
            annotations,
        })?;
        let entry = Descriptor {
            platform: serde_json::from_value(image.machine()).ok(),
            annotations: self.form.annotations_at(Level::Descriptor, Some(&platform)),
            ..descriptor(kind, manifest.clone(), size)
        };
        Ok((id, ImageRecord { manifest, layers }, entry))
    }

    fn put(&mut self, document: &impl Serialize) -> Result<(Digest, u64), ContentError> {
        let bytes = sorted_json(document).to_string().into_bytes();
        let digest = sha256(&bytes);
        let size = bytes.len() as u64;
        if size > DOCUMENT_BYTES_MAX {
            return Err(ContentError::DocumentTooLarge { digest, size });
        }
        self.holds.push(self.inner.hold(vec![digest]));
        Ok((self.inner.content.put_document(&bytes)?, size))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_member_that_fits_the_machine_best_can_run() {
        let machine = Platform::new("linux", "amd64", "");
        for (members, expected) in [
            ("linux/arm64 linux/amd64/v2 linux/amd64", 2),
            ("linux/arm64 linux/amd64/v2 linux/amd64/v3", 1),
            ("linux/arm64 linux/s390x", 0),
        ] {
            let all: Vec<Platform> = members.split(' ').map(|part| part.parse().unwrap()).collect();
            assert_eq!(runnable(&all, &machine), expected, "{members}");
        }
    }
}
