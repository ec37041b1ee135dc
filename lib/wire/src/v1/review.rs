//! Changes that the leader checks for risks first. It rejects a risky change with the code
//! `force_needed`.

use super::endpoint::{Endpoint, Method};
use super::volume::Volume;
use crate::define::with_schema::objects;
use crate::docker::volume_policy::VolumePolicy;
use std::collections::BTreeMap;

pub const DRAIN: Endpoint<Warnings, (), NodeDrain> = Endpoint::new(
    Method::Post,
    "/nodes/{name}/drain",
    "Drains a node, unless that would stop tasks whose data is on the node.",
);
pub const DRAIN_PROGRESS: Endpoint<DrainProgress> = Endpoint::new(
    Method::Get,
    "/nodes/{name}/drain",
    "Lists the tasks that a node's drain is waiting for.",
);
pub const HELD_VOLUMES: Endpoint<Vec<Volume>> = Endpoint::new(
    Method::Get,
    "/nodes/{name}/held-volumes",
    "Lists the volumes that must be moved before a node can be drained without `Force`.",
);
pub const CHECK_REMOVAL: Endpoint<(), (), MachineRemoval> = Endpoint::new(
    Method::Post,
    "/nodes/{name}/check-removal",
    "Fails if removing a node's machine would lose data or interrupt traffic. Nothing is changed.",
);
pub const CHOOSE_MACHINE: Endpoint<(), (), MachineChoice> = Endpoint::new(
    Method::Post,
    "/nodes/{name}/choose",
    "Selects which machine keeps a node's identity when several machines share its key. The \
     others are locked out.",
);
pub const REVIEW_POLICY: Endpoint<Warnings, (), VolumePolicy> = Endpoint::new(
    Method::Post,
    "/volumes/{name}/policy/review",
    "Returns the warnings that applying these settings to a volume would cause. Nothing is \
     changed.",
);

objects! {
    /// The body of [`DRAIN`].
    pub struct NodeDrain {
        /// Accepts that tasks with data on the node stop until it is activated.
        force: bool,
        /// How long to wait for replacements and jobs before the remaining tasks are stopped. The
        /// default is 10 minutes, and 0 stops everything at once.
        timeout_milliseconds: Option<u64>,
    }

    /// The progress of a node's drain. The lists have names of tasks, such as `web.1`.
    pub struct DrainProgress {
        /// The time until the drain stops the remaining tasks. Absent if the node is not drained.
        milliseconds_left: Option<u64>,
        /// The node is down, so it can't report that its tasks have ended.
        is_node_down: bool,
        /// The tasks that serve on the node, and its running jobs.
        running: Vec<String>,
        /// The node's jobs with `restart: "no"` and one-off tasks, which the timeout does not stop.
        unrestartable: Vec<String>,
        /// The node's other tasks, which are stopping or about to.
        stopping: Vec<String>,
        /// The node's tasks that have not ended after SIGKILL.
        unkillable: Vec<String>,
        /// The replacement tasks that are starting. They are listed only once `Running` is empty.
        starting: Vec<String>,
        /// The replacements that have found no node, or have crashed.
        failing: Vec<String>,
        /// The tasks in `Running` that wait for another member of their replica group, each with
        /// the reason. The timeout does not stop them.
        waiting: BTreeMap<String, String>,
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

    /// Warnings for the user about a change.
    pub struct Warnings { warnings: Vec<String> }
}
