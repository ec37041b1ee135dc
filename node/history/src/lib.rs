//! What a node remembers of the last day, in bounded files below [`DIRECTORY`].
//!
//! Nothing here may stop or slow a container or the daemon: a file that can't be written or read is a gap in the history.

#![forbid(unsafe_code)]

pub mod events;
pub mod grep;
pub mod logs;
pub mod merge;
pub mod usage;

/// The directory of all histories, below the data root.
pub const DIRECTORY: &str = "history";
