//! The manager's decisions, as pure functions of a view of the store.
//!
//! The control API and the control loops both call these, so a rule holds whoever makes the change.
//!
//! * [`validate`] checks a user's spec. A refusal of any rule is a `Failure`.
//! * [`requests`] turns the request of a user into writes, or refuses it.
//! * [`quorum`] says whether the managers keep their majority.
//! * [`access`] says what a caller who is no admin may do and see.
//! * [`footprint`] bounds what the objects of a deployer, and the network state, add up to.
//! * `service`, `canary`, `secret` and `network` compute the writes that create, update and remove
//!   those objects.
//! * `allowance` changes what stacks are allowed beyond the list for deployers, and
//!   `allowance_users` says who loses by that.
//! * `rollback` says which secrets and guards an automatic rollback keeps.
//! * `defaults` decides when a service takes on the defaults of a route, and at which ports its
//!   tasks must listen.
//! * `awaited_ports` says which published ports a task must open before it replaces another.
//! * `deployment` has the steps of a stack's deployment, and their order.
//! * `preview` says what a stack with an expiry may have. `stack_removal` takes a stack apart, in
//!   the order of `stop_order`.
//! * [`orchestrator`] decides which tasks a service needs. Like every decision of a loop, that is a
//!   [`Pass`].
//! * [`replica_group`] says whether a member of a replicated database may stop, and what the loss
//!   of a node means for its group.
//! * [`group_waits`] finds the work that waits for such a member, and refuses work that would wait
//!   for ever.
//! * `proof` says for how long a new task is known to have served.
//! * [`reachability`] says which nodes are to blame for broken paths of the mesh.
//! * [`clones`] says which machine is a node, if several have its key.
//! * `one_off` makes the task of `svc run`, and says when it is over.
//! * `identities` makes, changes and expires identities and their credentials.
//! * `login_providers` says who the token of a provider of OpenID Connect logs in as.
//! * `judge` says whether requests speak against a version, and whether a route fails.
//! * [`allocator`] chooses subnets, addresses and published ports.
//! * `volumes` has the rules for placing, protecting, restoring and failing over volumes.
//! * `second_writer` refuses the step from one writer of a volume or a path to two.
//! * [`data`] lists the data on a node, and [`database`] recognises database servers.
//! * [`backup_keys`] says which secrets are out of the reach of deployers.
//! * [`together`] says which services share a node, and which node that is.
//! * [`host_paths`] says whether a stack can have the paths that it binds, and where their data is.
//! * [`project_copies`] keeps track of what tasks write to project files.
//! * [`room`] says whether a node has the memory for a start, by what was measured.
//! * [`home`] says which node a task prefers for the files that are there.
//! * [`node_loss`] names the sites and the data that the death of a node would take along.
//! * [`task`] says whether a task serves, and whether it may stay on its node.
//! * [`task_data`] says whether a task has data on its node.
//! * `platforms` plans builds in a cluster of several architectures, and says where an image can't
//!   run.
//! * `expansion` fills the placeholders of a spec, and `task_files` those of a task's secrets and
//!   configs.
//! * `progress` says whether a service has converged, and `crashes` whether it is in a crash loop.
//! * [`problems`] groups conditions by their cause, and orders them for people.
//! * `entrance` says which ingress nodes are in service, and when one that leaves may go.
//! * [`port`] checks the settings of the access port, and says how clients reach it.
//! * `records` plans the DNS records of the routes' names.
//! * [`lookups`] says which of the user's own DNS records need a change.
//! * [`ingress_ports`] tells a closed port of an ingress node from one that is only restricted.
//! * `arguments` says how a suggested command names an object.
//! * `guards` has the refusals that `force` overrides, and the warnings that every client shows
//!   with a change.
//! * `detours` and `labels` warn of ways around a route's guard, and of Traefik's labels that have
//!   no effect.
//!
//! # Invariants
//!
//! * A rule does no I/O, and has no clock and no random numbers: the time and an [`IdSource`] are
//!   arguments. The crate does not depend on tokio, and its `clippy.toml` bans clocks and hash
//!   maps. From `shoal-http` and `shoal-transport` it takes only pure functions, such as parsers.
//! * `deployment` has the decisions about a stack. A new version of a stack is validated on a copy
//!   of the store, and then committed in one entry. The stack records what its deployment does to
//!   each service, so that any leader can take the deployment back.
//! * `allocator` chooses subnets, addresses, virtual addresses, published ports and mesh addresses.
//!   A store that still matches the view accepts any allocation that was computed from it.
//! * `volumes/group.rs` finds the volumes that must be copied and restored as of the same instant,
//!   such as those of one database.
//! * `volumes/failover.rs` decides both whether to fail over and whether failover is shown as
//!   armed, so the two can't disagree.
//! * `volumes/stamps.rs` compares the store's records with what nodes find on their disks.
//! * `volumes/protection.rs` lets a spec end the backups or the copies of a volume only if it turns
//!   them off explicitly.
#![forbid(unsafe_code)]

pub mod access;
pub mod allocator;
pub mod allowance;
mod allowance_users;
pub mod arguments;
mod awaited_ports;
pub mod backup_keys;
mod canary;
pub mod clones;
pub mod crashes;
pub mod data;
pub mod database;
pub mod defaults;
pub mod deployment;
pub mod detours;
pub mod entrance;
pub mod expansion;
mod failure;
pub mod footprint;
pub mod group_waits;
pub mod guards;
pub mod home;
pub mod host_paths;
pub mod identities;
mod ids;
pub mod images;
mod implied_job;
pub mod ingress_ports;
pub mod judge;
pub mod labels;
pub mod login_providers;
pub mod lookups;
pub mod memory_kills;
pub mod network;
pub mod node_loss;
pub mod old_images;
pub mod one_off;
pub mod orchestrator;
mod pass;
pub mod path_reports;
pub mod platforms;
pub mod port;
pub mod preview;
pub mod problems;
pub mod progress;
pub mod project_copies;
mod proof;
pub mod quorum;
pub mod reachability;
pub mod records;
pub mod replica_group;
pub mod requests;
pub mod rollback;
pub mod room;
mod second_writer;
pub mod secret;
pub mod service;
mod slow_start;
pub mod stack_removal;
mod stop_order;
pub mod task;
pub mod task_data;
pub mod task_files;
pub mod together;
pub mod validate;
pub mod variables;
pub mod volumes;

pub use failure::{Effect, Failure, level_refusal, no_cluster, rpc_error};
pub use ids::IdSource;
pub use pass::{CLOCK_SETBACK_MAX, CLOCK_STEP_MAX, Moment, Pass};
