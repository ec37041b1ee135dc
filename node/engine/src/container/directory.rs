//! How a container finds the other containers of its engine.
//!
//! The supervisor creates the container actors and handles the messages defined here. A container
//! holds only recipients for these messages, so it depends neither on the supervisor nor on another
//! container's actor.

use crate::actors::message;
use crate::error::Result;
use crate::info::ContainerInfo;
use actix::Recipient;
use shoal_model::ContainerId;
use std::sync::Arc;
use tokio::sync::watch;

/// The part of the supervisor's interface that containers need.
pub(crate) struct Directory {
    pub(crate) find: Recipient<FindPeer>,
    pub(crate) forget: Recipient<Forget>,
}

/// Another container: one to link to, or to share namespaces or volumes with.
pub(crate) struct Peer {
    pub(crate) id: ContainerId,
    pub(crate) snapshots: watch::Receiver<Snapshot>,
    pub(crate) rewire: Recipient<Rewire>,
}

impl Peer {
    /// The container's current state.
    pub(crate) fn info(&self) -> Arc<ContainerInfo> {
        Arc::clone(&self.snapshots.borrow().info)
    }
}

/// A view of a container that can be read at any time without querying its actor.
#[derive(Debug, Clone)]
pub(crate) struct Snapshot {
    pub(crate) info: Arc<ContainerInfo>,
    /// The number of runs that have ended since the engine started.
    pub(crate) exits: u64,
    /// The exit code of the last finished run. It is kept because the next run may have begun
    /// before a waiting client reads it.
    pub(crate) last_exit_code: i32,
    /// Whether the container has been removed.
    pub(crate) gone: bool,
    pub(crate) has_execs: bool,
    /// Notified when a client waits for the container, and so will get its exit code.
    pub(crate) awaited: Arc<tokio::sync::Notify>,
    /// Held by a start, and by a copy into the stopped container. A second overlay mount of the
    /// writable layer would delete the work directory of the first.
    pub(crate) layer_lock: Arc<tokio::sync::Mutex<()>>,
}

/// Finds a container by id, name or unique prefix.
pub(crate) struct FindPeer(pub(crate) String);
message!(FindPeer => Result<Peer>);

/// Releases the id and the name of a container whose directory has been removed.
pub(crate) struct Forget(pub(crate) ContainerId);
message!(Forget => ());

/// Updates a container's network after it was renamed, or after a container that it links to got
/// other addresses.
pub(crate) struct Rewire;
message!(Rewire => Result<()>);
