//! Finds out whether this machine's Docker is in a swarm, and so needs Swarm's UDP port.

use super::api::{Docker, USUAL_ROOT};
use super::objects::DaemonInfo;
use shoal_atomic_file::{Durability, state};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The file in Shoal's data root that caches the path of Docker's data root, as Docker last
/// reported it.
const ROOT_NOTE: &str = "docker-root";
/// This file exists in Docker's data root while Docker is in a swarm.
const SWARM_STATE: &str = "swarm/docker-state.json";
const ANSWER_WAIT_MAX: Duration = Duration::from_secs(10);

/// Queries whether Docker is in a swarm. Also saves the path of Docker's data root, because after a
/// reboot Docker may start later than Shoal, and its state must then be read from there.
pub async fn is_in_swarm(data_root: &Path) -> bool {
    let info = ask().await;
    if let Some(info) = &info {
        let (note, root) = (data_root.join(ROOT_NOTE), info.docker_root_dir.clone());
        let writing = move || state::write(&note, root.as_bytes(), 0o600, Durability::Synced);
        if let Ok(Err(err)) = shoal_spawn::spawn_blocking(writing).await {
            tracing::warn!(%err, "failed to record the path of Docker's data root");
        }
    }
    outcome(info, data_root)
}

/// As [`is_in_swarm`], but it writes nothing, and works with or without a runtime.
pub fn is_in_swarm_blocking(data_root: &Path) -> bool {
    let asking = std::thread::spawn(|| {
        tokio::runtime::Builder::new_current_thread().enable_all().build().ok()?.block_on(ask())
    });
    outcome(asking.join().ok().flatten(), data_root)
}

async fn ask() -> Option<DaemonInfo> {
    let asking = async { Docker::find().await.ok()??.get::<DaemonInfo>("/info").await.ok() };
    tokio::time::timeout(ANSWER_WAIT_MAX, asking).await.ok()?
}

fn outcome(info: Option<DaemonInfo>, data_root: &Path) -> bool {
    if let Some(info) = info {
        return !matches!(info.swarm.local_node_state.as_str(), "" | "inactive");
    }
    let noted = state::read(&data_root.join(ROOT_NOTE)).ok();
    let noted = noted.and_then(|bytes| String::from_utf8(bytes).ok());
    PathBuf::from(noted.as_deref().unwrap_or(USUAL_ROOT)).join(SWARM_STATE).exists()
}
