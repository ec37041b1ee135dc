//! Tests of the reasons derived for failed requests from synthetic events, and of who may see
//! request paths.

use super::fates::Fates;
use super::groups::Report;
use super::reason;
use super::sight::Sight;
use shoal_model::access::{Access, Grant, Role};
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::messages::task_access::TASK_ID_LABEL;
use shoal_model::monitoring::event::{
    Event, EventType, NODE_ID_LABEL, SERVICE_ID_LABEL, SERVICE_NAME_LABEL, Scope,
};
use shoal_model::route::failed_requests::{Cause, FailedRequest, ReadFailedRequests};
use shoal_model::{NodeId, ServiceId, TaskId, Timestamp, testing};
use std::collections::{BTreeMap, BTreeSet};

#[test]
fn a_broken_connection_is_explained_by_the_end_of_its_task() {
    let closed = |events, expected| check(Cause::ConnectionClosed, events, expected);
    closed("110 container oom, 110 task crashed exitCode=137 oom=true", "task was killed for lack");
    closed("110 task crashed exitCode=3, 112 task crashed exitCode=4", "exit code 3");
    closed("111 task crashed oom=true", "a response, and shortly afterwards it was killed");
    closed("111 task crashed exitCode=3, 112 task failed", "exit code 3");
    closed("900 task crashed exitCode=3 exitedAt=1970-01-01T00:01:50Z", "exit code 3");
    closed("109 task unready, 110 task crashed unhealthy=true", "it was unhealthy");
    closed("112 container oom, 130 task crashed unhealthy=true", "had a process killed");
    check(Cause::GaveUp, "130 task crashed unhealthy=true", "it was unhealthy");
    closed("114 container oom shortage=server", "process killed for lack of memory (its node");
    closed("50 service update updatestate.new=updating, 101 task stopping", "for a release");
    closed("101 node update availability.new=drain, 101 task stopping", "node was drained");
    closed("50 service update updatestate.new=completed, 101 task stopping", "told to stop");
    check(Cause::Unreachable, "115 node update state.new=down", "node that went down");
}

#[test]
fn what_happened_at_another_time_or_cannot_be_the_cause_is_not_blamed() {
    for (cause, events) in [
        (Cause::ConnectionClosed, "90 task crashed exitCode=3, 99 task ready"),
        (Cause::ConnectionClosed, "120 task crashed exitCode=3, 125 container oom"),
        (Cause::ConnectionClosed, "111 task stopping, 120 node update state.new=down"),
        (Cause::TaskAnswered, "111 container oom, 111 task crashed exitCode=137 oom=true"),
        (Cause::Unreachable, "10 node update state.new=down, 20 node update state.new=ready"),
        (Cause::ConnectionClosed, "99 task crashed exitCode=3 readyAgain=true"),
        (
            Cause::NoTask,
            "5 service update updatestate.new=updating, 9 task stopping, \
             20 service update updatestate.new=completed",
        ),
        (Cause::NoTask, "10 task crashed exitCode=3, 20 task ready"),
        (Cause::NoTask, "10 node update state.new=down, 200 task running"),
    ] {
        assert_eq!(
            explained(&request(cause), events),
            reason::of(&request(cause), None),
            "{events}"
        );
    }
}

#[test]
fn a_request_without_a_task_names_the_loss_of_the_last_one_but_not_of_a_namesake() {
    let crash = "10 task crashed exitCode=3, 11 task failed";
    check(Cause::NoTask, crash, "no task was ready: the last one crashed with exit code 3");
    check(Cause::NoTask, "10 task unready", "failing its health check");
    check(Cause::NoTask, "10 task rejected", "could not be started");
    check(Cause::NoTask, "5 task running, 10 node update state.new=down", "node that went down");
    let namesake = FailedRequest { service_id: ServiceId::from_bits(9), ..request(Cause::NoTask) };
    assert_eq!(explained(&namesake, crash), "no task was ready");
}

#[test]
fn a_worker_has_no_say_about_the_tasks_of_other_nodes() {
    let records = [request(Cause::ConnectionClosed)];
    let mut fates = Fates::new(&records);
    for line in ["110 container oom", "110 task crashed exitCode=3"] {
        fates.add_event(&event(line), NodeId::from_bits(9), false);
    }
    assert!(fates.explain(&records[0]).is_none());
}

#[test]
fn a_viewer_learns_nothing_of_paths_from_filters_or_groups() {
    let grant = |role, stack: &str| Grant::new(role, vec![stack.parse().unwrap()]);
    let access = Access::new("ann", [grant(Role::Viewer, "shop"), grant(Role::Deployer, "blog")]);
    let services = [(1, "shop"), (2, "blog")].map(|(id, stack)| {
        let mut spec = testing::mounting("web", &[]);
        spec.labels.insert(STACK_LABEL.to_owned(), stack.to_owned());
        testing::service(ServiceId::from_bits(id), spec)
    });
    let sight = Sight::new(&access, &services, true);
    let guess = ReadFailedRequests { path: Some("/a".to_owned()), ..Default::default() };
    assert_eq!(sight.confine(guess).unwrap().services, Some(BTreeSet::from([services[1].id])));
    let records = [(1, "/a"), (1, "/b"), (2, "/a/1"), (2, "/a/2"), (2, "/b")].map(|(id, path)| {
        let (service_id, path) = (ServiceId::from_bits(id), Some(path.to_owned()));
        sight.visible(FailedRequest {
            service_id,
            path,
            repeats: 1,
            ..request(Cause::TaskAnswered)
        })
    });
    let (fates, ingress) = (&Fates::default(), &BTreeMap::new());
    let groups = Report { sight: &sight, fates, ingress, examples: 1 }.write(&records).groups;
    let rows = Vec::from_iter(groups.iter().map(|it| (it.path.as_deref(), it.count)));
    assert_eq!(rows, [(None, 4), (Some("/a/*"), 4), (Some("/b"), 2)]);
}

#[test]
fn a_flood_of_different_paths_is_one_group() {
    let paths = ('a'..='z').chain(['z']).map(|letter| Some(format!("/{letter}")));
    let records = Vec::from_iter(paths.map(|path| FailedRequest { path, ..request(Cause::Slow) }));
    let sight = &Sight::new(&Access::root(), &[], true);
    let (fates, ingress) = (&Fates::default(), &BTreeMap::new());
    let groups = Report { sight, fates, ingress, examples: 1 }.write(&records).groups;
    let rows = Vec::from_iter(groups.iter().map(|it| (it.path.as_deref(), it.count)));
    assert_eq!(rows, [(Some("/**"), 25), (Some("/z"), 2)]);
}

fn check(cause: Cause, events: &str, expected: &str) {
    let reason = explained(&request(cause), events);
    assert!(reason.contains(expected), "{events}: {reason}");
}

fn explained(record: &FailedRequest, events: &str) -> String {
    let mut fates = Fates::new(std::slice::from_ref(record));
    for line in events.split(", ") {
        fates.add_event(&event(line), NodeId::from_bits(1), true);
    }
    reason::of(record, fates.explain(record))
}

/// Returns a failed request that starts at second 100 and ends at second 110.
fn request(cause: Cause) -> FailedRequest {
    FailedRequest {
        at: Timestamp::from_seconds(100),
        duration_ms: 10_000,
        service_id: ServiceId::from_bits(1),
        service: "web".to_owned(),
        status: Some(502),
        cause,
        task_id: (cause != Cause::NoTask).then(|| TaskId::from_bits(1)),
        node_id: Some(NodeId::from_bits(1)),
        ..FailedRequest::default()
    }
}

/// Reads `SECOND TYPE ACTION KEY=VALUE…`.
fn event(line: &str) -> Event {
    let words = Vec::from_iter(line.split(' '));
    let (task, node) = (TaskId::from_bits(1).to_string(), NodeId::from_bits(1).to_string());
    let (kind, scope, id) = match words[1] {
        "container" => (EventType::Container, Scope::Local, ""),
        "service" => (EventType::Service, Scope::Swarm, ""),
        "node" => (EventType::Node, Scope::Swarm, node.as_str()),
        _ => (EventType::Task, Scope::Swarm, task.as_str()),
    };
    let event = Event::new(kind, words[2], id, Timestamp::from_seconds(words[0].parse().unwrap()))
        .with("name", "web")
        .with(SERVICE_NAME_LABEL, "web")
        .with(SERVICE_ID_LABEL, ServiceId::from_bits(1).to_string())
        .with(TASK_ID_LABEL, &task)
        .with(NODE_ID_LABEL, &node);
    let pairs = words[3..].iter().map(|word| word.split_once('=').unwrap());
    Event { scope, ..pairs.fold(event, |event, (key, value)| event.with(key, value)) }
}
