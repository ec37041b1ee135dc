//! Priorities: which work is killed or throttled first when a node is short of resources, and what
//! is known about an out-of-memory kill.
//!
//! See docs/explanations/small-servers.md.

use crate::Timestamp;
use serde::{Deserialize, Serialize};

/// The order in which work is killed or throttled when memory, CPU or disk bandwidth is short. The
/// lowest priority goes first, and Shoal's own processes come after all of these. A plain container
/// has no priority.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Work that serves nobody and can be repeated: a build, a backup, a restore test.
    Chore,
    WithoutData,
    /// A task that can write to a volume, or to a path of its node that is not of the system.
    WithData,
}

/// The last time that the kernel has killed a process of a container for lack of memory. The
/// container may have survived that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryKill {
    /// When the node has noticed it.
    pub at: Timestamp,
    pub shortage: Shortage,
}

/// What was full at a [`MemoryKill`], or when a container could not start a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shortage {
    /// The container has a limit, and its shim or its node is too old to tell whether that limit or
    /// the server was full.
    Unknown,
    /// The container's own limit.
    Limit,
    Server,
}

impl Shortage {
    /// The attribute of an event that has [`Self::as_str`].
    pub const ATTRIBUTE: &str = "shortage";

    /// All that can be said from the container's limit alone. Zero stands for no limit.
    pub const fn by_limit(limit_bytes: i64) -> Self {
        if limit_bytes > 0 { Self::Unknown } else { Self::Server }
    }

    /// The word in events.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Limit => "limit",
            Self::Server => "server",
        }
    }

    /// Reads the word of [`Self::as_str`].
    pub fn parse(word: &str) -> Option<Self> {
        [Self::Unknown, Self::Limit, Self::Server].into_iter().find(|it| it.as_str() == word)
    }

    /// The end of a sentence about the kill, for a user.
    pub const fn clause(self) -> &'static str {
        match self {
            Self::Unknown => "its limit or its server was full",
            Self::Limit => "its limit was reached",
            Self::Server => "its server was full",
        }
    }
}
