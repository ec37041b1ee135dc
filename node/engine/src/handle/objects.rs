//! The rest of the engine's interface: images, volumes, events and system information.

use crate::container::project_mounts::first_written;
use crate::container::{recover, start};
use crate::error::{EngineError, ErrorKind, Result, chain};
use crate::event::Event;
use crate::event::bus;
use crate::handle::EngineHandle;
use crate::handle::filters::{Filters, check_keys};
use crate::handle::list::{NamePatterns, labels_match};
use crate::host;
use crate::images::{self, Pull, PullRequest, image_error, image_event};
use crate::info::{EngineInfo, VolumeInfo};
use crate::requests::{EventFilter, EventTap, Pruned, RemovedLogSink, VolumeCreate};
use crate::volume::mounts::VolumeRequest;
use crate::volume::{EnsureVolume, GetVolume, ListVolumes};
use futures_util::stream::BoxStream;
use shoal_image::{
    Distribution, Image, ImageStore, LoadedImage, Progress, ProgressSink, Push, PushError, Pushed,
    Reference, RegistryAuth, RegistryError, Removed,
};
use shoal_model::spec::Platform;
use shoal_model::storage::uploaded_mount::{PATH_LABEL, VOLUME_KEY_PREFIX, is_copy_name};
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::io::AsyncRead;
use tokio::sync::mpsc;

/// Timeout for resolving a name in a registry.
const DISTRIBUTION_WAIT_MAX: Duration = Duration::from_secs(5);

fn reference(text: &str) -> Result<Reference> {
    Reference::parse(text).map_err(|err| EngineError::Image {
        kind: ErrorKind::InvalidArgument,
        message: chain(&err),
    })
}

/// Returns whether `reference` is the tag of a local image that has no digest from that repository.
/// Such a tag was only assigned on this node.
fn is_home_made(images: &[Image], reference: &Reference) -> bool {
    let name = reference.familiar();
    let repository = reference.familiar_name() + "@";
    let named = images.iter().find(|image| image.repo_tags.contains(&name));
    named.is_some_and(|image| {
        !image.repo_digests.iter().any(|digest| digest.starts_with(&repository))
    })
}

impl EngineHandle {
    /// Creates a source directory for bind mounts, unless the path exists. This blocks the thread.
    ///
    /// # Errors
    /// The file system refuses.
    pub fn make_bind_source(&self, path: &std::path::Path) -> Result<()> {
        if path.exists() {
            return Ok(());
        }
        start::make_source(path, self.engine.env.policy().id_map.as_ref())
    }

    /// The options that the engine was started with.
    pub fn options(&self) -> &crate::options::EngineOptions {
        &self.engine.env.options
    }

    /// Returns the image store, for callers that only read from it.
    pub fn image_store(&self) -> &ImageStore {
        &self.engine.env.images
    }

    /// Pulls an image. Concurrent pulls of the same image share one download.
    ///
    /// # Errors
    /// Returns the registry's error, or the reason why the registry can't be reached.
    pub async fn image_pull(
        &self,
        name: &str,
        platform: Platform,
        auth: Option<RegistryAuth>,
        progress: mpsc::Sender<Progress>,
    ) -> Result<Image> {
        let request = PullRequest { reference: reference(name)?, platform, auth };
        let answer = self.engine.images.send(self.by(Pull(request, progress))).await??;
        answer.map_err(|(kind, message)| EngineError::Image { kind, message })
    }

    /// Pushes an image to the registry of `target`. Dropping the future cancels the push.
    ///
    /// # Errors
    /// Returns the registry's error, or the reason why the registry can't be reached.
    pub async fn image_push(
        &self,
        image: &Image,
        target: &Reference,
        how: Push,
        progress: ProgressSink,
    ) -> Result<Pushed> {
        let pushed = self.image_store().push(image, target, how, progress).await;
        let pushed = pushed.map_err(|err| {
            let kind = match err {
                PushError::Denied { .. } | PushError::Resolve(_) => ErrorKind::NotFound,
                PushError::Registry(_) => ErrorKind::Unavailable,
                PushError::Content(_) | PushError::Thread(_) => ErrorKind::Internal,
            };
            image_error(kind)(&err)
        })?;
        let event = Event::new(
            crate::event::EventType::Image,
            "push",
            target.familiar(),
            crate::clock::now(),
        );
        self.announce(event.with("name", target.familiar_name())).await;
        Ok(pushed)
    }

    /// Resolves a name in its registry. A name that was only ever assigned on this node is not
    /// looked up, because no registry has that image.
    ///
    /// # Errors
    /// The registry does not answer within five seconds, or does not know the image.
    pub async fn image_distribution(
        &self,
        name: &str,
        auth: Option<RegistryAuth>,
    ) -> Result<Distribution> {
        let reference = reference(name)?;
        let shown = reference.familiar();
        if is_home_made(&self.image_list(), &reference) {
            let message = format!("`{shown}` was created on this node, not pulled from a registry");
            return Err(EngineError::Image { kind: ErrorKind::NotFound, message });
        }
        let asked = self.image_store().distribution(&reference, auth);
        match tokio::time::timeout(DISTRIBUTION_WAIT_MAX, asked).await {
            Ok(Ok(found)) => Ok(found),
            Ok(Err(err)) => {
                let kind =
                    if err.is_retryable() { ErrorKind::Unavailable } else { ErrorKind::NotFound };
                Err(image_error(kind)(&err))
            }
            Err(_) => Err(EngineError::Image {
                kind: ErrorKind::Unavailable,
                message: format!(
                    "the registry of `{shown}` did not respond within {} s",
                    DISTRIBUTION_WAIT_MAX.as_secs()
                ),
            }),
        }
    }

    /// Checks these credentials against a registry, given as `host[:port]`. Returns `None` if the
    /// registry accepts them, and otherwise the registry's response.
    ///
    /// # Errors
    /// The name is invalid, or the registry can't be reached.
    pub async fn registry_login(
        &self,
        registry: &str,
        auth: RegistryAuth,
        reach: shoal_image::Reach,
    ) -> Result<Option<String>> {
        let reference = reference(&format!("{registry}/login"))?;
        match self.image_store().check_credentials(&reference, auth, reach).await {
            Ok(()) => Ok(None),
            Err(RegistryError::Denied { message, .. }) => Ok(Some(message)),
            Err(err) => Err(image_error(ErrorKind::Unavailable)(&err)),
        }
    }

    /// Loads images from a docker-archive or an OCI archive.
    ///
    /// # Errors
    /// The archive is invalid.
    pub async fn image_load(
        &self,
        tar: impl AsyncRead + Send + Unpin + 'static,
        platforms: Vec<Platform>,
        progress: ProgressSink,
    ) -> Result<Vec<LoadedImage>> {
        let loaded = self.image_store().load_platforms(tar, platforms, progress).await;
        self.loaded(loaded.map_err(|err| image_error(ErrorKind::InvalidArgument)(&err))?).await
    }

    async fn loaded(&self, images: Vec<LoadedImage>) -> Result<Vec<LoadedImage>> {
        for loaded in &images {
            self.emit_image_event(&loaded.image, "load", loaded.names.first()).await;
        }
        Ok(images)
    }

    /// Creates an image from a root file system archive.
    ///
    /// # Errors
    /// The archive, the name or a change is invalid.
    pub async fn image_import(
        &self,
        tar: impl AsyncRead + Send + Unpin + 'static,
        import: shoal_image::Import,
    ) -> Result<Image> {
        let image = self.image_store().import(tar, import).await?;
        self.emit_image_event(&image, "import", None).await;
        Ok(image)
    }

    /// Gives an image another name.
    ///
    /// # Errors
    /// An unknown image, a malformed name.
    pub async fn image_tag(&self, name: &str, new_name: &str) -> Result<()> {
        let image = self.image_inspect(name)?;
        let target = images::new_tag(new_name)?;
        let tagged = self.image_store().tag(&image.id, &target).await;
        tagged.map_err(|err| image_error(ErrorKind::InvalidArgument)(&err))?;
        self.emit_image_event(&image, "tag", Some(&target)).await;
        Ok(())
    }

    /// Removes a name from an image. Removing the last name also deletes the image.
    ///
    /// # Errors
    /// When a container uses it.
    pub async fn image_remove(
        &self,
        name: &str,
        mut how: shoal_image::Removal,
    ) -> Result<Vec<Removed>> {
        use shoal_image::RemoveError;
        for info in self
            .engine
            .supervisor
            .send(crate::container::supervisor::All)
            .await?
            .iter()
            .map(|entry| entry.info())
        {
            if !info.state.status.is_running() {
                how.stopped.insert(info.id.to_string());
            }
        }
        let before = self.image_list();
        let named = self.image_inspect(name).ok();
        let removed = self.image_store().remove(name, how).await.map_err(|err| match err {
            RemoveError::Resolve(err) => images::resolve_error(name, err),
            RemoveError::LastName { .. } | RemoveError::Needed { .. } => {
                image_error(ErrorKind::Conflict)(&err)
            }
            RemoveError::Content(_) | RemoveError::Thread(_) => {
                image_error(ErrorKind::Internal)(&err)
            }
        })?;
        for step in &removed {
            let (action, image) = match step {
                Removed::Untagged(_) => ("untag", named.as_ref()),
                Removed::Deleted(id) => ("delete", before.iter().find(|image| image.id == *id)),
            };
            if let Some(image) = image {
                self.emit_image_event(image, action, None).await;
            }
        }
        Ok(removed)
    }

    /// Publishes the event of a prune.
    pub async fn emit_prune_event(&self, kind: crate::event::EventType, reclaimed_bytes: u64) {
        let event = Event::new(kind, "prune", "", crate::clock::now());
        self.announce(event.with("reclaimed", reclaimed_bytes.to_string())).await;
    }

    /// Publishes an event about an image.
    pub async fn emit_image_event(&self, image: &Image, action: &str, name: Option<&Reference>) {
        self.announce(image_event(image, action, name)).await;
    }

    /// Lists all images.
    pub fn image_list(&self) -> Vec<Image> {
        self.image_store().list()
    }

    /// Finds an image by its name, its id, or a unique prefix of its id.
    ///
    /// # Errors
    /// An unknown image.
    pub fn image_inspect(&self, name: &str) -> Result<Image> {
        match self.image_store().resolve(name) {
            Ok(image) if image.retired => {
                Err(EngineError::NoSuch { object: "image", name: name.to_owned() })
            }
            found => found.map_err(|err| images::resolve_error(name, err)),
        }
    }
}

impl EngineHandle {
    /// Creates a volume. If a volume with the same name exists, that volume is returned.
    ///
    /// # Errors
    /// Fails if the name is invalid, the plugin is missing or fails, or the options can't be
    /// honoured.
    pub async fn volume_create(&self, request: VolumeCreate) -> Result<VolumeInfo> {
        let VolumeCreate { name, driver, options, labels } = request;
        let request = VolumeRequest { driver, options, labels };
        self.engine
            .env
            .drivers
            .ensure(self.by(EnsureVolume { name, anonymous: false, request }))
            .await
    }

    /// Finds a volume by name.
    ///
    /// # Errors
    /// An unknown volume.
    pub async fn volume_inspect(&self, name: &str) -> Result<VolumeInfo> {
        self.engine.env.volumes.send(GetVolume(name.to_owned())).await?.map_err(no_such_volume)
    }

    /// Like [`Self::volume_inspect`], but queries the volume plugins if the volume has no record on
    /// this node.
    ///
    /// # Errors
    /// An unknown volume.
    pub async fn volume_find(&self, name: &str) -> Result<VolumeInfo> {
        self.engine.env.drivers.find(name).await.map_err(no_such_volume)
    }

    /// Returns the volume plugins that have responded so far. This never waits, so a new plugin
    /// appears only in a later call.
    pub fn volume_plugins(&self) -> Vec<shoal_model::volume::VolumePlugin> {
        self.engine.env.drivers.plugins.known()
    }

    /// Like [`Self::volume_list`], but includes the volumes that are known only to their plugins.
    ///
    /// # Errors
    /// A bad filter.
    pub async fn volume_list_all(&self, filters: Filters) -> Result<Vec<VolumeInfo>> {
        let mut volumes = self.engine.env.volumes.send(ListVolumes).await?;
        self.engine.env.drivers.complete(&mut volumes).await;
        filter_volumes(volumes, &filters)
    }

    /// Lists the volumes that have a record on this node, sorted by name. The filters are `name`,
    /// `label`, `dangling` and `driver`.
    ///
    /// # Errors
    /// A bad filter.
    pub async fn volume_list(&self, filters: Filters) -> Result<Vec<VolumeInfo>> {
        filter_volumes(self.engine.env.volumes.send(ListVolumes).await?, &filters)
    }

    /// Removes an unused volume. With `force`, a missing volume is not an error.
    ///
    /// # Errors
    /// When a container uses it.
    pub async fn volume_remove(&self, name: &str, force: bool) -> Result<()> {
        match self.engine.env.drivers.remove(name, force, self.author.clone()).await {
            Err(EngineError::NoSuch { .. }) if force => Ok(()),
            Err(EngineError::Conflict { message }) => {
                Err(EngineError::conflict(message + &self.how_to_free(name).await))
            }
            other => other.map_err(no_such_volume),
        }
    }

    /// Returns advice on how to free a volume that containers are using. It is appended to Docker's
    /// error text, which gives only the containers' ids.
    async fn how_to_free(&self, name: &str) -> String {
        let Ok(Ok(volume)) = self.engine.env.volumes.send(GetVolume(name.to_owned())).await else {
            return String::new();
        };
        let mut stopped = Vec::new();
        for id in &volume.used_by {
            let Ok(user) = self.inspect(&id.to_string()).await else { continue };
            if user.state.status.is_active() {
                let fix = match user.config.owner.task() {
                    Some(_) => {
                        "remove the volume from the container's service, or remove that service"
                    }
                    None => "stop and remove it first",
                };
                return format!("; running container `{}` is using it: {fix}", user.name);
            }
            stopped.push(user.name.clone());
        }
        if stopped.is_empty() {
            return String::new();
        }
        format!(
            "; only stopped containers refer to it: remove them on this node with `shoal rm {}`",
            stopped.join(" ")
        )
    }

    /// Removes unused anonymous volumes, and with the filter `all=true` also unused named volumes.
    /// The other filters are `label` and `label!`. The volumes named in `keep` are not removed.
    ///
    /// # Errors
    /// An invalid filter. As in Docker, that includes `until`, because a volume's last use is not
    /// recorded.
    pub async fn volume_prune(&self, filters: Filters, keep: &BTreeSet<String>) -> Result<Pruned> {
        check_keys(&filters, &["label", "label!", "all"])?;
        let every = crate::handle::filters::switch(&filters, "all")? == Some(true);
        let mut pruned = Pruned::default();
        for volume in self.engine.env.volumes.send(ListVolumes).await? {
            let wanted = filters
                .get("label")
                .is_none_or(|values| labels_match(&volume.labels, values))
                && filters.get("label!").is_none_or(|values| !labels_match(&volume.labels, values));
            // As in Docker, a volume with a device is kept: removing it frees no space, and loses
            // its options.
            let wanted = wanted
                && !keep.contains(&volume.name)
                && !self.engine.env.volume_dir.is_precious(&volume.name)?
                && !volume.is_elsewhere();
            if !volume.used_by.is_empty() || !(every || volume.anonymous) || !wanted {
                continue;
            }
            // A project's data directory is never pruned, because under Compose it is not a volume.
            // If no container has mounted it on this node, it can be recognised only by its name or
            // its labels.
            if volume.name.contains(&format!("_{VOLUME_KEY_PREFIX}"))
                || volume.labels.contains_key(PATH_LABEL)
            {
                continue;
            }
            // A copy of an uploaded bind mount that was written to is kept, because the stack's
            // next task will use what was written.
            if is_copy_name(&volume.name)
                && !matches!(first_written(&self.engine.env, &volume.name).await, Ok(None))
            {
                continue;
            }
            let size = crate::host::tree_size::tree_bytes(volume.mountpoint).await?;
            match self.volume_remove(&volume.name, true).await {
                Ok(()) => {
                    pruned.removed.push(volume.name);
                    pruned.reclaimed_bytes += size;
                }
                // Skip a volume that a container has started using in the meantime.
                Err(EngineError::Conflict { .. }) => {}
                Err(err) => return Err(err),
            }
        }
        let event = Event::new(crate::event::EventType::Volume, "prune", "", crate::clock::now());
        self.announce(event.with("reclaimed", pruned.reclaimed_bytes.to_string())).await;
        Ok(pruned)
    }
}

fn filter_volumes(mut volumes: Vec<VolumeInfo>, filters: &Filters) -> Result<Vec<VolumeInfo>> {
    check_keys(filters, &["name", "label", "dangling", "driver"])?;
    let names = filters.get("name").map_or(&[][..], Vec::as_slice);
    let patterns = NamePatterns::parse(names)?;
    let dangling = crate::handle::filters::switch(filters, "dangling")?;
    volumes.retain(|volume| {
        filters.iter().all(|(key, values)| match key.as_str() {
            "name" => patterns.matches(&volume.name),
            "label" => labels_match(&volume.labels, values),
            "driver" => values.contains(&volume.driver),
            _ => dangling.is_none_or(|wanted| wanted == volume.used_by.is_empty()),
        })
    });
    Ok(volumes)
}

/// Rewords a `NoSuch` error as Docker does for volumes, which differs from its text for other
/// objects.
fn no_such_volume(err: EngineError) -> EngineError {
    let EngineError::NoSuch { name, .. } = err else { return err };
    EngineError::Setting {
        kind: ErrorKind::NotFound,
        message: format!("get {name}: no such volume"),
    }
}

/// Events and system information.
impl EngineHandle {
    /// Streams new events (with `since`, buffered ones first). A reader that falls behind gets an
    /// error, and its stream ends.
    ///
    /// # Errors
    /// A bad filter.
    pub async fn events(&self, filter: EventFilter) -> Result<BoxStream<'static, Result<Event>>> {
        Ok(self.engine.env.events.send(bus::Listen(filter)).await??.into_stream())
    }

    /// Passes the buffered events to `tap`, and then each new event. This replaces any earlier tap.
    pub async fn tap_events(&self, tap: EventTap) {
        if self.engine.env.events.send(bus::Tap(tap)).await.is_err() {
            tracing::debug!("failed to subscribe to events because the event bus has stopped");
        }
    }

    /// Passes the log of each removed container to `sink`, just before the container's files are
    /// deleted. The sink may block.
    pub fn offer_removed_logs(&self, sink: RemovedLogSink) {
        self.engine.env.removed_log_sink.get_or_init(|| sink);
    }

    /// Returns object counts and information about the machine.
    ///
    /// # Errors
    /// When the engine stops.
    pub async fn info(&self) -> Result<EngineInfo> {
        let [containers, running, paused, stopped] = self.engine.counts().await?;
        let facts = &self.engine.facts;
        let options = &self.engine.env.options;
        Ok(EngineInfo {
            volume_plugins: self.volume_plugins().into_iter().map(|plugin| plugin.name).collect(),
            containers,
            containers_running: running,
            containers_paused: paused,
            containers_stopped: stopped,
            images: self.image_list().len(),
            event_listeners: self.engine.env.events.send(bus::CountListeners).await?,
            kernel_version: facts.kernel_version.clone(),
            operating_system: facts.operating_system.clone(),
            os_version: facts.os_version.clone(),
            architecture: facts.architecture.clone(),
            cpus: facts.cpus,
            memory_bytes: facts.memory_bytes,
            cgroup_version: facts.cgroup_version,
            cgroup_driver: "cgroupfs",
            storage_driver: "overlay2",
            log_driver: options.log_driver.clone(),
            hostname: facts.hostname.clone(),
            data_root: options.data_root.clone(),
            ipv4_forwarding: host::forwards_ipv4(),
            warnings: [
                recover::warnings(&options.data_root, self.image_store()).await?,
                self.firewall_warnings()
                    .await
                    .iter()
                    .map(|text| format!("WARNING: {text}"))
                    .collect(),
                Vec::from_iter(crate::config::apparmor::warning()),
            ]
            .concat(),
        })
    }

    /// Checks a log configuration as `create` would.
    pub fn check_log(&self, log: &crate::config::LogConfig) -> Result<()> {
        log.with_defaults(&self.engine.env.options).check()
    }

    /// Publishes an event that is attributed to this handle's author.
    pub async fn announce(&self, event: Event) {
        self.engine.env.publish(event.by(self.author.clone())).await;
    }

    /// Stops the actors. The containers keep running.
    pub async fn shutdown(&self) {
        self.engine.stop().await;
    }
}
