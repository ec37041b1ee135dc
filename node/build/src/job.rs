//! State shared by the stages of one build: images, the cache, each other's results, and the client
//! connection.
//!
//! Cancellation is cooperative. It only interrupts waits, so a step is never dropped between
//! creating its container and removing it.

use crate::cache::{Cache, Record};
use crate::client::{Input, permit};
use crate::context::Context;
use crate::error::{BuildError, Result, invalid};
use crate::files::{Fetcher, Supply};
use crate::import::{self, CachedStep, HOLDER, StepSource};
use crate::key::{CacheKey, StepInputs, in_stack};
use crate::options::{BuildOptions, NamedContext, Progress, StepEvent};
use crate::origin;
use crate::peak::Peak;
use crate::plan::Plan;
use crate::stage::Stage;
use crate::workspace::Workspace;
use serde_json::Value;
use shoal_engine::{EngineError, EngineHandle};
use shoal_image::LAYOUT_SCHEME;
use shoal_image::{Digest, Image, ImageLease, Layer, NewImage, Reference, Role, machine_platform};
use shoal_image::{ProgressSink, machine_of, platform_of};
use shoal_model::Timestamp;
use shoal_model::primitives::error::chain;
use shoal_model::spec::Platform;
use shoal_tree::{Comparison, Entry, Root, Sink, tar_stream};
use std::collections::BTreeSet;
use std::io::{self, BufRead, Read};
use std::sync::Arc;
use tokio::sync::{Mutex, Notify, OnceCell, Semaphore, SetOnce, mpsc};
use tokio_util::sync::CancellationToken;

/// The minimum length of an id prefix that a Dockerfile may use to refer to an image.
const ID_DIGITS_MIN: usize = 12;

pub(crate) struct Job<'a> {
    pub(crate) engine: &'a EngineHandle,
    pub(crate) workspace: &'a Workspace,
    pub(crate) cache: &'a Cache,
    /// The `--cache-from` sources. They are opened when a step is first looked up in them.
    pub(crate) imports: OnceCell<Vec<Box<dyn StepSource>>>,
    /// The caches of other nodes, which are queried for steps that this node's cache lacks.
    pub(crate) neighbours: Option<&'a dyn StepSource>,
    pub(crate) options: BuildOptions,
    pub(crate) context: Context,
    pub(crate) plan: Plan,
    pub(crate) progress: mpsc::Sender<Progress>,
    pub(crate) cancel: CancellationToken,
    /// The execution state of each stage.
    pub(crate) slots: Vec<Slot>,
    /// One permit for each container that may run.
    pub(crate) containers: Semaphore,
    pub(crate) leases: Mutex<Vec<ImageLease>>,
    /// The keys of the cache mounts that `--no-cache` has emptied so far.
    pub(crate) emptied_mounts: Mutex<BTreeSet<Digest>>,
    pub(crate) peak: Peak,
}

/// The execution state of one stage. A stage runs only once another stage depends on it.
#[derive(Default)]
pub(crate) struct Slot {
    pub(crate) wanted: Notify,
    pub(crate) result: SetOnce<Stage>,
}

/// A step that was not found in the cache.
pub(crate) struct Miss {
    key: CacheKey,
    text: String,
}

impl Job<'_> {
    pub(crate) async fn unless_cancelled<T>(&self, wait: impl Future<Output = T>) -> Result<T> {
        self.cancel.run_until_cancelled(wait).await.ok_or(BuildError::Cancelled)
    }

    /// Sends a progress event. Waits if the client is slow, and fails if it has disconnected.
    pub(crate) async fn emit(&self, step: usize, event: StepEvent) -> Result<()> {
        self.unless_cancelled(self.progress.send(Progress { step, event }))
            .await?
            .map_err(|_| BuildError::Cancelled)
    }

    /// Forwards the progress of a pull until the pull finishes or the client disconnects.
    async fn emit_pull_progress(
        &self,
        step: usize,
        mut news: mpsc::Receiver<shoal_image::Progress>,
    ) {
        while let Some(event) = news.recv().await
            && self.emit(step, StepEvent::Pull(event)).await.is_ok()
        {}
    }

    /// Starts a stage if need be, and waits for it.
    pub(crate) async fn stage(&self, index: usize) -> Result<&Stage> {
        self.slots[index].wanted.notify_one();
        self.unless_cancelled(self.slots[index].result.wait()).await
    }

    /// Returns the files of the named context, stage or image given by `from`, or else those of the
    /// main context. Files that don't match `paths` may be missing.
    pub(crate) async fn files(
        &self,
        from: Option<&str>,
        paths: &[String],
        user: &Stage,
    ) -> Result<Arc<Root>> {
        let Some(from) = from else { return self.supplied(&self.context.main, paths).await };
        let named = self.options.context(from);
        if let Some(supply) = named.and_then(|(key, _)| self.context.named.get(key)) {
            return self.supplied(supply, paths).await;
        }
        let stage = if named.is_some() { None } else { self.plan.source(from, user.index)? };
        let image = match stage {
            Some(stage) => self.stage(stage).await?.files.clone(),
            None => self.image(from, self.options.platform.clone(), user.step).await?,
        };
        Ok(Arc::new(self.engine.mount_image(&image, None).await?))
    }

    async fn supplied(&self, supply: &Supply, paths: &[String]) -> Result<Arc<Root>> {
        let fetcher = Fetcher {
            workspace: self.workspace,
            engine: self.engine,
            options: Some(&self.options),
        };
        self.unless_cancelled(supply.root(fetcher, paths)).await?
    }

    /// Resolves an image name from the Dockerfile. The image is protected from deletion until the
    /// build finishes.
    pub(crate) async fn image(
        &self,
        name: &str,
        platform: Option<Platform>,
        step: usize,
    ) -> Result<Image> {
        let key = match self.options.context(name).filter(|_| name != "scratch") {
            None => return self.stored_image(name, platform, step).await,
            Some((_, NamedContext::Image(other))) if other.starts_with(LAYOUT_SCHEME) => {
                let permitted = permit(self.options.client.as_deref(), Input::Url(other));
                self.unless_cancelled(permitted).await??;
                return Box::pin(self.fetch_unnamed(other, platform.unwrap_or_default(), step))
                    .await;
            }
            Some((_, NamedContext::Image(other))) => {
                return self.stored_image(other, platform, step).await;
            }
            Some((_, NamedContext::Built(images))) => {
                let wanted = platform.unwrap_or_else(machine_platform);
                let image = match images.as_slice() {
                    [only] => Some(only),
                    all => all
                        .iter()
                        .filter(|image| wanted.admits(&image.platform()))
                        .min_by_key(|image| image.platform() != wanted),
                };
                let lacks = || invalid(format!("the context `{name}` was not built for {wanted}"));
                let kept = self.keep(image.ok_or_else(lacks)?.clone()).await;
                return kept.ok_or_else(|| invalid(format!("the context `{name}` was removed")));
            }
            Some((key, NamedContext::Directory(_) | NamedContext::Remote(_))) => key,
        };
        let new = self.supplied(&self.context.named[key], &[]).await?;
        let empty = self.stored_image("scratch", platform, step).await?;
        let changes = Comparison {
            old: self.engine.mount_image(&empty, None).await?,
            upper: None,
            new: Box::new(move || Ok(Root::from_fd(new.top()?.fd))),
            stubs: Vec::new(),
        };
        self.create(empty.machine(), &[], Some(changes), Role::Step).await
    }

    /// Finds or pulls an image.
    async fn stored_image(
        &self,
        name: &str,
        platform: Option<Platform>,
        step: usize,
    ) -> Result<Image> {
        if name == "scratch" {
            let machine = machine_of(&platform.unwrap_or_else(machine_platform));
            return self.create(machine, &[], None, Role::Step).await;
        }
        if let Ok(reference) = Reference::parse(name) {
            self.unless_cancelled(permit(self.options.client.as_deref(), Input::Image(&reference)))
                .await??;
        }
        // A short id prefix is not accepted. Otherwise a Dockerfile could guess the ids of
        // intermediate images from other users' builds.
        let digits = name.strip_prefix("sha256:").unwrap_or(name);
        let is_meant =
            |image: &Image| digits.len() >= ID_DIGITS_MIN || !image.id.hex().starts_with(digits);
        let store = self.engine.image_store();
        // `--pull` does not apply to the stack's own images, because no registry has a newer one.
        let is_current = || !self.options.pull || origin::own(store, name, &self.options).is_some();
        let local = origin::local(store, name, &self.options);
        let local = local.filter(|image| is_current() && is_meant(image));
        // A pull would tag the image for every user of the node, so a build that is confined to a
        // stack fetches the image without tagging it.
        let may_pull = self.options.scope.is_none();
        let image = match (local, platform) {
            (Some(image), None) => image,
            (Some(image), Some(wanted)) if image.platform() == wanted => image,
            (_, None) if !may_pull => {
                return Box::pin(self.fetch_unnamed(name, Platform::default(), step)).await;
            }
            (_, None) => self.pull(name, Platform::default(), step).await?,
            (local, Some(wanted)) => {
                let variant = match &local {
                    Some(image) => self.unless_cancelled(store.variant(image, &wanted)).await?,
                    None => None,
                };
                let admitted = local.clone().filter(|image| wanted.admits(&image.platform()));
                if let Some((config, layers)) = variant
                    && (admitted.is_none() || platform_of(&config) == wanted)
                {
                    if let Some(image) = &local {
                        self.add_material(name, image, &wanted);
                    }
                    return self.create(config, &layers, None, Role::Step).await;
                }
                match admitted {
                    Some(image) => image,
                    None if !may_pull
                        || (!self.options.is_classic && wanted != machine_platform()) =>
                    {
                        return Box::pin(self.fetch_unnamed(name, wanted, step)).await;
                    }
                    None => self.pull(name, wanted, step).await?,
                }
            }
        };
        self.add_material(name, &image, &image.platform());
        self.keep(image)
            .await
            .ok_or_else(|| invalid(format!("image `{name}` was removed during the build")))
    }

    /// Records an image in the provenance, with its registry digest or else its digest on this
    /// node.
    fn add_material(&self, name: &str, image: &Image, platform: &Platform) {
        if self.options.attest.provenance.is_none() {
            return;
        }
        let published = Reference::parse(name).ok().and_then(|named| {
            let mut all = image.repo_digests.iter().filter_map(|text| Reference::parse(text).ok());
            let pulled = all.find(|other| other.repository() == named.repository());
            named.digest().or(pulled.as_ref().and_then(Reference::digest)).cloned()
        });
        let digest = published.or_else(|| {
            let top = self.engine.image_store().variants(image).ok()?.descriptor();
            top["digest"].as_str()?.parse::<Digest>().ok()
        });
        let digest = digest.unwrap_or_else(|| image.manifest.clone());
        self.options.attest.materials.add_image(name, platform, &digest);
    }

    async fn pull(&self, name: &str, platform: Platform, step: usize) -> Result<Image> {
        let auth = match Reference::parse(name) {
            Ok(name) => self.unless_cancelled(self.options.auth(name.registry())).await?,
            Err(_) => None,
        };
        let (sink, news) = mpsc::channel(1);
        let pull = self.engine.image_pull(name, platform, auth, sink);
        let both = futures_util::future::join(pull, self.emit_pull_progress(step, news));
        Ok(self.unless_cancelled(both).await?.0?)
    }

    /// Fetches an image without tagging it. A pull would move the tag away from the image that runs
    /// on this node.
    async fn fetch_unnamed(&self, name: &str, wanted: Platform, step: usize) -> Result<Image> {
        let opening = import::open_remote(self.engine.image_store(), name, &wanted, &self.options);
        let remote = self.unless_cancelled(opening).await?;
        let remote = remote.map_err(|err| origin::unavailable(name, &self.options, err))?;
        let found = platform_of(&remote.json);
        if !wanted.architecture.is_empty() && found.parts().0 != wanted.parts().0 {
            return Err(invalid(format!("image `{name}` is for {found}, not for {wanted}")));
        }
        self.options.attest.materials.add_image(name, &found, &remote.digest);
        let (sink, news) = ProgressSink::channel();
        let both =
            futures_util::future::join(remote.fetch_all(sink), self.emit_pull_progress(step, news));
        let layers = self.unless_cancelled(both).await?.0.map_err(|err| invalid(chain(&err)))?;
        self.create(Value::clone(&remote.json), &layers, None, Role::Step).await
    }

    async fn keep(&self, image: Image) -> Option<Image> {
        let lease = self.engine.image_store().lease(&image, HOLDER).ok()?;
        self.leases.lock().await.push(lease);
        Some(image)
    }

    /// Creates an image, and protects it from deletion until the build finishes.
    pub(crate) async fn create(
        &self,
        config: Value,
        below: &[Layer],
        changes: Option<Comparison>,
        role: Role,
    ) -> Result<Image> {
        let latest = self.plan.epoch.unwrap_or(i64::MAX);
        let cancel = self.cancel.clone();
        let layer = changes.map(|changes| {
            tar_stream(move |sink| {
                let mut sink = cancellable(&cancel, sink);
                changes.pack_layer(&mut |entry, data| {
                    sink(Entry { mtime: entry.mtime.min((latest, 0)), ..entry }, data)
                })
            })
        });
        let new = NewImage { config, below: below.to_vec(), layer, role };
        let (image, lease) =
            self.engine.image_store().create(new, HOLDER).await.map_err(EngineError::from)?;
        self.leases.lock().await.push(lease);
        Ok(image)
    }

    /// Whether `--no-cache` or `--no-cache-filter` applies to the stage.
    pub(crate) fn ignores_cache(&self, stage: &Stage) -> bool {
        let is_named = |name: &String| self.plan.named(name) == Some(stage.index);
        self.options.no_cache || self.options.no_cache_stages.iter().any(is_named)
    }

    pub(crate) fn key(&self, stage: &Stage, inputs: &StepInputs<'_>) -> CacheKey {
        let key = CacheKey::of(&stage.base.machine(), self.plan.epoch, inputs);
        CacheKey(in_stack(self.options.stack(), key.0))
    }

    /// Applies the cached result of a step to the stage, if the cache has one.
    pub(crate) async fn reuse(
        &self,
        stage: &mut Stage,
        text: &str,
        key: CacheKey,
    ) -> Result<Option<Miss>> {
        let miss = Miss { key, text: text.to_owned() };
        if self.ignores_cache(stage) {
            return Ok(Some(miss));
        }
        let known = self.cache.touch(&miss.key.0, None).await;
        let imported = self.find_imported(&miss.key.0, stage).await?;
        let is_imported = imported.is_some();
        let found = match imported {
            None if self.options.is_classic && !self.options.cache_from.is_empty() => None,
            None => self.find(&miss.key.0, stage, known.as_ref()).await?,
            found => found,
        };
        let Some(found) = found else { return Ok(Some(miss)) };
        let files = match &found.layer {
            Some(layer) => Some(self.stack(stage, layer, known.as_ref()).await?),
            None => None,
        };
        let id = files.as_ref().map(|files| &files.id);
        if known.is_some_and(|known| (known.created, known.image.as_ref()) == (found.created, id)) {
            stage.advance(&miss.key, text, self.time(found.created), files);
        } else {
            // Only this build has chosen to trust the caches that it imports. Imported steps are
            // therefore stored under a different key, which other builds never look up. That record
            // only protects their layers from deletion.
            let own_key = if is_imported { miss.key.imported() } else { miss.key.clone() };
            self.remember(stage, (miss, own_key), found.created, files).await?;
        }
        self.emit(stage.step, StepEvent::Cached).await.map(|()| None)
    }

    async fn find_imported(&self, key: &Digest, stage: &Stage) -> Result<Option<CachedStep>> {
        for source in self.imports.get_or_try_init(|| self.open_imports(stage.step)).await? {
            if let Some(found) = self.ask(source.as_ref(), key, stage).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    async fn find(
        &self,
        key: &Digest,
        stage: &Stage,
        known: Option<&Record>,
    ) -> Result<Option<CachedStep>> {
        let store = self.engine.image_store();
        let own = known
            .and_then(|known| CachedStep::on_top_of(store, known.image.as_ref(), known.created));
        match (own, self.neighbours) {
            (None, Some(source)) => self.ask(source, key, stage).await,
            (own, _) => Ok(own),
        }
    }

    async fn open_imports(&self, step: usize) -> Result<Vec<Box<dyn StepSource>>> {
        let mut sources = Vec::new();
        for name in &self.options.cache_from {
            match self
                .unless_cancelled(import::open(self.engine.image_store(), name, &self.options))
                .await?
            {
                Ok(source) => sources.push(source),
                Err(err) => self.emit(step, StepEvent::Warning(err.to_string())).await?,
            }
        }
        Ok(sources)
    }

    async fn ask(
        &self,
        source: &dyn StepSource,
        key: &Digest,
        stage: &Stage,
    ) -> Result<Option<CachedStep>> {
        match self.unless_cancelled(source.find(key, &stage.files.layers)).await? {
            Ok(found) => Ok(found),
            Err(err) => {
                self.emit(stage.step, StepEvent::Warning(err.to_string())).await.map(|()| None)
            }
        }
    }

    /// Returns an image with the stage's layers plus `layer`. Usually that image is already in the
    /// cache.
    async fn stack(&self, stage: &Stage, layer: &Layer, known: Option<&Record>) -> Result<Image> {
        let layers = [&stage.files.layers[..], std::slice::from_ref(layer)].concat();
        let known = known
            .and_then(|known| self.engine.image_inspect(&known.image.as_ref()?.to_string()).ok());
        if let Some(image) = known
            && image
                .layers
                .iter()
                .map(|layer| &layer.diff_id)
                .eq(layers.iter().map(|layer| &layer.diff_id))
            && let Some(image) = self.keep(image).await
        {
            return Ok(image);
        }
        self.create(stage.base.machine(), &layers, None, Role::Step).await
    }

    /// Applies a step that was just executed to the stage, and records it in the cache.
    pub(crate) async fn record(
        &self,
        stage: &mut Stage,
        miss: Miss,
        changes: Option<Comparison>,
    ) -> Result<()> {
        let mut files = None;
        if changes.is_some() {
            let image =
                self.create(stage.base.machine(), &stage.files.layers, changes, Role::Step).await?;
            files = (image.layers.len() > stage.files.layers.len()).then_some(image);
        }
        let own_key = miss.key.clone();
        self.remember(stage, (miss, own_key), crate::cache::now(), files).await
    }

    async fn remember(
        &self,
        stage: &mut Stage,
        (miss, own_key): (Miss, CacheKey),
        created: Timestamp,
        files: Option<Image>,
    ) -> Result<()> {
        let mut record = Record { created, ..Record::new(self.options.stack(), &miss.text) };
        if let Some(image) = &files {
            (record.image, record.bytes) =
                (Some(image.id.clone()), image.size.saturating_sub(stage.files.size));
        }
        stage.advance(&miss.key, &miss.text, self.time(created), files);
        record.top = stage.top().cloned();
        self.cache.insert(own_key.0, record).await
    }

    /// Adds a step that changes no file. The step's timestamp is cached, so that repeating the
    /// build produces the same image id.
    pub(crate) async fn note(&self, stage: &mut Stage, text: &str) -> Result<()> {
        let inputs = StepInputs::Settings {
            below: stage.top().cloned(),
            text,
            settings: &stage.settings.fields,
        };
        let key = self.key(stage, &inputs);
        match self.reuse(stage, text, key).await? {
            Some(miss) => self.record(stage, miss, None).await,
            None => Ok(()),
        }
    }

    fn time(&self, actual: Timestamp) -> Timestamp {
        self.plan.epoch.map_or(actual, |seconds| Timestamp(seconds * 1_000_000_000))
    }
}

/// Wraps `sink` so that it fails once the build is cancelled, even in the middle of a file.
pub(crate) fn cancellable<'a>(
    cancel: &'a CancellationToken,
    sink: &'a mut Sink<'_>,
) -> Box<Sink<'a>> {
    Box::new(move |entry, data| {
        let mut data = Watched { data, cancel };
        data.check()?;
        sink(entry, &mut data)
    })
}

struct Watched<'a> {
    data: &'a mut dyn BufRead,
    cancel: &'a CancellationToken,
}

impl Watched<'_> {
    fn check(&self) -> io::Result<()> {
        if self.cancel.is_cancelled() {
            Err(io::Error::other(BuildError::Cancelled))
        } else {
            Ok(())
        }
    }
}

impl Read for Watched<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.check()?;
        self.data.read(buffer)
    }
}

impl BufRead for Watched<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        self.check()?;
        self.data.fill_buf()
    }

    fn consume(&mut self, count: usize) {
        self.data.consume(count);
    }
}
