//! The mounts that replace bind mounts of a project's paths. See docs/reference/bind-mounts.md.
//!
//! A container never mounts the image of an uploaded bind mount directly. Instead it mounts a copy
//! in a local volume. All tasks on a node share that copy, as containers share a directory under
//! Compose. The copy is removed with the last of these tasks, unless one has written to it.

use super::env::Env;
use crate::config::ContainerConfig;
use crate::config::mount::MountSource;
use crate::disk::blocking;
use crate::error::{EngineError, Result, chain};
use crate::images::resolve_error;
use crate::images::rootfs::Layers;
use crate::info::{MountPoint, MountPointKind};
use crate::volume::marks::Mark;
use crate::volume::mounts::MountRequest;
use crate::volume::{GetVolume, fill_mount, project_copy};
use shoal_image::Image;
use shoal_model::spec::MountKind;
use shoal_model::storage::uploaded_mount::{
    CONTENT, PATH_LABEL, READ_ONLY_MARK, Written, copy_name, repository_of,
};
use shoal_tree::{Node, Root};
use std::io;
use std::path::Path;

/// Replaces uploaded bind mounts with mounts of their local copies. A container that is not a task,
/// such as that of a restore test, gets copies of its own.
pub(super) fn redirect(
    env: &Env,
    config: &ContainerConfig,
    requests: &mut [MountRequest],
) -> Result<()> {
    for MountRequest { point, .. } in requests {
        if point.kind != MountPointKind::Image || repository_of(&point.name).is_none() {
            continue;
        }
        if !point.subpath.is_empty() {
            return Err(EngineError::invalid(
                "mount config",
                "an uploaded bind mount can't have a subpath",
            ));
        }
        let tagged = point.name.split('@').next().unwrap_or_default();
        if point.writable && tagged.ends_with(READ_ONLY_MARK) {
            let why = "this bind mount was uploaded as read-only: deploy it without `:ro`";
            return Err(EngineError::invalid("mount config", why));
        }
        let image = env.images.resolve(&point.name);
        point.image_id = image.map_err(|err| resolve_error(&point.name, err))?.id.to_string();
        point.kind = MountPointKind::Volume;
        point.anonymous = config.owner.task().is_none();
        point.name = copy_name(&point.name);
    }
    Ok(())
}

/// Populates the new copies, and makes them and the empty data directories usable by the
/// container's user. Under Compose, a `chown` on the host does that.
pub(super) async fn prepare(
    env: &Env,
    image: &Image,
    config: &ContainerConfig,
    points: &mut [MountPoint],
) -> Result<()> {
    for point in points.iter_mut().filter(|point| point.is_project_copy()) {
        fill(env, point).await?;
    }
    for point in points.iter().filter(|point| is_data_directory(config, point)) {
        // The mark protects the volume from a prune, even if the volume was created without the
        // mount's labels. A plugin's volume may have no directory here.
        let dir = env.volume_dir.path(&point.name);
        let mark = move || if dir.is_dir() { Mark::DataDirectory.set(&dir, true) } else { Ok(()) };
        blocking("marking of a data directory", mark).await?;
    }
    let is_own = |point: &&MountPoint| point.is_project_copy() || is_data_directory(config, point);
    let own: Vec<_> = points.iter().filter(is_own).cloned().collect();
    if own.is_empty() {
        return Ok(());
    }
    let layers = Layers { lower: env.lower(image).await?, upper: None };
    let accounts = env.accounts(&image.id.to_string(), layers.clone()).await?;
    // An unknown user counts as root here, because the container's start reports that error.
    let user = accounts.resolve(&config.user, &[]).map_or((0, 0), |user| (user.uid, user.gid));
    let all = points.to_vec();
    let needed = own.clone();
    let work = move || {
        let root = layers.mount()?;
        own.iter().try_for_each(|point| {
            settle_owner(point, user, &root)
                .and_then(|()| make_mount_points(point, &all))
                .map_err(EngineError::disk("prepare", Path::new(&point.source)))
        })
    };
    env.sources.during(&needed, work).await
}

/// Removes the copies of uploaded bind mounts that a removed container was the last to use, unless
/// they were written to.
pub(super) async fn release(env: &Env, points: &[MountPoint]) {
    for point in points.iter().filter(|point| point.is_project_copy() && !point.anonymous) {
        match remove_if_unwritten(env, &point.name).await {
            // These errors are expected: another container has begun to use the copy, or the copy
            // was already removed.
            Ok(()) | Err(EngineError::Conflict { .. } | EngineError::NoSuch { .. }) => {}
            Err(err) => {
                tracing::warn!(err = chain(&err), "failed to remove an uploaded bind mount")
            }
        }
    }
}

/// Returns the first file found that a container has written to `name`, which is a copy of an
/// uploaded bind mount.
pub(crate) async fn first_written(env: &Env, name: &str) -> Result<Option<Written>> {
    let volume = env.volumes.send(GetVolume(name.to_owned())).await??;
    blocking("scan of uploaded bind mounts", move || {
        project_copy::first_written(&volume).map_err(EngineError::disk("read", &volume.mountpoint))
    })
    .await
}

async fn remove_if_unwritten(env: &Env, name: &str) -> Result<()> {
    let _alone = env.project_copies.write().await;
    if !env.volumes.send(GetVolume(name.to_owned())).await??.used_by.is_empty() {
        return Ok(());
    }
    if first_written(env, name).await?.is_some() {
        tracing::info!(
            volume = name,
            "keeping an uploaded bind mount because a task has modified it"
        );
        return Ok(());
    }
    env.drivers.remove(name, false, None).await
}

async fn fill(env: &Env, point: &mut MountPoint) -> Result<()> {
    let layers = Layers { lower: env.lower(&env.image(&point.image_id)?).await?, upper: None };
    let volume = env.volumes.send(GetVolume(point.name.clone())).await??;
    let whole = MountPoint { subpath: String::new(), ..point.clone() };
    let is_directory = blocking("copy of uploaded files", move || {
        let root = layers.mount()?;
        let content = root.node(Path::new(CONTENT)).map_err(EngineError::disk("read", CONTENT))?;
        fill_mount(&whole, |to| {
            project_copy::fill(&content, to, &volume)
                .map_err(EngineError::disk("copy uploaded files to", to))?;
            Ok(true)
        })?;
        Ok(content.is_dir())
    })
    .await?;
    if !is_directory {
        CONTENT.clone_into(&mut point.subpath);
    }
    Ok(())
}

fn is_data_directory(config: &ContainerConfig, point: &MountPoint) -> bool {
    let has_label = config.host.mounts.iter().any(|mount| {
        matches!(&mount.kind, MountSource::Common(MountKind::Volume { name, labels, .. })
            if *name == point.name && labels.contains_key(PATH_LABEL))
    });
    has_label && !point.has_device
}

/// Sets the owner of a copy of an uploaded bind mount, or of an empty data directory. A program
/// that starts as root may switch to another user, so its data directory gets the owner of the
/// image directory that it is mounted over.
fn settle_owner(point: &MountPoint, user: (u32, u32), image: &Root) -> io::Result<()> {
    let dir = Path::new(&point.source);
    if point.is_project_copy() {
        return project_copy::hand_over(dir, user);
    }
    if !point.writable || dir.read_dir()?.next().is_some() {
        return Ok(());
    }
    let covered = image.follow(Path::new(&point.target))?.filter(Node::is_dir);
    let meant = covered.filter(|_| user.0 == 0).map(|dir| (dir.stat.st_uid, dir.stat.st_gid));
    project_copy::hand_over(dir, meant.unwrap_or(user))
}

/// Creates the mount points for the mounts that are nested in `outer`. The runtime can't create
/// them inside a read-only mount. In a copy of an uploaded bind mount, mount points created by the
/// runtime would look like files that the container has written.
fn make_mount_points(outer: &MountPoint, all: &[MountPoint]) -> io::Result<()> {
    if (outer.writable && !outer.is_project_copy()) || !outer.subpath.is_empty() {
        return Ok(());
    }
    let root = Root::open(Path::new(&outer.source))?;
    for inner in all.iter().filter(|inner| inner.target != outer.target) {
        let Ok(place) = Path::new(&inner.target).strip_prefix(&outer.target) else { continue };
        let is_dir = match inner.kind {
            MountPointKind::Bind => Path::new(&inner.source).is_dir(),
            _ => !inner.is_project_copy() || inner.subpath.is_empty(),
        };
        project_copy::make_mount_point(&root, &Path::new("/").join(place), is_dir)?;
    }
    Ok(())
}
