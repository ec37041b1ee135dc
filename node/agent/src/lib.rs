//! The agent: one node's session with the managers, and the life of the tasks that they assign to it.
//!
//! It works without managers: assignments are on disk, crashed containers are restarted here, and after a restart of
//! the daemon running containers are found again. The managers' intent is never guessed: a container that no record
//! names is removed only after a complete set of assignments has come.
//!
//! * [`step`]: the next action of one task, pure. [`repair`]: what an exit means, pure.
//! * `task`: one loop per task that carries actions out through the [`runtime::TaskRuntime`] seam.
//! * `probes`: when a container is probed, and how the results are handled. `checks`: one probe.
//! * `tasks`: all tasks and their reports. [`disk`]: the state that survives a restart.
//! * [`images`]: gets the images of tasks from other nodes, and gives them its own.
//! * `session`: the stream to the leader. `netfeed`: the stream of the node's networks, for the [`network`] seam. [`lease`]: until when `stop` tasks may run.
//!
//! Secrets and their payloads never touch the disk here; time, randomness, network, disk and containers come in
//! through seams, so that many agents run in one simulated process.
#![forbid(unsafe_code)]

pub mod agent;
mod checks;
mod clock;
pub mod disk;
pub mod engine;
mod files;
mod hardware;
pub mod images;
pub mod lease;
mod listening;
mod local_networks;
mod managers;
mod nested_volumes;
mod netfeed;
pub mod network;
mod presence;
mod probes;
pub mod repair;
mod reports;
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
pub use network::{AgentNetwork, NetworkSink, SinkError};
pub use runtime::{RuntimeError, TaskRuntime};
pub use saved_network::SavedNetwork;
