//! The on-disk record of this node's Raft membership, and the directories of its logs.

use serde::{Deserialize, Serialize};
use shoal_model::RaftNodeId;
use shoal_model::codec::{self, CodecError};
use shoal_raft::{Disk, with_crc, without_crc};
use std::io;
use std::path::{Path, PathBuf};

const RECORD_NAME: &str = "member";
const JOINING_NAME: &str = "joining";
/// The directory with the last damaged log. It is named like a log, so that it is deleted with the
/// others.
const DAMAGED_NAME: &str = "log-damaged";

/// Why the record can't be used.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The disk failed.
    #[error("failed to {verb} `{path}`")]
    Io {
        /// The attempted operation.
        verb: &'static str,
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// The file is damaged.
    #[error("failed to read the Raft member record `{path}`")]
    Decode {
        path: PathBuf,
        #[source]
        err: CodecError,
    },
}

/// This node's membership in Raft, as stored on disk. It is written once, after the log was created
/// and before the log gets its first entry from other managers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct MemberRecord {
    pub(super) raft_id: RaftNodeId,
}

impl MemberRecord {
    pub(super) fn load(disk: &dyn Disk, data_dir: &Path) -> Result<Option<Self>, RecordError> {
        let path = data_dir.join(RECORD_NAME);
        let fail = |err| RecordError::Io { verb: "read", path: path.clone(), err };
        let bytes = match disk.read_small(&path) {
            Ok(bytes) => bytes,
            Err(err) if err.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(err) => return Err(fail(err)),
        };
        let record =
            codec::decode(&bytes).map_err(|err| RecordError::Decode { path: path.clone(), err })?;
        Ok(Some(record))
    }

    pub(super) fn save(&self, disk: &dyn Disk, data_dir: &Path) -> Result<(), RecordError> {
        let path = data_dir.join(RECORD_NAME);
        let bytes =
            codec::encode(self).map_err(|err| RecordError::Decode { path: path.clone(), err })?;
        disk.write_small(&path, &bytes).map_err(|err| RecordError::Io {
            verb: "write",
            path: path.clone(),
            err,
        })
    }
}

/// A marker file that says that the cluster's Raft id for this node is unused, unless that id is
/// `spent`. The file is written before the node requests an id, and deleted before it serves as a
/// member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Joining {
    /// The id that the node gives up.
    pub(super) spent: Option<RaftNodeId>,
}

impl Joining {
    /// Reads the marker file. A damaged file is treated as missing, which is the safe choice.
    pub(super) fn load(disk: &dyn Disk, data_dir: &Path) -> Option<Self> {
        let bytes = disk.read_small(&data_dir.join(JOINING_NAME)).ok()?;
        let id = u64::from_le_bytes(without_crc(&bytes)?.try_into().ok()?);
        // Raft ids begin at 1, so 0 means that there is no spent id.
        Some(Self { spent: (id > 0).then_some(RaftNodeId(id)) })
    }

    pub(super) fn save(self, disk: &dyn Disk, data_dir: &Path) -> Result<(), RecordError> {
        let path = data_dir.join(JOINING_NAME);
        let id = self.spent.map_or(0, |id| id.0);
        disk.write_small(&path, &with_crc(id.to_le_bytes().into())).map_err(failed("write", &path))
    }

    pub(super) fn remove(disk: &dyn Disk, data_dir: &Path) -> Result<(), RecordError> {
        remove(disk, &data_dir.join(JOINING_NAME))?;
        disk.sync_dir(data_dir).map_err(failed("sync", data_dir))
    }
}

/// Whether `data_dir` has a member of Raft, or may have one.
pub fn has_member(disk: &dyn Disk, data_dir: &Path) -> bool {
    !matches!(MemberRecord::load(disk, data_dir), Ok(None))
}

/// Returns the name of the directory that holds the log of one Raft id.
pub(super) fn log_dir_name(raft_id: RaftNodeId) -> String {
    format!("log-{raft_id}")
}

/// Deletes the Raft membership record and its log, for a node that was demoted, has left, or starts
/// over. The manager must have been shut down.
///
/// # Errors
/// The disk failed. The record is removed first, so leftover files are never mistaken for a
/// membership.
pub fn forget(disk: &dyn Disk, data_dir: &Path) -> Result<(), RecordError> {
    remove(disk, &data_dir.join(RECORD_NAME))?;
    remove(disk, &data_dir.join(JOINING_NAME))?;
    remove(disk, &data_dir.join(super::ticks::FILE_NAME))?;
    remove(disk, &data_dir.join(crate::alerts::FILE_NAME))?;
    remove_logs(disk, data_dir, "")
}

/// Deletes the Raft membership record. The log of `spent`, if there is one, is kept, and replaces
/// any older damaged log.
pub(super) fn set_aside(
    disk: &dyn Disk,
    data_dir: &Path,
    spent: Option<RaftNodeId>,
) -> Result<(), RecordError> {
    if let Some(log) = spent.map(|id| data_dir.join(log_dir_name(id)))
        && !list(disk, &log)?.is_empty()
    {
        let kept = data_dir.join(DAMAGED_NAME);
        empty(disk, &kept)?;
        disk.rename(&log, &kept).map_err(failed("move", &log))?;
        tracing::warn!(path = %kept.display(), "the damaged Raft log is kept under another name; the disk may be failing");
    }
    remove(disk, &data_dir.join(RECORD_NAME))?;
    remove_logs(disk, data_dir, DAMAGED_NAME)
}

/// Deletes every log but the one in the directory `kept`.
pub(super) fn remove_logs(disk: &dyn Disk, data_dir: &Path, kept: &str) -> Result<(), RecordError> {
    for name in
        list(disk, data_dir)?.iter().filter(|name| name.starts_with("log-") && *name != kept)
    {
        empty(disk, &data_dir.join(name))?;
    }
    match disk.sync_dir(data_dir) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
        synced => synced.map_err(failed("sync", data_dir)),
    }
}

fn empty(disk: &dyn Disk, directory: &Path) -> Result<(), RecordError> {
    list(disk, directory)?.iter().try_for_each(|file| remove(disk, &directory.join(file)))
}

/// Lists the entries of a directory. A missing directory counts as empty.
fn list(disk: &dyn Disk, directory: &Path) -> Result<Vec<String>, RecordError> {
    match disk.list(directory) {
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        listed => listed.map_err(failed("list", directory)),
    }
}

fn failed(verb: &'static str, path: &Path) -> impl FnOnce(io::Error) -> RecordError {
    move |err| RecordError::Io { verb, path: path.to_owned(), err }
}

fn remove(disk: &dyn Disk, path: &Path) -> Result<(), RecordError> {
    match disk.remove(path) {
        Ok(()) => Ok(()),
        Err(err) if err.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(err) => Err(RecordError::Io { verb: "remove", path: path.to_owned(), err }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_formats_are_kept() {
        use shoal_formats::{check, message};
        check("raft-member", &[message::<MemberRecord>("MemberRecord")]);
    }
}
