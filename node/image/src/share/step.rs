//! Transfers the result of a build step from one node's builder to another's.

use crate::create::{CreateError, NewImage, Role};
use crate::feed::feed;
use crate::image::Layer;
use crate::store::{ImageLease, ImageStore};
use futures_util::future::BoxFuture;
use shoal_model::Timestamp;
use shoal_model::image::digest::Digest;
use tokio::io::AsyncRead;

/// The result of a step.
#[derive(Debug)]
pub struct Step {
    pub created: Timestamp,
    /// The layer that the step adds. Its blob is in this node's store, and its digests are
    /// verified.
    pub layer: Option<Layer>,
    /// Keeps the blob of `layer` in the store.
    pub lease: Option<ImageLease>,
}

/// Finds a step in this node's build cache, by its key.
pub type StepLookup = Box<dyn Fn(Digest) -> BoxFuture<'static, Option<Step>> + Send + Sync>;

impl ImageStore {
    /// Unpacks the layer of a build step on top of the layers `below`, on which the caller must
    /// hold a lease. The new layer is removed together with the build cache.
    ///
    /// # Errors
    /// [`CreateError`].
    pub async fn take_step(
        &self,
        created: Timestamp,
        below: &[Layer],
        blob: impl AsyncRead + Send + Unpin + 'static,
    ) -> Result<Step, CreateError> {
        let config = serde_json::Map::new().into();
        let layer = Some(feed(blob));
        let new = NewImage { config, below: below.to_vec(), layer, role: Role::Step };
        let (image, lease) = self.create(new, "a build").await?;
        Ok(Step { created, layer: image.layers.get(below.len()).cloned(), lease: Some(lease) })
    }
}
