//! The user's commands before and after a backup. They run in a task that mounts the volume.

use crate::error::{Result, VolumeError};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, pending};
use shoal_engine::EngineHandle;
use shoal_model::primitives::error::{chain, printable};
use shoal_model::volume::BackupPolicy;
use shoal_spawn::JoinHandle;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, oneshot};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The timeout for a command. It is long, because the command may dump a large database.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(6 * 3600);
/// The maximum number of characters of a command's output that are quoted.
const OUTPUT_CHARS_MAX: usize = 500;

/// A script that runs its argument with `pipefail`, so that a pipeline fails if any of its commands
/// does. dash supports that only since 0.5.13, so bash is the fallback, configured so that its
/// `echo` behaves like dash's.
const WITH_PIPEFAIL: &str = r#"
if (set -o pipefail) 2>/dev/null; then exec /bin/sh -o pipefail -c "$1"; fi
if command -v bash >/dev/null; then exec bash --posix -O xpg_echo -o pipefail -c "$1"; fi
exec /bin/sh -c "$1"
"#;

/// A lock that is held from a backup's `before` command through its `after` command. The `after`
/// command of an abandoned backup would otherwise remove the next backup's dump.
pub(crate) type Turn = Arc<Mutex<()>>;

/// A guard for the time between a backup policy's `before` and `after` commands. The `after`
/// command also runs if `before` has failed, or the guard is dropped.
pub(crate) struct Commands {
    reading: DropGuard,
    after: JoinHandle<Result<()>>,
}

impl Commands {
    /// Runs the `before` command, which is killed if the future is dropped.
    pub(crate) async fn begin(
        engine: &EngineHandle,
        volume: &str,
        policy: &BackupPolicy,
        turn: &Turn,
    ) -> Result<Self> {
        let turn = Arc::clone(turn).lock_owned().await;
        let engine = engine.clone();
        let volume = volume.to_owned();
        let BackupPolicy { before, after, .. } = policy.clone();
        let is_read = CancellationToken::new();
        let reading = is_read.clone().drop_guard();
        let (began, beginning) = oneshot::channel();
        let after = shoal_spawn::spawn(async move {
            let _turn = turn;
            let outcome =
                run(&engine, &volume, "before", before, is_read.cancelled().boxed()).await;
            drop(began.send(outcome));
            is_read.cancelled().await;
            run(&engine, &volume, "after", after, pending().boxed()).await
        });
        let commands = Self { reading, after };
        match beginning.await.unwrap_or_else(|_| Err(VolumeError::stopping())) {
            Ok(()) => Ok(commands),
            Err(err) => {
                drop(commands.end().await);
                Err(err)
            }
        }
    }

    /// Runs the `after` command, which keeps running if the future is dropped.
    pub(crate) async fn end(self) -> Result<()> {
        drop(self.reading);
        self.after.await.map_err(|_| VolumeError::stopping())?
    }
}

/// The arguments that run a user's command in a container.
pub(crate) fn shell(command: &str) -> Vec<String> {
    ["/bin/sh", "-c", WITH_PIPEFAIL, "sh", command].map(str::to_owned).into()
}

async fn run(
    engine: &EngineHandle,
    volume: &str,
    when: &str,
    command: Option<String>,
    cancelled: BoxFuture<'_, ()>,
) -> Result<()> {
    let Some(command) = command else { return Ok(()) };
    let failed = |why: String| {
        tracing::warn!(volume, when, quote = why, "a backup's command has failed");
        VolumeError::Failed(format!("the command {when} the backup has failed: {why}"))
    };
    let mut tasks = Vec::new();
    for run in engine.volume_runs(volume).into_iter().filter(|run| run.is_task) {
        tasks.extend(engine.inspect(&run.container.to_string()).await);
    }
    // A task that writes the volume is preferred, because it is more likely to be the database.
    let task = tasks
        .iter()
        .max_by_key(|task| task.mounts.iter().any(|mount| mount.name == volume && mount.writable));
    let task = task.ok_or_else(|| {
        failed(format!(
            "no running task mounts volume `{volume}`; start its service, or turn off backups \
             with `shoal volume backup {volume} --off`"
        ))
    })?;
    let give_up = async {
        match tokio::time::timeout(COMMAND_TIME_MAX, cancelled).await {
            Ok(()) => "the backup was cancelled".to_owned(),
            Err(_) => format!("it took more than {} hours", COMMAND_TIME_MAX.as_secs() / 3600),
        }
    };
    let ran = engine.run_command(&task.id.to_string(), shell(&command), give_up.boxed()).await;
    let (code, output) = ran.map_err(|err| failed(printable(&chain(&err), OUTPUT_CHARS_MAX)))?;
    match printable(&output, OUTPUT_CHARS_MAX) {
        _ if code == 0 => Ok(()),
        output if output.is_empty() => Err(failed(format!("exit code {code}"))),
        output => Err(failed(format!("exit code {code}: {output}"))),
    }
}
