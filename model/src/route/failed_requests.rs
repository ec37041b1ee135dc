//! The records of failed and very slow requests. Proxies make them, and their nodes keep them for
//! a week. See docs/reference/proxy.md.
//!
//! A record contains no query, header, body or client address. When there are too many records,
//! [`thin`] chooses which to keep, and the kept records carry counts of the dropped ones.

use crate::primitives::error::printable_bytes;
use crate::route::path_pattern;
use crate::rpc::query::NodeQuery;
use crate::rpc::{ErrorCode, Method, RpcError};
use crate::{NodeId, ServiceId, TaskId, Timestamp};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use crate::primitives::id::RequestId;

/// How long a node keeps a record.
pub const KEEP: Duration = Duration::from_secs(7 * 24 * 3_600);
/// A request is slow if the client has waited this long for the task.
pub const SLOW_AFTER: Duration = Duration::from_secs(5);
/// The maximum number of records in one node's answer.
pub const ANSWER_RECORDS_MAX: usize = 1_000;
/// The maximum length of a recorded path. A longer path is truncated.
pub const PATH_BYTES_MAX: usize = 256;
/// The maximum length of a recorded HTTP method. A longer method is truncated.
pub const METHOD_BYTES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 512;

/// The attributes by which [`thin`] groups records, from most to least important.
const DISTINCTIONS: [fn(&FailedRequest) -> Group; 6] = [
    |request| Group::Route(request.service_id, request.route.clone()),
    |request| Group::Kind(request.kind()),
    |request| Group::Cause(request.cause, request.status),
    |request| Group::Hour(request.at.seconds() / 3_600),
    |request| Group::Path(request.method.clone(), request.path.as_deref().map(path_pattern::of)),
    |request| Group::Version(request.version),
];

/// One request that failed, was refused or was very slow.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FailedRequest {
    pub id: RequestId,
    /// When the request arrived, by the clock of the ingress node.
    pub at: Timestamp,
    /// The time until the response head arrived, or until the request failed.
    pub duration_ms: u64,
    /// `HOST[/PATH]`.
    pub route: String,
    pub service_id: ServiceId,
    /// The name of the route's service.
    pub service: String,
    pub method: String,
    /// `None` if the route [hides its paths](crate::route::RouteOptions::hides_paths).
    pub path: Option<String>,
    /// The status of the response. `None` if the client left before there was one.
    pub status: Option<u16>,
    pub cause: Cause,
    /// The task that the cause refers to. `None` if the request was not sent to any task.
    pub task_id: Option<TaskId>,
    /// The node of the task in `task_id`.
    pub node_id: Option<NodeId>,
    /// The [version](crate::Task::version) of the task in `task_id`.
    pub version: Option<u64>,
    /// The number of earlier requests that were dropped and had the same route, cause, status,
    /// hour, method, path pattern and version as this one.
    pub repeats: u64,
    /// The number of dropped records that have no similar kept record to count them in `repeats`.
    /// They count towards totals, but not towards this record's path.
    pub others: u64,
}

/// The failure as the proxy observed it. Only a task's node knows why the task behaved that way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum Cause {
    /// The task itself answered with this status.
    #[default]
    TaskAnswered,
    /// The task responded successfully, but only after [`SLOW_AFTER`].
    Slow,
    /// The response came only after [`SLOW_AFTER`], and the request spent most of that time waiting
    /// for a task to accept it.
    Held,
    /// The service had no ready task for as long as the request was held.
    NoTask,
    /// The service is scaled to zero.
    Stopped,
    /// The task refused the connection at the route's port, or failed the handshake of TLS.
    ConnectionRefused,
    /// No packet came back from the task's machine.
    Unreachable,
    /// The task took the request, and closed the connection without an answer.
    ConnectionClosed,
    /// The task's response was not valid HTTP.
    InvalidAnswer,
    /// The task did not answer within the proxy's limit.
    TimedOut,
    /// The task sent a status, and its body then broke off.
    BrokenBody,
    /// The client disconnected while waiting for the task's response, or for the rest of a page.
    GaveUp,
    /// The ingress node had no port, descriptor or memory for a connection.
    ProxyExhausted,
    /// The route's login could not be checked.
    LoginUnavailable,
    /// The proxy can't use one of the route's options.
    BrokenRoute,
    /// The route's password or forward authentication refused the client.
    LoginRefused,
    /// The route is closed, or does not allow the client's address or scheme.
    NotAllowed,
    /// The client was over a limit on the rate or the number of its requests.
    RateLimited,
    /// The request's body was over the route's limit.
    BodyTooLarge,
    /// The request was malformed, or its body stopped coming.
    BadRequest,
}

/// The severity of a request's outcome.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Kind {
    /// The request got a 5xx status, or no complete response.
    Failed,
    Slow,
    /// The request got a 4xx status, as most requests from scanners do.
    Refused,
}

/// Asks a node for its records that match all of these fields, newest first. They are thinned to
/// [`ANSWER_RECORDS_MAX`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ReadFailedRequests {
    pub since: Option<Timestamp>,
    pub until: Option<Timestamp>,
    /// `None`: all services, also removed ones.
    pub services: Option<BTreeSet<ServiceId>>,
    /// Matches one route or, if only a host is given, all routes of that host.
    pub route: Option<String>,
    /// Matches a prefix of the request's path, or of the path's pattern.
    pub path: Option<String>,
    /// The lowest and the highest status.
    pub statuses: Option<(u16, u16)>,
    /// The kinds of outcome to match. An empty set matches all kinds.
    pub kinds: BTreeSet<Kind>,
    pub id: Option<RequestId>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Group {
    Route(ServiceId, String),
    Kind(Kind),
    Cause(Cause, Option<u16>),
    Hour(i64),
    Path(String, Option<String>),
    Version(Option<u64>),
}

impl FailedRequest {
    /// The severity of the request's outcome.
    pub const fn kind(&self) -> Kind {
        match (self.cause, self.status) {
            (Cause::Slow | Cause::Held, _) => Kind::Slow,
            (_, Some(400..=499)) => Kind::Refused,
            _ => Kind::Failed,
        }
    }

    /// Returns the record with its strings truncated and sanitized for display.
    #[must_use]
    pub fn checked(self) -> Self {
        Self {
            route: printable_bytes(&self.route, NAME_BYTES_MAX),
            service: printable_bytes(&self.service, NAME_BYTES_MAX),
            method: printable_bytes(&self.method, METHOD_BYTES_MAX),
            path: self.path.as_deref().map(|path| printable_bytes(path, PATH_BYTES_MAX)),
            ..self
        }
    }
}

impl ReadFailedRequests {
    /// Whether the record matches this query.
    pub fn wants(&self, request: &FailedRequest) -> bool {
        let has_route =
            |route: &str| request.route == route || request.route.split('/').next() == Some(route);
        let has_path = |start: &str| {
            let path = request.path.as_deref();
            path.is_some_and(|it| it.starts_with(start) || path_pattern::of(it).starts_with(start))
        };
        let has_status = |(lowest, highest): (u16, u16)| {
            request.status.is_some_and(|status| (lowest..=highest).contains(&status))
        };
        let ended = request.at.plus(Duration::from_millis(request.duration_ms));
        self.since.is_none_or(|since| ended >= since)
            && self.until.is_none_or(|until| request.at <= until)
            && self.services.as_ref().is_none_or(|ids| ids.contains(&request.service_id))
            && self.id.is_none_or(|id| id == request.id)
            && (self.kinds.is_empty() || self.kinds.contains(&request.kind()))
            && self.statuses.is_none_or(has_status)
            && self.route.as_deref().is_none_or(has_route)
            && self.path.as_deref().is_none_or(has_path)
    }
}

impl NodeQuery for ReadFailedRequests {
    const METHOD: Method = Method::FailedRequests;
    type Request = Self;
    type Frame = Vec<FailedRequest>;
    type Answer = Vec<FailedRequest>;

    fn deadline(&self) -> Duration {
        Duration::from_secs(15)
    }

    fn asks_down_node(&self) -> bool {
        false
    }

    fn request(&self) -> Self {
        self.clone()
    }

    fn check(&self, frame: Self::Frame) -> Result<Self::Answer, RpcError> {
        if frame.len() > ANSWER_RECORDS_MAX {
            return Err(RpcError::new(
                ErrorCode::Unavailable,
                "the node returned too many request records",
            ));
        }
        Ok(frame.into_iter().map(FailedRequest::checked).filter(|it| self.wants(it)).collect())
    }
}

/// The number of requests that the records represent, including those whose records were dropped.
pub fn total(records: &[FailedRequest]) -> u64 {
    records.iter().flat_map(|it| [1, it.repeats, it.others]).fold(0, u64::saturating_add)
}

/// Keeps at most `records_max` records, but at least one, newest first. Their [`total`] is
/// unchanged.
///
/// The routes share the space equally, and space that one route does not need goes to the others.
/// Within a route, the space is divided in the same way by kind, and then by cause, hour, path and
/// version. So a flood of failures displaces only its own records, and a rare failure is kept.
pub fn thin(records: Vec<FailedRequest>, records_max: usize) -> Vec<FailedRequest> {
    let mut kept = share_space(records, records_max.max(1), 0);
    kept.sort_by_key(|request| Reverse(request.at));
    kept
}

/// Divides `space` among records that are equal in the first `depth` of the [`DISTINCTIONS`].
fn share_space(records: Vec<FailedRequest>, space: usize, depth: usize) -> Vec<FailedRequest> {
    if records.len() <= space {
        return records;
    }
    let Some(group_of) = DISTINCTIONS.get(depth) else { return spread(records, space) };
    let mut groups = BTreeMap::<Group, Vec<FailedRequest>>::new();
    for request in records {
        groups.entry(group_of(&request)).or_default().push(request);
    }
    let mut groups = Vec::from_iter(groups.into_values());
    let left_out = split_off_surplus(&mut groups, space);
    groups.sort_by_key(|group| Reverse(group.len()));
    let mut kept: Vec<FailedRequest> = Vec::new();
    while let Some(smallest) = groups.pop() {
        let share = (space - kept.len()) / (groups.len() + 1);
        kept.extend(share_space(smallest, share, depth + 1));
    }
    // A record that is left out is counted by the next kept record in time, so that a query for the
    // time before a flood does not include the flood's count.
    kept.sort_by_key(|request| request.at);
    for gone in left_out.iter().flatten() {
        let next = kept.partition_point(|it| it.at < gone.at).min(kept.len().saturating_sub(1));
        if let Some(next) = kept.get_mut(next) {
            next.others = next.others.saturating_add(total(std::slice::from_ref(gone)));
        }
    }
    kept
}

/// Keeps at most `space` groups, and returns the others. Half of the space goes to the most
/// frequent groups. The rest is filled round-robin by minute, so that a flood of distinct paths
/// does not displace what came before or after it.
fn split_off_surplus(
    groups: &mut Vec<Vec<FailedRequest>>,
    space: usize,
) -> Vec<Vec<FailedRequest>> {
    if groups.len() <= space {
        return Vec::new();
    }
    let began = |group: &[FailedRequest]| group.iter().map(|it| it.at).min().unwrap_or_default();
    groups.sort_by_cached_key(|group| {
        let count = group.iter().map(|it| it.repeats).fold(group.len() as u64, u64::saturating_add);
        Reverse((count, began(group)))
    });
    let mut rest = groups.split_off(space.div_ceil(2));
    rest.sort_by_cached_key(|group| began(group));
    let mut turns = BTreeMap::<i64, usize>::new();
    let mut queue = Vec::new();
    for group in rest {
        let turn = turns.entry(began(&group).seconds() / 60).or_default();
        *turn += 1;
        queue.push((*turn, group));
    }
    queue.sort_by_key(|(turn, _)| *turn);
    groups.extend(queue.into_iter().map(|(_, group)| group));
    groups.split_off(space)
}

/// Thins out more than `space` similar records. Keeps `space` of them: the last, the first, and
/// others evenly spaced in between.
fn spread(mut records: Vec<FailedRequest>, space: usize) -> Vec<FailedRequest> {
    records.sort_by_key(|request| Reverse(request.at));
    let steps = records.len() - 1;
    let mut kept: Vec<FailedRequest> = Vec::new();
    for (index, request) in records.into_iter().enumerate() {
        match kept.get_mut(index * (space - 1) / steps) {
            Some(later) => {
                later.repeats = later.repeats.saturating_add(request.repeats).saturating_add(1);
                later.others = later.others.saturating_add(request.others);
            }
            None => kept.push(request),
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_loses_only_its_own_records_and_all_are_counted() {
        let rare = [
            request("b.test", "/order/1", 502, 4_000),
            request("a.test", "/order/1", 502, 0),
            request("a.test", "/order/1", 500, 4_000),
            request("a.test", "/cart", 502, 4_000),
            request("a.test", "/upload", 413, 4_000),
        ];
        let mut kept = rare.to_vec();
        for second in 4_000..4_500 {
            let scanned = format!("/a{}/b{}", second / 100, second % 100);
            kept.push(request("a.test", &scanned, 404, second));
            kept.push(request("a.test", &format!("/order/{second}"), 502, second));
            kept = thin(kept, 20);
        }
        assert_eq!((kept.len(), total(&kept)), (20, 1_005));
        assert!(rare.iter().all(|request| kept.contains(request)), "{kept:#?}");
        kept.retain(|request| request.status == Some(502) && !rare.contains(request));
        assert_eq!(kept.iter().map(|request| 1 + request.repeats).sum::<u64>(), 500);
        let ends = [kept.first(), kept.last()].map(|request| request.unwrap().at.seconds());
        assert_eq!(ends, [4_499, 4_000]);
        assert_eq!(total(&thin(kept, 0)), 500);
    }

    #[test]
    fn floods_of_new_paths_spare_the_same_failure_before_and_between_them() {
        let rare = [request("a.test", "/cart", 502, 0), request("a.test", "/pay", 502, 150)];
        let mut kept = rare.to_vec();
        for second in (1..120).chain(180..300) {
            let path = format!("/a{}/b{}", second / 100, second % 100);
            kept.extend(vec![request("a.test", &path, 502, second); 2]);
            kept = thin(kept, 20);
        }
        assert!(rare.iter().all(|rare| kept.iter().any(|it| it.path == rare.path)), "{kept:#?}");
    }

    #[test]
    fn a_flood_is_not_counted_at_a_time_before_it() {
        let mut records = vec![request("a.test", "/cart", 502, 0); 3];
        records.extend((60..99).map(|at| request("a.test", &format!("/a{at}"), 502, at)));
        let mut kept = thin(records, 10);
        assert_eq!(total(&kept), 42);
        kept.retain(|it| it.at.seconds() < 60);
        assert_eq!(total(&kept), 3);
    }

    #[test]
    fn an_answer_has_only_what_was_asked_for_and_no_control_character() {
        let question = ReadFailedRequests {
            route: Some("a.test".to_owned()),
            path: Some("/order/*".to_owned()),
            statuses: Some((500, 599)),
            since: Some(Timestamp::from_seconds(5)),
            ..ReadFailedRequests::default()
        };
        let frame = vec![
            request("a.test/order", "/order/1/\x1b", 502, 5),
            request("a.test.example", "/order/1", 502, 5),
            request("a.test", "/cart", 502, 5),
            request("a.test", "/order/1", 404, 5),
            request("a.test", "/order/1", 502, 4),
        ];
        let answer = question.check(frame).unwrap();
        assert_eq!(Vec::from_iter(answer.iter().map(|it| it.route.as_str())), ["a.test/order"]);
        assert!(!answer[0].path.as_ref().unwrap().contains('\x1b'));
    }

    fn request(route: &str, path: &str, status: u16, second: i64) -> FailedRequest {
        FailedRequest {
            route: route.to_owned(),
            path: Some(path.to_owned()),
            status: Some(status),
            at: Timestamp::from_seconds(second),
            ..FailedRequest::default()
        }
    }
}
