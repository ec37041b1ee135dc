//! How a node's process limit is divided up. Threads count as processes.

/// The share of one task, or of one step of a build.
const EACH_PERCENT: u64 = 40;

/// The share of all stateless tasks together. The rest is for databases, Shoal and the machine.
const WITHOUT_DATA_PERCENT: u64 = 70;

/// The process count and process limit of a node or a group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Processes {
    pub used: u64,
    /// The limit on processes. It is zero if there is none, or if the kernel does not report it.
    pub limit: u64,
}

impl Processes {
    /// Whether more than 90% of the limit is in use.
    pub const fn are_nearly_gone(self) -> bool {
        self.limit > 0 && self.used * 10 > self.limit * 9
    }

    /// Whether the limit is reached, allowing for the few processes that exit when a `fork` fails.
    pub const fn are_at_limit(self) -> bool {
        self.limit > 0 && self.used * 100 >= self.limit * 98
    }

    /// Whether the whole node runs fewer processes than a single container is allowed.
    pub fn are_few(self) -> bool {
        self.each_max().is_none_or(|max| self.used < max)
    }

    /// The most processes that one task or one build step may have on this node.
    pub fn each_max(self) -> Option<u64> {
        self.share(EACH_PERCENT)
    }

    /// The most processes that all tasks without data may have together on this node.
    pub fn without_data_max(self) -> Option<u64> {
        self.share(WITHOUT_DATA_PERCENT)
    }

    /// Combines several limits into one. The result has the lowest limit, and as few free processes
    /// as the limit with the least headroom.
    pub(super) fn under_all(limits: &[Self]) -> Self {
        let limits = limits.iter().filter(|it| it.limit > 0);
        let limit = limits.clone().map(|it| it.limit).min().unwrap_or(0);
        let free = limits.map(|it| it.limit.saturating_sub(it.used)).min().unwrap_or(0);
        Self { used: limit - free, limit }
    }

    fn share(self, percent: u64) -> Option<u64> {
        (self.limit > 0).then_some(self.limit * percent / 100)
    }
}
