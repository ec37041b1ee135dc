//! The order in which the services of a stack stop.

use super::stacks::{LONG, PRUNE, deploy, service, shop};
use super::world::{Host, World};
use shoal_model::NodeState;
use shoal_rules::requests::stack::teardown;

#[test]
fn a_dependency_stays_until_its_dependants_have_stopped_also_under_a_new_leader() {
    let mut world = removing();
    world.restart_loops();
    world.wait(LONG);
    assert_eq!(live(&world), ["db", "web"]);
    world.stuck.clear();
    world.wait(LONG);
    let state = &world.state;
    assert_eq!([state.services().count(), state.secrets().count(), state.stacks().count()], [0; 3]);
}

#[test]
fn a_task_on_a_node_that_is_down_holds_no_removal_up() {
    let mut world = removing();
    let node_id = world.node("a");
    world.power(node_id, Host::Dead(world.since()));
    world.set_node_state(node_id, NodeState::Down);
    world.wait(LONG);
    assert_eq!((live(&world).len(), world.state.stacks().count()), (0, 0));
}

#[test]
fn a_task_knows_its_indirect_dependencies() {
    let world = deployed();
    let task = world.running().find(|task| task.service_name == "proxy").unwrap();
    assert_eq!(task.terms.depends_on, ["db", "web"]);
}

/// `proxy` depends on `web`, and that on `db`. `blog` depends on nothing.
fn deployed() -> World {
    let mut world = World::new();
    world.add_node("a", &[]);
    let others = vec![service("proxy", "1", &["web"]), service("blog", "1", &[])];
    deploy(&mut world, [shop("1"), others].concat(), PRUNE);
    world.wait(LONG);
    world
}

/// Returns a world in which the stack's removal has begun, but no task is able to stop.
fn removing() -> World {
    let mut world = deployed();
    world.stuck.insert(world.node("a"));
    world.apply(teardown(&world.state, "shop").0);
    world.wait(LONG);
    world
}

fn live(world: &World) -> Vec<&str> {
    let mut names = Vec::from_iter(world.state.live_services().map(|it| it.spec.name.as_str()));
    names.sort_unstable();
    names
}
