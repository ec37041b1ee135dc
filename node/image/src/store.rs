//! The image store: the images, their names and their users.

use crate::content::{Content, ContentError, TmpPath};
use crate::image::{Image, Layer, RootfsLayers};
use crate::index::{ImageRecord, Index, IndexError, KeepReason, Origin};
use crate::layer::LayerError;
use crate::manifest::ParsedConfig;
use crate::rebuild;
use crate::verify::Verified;
use nix::fcntl::{Flock, FlockArg};
use parking_lot::Mutex;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::{Reference, ReferenceError};
use shoal_model::image::stack_images::stack_of;
use shoal_spawn::semaphores::Semaphores;
use shoal_tree::unpack::UnpackLimits;
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::path::PathBuf;
use std::sync::{Arc, Weak};

/// Maximum number of layers that are transferred and unpacked concurrently, across all pulls.
pub const LAYERS_AT_ONCE_MAX: usize = 3;

/// How to open a store.
#[derive(Debug, Clone, Default)]
pub struct ImageStoreOptions {
    /// Where everything is kept: `<data-root>/images`.
    pub root: PathBuf,
    pub registries: crate::registry_settings::SharedRegistrySettings,
    /// Overrides [`LAYERS_AT_ONCE_MAX`].
    pub layers_at_once: Option<std::num::NonZeroU16>,
    /// Extra CA certificates as Docker keeps them: `<dir>/<host[:port]>/*.crt`.
    pub certs_dir: Option<PathBuf>,
    /// Limits for one layer.
    pub limits: UnpackLimits,
    /// Restricts which registries may be contacted.
    pub reach: shoal_http::Reach,
}

/// Why the store can't be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The list of images can't be read.
    #[error(transparent)]
    Index(#[from] IndexError),
    /// Another daemon has the store open.
    #[error("the image store `{}` is in use by another process", path.display())]
    InUse { path: PathBuf },
}

/// Why no image was found.
#[derive(Debug, thiserror::Error)]
pub enum ResolveError {
    /// Nothing has this name or id.
    #[error("No such image: {name}")]
    NotFound { name: String },
    /// The id prefix matches more than one image.
    #[error("image id `{prefix}` is ambiguous: {count} images begin with it")]
    Ambiguous {
        prefix: String,
        /// How many match.
        count: usize,
    },
    /// The text is neither a name nor an id.
    #[error("`{name}`")]
    Reference {
        name: String,
        #[source]
        err: ReferenceError,
    },
    #[error(
        "image with reference {name} was found but its platform ({own}) does not match the specified platform ({wanted})"
    )]
    Platform { name: String, own: String, wanted: String },
    /// The image's configuration can't be read.
    #[error(
        "the configuration of image `{name}` is damaged: remove the image, or pull or load it again"
    )]
    Damaged { name: String },
}

/// Why an image could not be tagged.
#[derive(Debug, thiserror::Error)]
pub enum TagError {
    #[error(transparent)]
    Resolve(#[from] ResolveError),
    /// A name with a digest can't be assigned manually.
    #[error("refusing to create a tag with a digest reference")]
    DigestReference,
    /// Reading or writing the store's files failed.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The worker thread failed.
    #[error("the worker thread failed")]
    Thread(#[from] tokio::task::JoinError),
}

/// Why a root file system could not be prepared.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    /// A layer could not be unpacked.
    #[error("failed to unpack layer {layer} of image {id}")]
    Layer {
        id: Digest,
        /// The layer's blob.
        layer: Digest,
        #[source]
        err: Box<LayerError>,
    },
    /// Reading or writing the store's files failed.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The worker thread failed.
    #[error("the worker thread failed")]
    Thread(#[from] tokio::task::JoinError),
}

/// The images of this node. Cheap to clone.
#[derive(Debug, Clone)]
pub struct ImageStore {
    pub(crate) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(crate) struct Inner {
    pub(crate) verified: Verified,
    pub(crate) content: Arc<Content>,
    pub(crate) options: ImageStoreOptions,
    /// Limits the layers in progress, separately for each registry. Any user who deploys can
    /// specify a slow registry, and that must not delay pulls from other registries.
    pub(crate) permits: Semaphores<Option<String>>,
    /// Held while a layer is compressed, so that only one layer is compressed at a time, using all
    /// CPUs.
    pub(crate) compressing: Arc<tokio::sync::Mutex<()>>,
    /// Held while the image list changes and during garbage collection.
    writer: Mutex<()>,
    index: Mutex<Arc<Index>>,
    configs: Mutex<HashMap<Digest, Arc<ParsedConfig>>>,
    uses: Mutex<Uses>,
    layer_locks: Mutex<HashMap<Digest, Weak<tokio::sync::Mutex<()>>>>,
    pub(crate) changed: tokio::sync::watch::Sender<()>,
    /// A file lock that is held for as long as this process has the store open. `Flock` unlocks it
    /// on drop. Merely closing the file would not, because a child that is being spawned has a copy
    /// of the descriptor.
    _lock: Flock<File>,
}

#[derive(Debug, Default)]
struct Uses {
    /// Reference counts of the blobs and snapshots that are being added or are in use.
    holds: BTreeMap<Digest, usize>,
    /// Maps each image to the owners of its leases.
    leases: BTreeMap<Digest, Vec<String>>,
}

impl ImageStore {
    /// Opens or creates the store, and removes anything that a crash left incomplete. Blocks.
    ///
    /// # Errors
    /// [`OpenError`]: the directory can't be used, another process has it, or the list of images is
    /// of a newer program.
    pub fn open(options: ImageStoreOptions) -> Result<Self, OpenError> {
        crate::content::make_dir(&options.root)?;
        let lock_path = options.root.join("lock");
        let lock =
            File::create(&lock_path).map_err(|err| ContentError::io("create", &lock_path, err))?;
        let Ok(lock) = Flock::lock(lock, FlockArg::LockExclusiveNonblock) else {
            return Err(OpenError::InUse { path: options.root });
        };
        let layers_at_once = options.layers_at_once.map_or(LAYERS_AT_ONCE_MAX, |n| n.get().into());
        let content = Content::open(&options.root)?;
        let (index, rebuilt) = match Index::read(&content) {
            Err(IndexError::Damaged { reason, .. }) => (rebuild::rebuild(&content, &reason)?, true),
            Ok(_) if rebuild::is_list_lost(&content)? => {
                (rebuild::rebuild(&content, "it is missing")?, true)
            }
            read => (read?, false),
        };
        let inner = Inner {
            content,
            verified: Verified::default(),
            options,
            permits: Semaphores::new(layers_at_once),
            compressing: Arc::default(),
            writer: Mutex::new(()),
            configs: Mutex::new(HashMap::new()),
            index: Mutex::new(Arc::new(index)),
            uses: Mutex::new(Uses::default()),
            layer_locks: Mutex::new(HashMap::new()),
            changed: tokio::sync::watch::Sender::new(()),
            _lock: lock,
        };
        if !rebuilt {
            // Garbage is not collected after a rebuild, because content that the rebuilt list omits
            // may still be needed, especially by containers.
            inner.collect_garbage()?;
        }
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Damaged image lists that were renamed and have not been removed yet. Blocks.
    ///
    /// # Errors
    /// The directory can't be read.
    pub fn damaged_lists(&self) -> Result<Vec<PathBuf>, ContentError> {
        rebuild::damaged_lists(self.inner.content.root())
    }

    /// Finds an image by name, name with digest, full id, or unique prefix of its id.
    ///
    /// # Errors
    /// [`ResolveError`].
    pub fn resolve(&self, name_or_id: &str) -> Result<Image, ResolveError> {
        let id = self.inner.find(name_or_id).map(|(id, _)| id).or_else(|err| {
            // The digest alone is tried next. A service may be pinned to the manifest of an image
            // that was made here, and whose tag has since moved to another image.
            let digest = Reference::parse(name_or_id).ok().and_then(|name| name.digest().cloned());
            digest.and_then(|digest| self.inner.index().pinned(&digest).cloned()).ok_or(err)
        })?;
        let name = || name_or_id.to_owned();
        let image = self.inner.image(&id).ok_or_else(|| ResolveError::Damaged { name: name() })?;
        // Any digest can be appended to any name, so check that a name in one stack does not
        // resolve to an image from outside that stack.
        let pinned = Reference::parse(name_or_id).ok().filter(|name| name.digest().is_some());
        match pinned.as_ref().and_then(stack_of) {
            Some(stack) if image.stack() != Some(stack.as_str()) => {
                Err(ResolveError::NotFound { name: name() })
            }
            _ => Ok(image),
        }
    }

    /// Every listed image whose configuration can be read, in the order of ids.
    pub fn list(&self) -> Vec<Image> {
        let index = self.inner.index();
        index
            .images
            .keys()
            .filter(|id| *index.standing(id) == KeepReason::Listed)
            .filter_map(|id| self.inner.image(id))
            .collect()
    }

    /// Adds a name to an image. If another image has that name, the name moves.
    ///
    /// # Errors
    /// [`TagError`].
    pub async fn tag(&self, id: &Digest, reference: &Reference) -> Result<(), TagError> {
        if reference.digest().is_some() {
            return Err(TagError::DigestReference);
        }
        let inner = Arc::clone(&self.inner);
        let id = id.clone();
        let name = reference.without_digest();
        shoal_spawn::spawn_blocking(move || {
            inner.change(|index| {
                if !index.images.contains_key(&id) {
                    let name = id.to_string();
                    return Err(ResolveError::NotFound { name }.into());
                }
                index.tag(&id, name);
                Ok(())
            })
        })
        .await?
    }

    /// Returns the layer directories for overlayfs. Missing ones are first unpacked from their
    /// blobs.
    ///
    /// # Errors
    /// [`PrepareError`].
    pub async fn prepare_rootfs(&self, image: &Image) -> Result<RootfsLayers, PrepareError> {
        let _hold = self.inner.hold(layer_names(&image.layers));
        let mut below: Vec<Digest> = Vec::new();
        let mut lower = Vec::new();
        if image.layers.is_empty() {
            lower.push(self.empty_layer());
        }
        for layer in image.layers.iter() {
            let present = self.inner.content.snapshot(&layer.chain_id)?;
            let info = match present {
                Some(info) => info,
                None => {
                    let unpacked = self.unpack_again(layer, &below).await;
                    unpacked.map_err(|err| PrepareError::Layer {
                        id: image.id.clone(),
                        layer: layer.blob.clone(),
                        err: Box::new(err),
                    })?
                }
            };
            if info.opaque_root {
                // overlayfs ignores the opaque mark on a layer's root, so the layers below are left
                // out here.
                lower.clear();
            }
            lower.push(self.inner.content.short_link(&layer.chain_id)?);
            below.push(layer.chain_id.clone());
        }
        lower.reverse();
        Ok(RootfsLayers { lower })
    }

    /// A directory that stands in for the layers of an image that has none.
    pub fn empty_layer(&self) -> PathBuf {
        self.inner.content.root().join("empty")
    }

    /// Keeps an image and its layers until the lease is dropped. `holder` is a container id,
    /// reported on any attempt to remove the image.
    ///
    /// # Errors
    /// [`ResolveError::NotFound`] when the image is gone.
    pub fn lease(&self, image: &Image, holder: &str) -> Result<ImageLease, ResolveError> {
        let _writer = self.inner.writer.lock();
        if !self.inner.index().images.contains_key(&image.id) {
            return Err(ResolveError::NotFound { name: image.id.to_string() });
        }
        Ok(self.inner.lease(&image.id, holder))
    }

    /// Opens a blob of some image, unverified, to send it to another node.
    ///
    /// # Errors
    /// [`ContentError::Missing`] when the store does not have it.
    pub fn open_blob(&self, digest: &Digest) -> Result<File, ContentError> {
        self.inner.content.open_blob(digest)
    }
}

/// Keeps an image and its layers while something uses them; ends when dropped.
#[derive(Debug)]
pub struct ImageLease {
    pub(crate) inner: Arc<Inner>,
    pub(crate) image: Digest,
    pub(crate) holder: String,
}

impl Drop for ImageLease {
    fn drop(&mut self) {
        let mut uses = self.inner.uses.lock();
        if let Some(holders) = uses.leases.get_mut(&self.image) {
            if let Some(at) = holders.iter().position(|h| *h == self.holder) {
                holders.remove(at);
            }
            if holders.is_empty() {
                uses.leases.remove(&self.image);
            }
        }
    }
}

/// Protects blobs and snapshots from garbage collection until it is dropped.
#[derive(Debug)]
pub(crate) struct Hold {
    inner: Arc<Inner>,
    names: Vec<Digest>,
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut uses = self.inner.uses.lock();
        for name in &self.names {
            if let Some(count) = uses.holds.get_mut(name) {
                *count -= 1;
                if *count == 0 {
                    uses.holds.remove(name);
                }
            }
        }
    }
}

/// Returns the blob digest and the snapshot's chain id of each of these layers.
pub(crate) fn layer_names(layers: &[Layer]) -> Vec<Digest> {
    let names = layers.iter().flat_map(|l| [l.blob.clone(), l.chain_id.clone()]);
    names.collect()
}

impl Inner {
    pub(crate) fn index(&self) -> Arc<Index> {
        Arc::clone(&self.index.lock())
    }

    pub(crate) fn hold(self: &Arc<Self>, names: Vec<Digest>) -> Hold {
        // The writer's lock is taken first, so that a garbage collection either sees this hold or
        // has already finished.
        let _writer = self.writer.lock();
        let mut uses = self.uses.lock();
        for name in &names {
            *uses.holds.entry(name.clone()).or_default() += 1;
        }
        Hold { inner: Arc::clone(self), names }
    }

    /// Returns the lock of a layer. Only one caller at a time works on the layer, and those that
    /// waited then find the work done.
    pub(crate) fn layer_lock(&self, chain: &Digest) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.layer_locks.lock();
        locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(lock) = locks.get(chain).and_then(Weak::upgrade) {
            return lock;
        }
        let lock = Arc::new(tokio::sync::Mutex::new(()));
        locks.insert(chain.clone(), Arc::downgrade(&lock));
        lock
    }

    /// Updates the image list. The change is written to disk before readers can see it.
    pub(crate) fn change<T, E: From<ContentError>>(
        &self,
        change: impl FnOnce(&mut Index) -> Result<T, E>,
    ) -> Result<T, E> {
        let _writer = self.writer.lock();
        let mut index = Index::clone(&self.index());
        let result = change(&mut index)?;
        index.write(&self.content)?;
        *self.index.lock() = Arc::new(index);
        self.changed.send_replace(());
        Ok(result)
    }

    /// Adds an image whose blobs and snapshots are in place.
    pub(crate) fn add_image(
        &self,
        id: &Digest,
        record: ImageRecord,
        config: ParsedConfig,
        names: &[Reference],
        origin: Option<Origin>,
    ) -> Result<(), ContentError> {
        self.configs.lock().insert(id.clone(), Arc::new(config));
        self.change(|index| {
            let manifest = record.manifest.clone();
            if let Some(old) = index.images.insert(id.clone(), record)
                && old.manifest != manifest
            {
                // Services may be pinned to the image's old manifest or indexes, so their digests
                // are remembered.
                let shared = &mut index.notes_mut(id).shared;
                shared
                    .twins
                    .extend(std::mem::take(&mut shared.indexes).into_iter().chain([old.manifest]));
            }
            let notes = index.notes_mut(id);
            notes.standing = KeepReason::Listed;
            if let Some(mut origin) = origin {
                let before = notes.origin.take().filter(|before| before.top == origin.top);
                origin.kept.extend(before.into_iter().flat_map(|before| before.kept));
                origin.kept.sort();
                origin.kept.dedup();
                notes.origin = Some(origin);
            }
            let is_own = names.iter().all(|name| name.digest().is_none());
            for name in names {
                match name.digest() {
                    Some(digest) => {
                        index.digests.insert(name.with_digest(digest.clone()), id.clone());
                    }
                    None => index.move_name(name.clone(), id, is_own),
                }
            }
            index.notes_mut(id).shared.borrowed = false;
            Ok(())
        })
    }

    pub(crate) fn config(&self, id: &Digest) -> Option<Arc<ParsedConfig>> {
        if let Some(config) = self.configs.lock().get(id) {
            return Some(Arc::clone(config));
        }
        let parsed = self.content.read_document(id).map_err(|err| {
            tracing::warn!(image = %id, %err, "image configuration is damaged");
        });
        let parsed = ParsedConfig::parse(&parsed.ok()?).map_err(|err| {
            tracing::warn!(image = %id, %err, "image configuration is malformed");
        });
        let parsed = Arc::new(parsed.ok()?);
        self.configs.lock().insert(id.clone(), Arc::clone(&parsed));
        Some(parsed)
    }

    pub(crate) fn image(&self, id: &Digest) -> Option<Image> {
        let index = self.index();
        let record = index.images.get(id)?;
        let parsed = self.config(id)?;
        let of = |names: &BTreeMap<Reference, Digest>| -> Vec<String> {
            let own = names.iter().filter(|(_, image)| *image == id);
            own.map(|(name, _)| name.familiar()).collect()
        };
        Some(Image {
            id: id.clone(),
            manifest: record.manifest.clone(),
            config: Arc::new(parsed.config.clone()),
            docker: Arc::new(parsed.docker.clone()),
            repo_tags: of(&index.names),
            repo_digests: of(&index.digests),
            size: record.layers.iter().map(|layer| layer.unpacked_bytes).sum(),
            created: parsed.created,
            layers: record.layers.clone().into(),
            json: Arc::clone(&parsed.json),
            parent: index.notes.get(id).and_then(|notes| notes.parent.clone()),
            tagged: index.notes.get(id).and_then(|notes| notes.tagged),
            retired: matches!(index.standing(id), KeepReason::Retired(_)),
        })
    }

    /// Looks up an image. Returns its id, and the matching name if it was found by name.
    pub(crate) fn find(&self, text: &str) -> Result<(Digest, Option<Reference>), ResolveError> {
        let index = self.index();
        let not_found = || ResolveError::NotFound { name: text.to_owned() };
        if let Ok(id) = text.parse::<Digest>() {
            // A digest from a registry is accepted as an id too, because `buildx build --push`
            // writes that into its image id file.
            let pushed = || index.digests.iter().find(|(name, _)| name.digest() == Some(&id));
            return if index.images.contains_key(&id) {
                Ok((id, None))
            } else {
                pushed().map(|(_, id)| (id.clone(), None)).ok_or_else(not_found)
            };
        }
        let reference = Reference::parse(text);
        if let Ok(reference) = &reference {
            let (names, key) = match reference.digest() {
                Some(digest) => (&index.digests, reference.with_digest(digest.clone())),
                None => (&index.names, reference.clone()),
            };
            if let Some(id) = names.get(&key) {
                return Ok((id.clone(), Some(key)));
            }
        }
        let prefix = text.strip_prefix("sha256:").unwrap_or(text);
        if prefix.is_empty() || !prefix.bytes().all(|b| b.is_ascii_hexdigit()) {
            return match reference {
                Err(err) => Err(ResolveError::Reference { name: text.to_owned(), err }),
                Ok(_) => Err(not_found()),
            };
        }
        let mut found = index.images.keys().filter(|id| id.hex().starts_with(prefix));
        match (found.next(), found.count()) {
            (None, _) => Err(not_found()),
            (Some(id), 0) => Ok((id.clone(), None)),
            (Some(_), more) => {
                Err(ResolveError::Ambiguous { prefix: text.to_owned(), count: more + 1 })
            }
        }
    }

    /// The owners of an image's leases.
    pub(crate) fn holders(&self, id: &Digest) -> Vec<String> {
        self.uses.lock().leases.get(id).cloned().unwrap_or_default()
    }

    /// A lease on an image that exists or is about to be added.
    pub(crate) fn lease(self: &Arc<Self>, id: &Digest, holder: &str) -> ImageLease {
        self.uses.lock().leases.entry(id.clone()).or_default().push(holder.to_owned());
        ImageLease { inner: Arc::clone(self), image: id.clone(), holder: holder.to_owned() }
    }

    /// Removes blobs and snapshots that are neither referenced by the image list nor protected by a
    /// `Hold`. Returns the removed snapshots.
    pub(crate) fn collect_garbage(&self) -> Result<Vec<Digest>, ContentError> {
        let mut rubbish = Vec::new();
        let mut gone = Vec::new();
        {
            let _writer = self.writer.lock();
            let index = self.index();
            self.configs.lock().retain(|id, _| index.images.contains_key(id));
            let uses = self.uses.lock();
            let blobs = index.blobs();
            let chains = index.chains();
            for algorithm in [crate::Algorithm::Sha256, crate::Algorithm::Sha512] {
                for name in file_names(&self.content.blobs_dir(algorithm))? {
                    let digest = format!("{}:{name}", algorithm.name()).parse::<Digest>();
                    let path = self.content.blobs_dir(algorithm).join(name);
                    if !digest.is_ok_and(|d| blobs.contains(&d) || uses.holds.contains_key(&d)) {
                        self.set_aside(path, &mut rubbish)?;
                    }
                }
            }
            for name in file_names(&self.content.snapshots_dir())? {
                // Every chain id is a SHA-256, except for a lowest layer whose diff id is a
                // SHA-512.
                let ids = ["sha256", "sha512"].map(|a| format!("{a}:{name}").parse::<Digest>());
                let id = ids.into_iter().find_map(Result::ok);
                let path = self.content.snapshots_dir().join(name);
                if !id.as_ref().is_some_and(|d| chains.contains(d) || uses.holds.contains_key(d)) {
                    self.set_aside(path, &mut rubbish)?;
                    gone.extend(id);
                }
            }
        }
        for link in file_names(&self.content.links_dir())? {
            let link = self.content.links_dir().join(link);
            if !link.exists() {
                crate::content::remove_tree(&link)?;
            }
        }
        drop(rubbish);
        Ok(gone)
    }

    /// Moves a file to a temporary path. It is deleted when `rubbish` is dropped, outside of any
    /// lock.
    fn set_aside(&self, path: PathBuf, rubbish: &mut Vec<TmpPath>) -> Result<(), ContentError> {
        let aside = self.content.tmp_path();
        fs::rename(&path, &aside).map_err(|err| ContentError::io("rename", path, err))?;
        rubbish.push(TmpPath(aside));
        Ok(())
    }
}

fn file_names(dir: &std::path::Path) -> Result<Vec<String>, ContentError> {
    let fail = |err| ContentError::io("list", dir, err);
    let mut names = Vec::new();
    for entry in fs::read_dir(dir).map_err(fail)? {
        names.push(entry.map_err(fail)?.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_closed_store_opens_while_a_child_still_has_its_descriptor() {
        let dir = tempfile::tempdir().unwrap();
        let options = ImageStoreOptions { root: dir.path().to_owned(), ..Default::default() };
        let store = ImageStore::open(options.clone()).unwrap();
        let _inherited = store.inner._lock.try_clone().unwrap();
        drop(store);
        ImageStore::open(options).unwrap();
    }
}
