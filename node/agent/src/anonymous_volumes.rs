//! Passes a slot's anonymous volumes from one container to the next, and detects which of them
//! contain data.
//!
//! The engine removes an anonymous volume when the last container that uses it is removed.

use shoal_engine::info::MountPoint;
use shoal_engine::{ContainerInfo, EngineError, EngineHandle, ListFilter};
use shoal_model::spec::lifecycle::{ANONYMOUS_VOLUMES_MAX, AnonymousVolume, Lifecycle};
use shoal_model::{Task, TaskId, Timestamp};
use std::collections::{BTreeMap, VecDeque};
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

/// The maximum number of directory entries examined when checking a volume for data.
const ENTRIES_MAX: usize = 2_000;

/// Returns the container's anonymous volumes for the task's status. They have not been searched for
/// data yet, so `has_data` is false.
pub(crate) fn of(info: &ContainerInfo) -> Vec<AnonymousVolume> {
    let describe = |point: &MountPoint| AnonymousVolume {
        target: point.target.clone(),
        name: point.name.clone(),
        has_data: false,
    };
    points(info).take(ANONYMOUS_VOLUMES_MAX).map(describe).collect()
}

/// Returns the names of the volumes that the task's next container inherits, keyed by mount target.
/// A volume that a running container uses is never inherited.
pub(crate) async fn kept(
    engine: &EngineHandle,
    task: &Task,
) -> Result<BTreeMap<String, String>, EngineError> {
    if task.spec.lifecycle != Lifecycle::Compose {
        return Ok(BTreeMap::new());
    }
    let filters = BTreeMap::from([("is-task".to_owned(), vec![true.to_string()])]);
    let all = engine.list_shared(ListFilter { all: true, limit: 0, filters }).await?;
    let newest_of = |id: TaskId| {
        all.iter()
            .filter(|info| info.config.owner.task() == Some(id))
            .max_by_key(|info| info.created)
    };
    let is_in_use = |name: &str| {
        let mut running = all.iter().filter(|info| info.state.status.is_running());
        running.any(|info| points(info).any(|point| point.name == name))
    };
    let last = newest_of(task.id).or_else(|| newest_of(task.terms.inherits_from?));
    let of_slot = all.iter().map(|info| &**info).filter(|info| is_of_slot(info, task)).collect();
    let inherited = last.into_iter().flat_map(|info| points(info));
    let free =
        covered(of_slot).into_iter().chain(inherited).filter(|point| !is_in_use(&point.name));
    Ok(free.map(|point| (point.target.clone(), point.name.clone())).collect())
}

/// Returns the anonymous volumes of a slot's earlier containers that are hidden in the newest
/// container, because a non-anonymous mount covers their target path.
fn covered(mut of_slot: Vec<&ContainerInfo>) -> Vec<&MountPoint> {
    of_slot.sort_by_key(|info| std::cmp::Reverse(info.created));
    let newest = of_slot.first().into_iter().flat_map(|info| info.mounts.iter());
    let found = newest.filter(|cover| !cover.anonymous).filter_map(|cover| {
        of_slot.iter().copied().flat_map(points).find(|point| point.target == cover.target)
    });
    found.collect()
}

fn is_of_slot(info: &ContainerInfo, task: &Task) -> bool {
    let label = |key: &str| info.config.labels.get(key);
    let slot = label("com.docker.swarm.task.name").and_then(|name| name.rsplit_once('.'));
    task.one_off.is_none()
        && slot.is_some_and(|(slot, _task_id)| slot == task.name())
        && label("com.docker.swarm.service.id") == Some(&task.service_id.to_string())
}

/// Whether a program has written a file to the volume. Files copied from the image keep their
/// original timestamps, so they are recognizable as older than the volume.
pub(crate) async fn has_data(engine: &EngineHandle, name: &str) -> bool {
    let Ok(volume) = engine.volume_inspect(name).await else { return false };
    let search = move || has_file_since(volume.mountpoint, volume.created);
    shoal_spawn::spawn_blocking(search).await.unwrap_or(false)
}

fn has_file_since(root: PathBuf, since: Timestamp) -> bool {
    let mut dirs = VecDeque::from([root]);
    let mut left = ENTRIES_MAX;
    while let Some(dir) = dirs.pop_front().filter(|_| left > 0) {
        for entry in std::fs::read_dir(dir).into_iter().flatten().take(left).flatten() {
            left -= 1;
            // `DirEntry::metadata` does not follow symbolic links.
            let Ok(found) = entry.metadata() else { continue };
            let written = found.modified().ok().and_then(|at| at.duration_since(UNIX_EPOCH).ok());
            if found.is_file()
                && found.len() > 0
                && written.map(Timestamp::from_unix) >= Some(since)
            {
                return true;
            }
            dirs.extend(found.is_dir().then(|| entry.path()));
        }
    }
    false
}

/// Returns the container's anonymous volumes. Volumes backed by a device or a plugin are excluded,
/// because their data is stored elsewhere.
fn points(info: &ContainerInfo) -> impl Iterator<Item = &MountPoint> {
    info.mounts.iter().filter(|point| point.anonymous && !point.has_device)
}
