//! Reference counts: how many records need each key.

use std::collections::BTreeMap;

/// Increments or decrements the count of `key`. Returns whether the key was added or removed.
pub(super) fn count<K: Ord>(counts: &mut BTreeMap<K, usize>, key: K, more: bool) -> bool {
    let before = counts.remove(&key).unwrap_or(0);
    let held = if more { before + 1 } else { before.saturating_sub(1) };
    if held > 0 {
        counts.insert(key, held);
    }
    (before > 0) != (held > 0)
}
