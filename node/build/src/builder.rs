//! The builder's entry points.

use crate::cache::{CACHE_BYTES_MAX, Cache, CacheUsage, PruneOptions};
use crate::check::{check, check_images};
use crate::client::Archive;
use crate::context::{Context, ContextSource};
use crate::error::{BuildError, Result, blocking, invalid};
use crate::files::{Fetcher, Files};
use crate::finish::{Built, build_all};
use crate::import::{CachedStep, StepSource};
use crate::job::{Job, Slot};
use crate::kept_context;
use crate::options::{BuildOptions, CachePlace, Progress, StepEvent};
use crate::outline;
use crate::peak::Peak;
use crate::plan::Plan;
use crate::turns::{Requester, TURN_TIME_MAX, Turn, Turns, within};
use crate::workspace::Workspace;
use futures_util::future::BoxFuture;
use shoal_dockerfile::Finding;
use shoal_engine::EngineHandle;
use shoal_image::{Digest, machine_platform, sorted_json};
use shoal_model::Timestamp;
use shoal_model::primitives::error::chain;
use shoal_model::spec::Platform;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use tokio::sync::{Mutex, OnceCell, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

/// The maximum number of containers that one build runs at a time.
const RUNS_AT_ONCE_MAX: usize = 8;

/// The builder of one engine.
pub struct Builder {
    engine: EngineHandle,
    workspace: Workspace,
    recovered: OnceCell<()>,
    /// The build cache. It is loaded when it is first needed.
    cache: OnceCell<Cache>,
    neighbours: OnceLock<Arc<dyn StepSource>>,
    turns: Turns,
}

/// A build whose context has arrived and whose Dockerfile is well-formed.
pub struct Build {
    options: BuildOptions,
    context: Context,
    plan: Plan,
    /// The plans for the platforms after the first.
    more: Vec<(Platform, Plan)>,
}

impl Build {
    /// Parses the context's Dockerfile, and plans the build for each platform.
    pub fn new(context: Context, options: BuildOptions) -> BoxFuture<'static, Result<Self>> {
        let read = move || Ok(Self::read(context, options));
        Box::pin(async { blocking("read the Dockerfile", read).await? })
    }

    fn read(context: Context, mut options: BuildOptions) -> Result<Self> {
        let caches = options.cache_to.iter();
        if caches.filter(|to| matches!(to.place, CachePlace::Layout(_))).count() > 1 {
            return Err(invalid("a build can export only one cache of type `local`"));
        }
        let first = options.platform.clone();
        let mut more = Vec::new();
        let mut all = vec![first.clone().unwrap_or_else(machine_platform)];
        all.extend_from_slice(&options.more_platforms);
        options.form.check(&all).map_err(invalid)?;
        let asks = options.args.get("BUILDKIT_MULTI_PLATFORM");
        let asks = asks.and_then(|text| shoal_engine::parse_bool(text)) == Some(true);
        let attests = options.attest.provenance.is_some() || options.attest.sbom.is_some();
        if attests && options.form.has_docker_types {
            return Err(invalid(
                "attestations need OCI's media types: leave out `oci-mediatypes=false`",
            ));
        }
        options.form.has_index |= asks || attests || all.len() > 1;
        for platform in all.into_iter().skip(1) {
            options.platform = Some(platform.clone());
            more.push((platform, Plan::new(&context.dockerfile, &options)?));
        }
        options.platform = first;
        Ok(Self { plan: Plan::new(&context.dockerfile, &options)?, options, context, more })
    }

    /// Returns the response to `--call=targets` or `--call=outline`, in BuildKit's JSON format.
    pub fn describe(self, call: &str) -> BoxFuture<'static, Result<serde_json::Value>> {
        let call = call.to_owned();
        let describe = move || match call.as_str() {
            "targets" => Ok(sorted_json(&outline::targets(&self.plan))),
            "outline" => outline::outline(&self.plan, &self.options).map(|it| sorted_json(&it)),
            _ => Err(invalid(format!(
                "`--call={call}` is not supported: use check, outline or targets"
            ))),
        };
        Box::pin(async { blocking("describe the Dockerfile", move || Ok(describe())).await? })
    }

    /// Returns the name and the text of the build's Dockerfile.
    pub fn dockerfile(&self) -> (&str, &str) {
        (&self.context.dockerfile_name, &self.context.dockerfile)
    }
}

impl Builder {
    /// Creates the builder. This does not access any file yet.
    pub fn new(engine: EngineHandle) -> Self {
        Self {
            workspace: Workspace::new(&engine),
            engine,
            recovered: OnceCell::new(),
            cache: OnceCell::new(),
            neighbours: OnceLock::new(),
            turns: Turns::of_machine(),
        }
    }

    /// From now on, builds ask `source` for the steps that this node's cache lacks. Only the first
    /// call counts.
    pub fn set_neighbours(&self, source: Arc<dyn StepSource>) {
        self.neighbours.get_or_init(|| source);
    }

    /// Looks up a step in this node's cache. Also returns the id of the image whose top layer is
    /// the step's layer.
    pub fn cached_step<'a>(
        &'a self,
        key: &'a Digest,
    ) -> BoxFuture<'a, Option<(CachedStep, Option<Digest>)>> {
        Box::pin(async {
            let record = self.cache().await.ok()?.touch(key, None).await?;
            let store = self.engine.image_store();
            Some((
                CachedStep::on_top_of(store, record.image.as_ref(), record.created)?,
                record.image,
            ))
        })
    }

    /// Removes the containers and files of builds that the last daemon did not finish. Only the
    /// first call does anything.
    pub fn recover(&self) -> BoxFuture<'_, &()> {
        Box::pin(self.recovered.get_or_init(|| async {
            if let Err(err) = self.workspace.recover(&self.engine).await {
                tracing::warn!(err = chain(&err), "failed to clean up after interrupted builds");
            }
        }))
    }

    /// Receives the Dockerfile. Also receives the build context, unless the context is a directory
    /// on the client.
    pub fn receive<'a>(
        &'a self,
        source: ContextSource,
        options: &'a BuildOptions,
    ) -> BoxFuture<'a, Result<Context>> {
        Box::pin(async move {
            let fetcher = Fetcher { options: Some(options), ..self.fetcher().await };
            Context::receive(source, options, fetcher).await
        })
    }

    /// Returns the file fingerprints of the context that is cached under `name`, or none if there
    /// is no such context. Names are scoped per stack.
    pub fn kept_context<'a>(
        &'a self,
        stack: Option<&'a str>,
        name: &'a str,
    ) -> BoxFuture<'a, Result<Vec<u8>>> {
        Box::pin(async move { kept_context::fingerprints(self.cache().await?, stack, name).await })
    }

    /// Receives a delta against the build context that is cached under `name`, and returns the
    /// complete archive.
    ///
    /// Fails with [`BuildError::StaleContext`] if the delta refers to a context that is no longer
    /// cached.
    pub fn apply_delta<'a>(
        &'a self,
        stack: Option<&'a str>,
        name: &'a str,
        delta: Archive,
    ) -> BoxFuture<'a, Result<Archive>> {
        Box::pin(async move {
            let cache = self.cache().await?;
            let scratch = self.workspace.scratch().await?;
            kept_context::receive(cache, scratch, stack, name, delta).await
        })
    }

    /// Fetches the files of a repository or an archive. If `name` is given, returns the download
    /// itself as a single file with that name.
    pub fn fetch<'a>(
        &'a self,
        url: &'a str,
        name: Option<&'a str>,
    ) -> BoxFuture<'a, Result<Files>> {
        Box::pin(async move {
            match name {
                Some(name) => self.fetcher().await.download(url, name).await,
                None => self.fetcher().await.remote(url, "context").await,
            }
        })
    }

    async fn fetcher(&self) -> Fetcher<'_> {
        self.recover().await;
        Fetcher { workspace: &self.workspace, engine: &self.engine, options: None }
    }

    /// Returns the rule violations for `--check`. Unless `asks_registries` is set, the rules about
    /// base images skip images that this node lacks.
    pub fn check<'a>(
        &'a self,
        build: &'a Build,
        asks_registries: bool,
    ) -> BoxFuture<'a, Result<Vec<Finding>>> {
        Box::pin(async move {
            let fetcher = Fetcher { options: Some(&build.options), ..self.fetcher().await };
            check(fetcher, (&build.context, &build.plan, &build.options), asks_registries).await
        })
    }

    /// Fails if an image that the build's target needs can't be obtained. This fetches no layers,
    /// and reads no other files.
    pub fn check_images<'a>(&'a self, build: &'a Build) -> BoxFuture<'a, Result<()>> {
        let Build { context, plan, options, .. } = build;
        Box::pin(check_images(self.engine.image_store(), (context, plan, options)))
    }

    /// Fails if the Dockerfile has `# check=error=true` and breaks a rule.
    async fn enforce(&self, build: &Build) -> Result<()> {
        let findings =
            if build.plan.is_strict { self.check(build, true).await? } else { Vec::new() };
        let lines: String = findings.iter().map(|finding| format!("\n  {finding}")).collect();
        if lines.is_empty() {
            Ok(())
        } else {
            Err(invalid(format!("lint violation found for rules:{lines}")))
        }
    }

    /// Waits for a free build slot, if the build is confined to a stack. The build's client is
    /// notified if it has to wait.
    async fn turn(&self, build: &Build, progress: &mpsc::Sender<Progress>) -> Result<Option<Turn>> {
        let Some(stack) = build.options.stack() else { return Ok(None) };
        let requester = Requester { user: build.options.user.clone(), stack: stack.to_owned() };
        if let Some(turn) = self.turns.try_take(&requester) {
            return Ok(Some(turn));
        }
        let event = StepEvent::Waiting("Waiting for other builds on this node to end".to_owned());
        progress.send(Progress { step: 0, event }).await.map_err(|_| BuildError::Cancelled)?;
        Ok(Some(self.turns.take(&requester).await))
    }

    /// Builds the image. To stop the build, use `cancel` and keep polling: the future removes its
    /// containers before it completes.
    ///
    /// The Dockerfile controls how much CPU time a build uses, so no part of the build runs on the
    /// threads of the caller's runtime.
    pub fn run(
        self: &Arc<Self>,
        build: Build,
        progress: mpsc::Sender<Progress>,
        cancel: &CancellationToken,
    ) -> BoxFuture<'static, Result<Built>> {
        let builder = Arc::clone(self);
        let cancel = cancel.child_token();
        let running = async move { builder.run_here(build, progress, cancel).await };
        Box::pin(shoal_spawn::poll_blocking(Box::pin(running)))
    }

    fn run_here(
        &self,
        build: Build,
        progress: mpsc::Sender<Progress>,
        cancel: CancellationToken,
    ) -> BoxFuture<'_, Result<Built>> {
        Box::pin(async move {
            let turn = cancel.run_until_cancelled(self.turn(&build, &progress)).await;
            let turn = turn.ok_or(BuildError::Cancelled)??;
            cancel
                .run_until_cancelled(self.enforce(&build))
                .await
                .ok_or(BuildError::Cancelled)??;
            let Build { options, context, plan, more } = build;
            let measured_as = options.measured_as.clone();
            let mut job = Job {
                engine: &self.engine,
                workspace: &self.workspace,
                cache: self.cache().await?,
                imports: OnceCell::new(),
                neighbours: self.neighbours.get().map(Arc::as_ref),
                slots: plan.stages.iter().map(|_| Slot::default()).collect(),
                containers: Semaphore::new(RUNS_AT_ONCE_MAX),
                leases: Mutex::default(),
                emptied_mounts: Mutex::default(),
                peak: Peak::default(),
                options,
                context,
                plan,
                progress,
                cancel,
            };
            let cancel = job.cancel.clone();
            let building = Box::pin(build_all(&mut job, more));
            let built = if turn.is_some() {
                within(TURN_TIME_MAX, &cancel, building).await
            } else {
                building.await
            };
            if let Some((name, bytes)) = measured_as.zip(job.peak.bytes()) {
                self.engine.build_needs().note(name.repository(), bytes);
            }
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

    /// Returns the cache entries that use disk space.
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

    /// Returns the stacks that have cache entries, each with the time at which one of its entries
    /// was last used.
    pub fn cached_stacks(&self) -> BoxFuture<'_, Result<BTreeMap<String, Timestamp>>> {
        Box::pin(async { Ok(self.cache().await?.stacks().await) })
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
        let dir = self.workspace.root.clone();
        let store = self.engine.image_store().clone();
        self.cache
            .get_or_try_init(|| {
                blocking("read the build cache", move || Ok(Cache::open(dir, store)))
            })
            .await
    }
}
