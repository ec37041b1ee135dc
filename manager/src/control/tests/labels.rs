//! Traefik's labels in a cluster that has read them since 0.1.0.

use super::{World, spec};
use shoal_model::cluster::level;
use shoal_model::control::request::{CreateService, PlanLabelRoutes, UpdateCluster};
use shoal_model::monitoring::condition::{ConditionKind, Severity};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{ClusterSpec, ServiceId, Timestamp, testing};
use shoal_rules::conditions::{Inputs, Memory, derive, subjects};
use shoal_store::consensus::Consensus as _;

#[tokio::test]
async fn an_upgrade_keeps_doubtful_routes_open_until_the_operator_has_reviewed_them() {
    let world = World::new();
    let cluster = testing::cluster(ClusterSpec { traefik_labels: true, ..ClusterSpec::default() });
    let create = StoreAction::Create(Object::Cluster(Box::new(cluster)));
    world.consensus.propose(vec![create]).await.unwrap();
    let enabled = ("enable", "true");
    add(&world, 1, "shop", "Host(`shop.test`)", &[enabled]).await;
    add(&world, 2, "quiet", "Host(`quiet.test`)", &[]).await;
    let noop = ("http.routers.admin.service", "noop@internal");
    add(&world, 3, "admin", "Host(`shop.test`) && PathPrefix(`/admin`)", &[enabled, noop]).await;
    assert_eq!(routes(&world), ["quiet.test", "shop.test", "closed shop.test/admin"]);
    let closed = |severity| (ConditionKind::RouteClosed, severity);
    let unreviewed = (ConditionKind::RoutesUnreviewed, Severity::Critical);
    assert_eq!(
        conditions(&world),
        [unreviewed, closed(Severity::Warning), closed(Severity::Warning)]
    );

    // Neither listing the routes nor another change of the cluster counts as the user's review of
    // them.
    world.consensus.propose(vec![StoreAction::RaiseFeatureLevel(level::V0_2)]).await.unwrap();
    let listed = world.ask(PlanLabelRoutes { settings: Box::default() }).await.unwrap();
    let open = listed.iter().filter(|route| route.state.is_open());
    assert_eq!(Vec::from_iter(open.map(|route| route.name.as_str())), ["shop.test"]);
    update(&world, |spec| spec.task_history_max = 1).await;
    assert_eq!(routes(&world).len(), 3);

    update(&world, |spec| spec.traefik.is_reviewed = true).await;
    update(&world, |spec| spec.traefik.is_reviewed = false).await;
    assert_eq!(routes(&world), ["shop.test", "closed shop.test/admin"]);
    assert_eq!(conditions(&world), [closed(Severity::Notice); 3]);
}

async fn add(world: &World, number: u128, name: &str, rule: &str, more: &[(&str, &str)]) {
    let mut spec = spec(name);
    let rule_key = format!("http.routers.{name}.rule");
    let port_key = format!("http.services.{name}.loadbalancer.server.port");
    for (key, value) in [(rule_key.as_str(), rule), (port_key.as_str(), "80")].iter().chain(more) {
        spec.labels.insert(format!("traefik.{key}"), (*value).to_owned());
    }
    let id = ServiceId::from_bits(number);
    world.ask(CreateService { id, spec: Box::new(spec), is_strict: false }).await.unwrap();
}

async fn update(world: &World, change: fn(&mut ClusterSpec)) {
    let mut request = UpdateCluster::of(world.store.view().cluster().unwrap());
    change(&mut request.spec);
    world.ask(request).await.unwrap();
}

fn routes(world: &World) -> Vec<String> {
    let state = world.store.view();
    let names = state.routes_and_closed().map(|route| {
        format!("{}{}", if route.spec.is_closed() { "closed " } else { "" }, route.spec.key)
    });
    names.collect()
}

fn conditions(world: &World) -> Vec<(ConditionKind, Severity)> {
    let state = world.store.view();
    let inputs = Inputs {
        state: &state,
        memory: &Memory::default(),
        failing: &Default::default(),
        now: Timestamp(1),
    };
    let found = subjects(&state).flat_map(|subject| derive(&inputs, subject));
    let found = found.map(|finding| (finding.condition.kind, finding.condition.severity));
    let of_labels = [ConditionKind::RouteClosed, ConditionKind::RoutesUnreviewed];
    found.filter(|(kind, _)| of_labels.contains(kind)).collect()
}
