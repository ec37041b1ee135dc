//! File trees and tar archives: the only code that reads, writes, copies and compares them. It
//! serves `cp`, layers, volumes and builds.
//!
//! Entries flow from a source ([`read_archive`], [`Packer`]) to a [`Sink`] ([`TarWriter`],
//! [`Extractor`]). [`mirror`] makes one tree equal to another that is still in use, on this machine
//! or over a stream. Everything here blocks.
//!
//! [`Root`] and all code that writes trees exist only on Linux. The client, which also runs on
//! macOS, reads the user's files through [`local`] on both systems.
//!
//! # Invariants
//!
//! Every tree and every archive is treated as hostile.
//!
//! * On a server, the kernel resolves each path inside its [`Root`] (`openat2`), and only regular
//!   files and directories are ever opened.
//! * Every count has a bound. Within those bounds, an archive is read as Go's `archive/tar` reads
//!   it.

pub mod budget;
pub mod compression;
pub mod disk;
mod filter;
pub mod fingerprint;
pub mod local;
mod names;
mod pack;
mod pattern;
mod read;
mod tarball;
mod write;

#[cfg(target_os = "linux")]
mod compare;
#[cfg(target_os = "linux")]
mod confined;
#[cfg(target_os = "linux")]
mod extract;
#[cfg(target_os = "linux")]
mod holes;
#[cfg(target_os = "linux")]
pub mod mirror;
#[cfg(target_os = "linux")]
mod remove;
#[cfg(target_os = "linux")]
mod root;
#[cfg(target_os = "linux")]
pub mod unpack;
#[cfg(target_os = "linux")]
mod walk;
#[cfg(target_os = "linux")]
pub mod whiteouts;
#[cfg(target_os = "linux")]
mod xattr;

pub use names::{join, normal, path_of};
pub use pack::{Packer, PathBudget, TreeNode};
pub use pattern::{Glob, IgnoreRules};
pub use read::{
    LAYER_BYTES_MAX, LAYER_ENTRIES_MAX, LAYER_FILE_BYTES_MAX, check_compressed, is_archive,
    read_archive,
};
pub use tarball::{Entry, Kind, Sink, TarError, TarReader};
pub use write::{TarWriter, tar_stream};

#[cfg(target_os = "linux")]
pub use {
    compare::{Change, Comparison},
    extract::{Clash, Extractor, copy_attributes, copy_into, copy_tree},
    remove::remove_tree,
    root::Root,
    walk::Node,
};
