//! Prepares data on this node's disk to become a volume.

use crate::context::Context;
use crate::error::{Result, VolumeError};
use crate::moving::with_reserve;
use shoal_model::OperationId;
use shoal_spawn::blocking;
use shoal_tree::mirror::{Limits, Local, Pass};
use std::path::Path;

/// Checks that the local volume `name` can be renamed once the cluster volume has switched to its
/// data. Until then, the local volume is left unchanged.
pub(crate) async fn check_volume(context: &Context, name: &str) -> Result<()> {
    let failed = |why: &str| Err(VolumeError::Failed(format!("the local volume `{name}` {why}")));
    let is_renamed = name != context.volume().name;
    match context.engine.volume_local(name).await? {
        None => failed(
            "does not exist; `shoal volume ls --cluster` lists the retained volumes and their \
             nodes",
        ),
        Some(local) if !local.is_on_disk => {
            failed("is stored on a device or by a volume plugin, not in the data root")
        }
        Some(local) if !local.is_readable => failed("can't be read"),
        Some(_) if is_renamed && !context.engine.volume_runs(name).is_empty() => {
            failed("is in use by a container; stop the container first")
        }
        Some(_) => Ok(()),
    }
}

/// Copies a directory into the staged volume. Fails if the directory changes in the meantime,
/// because the copy would be inconsistent.
pub(crate) async fn copy_directory(
    context: &Context,
    operation: OperationId,
    directory: &Path,
) -> Result<()> {
    let given = directory.to_owned();
    let data_root = context.data_root().to_owned();
    let from = blocking(move || check_directory(&given, &data_root)).await?;
    let to = context.stage(operation).await?.data;
    let limits = Limits::default();
    let _cancel = limits.cancel.clone().drop_guard();
    blocking(move || {
        let limits = with_reserve(limits, &to);
        let mut mirror = Local::new(from.clone(), to);
        let first = mirror.pass(Pass::Early, &limits).map_err(VolumeError::disk("copy", &from))?;
        let last = mirror.pass(Pass::Last, &limits).map_err(VolumeError::disk("copy", &from))?;
        if last.sent_bytes > 0 || last.entries != first.entries {
            let text = format!(
                "`{}` changed while it was being copied; stop the program that writes to it",
                from.display()
            );
            return Err(VolumeError::Failed(text));
        }
        Ok(())
    })
    .await
}

/// Returns the directory's canonical path. Rejects paths that are usually mistakes, such as an
/// empty directory, which would give a database an empty volume. Blocks.
fn check_directory(given: &Path, data_root: &Path) -> Result<std::path::PathBuf> {
    let directory = given.canonicalize().map_err(VolumeError::disk("find", given))?;
    let entries = std::fs::read_dir(&directory).map_err(VolumeError::disk("read", &directory))?;
    let names: Vec<_> = entries.flatten().take(3).map(|entry| entry.file_name()).collect();
    let why = if data_root
        .canonicalize()
        .is_ok_and(|root| root.join("volumes").starts_with(&directory))
    {
        "contains this node's own volumes"
    } else if names.is_empty() {
        "is empty; to give a task an empty volume, use `shoal volume reset`"
    } else if names.iter().all(|name| name == "_data" || name == "opts.json") {
        "is the directory of a Docker volume; the volume's files are in its subdirectory `_data`"
    } else {
        return Ok(directory);
    };
    Err(VolumeError::Failed(format!("`{}` {why}", given.display())))
}
