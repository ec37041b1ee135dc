//! Recovers all state after the previous engine has stopped, whether cleanly or by a crash.

use super::actor::ContainerParts;
use super::create::VOLUME_NOTES;
use super::env::Env;
use super::record::{ContainerDir, ContainerRecord, Phase, StateRecord};
use super::salvage::known_fields;
use super::{quarantine, removal, restart, strays};
use crate::config::RestartPolicy;
use crate::disk::{self, Durability};
use crate::error::{EngineError, ErrorKind, Result, chain};
use crate::info::MountPointKind;
use crate::network::Lease;
use serde::{Deserialize, Serialize};
use shoal_image::ImageStore;
use shoal_model::ContainerId;
use shoal_runtime::Existing;
use shoal_runtime::{Exit, ShimHandle};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The number of consecutive failed recoveries after which a container's directory is quarantined.
const RECOVERY_ATTEMPTS_MAX: u32 = 3;
/// The file in which recovery attempts are counted.
const BOOK_FILE: &str = "recovery.json";
/// The exit code of a container whose shim was lost. Docker uses the same code for lost containers.
const EXIT_LOST: i32 = 255;

/// The recovered state of one container.
pub(crate) struct Found {
    pub(crate) parts: ContainerParts,
    /// Whether the restart policy requires the container to be started.
    pub(crate) start: bool,
}

/// The recovery attempts that did not complete, by directory name.
#[derive(Debug, Default, Serialize, Deserialize)]
struct Attempts(BTreeMap<String, Attempt>);

#[derive(Debug, Default, Clone, Serialize, Deserialize)]
struct Attempt {
    count: u32,
    reason: String,
}

/// Warnings for `info` about state that could not be recovered. They persist until an operator
/// deals with them.
pub(crate) async fn warnings(data_root: &Path, images: &ImageStore) -> Result<Vec<String>> {
    let data_root = data_root.to_owned();
    let images = images.clone();
    disk::blocking("check for damaged files", move || Ok(read_warnings(&data_root, &images))).await
}

fn read_warnings(data_root: &Path, images: &ImageStore) -> Vec<String> {
    let mut warnings = Vec::from_iter(disk::damage_warning());
    match images.damaged_lists() {
        Ok(lists) => warnings.extend(lists.iter().map(|path| {
            format!(
                "WARNING: the list of images was damaged and has been rebuilt; image names may \
                 be missing. Remove `{}` once you have checked your images",
                path.display()
            )
        })),
        Err(err) => tracing::warn!(%err, "failed to inspect the image store"),
    }
    for (container, reason) in unrecovered(data_root) {
        warnings.push(format!(
            "WARNING: container {container} could not be recovered ({reason}). The daemon will \
             retry on its next start, and quarantines the container after three attempts"
        ));
    }
    match quarantine::warnings(data_root) {
        Ok(found) => warnings.extend(found),
        Err(err) => tracing::warn!(%err, "failed to inspect the quarantine"),
    }
    warnings
}

/// The containers whose last recovery failed, with the reason.
fn unrecovered(data_root: &Path) -> Vec<(String, String)> {
    let attempts = disk::read_record::<Attempts>(&data_root.join(BOOK_FILE));
    let attempts = attempts.ok().flatten().unwrap_or_default().0;
    let failed = attempts.into_iter().filter(|(_, attempt)| attempt.count > 0);
    failed.map(|(name, attempt)| (name, attempt.reason)).collect()
}

/// Recovers every container, and then cleans up partly created or partly removed containers.
pub(crate) async fn recover(env: &Arc<Env>) -> Result<Vec<Found>> {
    let book = env.options.data_root.join(BOOK_FILE);
    let mut attempts = disk::read_record::<Attempts>(&book).unwrap_or_default().unwrap_or_default();
    let mut found = Vec::<Found>::new();
    let mut gone = attempts.0.clone();
    for (name, path) in directories(&env.containers_dir)? {
        if name.starts_with('.') {
            continue;
        }
        gone.remove(&name);
        let attempt = attempts.0.entry(name.clone()).or_default();
        attempt.count += 1;
        if attempt.count > RECOVERY_ATTEMPTS_MAX {
            if let Some(pid) = ShimHandle::living_shim(&path.join("bundle")) {
                // A container that still runs is skipped once instead of being quarantined. That
                // breaks a crash loop of the daemon just as well.
                let reason =
                    format!("it is still running; to stop it, kill its shim, process {pid}");
                *attempt = Attempt { count: 1, reason };
                continue;
            }
            let reason = std::mem::take(&mut attempt.reason);
            note(&book, &attempts)?;
            quarantine::add(&env.options.data_root, &name, &path, &reason)?;
            attempts.0.remove(&name);
            note(&book, &attempts)?;
            continue;
        }
        // The attempt is recorded before it begins, so that it counts even if the daemon aborts
        // during it.
        note(&book, &attempts)?;
        match recover_one(env, &name, path).await {
            Ok(one) => {
                attempts.0.remove(&name);
                found.extend(one);
            }
            Err(err) => {
                let reason = chain(&err);
                tracing::error!(
                    container_id = name,
                    err = reason,
                    "a container could not be recovered"
                );
                if let Some(attempt) = attempts.0.get_mut(&name) {
                    attempt.reason = reason;
                }
            }
        }
    }
    for name in gone.keys() {
        attempts.0.remove(name);
    }
    // Successes are recorded at once, or a later crash of the daemon would count against healthy
    // containers.
    note(&book, &attempts)?;
    let records = found.iter().map(|one| &one.parts.record);
    let known = records.filter(|record| record.unreadable.is_none() || !record.mounts.is_empty());
    let known = known.map(|record| record.id).collect();
    if let Err(err) = strays::guard_volumes(env, &known).await {
        tracing::error!(err = chain(&err), "failed to look for containers whose records are lost");
    }
    // The sweep runs only now, because only now is it known which volumes the recovered containers
    // use.
    env.sources.sweep().await?;
    for (name, path) in directories(&env.containers_dir)? {
        if name.starts_with('.')
            && let Err(err) = clear_half_made(env, &name, &path).await
        {
            tracing::error!(path = %path.display(), err = chain(&err), "failed to clean up a container's leftovers");
        }
    }
    Ok(found)
}

fn note(book: &Path, attempts: &Attempts) -> Result<()> {
    unless_full(disk::write_record(book, attempts, Durability::Cached))
}

/// Ignores a write error that is caused by a full disk. The daemon must start even on a full disk,
/// or it could not be used to free space. Anything that is not written here is rediscovered at the
/// next start.
fn unless_full(written: Result<()>) -> Result<()> {
    match written {
        Err(err) if err.kind() == ErrorKind::Unavailable => {
            tracing::warn!(err = chain(&err), "the disk is full; continuing recovery");
            Ok(())
        }
        other => other,
    }
}

fn directories(containers: &Path) -> Result<Vec<(String, PathBuf)>> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir(containers).map_err(EngineError::disk("read", containers))? {
        let entry = entry.map_err(EngineError::disk("read", containers))?;
        found.push((entry.file_name().to_string_lossy().into_owned(), entry.path()));
    }
    found.sort();
    Ok(found)
}

/// Cleans up a container directory whose creation or removal was interrupted. No shim can be
/// running for a container that never became visible. But an engine may have died during a removal
/// before the shim exited.
async fn clear_half_made(env: &Env, name: &str, path: &Path) -> Result<()> {
    end_shim(&path.join("bundle")).await;
    let mut volumes: Vec<String> = Vec::new();
    if name.starts_with(".new-")
        && let Ok(notes) = std::fs::read_dir(path.join(VOLUME_NOTES))
    {
        let names = notes.flatten().map(|note| note.file_name());
        volumes.extend(names.map(|name| name.to_string_lossy().into_owned()));
    }
    if name.starts_with(removal::REMOVING_WITH_VOLUMES) {
        let record_path = ContainerDir::at(path.to_owned()).record_path();
        match disk::read_record::<ContainerRecord>(&record_path) {
            Ok(Some(record)) => volumes = record.anonymous_volumes(),
            // Without a record there are no volumes to remove: the removal was interrupted after
            // they were already gone.
            Ok(None) => {}
            Err(err) => {
                tracing::warn!(err = chain(&err), "a half-removed container's record can't be read")
            }
        }
    }
    remove_volumes(env, name, volumes).await?;
    disk::remove_dir_all(path)
}

async fn remove_volumes(env: &Env, container: &str, names: Vec<String>) -> Result<()> {
    for name in names {
        match env.volumes.send(crate::event::By(crate::volume::RemoveVolume(name), None)).await? {
            Ok(()) | Err(EngineError::Conflict { .. } | EngineError::NoSuch { .. }) => {}
            Err(err) => tracing::warn!(
                container_id = container,
                err = chain(&err),
                "an anonymous volume was not removed"
            ),
        }
    }
    Ok(())
}

async fn end_shim(bundle: &Path) {
    match ShimHandle::attach_existing(bundle).await {
        Ok(Existing::Alive(shim)) => {
            if let Err(err) = shim.delete(true).await {
                tracing::warn!(bundle = %bundle.display(), err = chain(&err), "a leftover shim did not exit");
            }
        }
        Ok(Existing::Exited(_) | Existing::Lost | Existing::Absent) => {}
        Err(err) => {
            tracing::warn!(bundle = %bundle.display(), err = chain(&err), "a leftover bundle can't be read")
        }
    }
}

async fn recover_one(env: &Arc<Env>, name: &str, path: PathBuf) -> Result<Option<Found>> {
    let id: ContainerId = name.parse().map_err(|_| EngineError::Record {
        path: path.clone(),
        reason: "its name is not a container id".to_owned(),
    })?;
    let dir = ContainerDir::at(path);
    let existing = ShimHandle::attach_existing(&dir.bundle())
        .await
        .map_err(|err| super::start::runtime_error("find the shim of", id)(&err))?;
    let (mut record, mut state) = read_records(&dir, id, matches!(existing, Existing::Alive(_)))?;
    follow_data_root(env, &mut record);
    let before = state.phase;
    let shim = settle(env, &record, existing, &mut state).await;
    if shim.is_none()
        && record.config.needs_managers()
        && !matches!(before, Phase::Created | Phase::Exited)
    {
        env.overlay.returns.add(id).await?;
    }
    if shim.is_none() && record.config.host.auto_remove {
        return hide(env, &record, &dir).map(|()| None);
    }
    if shim.is_none() {
        unless_full(dir.write_state(&state, record.durability()))?;
    }
    // The volumes are registered one at a time, so that a missing volume does not leave the others
    // unprotected from a prune.
    for volume in record.volume_names() {
        let used = crate::volume::UseVolumes { container: id, names: vec![volume] };
        if let Err(err) = env.volumes.send(used).await? {
            let err = chain(&err);
            tracing::warn!(container_id = name, err, "a container's volume is missing");
        }
    }
    let start = shim.is_none() && restart::wanted_at_boot(record.restart_policy(), &state);
    let mut kept = env.sources.keep_images(id, &record.mounts);
    if shim.is_some() {
        // The container is registered as not fenced, because the record on disk may still have a
        // fencing deadline that was lifted. The next renewal corrects that.
        env.gates.enter(id, record.config.owner, false, &record.mounts);
        kept = kept.and(env.sources.begin_run(id, &record.config.host, &record.mounts).await);
    }
    if let Err(err) = kept {
        tracing::warn!(container_id = name, err = chain(&err), "a container's mount is missing");
    }
    let image = env.image(&record.image_id);
    let lease = match &image {
        Ok(image) => env.images.lease(image, name).ok(),
        Err(_) => None,
    };
    if lease.is_none() {
        tracing::warn!(
            container_id = name,
            image = record.image_id,
            "a container's image is missing"
        );
    }
    let parts =
        ContainerParts { env: Arc::clone(env), dir, record: Arc::new(record), state, shim, lease };
    Ok(Some(Found { parts, start }))
}

/// Updates the record's paths if the data root has been moved since the record was written.
/// Otherwise, if the old data root still exists, the container would keep writing to a copy of its
/// volume that is about to be deleted.
fn follow_data_root(env: &Env, record: &mut ContainerRecord) {
    for point in Arc::make_mut(&mut record.mounts) {
        let source = match point.kind {
            MountPointKind::Volume => env.volume_dir.data(&point.name),
            MountPointKind::Image => env.sources.image_dir(&point.image_id),
            MountPointKind::Bind | MountPointKind::Tmpfs => continue,
        };
        point.source = source.to_string_lossy().into_owned();
    }
}

/// Reads a container's records. A container whose shim is alive is recovered even if its records
/// are unreadable.
fn read_records(
    dir: &ContainerDir,
    id: ContainerId,
    alive: bool,
) -> Result<(ContainerRecord, StateRecord)> {
    let missing = |path| EngineError::Record { path, reason: "it is missing".to_owned() };
    let record = disk::read_record_or_spare(&dir.record_path());
    let record = match record.and_then(|found| found.ok_or_else(|| missing(dir.record_path()))) {
        Err(err) if alive => salvage_record(dir, id, chain(&err)),
        record => record?,
    };
    // Version 0.1.0 does not update the spare copy of the state, so the spare may be stale. If the
    // shim is alive and only the spare is left, it is therefore trusted only if it says running or
    // paused. Otherwise recovery could undo the start of a running container.
    let is_believed = !alive || dir.state_path().exists();
    let err = match disk::read_record_or_spare::<StateRecord>(&dir.state_path()) {
        Ok(Some(state)) if is_believed || matches!(state.phase, Phase::Running | Phase::Paused) => {
            return Ok((record, state));
        }
        Ok(Some(_)) => {
            let path = dir.state_path();
            std::fs::remove_file(&path).map_err(EngineError::disk("remove", &path))?;
            chain(&missing(path))
        }
        Ok(None) if !alive => return Ok((record, StateRecord::default())),
        Ok(None) => chain(&missing(dir.state_path())),
        Err(err) => chain(&err),
    };
    tracing::error!(container_id = %id, err, "a container's state can't be read");
    if !alive {
        return Ok((record, StateRecord::default()));
    }
    let error = format!("{err}; restart the container if it has lost its network");
    Ok((record, StateRecord { error, ..salvage_state(dir) }))
}

/// Returns a placeholder for a running container's unreadable record, so that the container can
/// still be listed and removed.
fn salvage_record(dir: &ContainerDir, id: ContainerId, reason: String) -> ContainerRecord {
    let blank = ContainerRecord {
        id,
        name: format!("unreadable_{}", id.short()),
        created: crate::clock::now(),
        image_id: String::new(),
        config: Arc::default(),
        path: String::new(),
        args: Vec::new(),
        mounts: Arc::default(),
        network_mode: Default::default(),
        unreadable: None,
    };
    let mut record = known_fields(&dir.record_path(), blank);
    // A partly understood record must not make the engine act on its own, so restarts, automatic
    // removal and health checks are turned off.
    let config = Arc::make_mut(&mut record.config);
    config.host.restart_policy = RestartPolicy::No;
    config.host.auto_remove = false;
    config.healthcheck = None;
    ContainerRecord { id, unreadable: Some(reason), ..record }
}

fn salvage_state(dir: &ContainerDir) -> StateRecord {
    let mut state = known_fields(&dir.state_path(), StateRecord::default());
    if state.phase != Phase::Paused {
        state.phase = Phase::Running;
    }
    state.started_at.get_or_insert_with(crate::clock::now);
    state
}

/// Reconciles the record with the shim's actual state. Returns the shim if the container is still
/// running.
async fn settle(
    env: &Arc<Env>,
    record: &ContainerRecord,
    existing: Existing,
    state: &mut StateRecord,
) -> Option<ShimHandle> {
    let was_running = matches!(state.phase, Phase::Running | Phase::Paused);
    match existing {
        Existing::Alive(shim) if was_running => {
            // The container is treated as running. If it has exited in the meantime, its exit is
            // collected in the usual way.
            tracing::info!(container_id = %record.id, "container found running");
            align_freezer(record.id, &shim, state.phase).await;
            return Some(shim);
        }
        // The shim is alive, but its start was never reported, so the start is undone.
        Existing::Alive(shim) => {
            let lease = std::mem::take(&mut state.lease);
            super::start::teardown(env, record, shim, &lease).await;
            never_started(state);
        }
        Existing::Exited(exit) if was_running => ended(state, Some(exit)),
        Existing::Lost | Existing::Absent if was_running => ended(state, None),
        Existing::Exited(_) | Existing::Lost | Existing::Absent => never_started(state),
    }
    state.lease = Lease::default();
    None
}

/// Undoes a pause or unpause that an earlier engine performed but died before recording.
async fn align_freezer(id: ContainerId, shim: &ShimHandle, recorded: Phase) {
    if shim.fault().borrow().is_some() {
        return;
    }
    match if recorded == Phase::Paused { shim.pause().await } else { shim.resume().await } {
        Ok(()) | Err(shoal_runtime::ShimError::WrongState { .. }) => {}
        Err(err) => {
            tracing::warn!(container_id = %id, err = chain(&err), "failed to check whether a container is paused")
        }
    }
}

fn never_started(state: &mut StateRecord) {
    if state.phase == Phase::Starting {
        state.phase = if state.started_at.is_some() { Phase::Exited } else { Phase::Created };
    }
}

fn ended(state: &mut StateRecord, exit: Option<Exit>) {
    state.phase = Phase::Exited;
    state.exit_code = exit.map_or(EXIT_LOST, |exit| exit.code);
    state.oom_killed = exit.is_some_and(|exit| exit.oom_killed);
    // A shim waits for the daemon to collect the exit status, so a missing shim was either killed
    // or lost in a machine shutdown. The run counts as interrupted regardless of its exit code,
    // because a shutdown can cause any exit code.
    state.interrupted = true;
    state.finished_at = Some(exit.map_or_else(crate::clock::now, |exit| exit.at));
}

/// Renames the directory of a container that should have been removed when it exited, so that it is
/// cleaned up with the partly removed containers.
fn hide(env: &Env, record: &ContainerRecord, dir: &ContainerDir) -> Result<()> {
    let name = format!("{}{}", removal::REMOVING_WITH_VOLUMES, record.id);
    std::fs::rename(dir.path(), env.containers_dir.join(name))
        .map_err(EngineError::disk("remove", dir.path()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::Timestamp;

    #[test]
    fn a_run_whose_shim_is_gone_was_interrupted_whatever_its_code() {
        let exit =
            |code| Exit { code, signal: None, oom_killed: false, fenced: false, at: Timestamp(5) };
        for (found, code) in [(Some(exit(0)), 0), (Some(exit(143)), 143), (None, EXIT_LOST)] {
            let mut state = StateRecord { phase: Phase::Running, ..StateRecord::default() };
            ended(&mut state, found);
            assert_eq!((state.exit_code, state.interrupted), (code, true));
        }
    }
}
