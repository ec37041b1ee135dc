//! The watch: a stream of the objects that change.

use super::view::{NodeView, ServiceView};
use crate::store::object::ObjectKey;
use crate::{Network, NetworkId, Secret, ServiceId, Task, Version, Volume};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Asks a manager to watch its own store. Frames of `Result<WatchEvent, RpcError>` follow until
/// either side ends the stream. The default asks for no objects, and gets only
/// [`WatchEvent::Synced`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct WatchRequest {
    pub kinds: BTreeSet<WatchKind>,
    /// Only this service and its tasks.
    pub service_id: Option<ServiceId>,
    pub start: WatchStart,
}

/// A kind of object that users can watch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WatchKind {
    Service,
    Task,
    Node,
    Network,
    Volume,
    Secret,
    Config,
}

/// Where a watch begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum WatchStart {
    /// The watch begins with the next change.
    #[default]
    Now,
    /// The watch begins with all existing objects.
    Snapshot,
    /// The watch begins with the changes after a [`WatchEvent::Synced`] of any manager. If those
    /// changes are no longer known, it begins with all objects.
    After(Version),
}

/// One frame of a watch. An object is sent in its current state, so several changes may be
/// coalesced into one event.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WatchEvent {
    /// The receiver must discard all objects. Events for all existing objects follow.
    Reset,
    /// A service without its history. This event is also sent when one of the service's tasks
    /// changes, because the task counts may have changed.
    Service(Box<ServiceView>),
    /// A task, and the networks that it has addresses in.
    Task(Box<Task>, BTreeMap<NetworkId, Network>),
    Node(Box<NodeView>),
    Network(Box<Network>),
    Volume(Box<Volume>),
    /// A secret or a config, without its data.
    Secret(Box<Secret>),
    Removed(WatchKind, ObjectKey),
    /// Every change up to this Raft index has been sent.
    Synced(Version),
}
