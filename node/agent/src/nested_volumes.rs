//! Finds the anonymous volumes that an image has put inside the named volumes of a container.

use shoal_engine::ContainerInfo;
use shoal_engine::info::{MountPoint, MountPointKind};
use shoal_model::task::{NESTED_VOLUMES_MAX, NestedVolume};
use std::path::Path;
use std::time::Duration;

/// A program that fails sooner than this is assumed not to have served any client.
const SERVING_MIN: Duration = Duration::from_secs(60);

/// The container's nested anonymous volumes, for the task's status.
pub(crate) fn of(info: &ContainerInfo) -> Vec<NestedVolume> {
    let describe = |point: &MountPoint| NestedVolume {
        target: point.target.clone(),
        name: point.name.clone(),
    };
    points(info).take(NESTED_VOLUMES_MAX).map(describe).collect()
}

/// Whether an anonymous volume inside a named volume may contain data that the user believes to be
/// in the named volume. If so, the anonymous volume is kept when its container is removed. Volumes
/// of a crash-looping container are not kept, because they would fill the disk.
pub(crate) async fn may_hold_data(info: &ContainerInfo) -> bool {
    let state = &info.state;
    let times = state.started_at.zip(state.finished_at);
    let is_brief = times.is_some_and(|(start, end)| end >= start && end.since(start) < SERVING_MIN);
    if state.started_at.is_none() || (is_brief && state.exit_code != 0 && !was_ended(info)) {
        return false;
    }
    let dirs: Vec<_> = points(info).map(|point| point.source.clone()).collect();
    if dirs.is_empty() {
        return false;
    }
    let is_empty = |dir: &String| std::fs::read_dir(dir).is_ok_and(|mut all| all.next().is_none());
    shoal_spawn::spawn_blocking(move || !dirs.iter().all(is_empty)).await.unwrap_or(true)
}

/// Whether the container was ended externally, by a stop request or by the machine, rather than by
/// its own program.
fn was_ended(info: &ContainerInfo) -> bool {
    // These exit codes are 128 plus the signal numbers of SIGINT, SIGKILL and SIGTERM.
    let is_stopped = matches!(info.state.exit_code, 130 | 137 | 143) && !info.state.oom_killed;
    is_stopped || info.state.interrupted
}

fn points(info: &ContainerInfo) -> impl Iterator<Item = &MountPoint> {
    info.mounts.iter().filter(|point| {
        let target = Path::new(&point.target);
        let is_asked = info.config.host.mounts.iter().any(|own| Path::new(&own.target) == target);
        let others = info.mounts.iter().filter(|other| other.target != point.target);
        let above = others.filter(|other| target.starts_with(&other.target));
        let is_in_named = above
            .max_by_key(|other| other.target.len())
            .filter(|nearest| !nearest.is_project_copy())
            .is_some_and(|nearest| nearest.kind == MountPointKind::Volume && !nearest.anonymous);
        point.anonymous && !is_asked && is_in_named
    })
}
