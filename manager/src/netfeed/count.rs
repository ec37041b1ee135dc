//! Counts how many records need something.

use std::collections::BTreeMap;

/// Counts one more or one less. Returns whether the key came or went.
pub(super) fn count<K: Ord>(counts: &mut BTreeMap<K, usize>, key: K, more: bool) -> bool {
    let before = counts.remove(&key).unwrap_or(0);
    let held = if more { before + 1 } else { before.saturating_sub(1) };
    if held > 0 {
        counts.insert(key, held);
    }
    (before > 0) != (held > 0)
}
