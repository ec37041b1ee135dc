//! Connects this node's build cache to the caches of the other nodes, and to the cleanup for
//! removed stacks.

use futures_util::future::BoxFuture;
use shoal_agent::images::{Spread, StackCaches};
use shoal_build::{Builder, CacheUsage, CachedStep, ImportError, PruneOptions, StepSource};
use shoal_engine::EngineHandle;
use shoal_image::share::Step;
use shoal_image::{Digest, Layer};
use shoal_model::Timestamp;
use shoal_model::primitives::error::chain;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

struct Neighbours(Spread);

struct OwnCache(Weak<Builder>);

/// Returns a builder that shares cached steps with the rest of the cluster, in both directions.
pub(crate) fn builder(engine: EngineHandle, spread: &Spread) -> Arc<Builder> {
    let builder = Arc::new(Builder::new(engine));
    builder.set_neighbours(Arc::new(Neighbours(spread.clone())));
    spread.sweep_caches(Box::new(OwnCache(Arc::downgrade(&builder))));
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

impl StackCaches for OwnCache {
    fn list(&self) -> BoxFuture<'_, BTreeMap<String, Timestamp>> {
        Box::pin(async {
            let Some(builder) = self.0.upgrade() else { return BTreeMap::new() };
            // The error is ignored here, because every build already reports a cache that can't be
            // read.
            builder.cached_stacks().await.unwrap_or_default()
        })
    }

    fn clear(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let Some(builder) = self.0.upgrade() else { return };
            let unshared = PruneOptions { select: &|entry| !entry.shared, keep_bytes: None };
            match builder.prune(unshared).await {
                Ok(removed) if removed.is_empty() => {}
                Ok(_) => tracing::info!("removed the build cache to free disk space"),
                Err(err) => tracing::warn!(err = chain(&err), "failed to remove the build cache"),
            }
        })
    }

    fn remove<'a>(&'a self, stack: &'a str, used: Timestamp) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let Some(builder) = self.0.upgrade() else { return };
            let select =
                |entry: &CacheUsage| entry.stack.as_deref() == Some(stack) && entry.used <= used;
            match builder.prune(PruneOptions { select: &select, keep_bytes: None }).await {
                Ok(_) => tracing::info!(stack, "the build cache of a stack was removed"),
                Err(err) => tracing::warn!(
                    stack,
                    err = chain(&err),
                    "failed to remove the build cache of a stack"
                ),
            }
        })
    }
}
