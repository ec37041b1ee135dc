//! File trees and tar archives: the only code that reads, writes, copies and compares them. It serves `cp`, layers,
//! volumes and builds.
//!
//! Entries flow from a source ([`read_archive`], [`Packer`]) to a [`Sink`] ([`TarWriter`], [`Extractor`]). [`mirror`]
//! makes one tree equal to another that is still in use, on this machine or over a stream. Everything here blocks.
//!
//! # Invariants
//!
//! Every tree and every archive is treated as hostile.
//!
//! * The kernel resolves each path inside its [`Root`] (`openat2`), and only regular files and directories are ever
//!   opened.
//! * Every count has a bound. Within those bounds, an archive is read as Go's `archive/tar` reads it.

pub mod budget;
mod compare;
pub mod compression;
mod confined;
pub mod disk;
mod extract;
mod filter;
pub mod mirror;
mod pattern;
mod read;
mod remove;
mod root;
mod tarball;
pub mod unpack;
mod walk;
pub mod whiteouts;
mod write;
mod xattr;

pub use compare::{Change, Comparison};
pub use extract::{Clash, Extractor, copy_attributes, copy_into, copy_tree};
pub use pattern::{Glob, IgnoreRules};
pub use read::{check_compressed, is_archive, read_archive};
pub use remove::remove_tree;
pub use root::{Root, normal, path_of};
pub use tarball::{Entry, Kind, Sink, TarError, TarReader};
pub use walk::{Node, Packer, PathBudget, join};
pub use write::{TarWriter, tar_stream};
