//! Whether a path that has worked now fails for several clients.
//!
//! Each proxy remembers which paths have worked, and reports those that fail. A path's few clients
//! may come through different nodes, so the reports are added up here.

use shoal_model::ServiceId;
use shoal_model::primitives::quote::Quote;
use shoal_model::route::RouteKey;
use shoal_model::route::proxy::{FailingPath, FailingPaths};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};

/// The minimum number of clients for which a path must fail, if it has served one of them before.
const CLIENTS_MIN: u32 = 3;
/// The minimum number of clients for which a path must fail, if it has served none of them before.
/// Their requests may be of a kind that has never worked.
const STRANGERS_MIN: u32 = 6;
const FAILURES_MIN: u64 = 5;
/// How long a version must fail a path that it has served before the path counts as broken. It may
/// fail for a moment, as when its database restarts.
const LASTED_MIN_MS: u64 = 10_000;
/// The maximum number of paths that an alarm lists.
const NAMES_MAX: usize = 3;

/// The broken paths of a service. It has no counts of requests, so it rarely changes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PathAlarm {
    pub count: usize,
    pub routes: BTreeSet<RouteKey>,
    /// The first few broken paths, as far as their routes show them.
    pub names: Quote,
    /// The user-visible number of the newest version that fails on one of the paths.
    pub version: u64,
    /// The path that fails in `version` has only ever worked in earlier versions.
    pub is_since_release: bool,
    /// All of the broken paths are refused with a status below 500.
    pub is_refused: bool,
}

/// Returns the alarms for broken paths, computed from each node's latest report.
pub fn path_alarms(state: &State, reports: &[FailingPaths]) -> BTreeMap<ServiceId, PathAlarm> {
    let mut services = BTreeMap::<ServiceId, Vec<(&RouteKey, FailingPath)>>::new();
    for (key, path) in broken_paths(reports) {
        // By turning release analysis off, a user declares that rejected requests are intended.
        if let Some(route) = state.route(key)
            && !(path.is_refused && route.service.spec.ignores_requests)
        {
            services.entry(route.service.id).or_default().push((key, path));
        }
    }
    services.into_iter().map(|(id, paths)| (id, alarm(&paths))).collect()
}

/// The paths that count as broken, with the sums of all nodes.
pub fn broken_paths(reports: &[FailingPaths]) -> Vec<(&RouteKey, FailingPath)> {
    let mut sums = BTreeMap::<(&RouteKey, u32, u64), FailingPath>::new();
    for (key, paths) in reports.iter().flatten() {
        for path in paths {
            let sum = sums.entry((key, path.hash, path.version));
            sum.and_modify(|sum| add(sum, path)).or_insert_with(|| path.clone());
        }
    }
    let all = sums.into_iter().map(|((key, ..), path)| (key, path));
    all.filter(|(_, path)| is_broken(path)).collect()
}

fn add(sum: &mut FailingPath, more: &FailingPath) {
    sum.is_since_release &= more.is_since_release;
    sum.is_refused &= more.is_refused;
    sum.failed = sum.failed.saturating_add(more.failed);
    sum.served = sum.served.saturating_add(more.served);
    sum.has_known_client |= more.has_known_client;
    sum.clients |= more.clients;
    sum.lasted_ms = sum.lasted_ms.max(more.lasted_ms);
}

const fn is_broken(path: &FailingPath) -> bool {
    let clients_min = if path.has_known_client { CLIENTS_MIN } else { STRANGERS_MIN };
    path.clients.count_ones() >= clients_min
        && path.failed >= FAILURES_MIN
        && path.failed > path.served.saturating_mul(2)
        && (path.is_since_release || path.lasted_ms >= LASTED_MIN_MS)
}

fn alarm(paths: &[(&RouteKey, FailingPath)]) -> PathAlarm {
    let all = || paths.iter().map(|(_, path)| path);
    let names = BTreeSet::from_iter(all().map(|path| path.name.reveal()));
    let names = Vec::from_iter(names.into_iter().filter(|name| !name.is_empty()).take(NAMES_MAX));
    let newest = all().map(|path| (path.version, path.is_since_release)).max();
    let (version, is_since_release) = newest.unwrap_or_default();
    PathAlarm {
        count: BTreeSet::from_iter(all().map(|path| path.hash)).len(),
        routes: paths.iter().map(|(key, _)| RouteKey::clone(key)).collect(),
        names: Quote::new(names.join(", ")),
        version,
        is_since_release,
        is_refused: all().all(|path| path.is_refused),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_is_broken_if_it_mostly_fails_for_three_clients_of_all_nodes_together() {
        let key: RouteKey = "shop.test".parse().unwrap();
        let path = |failed, clients| FailingPath {
            failed,
            clients,
            is_since_release: true,
            has_known_client: true,
            ..FailingPath::default()
        };
        let later =
            |lasted_ms| FailingPath { lasted_ms, is_since_release: false, ..path(50, 0xff) };
        for (nodes, count) in [
            (vec![path(5, 0b111)], 1),
            (vec![path(4, 0b1111)], 0),
            (vec![path(u64::MAX, 0b11), path(9, 0b11)], 0),
            (vec![path(3, 0b11), path(2, 0b100)], 1),
            (vec![path(3, 0b11), FailingPath { hash: 1, ..path(2, 0b100) }], 0),
            (vec![FailingPath { served: 5, ..path(6, 0b111) }], 0),
            (vec![later(3_000)], 0),
            (vec![later(10_000)], 1),
        ] {
            let report =
                |path: &FailingPath| FailingPaths::from([(key.clone(), vec![path.clone()])]);
            let reports = Vec::from_iter(nodes.iter().map(report));
            assert_eq!(broken_paths(&reports).len(), count, "{nodes:?}");
        }
    }
}
