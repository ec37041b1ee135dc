//! Replaces a file atomically, so that readers see either the old content or the new, and never a
//! partial write.
//!
//! The caller chooses whether the new content must also survive a power cut. The manager does not
//! use this crate for Raft's data. It writes through its `Disk` trait, so that the simulation can
//! cut the power between any two steps.
//!
//! A node writes and reads the files of its own state through [`state`], which adds a checksum.
//! [`replace`] is for files that people may edit, such as a configuration.
//!
//! The new content is first written to `PATH.tmp`, so a path must have only one writer at a time. A
//! failure removes that file, and the next write removes one that a crash has left. This crate
//! starts no thread, because the shim uses it.

mod attribute;
mod staged;
pub mod state;

pub use staged::{Durability, Staged, replace, sync_dir};
