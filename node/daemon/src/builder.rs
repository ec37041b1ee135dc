//! Joins the build cache of this node to those of the other nodes.

use futures_util::future::BoxFuture;
use shoal_agent::images::Spread;
use shoal_build::{Builder, CachedStep, ImportError, StepSource};
use shoal_engine::EngineHandle;
use shoal_image::share::Step;
use shoal_image::{Digest, Layer};
use std::sync::Arc;

struct Neighbours(Spread);

/// A builder that gives steps to the cluster and takes steps from it.
pub(crate) fn builder(engine: EngineHandle, spread: &Spread) -> Arc<Builder> {
    let builder = Arc::new(Builder::new(engine));
    builder.set_neighbours(Arc::new(Neighbours(spread.clone())));
    let weak = Arc::downgrade(&builder);
    spread.offer_steps(Box::new(move |key| {
        let builder = weak.upgrade();
        Box::pin(async move {
            let (CachedStep { created, layer, lease }, _) = builder?.cached_step(&key).await?;
            Some(Step { created, layer, lease })
        })
    }));
    builder
}

impl StepSource for Neighbours {
    fn find<'a>(
        &'a self,
        key: &'a Digest,
        below: &'a [Layer],
    ) -> BoxFuture<'a, Result<Option<CachedStep>, ImportError>> {
        Box::pin(async move {
            let found = self
                .0
                .find_step(key.clone(), below.to_vec())
                .await
                .map_err(ImportError::unavailable)?;
            Ok(found.map(|Step { created, layer, lease }| CachedStep { created, layer, lease }))
        })
    }
}
