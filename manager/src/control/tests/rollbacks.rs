//! Tests which version a user's rollback restores after the service was scaled.

use super::{ID, World, spec};
use shoal_model::cluster::level;
use shoal_model::control::request::UpdateService;
use shoal_model::rpc::RpcError;
use shoal_model::service::UpdateState;
use shoal_model::store::command::StoreAction;
use shoal_model::{Service, ServiceMode, ServiceSpec};
use shoal_rules::service::written;
use shoal_store::consensus::Consensus as _;

#[tokio::test]
async fn a_strict_rollback_returns_to_the_previous_version_and_keeps_the_replicas() {
    for level in [level::V0_3, level::V0_4] {
        for (steps, expected) in [
            ("v2 x3 back", "v1 x3"),
            ("v2 x3 x5 x2 back", "v1 x2"),
            ("x3 v2 back", "v1 x3"),
            ("v2+x3 back", "v1 x3"),
            ("v2 v3 x3 back", "v2 x3"),
            ("v2 x3 docker", "v2 x1"),
            ("v2+x3 docker", "v1 x1"),
            ("x3 docker", "v1 x1"),
            ("x3 back", "scaling does not create a version"),
            ("v2 x3 back back", "rolled back already"),
            ("v2 back x3 back", "rolled back already"),
            ("v2 back x3 x4 back", "rolled back already"),
            ("v2 back v3 x3 back", "v1 x3"),
        ] {
            let outcome = play(level, steps).await;
            assert!(outcome.contains(expected), "level {level}, {steps}: {outcome}");
        }
    }
    assert_eq!(play(level::V0_4, "v2 v1 x3 back").await, "v2 x3");
}

/// `vN` is an update, `xN` a scaling, `back` a rollback, and `docker` one by Docker's client. Each
/// step completes. Returns the resulting version and replicas, or the first refusal.
async fn play(level: u32, steps: &str) -> String {
    let world = World::new();
    world.consensus.propose(vec![StoreAction::RaiseFeatureLevel(level)]).await.unwrap();
    world.create(changed(spec("web"), "v1+x1")).await.unwrap();
    for step in steps.split(' ') {
        let spec = changed(world.service().await.service.spec, step);
        let sent = match step {
            "back" => roll_back(&world).await,
            "docker" => world.update(spec, true).await,
            _ => world.update(spec, false).await,
        };
        if let Err(refusal) = sent {
            return refusal.message;
        }
        complete(&world).await;
    }
    let spec = world.service().await.service.spec;
    let ServiceMode::Replicated { replicas } = spec.mode else { unreachable!() };
    format!("{} x{replicas}", spec.task.container.args[0])
}

fn changed(mut spec: ServiceSpec, changes: &str) -> ServiceSpec {
    for change in changes.split('+') {
        if let Some(count) = change.strip_prefix('x') {
            spec.mode = ServiceMode::Replicated { replicas: count.parse().unwrap() };
        } else if change.starts_with('v') {
            spec.task.container.args = vec![change.to_owned()];
        }
    }
    spec
}

/// A rollback by Shoal's client.
pub(super) async fn roll_back(world: &World) -> Result<(), RpcError> {
    let Service { meta, spec, .. } = world.service().await.service;
    let (version, spec) = (meta.version, Box::new(spec));
    let request =
        UpdateService { id: ID, version, spec, rollback: true, canary: None, is_strict: true };
    world.ask(request).await
}

/// Ends the service's update or rollback.
pub(super) async fn complete(world: &World) {
    let mut service = world.service().await.service;
    let Some(status) = &mut service.update_status else { return };
    let is_rollback = status.state.is_rollback();
    status.state =
        if is_rollback { UpdateState::RollbackCompleted } else { UpdateState::Completed };
    world.consensus.propose(vec![written(service)]).await.unwrap();
}
