//! Temporary files of builds, and markers for their containers. After a crash, the daemon removes
//! the leftover files and containers at its next start.

use crate::error::{Result, blocking};
use shoal_engine::{EngineHandle, ErrorKind, RemoveOptions};
use shoal_tree::remove_tree;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

/// The builder's directories. Only root can enter them: contexts hold set-user-ID programs and
/// devices.
pub(crate) struct Workspace {
    pub(crate) root: PathBuf,
    /// The directory for secrets, which is in memory on usual systems.
    secrets: PathBuf,
}

impl Workspace {
    pub(crate) fn new(engine: &EngineHandle) -> Self {
        let options = engine.options();
        Self {
            root: options.data_root.join("build"),
            secrets: options.run_root.join("build-secrets"),
        }
    }

    /// Removes the containers and files that interrupted builds have left behind. This must finish
    /// before the first build starts.
    pub(crate) async fn recover(&self, engine: &EngineHandle) -> Result<()> {
        let notes = self.root.join("containers");
        for note in fs::read_dir(&notes).into_iter().flatten().flatten() {
            remove_container(engine, &note.file_name().to_string_lossy()).await?;
        }
        let dirs = [notes, self.root.join("tmp"), self.secrets.clone()];
        blocking("remove the files of interrupted builds", move || {
            dirs.iter().try_for_each(|dir| remove_tree(dir))
        })
        .await
    }

    pub(crate) async fn scratch(&self) -> Result<Scratch> {
        Scratch::new(&self.root.join("tmp")).await
    }

    pub(crate) async fn secret_scratch(&self) -> Result<Scratch> {
        Scratch::new(&self.secrets).await
    }

    /// Creates a marker directory. After a crash, the container with the same name as this
    /// directory is removed.
    pub(crate) async fn container_note(&self) -> Result<Scratch> {
        Scratch::new(&self.root.join("containers")).await
    }
}

/// A new directory that is removed when the value is dropped.
pub(crate) struct Scratch(pub(crate) PathBuf);

impl Scratch {
    async fn new(parent: &Path) -> Result<Self> {
        let path = parent.join(format!("shoal-build-{:016x}", rand::random::<u64>()));
        blocking("create a temporary directory", move || private_dir(&path).map(|()| Self(path)))
            .await
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        let (path, Ok(runtime)) = (self.0.clone(), tokio::runtime::Handle::try_current()) else {
            return;
        };
        shoal_spawn::spawn_blocking_on(&runtime, move || {
            if let Err(err) = remove_tree(&path) {
                tracing::warn!(path = %path.display(), %err, "failed to remove a build's files; \
                     they remain until the daemon restarts");
            }
        });
    }
}

pub(crate) fn private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

/// Sets owner and mode of a file that the builder has just made.
pub(crate) fn set_access(path: &Path, (uid, gid): (u32, u32), mode: u32) -> io::Result<()> {
    std::os::unix::fs::chown(path, Some(uid), Some(gid))?;
    fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(mode))
}

/// Kills and removes a container, if it exists.
pub(crate) async fn remove_container(engine: &EngineHandle, name: &str) -> Result<()> {
    match engine.remove(name, RemoveOptions { force: true, volumes: true }).await {
        Err(err) if err.kind() == ErrorKind::NotFound => Ok(()),
        removed => Ok(removed?),
    }
}
