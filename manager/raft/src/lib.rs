//! Raft for the managers: the log, elections, members and snapshots, on top of openraft.
//!
//! [`RaftHandle`] is one member, and implements [`shoal_store::consensus::Consensus`]. All its I/O
//! goes through two traits: [`Disk`] for files, and [`shoal_transport::Connector`] for streams.
//!
//! * `intake` gathers proposals into entries, and `reads` lets readers share a round trip.
//! * `leadership` follows the elections, and `members` changes the membership.
//! * `log_store`, `writer`, `journal` and `segment` keep the log on disk, and `crypt` encrypts it.
//! * `state_machine` applies entries to the store, and `snapshot` has the files of snapshots.
//! * `network` sends messages, `server` answers them, and `roster` decides whose are accepted.
//! * `backlog` tracks large entries in transit, which delay responses.
//! * `runtime` has the thread that all of this runs on.
//!
//! # Invariants
//!
//! * No other crate depends on openraft. The formats on disk and on the wire use our own types
//!   (`wire`). Public functions return boxed futures and are never `async fn`, so that openraft's
//!   generic code is compiled only in this crate.
//! * Entries are opaque bytes to all but `state_machine`. One that can't be decoded stops this
//!   manager, and is never skipped.
//! * Nothing reads the machine's wall clock. Every random number comes from the seed in
//!   [`RaftOptions`], except for keys and salts on disk.
#![forbid(unsafe_code)]

mod backlog;
mod commands;
mod contact;
mod crypt;
mod disk;
mod envelope;
mod error;
mod freshness;
mod handle;
mod intake;
mod journal;
mod leadership;
mod log_store;
mod members;
mod network;
mod options;
mod progress;
mod reads;
mod roster;
mod runtime;
mod seed;
mod segment;
mod server;
mod slow_syncs;
mod snapshot;
mod state_machine;
mod stop;
#[cfg(test)]
mod tests;
mod tokio_runtime;
mod types;
mod wire;
mod writer;

pub use crypt::{KeyError, RaftKey, with_crc, without_crc};
pub use disk::{Disk, DiskFile, RealDisk};
pub use envelope::{Envelope, OpenError};
pub use error::{LogError, StartError};
pub use handle::RaftHandle;
pub use journal::require_log;
pub use options::{RaftOptions, Timing};
pub use roster::Roster;
pub use runtime::{Placement, Priority, RaftRuntime, SetPriority};
pub use seed::seed;
pub use slow_syncs::SyncStats;
pub use state_machine::UnreadableLog;
pub use stop::Restart;

/// The handle of the `openraft` library.
type Raft = openraft::Raft<types::TypeConfig, state_machine::Applier>;
