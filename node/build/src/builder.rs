//! The builder's entry points.

use crate::cache::{CACHE_BYTES_MAX, Cache, CacheUsage, PruneOptions};
use crate::context::{Context, ContextSource};
use crate::error::{Result, blocking};
use crate::finish::finish;
use crate::job::{Job, Slot};
use crate::options::{BuildOptions, Progress};
use crate::plan::Plan;
use crate::solve::solve;
use crate::workspace::Workspace;
use futures_util::future::BoxFuture;
use shoal_engine::EngineHandle;
use shoal_engine::image::Image;
use shoal_model::error::chain;
use tokio::sync::{Mutex, OnceCell, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

/// Containers that one build runs at a time.
const RUNS_AT_ONCE_MAX: usize = 8;

/// The builder of one engine.
pub struct Builder {
    engine: EngineHandle,
    workspace: Workspace,
    recovered: OnceCell<()>,
    /// Read when it is first needed.
    cache: OnceCell<Cache>,
}

/// A build whose context has arrived and whose Dockerfile is well-formed.
pub struct Build {
    options: BuildOptions,
    context: Context,
    plan: Plan,
}

impl Builder {
    /// Touches no file yet.
    pub fn new(engine: EngineHandle) -> Self {
        Self {
            workspace: Workspace::new(&engine),
            engine,
            recovered: OnceCell::new(),
            cache: OnceCell::new(),
        }
    }

    /// Removes the containers and files of builds that the last daemon did not finish. Only the first call does anything.
    pub fn recover(&self) -> BoxFuture<'_, &()> {
        Box::pin(self.recovered.get_or_init(|| async {
            if let Err(err) = self.workspace.recover(&self.engine).await {
                tracing::warn!(err = chain(&err), "failed to clean up after interrupted builds");
            }
        }))
    }

    /// Receives the context and reads the Dockerfile.
    pub fn prepare(
        &self,
        source: ContextSource,
        options: BuildOptions,
    ) -> BoxFuture<'_, Result<Build>> {
        Box::pin(async move {
            self.recover().await;
            let files = self.workspace.scratch().await?;
            let context = Context::receive(
                source,
                options.dockerfile.clone(),
                files,
                self.engine.image_store(),
            )
            .await?;
            Ok(Build { plan: Plan::new(&context.dockerfile, &options)?, options, context })
        })
    }

    /// Builds the image. To stop it, use `cancel` and go on polling: the future removes its containers before it ends.
    pub fn run(
        &self,
        build: Build,
        progress: mpsc::Sender<Progress>,
        cancel: &CancellationToken,
    ) -> BoxFuture<'_, Result<Image>> {
        let (Build { options, context, plan }, cancel) = (build, cancel.child_token());
        Box::pin(async move {
            let job = Job {
                engine: &self.engine,
                workspace: &self.workspace,
                cache: self.cache().await?,
                slots: plan.stages.iter().map(|_| Slot::default()).collect(),
                containers: Semaphore::new(RUNS_AT_ONCE_MAX),
                leases: Mutex::default(),
                options,
                context,
                plan,
                progress,
                cancel,
            };
            let built = async { finish(&job, solve(&job).await?).await }.await;
            drop(job);
            if let Err(err) = self
                .prune(PruneOptions {
                    select: &|entry| !entry.shared,
                    keep_bytes: Some(CACHE_BYTES_MAX),
                })
                .await
            {
                tracing::warn!(err = chain(&err), "failed to trim the build cache");
            }
            built
        })
    }

    /// The entries of the cache that take space.
    pub fn usage(&self) -> BoxFuture<'_, Result<Vec<CacheUsage>>> {
        Box::pin(async {
            Ok(self
                .cache()
                .await?
                .usage()
                .await
                .into_iter()
                .filter(|entry| entry.bytes > 0)
                .collect())
        })
    }

    /// Removes entries of the cache, least recently used first, and returns them.
    pub fn prune<'a>(
        &'a self,
        options: PruneOptions<'a>,
    ) -> BoxFuture<'a, Result<Vec<CacheUsage>>> {
        Box::pin(async { self.cache().await?.prune(options).await })
    }

    async fn cache(&self) -> Result<&Cache> {
        self.recover().await;
        let (dir, store) = (self.workspace.root.clone(), self.engine.image_store().clone());
        self.cache
            .get_or_try_init(|| {
                blocking("read the build cache", move || Ok(Cache::open(dir, store)))
            })
            .await
    }
}
