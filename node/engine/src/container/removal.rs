//! Removes a container's data.

use super::env::Env;
use super::project_mounts;
use super::record::{ContainerDir, ContainerRecord};
use crate::disk::{self, blocking};
use crate::error::{EngineError, Result, chain};
use crate::event::Author;
use crate::requests::RemovedLog;
use crate::volume::UnuseVolumes;
use shoal_image::ImageLease;
use std::sync::Arc;

/// The directory name prefix for a container that is being removed together with its anonymous
/// volumes.
pub(super) const REMOVING_WITH_VOLUMES: &str = ".removing-v-";

/// Makes the container invisible by one rename and frees its name. Its files are deleted in the
/// background.
pub(super) async fn remove(
    env: Arc<Env>,
    record: Arc<ContainerRecord>,
    dir: ContainerDir,
    lease: Option<ImageLease>,
    volumes: bool,
    author: Author,
) -> Result<()> {
    let destroyed = record.event("destroy").by(author);
    // The directory name records whether the anonymous volumes must be removed too, in case a later
    // engine has to finish the removal.
    let prefix = if volumes { REMOVING_WITH_VOLUMES } else { ".removing-" };
    let hidden = env.containers_dir.join(format!("{prefix}{}", record.id));
    let from = dir.path().to_owned();
    let to = hidden.clone();
    blocking("container removal", move || {
        std::fs::rename(&from, &to).map_err(EngineError::disk("remove", from))
    })
    .await?;
    if let Some(lease) = lease {
        lease.release().await;
    }
    env.sources.forget(record.id);
    env.volumes.send(UnuseVolumes(record.id)).await?;
    project_mounts::release(&env, &record.mounts).await;
    if volumes {
        for name in record.anonymous_volumes() {
            match env.drivers.remove(&name, false, None).await {
                // Another container may share the volume through `--volumes-from`, so it may be in
                // use or already gone.
                Ok(()) | Err(EngineError::Conflict { .. } | EngineError::NoSuch { .. }) => {}
                Err(err) => {
                    tracing::warn!(container_id = %record.id, err = chain(&err), "an anonymous volume was not removed")
                }
            }
        }
    }
    env.forget_container(record.id).await?;
    env.publish(destroyed).await;
    let runtime = env.runtime.clone();
    let id = record.id;
    let delete = move || {
        if let Some((sink, name)) = env.removed_log_sink.get().zip(dir.log(&id).file_name()) {
            let config = &record.config;
            let path = &hidden.join(name);
            sink(RemovedLog { id, created: record.created, config, path });
        }
        disk::remove_dir_all(&hidden)
    };
    shoal_spawn::spawn_on(&runtime, async move {
        if let Err(err) = blocking("container removal", delete).await {
            // The failure is only logged, because the next start of the engine retries the
            // deletion.
            tracing::warn!(container_id = %id, err = chain(&err), "failed to delete a removed container's files");
        }
    });
    Ok(())
}
