//! The rules for what an ingress node says about its proxy.

use super::text::printable;
use crate::store::State;
use shoal_model::ingress::ProxyReport;

const PROBLEM_BYTES_MAX: usize = 512;

/// Keeps only the routes and tasks that exist. The numbers are only shown, and nothing is decided by them.
pub(crate) fn proxy_report(state: &State, report: ProxyReport) -> ProxyReport {
    let ProxyReport { problem, mut routes, mut tasks } = report;
    routes.retain(|key, _| state.route(key).is_some());
    tasks.retain(|id, _| state.task(*id).is_some());
    ProxyReport { problem: problem.map(|text| printable(&text, PROBLEM_BYTES_MAX)), routes, tasks }
}
