//! Measures the size of all retained state at the end of each day, and checks that it does not keep
//! growing.

use crate::world::World;
use shoal_model::codec;
use shoal_store::snapshot;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Histories fill, and the first tokens are forgotten, within this time. Nothing is checked before
/// it has passed.
const WARM_UP_DAYS: usize = 40;

/// The growth allowed for sizes in bytes, because larger numbers take more bytes. Counts of objects
/// must not grow at all.
const BYTES_SLACK_PERCENT: usize = 2;
const BYTES_SLACK: usize = 64;

/// The sizes of each day, by their names. The name of a size in bytes ends with `bytes`.
#[derive(Debug, Default)]
pub(super) struct Growth(Vec<BTreeMap<String, usize>>);

impl Growth {
    pub(super) fn measure(&mut self, world: &World) {
        let mut sizes = BTreeMap::<String, usize>::new();
        let mut add = |name: &str, size| *sizes.entry(name.to_owned()).or_default() += size;
        let state = world.newest().unwrap_or_default();
        add("snapshot bytes", snapshot::export(&state).flatten().map(|page| page.len()).sum());
        for entity in state.entities() {
            let key = format!("{:?}", entity.key());
            let kind = key.split('(').next().unwrap_or_default();
            add(&format!("{kind} objects"), 1);
            add(
                &format!("{kind} bytes"),
                codec::encode(&entity.to_object()).map_or(0, |bytes| bytes.len()),
            );
        }
        for (_, machine) in world.machines() {
            add("containers on nodes", machine.engine.containers().len());
            add("assignments on nodes, in bytes", machine.record.bytes());
        }
        self.0.push(sizes);
    }

    /// The greatest value of each size in each quarter of the run. A peak does not depend on the
    /// day of the week.
    fn peaks(&self) -> impl Iterator<Item = (&String, [usize; 4])> {
        let names: BTreeSet<&String> = self.0.iter().flat_map(BTreeMap::keys).collect();
        let days = self.0.len();
        names.into_iter().map(move |name| {
            let peak = |quarter: usize| {
                let sizes = &self.0[days * quarter / 4..days * (quarter + 1) / 4];
                sizes.iter().filter_map(|sizes| sizes.get(name)).copied().max().unwrap_or(0)
            };
            (name, [0, 1, 2, 3].map(peak))
        })
    }

    /// Returns the sizes that are larger in the last quarter of the run than in its first half.
    pub(super) fn findings(&self) -> Vec<String> {
        if self.0.len() / 4 < WARM_UP_DAYS {
            return Vec::new();
        }
        let grown = self.peaks().filter(|(name, [first, second, _, last])| {
            let before = *first.max(second);
            let slack = before * BYTES_SLACK_PERCENT / 100 + BYTES_SLACK;
            *last > before + if name.ends_with("bytes") { slack } else { 0 }
        });
        grown
            .map(|(name, peaks)| format!("{name} grow from quarter to quarter: {peaks:?}"))
            .collect()
    }
}

impl fmt::Display for Growth {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "the peaks of each quarter of {} days:", self.0.len())?;
        self.peaks().try_for_each(|(name, peaks)| writeln!(f, "{name:32}{peaks:7?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grows(name: &str, size: impl Fn(usize) -> usize) -> bool {
        let days = (0..365).map(|day| [(name.to_owned(), size(day))].into());
        !Growth(days.collect()).findings().is_empty()
    }

    #[test]
    fn a_slow_leak_is_growth_and_a_full_history_is_not() {
        assert!(grows("Task objects", |day| 20 + day / 90));
        assert!(grows("Service bytes", |day| 20_000 + 4 * day));
        assert!(!grows("Task objects", |day| day.min(40) + day % 7));
        assert!(!grows("Service bytes", |day| if day < 251 { 20_000 } else { 20_100 }));
    }
}
