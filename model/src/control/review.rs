//! Changes that the leader reviews before they are made, and the result of that review.

use crate::codec::Added;
use crate::route::traefik::TraefikSettings;
use crate::stack::Item;
use crate::volume::VolumePolicy;
use crate::{NodeId, VolumeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A change that a user is about to make.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PlannedChange {
    Drain(NodeId),
    /// The node's record is removed, and its machine is left as it is.
    RemoveNode(NodeId),
    /// The node is drained, leaves the cluster, and is uninstalled.
    RemoveMachine {
        id: NodeId,
        /// Whether the machine's data is deleted too.
        purge: bool,
    },
    /// The cluster reads Traefik's labels with these settings.
    TraefikLabels(Box<TraefikSettings>),
    /// A stack is deployed.
    Stack {
        /// One of the [pieces](crate::stack::pieces) of its services.
        services: Vec<Item>,
        /// The names of the services in all pieces.
        names: BTreeSet<String>,
    },
    VolumePolicy {
        id: VolumeId,
        policy: Box<VolumePolicy>,
    },
}

/// The result of reviewing a [`PlannedChange`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Review {
    /// Why the change must not be made without `force`, with the alternatives.
    pub refusal: Option<String>,
    /// Warnings for the user about the consequences of the change.
    pub warnings: Vec<String>,
    /// Why a drain could not finish without exceeding the disruption budget of a replica group.
    /// `force` does not clear this; only the timeout 0 overrides it.
    #[serde(default, with = "Added::<11, 155>")]
    pub group_refusal: Option<String>,
    /// The tasks that a running drain can't stop yet, because their replica groups lack members.
    #[serde(default, with = "Added::<11, 156>")]
    pub group_waits: Vec<GroupWait>,
}

/// A task that keeps running until another member of its replica group is available.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupWait {
    /// The task's name, such as `db.2`.
    pub task: String,
    /// Describes the member that the task waits for, and how to override the wait.
    pub reason: String,
}

impl Review {
    /// Creates a review that allows the change, with these warnings.
    pub const fn warn(warnings: Vec<String>) -> Self {
        Self { refusal: None, warnings, group_refusal: None, group_waits: Vec::new() }
    }
}
