//! Remembers how much memory this node's most recent builds needed. The data is not persisted.

use parking_lot::Mutex;
use shoal_model::monitoring::readings::BUILDS_MAX;
use std::collections::{BTreeMap, VecDeque};

/// The remembered memory need shrinks by at most an eighth at each build, because that build's
/// largest step may have been cached.
const SHRINK_DIVISOR: u64 = 8;

/// The image repository of each build with its memory need in bytes, oldest first.
#[derive(Debug, Default)]
pub struct BuildNeeds(Mutex<VecDeque<(String, u64)>>);

impl BuildNeeds {
    /// Records the peak memory usage of a finished build.
    pub fn note(&self, repository: String, peak_bytes: u64) {
        let mut all = self.0.lock();
        let index = all.iter().position(|(known, _)| *known == repository);
        let old = index.and_then(|index| all.remove(index)).map_or(0, |(_, bytes)| bytes);
        all.push_back((repository, peak_bytes.max(old - old / SHRINK_DIVISOR)));
        if all.len() > BUILDS_MAX {
            all.pop_front();
        }
    }

    /// Returns the memory needs in the format of a
    /// [`shoal_model::monitoring::readings::MemoryReading`].
    pub fn all(&self) -> BTreeMap<String, i64> {
        self.0.lock().iter().map(|(name, bytes)| (name.clone(), bytes.cast_signed())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_need_grows_at_once_and_shrinks_slowly() {
        let needs = BuildNeeds::default();
        for (peak, expected) in [(100, 100), (800, 800), (10, 700), (690, 690)] {
            needs.note("web".to_owned(), peak);
            assert_eq!(needs.all()["web"], expected);
        }
        (0..BUILDS_MAX).for_each(|number| needs.note(number.to_string(), 1));
        assert!(!needs.all().contains_key("web"));
    }
}
