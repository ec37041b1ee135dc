//! Imports steps that were built elsewhere. This module has the interface to caches other than the
//! node's own, and implements `--cache-from`.
//!
//! Any image that Shoal has built lists its steps, so an exported cache is an ordinary image.

use crate::options::BuildOptions;
use crate::origin;
use crate::stage::{ListedStep, STEPS_FIELD};
use futures_util::future::BoxFuture;
use serde::Deserialize as _;
use serde_json::Value;
use shoal_image::LAYOUT_SCHEME;
use shoal_image::{Digest, Image, ImageLease, ImageStore, Layer, Reference, RemoteImage};
use shoal_model::Timestamp;
use shoal_model::image::stack_images::parse_unambiguous;
use shoal_model::primitives::error::chain;
use shoal_model::spec::Platform;

pub(crate) const HOLDER: &str = "a build";

/// The result of a step.
pub struct CachedStep {
    pub created: Timestamp,
    /// The layer that the step adds. The layer's blob is in this node's store, and its digests are
    /// verified.
    pub layer: Option<Layer>,
    /// Protects the layer's blob from deletion until the builder holds its own reference.
    pub lease: Option<ImageLease>,
}

/// An external cache that may contain the results of steps.
pub trait StepSource: Send + Sync {
    /// Fetches the step with this key to this node. The step's layer will be stacked on `below`. An
    /// error is shown as a warning, and counts as a cache miss. The future is dropped if the build
    /// is cancelled.
    fn find<'a>(
        &'a self,
        key: &'a Digest,
        below: &'a [Layer],
    ) -> BoxFuture<'a, Result<Option<CachedStep>, ImportError>>;
}

/// Why an image or a step from elsewhere can't be used.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The registry, the client or the other node failed to deliver the image or step.
    #[error("{}", chain(.0.as_ref()))]
    Unavailable(Box<dyn std::error::Error + Send + Sync>),
    #[error("the client has no open session")]
    NoSession,
    #[error("the stack has no such image")]
    NotOfStack,
    #[error("failed to import the cache `{name}`: {why}")]
    Cache { name: String, why: Box<Self> },
}

impl ImportError {
    /// Creates the error for a source that has failed with `err`.
    pub fn unavailable(err: impl std::error::Error + Send + Sync + 'static) -> Self {
        Self::Unavailable(Box::new(err))
    }
}

impl CachedStep {
    /// Returns the step whose layer is the top layer of the local image `id`, or `None` if that
    /// image no longer exists.
    pub fn on_top_of(store: &ImageStore, id: Option<&Digest>, created: Timestamp) -> Option<Self> {
        let Some(id) = id else { return Some(Self { created, layer: None, lease: None }) };
        let image = store.resolve(&id.to_string()).ok()?;
        let lease = Some(store.lease(&image, HOLDER).ok()?);
        Some(Self { created, layer: image.layers.last().cloned(), lease })
    }

    fn listed(config: &Value, layers: &[Layer], key: &Digest) -> Option<Self> {
        let ListedStep(time, place) =
            ListedStep::deserialize(config.get(STEPS_FIELD)?.get(key.hex())?).ok()?;
        let layer = match place {
            Some(at) => Some(layers.get(at)?.clone()),
            None => None,
        };
        Some(Self { created: Timestamp::from_rfc3339(&time)?, layer, lease: None })
    }
}

/// Opens an image in a registry, or in a layout of the client.
pub(crate) async fn open_remote(
    store: &ImageStore,
    name: &str,
    platform: &Platform,
    options: &BuildOptions,
) -> Result<RemoteImage, ImportError> {
    // A build that is confined to a stack may not use an image id or an OCI layout, because both
    // can refer to content that only this node has.
    if options.scope.is_some() && parse_unambiguous(name).is_none() {
        return Err(ImportError::NotOfStack);
    }
    let Some(place) = name.strip_prefix(LAYOUT_SCHEME) else {
        let reference = Reference::parse(name).map_err(ImportError::unavailable)?;
        let auth = options.auth(reference.registry()).await;
        return store
            .remote_image(&reference, platform, auth, origin::registry_reach(options, &reference))
            .await
            .map_err(ImportError::unavailable);
    };
    let client = options.client.clone().ok_or(ImportError::NoSession)?;
    let (layout, top) = place.rsplit_once('@').unwrap_or_default();
    let layout = layout.to_owned();
    let top = top.parse::<Digest>().map_err(ImportError::unavailable)?;
    let blobs = Box::new(move |digest: &Digest| client.blob(&layout, digest));
    store.layout_image(top, platform, blobs).await.map_err(ImportError::unavailable)
}

/// Opens one `--cache-from` source: a local image, or else a remote one. A failure only produces a
/// warning.
pub(crate) async fn open(
    store: &ImageStore,
    name: &str,
    options: &BuildOptions,
) -> Result<Box<dyn StepSource>, ImportError> {
    let failed = |why| ImportError::Cache { name: name.to_owned(), why: Box::new(why) };
    if let Some(image) = origin::local(store, name, options) {
        let _lease =
            store.lease(&image, HOLDER).map_err(|err| failed(ImportError::unavailable(err)))?;
        return Ok(Box::new(LocalImage { image, _lease }));
    }
    let platform = options.platform.clone().unwrap_or_default();
    Ok(Box::new(open_remote(store, name, &platform, options).await.map_err(failed)?))
}

struct LocalImage {
    image: Image,
    _lease: ImageLease,
}

impl StepSource for LocalImage {
    fn find<'a>(
        &'a self,
        key: &'a Digest,
        _: &'a [Layer],
    ) -> BoxFuture<'a, Result<Option<CachedStep>, ImportError>> {
        Box::pin(std::future::ready(Ok(CachedStep::listed(
            &self.image.json,
            &self.image.layers,
            key,
        ))))
    }
}

impl StepSource for RemoteImage {
    fn find<'a>(
        &'a self,
        key: &'a Digest,
        below: &'a [Layer],
    ) -> BoxFuture<'a, Result<Option<CachedStep>, ImportError>> {
        Box::pin(async move {
            let Some(mut step) = CachedStep::listed(&self.json, &self.layers, key) else {
                return Ok(None);
            };
            if let Some(layer) = &step.layer {
                step.layer =
                    self.fetch(layer, below).await.map_err(ImportError::unavailable)?.pop();
            }
            Ok(Some(step))
        })
    }
}
