//! The order in which a shutdown stops containers: each one stops after the tasks that depend on
//! its service. This module does no I/O.

use shoal_model::Labels;
use shoal_model::monitoring::event::SERVICE_NAME_LABEL;
use shoal_model::stack::DEPENDS_ON_LABEL;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The minimum time allowed for a killed container to exit.
pub(super) const KILL_WAIT_MIN: Duration = Duration::from_secs(5);

/// The maximum time for stopping all containers. systemd ends a shutdown by force after half an
/// hour, and other steps need part of that time.
const DEADLINE_MAX: Duration = Duration::from_secs(25 * 60);

/// When a container gets its stop signal.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Turn {
    /// The indexes of the containers that must stop before this one.
    pub(super) after: Vec<usize>,
    /// The longest that the container can wait for those in `after` and still get its whole grace
    /// period.
    pub(super) wait_max: Duration,
}

/// Returns when each running container is stopped, given its labels and its grace period. Ordering
/// never extends the shutdown: all grace periods end within the time that an unordered shutdown may
/// take.
pub(super) fn turns(containers: &[(&Labels, Duration)], timeout: Duration) -> Vec<Turn> {
    let longest = containers.iter().map(|(_, grace)| *grace).max().unwrap_or_default();
    let deadline = timeout.max(longest.saturating_add(KILL_WAIT_MIN)).min(DEADLINE_MAX);
    let mut dependants = BTreeMap::<&str, Vec<usize>>::new();
    for (index, (labels, _)) in containers.iter().enumerate() {
        for name in labels.get(DEPENDS_ON_LABEL).into_iter().flat_map(|all| all.split(',')) {
            dependants.entry(name).or_default().push(index);
        }
    }
    let turn = |(labels, grace): &(&Labels, Duration)| {
        let own = labels.get(SERVICE_NAME_LABEL).and_then(|name| dependants.get(name.as_str()));
        Turn { after: own.cloned().unwrap_or_default(), wait_max: deadline.saturating_sub(*grace) }
    };
    let mut turns: Vec<_> = containers.iter().map(turn).collect();
    break_cycles(&mut turns);
    turns
}

/// Breaks dependency cycles, which can occur between tasks from different versions of a stack. The
/// tasks in a cycle don't wait for each other, and neither do their dependencies.
fn break_cycles(turns: &mut [Turn]) {
    let mut ordered = BTreeSet::new();
    loop {
        let before = ordered.len();
        for (index, turn) in turns.iter().enumerate() {
            if turn.after.iter().all(|other| ordered.contains(other)) {
                ordered.insert(index);
            }
        }
        if ordered.len() == before {
            break;
        }
    }
    turns.iter_mut().for_each(|turn| turn.after.retain(|other| ordered.contains(other)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_stops_after_its_dependants() {
        let after = |services: &[(&str, &str)]| {
            let all = Vec::from_iter(services.iter().map(|(name, needs)| labels(name, needs)));
            let all = Vec::from_iter(all.iter().map(|labels| (labels, Duration::ZERO)));
            Vec::from_iter(turns(&all, Duration::ZERO).into_iter().map(|turn| turn.after))
        };
        let shop = [("db", ""), ("api", "db"), ("web", "api,db"), ("web", "api,db"), ("blog", "")];
        assert_eq!(after(&shop), [vec![1, 2, 3], vec![2, 3], vec![], vec![], vec![]]);
        assert_eq!(after(&[("a", "b"), ("b", "a"), ("c", "a")]), [vec![2], vec![], vec![]]);
    }

    #[test]
    fn the_order_gives_way_to_a_grace_period() {
        for (timeout_s, graces_s, waits_s) in [
            (15, [10, 10], [5, 5]),
            (60, [10, 30], [50, 30]),
            (15, [10, 60], [55, 5]),
            (15, [600, u64::MAX], [900, 0]),
        ] {
            let none = Labels::new();
            let all = graces_s.map(|grace| (&none, Duration::from_secs(grace)));
            let turns = turns(&all, Duration::from_secs(timeout_s));
            assert_eq!(Vec::from_iter(turns.iter().map(|it| it.wait_max.as_secs())), waits_s);
        }
    }

    fn labels(service: &str, needs: &str) -> Labels {
        let pairs = [(SERVICE_NAME_LABEL, service), (DEPENDS_ON_LABEL, needs)];
        pairs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    }
}
