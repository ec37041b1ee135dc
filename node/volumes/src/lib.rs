//! A node's part in moving, copying, backing up and restoring the volumes of its cluster.
//!
//! The leader sends whole orders, and the node answers with whole reports. Each order has one worker, which compares it
//! with the disk and does what is missing, so any step may be cut short and repeated. The node decides nothing: it never
//! picks a holder, and deletes only data that it has staged itself or that an order names.

mod adoption;
mod backup;
pub mod cluster_backup;
mod commands;
mod context;
mod copies;
mod error;
mod feed;
mod former;
mod holder;
mod holdings;
mod images;
mod jobs;
mod keeper;
mod moving;
mod pipe;
mod rehearsal;
mod restic;
mod restore;
mod retention;
mod round;
mod still;
mod target;
mod tidy;
mod worker;

pub use context::Context;
pub use error::{Result, VolumeError};
pub use feed::Leaders;
pub use keeper::{Keeper, Link};
pub use restic::installed_programs;
pub use restore::{list_backups, serve_backups, serve_file};
