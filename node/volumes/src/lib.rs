//! A node's part in moving, copying, backing up and restoring the volumes of its cluster. See
//! docs/explanations/volumes.md.
//!
//! The leader always sends complete orders (the desired state of each volume), and the node replies
//! with complete reports. Each order has one worker, which reconciles the disk with the order.
//!
//! # Modules
//!
//! * `feed` is the stream to the leader. `worker` runs the jobs for one volume: those of its
//!   primary node (`holder`), or those of the `target` of an operation.
//! * [`orders`] says what an order means for this node, in pure functions.
//! * `moving` moves a volume's files to another node.
//! * `copies` keeps standby copies by sending snapshots of btrfs. Its streams can also carry a
//!   move. `images` keeps the btrfs image of a volume large enough.
//! * `backup` creates backups by running restic (`restic`). `round` backs up the volumes of a
//!   consistency group together. `review` compares the repository with the cluster's backup
//!   catalog, and decides whether any backup may be removed. `retention` then chooses the backups
//!   to remove, with the help of `counts`. `backup_note` is the record of a volume's backups that
//!   is kept on its own disk. `promise` protects backups whose original retention period has not
//!   expired.
//! * `settling` tells the leader whether a volume's tasks accept connections yet. The volume's
//!   first backup waits for that.
//! * `restore` reads the backups that the leader has chosen. `restore_test` tests a backup by
//!   restoring it to temporary volumes and running the user's command on them, in a container that
//!   is configured like a task's.
//!
//! # What it never does
//!
//! This crate decides nothing, and in particular never chooses a primary node. It has no file
//! system, backup format or replication protocol of its own. It writes no credentials to disk.
//!
//! # Invariants
//!
//! * Every step may be interrupted and repeated.
//! * Data is reported as present only once it is complete and synced.
//! * Data that is replaced is first renamed, and is removed only when the leader orders it. Apart
//!   from that, the node deletes only data that it has staged itself.
//! * A standby copy is never replaced by data from a disk that was reverted to a snapshot after the
//!   copy was sent.
//! * restic and `btrfs receive` run in a sandbox.

mod adoption;
mod backup;
mod backup_note;
mod capture;
pub mod cluster_backup;
mod commands;
mod context;
mod copies;
mod counts;
mod error;
mod feed;
mod former;
mod holder;
mod holdings;
mod images;
mod jobs;
mod moving;
pub mod orders;
mod pipe;
mod promise;
mod restic;
mod restore;
mod restore_test;
mod retention;
mod review;
mod round;
mod settling;
mod supervisor;
mod target;
mod tidy;
mod worker;

pub use context::Context;
pub use error::{Result, VolumeError};
pub use restic::installed_programs;
pub use restore::{list_backups, serve_file};
pub use supervisor::{Link, VolumeSupervisor};
