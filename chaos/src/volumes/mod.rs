//! Volumes with data, and the operations on them.
//!
//! Three databases write all the time, while their users move, restore, reset and fail over their
//! volumes. The leader's side is the real one. The nodes' side has no files: it follows
//! [`shoal_volumes::orders`], as a real node does, on a disk in memory. The `catalog` module tracks
//! what every write must find there.

pub(crate) mod supervisor;
pub(crate) mod user;
pub(crate) mod watch;
mod worker;
