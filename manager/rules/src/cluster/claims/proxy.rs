//! Validates what a node reports in its network feed about its proxy and its peers.

use shoal_model::primitives::error::printable_bytes;
use shoal_model::primitives::quote::Quote;
use shoal_model::route::proxy::{FAILING_PATHS_MAX, PATH_NAME_BYTES_MAX, ProxyReport};
use shoal_model::route::traffic_poll::{Refusal, TrafficPollAnswer};
use shoal_model::{NodeId, TaskId};
use shoal_store::State;
use std::collections::BTreeSet;

const PROBLEM_BYTES_MAX: usize = 512;

/// Keeps only the routes and tasks that exist. The numbers are displayed and can trigger a traffic
/// poll, but no decision depends on them.
pub fn proxy_report(state: &State, report: ProxyReport) -> ProxyReport {
    let ProxyReport { problem, mut routes, mut tasks, mut failing_paths } = report;
    failing_paths.retain(|key, _| state.route(key).is_some());
    for paths in failing_paths.values_mut() {
        paths.truncate(FAILING_PATHS_MAX);
        for path in paths {
            path.name = Quote::new(printable_bytes(path.name.reveal(), PATH_NAME_BYTES_MAX));
        }
    }
    routes.retain(|key, _| state.route(key).is_some());
    tasks.retain(|id, _| state.task(*id).is_some());
    ProxyReport {
        problem: problem.map(|text| printable_bytes(&text, PROBLEM_BYTES_MAX)),
        routes,
        tasks,
        failing_paths,
    }
}

/// Keeps only the routes and services that exist, each with its fixed number of counters. The
/// counters may be false, so `crate::release_analysis` requires confirmation from a second node if
/// the cluster has one.
pub fn traffic_poll_answer(state: &State, answer: TrafficPollAnswer) -> TrafficPollAnswer {
    let TrafficPollAnswer { mut routes, mut services } = answer;
    routes.retain(|key, _| state.route(key).is_some());
    services.retain(|id, _| state.service(*id).is_some());
    for compared in services.values_mut() {
        for version in [&mut compared.receptions.old, &mut compared.receptions.new] {
            version
                .refusals
                .retain(|how, _| matches!(how, Refusal::Status(400..500) | Refusal::Loop));
        }
    }
    TrafficPollAnswer { routes, services }
}

/// Keeps only the tasks that exist. With this report a node can delay stopping any task, but not
/// beyond the task's connection draining timeout.
pub fn draining(state: &State, tasks: BTreeSet<TaskId>) -> BTreeSet<TaskId> {
    tasks.into_iter().filter(|id| state.task(*id).is_some()).collect()
}

/// Keeps only other nodes that exist. The result only becomes a condition about the `reporter`, and
/// no decision depends on it.
pub fn suspects(state: &State, reporter: NodeId, peers: BTreeSet<NodeId>) -> BTreeSet<NodeId> {
    peers.into_iter().filter(|id| *id != reporter && state.node(*id).is_some()).collect()
}
