//! The records for proxies, and who gets them.

use super::world::{create, network_id, node_id, route};
use super::{Fixture, task_key};
use shoal_model::cluster::Redacted;
use shoal_model::ingress::certificate::{Certificate, CertificateSource, Challenge, Order};
use shoal_model::messages::netstate::{NetState, ProxyRecords};
use shoal_model::route::proxy::{ProxyReport, TaskCounters};
use shoal_model::store::command::Object;
use shoal_model::{CertificateId, Meta, TaskId, TaskState, Timestamp, codec};
use std::collections::BTreeSet;

/// Node 3 is an ingress node without any task. Service 1 has a route, and a task on node 1.
fn fixture() -> Fixture {
    let mut fixture = Fixture::with_two_networks();
    assert!(fixture.world.set_ingress(3, true));
    settle(&mut fixture);
    assert_eq!(fixture.received(3).proxy, ProxyRecords::default(), "there is no route yet");
    assert!(fixture.world.set_routes(1, vec![route(1, None)]));
    settle(&mut fixture);
    fixture
}

fn settle(fixture: &mut Fixture) {
    for number in 1..=3 {
        fixture.settle(number);
        fixture.assert_received(number);
    }
}

#[test]
fn a_proxy_learns_the_networks_behind_its_routes_and_their_guards_only() {
    let mut fixture = fixture();
    let networks =
        |fixture: &Fixture| fixture.received(3).networks.keys().copied().collect::<Vec<_>>();
    assert_eq!(networks(&fixture), [network_id(2)]);
    assert!(fixture.received(3).endpoints[&task_key(1)].in_rotation);
    assert!(fixture.received(1).nodes.contains_key(&node_id(3)));
    assert_eq!([1, 2].map(|number| fixture.received(number).routed.len()), [1, 0]);
    assert!(fixture.world.set_routes(1, vec![route(1, Some(2))]));
    settle(&mut fixture);
    assert_eq!(networks(&fixture), [network_id(2), network_id(3)]);
    assert!(fixture.world.set_routes(1, Vec::new()));
    settle(&mut fixture);
    assert!(networks(&fixture).is_empty() && fixture.received(3).proxy.own.is_none());
}

#[test]
fn the_node_of_a_task_learns_the_ingress_nodes_and_the_ports_that_they_may_use() {
    let mut fixture = fixture();
    let ports = |fixture: &Fixture, node| {
        let routed = fixture.received(node).routed.values();
        routed.flat_map(|service| service.ports.clone().unwrap()).collect::<Vec<u16>>()
    };
    assert_eq!(ports(&fixture, 1), [80]);
    let nodes = fixture.received(1).nodes.values().filter(|node| node.is_ingress);
    assert_eq!(nodes.map(|node| node.id).collect::<Vec<_>>(), [node_id(3)]);
    let mut guarded = route(1, Some(2));
    guarded.port = 8080;
    guarded.options.forward_auth.as_mut().unwrap().port = 9091;
    let mut redirect = route(9, None);
    redirect.options.redirect = Some("site1.test".parse().unwrap());
    assert!(fixture.world.set_routes(1, vec![guarded, redirect]));
    settle(&mut fixture);
    assert_eq!([1, 2].map(|node| ports(&fixture, node)), [[8080], [9091]]);
}

#[test]
fn a_site_goes_only_to_proxies_is_waited_for_and_is_never_saved() {
    let mut fixture = fixture();
    let challenge = Some(Challenge::Http { token: "token".into(), answer: "answer".into() });
    let version = fixture.world.ok(vec![create(Object::Certificate(Box::new(Certificate {
        id: CertificateId::from_bits(1),
        meta: Meta::default(),
        name: "site1.test".into(),
        source: CertificateSource::Local,
        issued: None,
        order: Some(Order { url: String::new(), key_der: Redacted(Vec::new()), challenge }),
        orders: 1,
        ordered_at: Timestamp(1),
        trouble: None,
        unused_since: None,
        exposed: Vec::new(),
        superseded: Vec::new(),
        has_unrevoked: false,
        temporary: None,
    })))]);
    fixture.follow();
    assert_eq!(fixture.term.missing(version), BTreeSet::from([node_id(3)]));
    settle(&mut fixture);
    assert_eq!(fixture.term.confirmed(), version);
    assert_eq!(fixture.received(3).proxy.sites.len(), 1);
    assert_eq!(fixture.received(1).proxy, ProxyRecords::default());
    let saved: NetState = codec::decode(&codec::encode(fixture.received(3)).unwrap()).unwrap();
    assert_eq!(saved.proxy, ProxyRecords::default());
    assert!(fixture.world.set_ingress(3, false));
    settle(&mut fixture);
    assert_eq!(fixture.received(3).proxy, ProxyRecords::default());
}

#[test]
fn a_task_that_is_to_stop_waits_for_the_proxy() {
    let mut fixture = fixture();
    assert!(fixture.world.want(1, TaskState::Shutdown));
    fixture.settle(1);
    let version = fixture.world.store.view().version();
    assert_eq!(fixture.term.missing(version), BTreeSet::from([node_id(3)]));
}

#[test]
fn open_requests_count_until_the_next_feed_of_their_proxy_has_reported() {
    let mut fixture = fixture();
    assert!(fixture.world.want(1, TaskState::Shutdown));
    fixture.settle(3);
    let (proxy, open) = (node_id(3), BTreeSet::from([TaskId::from_bits(1)]));
    let term = &fixture.term;
    term.drains(proxy, fixture.followers[&3].id, open.clone());
    term.close(proxy, fixture.followers[&3].id);
    let (id, _) = term.open(proxy);
    assert_eq!(term.draining(), open);
    assert!(term.applied(proxy, id, fixture.world.store.view().version()));
    assert_eq!(term.draining(), BTreeSet::new());
}

#[test]
fn only_a_proxy_is_believed_and_only_about_what_exists() {
    let fixture = fixture();
    let counted = TaskCounters { requests: 5, errors: 1 };
    let report = ProxyReport {
        problem: Some("\u{1b}[2J".repeat(1_000)),
        routes: [1, 9].map(|number| (route(number, None).key, counted)).into(),
        tasks: [1, 9].map(|number| (TaskId::from_bits(number), counted)).into(),
        ..ProxyReport::default()
    };
    for number in [1, 3] {
        fixture.term.reported(node_id(number), fixture.followers[&number].id, report.clone());
    }
    let traffic = fixture.term.traffic();
    assert_eq!(traffic.routes.values().map(|it| it.requests).collect::<Vec<_>>(), [5]);
    assert_eq!(traffic.tasks, [(TaskId::from_bits(1), counted)].into());
    let problem = &traffic.problems[&node_id(3)];
    assert!(problem.len() <= 512 && !problem.contains('\u{1b}'));
}
