//! When most nodes become unreachable at once, the fault is probably in the managers' own network.
//! Moving every task onto the few nodes that are left would turn that into an outage, so for a
//! while no node is declared down.

use std::time::Duration;
use tokio::time::Instant;

/// With fewer unreachable nodes than this, it is just as likely that they have really failed.
const SILENT_MIN: usize = 3;

/// The longest time for which no task is replaced while most nodes are unreachable. The cluster's
/// slowdown multiplies both this and `RECONNECT_TIME`.
pub(super) const GRACE: Duration = Duration::from_secs(60);

/// Nodes don't all reconnect at the same moment. The last ones get this long once most are back.
const RECONNECT_TIME: Duration = Duration::from_secs(5);

/// A count of the nodes that are expected to send heartbeats. Those that are down or restarting are
/// left out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Census {
    pub(super) nodes: usize,
    pub(super) silent: usize,
}

/// A period in which most nodes are unreachable.
#[derive(Debug, Clone, Copy)]
struct Episode {
    began: Instant,
    /// The last time at which most nodes were found unreachable.
    last_seen: Instant,
    /// The count with the most unreachable nodes.
    worst: Census,
}

#[derive(Debug, Default)]
pub(super) struct MassSilence(Option<Episode>);

impl MassSilence {
    /// Records the newest count. If no node may be declared down at present, returns the count that
    /// is the reason.
    pub(super) fn observe(
        &mut self,
        census: Census,
        now: Instant,
        slowdown: u32,
    ) -> Option<Census> {
        if census.silent >= SILENT_MIN && census.silent * 2 > census.nodes {
            let episode =
                self.0.get_or_insert(Episode { began: now, last_seen: now, worst: census });
            episode.last_seen = now;
            if census.silent > episode.worst.silent {
                episode.worst = census;
            }
        }
        self.0.take_if(|it| census.silent == 0 || now >= it.last_seen + RECONNECT_TIME * slowdown);
        self.0.filter(|episode| now < episode.began + GRACE * slowdown).map(|episode| episode.worst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each step is the second, the unreachable nodes, all nodes, and whether the leader waits.
    fn check(steps: &[(u64, usize, usize, bool)]) {
        let mut watch = MassSilence::default();
        let start = Instant::now();
        for &(second, silent, nodes, waits) in steps {
            let now = start + Duration::from_secs(second);
            let reason = watch.observe(Census { nodes, silent }, now, 1);
            assert_eq!(reason.is_some(), waits, "at {second} s of {steps:?}");
        }
    }

    #[test]
    fn it_takes_more_than_half_of_the_nodes_and_at_least_three() {
        check(&[(0, 1, 5, false), (1, 2, 3, false), (2, 3, 6, false), (3, 3, 5, true)]);
    }

    #[test]
    fn the_leader_waits_for_a_minute_at_most() {
        check(&[(0, 4, 5, true), (59, 4, 5, true), (60, 4, 5, false), (61, 4, 5, false)]);
    }

    #[test]
    fn the_last_nodes_get_time_to_reconnect() {
        check(&[(0, 4, 5, true), (30, 4, 5, true), (31, 1, 5, true), (35, 1, 5, false)]);
    }

    #[test]
    fn once_all_are_back_a_single_failure_is_handled_at_once() {
        check(&[(0, 4, 5, true), (1, 0, 5, false), (2, 1, 5, false), (70, 4, 5, true)]);
    }
}
