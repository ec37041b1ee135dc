//! Restore tests: restores a backup into temporary volumes, and runs the user's command on them.
//!
//! The node's tasks come first. Only one test runs at a time, with low priority and limited memory,
//! and it aborts before the disk is full. It does not lock the repository. Everything that it
//! creates is removed, even after a crash.

mod container;
mod queue;

use crate::backup::NAME;
use crate::context::Context;
use crate::error::VolumeError;
use crate::restic::{Restic, Snapshot};
use crate::restore::{Space, crowded};
use crate::retention::INSTANT;
use container::{LABEL, NAME_PREFIX, spare_name};
use futures_util::StreamExt as _;
use queue::Queue;
use shoal_agent::{EngineRuntime, TaskRuntime as _};
use shoal_engine::{
    EngineError, EngineHandle, ListFilter, LogOptions, NodeGroup, Owner, RemoveOptions,
    VolumeCreate, WaitCondition,
};
use shoal_model::primitives::error::{chain, printable};
use shoal_model::volume::feed::{RestoreTestOrder, RestoreTestPart};
use shoal_model::volume::restore_test::RestoreTestOutcome;
use shoal_spawn::blocking;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The upper bound of the disk space that a restore test must leave free. Below this bound, the
/// reserve is a tenth of the disk.
const RESERVE_BYTES_MAX: u64 = 10 << 30;
/// The base timeout of the command. One second is added for each MiB of data.
const COMMAND_TIME_MIN: Duration = Duration::from_secs(6 * 3600);
/// The maximum number of lines reported from the end of the command's output.
const OUTPUT_LINES_MAX: usize = 12;
const OUTPUT_CHARS_MAX: usize = 450;

/// Runs the restore tests of this node, one at a time even across clones of this value.
#[derive(Clone)]
pub(crate) struct RestoreTester {
    engine: EngineHandle,
    runtime: EngineRuntime,
    queue: Arc<Queue>,
}

/// The result of one step of a restore test. An error contains the outcome with which the test ends
/// early.
type Step<T> = Result<T, RestoreTestOutcome>;

impl RestoreTester {
    /// Starts a background clean-up of anything that an earlier daemon has left behind.
    pub(crate) fn start(engine: EngineHandle, runtime: EngineRuntime) -> Self {
        let restore_tester = Self { engine, runtime, queue: Arc::new(Queue::new()) };
        let this = restore_tester.clone();
        shoal_spawn::spawn(async move {
            let _turn = this.queue.turn(None).await;
            this.clean_up().await;
        });
        restore_tester
    }

    /// Runs the ordered restore test, and reports its result. Dropping the future cancels the test.
    pub(crate) async fn test_restore(&self, context: &Context) {
        let Some(order) = context.order.borrow().restore_test.clone() else { return };
        let id = order.id;
        let stack = context.volume().stack().map(str::to_owned);
        let cancel = CancellationToken::new();
        let _cancel_on_drop = cancel.clone().drop_guard();
        let this = self.clone();
        // The restore test runs in a separate async task, so that it cleans up even if this future
        // is dropped.
        let work = shoal_spawn::spawn(async move {
            let _turn = cancel.run_until_cancelled(this.queue.turn(stack)).await?;
            this.clean_up().await;
            let outcome = this.attempt(&order, &cancel).await;
            this.clean_up().await;
            Some(outcome.map_or_else(|result| result, RestoreTestOutcome::Passed))
        });
        if let Ok(Some(result)) = work.await {
            let has_passed = matches!(result, RestoreTestOutcome::Passed(_));
            tracing::info!(volume = context.volume().name, has_passed, "a restore test finished");
            context.report(|report| report.restore_test = Some((id, result)));
        }
    }

    /// Runs the test, and returns the id of the snapshot that passed. Only the long steps can be
    /// cancelled, because a cancelled create request could still complete after the clean-up.
    async fn attempt(&self, order: &RestoreTestOrder, cancel: &CancellationToken) -> Step<String> {
        let data_root = &self.engine.options().data_root;
        let size_bytes =
            order.parts.iter().map(|part| part.size_bytes).fold(0, u64::saturating_add);
        let watch =
            Watch { data_root, reserve_bytes: reserve(data_root, order, size_bytes)?, cancel };
        let auth = order.registry_auth.as_ref();
        let model = container::task(order, Vec::new(), 0, data_root);
        watch
            .over(async { self.runtime.prepare(&model, auth).await.map_err(|err| unfit(&err)) })
            .await?;
        let mut dirs = Vec::new();
        for index in 0..order.parts.len() {
            let labels = [(LABEL.to_owned(), order.id.to_string())].into();
            let spare =
                VolumeCreate { name: spare_name(order, index), labels, ..VolumeCreate::default() };
            dirs.push(
                self.engine.volume_create(spare).await.map_err(|err| unfit(&err))?.mountpoint,
            );
        }
        // Create the container before restoring the data, so that its volumes count as in use and a
        // prune does not remove them.
        let (name, has_less_memory) = self.create(order).await?;
        let snapshot = watch.over(restore(self.engine.node_group(), &order.parts, &dirs)).await?;
        self.engine.start_container(&name).await.map_err(|err| match err {
            EngineError::Start { exit_code: 126 | 127, .. } => {
                RestoreTestOutcome::Failed(chain(&err))
            }
            _ => unfit(&err),
        })?;
        let limit = COMMAND_TIME_MIN + Duration::from_secs(size_bytes >> 20);
        let ended = async {
            let late = |_| {
                RestoreTestOutcome::Failed(format!(
                    "the command did not finish within {} hours",
                    limit.as_secs() / 3600
                ))
            };
            let waiting =
                tokio::time::timeout(limit, self.engine.wait(&name, WaitCondition::NotRunning));
            waiting.await.map_err(late)?.map_err(|err| unfit(&err))
        };
        watch.over(ended).await?;
        self.evaluate(&name, has_less_memory).await.map(|()| snapshot)
    }

    /// Creates the container. Returns its name, and whether its memory limit is lower than that of
    /// the service's tasks.
    async fn create(&self, order: &RestoreTestOrder) -> Step<(String, bool)> {
        let own_bytes =
            Some(order.task.spec.resources.limits.memory_bytes).filter(|bytes| *bytes > 0);
        let spare_bytes = i64::try_from(self.engine.node_group().memory().available_bytes / 2)
            .ok()
            .filter(|bytes| *bytes > 0);
        let memory_bytes = own_bytes.into_iter().chain(spare_bytes).min();
        let command = crate::commands::shell(&order.command);
        let task = container::task(
            order,
            command,
            memory_bytes.unwrap_or(0),
            &self.engine.options().data_root,
        );
        let files =
            order.files.as_ref().map_err(|err| RestoreTestOutcome::Failed(err.to_string()))?;
        self.runtime.put_files(&task, files, None).await.map_err(|err| unfit(&err))?;
        let name = format!("{NAME_PREFIX}{}", order.id);
        let id = self
            .runtime
            .create_for_restore_test(name.clone(), &task)
            .await
            .map_err(|err| unfit(&err))?;
        self.runtime.put_files(&task, files, Some(id)).await.map_err(|err| unfit(&err))?;
        Ok((name, memory_bytes != own_bytes))
    }

    /// Derives the test's result from how the container exited.
    async fn evaluate(&self, name: &str, has_less_memory: bool) -> Step<()> {
        let state = self.engine.inspect(name).await.map_err(|err| unfit(&err))?.state;
        if state.interrupted || state.status.is_running() {
            return Err(RestoreTestOutcome::Unfit("the command was interrupted".to_owned()));
        }
        if state.exit_code == 0 {
            return Ok(());
        }
        if state.oom_killed && has_less_memory {
            return Err(RestoreTestOutcome::Unfit(
                "the command needs more than half of the free memory".to_owned(),
            ));
        }
        let options = LogOptions { tail: Some(OUTPUT_LINES_MAX), ..LogOptions::default() };
        let mut output = String::new();
        if let Ok(mut entries) = self.engine.logs(name, options).await {
            while let Some(Ok(entry)) = entries.next().await {
                output += &String::from_utf8_lossy(&entry.line);
            }
        }
        let output = Vec::from_iter(output.split_whitespace()).join(" ");
        let skipped = output.chars().count().saturating_sub(OUTPUT_CHARS_MAX);
        let output = printable(&String::from_iter(output.chars().skip(skipped)), OUTPUT_CHARS_MAX);
        let cause = if state.oom_killed { ", out of memory" } else { "" };
        let text =
            format!("the command failed with exit code {}{cause}: {output}", state.exit_code);
        Err(RestoreTestOutcome::Failed(text.trim_end_matches([':', ' ']).to_owned()))
    }

    /// Removes the containers, volumes and secrets of all restore tests. The caller must be first
    /// in the queue.
    async fn clean_up(&self) {
        let mut errors = Vec::new();
        let containers = self.engine.list(ListFilter { all: true, ..ListFilter::default() }).await;
        for found in
            containers.iter().flatten().filter(|found| found.config.owner == Owner::RestoreTest)
        {
            let options = RemoveOptions { force: true, volumes: true };
            errors.extend(self.engine.remove(&found.id.to_string(), options).await.err());
        }
        let filters = BTreeMap::from([("label".to_owned(), vec![LABEL.to_owned()])]);
        let volumes = self.engine.volume_list(filters).await;
        for found in volumes.iter().flatten().filter(|found| found.name.starts_with(NAME_PREFIX)) {
            errors.extend(self.engine.volume_remove(&found.name, true).await.err());
        }
        for task_id in self.runtime.file_holders() {
            self.runtime.drop_files(task_id).await;
        }
        for err in errors.into_iter().chain(containers.err()).chain(volumes.err()) {
            tracing::warn!(
                err = chain(&err),
                "failed to clean up after a restore test; the next one will retry"
            );
        }
    }
}

/// The conditions that abort a long step.
struct Watch<'a> {
    data_root: &'a Path,
    reserve_bytes: u64,
    cancel: &'a CancellationToken,
}

impl Watch<'_> {
    async fn over<T>(&self, step: impl Future<Output = Step<T>>) -> Step<T> {
        tokio::select! {
            biased;
            () = self.cancel.cancelled() => {
                Err(RestoreTestOutcome::Unfit("the restore test was cancelled".to_owned()))
            }
            () = crowded(self.data_root, self.reserve_bytes) => {
                Err(RestoreTestOutcome::Unfit("the node ran low on disk space, which its tasks \
                     need".to_owned()))
            }
            outcome = step => outcome,
        }
    }
}

/// Returns the disk space that the test must leave free. Fails if the disk has too little space for
/// both that reserve and the data.
fn reserve(data_root: &Path, order: &RestoreTestOrder, size_bytes: u64) -> Step<u64> {
    let disk = Space::of(data_root).unwrap_or_default();
    let reserve_bytes =
        (disk.total_bytes / 10).min(RESERVE_BYTES_MAX).saturating_add(order.backup_space_bytes);
    let needed_bytes = reserve_bytes.saturating_add(size_bytes);
    if disk.free_bytes < needed_bytes {
        let [free, needed] = [disk.free_bytes >> 20, needed_bytes.div_ceil(1 << 20)];
        return Err(RestoreTestOutcome::Unfit(format!(
            "the node has too little disk space: {needed} MiB needed, {free} MiB free"
        )));
    }
    Ok(reserve_bytes)
}

/// Restores each of the `parts` into its directory in `dirs`. Returns the id of the first part's
/// snapshot.
async fn restore(node: &NodeGroup, parts: &[RestoreTestPart], dirs: &[PathBuf]) -> Step<String> {
    let mut repositories = Vec::new();
    let mut lists = Vec::new();
    for part in parts {
        let restic =
            Restic::new(&part.repository.location, &part.credentials).map_err(|err| unfit(&err))?;
        let restic = restic.in_background(node);
        lists.push(known_snapshots(&restic, part).await?);
        repositories.push(restic);
    }
    let chosen = of_one_instant(&lists).ok_or_else(|| {
        let names =
            Vec::from_iter(parts.iter().map(|part| format!("`{}`", part.volume))).join(", ");
        RestoreTestOutcome::Failed(format!(
            "the last backups of {names} were not captured together, so a restore would need \
             `--force`"
        ))
    })?;
    for ((restic, snapshot), dir) in repositories.iter().zip(&chosen).zip(dirs) {
        // A failed restore is tried once more. It holds no lock, so a concurrent prune may have
        // removed a pack file during the first attempt.
        if restic.restore(snapshot, dir).await.is_err() {
            empty(dir.clone()).await.map_err(|err| unfit(&err))?;
            restic
                .restore(snapshot, dir)
                .await
                .map_err(|err| RestoreTestOutcome::Failed(chain(&err)))?;
        }
    }
    Ok(chosen.first().map(|snapshot| snapshot.id.clone()).unwrap_or_default())
}

async fn empty(dir: PathBuf) -> Result<(), VolumeError> {
    blocking(move || {
        let remove_all = || {
            std::fs::read_dir(&dir)?.try_for_each(|entry| {
                let entry = entry?;
                if entry.file_type()?.is_dir() {
                    return shoal_tree::remove_tree(&entry.path());
                }
                std::fs::remove_file(entry.path())
            })
        };
        remove_all().map_err(VolumeError::disk("empty", &dir))
    })
    .await
}

/// Returns those of the part's snapshots that exist in the repository, newest first. The part's
/// newest snapshot must be among them.
async fn known_snapshots(restic: &Restic, part: &RestoreTestPart) -> Step<Vec<Snapshot>> {
    let listed = restic
        .snapshots(&format!("{NAME}={}", part.volume), false)
        .await
        .map_err(|err| unfit(&err))?;
    let find = |start: &String| {
        let mut matches = listed.iter().filter(|snapshot| snapshot.id.starts_with(start));
        matches.next().filter(|_| matches.next().is_none()).cloned()
    };
    // If the backup is missing, this node is reported as unsuitable and the restore test does not
    // fail. The repository's path may lead to a different directory here than on the primary node.
    if part.snapshots.first().and_then(find).is_none() {
        let location = &part.repository.location;
        return Err(RestoreTestOutcome::Unfit(format!(
            "repository `{location}` lacks the last backup of `{}`",
            part.volume
        )));
    }
    Ok(part.snapshots.iter().filter_map(find).collect())
}

/// Picks one snapshot from each list, all captured at the same instant: the newest instant that
/// appears in every list.
fn of_one_instant(lists: &[Vec<Snapshot>]) -> Option<Vec<&Snapshot>> {
    let (own, others) = lists.split_first()?;
    own.iter().find_map(|snapshot| {
        let instant = snapshot.tag(INSTANT);
        let beside = others.iter().map(|list| {
            list.iter().find(|other| instant.is_some() && other.tag(INSTANT) == instant)
        });
        [Some(snapshot)].into_iter().chain(beside).collect()
    })
}

fn unfit(err: &(dyn std::error::Error + 'static)) -> RestoreTestOutcome {
    RestoreTestOutcome::Unfit(chain(err))
}
