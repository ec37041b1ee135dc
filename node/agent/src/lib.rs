//! The agent: one node's session with the managers, and the life of the tasks that they assign to
//! it.
//!
//! The agent keeps working without managers. Its assignments are on disk, it restarts crashed
//! containers on its own, and it finds running containers again after a restart of the daemon.
//! Time, random numbers, the network, the disk and containers all come in through traits, so that
//! the simulation can run many agents in one process.
//!
//! # Modules
//!
//! * `session` is the stream to the leader. [`lease`] computes until when tasks with
//!   `--on-partition stop` may run.
//! * `tasks` holds all tasks and their reports, and [`disk`] the state that survives a restart.
//! * `task` is the control loop of one task. It performs actions through [`runtime::TaskRuntime`],
//!   and passes their results to [`local_task`], which holds the task's state. `local_task` calls
//!   [`step`] to choose the next action, and [`repair`] to interpret an exit. These three modules
//!   are pure.
//! * `probes` decides when a container is probed and what the results mean, and `checks` runs one
//!   probe. See docs/reference/probes.md. If a replacement task has no probe, `listening` waits
//!   until it opens a port. `route_ports` keeps a task out of rotation until the ports of its
//!   routes accept connections. `published_ports` does the same for the ports that the task's
//!   predecessor listened on, and reports the ports that the task itself listens on.
//! * `discovery` decides which ports and addresses of a container Docker's API shows.
//! * `own_names` and `anonymous_volumes` give a container the names and the volumes that it would
//!   have under Compose. See docs/reference/lifecycle.md.
//! * `netfeed` receives the node's network state, and passes it to the overlay through [`network`].
//! * [`images`] gets the images of tasks from other nodes, and serves this node's images on the
//!   thread of the bulk port.
//!
//! # What it never does
//!
//! The agent never writes the payload of a secret to disk, and decides nothing about other nodes.
//!
//! # Invariants
//!
//! * The agent never guesses what the managers want. It removes a container as unwanted only after
//!   a complete set of assignments has arrived, and not while it is unclear which task has the
//!   right to the container's volume (docs/explanations/volumes.md).
//! * A status is sent again until the leader acknowledges it, and the observed state of a task
//!   never moves backwards.
//! * The agent never starts the container of a one-off task. Only its client does, so its command
//!   runs at most once.
//! * A probe connects only from inside its container's network namespace. A problem with the node
//!   itself never counts as a failure of the probed program.
//! * The agent trusts only digests that come from a manager or a registry. The exception is the
//!   names that workers may give to images (docs/explanations/images-in-a-cluster.md).
#![forbid(unsafe_code)]

pub mod agent;
mod anonymous_volumes;
mod checks;
mod clock;
mod discovery;
pub mod disk;
pub mod engine;
mod files;
mod hardware;
pub mod images;
pub mod lease;
mod listening;
mod local_networks;
pub mod local_task;
mod managers;
mod nested_volumes;
mod netfeed;
pub mod network;
mod own_names;
mod presence;
mod probes;
mod published_ports;
pub mod repair;
mod reports;
mod route_ports;
mod runs;
pub mod runtime;
mod saved_network;
mod session;
mod shared_volumes;
mod standstill;
pub mod step;
mod task;
mod tasks;
#[cfg(test)]
mod tests;

pub use agent::{Agent, AgentHandle, AgentOptions};
pub use clock::AgentClock;
pub use disk::{AgentDisk, FileDisk};
pub use engine::EngineRuntime;
pub use lease::Grant;
pub use listening::is_deaf;
pub use network::{AgentNetwork, NetworkSink, SinkError};
pub use probes::{Conclusion, Probing};
pub use runs::first_status;
pub use runtime::{RuntimeError, TaskRuntime};
pub use saved_network::SavedNetwork;
