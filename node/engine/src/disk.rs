//! Records on disk: a format version and a value, written to a temporary name and renamed.
//!
//! Every file has a checksum. The record of a container, a volume, a network or a log queue also
//! has a spare copy, because its content can't be reconstructed from anything else.

use crate::error::{EngineError, Result};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
pub(crate) use shoal_atomic_file::Durability;
use shoal_atomic_file::state;
use std::fs;
use std::io;
use std::path::Path;

/// The version of every record that this binary writes.
pub(crate) const RECORD_VERSION: u32 = 1;

/// Maximum bytes of a record that are read: 16 MiB.
const RECORD_BYTES_MAX: u64 = 16 << 20;

#[derive(Serialize)]
struct EnvelopeRef<'a, T> {
    version: u32,
    record: &'a T,
}

#[derive(Deserialize)]
struct Envelope<T> {
    #[expect(dead_code, reason = "checked in a first pass, before the record's shape is known")]
    version: u32,
    record: T,
}

#[derive(Deserialize)]
struct VersionOnly {
    version: u32,
}

/// Writes a record atomically, so that a reader sees either the old or the new record.
pub(crate) fn write_record<T: Serialize>(
    path: &Path,
    record: &T,
    durability: Durability,
) -> Result<()> {
    write_file(path, &encode(path, record)?, 0o600, durability)
}

/// Writes a record that [`read_record_or_spare`] finds even if its file is damaged or missing.
pub(crate) fn write_record_and_spare<T: Serialize>(
    path: &Path,
    record: &T,
    durability: Durability,
) -> Result<()> {
    state::write_with_spare(path, &encode(path, record)?, durability)
        .map_err(EngineError::disk("write", path))
}

fn encode<T: Serialize>(path: &Path, record: &T) -> Result<Vec<u8>> {
    serde_json::to_vec(&EnvelopeRef { version: RECORD_VERSION, record })
        .map_err(|err| EngineError::disk("write", path)(io::Error::other(err)))
}

/// Removes the spare of a record, if it has one.
pub(crate) fn remove_spare(path: &Path) -> Result<()> {
    let spare = state::spare_path(path);
    match fs::remove_file(&spare) {
        Err(err) if err.kind() != io::ErrorKind::NotFound => {
            Err(EngineError::disk("remove", spare)(err))
        }
        _ => Ok(()),
    }
}

/// Writes a whole file under a temporary name and renames it.
pub(crate) fn write_file(
    path: &Path,
    bytes: &[u8],
    mode: u32,
    durability: Durability,
) -> Result<()> {
    state::write(path, bytes, mode, durability).map_err(EngineError::disk("write", path))
}

/// Makes renames and creations in `dir` survive a power cut.
pub(crate) fn sync_dir(dir: &Path) -> Result<()> {
    shoal_atomic_file::sync_dir(dir).map_err(EngineError::disk("sync", dir))
}

/// Reads a record; `None` when there is no such file.
pub(crate) fn read_record<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    check_size(path)?;
    found(path, state::parse(path, |bytes| decode(path, bytes)))
}

/// Reads a record that [`write_record_and_spare`] wrote. Returns `None` if neither the file nor its
/// spare copy exists.
pub(crate) fn read_record_or_spare<T: DeserializeOwned>(path: &Path) -> Result<Option<T>> {
    check_size(path)?;
    found(path, state::parse_with_spare(path, |bytes| decode(path, bytes)))
}

fn check_size(path: &Path) -> Result<()> {
    if fs::metadata(path).is_ok_and(|meta| meta.len() > RECORD_BYTES_MAX) {
        return Err(bad(path, format!("it has more than {RECORD_BYTES_MAX} bytes")));
    }
    Ok(())
}

fn found<T>(path: &Path, read: io::Result<Result<T>>) -> Result<Option<T>> {
    match read {
        Ok(decoded) => decoded.map(Some),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(err) if state::is_damage(&err) => Err(bad(path, err.to_string())),
        Err(err) => Err(EngineError::disk("read", path)(err)),
    }
}

fn decode<T: DeserializeOwned>(path: &Path, bytes: &[u8]) -> Result<T> {
    let version: VersionOnly =
        serde_json::from_slice(bytes).map_err(|err| bad(path, err.to_string()))?;
    if version.version != RECORD_VERSION {
        return Err(bad(
            path,
            format!(
                "it has version {}, this engine reads version {RECORD_VERSION}",
                version.version
            ),
        ));
    }
    let envelope: Envelope<T> =
        serde_json::from_slice(bytes).map_err(|err| bad(path, err.to_string()))?;
    Ok(envelope.record)
}

/// Returns whether an unreadable record is intact, but was written by another version of this
/// program.
pub(crate) fn is_of_other_version(path: &Path) -> bool {
    let read = state::read(path).ok();
    let version: Option<VersionOnly> = read.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    version.is_some_and(|found| found.version != RECORD_VERSION)
}

/// Returns a warning for `info` if this daemon has found any of its files damaged or missing.
pub(crate) fn damage_warning() -> Option<String> {
    let paths: Vec<_> = state::damaged().iter().map(|it| format!("`{}`", it.display())).collect();
    (!paths.is_empty()).then(|| {
        format!(
            "WARNING: files of the daemon were damaged or missing, so the disk may be failing: \
             {}. Their content was not used; see the daemon's log for what replaced it. Check the \
             disk and your backups. This warning is cleared when the daemon restarts",
            paths.join(", ")
        )
    })
}

fn bad(path: &Path, reason: String) -> EngineError {
    EngineError::Record { path: path.to_owned(), reason }
}

/// Makes a directory and its parents.
pub(crate) fn create_dir_all(path: &Path, mode: u32) -> Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    fs::DirBuilder::new()
        .recursive(true)
        .mode(mode)
        .create(path)
        .map_err(EngineError::disk("create", path))
}

/// Removes a directory recursively. A missing directory is not an error.
pub(crate) fn remove_dir_all(path: &Path) -> Result<()> {
    shoal_tree::remove_tree(path).map_err(EngineError::disk("remove", path))
}

/// Runs blocking work on a blocking thread.
pub(crate) async fn blocking<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    shoal_spawn::spawn_blocking(work).await.map_err(|_| EngineError::WorkLost { what })?
}

/// Creates a directory that only its owner may enter, or restricts an existing one.
pub(crate) fn ensure_private_dir(path: &Path) -> Result<()> {
    use std::os::unix::fs::PermissionsExt as _;
    create_dir_all(path, 0o700)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o700))
        .map_err(EngineError::disk("restrict access to", path))
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_whole_versioned_or_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("r.json");
        assert!(read_record::<Vec<u32>>(&path).unwrap().is_none());
        write_record(&path, &vec![1, 2], Durability::Synced).unwrap();
        assert_eq!(read_record::<Vec<u32>>(&path).unwrap(), Some(vec![1, 2]));
        write_file(&path, br#"{"version":2,"record":[]}"#, 0o600, Durability::Cached).unwrap();
        let text = read_record::<Vec<u32>>(&path).unwrap_err().to_string();
        assert!(text.contains("version 2"), "{text}");
        fs::write(&path, r#"{"version":1,"rec"#).unwrap();
        assert!(read_record::<Vec<u32>>(&path).is_err());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
