//! The proxies' traffic counters, as their nodes report them. They are kept only in the leader's
//! memory.

use shoal_model::route::RouteKey;
use shoal_model::route::proxy::{FailingPaths, ProxyReport, REPORT_PERIOD, TaskCounters};
use shoal_model::route::traffic_poll::Counts;
use shoal_model::{NodeId, TaskId};
use std::collections::BTreeMap;
use tokio::time::Instant;

/// The totals over all proxies. Each proxy counts from its own start.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Traffic {
    pub routes: BTreeMap<RouteKey, RouteTraffic>,
    pub tasks: BTreeMap<TaskId, TaskCounters>,
    /// The ingress nodes whose proxy does not serve, with the reason.
    pub problems: BTreeMap<NodeId, String>,
}

/// The requests of one route.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RouteTraffic {
    pub requests: u64,
    /// Answers with a status of 5xx, and requests whose clients gave up waiting.
    pub errors: u64,
    /// The rate of the last few seconds, rounded up.
    pub per_second: u64,
}

/// A node's last report.
#[derive(Debug)]
pub(super) struct NodeTraffic {
    report: ProxyReport,
    at: Instant,
    /// The counters of each route in the node's previous report. Without a previous report no rate
    /// can be computed.
    earlier: Option<BTreeMap<RouteKey, TaskCounters>>,
}

impl NodeTraffic {
    /// Combines a node's new report with its `last` one. A proxy drops the counters of a task that
    /// leaves rotation, so the task's last counts are kept here for as long as `exists` is true for
    /// the task.
    pub(super) fn after(
        last: Option<Self>,
        mut report: ProxyReport,
        exists: impl Fn(TaskId) -> bool,
        now: Instant,
    ) -> Self {
        for (id, counted) in last.iter().flat_map(|it| &it.report.tasks).filter(|it| exists(*it.0))
        {
            report.tasks.entry(*id).or_insert(*counted);
        }
        Self { report, at: now, earlier: last.map(|last| last.report.routes) }
    }

    pub(super) const fn failing_paths(&self) -> &FailingPaths {
        &self.report.failing_paths
    }

    /// The request counts between this report and `next`, for the routes that had failed requests.
    pub(super) fn failures_until(&self, next: &ProxyReport) -> Vec<(RouteKey, Counts)> {
        let failures = next.routes.iter().filter_map(|(key, counted)| {
            let before = self.report.routes.get(key).copied().unwrap_or_default();
            let sent = counted.requests.saturating_sub(before.requests);
            let failed = counted.errors.saturating_sub(before.errors);
            let served = sent.saturating_sub(failed);
            (failed > 0).then(|| (key.clone(), Counts { sent, served, failed }))
        });
        failures.collect()
    }

    /// The number of a route's requests between the node's last two reports, or zero if the last
    /// report is old. A node checks its counters once per period and reports only changes, so no
    /// report means no requests.
    fn recent(&self, key: &RouteKey, requests: u64, now: Instant) -> u64 {
        let earlier = self.earlier.as_ref().filter(|_| now < self.at + 2 * REPORT_PERIOD);
        earlier.map_or(0, |earlier| {
            requests.saturating_sub(earlier.get(key).map_or(0, |it| it.requests))
        })
    }
}

impl Traffic {
    pub(super) fn of<'a>(
        nodes: impl Iterator<Item = (NodeId, &'a NodeTraffic)>,
        now: Instant,
    ) -> Self {
        let mut all = Self::default();
        let add = |sum: &mut u64, more: u64| *sum = sum.saturating_add(more);
        for (node_id, node) in nodes {
            all.problems.extend(node.report.problem.clone().map(|problem| (node_id, problem)));
            for (key, counted) in &node.report.routes {
                let sum = all.routes.entry(key.clone()).or_default();
                add(&mut sum.requests, counted.requests);
                add(&mut sum.errors, counted.errors);
                add(&mut sum.per_second, node.recent(key, counted.requests, now));
            }
            for (id, counted) in &node.report.tasks {
                let sum = all.tasks.entry(*id).or_default();
                add(&mut sum.requests, counted.requests);
                add(&mut sum.errors, counted.errors);
            }
        }
        for sum in all.routes.values_mut() {
            sum.per_second = sum.per_second.div_ceil(REPORT_PERIOD.as_secs());
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_add_up_without_overflow_and_the_rate_ends_with_the_reports() {
        let key: RouteKey = "shop.test".parse().unwrap();
        let report = |requests| ProxyReport {
            routes: [(key.clone(), TaskCounters { requests, errors: 1 })].into(),
            ..ProxyReport::default()
        };
        let now = Instant::now();
        let first = |requests| NodeTraffic::after(None, report(requests), |_| true, now);
        let busy = NodeTraffic::after(Some(first(100)), report(140), |_| true, now);
        let sum = |other: &NodeTraffic, at| {
            let nodes = [(NodeId::from_bits(1), &busy), (NodeId::from_bits(2), other)];
            Traffic::of(nodes.into_iter(), at).routes[&key]
        };
        assert_eq!(sum(&first(7), now), RouteTraffic { requests: 147, errors: 2, per_second: 20 });
        assert_eq!(sum(&first(7), now + 2 * REPORT_PERIOD).per_second, 0);
        assert_eq!(sum(&first(u64::MAX), now).requests, u64::MAX);
    }
}
