//! Specs that expand to too much, in a store that already holds them.

use super::world::World;
use shoal_model::service::UpdateState;
use shoal_model::spec::Job;
use shoal_model::{ServiceMode, ServiceSpec, TaskState};

fn spec(label_bytes: usize, variable: String, replicas: u64) -> ServiceSpec {
    let mut spec = ServiceSpec {
        name: "web".to_owned(),
        mode: ServiceMode::Replicated { replicas },
        labels: [("a".to_owned(), "x".repeat(label_bytes))].into(),
        ..ServiceSpec::default()
    };
    spec.task.container.env = vec![format!("A={variable}")];
    spec
}

fn uses(count: usize) -> String {
    "{{.Service.Labels.a}}".repeat(count)
}

/// The errors of the service's rejected tasks.
fn rejections(world: &World) -> Vec<String> {
    let tasks = world.state.tasks_by_service(world.service("web").id);
    let rejected = tasks.filter(|task| task.status.state == TaskState::Rejected);
    rejected.map(|task| task.status.err.clone()).collect()
}

#[test]
fn a_stored_service_that_expands_too_far_fails_until_its_spec_is_repaired() {
    let bomb = spec(400_000, uses(20_000), 1);
    for (spec, reason) in [
        (bomb.clone(), "expand to more than"),
        (ServiceSpec { mode: ServiceMode::Global, ..bomb.clone() }, "expand to more than"),
        (ServiceSpec { job: Some(Job { max_concurrent: 1 }), ..bomb }, "expand to more than"),
        (spec(400_000, uses(1), 100), "100 tasks of"),
    ] {
        let mut world = World::new();
        world.add_node("a", &[]);
        world.add_service(spec);
        world.settle();
        world.restart_loops();
        world.settle();
        let status = world.service("web").update_status.clone().unwrap();
        assert!(status.state.is_paused() && status.message.contains(reason), "{status:?}");
        assert!(matches!(&rejections(&world)[..], [only] if only.contains(reason)));
        assert_eq!(world.containers(), 0);

        world.change_service("web", |service| service.spec.labels.clear());
        world.settle();
        assert!(world.containers() > 0);
        let service = world.service("web");
        assert!(service.spec.job.is_none() || service.update_status.is_none());
    }
}

#[test]
fn the_running_tasks_of_a_service_that_expands_too_far_stay() {
    let mut world = World::new();
    world.add_node("a", &[]);
    world.add_service(spec(1, uses(100), 2));
    world.settle();
    world.change_service("web", |service| {
        service.spec.labels.insert("a".to_owned(), "x".repeat(400_000));
        service.spec_version += 1;
    });
    world.settle();
    assert_eq!(world.service("web").update_status.as_ref().unwrap().state, UpdateState::Paused);
    assert_eq!(world.containers(), 2);
}

#[test]
fn a_task_that_the_name_of_its_node_makes_too_large_is_rejected_by_the_store() {
    let mut world = World::new();
    world.add_node(&"n".repeat(1_000), &[]);
    let mut spec = spec(0, "{{.Node.Hostname}}".repeat(10_000), 1);
    spec.task.restart.condition = shoal_model::spec::RestartCondition::None;
    world.add_service(spec);
    world.settle();
    assert!(matches!(&rejections(&world)[..], [only] if only.contains("expand to more than")));
}
