//! Errors of the mesh.

use super::kernel;
use super::keys::KeyError;
use crate::netd::NetdError;

/// Why the mesh is not in the desired state.
#[derive(Debug, thiserror::Error)]
pub enum MeshError {
    /// The node's keys could not be generated, read or stored.
    #[error("failed to save the node's WireGuard keys")]
    Keys(#[from] KeyError),
    /// An operation on the userspace device failed.
    #[error("failed to {action} the userspace WireGuard device")]
    Userspace {
        /// The operation that failed: `make`, `configure`, `read` or `remove`.
        action: &'static str,
        #[source]
        err: NetdError,
    },
    /// An operation on the kernel's device failed.
    #[error("failed to {action} the kernel's WireGuard device")]
    Kernel {
        /// The operation that failed: `make`, `configure`, `read` or `remove`.
        action: &'static str,
        #[source]
        err: Box<dyn std::error::Error + Send + Sync>,
    },
    /// Only the kernel's WireGuard was allowed, and the kernel has none.
    #[error("this kernel has no WireGuard support; use `--wireguard auto` or `userspace`")]
    NotInKernel,
    /// The daemon is shutting down.
    #[error("the mesh was stopped")]
    Stopped,
}

impl MeshError {
    pub(super) fn kernel(action: &'static str) -> impl FnOnce(kernel::KernelError) -> Self {
        move |err| Self::Kernel { action, err: Box::new(err) }
    }

    /// Whether the port is in use.
    pub(super) fn is_address_in_use(&self) -> bool {
        match self {
            Self::Userspace { err: NetdError::Refused(refusal), .. } => {
                refusal.errno == Some(libc::EADDRINUSE)
            }
            Self::Kernel { err, .. } => err
                .downcast_ref::<kernel::KernelError>()
                .is_some_and(kernel::KernelError::is_address_in_use),
            _ => false,
        }
    }
}

impl From<tokio::task::JoinError> for MeshError {
    fn from(_: tokio::task::JoinError) -> Self {
        Self::Stopped
    }
}
