//! A model checker for rolling updates and failover. It runs Shoal's own code through every order
//! of steps in a small cluster, and checks the invariants of [`shoal_guarantees`] after each step.
//!
//! The decisions are the product's: the store's `apply`, the rules for requests, the orchestrator,
//! the scheduler, the reaper, the watchdog, the drain gate, the renewal of leases,
//! and the agent's state of each task. The checker supplies what surrounds them: a clock, sessions
//! and containers. Raft is one log, and a change of the leader loses all that is not in the store.
//!
//! # Modules
//!
//! * `world` is one state: the store, the `leader`'s memory, and each `worker` with its
//!   `container`s. `configuration` describes the first state.
//! * `step` names the steps. `system` has those of the cluster, `disturbances` the operations and
//!   faults, and `run` takes them.
//! * `search` visits the states within some `bounds`, and tells them apart by their `fingerprint`.
//!   `graph` finds the violations of liveness, and the smallest causes of each violation.
//! * `sample` makes random runs of larger clusters.
//! * `suite` chooses the searches, `expectations` compares their results with the known ones, and
//!   `narration` prints a counterexample.
//!
//! # What it leaves out
//!
//! * A step is one pass of a loop with its commit, one message with the agent's reaction to it, or
//!   a wait. Only the orchestrator's entries can be committed late, and no two leaders overlap.
//! * Steps take no time. The clock moves in whole seconds, and only when no step is possible, so a
//!   message is late only because of a fault.
//! * Each pass is a full one, so a loop that misses a change goes unnoticed.
//! * Rebalancing, canaries, stacks and operations on volumes.
#![forbid(unsafe_code)]

mod bounds;
mod configuration;
mod container;
mod disturbances;
mod expectations;
mod fingerprint;
mod graph;
mod leader;
mod narration;
mod run;
mod sample;
mod search;
mod step;
mod suite;
mod system;
#[cfg(test)]
mod tests;
mod time;
mod worker;
mod world;

pub use bounds::Bounds;
pub use configuration::Configuration;
pub use expectations::{Difference, DifferenceKind, counterexample};
pub use graph::Finding;
pub use search::{Outcome, search};
pub use suite::{Job, Report, full_check, pairs, run, triples};
