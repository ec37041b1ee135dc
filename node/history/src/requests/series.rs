//! Aggregates request samples into a node's partial result, and merges the partial results of all
//! nodes into one response. Does no I/O.

use crate::usage::Span;
use serde::{Deserialize, Serialize};
use shoal_model::primitives::error::printable;
use shoal_model::route::proxy::DURATION_BOUNDS_MS;
use shoal_model::route::request_counts::{RequestCounts, RequestSubject};
use shoal_wire::v1::route_traffic::{DurationBucket, RouteTraffic, TrafficSeries, TrafficTotal};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of routes and versions in one response. That many series, with all their time
/// steps, fit into one frame from a worker.
const SERIES_MAX: usize = 100;
/// Route and service names are truncated to this many characters.
const NAME_CHARS_MAX: usize = 255;
/// How long a client must have waited for its abandoned request to count as unanswered. One that
/// leaves sooner has probably just gone to another page. This is one of [`DURATION_BOUNDS_MS`].
const PATIENCE_MS: u64 = 2_500;

/// The query that is sent to a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Query {
    /// `HOST` for all routes of a host, or `HOST/PATH` for those at and below that path.
    pub route: Option<String>,
    /// The name of a service.
    pub service: Option<String>,
    pub span: Span,
    /// The names of the services that the caller may see, or `None` if it may see all.
    pub visible: Option<BTreeSet<String>>,
}

/// The request counts of each time step that had any requests.
type Steps = BTreeMap<usize, RequestCounts>;

/// One node's partial result. It is self-reported, and so not trusted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    series: Vec<(Arc<RequestSubject>, Steps)>,
    /// Whether the series with the fewest requests were left out.
    is_truncated: bool,
}

impl Query {
    pub(super) fn wants(&self, subject: &RequestSubject) -> bool {
        // The name of a route that comes from Traefik labels may contain more than a host and a
        // path. So a leading `http://` is ignored, and `$` or `[` may follow the host and path.
        let name = subject.route.trim_start_matches("http://");
        let is_below = |wanted: &String| {
            let rest = name.strip_prefix(wanted.as_str());
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', '$', '[']))
        };
        self.route.as_ref().is_none_or(is_below)
            && self.service.as_ref().is_none_or(|wanted| *wanted == subject.service)
            && self.visible.as_ref().is_none_or(|names| names.contains(&subject.service))
    }
}

/// Sums request counts. Memory use grows with the requests that were recorded, not with the number
/// of names times the number of steps.
#[derive(Default)]
pub(super) struct Fold(BTreeMap<Arc<RequestSubject>, Steps>);

impl Fold {
    pub(super) fn count(
        &mut self,
        subject: Arc<RequestSubject>,
        step: usize,
        counts: &RequestCounts,
    ) {
        self.0.entry(subject).or_default().entry(step).or_default().include(counts);
    }

    /// Keeps the series with the most requests, in the order of their subjects.
    pub(super) fn finish(self) -> Share {
        let mut series = Vec::from_iter(self.0);
        let is_truncated = series.len() > SERIES_MAX;
        series.sort_by_cached_key(|(_, steps)| Reverse(sum(steps).requests()));
        series.truncate(SERIES_MAX);
        series.sort_by(|one, other| one.0.cmp(&other.0));
        Share { series, is_truncated }
    }
}

/// Returns the subject with its names truncated and made safe to display.
pub(super) fn checked_subject(subject: &RequestSubject) -> RequestSubject {
    RequestSubject {
        route: printable(&subject.route, NAME_CHARS_MAX),
        service: printable(&subject.service, NAME_CHARS_MAX),
        version: subject.version,
    }
}

/// Sums the partial results of the nodes. Whatever they contain, the result has columns of the
/// right length, a bounded number of series, and printable names.
pub fn merge(query: &Query, shares: Vec<Share>) -> RouteTraffic {
    let points = query.span.points();
    let was_truncated = shares.iter().any(|share| share.is_truncated);
    let mut fold = Fold::default();
    for (subject, steps) in shares.iter().flat_map(|share| share.series.iter().take(SERIES_MAX)) {
        let subject = Arc::new(checked_subject(subject));
        for (step, counts) in steps.range(..points) {
            fold.count(Arc::clone(&subject), *step, counts);
        }
    }
    let all = fold.finish();
    RouteTraffic {
        times: (1..=points).map(|steps| query.span.after(steps)).collect(),
        step_seconds: query.span.step_s(),
        series: all.series.iter().map(|(subject, steps)| columns(subject, steps, points)).collect(),
        truncated: was_truncated || all.is_truncated,
        silent_nodes: Vec::new(),
    }
}

fn columns(subject: &RequestSubject, steps: &Steps, points: usize) -> TrafficSeries {
    let each = || (0..points).map(|step| steps.get(&step).map(total));
    TrafficSeries {
        route: subject.route.clone(),
        service: subject.service.clone(),
        version: subject.version,
        total: total(&sum(steps)),
        durations: buckets(&sum(steps)),
        requests: each().map(|step| step.map_or(0, |step| step.requests)).collect(),
        errors: each().map(|step| step.map_or(0, |step| step.errors)).collect(),
        unanswered: (0..points).map(|step| steps.get(&step).map_or(0, unanswered)).collect(),
        p95_ms: each().map(|step| step.map(|step| step.p95_ms)).collect(),
    }
}

fn buckets(counts: &RequestCounts) -> Vec<DurationBucket> {
    let longest_ms = counts.duration_max_us.div_ceil(1_000);
    let bounds = DURATION_BOUNDS_MS.into_iter().chain([u64::MAX]);
    let filled = counts.durations.into_iter().zip(bounds).filter(|(requests, _)| *requests > 0);
    filled.map(|(requests, end)| DurationBucket { max_ms: end.min(longest_ms), requests }).collect()
}

/// Returns an upper bound on the number of requests that were both abandoned and slow. The counts
/// don't record the exact overlap.
fn unanswered(counts: &RequestCounts) -> u64 {
    let quick = DURATION_BOUNDS_MS.partition_point(|bound| *bound <= PATIENCE_MS);
    counts.durations.into_iter().skip(quick).fold(0, u64::saturating_add).min(counts.abandoned)
}

fn sum(steps: &Steps) -> RequestCounts {
    let mut sum = RequestCounts::default();
    steps.values().for_each(|counts| sum.include(counts));
    sum
}

fn total(counts: &RequestCounts) -> TrafficTotal {
    let [.., client_errors, errors] = counts.responses;
    TrafficTotal {
        requests: counts.requests(),
        client_errors,
        errors,
        abandoned: counts.abandoned,
        mean_us: counts.duration_sum_us.checked_div(counts.requests()).unwrap_or(0),
        p50_ms: counts.percentile_ms(50),
        p95_ms: counts.percentile_ms(95),
        p99_ms: counts.percentile_ms(99),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn a_request_is_unanswered_if_its_client_left_after_seconds() {
        for (status, ms, expected) in
            [(None, 9_990, 1), (None, 2_501, 1), (None, 2_500, 0), (Some(200), 30_000, 0)]
        {
            let counts = RequestCounts::one(status, Duration::from_millis(ms));
            assert_eq!(unanswered(&counts), expected, "{status:?} after {ms} ms");
        }
    }

    #[test]
    fn a_hostile_share_is_cut_to_shape() {
        let counts = RequestCounts {
            responses: [u64::MAX; 5],
            durations: [u64::MAX; 12],
            ..RequestCounts::default()
        };
        let series = |number| {
            let subject = RequestSubject {
                route: format!("\x1b[2J{number}"),
                service: String::new(),
                version: None,
            };
            (Arc::new(subject), Steps::from([(1, counts), (usize::MAX, counts)]))
        };
        let share = Share { series: (0..1_000).map(series).collect(), is_truncated: false };
        let query = Query { route: None, service: None, span: Span::new(20, 20, 2), visible: None };
        let merged = merge(&query, vec![share.clone(), share]);
        assert_eq!(merged.series.len(), SERIES_MAX);
        assert!(
            merged
                .series
                .iter()
                .all(|row| row.requests == [0, u64::MAX] && !row.route.contains('\x1b'))
        );
    }
}
