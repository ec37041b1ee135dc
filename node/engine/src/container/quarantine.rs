//! Warnings for `info` about state that the engine could not recover from disk, so nothing is lost silently.

use crate::container::recover::unrecovered;
use crate::disk;
use crate::error::Result;
use shoal_image::ImageStore;
use std::path::Path;

/// Names of the directory and of the files beside the containers in it.
pub(crate) const QUARANTINE_DIR: &str = "quarantine";
pub(crate) const REASON_SUFFIX: &str = ".reason";

/// Warnings that persist until an operator deals with them. Blocks.
pub(crate) fn warnings(data_root: &Path, images: &ImageStore) -> Vec<String> {
    let mut warnings = Vec::new();
    match images.damaged_lists() {
        Ok(lists) => warnings.extend(lists.iter().map(|path| {
            format!(
                "WARNING: the list of images was damaged and has been rebuilt; image names may \
                 be missing. Remove `{}` once you have checked your images",
                path.display()
            )
        })),
        Err(err) => tracing::warn!(%err, "failed to inspect the image store"),
    }
    for (container, reason) in unrecovered(data_root) {
        warnings.push(format!(
            "WARNING: container {container} could not be recovered ({reason}). The daemon will \
             retry on its next start, and quarantines the container after three attempts"
        ));
    }
    match put_aside(&data_root.join(QUARANTINE_DIR)) {
        Ok(found) => warnings.extend(found),
        Err(err) => tracing::warn!(%err, "failed to inspect the quarantine"),
    }
    warnings
}

fn put_aside(dir: &Path) -> std::io::Result<Vec<String>> {
    let mut found = Vec::new();
    let entries = match std::fs::read_dir(dir) {
        Err(err) if err.kind() == std::io::ErrorKind::NotFound => return Ok(found),
        entries => entries?,
    };
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(REASON_SUFFIX) {
            continue;
        }
        let reason = dir.join(format!("{name}{REASON_SUFFIX}"));
        let reason = std::fs::read_to_string(reason).unwrap_or_default();
        found.push(format!(
            "WARNING: container {name} was quarantined ({reason}). Its files are in `{}`: remove \
             that directory once nothing in it is needed",
            entry.path().display()
        ));
    }
    found.sort();
    Ok(found)
}

/// The warnings, read on a blocking thread.
pub(crate) async fn read(data_root: &Path, images: &ImageStore) -> Result<Vec<String>> {
    let (data_root, images) = (data_root.to_owned(), images.clone());
    disk::blocking("check for damaged files", move || Ok(warnings(&data_root, &images))).await
}
