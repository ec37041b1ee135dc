//! Measures the disk usage of this node.

use crate::storage::{Storage, StorageError, home_bytes};
use shoal_engine::{ContainerInfo, EngineHandle, ListFilter, tree_bytes};
use shoal_model::messages::images::Needs;
use shoal_wire::v1::disk::{DiskItem, DiskKind, DiskShare, NodeDisk};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

/// Maximum number of the disk's largest objects that a response lists.
pub(crate) const LARGEST_MAX: usize = 50;

pub(crate) async fn measure(storage: &Storage) -> Result<NodeDisk, StorageError> {
    let engine = &storage.engine;
    let root = &engine.options().data_root;
    let needs = storage.needs().await?;
    let containers = engine.list(ListFilter { all: true, ..ListFilter::default() }).await?;
    let mut largest = own_files(engine, &containers, &needs).await?;
    let of_kind = |kind| {
        let items = largest.iter().filter(|item| item.kind == kind);
        share(kind, items.map(|item| (item.bytes, item.in_use)))
    };
    let owned = [DiskKind::Containers, DiskKind::Logs, DiskKind::Volumes].map(of_kind);
    let mut images = image_files(engine, &containers, &needs, &mut largest);
    images.bytes = images.bytes.saturating_add(tree_bytes(root.join("images/blobs")).await?);
    let mut copies = vec![(tree_bytes(root.join("backups")).await?, true)];
    for home in
        entries(&root.join("copies")).into_iter().chain(entries(&root.join("volumes/.staged")))
    {
        copies.push((home_bytes(&home).await?, true));
    }
    let mut state = Vec::new();
    for name in ["raft", "agent", shoal_history::DIRECTORY] {
        state.push((tree_bytes(root.join(name)).await?, true));
    }
    let cache = storage.builder.usage().await?;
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
    let [used_bytes, free_bytes] =
        shoal_history::usage::disk_space(root).map_err(StorageError::FreeSpace)?;
    Ok(NodeDisk { used_bytes, free_bytes, kinds, largest })
}

/// Adds up the total and the unused bytes. Each item is a size, and whether that object is in use.
fn share(kind: DiskKind, sizes: impl IntoIterator<Item = (u64, bool)>) -> DiskShare {
    let mut share = DiskShare { kind, bytes: 0, unused_bytes: 0 };
    for (bytes, in_use) in sizes {
        share.bytes = share.bytes.saturating_add(bytes);
        share.unused_bytes = share.unused_bytes.saturating_add(if in_use { 0 } else { bytes });
    }
    share
}

/// Measures the containers, logs and volumes. Unlike images, none of these shares files with
/// another.
async fn own_files(
    engine: &EngineHandle,
    all: &[ContainerInfo],
    needs: &Needs,
) -> Result<Vec<DiskItem>, StorageError> {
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
    let requests = log_bytes(&engine.options().data_root.join("access.log"));
    items.push(item(DiskKind::Logs, "access.log", requests, true));
    for volume in engine.volume_list(BTreeMap::new()).await? {
        // A volume on a device or with a plugin is skipped. It takes no space here, and may be on a
        // server that does not answer.
        let (Some(home), false) = (volume.mountpoint.parent(), volume.is_elsewhere()) else {
            continue;
        };
        let in_use = !volume.used_by.is_empty() || needs.volumes.contains(&volume.name);
        items.push(item(DiskKind::Volumes, &volume.name, home_bytes(home).await?, in_use));
    }
    Ok(items)
}

/// Lists the images in `items`. The total counts each layer once, however many images share it.
fn image_files(
    engine: &EngineHandle,
    containers: &[ContainerInfo],
    needs: &Needs,
    items: &mut Vec<DiskItem>,
) -> DiskShare {
    let needed = engine.image_store().ids_of(needs.images.keys());
    let mut layers = BTreeMap::new();
    for image in engine.image_list() {
        let id = image.id.to_string();
        let in_use =
            needed.contains(&image.id) || containers.iter().any(|info| info.image_id == id);
        for layer in image.layers.iter() {
            layers.entry(layer.chain_id.clone()).or_insert((layer.unpacked_bytes, false)).1 |=
                in_use;
        }
        let name = image.repo_tags.iter().chain(&image.repo_digests).next().unwrap_or(&id).clone();
        items.push(DiskItem { kind: DiskKind::Images, name, bytes: image.size, in_use });
    }
    share(DiskKind::Images, layers.into_values())
}

/// Returns the total size of a log and its rotated files, whose names start with the log's name.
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
