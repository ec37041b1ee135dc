//! Raft: the log, elections, members, snapshots. The Raft library stays inside this module.
//!
//! [`RaftHandle`] is one member. Above it stands [`crate::consensus::Consensus`], beside it the two seams: [`Disk`] for
//! files and [`shoal_transport::Connector`] for streams. Entries are opaque bytes down here; only the adapter of the
//! store decodes them, and an entry that it can't decode stops this manager and is never skipped. Nothing here reads
//! the wall clock, and every random number comes from the seed in [`RaftOptions`], except for keys and salts on disk.

mod commands;
mod contact;
mod crypt;
mod disk;
mod envelope;
mod error;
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

pub use crypt::{KeyError, RaftKey};
pub(crate) use crypt::{with_crc, without_crc};
pub use disk::{Disk, DiskFile, RealDisk};
pub use envelope::{Envelope, OpenError};
pub use error::{LogError, StartError};
pub use handle::RaftHandle;
pub(crate) use journal::require_log;
pub use options::{RaftOptions, Timing};
pub use runtime::{Placement, Priority, RaftRuntime, SetPriority};
pub(crate) use seed::seed;
pub use slow_syncs::SyncStats;
pub use stop::Restart;

/// The handle of the `openraft` library.
type Raft = openraft::Raft<types::TypeConfig, state_machine::Applier>;
