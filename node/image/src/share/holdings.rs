//! The images that this node can serve to other nodes.

use crate::content::ContentError;
use crate::image::Image;
use crate::index::{Index, KeepReason, Origin};
use crate::manifest::{DOCKER_MANIFEST, OCI_MANIFEST};
use crate::store::{ImageStore, Inner};
use shoal_model::image::digest::Digest;
use shoal_model::image::hash::sha256;
use shoal_model::image::reference::Reference;
use shoal_model::image::stack_images::{ReleaseImage, StackImage, stack_of};
use shoal_model::messages::images::{
    HOLDINGS_MAX, HeldImage, IndexPin, NAMES_PER_IMAGE_MAX, PLATFORMS_PER_IMAGE_MAX, Pin,
    Provenance,
};
use shoal_model::spec::Platform;
use std::collections::BTreeMap;
use tokio::sync::watch;

/// The parts of an image that is in the store.
#[derive(Debug)]
pub struct Inventory {
    pub documents: Vec<Vec<u8>>,
    /// The blobs of the image's layers, including those of the other platforms that are stored for
    /// it.
    pub blobs: Vec<Digest>,
    pub tags: Vec<Reference>,
}

impl ImageStore {
    /// Returns a watch that is notified whenever the image list changes.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.inner.changed.subscribe()
    }

    /// Returns the images in the image list. If there are too many, those without a name are left
    /// out first. Blocks.
    pub fn holdings(&self) -> Vec<HeldImage> {
        let index = self.inner.index();
        let mut names: BTreeMap<&Digest, Vec<&Reference>> = BTreeMap::new();
        for (name, id) in index.names.iter().chain(&index.digests) {
            names.entry(id).or_default().push(name);
        }
        let nameless = index.images.keys().filter(|id| !names.contains_key(id));
        let ids = names.keys().copied().chain(nameless);
        let listed = ids.filter(|id| *index.standing(id) == KeepReason::Listed);
        let holding = |id| self.inner.holding(&index, id, names.get(id).map_or(&[], Vec::as_slice));
        listed.filter_map(holding).take(HOLDINGS_MAX).collect()
    }

    /// Returns the listed images that were built for a stack, except those that were also given a
    /// name outside of that stack. Blocks.
    pub fn stack_images(&self) -> Vec<StackImage> {
        let index = self.inner.index();
        let own = self.list().into_iter().filter(is_only_of_its_stack);
        own.map(|image| described(&index, &image)).take(HOLDINGS_MAX).collect()
    }

    /// Returns the images that were passed to [`Self::note_releases`]. A stack's image is left out
    /// once it has been given a name outside of that stack. Blocks.
    pub fn releases(&self) -> Vec<ReleaseImage> {
        let index = self.inner.index();
        let all =
            self.list().into_iter().filter(|it| it.stack().is_none() || is_only_of_its_stack(it));
        let releases = all.filter_map(|image| {
            let notes = index.notes.get(&image.id)?;
            Some(ReleaseImage {
                service: notes.service.clone()?,
                is_borrowed: notes.shared.borrowed && image.repo_tags.is_empty(),
                image: described(&index, &image),
            })
        });
        releases.take(HOLDINGS_MAX).collect()
    }

    /// Records, for each of these images, the name of the service that uses it. Blocks.
    ///
    /// # Errors
    /// The list of images can't be written.
    pub fn note_releases(&self, images: &BTreeMap<Reference, String>) -> Result<(), ContentError> {
        let index = self.inner.index();
        let found = images.iter().filter_map(|(name, service)| {
            Some((self.ids_of(std::iter::once(name)).pop_first()?, service))
        });
        let new: Vec<_> = found
            .filter(|(id, _)| index.notes.get(id).is_none_or(|it| it.service.is_none()))
            .collect();
        if new.is_empty() {
            return Ok(());
        }
        self.inner.change(|changed| {
            for (id, service) in new {
                if changed.images.contains_key(&id) {
                    changed.notes_mut(&id).service = Some(service.clone());
                }
            }
            Ok(())
        })
    }

    /// Whether some images may belong to releases from before this node started to record releases.
    pub fn lacks_past_releases(&self) -> bool {
        let index = self.inner.index();
        !index.has_past_releases && !index.images.is_empty()
    }

    /// Like [`Self::note_releases`], and also marks the backfill of past releases as complete.
    /// Blocks.
    ///
    /// # Errors
    /// The list of images can't be written.
    pub fn note_past_releases(
        &self,
        images: &BTreeMap<Reference, String>,
    ) -> Result<(), ContentError> {
        self.note_releases(images)?;
        self.inner.change(|changed| {
            changed.has_past_releases = true;
            Ok(())
        })
    }

    /// Whether a container (running or stopped) or a build uses the image with this id.
    pub fn is_in_use(&self, id: &Digest) -> bool {
        !self.inner.holders(id).is_empty()
    }

    /// Returns the image with this tag, if the tag was set on this node. The tag comes first among
    /// the result's names. Blocks.
    pub fn made_here(&self, name: &Reference) -> Option<HeldImage> {
        let index = self.inner.index();
        let id = index.names.get(name)?;
        let digests = index.digests.iter().filter(|(_, image)| *image == id);
        let names: Vec<_> = [name].into_iter().chain(digests.map(|(name, _)| name)).collect();
        let held = self.inner.holding(&index, id, &names)?;
        (held.names.first()?.1 == Provenance::Made).then_some(held)
    }

    /// Returns the parts of the image with this manifest or index digest. The digest may also be
    /// that of another platform's manifest that is stored for the image. Blocks.
    ///
    /// # Errors
    /// A document can't be read.
    pub fn inventory(&self, image: &Digest) -> Result<Option<Inventory>, ContentError> {
        let index = self.inner.index();
        let keeps_it = |id: &&Digest| {
            *index.standing(id) == KeepReason::Listed
                && index.origin(id).is_some_and(|origin| origin.kept.contains(image))
        };
        let id = index.pinned(image).or_else(|| index.images.keys().find(keeps_it));
        let Some((id, record)) = id.and_then(|id| index.images.get_key_value(id)) else {
            return Ok(None);
        };
        let mut documents: Vec<_> =
            [id, &record.manifest].into_iter().chain(index.indexes(id)).cloned().collect();
        let mut blobs: Vec<_> = record.layers.iter().map(|layer| layer.blob.clone()).collect();
        if let Some((top, others)) = self.inner.kept_platforms(&index, id) {
            let asked =
                others.into_iter().filter(|other| [&top.digest, &other.digest].contains(&image));
            for other in asked.take(PLATFORMS_PER_IMAGE_MAX) {
                // The first blob is the configuration.
                let mut parts = other.blobs.into_iter();
                documents.extend(parts.next().into_iter().chain([other.digest]));
                blobs.extend(parts);
            }
        }
        let documents = documents.iter().map(|digest| self.inner.content.read_document(digest));
        let tags = index.names.iter().filter(|(_, image)| *image == id);
        Ok(Some(Inventory {
            documents: documents.collect::<Result<_, _>>()?,
            blobs,
            tags: tags.map(|(name, _)| name.clone()).collect(),
        }))
    }

    /// The id of the listed image that this manifest or index describes.
    pub fn pinned(&self, image: &Digest) -> Option<Digest> {
        self.inner.index().pinned(image).cloned()
    }

    /// For an image that came from other nodes with the index `top`, returns the manifests of that
    /// index that are missing on this node. Blocks.
    pub fn missing_platforms(&self, top: &Digest) -> Vec<Digest> {
        let index = self.inner.index();
        let has_origin = |id| index.origin(id).is_some_and(|origin| origin.top == *top);
        if index.pinned(top).is_none_or(has_origin) {
            return Vec::new();
        }
        let list = self.inner.listed_in(top).into_iter().flat_map(|(_, list)| list);
        list.filter(|variant| !variant.is_available()).map(|variant| variant.digest).collect()
    }

    /// For an image that came from other nodes with the index `top`, retains those of its platforms
    /// that are on this node, as is done for an image loaded from an archive. Blocks.
    ///
    /// # Errors
    /// The list of images can't be written.
    pub fn keep_platforms(&self, top: &Digest) -> Result<(), ContentError> {
        let Some((_, list)) = self.inner.listed_in(top) else { return Ok(()) };
        let index = self.inner.index();
        let Some(id) = index.pinned(top).filter(|id| index.origin(id).is_none()) else {
            return Ok(());
        };
        let whole = list.into_iter().filter(|variant| !variant.blobs.is_empty());
        let kept = whole.flat_map(|variant| variant.blobs.into_iter().chain([variant.digest]));
        self.inner.change(|changed| {
            if let Some(manifest) = changed.images.get(id).map(|record| record.manifest.clone()) {
                let origin = Origin { manifest, top: top.clone(), kept: kept.collect() };
                changed.notes_mut(id).origin = Some(origin);
            }
            Ok(())
        })
    }

    /// The id and the tags of the image whose own manifest or index has this digest.
    pub fn listed_as(&self, image: &Digest) -> Option<(Digest, Vec<Reference>)> {
        let index = self.inner.index();
        let is_own = |id: &&Digest| {
            index.images.get(*id).is_some_and(|it| it.manifest == *image)
                || index.indexes(id).any(|digest| digest == image)
        };
        let id = index.pinned(image).filter(is_own)?;
        let tags = index.names.iter().filter(|(_, named)| *named == id);
        Some((id.clone(), tags.map(|(name, _)| name.clone()).collect()))
    }

    /// Returns the usage of the store's file system in percent: of its space or of its inodes,
    /// whichever is higher. Blocks.
    pub fn disk_percent(&self) -> Option<u64> {
        let disk = nix::sys::statvfs::statvfs(self.inner.content.root()).ok()?;
        let used = disk.blocks().saturating_sub(disk.blocks_free());
        let space = (used * 100).checked_div(used + disk.blocks_available());
        let used = disk.files().saturating_sub(disk.files_free());
        space.max(used.saturating_mul(100).checked_div(disk.files()))
    }
}

fn names_of(image: &Image) -> impl Iterator<Item = Reference> {
    image.repo_tags.iter().chain(&image.repo_digests).filter_map(|name| Reference::parse(name).ok())
}

fn is_only_of_its_stack(image: &Image) -> bool {
    image.stack().is_some()
        && names_of(image).all(|name| stack_of(&name).as_deref() == image.stack())
}

fn described(index: &Index, image: &Image) -> StackImage {
    let mut tags: Vec<_> = names_of(image).collect();
    let pinned = tags.iter().filter_map(Reference::digest);
    let twins = index.notes.get(&image.id).into_iter().flat_map(|notes| &notes.shared.twins);
    let kept = index.origin(&image.id).into_iter().flat_map(|origin| &origin.kept);
    let digests = pinned.chain([&image.manifest]).chain(index.indexes(&image.id));
    let digests = digests.chain(twins).chain(kept).cloned().collect();
    tags.retain(|name| name.digest().is_none());
    let stack = image.stack().unwrap_or_default().to_owned();
    StackImage { stack, id: image.id.clone(), digests, tags, tagged: image.tagged }
}

impl Inner {
    fn holding(&self, index: &Index, id: &Digest, names: &[&Reference]) -> Option<HeldImage> {
        let record = index.images.get(id)?;
        let config = self.config(id)?;
        let shared = index.notes.get(id).map(|notes| notes.shared.clone()).unwrap_or_default();
        let (digests, tags): (Vec<&Reference>, Vec<&Reference>) =
            names.iter().partition(|name| name.digest().is_some());
        let provenance = |tag: &Reference| match digests
            .iter()
            .any(|other| other.repository() == tag.repository())
        {
            false => Provenance::Made,
            true if shared.home_made => Provenance::Copied,
            true => Provenance::Pulled,
        };
        let is_dockers = record.layers.iter().any(|layer| layer.media_type.contains("docker"));
        let pin = Pin {
            digest: record.manifest.clone(),
            media_type: if is_dockers { DOCKER_MANIFEST } else { OCI_MANIFEST }.to_owned(),
            bytes: self.content.blob_path(&record.manifest).metadata().ok()?.len(),
            platform: Platform {
                os: config.config.os().to_string(),
                architecture: config.config.architecture().to_string(),
            },
        };
        let some = names.iter().take(NAMES_PER_IMAGE_MAX);
        let named_at =
            some.clone().map(|name| index.named_at.get(*name).copied().unwrap_or_default());
        let essence = || sha256(format!("{}{}", config.json["config"], config.json["rootfs"]));
        Some(HeldImage {
            named_at: named_at.collect(),
            essence: (!tags.is_empty()).then(essence),
            index: self.index_pin(index, id, &pin),
            pin,
            aliases: index.indexes(id).take(NAMES_PER_IMAGE_MAX).cloned().collect(),
            names: some.map(|name| ((*name).clone(), provenance(name))).collect(),
            home_made: shared.home_made || digests.is_empty(),
            borrowed: shared.borrowed && tags.is_empty(),
        })
    }

    /// Returns the image's index, if the image is also stored for an architecture other than that
    /// of `own`.
    fn index_pin(&self, index: &Index, id: &Digest, own: &Pin) -> Option<IndexPin> {
        let (top, others) = self.kept_platforms(index, id)?;
        let mut manifests = vec![own.clone()];
        for other in others {
            // The architecture's variant is dropped, because nodes don't report theirs.
            let exact = other.platform();
            let platform = Platform::new(&exact.os, exact.parts().0, "");
            if manifests.iter().all(|known| known.platform != platform) {
                manifests.push(Pin {
                    media_type: other.descriptor["mediaType"]
                        .as_str()
                        .unwrap_or_default()
                        .to_owned(),
                    bytes: other.descriptor["size"].as_u64().unwrap_or_default(),
                    digest: other.digest,
                    platform,
                });
            }
        }
        manifests.truncate(PLATFORMS_PER_IMAGE_MAX);
        // The order ends up in the specs of services, so it must be the same on every node.
        manifests.sort_by_key(|manifest| manifest.platform.to_string());
        let media_type = top.media_type.to_owned();
        let bytes = top.bytes.len() as u64;
        (manifests.len() > 1).then_some(IndexPin {
            digest: top.digest,
            media_type,
            bytes,
            manifests,
        })
    }
}
