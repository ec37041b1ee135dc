//! Tests when a service stored by 0.1.0 starts to use the defaults for services with a route.

use super::{World, spec};
use shoal_model::cluster::level;
use shoal_model::route::RouteSpec;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{ClusterSpec, ServiceMode, ServiceSpec, testing};
use shoal_rules::guards::services;
use shoal_store::consensus::Consensus as _;
use std::collections::BTreeSet;

#[tokio::test]
async fn neither_the_upgrade_nor_scaling_is_a_deployment_and_the_defaults_replace_no_task() {
    let world = World::new();
    let cluster = Object::Cluster(Box::new(testing::cluster(ClusterSpec::default())));
    world.consensus.propose(vec![StoreAction::Create(cluster)]).await.unwrap();
    let routes = vec![RouteSpec::new("shop.test".parse().unwrap(), 80)];
    let mut shop = ServiceSpec { routes, ..spec("web") };
    world.create(shop.clone()).await.unwrap();
    world.consensus.propose(vec![StoreAction::RaiseFeatureLevel(level::V0_2)]).await.unwrap();

    shop.mode = ServiceMode::Replicated { replicas: 7 };
    world.update(shop.clone(), false).await.unwrap();
    let service = world.service().await.service;
    assert!(!service.starts_first());
    assert_eq!(service.drain_timeout(true).as_secs(), 4);

    let warnings =
        |spec: &ServiceSpec| services::warnings(&world.store.view(), spec, &BTreeSet::new());
    assert!(warnings(&shop).is_empty());
    shop.labels.insert("team".to_owned(), "shop".to_owned());
    assert!(warnings(&shop).concat().contains("a new task starts before the old one stops"));
    world.update(shop, false).await.unwrap();
    let service = world.service().await.service;
    assert!(service.starts_first());
    assert_eq!(service.drain_timeout(true).as_secs(), 30);
    assert_eq!(service.spec_version, 1);
}
