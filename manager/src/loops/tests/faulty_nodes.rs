//! Nodes that send heartbeats, but can't serve or can't stop a task.

use super::replacements::play;
use super::world::World;
use shoal_model::store::command::StoreAction;
use shoal_model::task::{EXITS_KEPT_MAX, ExitCause, ExitRecord};
use shoal_model::{TaskState, TaskStatus};
use shoal_rules::cluster::reachability::unreachable;
use shoal_rules::task::broken_path;
use std::collections::{BTreeMap, BTreeSet};

const MESH: &str = "node a, mesh a, node b, mesh b, network n 10.1.0.0/24";

fn set_unreachable(world: &mut World, node: &str, is_unreachable: bool) {
    world.change_node(node, |node| node.is_unreachable = is_unreachable);
    world.settle();
}

/// Changes the status of every task of the service that runs.
fn report(world: &mut World, service: &str, change: impl Fn(&mut TaskStatus)) {
    let tasks = world.running().filter(|task| task.service_name == service);
    let reports = tasks.map(|task| {
        let mut status = Box::new(task.status.clone());
        change(&mut status);
        StoreAction::SetTaskStatus { task_id: task.id, status }
    });
    world.apply(reports.collect());
    world.settle();
}

fn crash_again_and_again(world: &mut World, service: &str) {
    let (at, cause) = (world.wall(), ExitCause::Program);
    let exit = ExitRecord { container_id: None, at, exit_code: 1, reason: String::new(), cause };
    report(world, service, |status| status.exits = vec![exit.clone(); EXITS_KEPT_MAX]);
}

/// A node reports a container's exit first, and the task's final state afterwards.
#[test]
fn a_drain_repeats_a_job_only_if_its_container_has_failed() {
    for (exit_code, expected) in [(0, "= batch.1@a"), (1, "= batch.1@b")] {
        let mut world = World::new();
        play(&mut world, "history 0, node a, service batch 1 job=1, node b, drain a");
        let (at, cause) = (world.wall(), ExitCause::Program);
        let exit = ExitRecord { container_id: None, at, exit_code, reason: String::new(), cause };
        report(&mut world, "batch", |status| {
            (status.exits, status.container) = (vec![exit.clone()], None);
        });
        play(&mut world, &format!("wait 10, {expected}"));
    }
}

#[test]
fn a_drain_does_not_wait_for_a_worker_that_always_exits_with_0() {
    let exit_with_0 = |world: &mut World, node: &str| {
        let (at, cause, node_id) = (world.wall(), ExitCause::Program, world.node(node));
        let exit =
            ExitRecord { container_id: None, at, exit_code: 0, reason: String::new(), cause };
        let reports = world.running().filter(|task| task.node_id == Some(node_id)).map(|task| {
            let status = Box::new(TaskStatus { exits: vec![exit.clone()], ..task.status.clone() });
            StoreAction::SetTaskStatus { task_id: task.id, status }
        });
        world.apply(reports.collect());
        world.settle();
    };
    for (order, before, after) in [
        ("start-first", "w.1@a w.1@b w.2@a w.2@b:ready", "w.1@b w.2@a w.2@b"),
        ("", "w.1@b w.2@a w.2@b:ready", "w.1@b w.2@b"),
    ] {
        // If only the successor exits, it may lack something on its new node.
        for (has_old_exited, expected) in [(true, after), (false, before)] {
            let mut world = World::new();
            play(&mut world, &format!("node a, service w 2 monitor=30 {order}, node b"));
            if has_old_exited {
                exit_with_0(&mut world, "a");
            }
            play(&mut world, &format!("drain a, = {before}"));
            exit_with_0(&mut world, "b");
            play(&mut world, &format!("= {expected}"));
        }
    }
}

#[test]
fn the_node_with_the_most_broken_paths_is_blamed() {
    let mut world = World::new();
    play(&mut world, "node a, service web 1, node b, node c, node d, kill d, wait 5");
    for (paths, expected) in [("ab", "b"), ("ab ac", "a"), ("ab cb ba", "b"), ("ad", "")] {
        let mut suspects = BTreeMap::<_, BTreeSet<_>>::new();
        for path in paths.split(' ') {
            suspects.entry(world.node(&path[..1])).or_default().insert(world.node(&path[1..]));
        }
        let blamed = unreachable(&world.state, &suspects).into_iter();
        assert_eq!(
            String::from_iter(blamed.map(|id| world.state.node_name(id))),
            expected,
            "{paths}"
        );
    }
}

#[test]
fn an_unreachable_node_is_the_last_choice_for_tasks_in_networks() {
    let mut world = World::new();
    play(&mut world, MESH);
    set_unreachable(&mut world, "b", true);
    play(&mut world, "service web 2 net=n, service x 1, = web.1@a web.2@a x.1@b");
    play(&mut world, "drain a, wait 3, = web.1@b web.2@b x.1@b");
}

#[test]
fn a_start_first_update_keeps_the_old_task_until_its_successor_is_reachable() {
    let mut world = World::new();
    play(&mut world, &format!("{MESH}, service web 1 net=n start-first monitor=2, pause a"));
    set_unreachable(&mut world, "b", true);
    play(&mut world, "release web run=v2, wait 60, = web.1@a web.1@b/2, state web updating");
    set_unreachable(&mut world, "b", false);
    play(&mut world, "wait 1, = web.1@b/2, state web completed");
    // If the old task is just as unreachable as the new one, keeping it gains nothing, so the
    // update completes.
    set_unreachable(&mut world, "b", true);
    play(&mut world, "release web run=v3, wait 5, = web.1@b/3, state web completed");
}

#[test]
fn a_task_that_keeps_crashing_is_tried_on_another_node_with_back_off() {
    let mut world = World::new();
    play(&mut world, "node a, node b, service web 1 run=unready");
    crash_again_and_again(&mut world, "web");
    play(&mut world, "wait 14, = web.1@a, wait 2, = web.1@b");
    crash_again_and_again(&mut world, "web");
    play(&mut world, "node c, wait 55, = web.1@b, wait 10, = web.1@c");
}

#[test]
fn a_crashing_task_stays_with_its_data_during_an_update_and_on_the_only_node() {
    for script in [
        "node b, service web 1 run=unready volume=d",
        "node b, service web 1 run=unready attempts=99",
        "node b, service web 1, pause b, release web run=unready deadline=0, active b",
        "service web 1 run=unready",
    ] {
        let mut world = World::new();
        play(&mut world, &format!("node a, {script}"));
        crash_again_and_again(&mut world, "web");
        let before = world.live("web.1")[0].id;
        play(&mut world, "wait 60");
        assert_eq!(world.live("web.1")[0].id, before, "{script}");
    }
}

#[test]
fn an_unkillable_task_is_replaced_unless_it_is_fenced_or_has_data() {
    for (options, is_replaced) in [("", true), ("stop", false), ("volume=d", false)] {
        let mut world = World::new();
        play(&mut world, &format!("node a, service web 1 {options}, stuck a"));
        play(&mut world, "release web run=v2, wait 30, containers 1");
        report(&mut world, "web", |status| (status.is_unkillable, status.ready) = (true, false));
        play(&mut world, "wait 5");
        let runs = |world: &World| {
            world.live("web.1").iter().any(|task| task.status.state == TaskState::Running)
        };
        assert_eq!(runs(&world), is_replaced, "{options}");
        play(&mut world, "unstuck a, wait 5, state web completed");
    }
}

#[test]
fn the_virtual_ip_that_has_been_free_longest_is_reused() {
    let mut world = World::new();
    play(&mut world, "network n 10.1.0.0/29");
    let mut seen = Vec::new();
    for _ in 0..7 {
        play(&mut world, "service web 0 net=n");
        seen.push(world.service("web").vips[0].ipv4.octets()[3]);
        play(&mut world, "delete web");
    }
    assert_eq!(seen, [6, 5, 4, 3, 2, 6, 5]);
}

#[test]
fn a_failing_successor_does_not_hold_up_the_drain_of_slots_that_were_crashing_before() {
    let mut world = World::new();
    play(&mut world, "node a, service web 2 restart=none monitor=2, node b, wait 5");
    let (at, cause) = (world.wall(), ExitCause::Program);
    let exit = ExitRecord { container_id: None, at, exit_code: 1, reason: String::new(), cause };
    report(&mut world, "web", |status| status.exits = vec![exit.clone()]);
    play(&mut world, "sick web failed, drain a, wait 60, = web.1@b:failed web.2@b:failed");
}

#[test]
fn a_successor_that_no_node_reaches_is_named_as_the_reason_for_the_wait() {
    let mut world = World::new();
    play(&mut world, &format!("{MESH}, service web 1 start-first monitor=5 net=n, pause a"));
    play(&mut world, "release web run=new");
    set_unreachable(&mut world, "b", true);
    let tasks = world.live("web.1");
    let reasons = Vec::from_iter(tasks.iter().filter_map(|task| broken_path(&world.state, task)));
    assert!(matches!(&reasons[..], [it] if it.contains("`web.1` on node `b`")), "{reasons:?}");
}
