//! Several machines with the key of one node, as after a snapshot was booted beside its original.
//!
//! A clone has all that is on the original's disk, so only its [`BootId`] tells it apart. A machine
//! that was refused writes that id to its disk as a *mark*, by which it is known after a reboot
//! too. See docs/guides/clones.md.

use crate::primitives::id::BootId;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;

/// Maximum number of [`crate::Node::other_machines`].
pub const OTHER_MACHINES_MAX: usize = 8;

/// A machine that has a node's key, and is kept out of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherMachine {
    pub mark: BootId,
    /// Where it has last called from.
    pub addr: IpAddr,
    pub choice: Choice,
}

/// What the operator has decided about an [`OtherMachine`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Choice {
    Open,
    /// It becomes the node as soon as the former machine has stopped.
    Chosen,
    /// It was the node until another one was chosen, and may still run tasks.
    Stopping,
    Rejected,
}

/// The request of [`crate::rpc::Method::AdmitMachine`]. Its sender runs no task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmitMachine {
    pub boot: BootId,
    /// Set if the machine was refused before.
    pub mark: Option<BootId>,
    /// The machine deletes the node's key, and only asks to be forgotten.
    pub is_leaving: bool,
}

/// Whether a machine may act as the node whose key it has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Admission {
    Granted {
        /// The address that the leader sees the machine at.
        addr: IpAddr,
    },
    /// It is not known yet whether the node's former machine still runs.
    Pending,
    /// Another machine is the node.
    Refused,
}
