//! Handles strays: containers that are still running although their records are lost.
//!
//! Without its record, a stray can't be matched to its task, so the agent creates a replacement
//! container. If the replacement started on the same volume, two database servers would write to
//! the same files. So the engine queries the kernel for the volumes that the stray has mounted, and
//! protects them from other writers and from removal until the stray exits. A stray is never
//! killed, because it may be a healthy database.

use super::env::Env;
use crate::error::{EngineError, Result};
use crate::host::mounts::{origins, writable_origins};
use crate::volume::gates::Stray;
use crate::volume::{ListVolumes, UnuseVolumes, UseVolumes};
use shoal_model::ContainerId;
use shoal_runtime::RunningBundle;
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often the engine checks whether a stray container has exited.
const LOOK_PERIOD: Duration = Duration::from_millis(500);

/// Protects the volumes of every running container of this engine that is not in `known`.
pub(super) async fn guard_volumes(env: &Arc<Env>, known: &BTreeSet<ContainerId>) -> Result<()> {
    let id_of = |bundle: &Path| {
        let name = bundle.parent()?.strip_prefix(&env.containers_dir).ok()?;
        name.to_str()?.parse::<ContainerId>().ok().filter(|id| !known.contains(id))
    };
    let found = RunningBundle::search(&|bundle| id_of(bundle).is_some());
    for running in found.map_err(EngineError::disk("read", "/proc"))? {
        let Some(container) = id_of(&running.dir) else { continue };
        let volumes = written_volumes(env, &running).await?;
        let pid = running.pid;
        tracing::error!(container_id = %container, pid, ?volumes, "a container is running, but its \
             record is lost");
        env.volumes.send(UseVolumes { container, names: volumes.clone() }).await??;
        env.gates.enter_stray(container, Stray { pid, volumes });
        shoal_spawn::spawn(release_at_end(Arc::downgrade(env), container, running));
    }
    Ok(())
}

async fn written_volumes(env: &Env, running: &RunningBundle) -> Result<Vec<String>> {
    let table = running.mount_table().map_err(EngineError::disk("read", "/proc"))?;
    let written = writable_origins(&table);
    let volumes = env.volumes.send(ListVolumes).await?;
    let origins = origins(volumes.iter().map(|volume| env.volume_dir.real_data(&volume.name)))?;
    // A container may mount just one directory of a volume, so any mount from within the volume
    // counts.
    let used = volumes
        .into_iter()
        .zip(origins)
        .filter(|(_, origin)| written.iter().any(|mounted| mounted.is_within(origin)));
    Ok(used.map(|(volume, _)| volume.name).collect())
}

async fn release_at_end(env: Weak<Env>, container: ContainerId, running: RunningBundle) {
    while !running.has_ended() && env.strong_count() > 0 {
        shoal_spawn::beat::pause(LOOK_PERIOD).await;
    }
    if let Some(env) = env.upgrade() {
        env.gates.leave(container);
        // The error is ignored, because the send fails only if the engine is stopping.
        env.volumes.send(UnuseVolumes(container)).await.ok();
    }
}
