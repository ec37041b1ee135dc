//! Code that is shared by measuring and pruning a node's disk.

use shoal_agent::images::Spread;
use shoal_build::{BuildError, Builder};
use shoal_engine::{EngineError, EngineHandle, ErrorKind, btrfs, tree_bytes};
use shoal_model::messages::images::Needs;
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The parts of a node that keep files on its disk.
#[derive(Clone)]
pub struct Storage {
    pub engine: EngineHandle,
    pub builder: Arc<Builder>,
    /// The source of information on what the cluster's services need. It is `None` outside of a
    /// cluster.
    pub spread: Option<Spread>,
}

impl Storage {
    /// The images and volumes of this node that services need.
    ///
    /// # Errors
    /// The managers are unreachable, and their last saved response can't be read.
    pub async fn needs(&self) -> Result<Needs, RpcError> {
        match &self.spread {
            Some(spread) => spread.needs().await,
            None => Ok(Needs::default()),
        }
    }
}

/// Why a disk was not measured or not pruned.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StorageError {
    #[error(transparent)]
    Engine(#[from] EngineError),
    #[error(transparent)]
    BuildCache(#[from] BuildError),
    #[error(transparent)]
    Needs(#[from] RpcError),
    #[error("failed to read the free space")]
    FreeSpace(#[source] io::Error),
    #[error("invalid `Volumes`: at most {max} may be named")]
    TooManyVolumes { max: usize },
    #[error("cannot remove volume `{name}`: {reason}")]
    VolumeStays { name: String, reason: &'static str },
}

impl From<StorageError> for RpcError {
    fn from(err: StorageError) -> Self {
        let kind = match &err {
            StorageError::Engine(err) => err.kind(),
            StorageError::BuildCache(err) => err.kind(),
            StorageError::Needs(_) | StorageError::FreeSpace(_) => ErrorKind::Internal,
            StorageError::TooManyVolumes { .. } | StorageError::VolumeStays { .. } => {
                ErrorKind::InvalidArgument
            }
        };
        let code = match kind {
            ErrorKind::NotFound => ErrorCode::NotFound,
            ErrorKind::Conflict | ErrorKind::InvalidArgument | ErrorKind::Forbidden => {
                ErrorCode::FailedPrecondition
            }
            ErrorKind::NotModified
            | ErrorKind::Unavailable
            | ErrorKind::NotImplemented
            | ErrorKind::Internal => ErrorCode::Internal,
        };
        Self::new(code, chain(&err))
    }
}

/// The size of a volume or a copy, whose directory is `home`.
pub(crate) async fn home_bytes(home: &Path) -> Result<u64, EngineError> {
    tree_bytes(btrfs::bulk_of(home)).await
}
