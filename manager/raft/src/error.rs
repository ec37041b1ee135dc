//! Errors from Raft's storage and startup.

use super::crypt::KeyError;
use shoal_model::RaftNodeId;
use shoal_model::codec::CodecError;
pub(crate) use shoal_model::primitives::error::chain;
use shoal_store::snapshot::ImportError;
use std::io;
use std::path::{Path, PathBuf};

/// Why the log or a snapshot can't be used.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// A file operation failed.
    #[error("failed to {verb} `{path}`")]
    Io {
        /// `read`, `write`, `list`…
        verb: &'static str,
        /// The file or directory.
        path: PathBuf,
        #[source]
        err: io::Error,
    },
    /// The file is corrupt. Acknowledged entries may be lost, so it is not repaired: the manager
    /// must rejoin as a new member.
    #[error("`{path}` is damaged at byte {offset}: {reason}")]
    Damaged {
        path: PathBuf,
        offset: u64,
        /// A description of the mismatch.
        reason: String,
    },
    /// A newer binary wrote the file.
    #[error(
        "`{path}` has format {format} with cipher {cipher}, but this binary reads format 1 with \
         cipher 1"
    )]
    UnknownFormat { path: PathBuf, format: u8, cipher: u8 },
    /// The key file does not belong to these files.
    #[error("`{path}` was encrypted with a different key than the one in the key file")]
    WrongKey { path: PathBuf },
    /// The bytes are intact but can't be decoded.
    #[error("failed to decode a record of `{path}`")]
    Undecodable {
        path: PathBuf,
        #[source]
        err: CodecError,
    },
    /// A file of the log is not there.
    #[error("`{path}` is missing")]
    Missing {
        /// The file that should be there.
        path: PathBuf,
    },
    /// The existing files are readable, but some entries are missing from all of them.
    #[error(
        "the log in `{path}` lacks entries up to {index}: its snapshot or a segment is missing"
    )]
    Incomplete { path: PathBuf, index: u64 },
    /// Records that were synced are gone from the end of the log.
    #[error("the log has lost its last records, according to `{path}`")]
    Shortened { path: PathBuf },
    /// Another manager has shown that the log has lost entries which this manager had acknowledged.
    #[error("the log in `{path}` has lost entries that this manager had acknowledged")]
    Forgetful { path: PathBuf },
    /// The entry indexes are not consecutive.
    #[error("the log in `{path}` has entry {found} after entry {last}")]
    Gap {
        path: PathBuf,
        /// The last entry before the gap.
        last: u64,
        /// The first entry after the gap.
        found: u64,
    },
    /// The state in a snapshot can't be decoded.
    #[error("failed to load the state in `{path}`")]
    State {
        path: PathBuf,
        #[source]
        err: ImportError,
    },
}

impl LogError {
    /// Whether data on disk was lost or corrupted. An I/O error doesn't count, since it may be
    /// transient. Nor do bytes that match their checksum but can't be decoded, since a newer binary
    /// wrote them.
    pub const fn is_damage(&self) -> bool {
        match self {
            Self::Damaged { .. }
            | Self::WrongKey { .. }
            | Self::Missing { .. }
            | Self::Incomplete { .. }
            | Self::Shortened { .. }
            | Self::Forgetful { .. }
            | Self::Gap { .. } => true,
            Self::Io { .. }
            | Self::UnknownFormat { .. }
            | Self::Undecodable { .. }
            | Self::State { .. } => false,
        }
    }

    pub(crate) fn io(verb: &'static str, path: &Path, err: io::Error) -> Self {
        Self::Io { verb, path: path.to_owned(), err }
    }
}

/// Why Raft did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The log or the snapshot could not be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// The timing settings are inconsistent.
    #[error("invalid Raft timing: {reason}")]
    Timing {
        /// The constraint that the settings violate.
        reason: String,
    },
    /// A thread could not be started.
    #[error("failed to start the thread `{name}`")]
    Thread {
        name: &'static str,
        #[source]
        err: io::Error,
    },
    /// The Raft library rejected the stored state.
    #[error("Raft {raft_id} did not start: {reason}")]
    Raft { raft_id: RaftNodeId, reason: String },
}
