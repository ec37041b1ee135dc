//! Replica groups: planned work stops one member at a time, while the others are available.

use super::replacements::play;
use super::stacks;
use super::world::World;
use shoal_model::cluster::level::{FEATURE_LEVEL, V0_3};
use shoal_model::service::UpdateStatus;
use shoal_model::spec::replica_group::Membership;
use shoal_model::stack::{Content, Item};
use shoal_model::store::command::StoreAction;
use shoal_model::{NodeState, Task, TaskState, TaskStatus};
use shoal_rules::data::replica_group::Members;
use shoal_rules::orchestrator::group_waits;
use shoal_rules::service::progress;
use shoal_rules::task::in_rotation;
use std::collections::BTreeSet;
use std::time::Duration;

const NODES: &str = "node a, node b, node c";
const ONE: &str = "service db 3 volume=data monitor=5 checked";
const THREE: &str = "service db1 1 stack=s volume=d1 monitor=5 checked
                     service db2 1 stack=s volume=d2 monitor=5 checked
                     service db3 1 stack=s volume=d3 monitor=5 checked";

/// A group of one service and a group of three, each with a member on every node.
fn each_group(test: impl Fn(&mut World)) {
    each_group_at(&[V0_3, FEATURE_LEVEL], test);
}

fn each_group_at(levels: &[u32], test: impl Fn(&mut World)) {
    for level in levels {
        for services in [ONE, THREE] {
            let mut world = World::at_level(*level);
            play(&mut world, &format!("{NODES}, {services}, wait 10"));
            assert_eq!(serving_nodes(&world), "a b c");
            test(&mut world);
        }
    }
}

fn serving(world: &World) -> impl Iterator<Item = &Task> {
    world.state.tasks().map(|task| &**task).filter(|task| in_rotation(&world.state, task))
}

fn serving_nodes(world: &World) -> String {
    let mut names =
        Vec::from_iter(serving(world).map(|it| world.state.node_name(it.node_id.unwrap())));
    names.sort();
    names.join(" ")
}

/// The argument of each serving member's program, sorted. The first version has `-`.
fn programs(world: &World) -> String {
    let first = |task: &Task| task.spec.container.args.first().cloned().unwrap_or("-".to_owned());
    let mut all = Vec::from_iter(serving(world).map(first));
    all.sort();
    all.join(" ")
}

fn names(world: &World) -> Vec<String> {
    world.state.services().map(|service| service.spec.name.clone()).collect()
}

/// Changes all services before the loops run, as a deployment does.
fn release(world: &mut World, options: &str) {
    for name in names(world) {
        super::scripts::step(world, &format!("release {name} {options}"));
    }
    world.settle();
}

fn states(world: &World) -> String {
    let states = world.state.services().filter_map(|it| Some(it.update_status.as_ref()?.state));
    Vec::from_iter(BTreeSet::from_iter(states.map(|state| state.as_str()))).join(" ")
}

fn wait_text(world: &World) -> String {
    let (state, now) = (&world.state, world.wall().into());
    let waits = state.services().filter_map(|service| group_waits::wait_of(state, service, now));
    waits.map(|wait| wait.describe(state).to_string()).next().unwrap_or_default()
}

#[test]
fn a_release_takes_the_next_member_only_after_the_monitor_window() {
    each_group(|world| {
        release(world, "run=v2");
        for expected in ["- - v2", "- v2 v2", "v2 v2 v2"] {
            world.wait(Duration::from_secs(4));
            assert_eq!(programs(world), expected);
            world.wait(Duration::from_millis(if world.state.feature_level() == V0_3 {
                5_250
            } else {
                1_250
            }));
        }
        assert_eq!(states(world), "completed");
    });
}

#[test]
fn a_bad_release_stops_at_the_first_member_and_can_be_fixed() {
    for program in ["crash", "unready"] {
        each_group(|world| {
            release(world, &format!("run={program}"));
            play(world, "wait 700");
            assert!(programs(world).starts_with("- -"), "{program}: {}", world.show());
            assert_eq!(states(world), "paused", "{program}");
            release(world, "run=v3");
            play(world, "wait 40");
            assert_eq!((programs(world), states(world)), ("v3 v3 v3".into(), "completed".into()));
        });
    }
}

#[test]
fn an_automatic_rollback_of_one_service_keeps_the_release_from_the_others() {
    let mut world = World::new();
    play(&mut world, &format!("{NODES}, {THREE}, wait 10"));
    release(&mut world, "run=crash rollback");
    play(&mut world, "wait 30");
    assert_eq!((programs(&world), states(&world)), ("- - -".into(), "rollback_completed".into()));
    assert_eq!(world.state.tasks().filter(|it| it.status.state == TaskState::Failed).count(), 1);
}

#[test]
fn an_update_waits_for_a_member_that_is_away_and_goes_on_when_it_is_back() {
    for (away, back, why) in [("kill c", "heal c", "down"), ("drain c", "active c", "drained")] {
        each_group(|world| {
            play(world, &format!("{away}, wait 10"));
            release(world, "run=v2");
            play(world, "wait 60");
            assert_eq!((programs(world), states(world)), ("- -".into(), "updating".into()));
            assert!(
                wait_text(world).contains(&format!("node `c` is {why}")),
                "{}",
                wait_text(world)
            );
            play(world, "wait 700");
            assert_eq!(programs(world), "- -");
            assert_eq!(states(world), "paused", "{away}: {}", world.show());
            play(world, &format!("{back}, wait 60"));
            assert_eq!((programs(world), states(world)), ("v2 v2 v2".into(), "completed".into()));
        });
    }
}

#[test]
fn a_member_on_a_returning_node_is_not_available_before_the_node_could_report() {
    each_group(|world| {
        play(world, "cut c, wait 10");
        release(world, "run=v2");
        // The node is ready again, but its reports have not arrived.
        world.set_node_state(world.node("c"), NodeState::Ready);
        play(world, "down-limit 60, wait 9");
        assert_eq!(programs(world), "- - -");
        play(world, "heal c, down-limit 3, wait 60");
        assert_eq!((programs(world), states(world)), ("v2 v2 v2".into(), "completed".into()));
    });
}

#[test]
fn parallelism_0_lets_all_members_stop_at_once() {
    each_group(|world| {
        play(world, "kill c, wait 10");
        release(world, "run=v2 parallel=0");
        assert_eq!(programs(world), "v2 v2");
    });
}

#[test]
fn a_second_drain_waits_beyond_its_timeout_unless_that_is_0() {
    // A drain has a timeout of its own only at the current level.
    each_group_at(&[FEATURE_LEVEL], |world| {
        super::scripts::step(world, "drain a 30");
        play(world, "drain b 30, wait 60");
        assert_eq!(serving(world).count(), 2, "{}", world.show());
        assert!(wait_text(world).contains("--timeout 0"), "{}", wait_text(world));
        play(world, "drain a 0, drain b 0");
        assert_eq!(serving_nodes(world), "c");
    });
    each_group(|world| {
        play(world, "drain a, wait 10, drain b, wait 10, active a, wait 4");
        assert_eq!(serving_nodes(world), "a b c");
        play(world, "wait 10");
        assert_eq!(serving_nodes(world), "a c");
    });
}

#[test]
fn a_drain_that_could_not_finish_is_refused() {
    each_group(|world| {
        let refusal = |world: &World, node| {
            group_waits::drain_refusal(&world.state, world.node(node), world.wall().into())
        };
        assert_eq!(refusal(world, "b"), None);
        super::scripts::step(world, "drain a");
        assert!(refusal(world, "b").unwrap().contains("whose node `a` is drained"));
    });
}

#[test]
fn members_that_are_all_broken_get_their_fix_together() {
    let mut world = World::new();
    play(&mut world, &format!("{NODES}, {ONE} run=unready, wait 10"));
    // The fixed members become ready only together, so the update must replace all of them without
    // waiting.
    play(&mut world, "starting db, release db run=v2, versions db.1 2, versions db.3 2");
    play(&mut world, "healthy db, wait 6, state db completed");
}

#[test]
fn a_member_that_loses_readiness_during_the_release_is_not_replaced() {
    let mut world = World::new();
    play(&mut world, &format!("{NODES}, {THREE}, wait 10"));
    release(&mut world, "run=unready");
    play(&mut world, "wait 1");
    let task = serving(&world).next().unwrap().clone();
    let untouched = &task.service_name;
    let message = TaskStatus::UNREADY.to_owned();
    let status = Box::new(TaskStatus { ready: false, message, ..task.status.clone() });
    world.apply(vec![StoreAction::SetTaskStatus { task_id: task.id, status }]);
    play(&mut world, &format!("starting {untouched}, wait 30, versions {untouched}.1 1"));

    // Nor when the update resumes after a pause, which resets its start time.
    let resumed = UpdateStatus::updating(world.wall());
    world.change_service(untouched, |service| service.update_status = Some(resumed.clone()));
    play(&mut world, &format!("wait 30, versions {untouched}.1 1"));
}

#[test]
fn scaling_down_removes_the_highest_slots() {
    let mut world = World::new();
    play(&mut world, "node a, node b, service db 5 volume=d{{.Task.Slot}}, kill b, wait 5");
    play(&mut world, "scale db 3, heal b, wait 20, = db.1@a db.2@b db.3@a");
}

#[test]
fn only_services_with_one_image_and_volumes_of_their_own_are_detected() {
    for (services, is_group) in [
        ("service x 1 stack=s volume=d1, service y 1 stack=s volume=d2", false),
        (
            "service x 1 stack=s volume=d, service y 1 stack=s volume=d, service z 1 stack=s volume=d",
            false,
        ),
        ("service x 1 volume=d1, service y 1 volume=d2, service z 1 volume=d3", false),
        ("service x 3", false),
        ("service x 6 volume=uploads", false),
        ("service x 3 volume=data", true),
        (THREE, true),
    ] {
        let mut world = World::new();
        play(&mut world, &format!("{NODES}, {services}"));
        let first = world.state.services().next().unwrap();
        assert_eq!(world.state.replica_group(first).is_some(), is_group, "{services}");
    }
}

#[test]
fn members_prefer_different_nodes_whatever_their_load() {
    let mut world = World::new();
    play(&mut world, "node a, service web 9, node b, node c");
    play(&mut world, THREE);
    let members = serving(&world).filter(|task| task.service_name != "web");
    assert_eq!(BTreeSet::from_iter(members.map(|task| task.node_id)).len(), 3);
}

#[test]
fn a_move_waits_for_the_other_members() {
    let mut world = World::new();
    play(&mut world, &format!("{NODES}, {THREE}, node d, wait 10"));
    play(&mut world, "starting db2, wait 1, move d1 d, wait 200");
    play(&mut world, "= db1.1@- db1.1@a db2.1@b db3.1@c");
    play(&mut world, "healthy db2, wait 20, = db1.1@d db2.1@b db3.1@c");
    play(&mut world, "kill c, wait 5, no move d1 a : whose node `c` is down");
}

#[test]
fn a_slot_with_a_volume_keeps_its_address_on_its_node() {
    let mut world = World::new();
    play(
        &mut world,
        "node a, mesh a, network n 10.1.0.0/24, service db 1 net=n volume=d, service web 1 net=n",
    );
    let address = |world: &World, name| world.live(name)[0].endpoints[0].ipv4;
    let before = [address(&world, "db.1"), address(&world, "web.1")];
    play(&mut world, "release db run=v2, release web run=v2, wait 1, versions db.1 2");
    assert_eq!(address(&world, "db.1"), before[0]);
    assert_ne!(address(&world, "web.1"), before[1]);
    for step in ["fail db.1, wait 2", "drain a, wait 2, active a, wait 2"] {
        play(&mut world, step);
        assert_eq!(address(&world, "db.1"), before[0], "{step}");
    }
}

#[test]
fn a_member_on_an_unreachable_node_is_not_available() {
    let mut world = World::new();
    play(&mut world, &format!("{NODES}, mesh a, mesh b, mesh c, network n 10.1.0.0/24"));
    play(&mut world, &format!("{ONE} net=n, wait 10"));
    world.change_node("c", |node| node.is_unreachable = true);
    release(&mut world, "run=v2");
    play(&mut world, "wait 60");
    assert!(programs(&world).starts_with("- -"), "{}", world.show());
    assert!(wait_text(&world).contains("is unreachable from"), "{}", wait_text(&world));
    world.change_node("c", |node| node.is_unreachable = false);
    play(&mut world, "wait 60");
    assert_eq!(programs(&world), "v2 v2 v2");
}

#[test]
fn a_service_that_is_scaled_to_0_is_a_missing_member() {
    let mut world = World::new();
    play(&mut world, &format!("{NODES}, {THREE}, wait 10, scale db3 0"));
    play(&mut world, "release db1 run=v2, wait 60");
    assert_eq!(programs(&world), "- -");
    assert!(wait_text(&world).contains("`db3.1`, whose service is scaled to 0"));
    play(&mut world, "scale db3 1, wait 60");
    assert_eq!(programs(&world), "- - v2");
}

#[test]
fn the_fix_of_a_member_does_not_wait_for_a_dependency_that_waits_for_that_member() {
    let stack = |good: &str, of_replica: &str| {
        let all = [
            stacks::service("primary", good, &[]),
            stacks::service("between", good, &["primary"]),
            stacks::service("replica", of_replica, &["between"]),
        ];
        let declare = |mut item: Item| {
            let Content::Service(service) = &mut item.content else { unreachable!() };
            service.spec.replica_group = Membership::Declared("db".to_owned());
            item
        };
        all.map(declare).to_vec()
    };
    for bad in ["crash", "unready"] {
        let mut world = World::new();
        play(&mut world, NODES);
        for (good, of_replica) in [("v1", "v1"), ("v2", bad), ("v3", "v3")] {
            stacks::deploy(&mut world, stack(good, of_replica), stacks::PRUNE);
            play(&mut world, "wait 100");
        }
        assert_eq!(programs(&world), "v3 v3 v3", "{bad}: {}", world.show());
        assert_eq!(stacks::stages(&world), "Completed Converged Converged Converged");
    }
}

#[test]
fn a_new_leader_stops_no_member_before_it_knows_which_nodes_are_alive() {
    each_group(|world| {
        play(world, "leader");
        release(world, "run=v2");
        play(world, "wait 3");
        assert_eq!(programs(world), "- - -");
        play(world, "wait 2");
        assert_eq!(programs(world), "- - v2");
    });
}

#[test]
fn a_service_that_waits_for_the_update_of_a_peer_does_not_miss_its_own_deadline() {
    let mut world = World::new();
    play(&mut world, &format!("{NODES}, {THREE}, wait 10"));
    play(&mut world, "release db1 run=v2 deadline=0, starting db1, release db2 run=v2 deadline=30");
    play(&mut world, "wait 60, state db2 updating, healthy db1, wait 6, state db2 updating");
    play(&mut world, "wait 10, state db2 completed");
}

#[test]
fn a_service_pauses_at_its_deadline_if_the_update_of_a_peer_cannot_reach_its_member() {
    let mut world = World::new();
    play(&mut world, &format!("{NODES}, {THREE}, wait 10, kill c, wait 10"));
    play(&mut world, "release db3 run=v2 deadline=0, release db1 run=v2 deadline=30");
    play(&mut world, "wait 60, state db3 updating, state db1 paused");
}

#[test]
fn a_group_of_one_service_that_is_scaled_to_zero_lacks_no_member() {
    let mut world = World::new();
    play(&mut world, &format!("{NODES}, {ONE}, wait 10"));
    world.change_service("db", |it| it.spec.replica_group = Membership::Declared("db".to_owned()));
    let task = world.live("db.2").remove(0);
    play(&mut world, "scale db 0, wait 10");
    let service = world.service("db");
    let members = Members::of(&world.state, &service, world.wall().into());
    assert!(members.and_then(|members| members.blocker(&task, |_| false)).is_none());
}

#[test]
fn a_member_that_never_gets_ready_fails_the_update_and_is_not_waited_for() {
    let mut world = World::new();
    play(&mut world, &format!("{NODES}, {ONE}, wait 10"));
    release(&mut world, "run=unready deadline=30 rollback");
    play(&mut world, "wait 60, state db rollback_completed");
}

#[test]
fn the_progress_does_not_count_a_member_whose_node_is_down() {
    let mut world = World::new();
    let shown = |world: &World| {
        progress::of(&world.state, &world.service("db"), world.wall().into()).to_string()
    };
    play(&mut world, &format!("{NODES}, {ONE}, wait 10, kill c, wait 10"));
    assert_eq!(shown(&world), "2 out of 3 tasks  [2 running]");
    play(&mut world, "heal c, wait 10");
    assert_eq!(shown(&world), "3 out of 3 tasks  [3 running]");
}
