//! Applies a container's priority to the kernel's settings. Values that the container's
//! configuration sets explicitly are left unchanged.
//!
//! Failures here are only logged, because it is better to run a task without its priority than not
//! to run it.

use super::record::{ContainerDir, ContainerRecord};
use crate::config::ContainerConfig;
use crate::info::ContainerInfo;
use shoal_model::task::priority::Priority;
use shoal_runtime::{Bundle, Groups, NodeGroup, oom_score};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// How often the limit for builds is adjusted to the needs of all other workloads.
const BUILDS_PERIOD: Duration = Duration::from_millis(500);

/// The OOM score adjustment of the container's processes.
pub(super) fn score(record: &ContainerRecord) -> i32 {
    match record.config.host.oom_score_adj {
        0 => record.rank().map_or(0, oom_score::of),
        stated => stated,
    }
}

/// Whether the container belongs into [`NodeGroup::BUILDS`].
pub(super) fn is_among_builds(config: &ContainerConfig) -> bool {
    let host = &config.host;
    config.is_build_step && host.cgroup_parent.is_empty() && host.resources.memory_bytes == 0
}

/// Returns the cgroup below the node's cgroup parent that the container shares with others of the
/// same priority. A task that sets its own limit or weight stays outside, so that the shared
/// cgroup's limit or weight can't override it.
pub(super) fn joint_group(record: &ContainerRecord) -> Option<&'static str> {
    if is_among_builds(&record.config) {
        return Some(NodeGroup::BUILDS);
    }
    let stated = &record.config.host.resources;
    let has_defaults = stated.pids_limit == 0 && stated.cpu_shares == 0 && stated.blkio_weight == 0;
    (has_defaults && record.rank() == Some(Priority::WithoutData))
        .then_some(NodeGroup::WITHOUT_DATA)
}

/// Sets the weights and limits of a container whose cgroups already exist.
pub(super) async fn apply(node: &NodeGroup, record: &Arc<ContainerRecord>, dir: &ContainerDir) {
    let Some(rank) = record.rank() else { return };
    let (node, config) = (node.clone(), Arc::clone(&record.config));
    change(record, dir, move |groups| {
        let stated = &config.host.resources;
        let processes = node.processes();
        if let Some(max) = processes.without_data_max().filter(|_| rank == Priority::WithoutData) {
            node.without_data().set_processes_max(max)?;
        }
        if let Some(max) = processes.each_max().filter(|_| stated.pids_limit == 0) {
            groups.bound_processes(max)?;
        }
        if stated.cpu_shares == 0 {
            groups.weigh_cpus(rank)?;
        }
        if stated.blkio_weight == 0 {
            groups.weigh_disks(rank)?;
        }
        if is_among_builds(&config) { node.prepare_builds() } else { Ok(()) }
    })
    .await;
}

/// Sets the OOM score of the processes of a container that an earlier daemon started. If that
/// daemon was too old to support priorities, their score is still zero.
pub(super) async fn score_adopted(record: &ContainerRecord, dir: &ContainerDir) {
    if record.rank().is_some() {
        let score = score(record);
        change(record, dir, move |groups| {
            groups.score_processes(&[0], score);
            Ok(())
        })
        .await;
    }
}

/// Keeps the limit of the builds up to date, until the future is dropped.
pub(super) async fn keep_builds_bounded(node: &NodeGroup) {
    loop {
        shoal_spawn::beat::pause(BUILDS_PERIOD).await;
        let node = node.clone();
        if let Ok(Err(err)) = shoal_spawn::spawn_blocking(move || node.bound_builds()).await {
            tracing::debug!(%err, "failed to change the memory limit of the builds");
        }
    }
}

/// Returns the cgroups of a running container. This call blocks.
pub(super) fn groups(info: &ContainerInfo) -> Option<Groups> {
    let dir = info.upper_dir.parent().filter(|_| info.state.status.is_running())?;
    Bundle::new(ContainerDir::at(dir.to_owned()).bundle()).read_cgroups().ok().map(Groups::new)
}

async fn change(
    record: &ContainerRecord,
    dir: &ContainerDir,
    work: impl FnOnce(Groups) -> io::Result<()> + Send + 'static,
) {
    let bundle = Bundle::new(dir.bundle());
    let work = move || work(Groups::new(bundle.read_cgroups().map_err(io::Error::other)?));
    if let Ok(Err(err)) = shoal_spawn::spawn_blocking(work).await {
        tracing::warn!(container_id = %record.id, %err, "failed to set the priority of a container");
    }
}
