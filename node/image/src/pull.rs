//! Pulls an image from a registry.

use crate::content::ContentError;
use crate::ensure::{BlobSource, EnsureError};
use crate::image::{Image, Layer};
use crate::index::{ImageRecord, Origin};
use crate::manifest::{Document, Manifest, ManifestError, ParsedConfig, complete, layers_of};
use crate::progress::ProgressSink;
use crate::registry::{Fetched, Registry, RegistryAuth, RegistryError};
use crate::store::{ImageStore, ImageStoreOptions, ResolveError, layer_names};
use shoal_http::Reach;
use shoal_model::image::digest::Digest;
use shoal_model::image::reference::Reference;
use shoal_model::spec::Platform;
use std::sync::Arc;

/// How deeply image indexes may be nested.
pub(crate) const INDEX_DEPTH_MAX: usize = 4;

/// Why an image was not pulled.
#[derive(Debug, thiserror::Error)]
pub enum PullError {
    #[error(transparent)]
    Registry(#[from] RegistryError),
    /// The registry's response is not an image for this machine.
    #[error("`{reference}` can't be used")]
    Manifest {
        reference: String,
        #[source]
        err: ManifestError,
    },
    #[error("failed to get layer {layer} of `{reference}`")]
    Layer {
        reference: String,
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

impl PullError {
    /// Whether the same pull may succeed later, unchanged.
    pub fn is_retryable(&self) -> bool {
        let registry = match self {
            Self::Registry(err) => err,
            Self::Layer { err, .. } => match err.as_ref() {
                EnsureError::Registry(err) => err,
                EnsureError::Layer(_) => return true,
            },
            Self::Manifest { .. } => return false,
            Self::Content(_) | Self::Gone(_) | Self::Thread(_) => return true,
        };
        match registry {
            RegistryError::Unreachable { .. }
            | RegistryError::Broken { .. }
            | RegistryError::Refused { .. }
            | RegistryError::Stopped => true,
            RegistryError::PlainHttp { .. }
            | RegistryError::UnknownAuthority { .. }
            | RegistryError::UnknownImage { .. }
            | RegistryError::Denied { .. }
            | RegistryError::UnknownBlob { .. }
            | RegistryError::WrongDigest { .. }
            | RegistryError::TooLarge { .. }
            | RegistryError::Certificates { .. } => false,
        }
    }
}

impl ImageStore {
    /// Checks whether the registry of `reference` accepts these credentials. The image itself need
    /// not exist.
    ///
    /// # Errors
    /// [`RegistryError::Denied`] if the registry rejects the credentials, or else the reason why it
    /// could not be reached.
    pub async fn check_credentials(
        &self,
        reference: &Reference,
        auth: RegistryAuth,
        reach: Reach,
    ) -> Result<(), RegistryError> {
        let options = ImageStoreOptions { reach, ..self.inner.options.clone() };
        Registry::check_credentials(&options, reference, auth).await
    }

    /// Pulls an image and gives it the requested name. Dropping the future leaves nothing visible.
    ///
    /// # Errors
    /// [`PullError`].
    pub async fn pull(
        &self,
        reference: &Reference,
        platform: &Platform,
        auth: Option<RegistryAuth>,
        progress: ProgressSink,
    ) -> Result<Image, PullError> {
        let options = &self.inner.options;
        // A mirror may also fail half-way, so the whole pull is tried with each mirror in turn.
        for mirror in crate::registry::mirrors(options, reference) {
            let pulled = match Registry::connect_mirror(options, &mirror, reference).await {
                Ok(source) => self.pull_from(source, reference, platform, progress.clone()).await,
                Err(err) => Err(err.into()),
            };
            let Err(err) = &pulled else { return pulled };
            tracing::warn!(%mirror, err = shoal_model::primitives::error::chain(err), "mirror could not serve the image");
        }
        let source =
            Registry::connect_host(options, reference.registry(), reference, auth.as_ref()).await?;
        self.pull_from(source, reference, platform, progress).await
    }

    async fn pull_from(
        &self,
        (registry, top): (Registry, Fetched),
        reference: &Reference,
        platform: &Platform,
        progress: ProgressSink,
    ) -> Result<Image, PullError> {
        let manifest_error = |err| PullError::Manifest { reference: reference.familiar(), err };
        let wanted = complete(platform);
        let tag = reference.tag().unwrap_or_default();
        progress.status(tag, format!("Pulling from {}", reference.path()));
        let top_digest = top.digest.clone();
        let (manifest, fetched, index) = image_manifest(&registry, top, &wanted, reference).await?;
        let id = manifest.config.digest.clone();
        let listed_in = index.as_ref().unwrap_or(&fetched).digest.clone();
        let held = vec![id.clone(), fetched.digest.clone(), listed_in.clone()];
        let _hold = self.inner.hold(held);
        let config_bytes = self.config_bytes(&registry, &manifest, &fetched.digest).await?;
        let config = ParsedConfig::parse(&config_bytes).map_err(manifest_error)?;
        config.check_platform(&wanted).map_err(manifest_error)?;
        let mut layers = layers_of(&manifest, &config).map_err(manifest_error)?;
        let _layer_hold = self.inner.hold(layer_names(&layers));
        let known = self.inner.index().images.contains_key(&id);
        let pushed = self.pushed_as(&id, &layers);
        let _pushed_hold = pushed.as_ref().map(|record| {
            self.inner.hold([layer_names(&record.layers), vec![record.manifest.clone()]].concat())
        });
        let pushed = pushed.filter(|record| self.pushed_as(&id, &layers).as_ref() == Some(record));
        let (record, origin) = match pushed {
            Some(record) => (record, None),
            None => {
                self.ensure_layers(&mut layers, BlobSource::Registry(&registry), &progress)
                    .await
                    .map_err(|(layer, err)| PullError::Layer {
                    reference: reference.familiar(),
                    layer,
                    err,
                })?;
                let manifest = fetched.digest.clone();
                let record = ImageRecord { manifest: manifest.clone(), layers };
                (record, Some(Origin { manifest, top: listed_in, kept: Vec::new() }))
            }
        };
        let mut names = vec![reference.with_digest(top_digest.clone())];
        if reference.digest().is_none() {
            names.push(reference.clone());
        }
        let inner = Arc::clone(&self.inner);
        let image_id = id.clone();
        shoal_spawn::spawn_blocking(move || -> Result<(), ContentError> {
            for document in [Some(fetched), index].into_iter().flatten() {
                inner.content.put_document(&document.bytes)?;
            }
            inner.content.put_document(&config_bytes)?;
            inner.add_image(&image_id, record, config, &names, origin)
        })
        .await??;
        progress.status("", format!("Digest: {top_digest}"));
        let outcome = if known { "Image is up to date for" } else { "Downloaded newer image for" };
        progress.status("", format!("Status: {outcome} {}", reference.familiar()));
        Ok(self.resolve(&id.to_string())?)
    }

    /// Returns the record of the local image `id`, if `layers` are the compressed forms that a push
    /// produced from its layers.
    fn pushed_as(&self, id: &Digest, layers: &[Layer]) -> Option<ImageRecord> {
        let index = self.inner.index();
        let record = index.images.get(id)?;
        let mut pairs = record.layers.iter().zip(layers);
        let is_same = pairs.clone().all(|(own, other)| {
            let packed = index.packed.get(&own.blob).map(|packed| &packed.digest);
            self.inner.content.has_blob(&own.blob)
                && (own.blob == other.blob || packed == Some(&other.blob))
        });
        (is_same && pairs.any(|(own, other)| own.blob != other.blob)).then(|| record.clone())
    }

    /// Returns the image's configuration. A stored copy is used only if the manifest is already
    /// known on this node. An unknown manifest could reference the id of somebody else's image, so
    /// its registry must prove that it has the configuration by serving it.
    async fn config_bytes(
        &self,
        registry: &Registry,
        manifest: &Manifest,
        manifest_digest: &Digest,
    ) -> Result<Vec<u8>, PullError> {
        let config = &manifest.config;
        let content = &self.inner.content;
        // A push stores only the digest of the manifest that it sent. So the manifest also counts
        // as known if an image name has that digest.
        let is_known = content.has_blob(manifest_digest)
            || self.inner.index().digests.keys().any(|name| name.digest() == Some(manifest_digest));
        match content.read_document(&config.digest) {
            Ok(bytes) if is_known => Ok(bytes),
            _ => Ok(registry.document(&config.digest, config.size).await?),
        }
    }
}

/// Follows indexes down to the manifest for this machine's platform. The last return value is the
/// index that lists that manifest.
pub(crate) async fn image_manifest(
    registry: &Registry,
    top: Fetched,
    wanted: &Platform,
    reference: &Reference,
) -> Result<(Manifest, Fetched, Option<Fetched>), PullError> {
    let manifest_error = |err| PullError::Manifest { reference: reference.familiar(), err };
    let mut fetched = top;
    let mut above = None;
    for _ in 0..INDEX_DEPTH_MAX {
        match Document::parse(&fetched.bytes).map_err(manifest_error)? {
            Document::Manifest(manifest) => return Ok((manifest, fetched, above)),
            Document::Index(index) => {
                let entry = index.select(wanted).map_err(manifest_error)?;
                let below = registry.manifest(Some(&entry.digest), None).await?;
                above = Some(std::mem::replace(&mut fetched, below));
            }
        }
    }
    Err(manifest_error(ManifestError::NotAnImage { media_type: "index of indexes".to_owned() }))
}
