//! Backups of volumes: making them. See docs/guides/backups.md.

use crate::context::{Context, REASON_CHARS_MAX};
use crate::error::{Result, VolumeError};
use crate::restic::{Content, Restic, warn};
use crate::still::{self, Still, StillError};
use shoal_engine::EngineHandle;
use shoal_model::Timestamp;
use shoal_model::error::{chain, printable};
use shoal_model::volume::credentials::Credentials;
use shoal_model::volume::status::MadeBackup;
use shoal_model::volume::{BackupPolicy, Repository, Volume, VolumeStatus};
use shoal_spawn::JoinHandle;
use std::path::Path;
use std::time::{Duration, SystemTime};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// The directory in the data root with the copies that are being backed up.
const SCRATCH: &str = "backups";
/// The tag of every backup of a volume.
pub(crate) const TAG: &str = "shoal-volume";
/// The keys of the tags with the volume's name and its id.
pub(crate) const NAME: &str = "volume";
pub(crate) const ID: &str = "volume-id";
/// The longest time for a command before or after a backup. It may write the dump of a large database.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(6 * 3600);
/// The time in which the node that might create a repository until now has heard that it must stop.
const HANDOVER: Duration = Duration::from_secs(2);
/// How often a node looks whether another has created the repository.
const CREATION_PERIOD: Duration = Duration::from_secs(3);

/// Backs the volume up by its policy, and removes the backups that it does not keep.
pub(crate) async fn make(context: &Context) -> Result<MadeBackup> {
    let (volume, credentials) =
        (context.volume(), context.order.borrow().backup_credentials.clone());
    let turned_off = || VolumeError::Failed("the backups were turned off".to_owned());
    let policy = volume.policy.backup.as_ref().ok_or_else(turned_off)?;
    let restic = open(&policy.repository, credentials)?.on_node(context.node_id);
    restic.keep_out_of(context.data_root()).await?;
    // No task is disturbed for a repository that does not open.
    let begun = prepare(context, &restic).await?;
    let tags = [TAG.to_owned(), format!("{NAME}={}", volume.name), format!("{ID}={}", volume.id)];
    let commands = Commands::begin(&context.engine, &volume, policy).await?;
    let scratch = context.data_root().join(SCRATCH).join(volume.id.to_string());
    let still = still::take(&context.engine, &volume.name, &scratch, policy.pause_max).await;
    let (at, is_live) = (SystemTime::now().into(), policy.pause_max.is_zero());
    let (made, after) = if is_live {
        (upload(&restic, still, is_live, (&tags, at)).await, commands.end().await)
    } else {
        let after = commands.end().await;
        (upload(&restic, still, is_live, (&tags, at)).await, after)
    };
    let mut made = made?;
    for warning in [begun, after.err().map(|err| chain(&err))].into_iter().flatten() {
        warn(&mut made, warning);
    }
    restic.thin(&tags[2], policy.keep, &volume.status.backups, &mut made).await;
    Ok(made)
}

async fn upload(
    restic: &Restic,
    still: Result<Still, StillError>,
    is_live: bool,
    (tags, at): (&[String], Timestamp),
) -> Result<MadeBackup> {
    let failed = |err: StillError| VolumeError::Failed(chain(&err));
    let still = still.map_err(failed)?;
    let content = if is_live { Content::Live(still.path()) } else { Content::Still(still.path()) };
    let made = tokio::select! {
        made = restic.back_up(content, tags, at) => made,
        err = still.crowded() => Err(failed(err)),
    };
    let pause = still.pause();
    still.remove().await;
    Ok(MadeBackup { pause, ..made? })
}

/// Removes the copies of volumes that an earlier daemon has left. Blocks.
pub(crate) fn clear_scratch(data_root: &Path) {
    for entry in std::fs::read_dir(data_root.join(SCRATCH)).into_iter().flatten().flatten() {
        // A backup that has begun meanwhile holds this lock, and has emptied the directory itself.
        let lock = std::fs::File::open(entry.path()).ok().filter(|dir| dir.try_lock().is_ok());
        if lock.is_some()
            && let Err(err) = still::clear(&entry.path())
        {
            tracing::warn!(path = %entry.path().display(), %err, "failed to remove the copy for a backup");
        }
    }
}

pub(crate) fn open(repository: &Repository, credentials: Option<Credentials>) -> Result<Restic> {
    let missing =
        || VolumeError::Unavailable(format!("secret `{}` has not arrived", repository.secret));
    Restic::new(&repository.location, &credentials.ok_or_else(missing)?)
}

/// Returns once the repository exists and opens, perhaps with a warning. The leader says which node may create it.
async fn prepare(context: &Context, restic: &Restic) -> Result<Option<String>> {
    let mut order = context.order.clone();
    while !restic.exists().await? {
        let VolumeStatus { backups, last_operation, .. } = context.volume().status;
        let backed_up_at = backups.last_success.as_ref().map(|it| it.at);
        let may_have_moved = last_operation.map(|it| it.at) > backed_up_at;
        if restic.is_folder() {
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

/// The time between a policy's two commands. The second one also runs if the first has failed, or this is dropped.
struct Commands {
    reading: oneshot::Sender<()>,
    after: JoinHandle<Result<()>>,
}

impl Commands {
    async fn begin(engine: &EngineHandle, volume: &Volume, policy: &BackupPolicy) -> Result<Self> {
        let (engine, name, policy) = (engine.clone(), volume.name.clone(), policy.clone());
        let ((reading, read), (began, before)) = (oneshot::channel(), oneshot::channel());
        let after = shoal_spawn::spawn(async move {
            drop(began.send(run(&engine, &name, "before", policy.before).await));
            // The sender only ever closes.
            read.await.unwrap_or(());
            run(&engine, &name, "after", policy.after).await
        });
        let commands = Self { reading, after };
        match before.await.unwrap_or_else(|_| Err(stopping())) {
            Ok(()) => Ok(commands),
            Err(err) => {
                drop(commands.end().await);
                Err(err)
            }
        }
    }

    async fn end(self) -> Result<()> {
        drop(self.reading);
        self.after.await.map_err(|_| stopping())?
    }
}

/// Runs a shell command in a task that mounts the volume.
async fn run(
    engine: &EngineHandle,
    volume: &str,
    when: &str,
    command: Option<String>,
) -> Result<()> {
    let Some(command) = command else { return Ok(()) };
    let failed = |why: String| {
        tracing::warn!(volume, when, why, "the command of a backup has failed");
        VolumeError::Failed(format!("the command {when} the backup has failed: {why}"))
    };
    let mut tasks = Vec::new();
    for run in engine.volume_runs(volume).into_iter().filter(|it| it.is_task) {
        tasks.extend(engine.inspect(&run.container.to_string()).await);
    }
    // A task that only reads the volume is hardly the one with the database.
    let task = tasks
        .iter()
        .max_by_key(|it| it.mounts.iter().any(|mount| mount.name == volume && mount.writable));
    let task = task.ok_or_else(|| failed(format!("no running task mounts volume `{volume}`")))?;
    let shell = vec!["/bin/sh".to_owned(), "-c".to_owned(), command];
    let ran = engine
        .probe(&task.id.to_string(), shell, COMMAND_TIME_MAX)
        .await
        .map_err(|err| failed(chain(&err)))?;
    match (ran.exit_code, printable(&ran.output, REASON_CHARS_MAX)) {
        (0, _) => Ok(()),
        (-1, output) => Err(failed(output.replace("Health check", "it"))),
        (code, output) if output.is_empty() => Err(failed(format!("exit code {code}"))),
        (code, output) => Err(failed(format!("exit code {code}: {output}"))),
    }
}

fn stopping() -> VolumeError {
    VolumeError::Unavailable("the daemon is stopping".to_owned())
}
