//! Changes that the leader judges first. Its refusals have the code `force_needed`.

use super::endpoint::{Endpoint, Method};
use super::volume::Volume;
use crate::define::with_schema::objects;
use crate::docker::volume_policy::VolumePolicy;

pub const DRAIN: Endpoint<Warnings, (), NodeDrain> = Endpoint::new(
    Method::Post,
    "/nodes/{name}/drain",
    "Drains a node, unless that stops tasks which have their data on it.",
);
pub const HELD_VOLUMES: Endpoint<Vec<Volume>> = Endpoint::new(
    Method::Get,
    "/nodes/{name}/held-volumes",
    "Lists the volumes that must be moved before a node can be drained without `Force`.",
);
pub const CHECK_REMOVAL: Endpoint<(), (), MachineRemoval> = Endpoint::new(
    Method::Post,
    "/nodes/{name}/check-removal",
    "Fails if data or visitors would be lost with a node's machine. Nothing is changed.",
);
pub const CHOOSE_MACHINE: Endpoint<(), (), MachineChoice> = Endpoint::new(
    Method::Post,
    "/nodes/{name}/choose",
    "Says which of the machines with a node's key is that node. The others are kept out.",
);
pub const REVIEW_POLICY: Endpoint<Warnings, (), VolumePolicy> = Endpoint::new(
    Method::Post,
    "/volumes/{name}/policy/review",
    "Tells what the user should know before a volume gets these settings. Nothing is changed.",
);

objects! {
    /// The body of [`DRAIN`].
    pub struct NodeDrain {
        /// Accepts that tasks with data on the node stop until it is activated.
        force: bool,
    }

    /// The body of [`CHECK_REMOVAL`].
    pub struct MachineRemoval {
        /// The machine's data is to be deleted too.
        purge: bool,
    }

    /// The body of [`CHOOSE_MACHINE`].
    pub struct MachineChoice {
        /// The machine, as the condition `node_cloned` names it.
        machine: String,
    }

    /// What the user should know about a change.
    pub struct Warnings { warnings: Vec<String> }
}
