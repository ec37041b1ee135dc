//! Handles users' requests: pure functions that turn a view and a request into writes or a refusal.
//!
//! Most modules are named after the module in the manager's `control` that calls them. The calling
//! module does the waiting, queries other servers, and proposes the writes.
//!
//! An argument named `repeated` means that an earlier attempt of the request may have taken effect.
//! Finding that effect then counts as success.

pub mod admission;
pub mod alert;
pub mod audit;
pub mod builds;
pub mod certificate;
pub mod cluster;
pub mod cluster_backup;
pub mod identity;
pub mod images;
pub mod login_provider;
pub mod network;
pub mod node;
pub mod port;
pub mod rebalance;
pub mod secret;
pub mod service;
pub mod stack;
pub mod stack_commit;
pub mod steer;
pub mod task;
pub mod volume;
pub mod volume_adoption;
pub mod volume_data;
pub mod volume_restore;
