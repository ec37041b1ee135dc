//! The directory for containers that could not be recovered. Nothing in it is ever used or deleted
//! by the engine.

use crate::disk::{self, Durability};
use crate::error::{EngineError, Result};
use std::path::Path;

const QUARANTINE_DIR: &str = "quarantine";
/// The name suffix of the file that explains why a container is in quarantine.
const REASON_SUFFIX: &str = ".reason";

/// Moves a container directory that can't be recovered into quarantine, and writes the reason to a
/// file next to it.
pub(super) fn add(data_root: &Path, name: &str, path: &Path, reason: &str) -> Result<()> {
    let dir = data_root.join(QUARANTINE_DIR);
    disk::create_dir_all(&dir, 0o700)?;
    let target = dir.join(name);
    disk::remove_dir_all(&target)?;
    std::fs::rename(path, &target).map_err(EngineError::disk("quarantine", path))?;
    let reason = if reason.is_empty() {
        "the daemon exited three times while recovering this container"
    } else {
        reason
    };
    disk::write_file(
        &dir.join(format!("{name}{REASON_SUFFIX}")),
        reason.as_bytes(),
        0o600,
        Durability::Synced,
    )?;
    tracing::error!(container_id = name, reason, quarantine = %target.display(), "a container was quarantined");
    Ok(())
}

/// One warning for each container in quarantine.
pub(super) fn warnings(data_root: &Path) -> std::io::Result<Vec<String>> {
    let dir = data_root.join(QUARANTINE_DIR);
    let mut found = Vec::new();
    let entries = match std::fs::read_dir(&dir) {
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
