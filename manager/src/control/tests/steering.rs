//! The history of a spec, and requests that steer a service.

use super::{ID, World, spec, unknown};
use crate::testing::Applied;
use shoal_model::control::Steering;
use shoal_model::control::request::SteerService;
use shoal_model::primitives::schedule::{Overlap, Schedule};
use shoal_model::primitives::zone::Zone;
use shoal_model::service::UpdateState;
use shoal_model::spec::Job;
use shoal_model::{Service, ServiceMode, ServiceSpec};

#[tokio::test]
async fn abort_finds_the_last_completed_version_behind_any_number_of_unfinished_ones() {
    let world = with_service(spec("web")).await;
    let mut next = spec("web");
    for number in 2..30 {
        next.task.container.image = format!("example/image:{number}");
        world.update(next.clone(), false).await.unwrap();
    }
    next.mode = ServiceMode::Replicated { replicas: 7 };
    world.update(next.clone(), false).await.unwrap();
    let numbers: Vec<_> =
        world.service().await.service.versions().map(|version| version.number).collect();
    assert_eq!(numbers, [1, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29]);
    let fallback = world.service().await.service.fallback_spec();
    let service = steer_twice(&world, Steering::Abort).await;
    assert_eq!(fallback.as_ref(), Some(&service.spec));
    assert_eq!(service.spec, ServiceSpec { mode: next.mode, ..spec("web") });
    assert_eq!(service.history.replaced, 29);
}

#[tokio::test]
async fn the_users_pause_outlasts_scaling() {
    let world = with_service(spec("web")).await;
    let mut next = spec("web");
    next.task.force_update = 1;
    world.update(next.clone(), false).await.unwrap();
    steer_twice(&world, Steering::Pause).await;
    next.mode = ServiceMode::Replicated { replicas: 7 };
    world.update(next, false).await.unwrap();
    let state = |service: Service| service.update_status.unwrap().state;
    assert_eq!(state(world.service().await.service), UpdateState::Paused);
    assert_eq!(state(steer_twice(&world, Steering::Resume).await), UpdateState::Updating);
}

#[tokio::test]
async fn a_scheduled_job_runs_once_for_a_request_and_not_for_a_change() {
    let zone = Zone { name: "Asia/Tokyo".to_owned(), ..Zone::named("JST-9") };
    let schedule = Schedule { times: "@daily".to_owned(), zone, overlap: Overlap::Queue };
    let job = Some(Job { max_concurrent: 1 });
    let mut spec = ServiceSpec { job, schedule: Some(schedule.clone()), ..spec("work") };
    let world = with_service(spec.clone()).await;
    // The update comes through a manager without tzdata, so its zone has only a name.
    spec.schedule = Some(Schedule { zone: Zone::named("Asia/Tokyo"), ..schedule.clone() });
    spec.task.container.args.push("other".to_owned());
    world.update(spec, false).await.unwrap();
    let service = steer_twice(&world, Steering::Run { request: 5 }).await;
    assert_eq!((service.spec_version, service.runs.log.len()), (1, 1));
    assert_eq!(service.spec.schedule, Some(schedule));
}

async fn with_service(spec: ServiceSpec) -> World {
    let world = World::new();
    world.create(spec).await.unwrap();
    world
}

/// The first attempt takes effect, but its answer is lost.
async fn steer_twice(world: &World, steering: Steering) -> Service {
    world.consensus.fail_next(unknown(), Applied::Yes);
    world.ask(SteerService { id: ID, steering }).await.unwrap();
    world.service().await.service
}
