//! Why a node could not enter or leave a cluster.

use super::address::AddressError;
use super::keys::SealError;
use super::record::RecordError;
use crate::machine::PortError;
use shoal_manager::manager::{ManagerError, RecoveryError};
use shoal_model::primitives::error::chain;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_raft::OpenError;
use shoal_transport::CallError;
use shoal_transport::files::FilesError;
use std::net::SocketAddr;

#[derive(Debug, thiserror::Error)]
pub(super) enum LifecycleError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error("failed to use the node's certificate")]
    Files(#[from] FilesError),
    #[error(transparent)]
    Mesh(#[from] shoal_overlay_net::mesh::KeyError),
    #[error(transparent)]
    Ports(#[from] PortError),
    #[error("failed to start the manager")]
    Manager(#[source] Box<ManagerError>),
    #[error("failed to start the agent")]
    Agent(#[source] shoal_agent::agent::StartError),
    #[error("failed to create a cluster")]
    Found(#[from] shoal_manager::manager::FoundingError),
    #[error("failed to use the new certificate")]
    Identity(#[from] shoal_transport::identity::IdentityError),
    #[error("failed to delete the manager's Raft log")]
    Forget(#[from] shoal_manager::manager::RecordError),
    #[error("invalid join token")]
    Token(#[from] shoal_transport::token::ParseTokenError),
    #[error("failed to join through any of the given managers; the last one: {addr}")]
    Join {
        addr: SocketAddr,
        #[source]
        err: Box<shoal_transport::join::JoinError>,
    },
    #[error("no manager address was given")]
    NoRemote,
    #[error(transparent)]
    Seal(#[from] SealError),
    #[error(transparent)]
    Recovery(#[from] RecoveryError),
}

impl LifecycleError {
    /// Returns the suggested fix for when this error prevents a node from rejoining its cluster.
    pub(super) fn way_back(&self) -> &'static str {
        match self {
            Self::Files(FilesError::Damaged { .. } | FilesError::Unusable { .. }) => {
                ". If you have a copy of the directory `certs`, restore it and restart the \
                 daemon; with autolock the key is in `keys.sealed` there. Otherwise join the \
                 cluster again with `shoal join`. If the key is lost, joining creates a new node \
                 and stops the tasks on this machine. In that case, remove the old node with \
                 `shoal node rm`, and recover the data of each volume with `shoal volume adopt`"
            }
            _ => "",
        }
    }

    /// Whether the error may be temporary, as when an address is not up yet, or a disk is full.
    pub(super) fn may_pass(&self) -> bool {
        !matches!(self, Self::Files(FilesError::Damaged { .. } | FilesError::Unusable { .. }))
    }

    /// Returns the error code that an API caller sees.
    fn code(&self) -> ErrorCode {
        use shoal_transport::join::JoinError;
        match self {
            Self::Seal(SealError::Open(OpenError::WrongKey))
            | Self::Recovery(RecoveryError::Open(_) | RecoveryError::Import(_))
            | Self::Address(_)
            | Self::Token(_)
            | Self::NoRemote
            | Self::Found(_) => ErrorCode::InvalidArgument,
            Self::Join { err, .. } => match &**err {
                JoinError::Call(CallError::Remote(error)) => error.code,
                JoinError::ForeignToken => ErrorCode::InvalidArgument,
                JoinError::Call(_) | JoinError::Identity(_) | JoinError::WrongRoot { .. } => {
                    ErrorCode::Unavailable
                }
            },
            Self::Record(_)
            | Self::Files(_)
            | Self::Mesh(_)
            | Self::Ports(_)
            | Self::Manager(_)
            | Self::Agent(_)
            | Self::Seal(_)
            | Self::Recovery(_)
            | Self::Identity(_)
            | Self::Forget(_) => ErrorCode::Internal,
        }
    }
}

impl From<ManagerError> for LifecycleError {
    fn from(err: ManagerError) -> Self {
        Self::Manager(Box::new(err))
    }
}

impl From<LifecycleError> for RpcError {
    fn from(error: LifecycleError) -> Self {
        Self::new(error.code(), chain(&error))
    }
}
