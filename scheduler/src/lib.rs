//! Placement: decides which node runs a task, and explains why the other nodes can't.
//!
//! A [`Cluster`] is a view of nodes, tasks and volumes that is updated change by change.
//! [`schedule()`] takes it and the tasks that wait for a node, and returns a [`Plan`]. For each
//! task the plan has either a node, or the reasons why each filter refused nodes and what would
//! help. `best_move` finds a running task whose replacement would be better off on another node.
//! See docs/reference/placement.md.
//!
//! # Modules
//!
//! * `schedule` has the stages of placement in their order, so start reading there.
//! * `filter` decides whether a node can take a task, and `spread` ranks the nodes that can.
//! * `constraint`, `relation` and `volumes` have the rules for constraints, affinities and volumes.
//! * `paths` has the rule for the host paths that tasks bind-mount.
//! * `memory` has the measured memory, so that nodes with enough free memory are preferred.
//! * `level` finds the moves that rebalance a service.
//!
//! # What it never does
//!
//! This crate has no clock, no random numbers, no I/O and no tokio. The time is an argument, and
//! decisions are returned instead of being logged.
//!
//! # Invariants
//!
//! * The same view and the same requests give the same plan, in whatever order the requests come.
//!   Ties are broken by node id.
//! * Placing a second time changes nothing, and a task that has a node is never given another.
//! * A plan never violates a node's capacity, its host ports or a constraint.
//! * Repeating `best_move` always terminates: tasks never move back and forth.
#![forbid(unsafe_code)]

mod cluster;
pub mod constraint;
mod eligibility;
mod filter;
mod level;
mod memory;
mod node;
mod paths;
mod platform;
mod relation;
mod request;
mod schedule;
mod spread;
mod task_map;
mod volumes;

pub use cluster::{Cluster, FAILURE_WINDOW, FAILURES_MAX};
pub use filter::way_out;
pub use level::{Gain, Levelling, Relief, best_move, unmet};
pub use memory::MemoryBudget;
pub use paths::{PathLimit, PathObstacle};
pub use platform::platform_matches;
pub use relation::{AffinityDomain, Relation};
pub use request::{Plan, TaskRequest, Tie};
pub use schedule::{eligible, explain, fits, schedule};
