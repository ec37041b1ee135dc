//! Groups the records by path, status and reason.

use super::fates::{Fates, Finding, before, end_of};
use super::reason;
use super::sight::Sight;
use crate::time::rfc3339;
use shoal_model::route::failed_requests::{Cause, FailedRequest, Kind, RequestId};
use shoal_model::route::path_pattern;
use shoal_wire::v1::failed_requests as wire;
use std::collections::BTreeMap;
use std::time::Duration;

/// The time span of log lines that is shown before and after a request.
const LOG_MARGIN: Duration = Duration::from_secs(5);

/// If more than this many paths have each failed once, they are merged into the group of
/// [`ANY_PATH`].
const SINGLE_PATHS_MAX: usize = 10;
const ANY_PATH: &str = "/**";

/// The context, other than the records, that is needed to build the response.
pub(super) struct Report<'a> {
    pub(super) sight: &'a Sight,
    pub(super) fates: &'a Fates,
    /// The name of the node that each record came from.
    pub(super) ingress: &'a BTreeMap<RequestId, String>,
    pub(super) examples: usize,
}

impl Report<'_> {
    /// Groups the records and builds the response. `records` must be sorted newest first, and
    /// already redacted for the caller.
    pub(super) fn write(&self, records: &[FailedRequest]) -> wire::FailedRequests {
        let mut groups: Vec<wire::RequestGroup> = Vec::new();
        let mut places = BTreeMap::new();
        let findings = Vec::from_iter(records.iter().map(|record| self.fates.explain(record)));
        let explained = || records.iter().zip(findings.iter().copied());
        let mut heads = Vec::from_iter(explained().map(|(record, it)| empty_group(record, it)));
        fold_scattered(records, &mut heads);
        for ((record, finding), new) in explained().zip(heads) {
            let target = (record.service_id, &record.route, &record.method, new.path.clone());
            let place =
                *places.entry((target, new.status, new.reason.clone())).or_insert_with(|| {
                    groups.push(new);
                    groups.len() - 1
                });
            let group = &mut groups[place];
            group.count = group.count.saturating_add(record.repeats).saturating_add(1);
            group.first = rfc3339(record.at);
            if group.requests.len() < self.examples {
                group.requests.push(self.request(record, finding));
            }
        }
        groups.sort_by_key(|group| group.kind);
        let left_out = records.iter().map(|record| record.others).fold(0, u64::saturating_add);
        wire::FailedRequests { groups, left_out, silent_nodes: Vec::new() }
    }

    fn request(&self, record: &FailedRequest, finding: Option<Finding>) -> wire::FailedRequest {
        let task_id = finding.map(|it| it.task_id).or(record.task_id);
        // If the request failed because there was no task, the relevant log lines are the last
        // lines of the lost task.
        let loss = finding.filter(|_| record.cause == Cause::NoTask).map(|it| it.at);
        let log = wire::LogSpan {
            since: rfc3339(before(loss.unwrap_or(record.at), LOG_MARGIN)),
            until: rfc3339(loss.unwrap_or_else(|| end_of(record)).plus(LOG_MARGIN)),
        };
        wire::FailedRequest {
            id: record.id.to_string(),
            time: rfc3339(record.at),
            path: record.path.clone(),
            duration_ms: record.duration_ms,
            release: record.version.filter(|number| *number > 0),
            task: task_id.and_then(|id| self.fates.task_name(id)),
            task_id: task_id.map(|id| id.to_string()),
            node: self.ingress.get(&record.id).cloned().unwrap_or_default(),
            log: self.sight.has(record.service_id).then_some(log),
        }
    }
}

/// Groups paths under `ANY_PATH` if many have each failed once and in the same way, as when a
/// scanner probes a site. `heads` has the group of each record.
fn fold_scattered(records: &[FailedRequest], heads: &mut [wire::RequestGroup]) {
    let mut ways = BTreeMap::<_, BTreeMap<String, Vec<usize>>>::new();
    for (index, (record, head)) in records.iter().zip(heads.iter()).enumerate() {
        if let Some(path) = &head.path {
            let way = (record.service_id, &record.route, head.status, head.reason.clone());
            ways.entry(way).or_default().entry(path.clone()).or_default().push(index);
        }
    }
    for mut paths in ways.into_values() {
        paths.retain(|_, indices| indices.len() == 1 && records[indices[0]].repeats == 0);
        if paths.len() > SINGLE_PATHS_MAX {
            for index in paths.into_values().flatten() {
                heads[index].path = Some(ANY_PATH.to_owned());
            }
        }
    }
}

fn empty_group(record: &FailedRequest, finding: Option<Finding>) -> wire::RequestGroup {
    wire::RequestGroup {
        kind: match record.kind() {
            Kind::Failed => wire::FailureKind::Failed,
            Kind::Slow => wire::FailureKind::Slow,
            Kind::Refused => wire::FailureKind::Refused,
        },
        route: record.route.clone(),
        service: record.service.clone(),
        method: record.method.clone(),
        path: record.path.as_deref().map(path_pattern::of),
        status: record.status,
        reason: reason::of(record, finding),
        ..wire::RequestGroup::default()
    }
}
