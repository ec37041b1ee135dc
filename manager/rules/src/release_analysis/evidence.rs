//! The request counts from the proxies: in total, and with each single client, path or node
//! excluded.

use super::statistics::failed_share;
use shoal_model::NodeId;
use shoal_model::route::traffic_poll::{Counts, Score, Tally, Versions};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// The time span that a [`Window`] covers.
pub(super) const WINDOW: Duration = Duration::from_secs(30);
/// The length of a time slice. A [`Window`] discards old counts one slice at a time.
const SLICE: Duration = Duration::from_secs(2);
/// The number of successful responses that show that a part of a site works.
pub(super) const SERVED_MIN: u64 = 3;

/// The requests of both versions, as each node has counted them.
#[derive(Debug, Clone, Default)]
pub(super) struct Evidence(BTreeMap<NodeId, Versions<Tally>>);

/// Recent counts in time slices, each with its start time, oldest first.
#[derive(Debug, Default)]
pub(super) struct Window<T>(VecDeque<(Duration, T)>);

impl Evidence {
    pub(super) fn add(&mut self, node_id: NodeId, tallies: &Versions<Tally>) {
        merge(self.0.entry(node_id).or_default(), tallies);
    }

    pub(super) fn joined<'a>(parts: impl Iterator<Item = &'a Self>) -> Self {
        let mut all = Self::default();
        parts.flat_map(|part| &part.0).for_each(|(node_id, tallies)| all.add(*node_id, tallies));
        all
    }

    /// Discards the counts of all nodes that are not in `nodes`.
    pub(super) fn keep(&mut self, nodes: &BTreeSet<NodeId>) {
        self.0.retain(|node_id, _| nodes.contains(node_id));
    }

    /// The sums over all nodes.
    pub(super) fn tallies(&self) -> Versions<Tally> {
        let mut sums = Versions::default();
        self.0.values().for_each(|tallies| merge(&mut sums, tallies));
        sums
    }

    pub(super) fn score(&self) -> Score {
        let tallies = self.tallies();
        Score {
            users: tallies.map(Tally::users),
            probes: tallies.map(|tally| tally.probes),
            refusal: None,
        }
    }

    /// Returns several views of the client request counts: first the total, and then the total
    /// without each single client, path and node.
    ///
    /// If a cluster has only one ingress node, its counts have to be trusted. A node is excluded
    /// only if `has_second_node` is true.
    pub(super) fn client_views(&self, has_second_node: bool) -> Vec<Versions<Counts>> {
        let tallies = self.tallies();
        let both = views(&tallies.old).zip(views(&tallies.new));
        let both = both.map(|(old, new)| Versions { old, new });
        both.chain(self.without_each_node(Tally::users, has_second_node)).collect()
    }

    /// Returns several views of the probe counts: first the total, and then the total without each
    /// single node.
    pub(super) fn probe_views(&self, has_second_node: bool) -> Vec<Versions<Counts>> {
        let others = self.without_each_node(|tally| tally.probes, has_second_node);
        [self.score().probes].into_iter().chain(others).collect()
    }

    fn without_each_node(
        &self,
        part: fn(&Tally) -> Counts,
        has_second_node: bool,
    ) -> Vec<Versions<Counts>> {
        if !has_second_node {
            return Vec::new();
        }
        let old = Vec::from_iter(self.0.values().map(|tallies| part(&tallies.old)));
        let new = Vec::from_iter(self.0.values().map(|tallies| part(&tallies.new)));
        without_each(&old).zip(without_each(&new)).map(|(old, new)| Versions { old, new }).collect()
    }
}

fn merge(sums: &mut Versions<Tally>, more: &Versions<Tally>) {
    sums.old.merge(&more.old);
    sums.new.merge(&more.new);
}

/// Returns several views of the client request counts: first the total, and then the total without
/// each single client and path.
pub(super) fn views(tally: &Tally) -> impl Iterator<Item = Counts> {
    let parts = without_each(&tally.clients).chain(without_each(&tally.paths));
    [tally.users()].into_iter().chain(parts)
}

/// Whether only one path fails, while other paths are served. The failing path may be the one that
/// probes request.
pub(super) fn serves_other_paths(tally: &Tally) -> bool {
    let share = failed_share(tally.users());
    without_each(&tally.paths)
        .any(|rest| rest.served >= SERVED_MIN && failed_share(rest) <= share / 4.0)
}

/// Whether only one path of the new version has failed, and clients use other paths on which that
/// version has had hardly any requests.
pub(super) fn has_untried_paths(tallies: &Versions<Tally>) -> bool {
    let mut rests = without_each(&tallies.old.paths).zip(without_each(&tallies.new.paths));
    rests.any(|(old, new)| new.failed == 0 && old.plus(new).served > 0)
}

/// Returns, for each part, the sum of all other parts. It adds them up instead of subtracting from
/// the total, because a lying node can saturate the total.
pub(super) fn without_each(parts: &[Counts]) -> impl Iterator<Item = Counts> {
    (0..parts.len()).map(|at| parts[..at].iter().chain(&parts[at + 1..]).copied().sum())
}

impl<T: Default> Window<T> {
    /// Applies `change` to the time slice that contains `now`.
    pub(super) fn add(&mut self, now: Duration, change: impl FnOnce(&mut T)) {
        self.0.retain(|(start, _)| now < *start + WINDOW);
        if self.0.back().is_none_or(|(start, _)| now >= *start + SLICE) {
            self.0.push_back((now, T::default()));
        }
        if let Some((_, slice)) = self.0.back_mut() {
            change(slice);
        }
    }

    /// The slices that began at most `span` ago.
    pub(super) fn last(&self, span: Duration, now: Duration) -> impl Iterator<Item = &T> {
        self.0.iter().filter(move |(start, _)| now <= *start + span).map(|(_, slice)| slice)
    }
}
