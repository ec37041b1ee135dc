//! Tests which canaries are rejected, and which changes are rejected while a service has a canary.

use super::{ID, World, spec, unknown};
use crate::testing::Applied;
use shoal_model::control::Steering;
use shoal_model::control::request::{SteerService, UpdateService};
use shoal_model::route::RouteSpec;
use shoal_model::rpc::RpcError;
use shoal_model::service::UpdateState;
use shoal_model::spec::{Mount, MountKind, OnPartition, PortConfig, PublishMode};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{ClusterSpec, ServiceMode, ServiceSpec, testing};
use shoal_store::consensus::Consensus as _;

fn shop(version: u32) -> ServiceSpec {
    let routes = vec![RouteSpec::new("shop.test".parse().unwrap(), 80)];
    let mut spec = ServiceSpec { routes, ..spec("web") };
    spec.task.container.image = format!("shop:{version}");
    spec
}

async fn try_out(world: &World, spec: ServiceSpec, percent: u8) -> Result<(), RpcError> {
    let version = world.service().await.service.meta.version;
    let spec = Box::new(spec);
    world
        .ask(UpdateService {
            id: ID,
            version,
            spec,
            rollback: false,
            canary: Some(percent),
            is_strict: false,
        })
        .await
}

async fn with_service(spec: ServiceSpec) -> World {
    let world = World::new();
    let cluster = Object::Cluster(Box::new(testing::cluster(ClusterSpec::default())));
    world.consensus.propose(vec![StoreAction::Create(cluster)]).await.unwrap();
    world.create(spec).await.unwrap();
    world
}

#[track_caller]
fn assert_refused(result: Result<(), RpcError>, words: &str) {
    let message = result.unwrap_err().message;
    assert!(message.contains(words), "{words}: {message}");
}

#[tokio::test]
async fn a_canary_is_refused_if_either_version_can_not_run_beside_the_other() {
    type Change = fn(&mut ServiceSpec);
    let changes: [(Change, &str); 3] = [
        (|spec| spec.on_partition = Some(OnPartition::Stop), "it is fenced"),
        (
            |spec| {
                let port = PortConfig { target: 80, mode: PublishMode::Host, ..Default::default() };
                spec.endpoint.ports.push(port);
            },
            "`mode=host`",
        ),
        (
            |spec| {
                let kind = MountKind::Volume {
                    name: "data".to_owned(),
                    driver: String::new(),
                    options: Default::default(),
                    labels: Default::default(),
                    no_copy: false,
                };
                let options = Default::default();
                let target = "/data".to_owned();
                spec.task.container.mounts.push(Mount { kind, target, read_only: false, options });
            },
            "it has a volume",
        ),
    ];
    for (change, words) in changes {
        for changed in 0..2 {
            let mut specs = [shop(1), shop(2)];
            change(&mut specs[changed]);
            let [old, new] = specs;
            assert_refused(try_out(&with_service(old).await, new, 10).await, words);
        }
    }
}

#[tokio::test]
async fn a_canary_needs_a_route_a_change_and_a_finished_update() {
    let world = with_service(spec("web")).await;
    assert_refused(try_out(&world, shop(2), 10).await, "--route-add");
    let world = with_service(shop(1)).await;
    assert_refused(try_out(&world, shop(1), 10).await, "would not differ");
    assert_refused(try_out(&world, shop(2), 101).await, "1% to 100%");
    let mut moved = shop(2);
    moved.routes[0].port = 81;
    assert_refused(try_out(&world, moved, 10).await, "to both versions");
    world.update(shop(2), false).await.unwrap();
    assert_refused(try_out(&world, shop(3), 10).await, "unfinished");
}

#[tokio::test]
async fn only_a_promotion_carries_the_version_of_a_canary_to_all_tasks() {
    let world = with_service(shop(1)).await;
    for percent in [10, 20] {
        world.consensus.fail_next(unknown(), Applied::No);
        try_out(&world, shop(2), percent).await.unwrap();
    }
    let scaled = ServiceSpec { mode: ServiceMode::Replicated { replicas: 7 }, ..shop(2) };
    world.update(scaled.clone(), false).await.unwrap();
    let steer = |steering| world.ask(SteerService { id: ID, steering });
    steer(Steering::Pause).await.unwrap();
    assert_refused(steer(Steering::Resume).await, "has a canary");
    assert_refused(world.update(shop(3), false).await, "has a canary");
    // A rollback is rejected too, because the previous spec, from before the scaling, is the
    // canary's.
    assert_refused(world.update(scaled, true).await, "has a canary");
    assert_eq!(world.service().await.service.canary().map(|it| it.percent), Some(20));
    world.consensus.fail_next(unknown(), Applied::Yes);
    steer(Steering::Promote).await.unwrap();
    let status = world.service().await.service.update_status.unwrap();
    assert_eq!((status.state, status.canary), (UpdateState::Updating, None));
    assert_refused(steer(Steering::Promote).await, "has no canary");
}

#[tokio::test]
async fn an_abort_returns_to_the_stable_version_behind_several_canaries() {
    let world = with_service(shop(1)).await;
    for version in 2..15 {
        try_out(&world, shop(version), 10).await.unwrap();
    }
    world.ask(SteerService { id: ID, steering: Steering::Abort }).await.unwrap();
    let service = world.service().await.service;
    assert_eq!((service.canary(), service.spec), (None, shop(1)));
}
