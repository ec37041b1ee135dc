//! The manager's decisions, as pure functions of a view of the store.
//!
//! The control API and the control loops both call these functions, so the same rules apply to
//! changes from either.
//!
//! A module imports only those above it in this table.
//!
//! | module | what it decides |
//! |---|---|
//! | [`allocator`] | subnets, addresses, virtual IPs and published ports |
//! | [`task`] | whether one task serves, has proved itself, is in a crash loop, or fits in memory |
//! | [`validate`] | whether a user's spec is valid |
//! | [`release_analysis`] | whether a new version or a route fails its requests |
//! | [`ingress`] | which ingress nodes are in service, and the DNS records that follow them |
//! | [`access`] | identities, quotas, and what a caller who is not an admin may do and see |
//! | [`variables`] | the variables that the cluster stores for a stack |
//! | [`data`] | volumes, backups, failover, bind mounts, co-location and replica groups |
//! | [`cluster`] | quorum, clones, platforms, and the validation of what nodes report |
//! | [`orchestrator`] | which tasks a service needs, and when each is replaced |
//! | [`service`] | changes to services, secrets and networks, and whether a service has converged |
//! | [`deployment`] | the steps of a stack's deployment, rollback and removal |
//! | [`guards`] | the refusals that `force` overrides, and the warnings about a change |
//! | [`requests`] | the writes for a user's request, or its refusal |
//! | [`conditions`] | what is wrong in the cluster now |
//!
//! A rule rejects a request by returning a [`Failure`]. A control loop's decision is a [`Pass`].
//! [`problems`] groups conditions by their cause, and [`arguments`] formats object names for
//! suggested commands.
//!
//! # Invariants
//!
//! * A rule does no I/O, and has no clock and no random numbers: the time and an [`IdSource`] are
//!   arguments. The crate does not depend on tokio, and its `clippy.toml` bans clocks and hash
//!   maps. From `shoal-http` and `shoal-transport` it takes only pure functions, such as parsers.
//! * A new version of a stack is validated on a copy of the store, and then committed in one entry.
//!   The stack records what its deployment does to each service, so any leader can roll it back.
//! * A store that still matches the view accepts any allocation that was computed from that view.
//! * `data/volumes/group.rs` finds the volumes of a consistency group, such as those of one
//!   database, which are always copied and restored together.
//! * `data/volumes/failover.rs` decides both whether to fail over and whether failover is shown as
//!   armed, so the two can't disagree.
//! * `data/volumes/markers.rs` compares the store's records with what nodes find on their disks.
//! * `data/volumes/protection.rs` lets a new spec stop a volume's backups or copies only if it
//!   turns them off explicitly.
#![forbid(unsafe_code)]

pub mod access;
pub mod allocator;
pub mod arguments;
pub mod cluster;
pub mod conditions;
pub mod data;
pub mod deployment;
mod failure;
pub mod guards;
mod ids;
pub mod ingress;
pub mod orchestrator;
mod pass;
pub mod problems;
pub mod release_analysis;
pub mod requests;
pub mod service;
pub mod task;
pub mod validate;
pub mod variables;

pub use failure::{Effect, Failure, level_refusal, no_cluster, rpc_error};
pub use ids::IdSource;
pub use pass::{CLOCK_SETBACK_MAX, CLOCK_STEP_MAX, Moment, Pass};
