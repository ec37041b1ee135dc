//! Remembers the memory that the latest builds of this node have needed. It writes no file.

use parking_lot::Mutex;
use shoal_model::monitoring::readings::BUILDS_MAX;
use std::collections::{BTreeMap, VecDeque};

/// The remembered memory need shrinks by at most an eighth at each build, because that build's
/// largest step may have been cached.
const SHRINK_DIVISOR: u64 = 8;

/// The repository of each build's image with its need in bytes, the latest last.
#[derive(Debug, Default)]
pub struct BuildNeeds(Mutex<VecDeque<(String, u64)>>);

impl BuildNeeds {
    /// Takes the peak of a build that has ended.
    pub fn note(&self, repository: String, peak_bytes: u64) {
        let mut all = self.0.lock();
        let index = all.iter().position(|(known, _)| *known == repository);
        let old = index.and_then(|index| all.remove(index)).map_or(0, |(_, bytes)| bytes);
        all.push_back((repository, peak_bytes.max(old - old / SHRINK_DIVISOR)));
        if all.len() > BUILDS_MAX {
            all.pop_front();
        }
    }

    /// The needs as a [`shoal_model::monitoring::readings::MemoryReading`] has them.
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
