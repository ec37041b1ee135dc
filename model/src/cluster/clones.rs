//! Clones: several machines with the same node key, for example after a VM snapshot was booted
//! while the original was running.
//!
//! A clone has everything on the original's disk, so only its [`BootId`] distinguishes it. A
//! machine that was refused writes that id to its disk as a *mark*, which identifies it even after
//! a reboot. See docs/guides/clones.md.

use crate::primitives::id::BootId;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Maximum number of [`crate::Node::other_machines`].
pub const OTHER_MACHINES_MAX: usize = 8;

/// A machine that has a node's key, and is kept out of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherMachine {
    pub mark: BootId,
    /// The address from which the machine last connected.
    pub addr: IpAddr,
    pub choice: Choice,
}

/// The operator's decision about an [`OtherMachine`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Choice {
    Open,
    /// This machine takes over as the node as soon as the previous machine has stopped.
    Chosen,
    /// This machine was the node until another machine was chosen, and may still be running tasks.
    Stopping,
    Rejected,
}

/// The request of [`crate::rpc::Method::AdmitMachine`]. Its sender runs no task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmitMachine {
    pub boot: BootId,
    /// Set if the machine was refused before.
    pub mark: Option<BootId>,
    /// The machine is deleting the node's key, and only asks for its own record to be removed.
    pub is_leaving: bool,
}

/// Whether a machine may act as the node whose key it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Admission {
    Granted {
        /// The machine's address, as seen by the leader.
        addr: IpAddr,
    },
    /// It is not known yet whether the node's former machine still runs.
    Pending,
    /// Another machine is acting as the node.
    Refused,
}
