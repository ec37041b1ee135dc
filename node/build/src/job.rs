//! What the stages of one build share: images, the cache, each other's results, and the way to the client.
//!
//! Cancellation is cooperative. Only waits are cut short, so no step is dropped between making and removing a container.

use crate::cache::{Cache, Record};
use crate::context::Context;
use crate::error::{BuildError, Result, invalid};
use crate::options::{BuildOptions, Progress, StepEvent};
use crate::plan::Plan;
use crate::stage::{STEPS_FIELD, Stage};
use crate::workspace::Workspace;
use serde_json::{Value, json};
use shoal_engine::image::tree::{Comparison, Entry, Root, Sink, tar_stream};
use shoal_engine::image::{Digest, Image, ImageLease, Layer, NewImage, Reference, Role, sha256};
use shoal_engine::{EngineError, EngineHandle};
use shoal_model::Timestamp;
use shoal_model::spec::Platform;
use std::io::{self, BufRead, Read};
use std::sync::Arc;
use tokio::sync::{Mutex, Notify, Semaphore, SetOnce, mpsc};
use tokio_util::sync::CancellationToken;

const HOLDER: &str = "a build";

pub(crate) struct Job<'a> {
    pub(crate) engine: &'a EngineHandle,
    pub(crate) workspace: &'a Workspace,
    pub(crate) cache: &'a Cache,
    pub(crate) options: BuildOptions,
    pub(crate) context: Context,
    pub(crate) plan: Plan,
    pub(crate) progress: mpsc::Sender<Progress>,
    pub(crate) cancel: CancellationToken,
    /// One for each stage.
    pub(crate) slots: Vec<Slot>,
    /// One permit for each container that may run.
    pub(crate) containers: Semaphore,
    pub(crate) leases: Mutex<Vec<ImageLease>>,
}

/// A stage runs only once another one wants it.
#[derive(Default)]
pub(crate) struct Slot {
    pub(crate) wanted: Notify,
    pub(crate) result: SetOnce<Stage>,
}

/// A step that the cache does not have.
pub(crate) struct Miss {
    key: Digest,
    text: String,
}

impl Job<'_> {
    pub(crate) async fn unless_cancelled<T>(&self, wait: impl Future<Output = T>) -> Result<T> {
        self.cancel.run_until_cancelled(wait).await.ok_or(BuildError::Cancelled)
    }

    /// Waits for a slow client, and fails if it has left.
    pub(crate) async fn tell(&self, step: usize, event: StepEvent) -> Result<()> {
        self.unless_cancelled(self.progress.send(Progress { step, event }))
            .await?
            .map_err(|_| BuildError::Cancelled)
    }

    /// Starts a stage if need be, and waits for it.
    pub(crate) async fn stage(&self, index: usize) -> Result<&Stage> {
        self.slots[index].wanted.notify_one();
        self.unless_cancelled(self.slots[index].result.wait()).await
    }

    /// The files of the stage or image that `from` names, or else of the context.
    pub(crate) async fn files(&self, from: Option<&str>, user: &Stage) -> Result<Arc<Root>> {
        let Some(from) = from else { return Ok(Arc::clone(&self.context.root)) };
        let image = match self.plan.source(from, user.index)? {
            Some(stage) => self.stage(stage).await?.files.clone(),
            None => self.image(from, self.options.platform.clone(), user.step).await?,
        };
        Ok(Arc::new(self.engine.mount_image(&image, None).await?))
    }

    /// Finds or pulls an image, and keeps it until the build ends.
    pub(crate) async fn image(
        &self,
        name: &str,
        platform: Option<Platform>,
        step: usize,
    ) -> Result<Image> {
        if name == "scratch" {
            let Platform { os, architecture } = platform.unwrap_or_else(Platform::of_this_binary);
            return self
                .create(json!({ "os": os, "architecture": architecture }), &[], None, Role::Step)
                .await;
        }
        let fits = |image: &Image| {
            !self.options.pull && platform.as_ref().is_none_or(|wanted| *wanted == image.platform())
        };
        let image = match self.engine.image_inspect(name).ok().filter(fits) {
            Some(image) => image,
            None => self.pull(name, platform.unwrap_or_default(), step).await?,
        };
        self.keep(image)
            .await
            .ok_or_else(|| invalid(format!("image `{name}` was removed during the build")))
    }

    async fn pull(&self, name: &str, platform: Platform, step: usize) -> Result<Image> {
        let auth = Reference::parse(name)
            .ok()
            .and_then(|name| self.options.credentials.get(name.registry()).cloned());
        let (sink, mut news) = mpsc::channel(1);
        let forward = async move {
            while let Some(event) = news.recv().await
                && self.tell(step, StepEvent::Pull(event)).await.is_ok()
            {}
        };
        let both =
            futures_util::future::join(self.engine.image_pull(name, platform, auth, sink), forward);
        Ok(self.unless_cancelled(both).await?.0?)
    }

    async fn keep(&self, image: Image) -> Option<Image> {
        let lease = self.engine.image_store().lease(&image, HOLDER).ok()?;
        self.leases.lock().await.push(lease);
        Some(image)
    }

    /// Makes an image, and keeps it until the build ends.
    pub(crate) async fn create(
        &self,
        config: Value,
        below: &[Layer],
        changes: Option<Comparison>,
        role: Role,
    ) -> Result<Image> {
        let (latest, cancel) = (self.plan.epoch.unwrap_or(i64::MAX), self.cancel.clone());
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

    /// Advances the stage from the cache if it can. `inputs` is all that decides the result, apart from the files so far.
    pub(crate) async fn reuse(
        &self,
        stage: &mut Stage,
        text: &str,
        inputs: Value,
    ) -> Result<Option<Miss>> {
        let key =
            sha256(json!([stage.top(), stage.base.machine(), self.plan.epoch, inputs]).to_string());
        let found = match (self.options.no_cache, self.options.cache_from.is_empty()) {
            (true, _) => None,
            (false, true) => self.in_cache(&key).await,
            (false, false) => self.in_images(&key, stage).await?,
        };
        let Some((created, files)) = found else {
            return Ok(Some(Miss { key, text: text.to_owned() }));
        };
        stage.advance(&key, text, self.time(created), files);
        self.tell(stage.step, StepEvent::Cached).await.map(|()| None)
    }

    async fn in_cache(&self, key: &Digest) -> Option<(Timestamp, Option<Image>)> {
        let record = self.cache.touch(key, None).await?;
        let Some(id) = record.image else { return Some((record.created, None)) };
        Some((
            record.created,
            Some(self.keep(self.engine.image_inspect(&id.to_string()).ok()?).await?),
        ))
    }

    async fn in_images(
        &self,
        key: &Digest,
        stage: &Stage,
    ) -> Result<Option<(Timestamp, Option<Image>)>> {
        let have = stage.files.layers.len();
        for name in &self.options.cache_from {
            let Ok(image) = self.engine.image_inspect(name) else { continue };
            let step = &image.json[STEPS_FIELD][key.hex()];
            let Some(created) = step[0].as_str().and_then(Timestamp::from_rfc3339) else {
                continue;
            };
            if step[1] == have {
                return Ok(Some((created, None)));
            }
            if let Some(layers) = image.layers.get(..=have)
                && layers[..have].last().map(|layer| &layer.chain_id) == stage.top()
                && self.keep(image.clone()).await.is_some()
            {
                return Ok(Some((
                    created,
                    Some(self.create(stage.base.machine(), layers, None, Role::Step).await?),
                )));
            }
        }
        Ok(None)
    }

    /// Advances the stage by a step that was carried out, and remembers it.
    pub(crate) async fn record(
        &self,
        stage: &mut Stage,
        miss: Miss,
        changes: Option<Comparison>,
    ) -> Result<()> {
        let (mut record, mut files) = (Record::new(&miss.text), None);
        if changes.is_some() {
            let image =
                self.create(stage.base.machine(), &stage.files.layers, changes, Role::Step).await?;
            (record.image, record.bytes) =
                (Some(image.id.clone()), image.size.saturating_sub(stage.files.size));
            files = Some(image);
        }
        stage.advance(&miss.key, &miss.text, self.time(record.created), files);
        record.top = stage.top().cloned();
        self.cache.insert(miss.key, record).await
    }

    /// Adds a step that changes no file. Its time is cached, so that the same build gives the same image id.
    pub(crate) async fn note(&self, stage: &mut Stage, text: &str) -> Result<()> {
        let inputs = json!([text, stage.settings.fields]);
        match self.reuse(stage, text, inputs).await? {
            Some(miss) => self.record(stage, miss, None).await,
            None => Ok(()),
        }
    }

    fn time(&self, actual: Timestamp) -> Timestamp {
        self.plan.epoch.map_or(actual, |seconds| Timestamp(seconds * 1_000_000_000))
    }
}

/// A sink that fails once the build is cancelled, even in the middle of a file.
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
