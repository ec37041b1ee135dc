//! The manager role: the control API, the control loops, the dispatcher and the CA.
//!
//! Every manager keeps a copy of the store, and the leader alone makes decisions. A decision is a
//! function from a view of the store to new Raft entries. `manager` wires all parts together around
//! one `Context`.
//!
//! Three crates lie below this one: [`shoal_store`] has the state, [`shoal_raft`] replicates it,
//! and [`shoal_rules`] has the decisions. Entries are proposed only through the trait in
//! [`shoal_store::consensus`].
//!
//! # Answering users
//!
//! * `control` validates and writes the requests of users, reads linearizably, and forwards
//!   requests to the leader. Correctness never depends on a lock, because the store rejects a write
//!   that was computed from an old version. A write that has lost such a conflict tries again, and
//!   briefly holds other writes back so that it does not lose again.
//!
//! # Deciding
//!
//! * `control` and `loops` both call the rules, and `loops` never imports `control`.
//! * `loops` has the deployer, the orchestrator, the scheduler's loop, the allocator's loop and
//!   the reaper. Each is a pure function of a view. They never call each other.
//! * `runner` runs those loops, and also the ones for certificates, alerts, automation and roles. A
//!   loop runs only on the leader. It starts with a full pass, then follows the watch queue, and
//!   repeats the full pass at least every 30 s. Slow work, such as a request to another server,
//!   runs beside the passes as a job, which ends with the leader's term.
//! * `poller` runs the loops that query nodes in rounds, and limits the queries in flight.
//! * A task on an unreachable node stays wanted until its replacement has a node, or until it is
//!   fenced (docs/explanations/task-model.md).
//! * `loops::forecast` runs the loops on a copy of the store, to show a user what a change would
//!   do.
//! * `loops::rebalancer` asks the orchestrator to move one running task at a time.
//! * `loops::analysis` polls the proxies during release analysis or while a route has failures, and
//!   `shoal_rules::release_analysis` draws the conclusions. These reach the orchestrator and the
//!   conditions through `analysis_results`, in memory. Only the totals behind a result are stored.
//! * `loops::slowdown` lengthens the heartbeat period and the timeouts of a large cluster. All code
//!   therefore takes these times from `State::heartbeats`.
//! * `host_paths` asks the nodes which of the tasks' bind mount paths exist there.
//! * `gauge` asks the nodes about their own and their tasks' memory.
//! * `uploaded_mounts` asks the nodes what tasks have written to uploaded bind mounts.
//! * `automation` scales services by their load and follows the tags of images. It asks nodes and
//!   registries through the `Host` that the daemon supplies, and the decision itself is a pure
//!   function. A count that the autoscaler sets creates no new version of the service, and a user's
//!   next spec does not reset it.
//! * `registries` declares the leader's queries to registries: for automatic image updates, and to
//!   verify the images that deployers specify.
//!
//! # Talking to nodes
//!
//! * `shoal_rules::cluster::claims` validates and limits everything that a node reports, and
//!   `write_budget` limits how much each node may make the leader write. Messages are destructured
//!   without `..`, so a new field does not compile until it is validated. An invalid part is
//!   truncated or dropped, and the node keeps its session and its tasks.
//! * `nodes` gives the code that queries a node that node's address, its key, and whether it is
//!   down. It needs no quorum.
//! * `dispatcher` holds the sessions of agents, sends assignments, and detects unreachable nodes.
//!   It delays the stop of a task while other nodes still send connections to it. It stores nothing
//!   of its own, and heartbeats never go through Raft.
//! * `netfeed` sends each node its part of the network state, and tracks which version all nodes
//!   have applied. It stores nothing, and its work does not grow with the number of nodes times the
//!   number of services. The updates that a node receives always add up to the full
//!   `netfeed::view`.
//! * `images` knows which node has which image. It decides who may get an image, who fetches it
//!   from the registry, which copies stay, and what a local prune must leave. It stores nothing,
//!   and the bytes of images never pass through it.
//!
//! # Volumes
//!
//! `loops::volume_stream` sends each node its volume instructions and receives its reports, which
//! are kept in `volume_feeds`. `loops::volumes` drives operations, standby copies, backups and
//! failover.
//!
//! # Certificates and roles
//!
//! * `ca_server` issues the certificates of nodes and replaces the cluster's root. `role_manager`
//!   promotes and demotes nodes. Each pass of theirs reads the store and Raft's membership again.
//!
//! # Ingress
//!
//! * `ingress` has the loops that direct clients to the ingress nodes: their checks, floating IPs,
//!   DNS records and the certificates of routes.
//! * [`dns_providers`] reads and changes records in the user's DNS zones, and calls Hetzner's Cloud
//!   API. It is the only code that sends a provider's token, and it keeps the providers' rate
//!   limits.
//!
//! # Reporting trouble
//!
//! * `shoal_rules::conditions` computes what is wrong, as one pure function, and
//!   `loops::conditions` stores the conditions that last. Each manager detects a lost quorum
//!   locally, because there is no leader then. Conditions only inform: no decision depends on one.
//!   Text from another program goes into a condition's quote, and never into its reason.
//! * `events` has the one mapping from the changes of the store to events.
//! * `alerts` sends conditions to receivers. A message is stored before it is sent: in Raft, or in
//!   the file `raft/alerts` if the quorum is lost. Nothing else waits for a receiver. The path of a
//!   receiver's URL may be a secret, so no answer and no log line contains it.
#![forbid(unsafe_code)]

mod alerts;
pub mod analysis_results;
pub mod automation;
pub mod ca_server;
pub mod context;
pub mod control;
pub mod dispatcher;
pub mod dns_providers;
pub mod events;
pub mod gauge;
mod host_paths;
mod images;
mod ingress;
mod issuer;
pub mod loops;
pub mod lost_images;
pub(crate) mod lost_quorum;
pub mod manager;
pub mod netfeed;
pub mod nodes;
mod poller;
mod quorum;
pub mod registries;
pub mod role_manager;
mod runner;
mod single_use;
#[cfg(test)]
mod testing;
mod uploaded_mounts;
pub mod volume_feeds;
pub mod write_budget;

pub use alerts::{SendError, post_signed};
pub use manager::{Manager, ManagerHandle, ManagerOptions, Start};
pub use runner::{FULL_PASS_PERIOD, Reconciler};
