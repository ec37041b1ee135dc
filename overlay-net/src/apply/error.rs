//! Why a plan could not be applied.

use crate::local::LocalNetError;
use crate::nft::NftError;
use std::io;

/// Why a plan could not be applied to the kernel.
#[derive(Debug, thiserror::Error)]
pub enum ApplyError {
    /// Changing a link, an address or a route failed.
    #[error("failed to configure the overlay's links")]
    Links(#[source] LocalNetError),
    #[error("failed to change the overlay's packet filter")]
    Filter(#[source] NftError),
    #[error("failed to flush the connections of removed backends")]
    Connections(#[source] io::Error),
    /// The runtime is shutting down.
    #[error("the overlay's worker was stopped")]
    Stopped,
}

impl From<LocalNetError> for ApplyError {
    fn from(err: LocalNetError) -> Self {
        Self::Links(err)
    }
}

impl From<tokio::task::JoinError> for ApplyError {
    fn from(_: tokio::task::JoinError) -> Self {
        Self::Stopped
    }
}
