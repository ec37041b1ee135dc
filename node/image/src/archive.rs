//! Loads images from archives: `docker save` in both forms, OCI archives, OCI layout directories.
//!
//! An archive's manifest comes only at its end, so its files are first spooled to disk under their
//! digests. Files that none of its images need are then deleted.

use crate::content::{Content, ContentError, StagedBlob};
use crate::ensure::{BlobSource, EnsureError};
use crate::feed::{ChunkReader, feed_archive};
use crate::image::LoadedImage;
use crate::index::{ImageRecord, Origin};
use crate::layer::LayerError;
use crate::machine::machine_platform;
use crate::manifest::{
    Descriptor, Document, ImageIndex, Manifest, ManifestError, ParsedConfig, descriptor, layers_of,
    synthesise,
};
use crate::progress::ProgressSink;
use crate::store::{Hold, ImageStore, ResolveError, layer_names};
use crate::variants::{VARIANTS_MAX, Variant, blobs_of};
use serde::{Deserialize, Serialize};
use shoal_model::image::digest::{Algorithm, DOCUMENT_BYTES_MAX, Digest};
use shoal_model::image::hash::{Hasher, sha256};
use shoal_model::image::reference::{Reference, ReferenceError};
use shoal_model::spec::Platform;
use shoal_tree::compression::{Compression, decompressed, magic, read_rest};
use shoal_tree::unpack::clean;
use shoal_tree::{Kind, TarError, TarReader};
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::sync::Arc;
use tokio::io::AsyncRead;

/// Maximum number of files of one image archive.
pub const ARCHIVE_FILES_MAX: usize = 20_000;
/// Maximum number of links that are followed to resolve a path in an archive.
const LINKS_MAX: usize = 8;
const INDEX_DEPTH_MAX: usize = 4;
/// The annotations that contain an image's name in an OCI layout.
pub(crate) const NAME_ANNOTATIONS: [&str; 2] =
    ["io.containerd.image.name", "org.opencontainers.image.ref.name"];

/// Why an archive was not loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The input is not a readable tar archive.
    #[error("failed to read the image archive")]
    Tar(#[from] TarError),
    /// The archive could not be decompressed.
    #[error("failed to decompress the image archive")]
    Decompress(#[source] Box<LayerError>),
    /// The input is a tar archive, but contains no images.
    #[error("the archive contains no image: it has neither a `manifest.json` nor an `index.json`")]
    NotAnImage,
    /// A required file is missing from the archive.
    #[error("the archive is missing `{path}`, which its manifest refers to")]
    Missing { path: String },
    /// A file in the archive does not match the digest in its name.
    #[error(
        "`{path}` in the archive does not match its digest: its content has the digest {found}"
    )]
    WrongDigest {
        path: String,
        /// The digest of the actual content.
        found: Digest,
    },
    #[error("the archive has more than {ARCHIVE_FILES_MAX} files")]
    TooManyFiles,
    /// A JSON document in the archive is malformed.
    #[error("`{path}` in the archive is malformed")]
    Json {
        path: String,
        /// The parser's error, which says where the document is wrong.
        #[source]
        err: serde_json::Error,
    },
    /// An image in the archive can't be used.
    #[error("an image in the archive can't be used")]
    Manifest(#[from] ManifestError),
    /// An image name in the archive is malformed.
    #[error("the archive has the malformed image name `{name}`")]
    Name {
        name: String,
        #[source]
        err: ReferenceError,
    },
    #[error("failed to unpack layer {layer}")]
    Layer {
        layer: Digest,
        #[source]
        err: Box<EnsureError>,
    },
    /// Reading or writing the store's files failed.
    #[error(transparent)]
    Content(#[from] ContentError),
    /// The image was removed concurrently.
    #[error(transparent)]
    Gone(#[from] ResolveError),
    /// The worker thread panicked or was cancelled.
    #[error("the worker thread failed")]
    Thread(#[from] tokio::task::JoinError),
}

/// One entry of a docker archive's `manifest.json`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct DockerEntry {
    pub(crate) config: String,
    #[serde(default)]
    pub(crate) repo_tags: Option<Vec<String>>,
    #[serde(default)]
    pub(crate) layers: Option<Vec<String>>,
}

/// An image from the archive. Its blobs are in the store, and are protected from garbage
/// collection.
struct Found {
    id: Digest,
    config_bytes: Vec<u8>,
    manifest_bytes: Vec<u8>,
    manifest: Manifest,
    config: ParsedConfig,
    names: Vec<Reference>,
    origin: Option<Origin>,
}

impl ImageStore {
    /// Loads all images of an archive, plain or compressed.
    ///
    /// # Errors
    /// [`LoadError`].
    pub async fn load(
        &self,
        tar: impl AsyncRead + Send + Unpin + 'static,
        progress: ProgressSink,
    ) -> Result<Vec<LoadedImage>, LoadError> {
        self.load_platforms(tar, Vec::new(), progress).await
    }

    /// Like [`Self::load`]. If platforms are given, images for other platforms are skipped.
    pub async fn load_platforms(
        &self,
        tar: impl AsyncRead + Send + Unpin + 'static,
        platforms: Vec<Platform>,
        progress: ProgressSink,
    ) -> Result<Vec<LoadedImage>, LoadError> {
        let wanted = Arc::new(());
        let reader = ChunkReader::of(feed_archive(tar, &wanted).await.map_err(TarError::Read)?);
        let inner = Arc::clone(&self.inner);
        let found = shoal_spawn::spawn_blocking(move || {
            let spool = Spool::read_archive(&inner.content, reader)?;
            spool.images(&inner, &platforms)
        });
        let (found, hold) = found.await??;
        self.finish_load(found, hold, &progress).await
    }

    async fn finish_load(
        &self,
        found: Vec<Found>,
        hold: Hold,
        progress: &ProgressSink,
    ) -> Result<Vec<LoadedImage>, LoadError> {
        let mut loaded = Vec::new();
        for image in found {
            match self.load_one(image, progress).await {
                Ok(image) => loaded.push(image),
                Err(err) => {
                    drop(hold);
                    if let Err(err) = self.collect_garbage().await {
                        tracing::warn!(%err, "blobs of a failed load could not be removed");
                    }
                    return Err(err);
                }
            }
        }
        Ok(loaded)
    }

    async fn load_one(
        &self,
        found: Found,
        progress: &ProgressSink,
    ) -> Result<LoadedImage, LoadError> {
        let mut layers = layers_of(&found.manifest, &found.config)?;
        let _hold = self.inner.hold(layer_names(&layers));
        self.ensure_layers(&mut layers, BlobSource::Archive, progress)
            .await
            .map_err(|(layer, err)| LoadError::Layer { layer, err })?;
        let inner = Arc::clone(&self.inner);
        let id = found.id.clone();
        let names = found.names.clone();
        shoal_spawn::spawn_blocking(move || -> Result<(), ContentError> {
            inner.content.put_document(&found.config_bytes)?;
            let record = ImageRecord {
                manifest: inner.content.put_document(&found.manifest_bytes)?,
                layers,
            };
            inner.add_image(&found.id, record, found.config, &found.names, found.origin)
        })
        .await??;
        let image = self.resolve(&id.to_string())?;
        Ok(LoadedImage { image, names })
    }
}

/// An entry of `index.json`, with the manifests that it stands for.
struct Listed {
    entry: Descriptor,
    below: Vec<Variant>,
}

impl Listed {
    fn has(&self, manifest: &Digest) -> bool {
        self.below.iter().any(|variant| variant.digest == *manifest)
    }
}

enum Part {
    File(StagedBlob),
    Link(Vec<u8>),
}

/// The files of an archive, by name.
struct Spool {
    content: Arc<Content>,
    parts: BTreeMap<Vec<u8>, Part>,
    /// The archive's files that have been moved into the store as blobs.
    published: BTreeMap<Vec<u8>, (Digest, u64, &'static str)>,
}

impl Spool {
    fn read_archive(content: &Arc<Content>, reader: ChunkReader) -> Result<Self, LoadError> {
        let decoder = decompressed(reader).map_err(|err| LoadError::Tar(TarError::Read(err)))?;
        Self::read_tar(content, BufReader::with_capacity(shoal_tree::disk::READ_BYTES, decoder))
    }

    fn read_tar(content: &Arc<Content>, source: impl BufRead) -> Result<Self, LoadError> {
        let mut parts = BTreeMap::new();
        let mut tar = TarReader::new(source);
        while let Some(entry) = tar.next_entry()? {
            let Some(path) = clean(&entry.path) else {
                continue;
            };
            let part = match entry.kind {
                Kind::File => {
                    let mut stage = content.stage_blob(algorithm_of(&path))?;
                    loop {
                        let data = tar.fill_buf().map_err(TarError::Read)?;
                        let count = data.len();
                        if count == 0 {
                            break;
                        }
                        stage.write(data)?;
                        stage.write_back();
                        tar.consume(count);
                    }
                    Part::File(stage.finish().closed())
                }
                Kind::HardLink => Part::Link(entry.link),
                Kind::Symlink => {
                    let dir = path.iter().rposition(|b| *b == b'/').map_or(0, |at| at + 1);
                    Part::Link([&path[..dir], &entry.link].concat())
                }
                Kind::Directory | Kind::Fifo | Kind::CharDevice | Kind::BlockDevice => continue,
            };
            parts.insert(path, part);
            if parts.len() > ARCHIVE_FILES_MAX {
                return Err(LoadError::TooManyFiles);
            }
        }
        read_rest(tar.source()).map_err(TarError::Read)?;
        Ok(Self { content: Arc::clone(content), parts, published: BTreeMap::new() })
    }

    /// Moves the blobs into the store and returns the images. The hold protects the blobs from
    /// garbage collection until the images are in the image list.
    fn images(
        mut self,
        inner: &Arc<crate::store::Inner>,
        platforms: &[Platform],
    ) -> Result<(Vec<Found>, Hold), LoadError> {
        // One sync covers all staged files, before any of them gets its final name.
        inner.content.sync()?;
        let staged = self.parts.values().filter_map(|part| match part {
            Part::File(blob) => Some(blob.digest.clone()),
            Part::Link(_) => None,
        });
        let hold = inner.hold(staged.collect());
        let has = |name: &str| self.parts.contains_key(name.as_bytes());
        // Docker's `manifest.json` has only one platform of each image, so `index.json` is
        // preferred when platforms are requested.
        let mut found = match (has("manifest.json"), has("index.json"), platforms) {
            (true, false, _) | (true, true, []) => self.docker_images()?,
            (_, true, _) => self.oci_images(platforms)?,
            (false, false, _) => return Err(LoadError::NotAnImage),
        };
        if let Some(platform) = platforms.first() {
            let first = found.first().map(|image| image.config.check_platform(platform));
            found.retain(|image| {
                platforms.iter().any(|one| image.config.check_platform(one).is_ok())
            });
            first.filter(|_| found.is_empty()).transpose()?;
        }
        let listed = self.listed();
        for image in &mut found {
            if platforms.is_empty() {
                self.prefer_own_platform(image, &listed)?;
            }
            self.keep_origin(image, &listed, platforms)?;
        }
        crate::content::sync_dir(&inner.content.blobs_dir(Algorithm::Sha256))?;
        Ok((found, hold))
    }

    fn docker_images(&mut self) -> Result<Vec<Found>, LoadError> {
        let text = self.read("manifest.json")?;
        let entries: Vec<DockerEntry> = serde_json::from_slice(&text)
            .map_err(|err| LoadError::Json { path: "manifest.json".to_owned(), err })?;
        let mut found = Vec::new();
        let listed = self.listed();
        for entry in entries {
            let config_bytes = self.read(&entry.config)?;
            let mut layers = Vec::new();
            for path in entry.layers.unwrap_or_default() {
                let (digest, size, media_type) = self.publish(&path)?;
                layers.push(descriptor(media_type, digest, size));
            }
            let names =
                entry.repo_tags.unwrap_or_default().into_iter().map(|name| {
                    Reference::parse(&name).map_err(|err| LoadError::Name { name, err })
                });
            let mut names = names.collect::<Result<Vec<_>, _>>()?;
            names.retain(is_tag);
            let id = sha256(&config_bytes);
            let manifest = synthesise((&id, config_bytes.len() as u64), layers);
            let manifest_bytes = serde_json::to_vec(&manifest)
                .map_err(|err| LoadError::Json { path: "manifest".to_owned(), err })?;
            let manifest_bytes = self.original(&manifest, &listed).unwrap_or(manifest_bytes);
            found.push(Found {
                id,
                config: ParsedConfig::parse(&config_bytes)?,
                config_bytes,
                manifest_bytes,
                manifest,
                names,
                origin: None,
            });
        }
        Ok(found)
    }

    /// Returns the archive's original manifest that references the same blobs as `made`, so that an
    /// image keeps its digest.
    fn original(&self, made: &Manifest, listed: &[Listed]) -> Option<Vec<u8>> {
        let blobs = |manifest: &Manifest| -> Vec<_> {
            manifest
                .layers
                .iter()
                .chain([&manifest.config])
                .map(|blob| (blob.digest.clone(), blob.size))
                .collect()
        };
        let digests = listed.iter().flat_map(|one| one.below.iter().map(|variant| &variant.digest));
        let mut documents = digests.filter_map(|digest| self.document(digest).ok());
        documents.find(|bytes| matches!(Document::parse(bytes), Ok(Document::Manifest(own)) if blobs(&own) == blobs(made)))
    }

    /// The entries of `index.json`, if there is one.
    fn listed(&self) -> Vec<Listed> {
        let entries = |bytes: Option<Vec<u8>>| {
            Some(serde_json::from_slice::<ImageIndex>(&bytes?).ok()?.manifests)
        };
        let mut listed = Vec::new();
        let mut left = ARCHIVE_FILES_MAX;
        for entry in entries(self.read("index.json").ok()).unwrap_or_default() {
            let below = entries(self.document(&entry.digest).ok());
            let below = below.unwrap_or_else(|| vec![entry.clone()]);
            let Some(rest) = left.checked_sub(below.len().max(1)) else { break };
            left = rest;
            if below.len() <= VARIANTS_MAX {
                listed.push(Listed { below: below.iter().map(Variant::new).collect(), entry });
            }
        }
        listed
    }

    /// Switches `image` to this machine's platform, if the archive's index has that too. Docker's
    /// `manifest.json` names only the platform of the machine that wrote it.
    fn prefer_own_platform(
        &mut self,
        image: &mut Found,
        listed: &[Listed],
    ) -> Result<(), LoadError> {
        let own = machine_platform();
        let manifest = sha256(&image.manifest_bytes);
        let both = listed.iter().find(|one| {
            one.has(&manifest)
                && one.below.iter().any(|variant| variant.is_for(&own) && self.has(&variant.digest))
        });
        if let Some(both) = both.filter(|_| image.config.check_platform(&own).is_err()) {
            let names = std::mem::take(&mut image.names);
            *image = Found { names, ..self.oci_image(&both.entry, &[own])? };
        }
        Ok(())
    }

    /// Preserves an image's index and its other platforms. Also keeps each name with a digest, if
    /// the archive's content matches that digest.
    fn keep_origin(
        &mut self,
        image: &mut Found,
        listed: &[Listed],
        platforms: &[Platform],
    ) -> Result<(), LoadError> {
        let manifest = sha256(&image.manifest_bytes);
        for Listed { entry, below } in listed.iter().filter(|one| one.has(&manifest)) {
            let name = entry.annotations.get(NAME_ANNOTATIONS[0]);
            let name = name.and_then(|name| Reference::parse(name).ok());
            let proven = name.filter(|name| name.digest() == Some(&entry.digest));
            if entry.digest == manifest && proven.is_none() {
                continue;
            }
            image.names.extend(proven.map(|name| name.with_digest(entry.digest.clone())));
            if image.origin.as_ref().is_some_and(|origin| origin.top != manifest) {
                continue;
            }
            let is_wanted = |variant: &Variant| {
                platforms.is_empty() || platforms.iter().any(|platform| variant.is_for(platform))
            };
            let mut kept = Vec::new();
            for variant in below.iter().filter(|variant| variant.digest != manifest) {
                let subject =
                    below.iter().find(|one| variant.subject.as_ref() == Some(&one.digest));
                let blobs = self.document(&variant.digest).ok().and_then(|bytes| blobs_of(&bytes));
                if let Some(blobs) = blobs.filter(|blobs| blobs.iter().all(|blob| self.has(blob)))
                    && is_wanted(subject.unwrap_or(variant))
                {
                    kept.extend(blobs.into_iter().chain([variant.digest.clone()]));
                }
            }
            for blob in kept.iter().chain([&entry.digest]) {
                self.publish_blob(blob)?;
            }
            image.origin =
                Some(Origin { manifest: manifest.clone(), top: entry.digest.clone(), kept });
        }
        Ok(())
    }

    fn has(&self, digest: &Digest) -> bool {
        self.target(&blob_name(digest)).is_ok()
    }

    fn publish_blob(&mut self, digest: &Digest) -> Result<(), LoadError> {
        let (found, _, _) = self.publish(&blob_name(digest))?;
        expect_digest(&blob_name(digest), digest, found)
    }

    fn oci_images(&mut self, platforms: &[Platform]) -> Result<Vec<Found>, LoadError> {
        let text = self.read("index.json")?;
        let index: ImageIndex = serde_json::from_slice(&text)
            .map_err(|err| LoadError::Json { path: "index.json".to_owned(), err })?;
        let mut found: Vec<Found> = Vec::new();
        for entry in &index.manifests {
            let image = self.oci_image(entry, platforms)?;
            match found.iter_mut().find(|f| f.id == image.id) {
                Some(same) => same.names.extend(image.names),
                None => found.push(image),
            }
        }
        Ok(found)
    }

    fn oci_image(
        &mut self,
        entry: &Descriptor,
        platforms: &[Platform],
    ) -> Result<Found, LoadError> {
        let mut digest = entry.digest.clone();
        for _ in 0..INDEX_DEPTH_MAX {
            let manifest_bytes = self.document(&digest)?;
            let manifest = match Document::parse(&manifest_bytes)? {
                Document::Manifest(manifest) => manifest,
                Document::Index(mut index) => {
                    index.manifests.retain(|entry| self.has(&entry.digest));
                    digest = to_unpack(&index, platforms)?.digest.clone();
                    continue;
                }
            };
            let config_bytes = self.document(&manifest.config.digest)?;
            for layer in &manifest.layers {
                self.publish_blob(&layer.digest)?;
            }
            return Ok(Found {
                id: manifest.config.digest.clone(),
                config: ParsedConfig::parse(&config_bytes)?,
                config_bytes,
                manifest_bytes,
                manifest,
                names: layout_names(entry),
                origin: None,
            });
        }
        Err(ManifestError::NotAnImage { media_type: "index of indexes".to_owned() }.into())
    }

    fn document(&self, digest: &Digest) -> Result<Vec<u8>, LoadError> {
        let name = blob_name(digest);
        let bytes = self.read(&name)?;
        let mut hasher = Hasher::new(digest.algorithm());
        hasher.update(&bytes);
        expect_digest(&name, digest, hasher.finish())?;
        Ok(bytes)
    }

    /// Follows the archive's links from `path`, and returns the name of the file that they lead to.
    fn target(&self, path: &str) -> Result<Vec<u8>, LoadError> {
        let missing = || LoadError::Missing { path: path.to_owned() };
        let mut name = clean(path.as_bytes()).ok_or_else(missing)?;
        for _ in 0..LINKS_MAX {
            match self.parts.get(&name) {
                Some(Part::Link(target)) => name = clean(target).ok_or_else(missing)?,
                Some(Part::File(_)) => return Ok(name),
                None if self.published.contains_key(&name) => return Ok(name),
                None => return Err(missing()),
            }
        }
        Err(missing())
    }

    fn read(&self, path: &str) -> Result<Vec<u8>, LoadError> {
        let name = self.target(path)?;
        if let Some((digest, ..)) = self.published.get(&name) {
            return Ok(self.content.read_document(digest)?);
        }
        let Some(Part::File(blob)) = self.parts.get(&name) else {
            return Err(LoadError::Missing { path: path.to_owned() });
        };
        if blob.bytes > DOCUMENT_BYTES_MAX {
            return Err(ContentError::DocumentTooLarge {
                digest: blob.digest.clone(),
                size: blob.bytes,
            }
            .into());
        }
        let bytes = std::fs::read(blob.path());
        Ok(bytes.map_err(|err| ContentError::io("read", blob.path(), err))?)
    }

    fn publish(&mut self, path: &str) -> Result<(Digest, u64, &'static str), LoadError> {
        let name = self.target(path)?;
        if let Some(Part::File(blob)) = self.parts.remove(&name) {
            let magic = std::fs::File::open(blob.path())
                .and_then(|mut file| magic(&mut file))
                .map_err(|err| ContentError::io("read", blob.path(), err))?;
            let compression = Compression::of(&magic);
            let compression = compression.map_err(|err| unsupported(err.program))?;
            let entry = (blob.digest.clone(), blob.bytes, compression.media_type());
            blob.publish()?;
            self.published.insert(name.clone(), entry);
        }
        let published = self.published.get(&name).cloned();
        published.ok_or_else(|| LoadError::Missing { path: path.to_owned() })
    }
}

/// Selects the entry for this machine's platform if that platform is in `wanted`, or else for the
/// first wanted platform that the index has.
fn to_unpack<'a>(
    index: &'a ImageIndex,
    wanted: &[Platform],
) -> Result<&'a Descriptor, ManifestError> {
    let own = machine_platform();
    match wanted {
        [] => index.select(&own).or_else(|err| index.manifests.first().ok_or(err)),
        [first, ..] => {
            let mut order = wanted.iter().filter(|platform| **platform == own).chain(wanted);
            order
                .find_map(|platform| index.select(platform).ok())
                .map_or_else(|| index.select(first), Ok)
        }
    }
}

fn unsupported(name: &'static str) -> LoadError {
    LoadError::Decompress(Box::new(LayerError::Compression { name }))
}

pub(crate) fn blob_name(digest: &Digest) -> String {
    format!("blobs/{}/{}", digest.algorithm().name(), digest.hex())
}

fn algorithm_of(path: &[u8]) -> Algorithm {
    if path.starts_with(b"blobs/sha512/") { Algorithm::Sha512 } else { Algorithm::Sha256 }
}

fn expect_digest(path: &str, expected: &Digest, found: Digest) -> Result<(), LoadError> {
    if *expected == found {
        return Ok(());
    }
    Err(LoadError::WrongDigest { path: path.to_owned(), found })
}

/// Returns the names of an image in an OCI layout. The specification also allows a bare tag, but
/// that names no repository.
fn layout_names(entry: &Descriptor) -> Vec<Reference> {
    let names = NAME_ANNOTATIONS.iter().filter_map(|key| entry.annotations.get(*key));
    let full = names.filter(|name| name.contains(['/', ':']));
    let parsed = full.filter_map(|name| Reference::parse(name).ok());
    parsed.filter(is_tag).take(1).collect()
}

/// Whether an archive may give an image this name without verification. A name with a digest must
/// be verified: see `keep_origin`.
fn is_tag(name: &Reference) -> bool {
    name.digest().is_none()
}
