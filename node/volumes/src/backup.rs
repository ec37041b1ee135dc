//! Creates backups of volumes. See docs/guides/backups.md.

use crate::backup_note;
use crate::capture::{self, Capture};
use crate::context::Context;
use crate::error::{Result, VolumeError};
use crate::promise::{ADMIN, ASKED_BY};
use crate::restic::{Content, Restic};
use crate::retention::{INSTANT, WITH};
use crate::review::{self, BACKUP, Expected, Review};
use crate::round::{Member, Taken};
use shoal_model::primitives::error::chain;
use shoal_model::volume::catalog::{DiskNote, ShortId};
use shoal_model::volume::checks::CheckOutcome;
use shoal_model::volume::credentials::Credentials;
use shoal_model::volume::feed::VolumeOrder;
use shoal_model::volume::status::MadeBackup;
use shoal_model::volume::{BackupPolicy, Repository, VolumeStatus};
use shoal_model::{OperationId, Timestamp, Volume};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The directory in the data root with the copies that are being backed up.
const SCRATCH: &str = "backups";
/// The tag of every backup of a volume.
pub(crate) const TAG: &str = "shoal-volume";
/// The keys of the tags with the volume's name and its id.
pub(crate) const NAME: &str = "volume";
pub(crate) const ID: &str = "volume-id";
/// How long a node waits before it creates a repository, so that the node that was previously
/// allowed to create it has time to learn that it no longer may.
const HANDOVER: Duration = Duration::from_secs(2);
/// How often a node checks whether another node has created the repository.
const CREATION_PERIOD: Duration = Duration::from_secs(3);

/// Backs up the volume according to its policy, together with its consistency group, and removes
/// the backups that the policy does not retain.
pub(crate) async fn make(context: &Context, home: &Path, id: OperationId) -> Result<MadeBackup> {
    let order = context.order.borrow().clone();
    let VolumeOrder { volume, backup_group: others, .. } = &order;
    let mut seat = context.rounds.join(id, volume, others);
    let (policy, restic) = open_own(context, &order)?;
    restic.keep_out_of(context.data_root()).await?;
    // Open the repository and wait for its locks before capturing the volume, so that a failure
    // here pauses no task and uses no disk space.
    let begun = prepare(context, &restic).await?;
    restic.await_locks().await?;
    let id_tag = format!("{ID}={}", volume.id);
    let backup_tag = format!("{BACKUP}={id}");
    let is_repeated = others.iter().any(|other| other.has_backups)
        && !restic.snapshots(&format!("{id_tag},{backup_tag}"), false).await?.is_empty();
    let expected = expected(context, home, &order, policy).await?;
    let mut review = Review::before_backup(&restic, &id_tag, expected).await;
    let restic = Arc::new(restic);
    let member = Member {
        volume: volume.clone(),
        policy: policy.clone(),
        restic: Arc::clone(&restic),
        review: review.clone(),
        scratch: context.data_root().join(SCRATCH).join(volume.id.to_string()),
        commands_turn: Arc::clone(&context.commands_turn),
        is_repeated,
    };
    let Taken { capture, commands, at, split, receipt } = seat.take(member).await?;
    let capture = match capture {
        Ok(capture) => capture,
        Err(err) => {
            drop(commands.end().await);
            return Err(err);
        }
    };
    // Without a freeze, a snapshot is crash-consistent only for its own volume, and not across the
    // whole group.
    let is_frozen = !policy.pause_max.is_zero();
    let is_instant = split.is_none() && (is_frozen || (others.is_empty() && !capture.is_live()));
    let mut tags = vec![TAG.to_owned(), format!("{NAME}={}", volume.name), id_tag, backup_tag];
    tags.extend(others.iter().map(|other| format!("{WITH}={}", other.name)));
    tags.extend(is_instant.then(|| format!("{INSTANT}={id}")));
    tags.extend(review.caveat_tag());
    tags.extend(volume.status.backups.wanted_by_admin().map(|_| format!("{ASKED_BY}={ADMIN}")));
    let (mut made, after) = if is_frozen {
        tokio::join!(upload(&restic, capture, &tags, at), commands.end())
    } else {
        (upload(&restic, capture, &tags, at).await, commands.end().await)
    };
    if let Ok(made) = &mut made {
        review.add(made, &tags, at);
        note(home, made, DiskNote { epoch: volume.epoch, at }).await;
    }
    let removal = receipt.hand_in(made.as_ref().ok().cloned(), review).await;
    let mut made = MadeBackup { split, lacks_earlier: begun.is_some(), ..made? };
    made.is_append_only = restic.is_append_only();
    made.namesake = namesake(&restic, volume).await;
    for warning in begun.into_iter().chain(after.err().map(|err| chain(&err))).chain(removal) {
        made.warn(&warning);
    }
    Ok(made)
}

/// At the first backup of a stack's volume, looks for the newest backup of an earlier volume with
/// the same name. The deployment may have missed that backup if the repository was unreachable at
/// the time.
async fn namesake(restic: &Restic, volume: &Volume) -> Option<ShortId> {
    if volume.status.backups.last_success.is_some() || volume.stack().is_none() {
        return None;
    }
    let named = restic.snapshots(&format!("{NAME}={}", volume.name), false).await.ok()?;
    let own = Some(volume.id.to_string());
    ShortId::of(&named.iter().rfind(|snapshot| snapshot.tag(ID) != own)?.id)
}

/// Checks the volume's repository.
pub(crate) async fn check(context: &Context, home: &Path) -> Result<CheckOutcome> {
    let order = context.order.borrow().clone();
    let (policy, restic) = open_own(context, &order)?;
    let expected = expected(context, home, &order, policy).await?;
    review::check(&restic, &format!("{ID}={}", order.volume.id), expected).await
}

async fn expected<'a>(
    context: &Context,
    home: &Path,
    order: &'a VolumeOrder,
    policy: &BackupPolicy,
) -> Result<Expected<'a>> {
    Ok(Expected {
        backups: &order.volume.status.backups,
        keep: policy.keep,
        hold: order.backup_hold,
        node_id: context.node_id,
        on_disk: Some(DiskNote { epoch: order.volume.epoch, at: backup_note::read(home).await? }),
    })
}

/// Records a backup in a note on the volume's disk, and then in the backup's report. If the disk
/// was rolled back, its old note is left unchanged, so that the rollback is detected again if the
/// report is lost.
async fn note(home: &Path, made: &mut MadeBackup, note: DiskNote) {
    let Some(found) = made.inventory.as_mut().filter(|found| found.forgotten.is_none()) else {
        return;
    };
    match backup_note::write(home, note.at).await {
        Ok(()) => found.disk_note = Some(note),
        Err(err) => made.warn(&chain(&err)),
    }
}

fn open_own<'a>(context: &Context, order: &'a VolumeOrder) -> Result<(&'a BackupPolicy, Restic)> {
    let turned_off = || VolumeError::Failed("the backups were turned off".to_owned());
    let policy = order.volume.policy.backup.as_ref().ok_or_else(turned_off)?;
    let restic = open(&policy.repository, order.backup_credentials.clone())?;
    Ok((policy, restic.on_node(context.node_id, order.moved_at, context.engine.node_group())))
}

/// Aborts as soon as the volume's tasks need the disk space that `capture` uses.
async fn upload(
    restic: &Restic,
    capture: Capture,
    tags: &[String],
    at: Timestamp,
) -> Result<MadeBackup> {
    let path = capture.path();
    let content = if capture.is_live() { Content::Live(path) } else { Content::Capture(path) };
    let made = tokio::select! {
        made = restic.back_up(content, tags, at) => made,
        err = capture.crowded() => Err(VolumeError::Failed(chain(&err))),
    };
    let pause = capture.pause();
    capture.remove().await;
    Ok(MadeBackup { pause, ..made? })
}

/// Removes the copies of volumes that an earlier daemon has left. Blocks.
pub(crate) fn clear_scratch(data_root: &Path) {
    for entry in std::fs::read_dir(data_root.join(SCRATCH)).into_iter().flatten().flatten() {
        // Skip a directory that is locked. It belongs to a backup that has started in the meantime,
        // and that backup has already emptied it.
        let lock = std::fs::File::open(entry.path()).ok().filter(|dir| dir.try_lock().is_ok());
        if lock.is_some()
            && let Err(err) = capture::clear(&entry.path())
        {
            tracing::warn!(path = %entry.path().display(), %err, "failed to remove the temporary \
                 copy that was made for a backup");
        }
    }
}

pub(crate) fn open(repository: &Repository, credentials: Option<Credentials>) -> Result<Restic> {
    let missing = || {
        VolumeError::Unavailable(format!(
            "the node has not received secret `{}`",
            repository.secret
        ))
    };
    Restic::new(&repository.location, &credentials.ok_or_else(missing)?)
}

/// Waits until the repository exists and can be opened, and returns a warning if there is one. The
/// leader decides which node may create the repository.
async fn prepare(context: &Context, restic: &Restic) -> Result<Option<String>> {
    let mut order = context.order.clone();
    while !restic.exists().await? {
        let VolumeStatus { backups, last_operation, .. } = context.volume().status;
        let backed_up_at = backups.last_success.as_ref().map(|last_success| last_success.at);
        let may_have_moved = last_operation.map(|operation| operation.at) > backed_up_at;
        if restic.is_directory() {
            return restic.create(&backups, may_have_moved).await;
        }
        let is_allowed = async { order.wait_for(|it| it.may_create_repository).await.is_ok() };
        if timeout(CREATION_PERIOD, is_allowed).await != Ok(true) {
            continue;
        }
        let create = async {
            sleep(HANDOVER).await;
            restic.create(&backups, may_have_moved).await
        };
        tokio::select! {
            created = create => return created,
            () = async { drop(order.wait_for(|it| !it.may_create_repository).await) } => {}
        }
    }
    Ok(None)
}
