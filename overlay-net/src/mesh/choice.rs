//! The choice between kernel and userspace WireGuard.

use serde::{Deserialize, Serialize};

/// Which WireGuard a node uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum WireGuardChoice {
    /// Use the kernel's WireGuard if it is available, and the userspace device otherwise.
    #[default]
    Auto,
    /// Use only the kernel's WireGuard.
    Kernel,
    /// The userspace device.
    Userspace,
}
