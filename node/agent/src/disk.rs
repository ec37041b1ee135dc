//! State that the agent keeps across restarts: its assignments with their statuses, and the
//! managers that it knows.
//!
//! Secret payloads are never stored here. The record is small, and is always written as a whole.
//! Writes requested while another write is in progress are coalesced into one.

use async_trait::async_trait;
use serde::{Deserialize, Serialize};
use shoal_atomic_file::{Durability, state};
use shoal_model::codec::{self, CodecError};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::primitives::error::chain;
use shoal_model::secret::{SecretKind, TaskFiles};
use shoal_model::{Task, TaskState, TaskStatus};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// One assignment and its status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskRecord {
    pub task: Task,
    /// The status as last observed on this node.
    pub status: TaskStatus,
    /// Whether the managers have deleted the task, so that its remaining local resources must be
    /// removed.
    pub forgotten: bool,
    /// The task's configs. They are saved only if a volume pins the task to this node and the task
    /// has no secrets.
    pub configs: Option<Arc<TaskFiles>>,
}

/// Whether the task's configs are saved to disk, so that it can start after a reboot while no
/// manager is reachable. Only a task that a volume pins to this node needs that. A config template
/// can embed a secret, so no config is saved if the task has any secret.
pub(crate) fn keeps_configs(task: &Task) -> bool {
    let mut files = task.spec.container.secrets.iter();
    !task.volumes.is_empty()
        && task.desired <= TaskState::Running
        && files.all(|file| file.kind == SecretKind::Config)
}

/// Everything that the agent keeps on disk.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AgentRecord {
    pub tasks: Vec<TaskRecord>,
    /// The known managers, starting with the most recent leader.
    pub managers: Vec<ManagerPeer>,
    /// The store version at which the list of managers was current.
    pub managers_as_of: shoal_model::Version,
}

/// Why the record could not be read or written.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// The file can't be read.
    #[error("failed to read `{path}`")]
    Read {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// The file can't be written.
    #[error("failed to write `{path}`")]
    Write {
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// The record can't be encoded.
    #[error("failed to encode the agent's assignment record")]
    Record(#[source] CodecError),
    /// The blocking thread that performed the write ended without a result.
    #[error("writing the agent's assignment record was interrupted")]
    Cut,
}

/// The agent's storage, behind a trait so that the simulation can replace it.
#[async_trait]
pub trait AgentDisk: Send + Sync + 'static {
    /// The last bytes that were saved.
    async fn load(&self) -> Result<Option<Vec<u8>>, DiskError>;

    /// Replaces the saved bytes. They are durable once this returns, unless the implementation
    /// states otherwise.
    async fn save(&self, bytes: Vec<u8>) -> Result<(), DiskError>;

    /// Moves unusable saved bytes to a location that no later [`Self::save`] overwrites, and
    /// returns that location. An implementation without such a location returns `None`, and the
    /// next save overwrites the bytes.
    async fn set_aside(&self) -> Result<Option<PathBuf>, DiskError> {
        Ok(None)
    }
}

impl AgentRecord {
    /// Loads the saved record. Returns an empty record if nothing was saved, or if the record is
    /// damaged, in which case the file is renamed. This loses nothing: the managers send the
    /// complete set of this node's assignments, and until it arrives, containers that are in no
    /// record are left alone.
    ///
    /// # Errors
    /// See [`DiskError`]. An unreadable record may be readable later, so it is not discarded.
    pub async fn load(disk: &dyn AgentDisk) -> Result<Self, DiskError> {
        let err = match disk.load().await {
            Ok(None) => return Ok(Self::default()),
            Ok(Some(bytes)) => match codec::decode(&bytes) {
                Ok(record) => return Ok(record),
                Err(err) => chain(&err),
            },
            Err(DiskError::Read { err, .. }) if state::is_damage(&err) => chain(&err),
            Err(err) => return Err(err),
        };
        let aside = disk.set_aside().await?;
        tracing::error!(
            err,
            ?aside,
            "this node's assignment record is unusable and was renamed; requesting all \
             assignments from the managers"
        );
        Ok(Self::default())
    }

    /// Saves the record.
    ///
    /// # Errors
    /// See [`DiskError`].
    pub async fn save(&self, disk: &dyn AgentDisk) -> Result<(), DiskError> {
        let bytes = codec::encode(self).map_err(DiskError::Record)?;
        disk.save(bytes).await
    }
}

/// Stores the agent's record in the file `<data-root>/agent/assignments`, which is replaced
/// atomically by renaming.
#[derive(Debug, Clone)]
pub struct FileDisk {
    path: PathBuf,
    durable: bool,
}

impl FileDisk {
    /// Keeps the record in `directory`, which is made if it is missing.
    pub fn new(directory: &Path) -> Self {
        Self::durable(directory, "assignments")
    }

    /// Whether anything was ever saved.
    pub fn exists(&self) -> bool {
        self.path.is_file()
    }

    /// Stores bytes in the file `name` durably, so that they survive a power loss.
    pub(crate) fn durable(directory: &Path, name: &str) -> Self {
        Self { path: directory.join(name), durable: true }
    }

    /// Keeps bytes in the file `name` without syncing, so a power loss may undo or damage a write.
    pub fn hasty(directory: &Path, name: &str) -> Self {
        Self { path: directory.join(name), durable: false }
    }
}

#[async_trait]
impl AgentDisk for FileDisk {
    async fn load(&self) -> Result<Option<Vec<u8>>, DiskError> {
        let path = self.path.clone();
        let read = shoal_spawn::spawn_blocking(move || state::read(&path)).await;
        match read.unwrap_or_else(|lost| Err(io::Error::other(lost))) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(err) => Err(DiskError::Read { path: self.path.clone(), err }),
        }
    }

    async fn save(&self, bytes: Vec<u8>) -> Result<(), DiskError> {
        let path = self.path.clone();
        let durable = self.durable;
        let written = shoal_spawn::spawn_blocking(move || {
            replace(&path, &bytes, durable).map_err(|err| DiskError::Write { path, err })
        });
        written.await.map_err(|_| DiskError::Cut)?
    }

    async fn set_aside(&self) -> Result<Option<PathBuf>, DiskError> {
        let path = self.path.clone();
        let moved = shoal_spawn::spawn_blocking(move || {
            set_aside(&path).map_err(|err| DiskError::Write { path, err })
        });
        moved.await.map_err(|_| DiskError::Cut)?.map(Some)
    }
}

/// The maximum number of damaged records kept for diagnosis. At the limit, a new damaged record
/// overwrites the last one.
const DAMAGED_KEPT_MAX: u32 = 8;

fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let place = |number: u32| path.with_extension(format!("damaged-{number}"));
    let free = (1..DAMAGED_KEPT_MAX).map(place).find(|place| !place.exists());
    let target = free.unwrap_or_else(|| place(DAMAGED_KEPT_MAX));
    std::fs::rename(path, &target)?;
    std::fs::File::open(path.parent().unwrap_or(Path::new(".")))?.sync_all()?;
    Ok(target)
}

fn replace(path: &Path, bytes: &[u8], durable: bool) -> io::Result<()> {
    let directory = path.parent().unwrap_or(Path::new("."));
    std::fs::create_dir_all(directory)?;
    let durability = if durable { Durability::Synced } else { Durability::Cached };
    state::write(path, bytes, 0o600, durability)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_damaged_record_is_kept_aside_and_the_agent_starts_empty() {
        let directory = tempfile::tempdir().unwrap();
        let disk = FileDisk::new(directory.path());
        for (number, bytes) in [(1, &b""[..]), (2, b"\xff\xff garbage"), (3, b"\x01\xff")] {
            disk.save(bytes.to_vec()).await.unwrap();
            let record = AgentRecord::load(&disk).await.unwrap();
            assert_eq!(record, AgentRecord::default());
            let aside = directory.path().join(format!("assignments.damaged-{number}"));
            assert_eq!(std::fs::read(aside).unwrap(), bytes);
            assert!(disk.load().await.unwrap().is_none());
        }
        AgentRecord::default().save(&disk).await.unwrap();
        assert!(disk.load().await.unwrap().is_some());
    }

    #[test]
    fn released_formats_are_kept() {
        use shoal_formats::{check, message};
        check("agent", &[message::<AgentRecord>("AgentRecord")]);
    }
}
