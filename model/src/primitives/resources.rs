//! Resources that tasks ask for and nodes have.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// An amount of CPU and memory.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Resources {
    /// Billionths of one CPU.
    pub nano_cpus: i64,
    pub memory_bytes: i64,
}

/// A task's resource limits and reservations.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ResourceRequirements {
    /// Enforced by cgroups; zero in a field means "no limit".
    pub limits: Resources,
    /// Maximum number of processes and threads; zero means "no limit".
    pub pids_limit: i64,
    /// The resources that the scheduler reserves for the task.
    pub reservations: Resources,
    /// The swap allowed in addition to the memory limit, in bytes. -1 means unlimited, and `None`
    /// means the same amount as the memory limit.
    pub swap_bytes: Option<i64>,
    /// 0 to 100; `None` means the node's default.
    pub swappiness: Option<i64>,
}

/// The maximum number of named generic resource units on a node. Also the maximum number of
/// resource kinds that a node has or a task reserves.
pub const GENERIC_RESOURCES_MAX: usize = 256;

/// A node's generic resources by kind, such as GPUs or licences.
pub type GenericResources = BTreeMap<String, GenericResource>;

/// A node's resources of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GenericResource {
    /// A number of interchangeable units.
    Discrete(u64),
    /// Individually named units. A task is told which units it was assigned.
    Named(BTreeSet<String>),
}

impl GenericResource {
    /// The number of units.
    pub fn count(&self) -> u64 {
        match self {
            Self::Discrete(count) => *count,
            Self::Named(names) => names.len() as u64,
        }
    }
}

/// The units that reservations use on a node. A unit that is reserved by name, `KIND=NAME`, also
/// counts for its kind.
pub fn generic_needs(reserved: &BTreeMap<String, u64>) -> BTreeMap<String, u64> {
    let mut needs = reserved.clone();
    for (kind, _) in reserved.keys().filter_map(|key| key.split_once('=')) {
        let count = needs.entry(kind.to_owned()).or_default();
        *count = count.saturating_add(1);
    }
    needs
}

/// Computes one entry of [`generic_needs`], without making the map.
pub fn generic_need(reserved: &BTreeMap<String, u64>, key: &str) -> u64 {
    let named =
        reserved.keys().filter(|it| it.split_once('=').is_some_and(|(kind, _)| kind == key));
    reserved.get(key).copied().unwrap_or(0).saturating_add(named.count() as u64)
}

/// Whether `text` is a valid resource kind. The kind becomes part of an environment variable's
/// name.
pub fn is_generic_kind(text: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
    (1..=128).contains(&text.len()) && text.bytes().all(plain)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_named_unit_counts_for_itself_and_for_its_kind() {
        let reserved = [("gpu", 2), ("gpu=a", 1), ("gpus", 5), ("ssd=x", 1)];
        let reserved = BTreeMap::from(reserved.map(|(key, count)| (key.to_owned(), count)));
        let all = generic_needs(&reserved);
        for (key, need) in [("gpu", 3), ("gpu=a", 1), ("gpus", 5), ("ssd", 1), ("other", 0)] {
            assert_eq!(generic_need(&reserved, key), need, "{key}");
            assert_eq!(all.get(key).copied().unwrap_or(0), need, "{key}");
        }
    }
}
