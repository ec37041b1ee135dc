//! Shoal's guarantees for replicas, updates and failover, as invariants that a test can check.
//!
//! The model checker, the simulation and the tests on real hosts each describe what they see as an
//! [`Observation`], and pass it to a [`Monitor`], which returns the [`Violation`]s. The book states
//! the same guarantees for users, in docs/reference/guarantees.md.
//!
//! * `guarantee` names the guarantees.
//! * `observation` is what an observer reports, and `monitor` remembers what it needs of that.
//! * `safety` and `liveness` have one function for each guarantee.
//! * [`expected`] lists the violations that are known, by the [`Disturbance`]s that cause them.
//!
//! # Invariants
//!
//! * The crate depends on no other crate of Shoal, so a bug in the product can't change what a
//!   guarantee means.
//! * Guarantees are about the programs that really run. The reported state of an update is checked
//!   too, but it never counts as proof that something runs.
#![forbid(unsafe_code)]

mod disturbance;
pub mod expected;
mod guarantee;
mod history;
mod liveness;
mod monitor;
mod observation;
mod safety;
#[cfg(test)]
mod tests;

pub use disturbance::Disturbance;
pub use guarantee::{Guarantee, Violation};
pub use monitor::{Limits, Monitor};
pub use observation::{
    Behavior, Contact, FailureAction, Mode, Node, Observation, Order, Phase, Process, Rollout,
    Service, StopCause, Version,
};
