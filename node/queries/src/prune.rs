//! Frees disk space on this node. Anything that a service needs is always kept.

use crate::storage::{Storage, StorageError, home_bytes};
use shoal_build::{CacheUsage, PruneOptions};
use shoal_engine::EventType;
use shoal_image::Image;
use shoal_model::messages::task_access::TASK_ID_LABEL;
use shoal_wire::v1::disk::{DiskKind, NodePruned, PruneNode, PrunedShare};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of volumes that one prune request may list.
const PRUNED_VOLUMES_MAX: usize = 100;

/// Prunes this node. Containers are removed first, so that their images become unused and can be
/// removed too.
pub(crate) async fn prune(
    storage: &Storage,
    request: PruneNode,
) -> Result<NodePruned, StorageError> {
    let PruneNode { all_images, containers, volumes } = request;
    let engine = &storage.engine;
    let volumes = removable(storage, volumes).await?;
    let mut kinds = Vec::new();
    if containers {
        // Task containers are left for the agent to remove. Until then they preserve the evidence
        // of a crash, or the result of a job.
        let no_tasks = BTreeMap::from([("label!".to_owned(), vec![TASK_ID_LABEL.to_owned()])]);
        let pruned = engine.prune_containers(no_tasks).await?;
        kinds.push(share(DiskKind::Containers, pruned.removed.len(), pruned.reclaimed_bytes));
    }
    let mut freed = 0_u64;
    for (name, bytes) in &volumes {
        engine.volume_remove(name, false).await?;
        freed = freed.saturating_add(*bytes);
    }
    kinds.extend((!volumes.is_empty()).then(|| share(DiskKind::Volumes, volumes.len(), freed)));
    kinds.push(prune_images(storage, all_images).await?);
    kinds.push(prune_build_cache(storage).await?);
    Ok(NodePruned { kinds })
}

async fn prune_images(storage: &Storage, all: bool) -> Result<PrunedShare, StorageError> {
    let engine = &storage.engine;
    let needs = storage.needs().await?;
    let before = engine.image_list().len();
    let select = |image: &Image| all || image.repo_tags.is_empty();
    let (_, freed) = engine.prune_images(&select, needs).await?;
    Ok(share(DiskKind::Images, before.saturating_sub(engine.image_list().len()), freed))
}

async fn prune_build_cache(storage: &Storage) -> Result<PrunedShare, StorageError> {
    // The prune is skipped if it would remove nothing, because it would still rewrite the cache's
    // index, which fails on a full disk.
    if storage.builder.usage().await?.iter().all(|entry| entry.in_use || entry.shared) {
        return Ok(share(DiskKind::BuildCache, 0, 0));
    }
    let unshared = PruneOptions { select: &|entry| !entry.shared, keep_bytes: None };
    let removed = storage.builder.prune(unshared).await?;
    let freed = removed.iter().map(CacheUsage::own_bytes).fold(0, u64::saturating_add);
    storage.engine.emit_prune_event(EventType::Builder, freed).await;
    Ok(share(DiskKind::BuildCache, removed.len(), freed))
}

const fn share(kind: DiskKind, count: usize, freed_bytes: u64) -> PrunedShare {
    PrunedShare { kind, count: count as u64, freed_bytes }
}

/// Returns the volumes with their sizes, provided that all of them may be removed.
async fn removable(
    storage: &Storage,
    names: Vec<String>,
) -> Result<Vec<(String, u64)>, StorageError> {
    if names.len() > PRUNED_VOLUMES_MAX {
        return Err(StorageError::TooManyVolumes { max: PRUNED_VOLUMES_MAX });
    }
    let mut volumes = Vec::new();
    for name in BTreeSet::from_iter(names) {
        let volume = storage.engine.volume_inspect(&name).await?;
        let reason = if !volume.used_by.is_empty() {
            "a container has it mounted: remove the container first"
        } else if storage.needs().await?.volumes.contains(&name) {
            "a service needs it: remove the service first"
        } else if volume.is_elsewhere() {
            "its data is not on this node's disk: use `shoal volume rm` on the node"
        } else {
            let home = volume.mountpoint.parent().unwrap_or(&volume.mountpoint);
            volumes.push((name, home_bytes(home).await?));
            continue;
        };
        return Err(StorageError::VolumeStays { name, reason });
    }
    Ok(volumes)
}
