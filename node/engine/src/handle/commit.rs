//! Returns a container's file changes as a list, an archive or an image. Also gives the image
//! builder access to layers.

use crate::container::lifecycle::Freeze;
use crate::disk::{self, blocking};
use crate::error::{EngineError, ErrorKind, Result};
use crate::handle::EngineHandle;
use crate::images::rootfs::{Layers, Root, mount_writable};
use crate::images::{image_error, resolve_error};
use crate::info::{ContainerInfo, ContainerStatus};
use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use serde::Serialize;
use serde_json::{Map, Value};
use shoal_dockerfile::Settings;
use shoal_image::{Image, NewImage, Reference, ResolveError, Role};
use shoal_tree::{Change, Comparison, PathBudget, tar_stream};
use std::io;
use std::path::{Path, PathBuf};
use tokio::sync::mpsc;

/// Mount points that the runtime creates where they are missing.
const STUBS: [&str; 6] =
    ["/dev", "/proc", "/sys", "/etc/hosts", "/etc/hostname", "/etc/resolv.conf"];

/// A tar archive that is streamed to a client.
pub type TarStream = BoxStream<'static, io::Result<Bytes>>;

/// The options of a commit.
#[derive(Debug, Default)]
pub struct Commit {
    pub name: Option<Reference>,
    pub author: String,
    pub comment: String,
    pub settings: Settings,
    /// Freeze a running container while its files are read.
    pub pause: bool,
}

pub(crate) fn into_stream(mut tar: mpsc::Receiver<io::Result<Bytes>>) -> TarStream {
    stream::poll_fn(move |cx| tar.poll_recv(cx)).boxed()
}

impl EngineHandle {
    /// The paths in which a container differs from its image, without its mount points.
    pub async fn diff(&self, name: &str) -> Result<Vec<(String, Change)>> {
        let info = self.controllable(name, "read files of").await?.info();
        let changes = self.changes_of(&info, &self.engine.env.image(&info.image_id)?).await?;
        blocking("container changes", move || {
            let mut found = Vec::new();
            let mut budget = PathBudget::default();
            let listed = changes.changes(&mut |path, change, _| {
                budget.spend(path)?;
                found.push((format!("/{}", String::from_utf8_lossy(path)), change));
                Ok(())
            });
            listed.map(|()| found).map_err(EngineError::disk("read", &info.upper_dir))
        })
        .await
    }

    /// All files of a container, without its mounts.
    pub async fn export(&self, name: &str) -> Result<TarStream> {
        let info = self.controllable(name, "export").await?.info();
        let env = &self.engine.env;
        let lower = env.root_layers(env.lower(&env.image(&info.image_id)?).await?);
        let changes = compare(lower, info.upper_dir.clone(), Vec::new()).await?;
        self.announce(info.event("export")).await;
        Ok(into_stream(tar_stream(move |sink| changes.pack_whole(sink))))
    }

    /// Makes an image of a container's files. The future must not be dropped, or the container may
    /// stay frozen.
    pub async fn commit(&self, name: &str, commit: Commit) -> Result<Image> {
        let entry = self.controllable(name, "commit").await?;
        let info = entry.info();
        let id = entry.id.to_string();
        let parent = self.engine.env.image(&info.image_id)?;
        let _lease = self
            .image_store()
            .lease(&parent, "a commit")
            .map_err(|err| resolve_error(&info.image_id, err))?;
        let changes = self.changes_of(&info, &parent).await?;
        let is_running = || entry.info().state.status == ContainerStatus::Running;
        let frozen = commit.pause
            && is_running()
            && match entry.ask(self.by(Freeze::Briefly)).await {
                // A failure to pause is ignored if the container has just exited on its own.
                Err(err)
                    if Path::new(&format!("/proc/{}/root", info.state.pid)).exists()
                        && is_running() =>
                {
                    return Err(err);
                }
                paused => paused.is_ok(),
            };
        let (reading, read) = tokio::sync::oneshot::channel::<()>();
        let layer = tar_stream(move |sink| {
            let _reading = reading;
            changes.pack_layer(sink)
        });
        let role = Role::Listed {
            names: commit.name.iter().cloned().collect(),
            parent: Some(parent.id.clone()),
        };
        let new = NewImage {
            config: configuration(&parent, &info, &commit),
            below: parent.layers.to_vec(),
            layer: Some(layer),
            role,
        };
        // The container is thawed as soon as its files have been read, without waiting for the
        // image to reach the disk.
        let thaw = async {
            drop(read.await);
            if frozen && let Err(err) = self.unpause(&id).await {
                tracing::debug!(container_id = id, %err, "failed to unpause a container after a \
                     commit");
            }
        };
        let (made, ()) = tokio::join!(self.image_store().create(new, "a commit"), thaw);
        let (image, _) = made?;
        self.emit_new_image_events(&image, commit.name.as_slice()).await;
        let event = info
            .event("commit")
            .with("comment", commit.comment)
            .with("imageID", image.id.to_string());
        self.announce(
            event.with("imageRef", commit.name.map(|name| name.familiar()).unwrap_or_default()),
        )
        .await;
        Ok(image)
    }

    /// Publishes the events of a new image.
    pub async fn emit_new_image_events(&self, image: &Image, names: &[Reference]) {
        self.emit_image_event(image, "create", None).await;
        for name in names {
            self.emit_image_event(image, "tag", Some(name)).await;
        }
    }

    /// Returns the images with these names, and an archive that contains them.
    pub async fn image_save(
        &self,
        names: &[&str],
        platforms: &[shoal_model::spec::Platform],
    ) -> Result<(Vec<Image>, TarStream)> {
        let (images, tar) =
            self.image_store().save_platforms(names, platforms).map_err(|err| match err {
                ResolveError::NotFound { .. } | ResolveError::Platform { .. } => {
                    image_error(ErrorKind::NotFound)(&err)
                }
                _ => image_error(ErrorKind::InvalidArgument)(&err),
            })?;
        for image in &images {
            self.emit_image_event(image, "save", None).await;
        }
        Ok((images, into_stream(tar)))
    }

    /// Mounts an image's files for reading. If `dir` is given, they are writable too, and the
    /// changes go to `dir/upper`.
    pub async fn mount_image(&self, image: &Image, dir: Option<&Path>) -> Result<Root> {
        let upper = dir.map(|dir| (dir.join("upper"), dir.join("work")));
        let layers = Layers { lower: self.engine.env.lower(image).await?, upper };
        blocking("image mount", move || {
            let Some((upper, work)) = &layers.upper else { return layers.mount() };
            disk::create_dir_all(upper, 0o755)?;
            disk::create_dir_all(work, 0o700)?;
            mount_writable(&layers).map(Root::from_fd).map_err(EngineError::disk("mount", upper))
        })
        .await
    }

    /// Returns the changes that an overlayfs upper directory makes to an image.
    pub async fn changes_in(&self, upper: &Path, image: &Image) -> Result<Comparison> {
        compare(self.engine.env.lower(image).await?, upper.to_owned(), Vec::new()).await
    }

    /// Returns the changes that a container has made to its image, excluding the mount points that
    /// were created for the container.
    pub async fn changes_of(&self, container: &ContainerInfo, image: &Image) -> Result<Comparison> {
        let targets = container.mounts.iter().map(|mount| mount.target.as_str());
        let stubs = STUBS.into_iter().chain(targets).map(PathBuf::from).collect();
        compare(self.engine.env.lower(image).await?, container.upper_dir.clone(), stubs).await
    }

    /// Resolves `user[:group]` to numeric ids in an image.
    pub async fn owner_in(&self, image: &Image, user: &str) -> Result<(u32, u32)> {
        let layers = Layers { lower: self.engine.env.lower(image).await?, upper: None };
        let identity =
            self.engine.env.accounts(&image.id.to_string(), layers).await?.resolve(user, &[])?;
        Ok((identity.uid, identity.gid))
    }
}

async fn compare(lower: Vec<PathBuf>, upper: PathBuf, stubs: Vec<PathBuf>) -> Result<Comparison> {
    blocking("image mount", move || {
        let mut layers = Layers { lower, upper: None };
        let old = layers.mount()?;
        layers.lower.insert(0, upper.clone());
        // The paths are resolved first, because a mount point is created wherever the symlinks in
        // its path, such as `/var/run`, point to.
        let stubs = stubs.iter().flat_map(|stub| old.real_path(stub)).collect();
        Ok(Comparison {
            old,
            upper: Some(upper),
            new: Box::new(move || layers.mount().map_err(io::Error::other)),
            stubs,
        })
    })
    .await
}

/// The configuration of a committed image. Fields inherited from the parent image are kept
/// verbatim.
#[derive(Serialize)]
struct Configuration<'a> {
    #[serde(flatten)]
    platform: Value,
    created: &'a str,
    author: &'a str,
    container: String,
    config: &'a Map<String, Value>,
    history: Vec<Value>,
}

#[derive(Serialize)]
struct HistoryEntry<'a> {
    created: &'a str,
    created_by: String,
    author: &'a str,
    comment: &'a str,
}

fn configuration(parent: &Image, info: &ContainerInfo, commit: &Commit) -> Value {
    let created = &*crate::clock::now().rfc3339();
    let author = &*commit.author;
    let created_by = info.config.cmd.as_deref().unwrap_or_default().join(" ");
    let mut history = parent.history();
    history.extend(serde_json::to_value(HistoryEntry {
        created,
        created_by,
        author,
        comment: &commit.comment,
    }));
    let container = info.id.to_string();
    let config = &commit.settings.fields;
    // Serializing strings and JSON values can't fail.
    serde_json::to_value(Configuration {
        platform: parent.machine(),
        created,
        author,
        container,
        config,
        history,
    })
    .unwrap_or_default()
}
