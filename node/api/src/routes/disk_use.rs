//! What fills the disk of this node, and how a prune frees it. `resources` brings the requests of managers here.

use super::{build, images};
use crate::error::{ApiError, ApiResult};
use crate::request::{Filters, Params};
use crate::state::Api;
use shoal_engine::{ContainerInfo, ListFilter, btrfs, tree_bytes};
use shoal_model::images::Needs;
use shoal_model::reach::TASK_ID_LABEL;
use shoal_wire::v1::disk::{
    DiskItem, DiskKind, DiskShare, NodeDisk, NodePruned, PruneNode, PrunedShare,
};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The objects that an answer names.
pub(super) const LARGEST_MAX: usize = 50;
/// The volumes that one prune may name.
const PRUNED_VOLUMES_MAX: usize = 100;

pub(super) async fn measure(api: &Api) -> ApiResult<NodeDisk> {
    let (root, needs) = (&api.engine.options().data_root, api.cluster.needs().await?);
    let containers = api.engine.list(ListFilter { all: true, ..ListFilter::default() }).await?;
    let mut largest = own_files(api, &containers, &needs).await?;
    let of_kind = |kind| {
        let items = largest.iter().filter(|item| item.kind == kind);
        share(kind, items.map(|item| (item.bytes, item.in_use)))
    };
    let owned = [DiskKind::Containers, DiskKind::Logs, DiskKind::Volumes].map(of_kind);
    let mut images = image_files(api, &containers, &needs, &mut largest);
    images.bytes = images.bytes.saturating_add(tree_bytes(root.join("images/blobs")).await?);
    let (mut copies, mut state) = (vec![(tree_bytes(root.join("backups")).await?, true)], vec![]);
    for home in
        entries(&root.join("copies")).into_iter().chain(entries(&root.join("volumes/.staged")))
    {
        copies.push((home_bytes(&home).await?, true));
    }
    for name in ["raft", "agent", shoal_history::DIRECTORY] {
        state.push((tree_bytes(root.join(name)).await?, true));
    }
    let cache = api.builder.usage().await?;
    let mut kinds = Vec::from(owned);
    kinds.extend([
        images,
        share(DiskKind::VolumeCopies, copies),
        share(DiskKind::BuildCache, cache.iter().map(|entry| (entry.own_bytes(), entry.in_use))),
        share(DiskKind::State, state),
    ]);
    kinds.sort_by_key(|share| share.kind);
    largest.retain(|item| item.bytes > 0);
    largest.sort_by_key(|item| std::cmp::Reverse(item.bytes));
    largest.truncate(LARGEST_MAX);
    let [used_bytes, free_bytes] = shoal_history::usage::disk_space(root)
        .map_err(|err| ApiError::internal(format!("failed to read the free space: {err}")))?;
    Ok(NodeDisk { used_bytes, free_bytes, kinds, largest })
}

/// Adds up sizes, each with whether it is in use.
fn share(kind: DiskKind, sizes: impl IntoIterator<Item = (u64, bool)>) -> DiskShare {
    let mut share = DiskShare { kind, bytes: 0, unused_bytes: 0 };
    for (bytes, in_use) in sizes {
        share.bytes = share.bytes.saturating_add(bytes);
        share.unused_bytes = share.unused_bytes.saturating_add(if in_use { 0 } else { bytes });
    }
    share
}

/// The containers, logs and volumes, none of which shares its files with another.
async fn own_files(api: &Api, all: &[ContainerInfo], needs: &Needs) -> ApiResult<Vec<DiskItem>> {
    let item =
        |kind, name: &str, bytes, in_use| DiskItem { kind, name: name.to_owned(), bytes, in_use };
    let mut items = Vec::new();
    for info in all {
        let in_use = info.state.status.is_active() || info.config.owner.task().is_some();
        let written = tree_bytes(info.upper_dir.clone()).await?;
        items.push(item(DiskKind::Containers, &info.name, written, in_use));
        let logged = info.log_path.as_deref().map_or(0, log_bytes);
        items.push(item(DiskKind::Logs, &info.name, logged, in_use));
    }
    let requests = log_bytes(&api.engine.options().data_root.join("access.log"));
    items.push(item(DiskKind::Logs, "access.log", requests, true));
    for volume in api.engine.volume_list(Filters::new()).await? {
        // A mounted device takes no space here, and may be a server that does not answer.
        let (Some(home), false) = (volume.mountpoint.parent(), volume.is_elsewhere()) else {
            continue;
        };
        let in_use = !volume.used_by.is_empty() || needs.volumes.contains(&volume.name);
        items.push(item(DiskKind::Volumes, &volume.name, home_bytes(home).await?, in_use));
    }
    Ok(items)
}

/// Lists the images in `items`. In the total a layer counts once, however many images have it.
fn image_files(
    api: &Api,
    containers: &[ContainerInfo],
    needs: &Needs,
    items: &mut Vec<DiskItem>,
) -> DiskShare {
    let needed = api.engine.image_store().ids_of(needs.images.keys());
    let mut layers = BTreeMap::new();
    for image in api.engine.image_list() {
        let id = image.id.to_string();
        let in_use = needed.contains(&image.id) || containers.iter().any(|it| it.image_id == id);
        for layer in image.layers.iter() {
            layers.entry(layer.chain_id.clone()).or_insert((layer.unpacked_bytes, false)).1 |=
                in_use;
        }
        let name = image.repo_tags.iter().chain(&image.repo_digests).next().unwrap_or(&id).clone();
        items.push(DiskItem { kind: DiskKind::Images, name, bytes: image.size, in_use });
    }
    share(DiskKind::Images, layers.into_values())
}

async fn home_bytes(home: &Path) -> ApiResult<u64> {
    Ok(tree_bytes(btrfs::bulk_of(home)).await?)
}

/// A log and its rotated files, whose names begin with its own.
fn log_bytes(log: &Path) -> u64 {
    let begins = |path: &PathBuf| {
        path.as_os_str().as_encoded_bytes().starts_with(log.as_os_str().as_encoded_bytes())
    };
    let files = entries(log.parent().unwrap_or(log)).into_iter().filter(begins);
    files.filter_map(|path| path.metadata().ok()).map(|file| file.len()).sum()
}

fn entries(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

/// Containers go first, because that leaves their images unused.
pub(super) async fn prune(api: &Api, request: PruneNode) -> ApiResult<NodePruned> {
    let PruneNode { all_images, containers, volumes } = request;
    let volumes = removable(api, volumes).await?;
    let share =
        |kind, count: usize, freed_bytes| PrunedShare { kind, count: count as u64, freed_bytes };
    let only = |key: &str, value: &str| Filters::from([(key.to_owned(), vec![value.to_owned()])]);
    let mut kinds = Vec::new();
    if containers {
        // The agent removes the containers of tasks. Until then they hold the evidence of a crash, or the result of a job.
        let pruned = api.engine.prune_containers(only("label!", TASK_ID_LABEL)).await?;
        kinds.push(share(DiskKind::Containers, pruned.removed.len(), pruned.reclaimed_bytes));
    }
    let mut freed = 0_u64;
    for (name, bytes) in &volumes {
        api.engine.volume_remove(name, false).await?;
        freed = freed.saturating_add(*bytes);
    }
    kinds.extend((!volumes.is_empty()).then(|| share(DiskKind::Volumes, volumes.len(), freed)));
    let before = api.engine.image_list().len();
    let dangling = only("dangling", &(!all_images).to_string());
    let (_, freed) = images::prune_images(api, &dangling).await?;
    kinds.push(share(
        DiskKind::Images,
        before.saturating_sub(api.engine.image_list().len()),
        freed,
    ));
    // A prune of the cache writes its list anew, which fails on a full disk unless it has removed something.
    let cache = match api.builder.usage().await?.iter().any(|it| !it.in_use && !it.shared) {
        true => build::prune_cache(api, &Params::default()).await?,
        false => Vec::new(),
    };
    kinds.push(share(DiskKind::BuildCache, cache.len(), build::own_bytes(&cache)));
    Ok(NodePruned { kinds })
}

/// The volumes with their sizes, if all of them may go.
async fn removable(api: &Api, names: Vec<String>) -> ApiResult<Vec<(String, u64)>> {
    if names.len() > PRUNED_VOLUMES_MAX {
        return Err(ApiError::field(
            "Volumes",
            format!("at most {PRUNED_VOLUMES_MAX} may be named"),
        ));
    }
    let mut volumes = Vec::new();
    for name in BTreeSet::from_iter(names) {
        let volume = api.engine.volume_inspect(&name).await?;
        let refusal = if !volume.used_by.is_empty() {
            "a container has it mounted: remove that first"
        } else if api.cluster.needs().await?.volumes.contains(&name) {
            "a service needs it: remove that first"
        } else if volume.is_elsewhere() {
            "its data is not on this node's disk: use `shoal volume rm` on the node"
        } else {
            let home = volume.mountpoint.parent().unwrap_or(&volume.mountpoint);
            volumes.push((name, home_bytes(home).await?));
            continue;
        };
        return Err(ApiError::bad_request(format!("cannot remove volume `{name}`: {refusal}")));
    }
    Ok(volumes)
}
