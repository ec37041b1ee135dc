//! The manager's decisions, as pure functions of a view of the store.
//!
//! The control API and the control loops both call these, so a rule holds whoever makes the change. Of the manager's
//! modules, a rule imports only [`crate::store`]. It does no I/O and has no clock and no random numbers: the time and an
//! [`IdSource`] are arguments. `tests/tidy` checks this.
//!
//! * [`validate`] checks a user's spec. A refusal of any rule is a `Failure`.
//! * [`access`] says what a caller who is no admin may do and see.
//! * `service`, `canary`, `secret` and `network` compute the writes that create, update and remove those objects.
//! * `allowance` changes what stacks are allowed beyond the list for deployers, and `allowance_users` says who loses by that.
//! * `rollback` says which secrets and guards an automatic rollback keeps.
//! * `defaults` decides when a service takes on the defaults of a route, and at which ports its tasks must listen.
//! * `deployment` has the steps of a stack's deployment, and their order.
//! * `preview` says what a stack with an expiry may have, and `preview_removal` takes it apart.
//! * [`orchestrator`] decides which tasks a service needs. Like every decision of a loop, that is a [`Pass`].
//! * `one_off` makes the task of `svc run`, and says when it is over.
//! * `identities` makes, changes and expires identities and their credentials.
//! * `judge` says whether requests speak against a version, and whether a route fails.
//! * [`allocator`] chooses subnets, addresses and published ports.
//! * `volumes` has the rules for placing, protecting, restoring and failing over volumes.
//! * [`task`] says whether a task serves, and whether it may stay on its node.
//! * `platforms` plans builds in a cluster of several architectures, and says where an image can't run.
//! * `expansion` fills the placeholders of a spec, and `task_files` those of a task's secrets and configs.
//! * `progress` says whether a service has converged, and `crashes` whether it is in a crash loop.
//! * `entrance` says which ingress nodes are in service, and when one that leaves may go.
//! * [`port`] checks the settings of the access port, and says how clients reach it.
//! * `records` plans the DNS records of the routes' names.
//! * [`ingress_ports`] tells a closed port of an ingress node from one that is only restricted.
//! * `arguments` says how a suggested command names an object.
//! * `guards` has the refusals that `force` overrides, and the warnings that every client shows with a change.
//! * `detours` and `labels` warn of ways around a route's guard, and of Traefik's labels that have no effect.

pub mod access;
pub mod allocator;
pub(crate) mod allowance;
mod allowance_users;
pub(crate) mod arguments;
pub(crate) mod canary;
pub(crate) mod crashes;
pub(crate) mod defaults;
pub(crate) mod deployment;
pub(crate) mod detours;
pub(crate) mod entrance;
pub(crate) mod expansion;
mod failure;
pub(crate) mod guards;
pub(crate) mod identities;
mod ids;
pub(crate) mod images;
pub mod ingress_ports;
pub(crate) mod judge;
pub(crate) mod labels;
pub(crate) mod network;
pub(crate) mod one_off;
pub mod orchestrator;
mod pass;
pub(crate) mod platforms;
pub mod port;
pub(crate) mod preview;
pub(crate) mod preview_removal;
pub(crate) mod progress;
pub(crate) mod providers;
pub(crate) mod records;
pub(crate) mod rollback;
pub(crate) mod secret;
pub(crate) mod service;
pub mod task;
pub(crate) mod task_files;
pub mod validate;
pub(crate) mod volumes;

pub(crate) use failure::{Effect, Failure, level_refusal, no_cluster, rpc_error};
pub use ids::IdSource;
pub(crate) use pass::CLOCK_STEP_MAX;
pub use pass::{CLOCK_SETBACK_MAX, Moment, Pass};
