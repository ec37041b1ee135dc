//! Reads volume backups: lists them, reads a whole backup for a restore, or reads a single file.
//! The leader chooses what is read.

use crate::backup::{ID, NAME, TAG, open};
use crate::context::Context;
use crate::error::{Result, VolumeError};
use crate::restic::{Restic, Snapshot};
use crate::retention::{INSTANT, WITH};
use crate::review::{BACKUP, caveat};
use futures_util::future::BoxFuture;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::volume::Repository;
use shoal_model::volume::feed::{BackupQuery, ListedBackup};
use shoal_model::volume::restore::{FilePart, FileQuery};
use shoal_model::volume::status::BackupChoice;
use shoal_transport::{RpcStream, StreamError};
use std::path::Path;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

/// The upper bound of the disk space that a restore must leave free. Below this bound, the reserve
/// is a fortieth of the disk.
const RESERVE_BYTES_MAX: u64 = 5 << 30;
const SPACE_WATCH_PERIOD: Duration = Duration::from_millis(100);
/// The maximum number of backups in a listing, which is sent in one frame.
const LISTED_MAX: usize = 20_000;
/// The time limit for listing backups. It ends before the caller's deadline, so that a large
/// repository is not mistaken for one that does not answer.
const LISTING_MAX: Duration = Duration::from_secs(120);

/// Fills the empty `dir` with the chosen backup.
pub(crate) async fn stage(
    context: &Context,
    repository: &Repository,
    choice: &BackupChoice,
    dir: &Path,
) -> Result<()> {
    let restic = open(repository, context.order.borrow().restore_credentials.clone())?;
    let snapshots =
        restic.snapshots(&format!("{NAME}={}", choice.volume), choice.snapshot.is_none()).await?;
    let chosen = choose(&snapshots, choice).map_err(|why| {
        VolumeError::Failed(format!("repository `{}` has {why}", repository.location))
    })?;
    let disk = Space::of(context.data_root()).unwrap_or_default();
    let reserve_bytes = (disk.total_bytes / 40).min(RESERVE_BYTES_MAX).min(disk.free_bytes / 2);
    tokio::select! {
        restored = restic.restore(chosen, dir) => restored,
        () = crowded(context.data_root(), reserve_bytes) => Err(VolumeError::Failed(
            "the node has no space left to restore the backup: free some space, or choose another \
             node with `--node`".to_owned(),
        )),
    }
}

/// The total size and the free space of a file system.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Space {
    pub(crate) free_bytes: u64,
    pub(crate) total_bytes: u64,
}

impl Space {
    pub(crate) fn of(path: &Path) -> Option<Self> {
        let disk = nix::sys::statvfs::statvfs(path).ok()?;
        Some(Self {
            free_bytes: disk.blocks_available().saturating_mul(disk.fragment_size()),
            total_bytes: disk.blocks().saturating_mul(disk.fragment_size()),
        })
    }
}

/// Waits until less than `reserve_bytes` are free. Free space must be watched, because the size
/// that a repository states for a backup may be wrong, and running databases need the remaining
/// space more than a restore does.
pub(crate) async fn crowded(data_root: &Path, reserve_bytes: u64) {
    while Space::of(data_root).is_none_or(|disk| disk.free_bytes >= reserve_bytes) {
        sleep(SPACE_WATCH_PERIOD).await;
    }
}

/// Lists the backups in a repository, reading it from this node.
pub fn list_backups(query: BackupQuery) -> BoxFuture<'static, Result<Vec<ListedBackup>, RpcError>> {
    Box::pin(async move {
        let Some(limit) = query.opens_within else {
            return list(query).await.map_err(|err| refusal(&err));
        };
        require_open(&query, limit).await?;
        let slow = |_| Err(VolumeError::Failed("listing the backups timed out".to_owned()));
        timeout(LISTING_MAX, list(query)).await.unwrap_or_else(slow).map_err(|err| refusal(&err))
    })
}

async fn require_open(query: &BackupQuery, limit: Duration) -> Result<(), RpcError> {
    let location = &query.repository.location;
    let restic = Restic::new(location, &query.credentials).map_err(|err| refusal(&err))?;
    match restic.exists_within(limit).await {
        Ok(true) => Ok(()),
        Ok(false) => {
            Err(RpcError::new(ErrorCode::NotFound, format!("`{location}` is no repository")))
        }
        Err(VolumeError::Unavailable(why)) => Err(RpcError::new(ErrorCode::Unavailable, why)),
        Err(err) => Err(refusal(&err)),
    }
}

/// Serves [`shoal_model::rpc::Method::ReadBackup`].
pub fn serve_file(mut stream: RpcStream) -> BoxFuture<'static, Result<(), StreamError>> {
    Box::pin(async move {
        let Some(query) = stream.recv::<FileQuery>().await? else { return Ok(()) };
        let (sender, mut chunks) = mpsc::channel(1);
        let read = async {
            let restic = Restic::new(&query.repository.location, &query.credentials)?;
            restic.dump(&query.snapshot, &query.path, sender).await
        };
        let send = async {
            while let Some(chunk) = chunks.recv().await {
                stream.send(&Ok::<_, RpcError>(FilePart::Bytes(chunk))).await?;
            }
            Ok(())
        };
        let (read, ()) = tokio::try_join!(async { Ok::<_, StreamError>(read.await) }, send)?;
        stream.reply(&read.map(|()| FilePart::End).map_err(|err| refusal(&err))).await
    })
}

fn refusal(err: &VolumeError) -> RpcError {
    RpcError::new(ErrorCode::FailedPrecondition, chain(err))
}

/// The backups of volumes in a repository, the oldest first.
async fn list(query: BackupQuery) -> Result<Vec<ListedBackup>> {
    let tag = query.volume.as_ref().map_or(TAG.to_owned(), |name| format!("{NAME}={name}"));
    let snapshots =
        Restic::new(&query.repository.location, &query.credentials)?.snapshots(&tag, false).await?;
    if snapshots.len() > LISTED_MAX {
        return Err(VolumeError::Failed(format!(
            "repository `{}` has more than {LISTED_MAX} backups: specify a volume, or keep fewer \
             backups",
            query.repository.location
        )));
    }
    let listed = |snapshot: Snapshot| {
        Some(ListedBackup {
            volume: snapshot.tag(NAME)?,
            volume_id: snapshot.tag(ID).and_then(|id| id.parse().ok()),
            backup_id: snapshot.tag(BACKUP).and_then(|id| id.parse().ok()),
            with: snapshot.tags(WITH).collect(),
            instant: snapshot.tag(INSTANT).and_then(|id| id.parse().ok()),
            caveat: caveat(&snapshot),
            snapshot: snapshot.id,
            at: snapshot.at,
            host: snapshot.host,
        })
    };
    Ok(snapshots.into_iter().filter_map(listed).collect())
}

/// The error when no single backup matches the request. It describes what the repository contains
/// instead.
#[derive(Debug, thiserror::Error)]
enum ChoiceError {
    #[error("no such backup of volume `{name}`: see `shoal volume backups`")]
    None { name: String },
    #[error("several matching backups of volumes named `{name}`: choose one with `--snapshot`")]
    Several { name: String },
}

/// Returns the newest matching snapshot, or an error that describes what the repository contains
/// instead.
fn choose<'a>(
    snapshots: &'a [Snapshot],
    choice: &BackupChoice,
) -> Result<&'a Snapshot, ChoiceError> {
    let name = &choice.volume;
    let id = choice.volume_id.map(|id| id.to_string());
    let fits = |snapshot: &&Snapshot| match &choice.snapshot {
        Some(start) => snapshot.id.starts_with(start),
        None => {
            choice.at.is_none_or(|at| snapshot.at <= at) && (id.is_none() || snapshot.tag(ID) == id)
        }
    };
    let mut fitting = snapshots.iter().rev().filter(fits);
    let newest = fitting.next().ok_or_else(|| ChoiceError::None { name: name.clone() })?;
    if fitting.any(|other| choice.snapshot.is_some() || other.tag(ID) != newest.tag(ID)) {
        Err(ChoiceError::Several { name: name.clone() })
    } else {
        Ok(newest)
    }
}
