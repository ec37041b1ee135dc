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
    /// Background work that serves no clients and can be repeated, such as a build, a backup or a
    /// restore test.
    Chore,
    WithoutData,
    /// A task that can write to a volume, or to a host path that is not a system path.
    WithData,
}

/// The last out-of-memory kill of a process in a container. The container may have survived the
/// kill.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemoryKill {
    /// When the node detected the kill.
    pub at: Timestamp,
    pub shortage: Shortage,
}

/// Which limit was reached at a [`MemoryKill`], or when a container could not start a process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Shortage {
    /// The container has a limit, but its shim or its node is too old to report whether the
    /// container reached that limit or the whole machine was exhausted.
    Unknown,
    /// The container's own limit.
    Limit,
    Server,
}

impl Shortage {
    /// The name of the event attribute whose value is [`Self::as_str`].
    pub const ATTRIBUTE: &str = "shortage";

    /// Infers the shortage from the container's limit alone. Zero means no limit.
    pub const fn by_limit(limit_bytes: i64) -> Self {
        if limit_bytes > 0 { Self::Unknown } else { Self::Server }
    }

    /// Returns the name used in events.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Unknown => "unknown",
            Self::Limit => "limit",
            Self::Server => "server",
        }
    }

    /// Parses the output of [`Self::as_str`].
    pub fn parse(word: &str) -> Option<Self> {
        [Self::Unknown, Self::Limit, Self::Server].into_iter().find(|it| it.as_str() == word)
    }

    /// Returns the closing clause of a user-facing message about the kill.
    pub const fn clause(self) -> &'static str {
        match self {
            Self::Unknown => "either its limit was reached or its node ran out of memory",
            Self::Limit => "its limit was reached",
            Self::Server => "its node ran out of memory",
        }
    }
}
