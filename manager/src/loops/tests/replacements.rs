//! Replacements for every reason: failover, drains, changed labels and updates, alone and together.

use super::scripts::step;
use super::world::World;
use shoal_model::cluster::level::{FEATURE_LEVEL, V0_3};
use shoal_model::service::{UpdateState, UpdateStatus};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Node, NodeId, Task, TaskId, TaskState, TaskStatus, Timestamp};
use std::collections::BTreeMap;

pub(super) fn play(world: &mut World, lines: &str) {
    for line in lines.split([',', '\n']).map(str::trim).filter(|line| !line.is_empty()) {
        step(world, line);
        world.settle();
    }
}

fn check(script: &str) {
    play(&mut World::new(), script);
}

/// Runs the script at both feature levels, because the same planner also runs in a cluster that
/// still has older nodes.
fn check_at_both_levels(script: &str) {
    [V0_3, FEATURE_LEVEL].into_iter().for_each(|level| play(&mut World::at_level(level), script));
}

#[test]
fn a_crash_that_is_reported_late_still_rolls_the_update_back() {
    for level in [V0_3, FEATURE_LEVEL] {
        let mut world = World::at_level(level);
        play(&mut world, "node a, service web 1 start-first monitor=10 rollback");
        play(&mut world, "release web run=crash, wait 0.5, = web.1@a web.1@a/2");
        world.pass_without_leader(std::time::Duration::from_secs(12));
        play(&mut world, "wait 1, = web.1@a, wait 4, state web rollback_completed");
    }
}

#[test]
fn a_slot_that_the_update_has_not_reached_keeps_its_version() {
    for (fault, wait) in [("kill b", 4), ("remove b", 0), ("drain b", 3)] {
        for options in ["", "start-first", "stop"] {
            let wait = if options == "stop" { 20 } else { wait };
            check_at_both_levels(&format!(
                "history 0, node a, node b, service web 2 monitor=2 {options}, node c
                 release web run=crash, wait 2, state web paused
                 {fault}, wait {wait}, versions web.2 1"
            ));
        }
    }
}

#[test]
fn a_slot_keeps_a_version_that_names_a_node_which_was_removed_or_renamed() {
    for (is_renamed, fault) in [(false, "remove b"), (true, "kill b"), (true, "drain b")] {
        for options in ["", "start-first", "stop"] {
            let mut world = World::new();
            play(&mut world, &format!("node a, node b, service web 0 monitor=2 {options}"));
            let env = vec!["A={{.Node.ID}}/{{.Node.Hostname}}".to_owned()];
            world.change_service("web", |service| service.spec.task.container.env = env);
            play(&mut world, "scale web 2, = web.1@a web.2@b");
            play(&mut world, "node c, release web run=crash, wait 2, state web paused");
            if is_renamed {
                let rename = |node: &mut Node| node.description.as_mut().unwrap().hostname += "2";
                world.change_node("b", rename);
            }
            play(&mut world, &format!("{fault}, wait 20, versions web.2 1"));
        }
    }
}

#[test]
fn a_lost_task_is_restored_beside_a_successor_that_never_gets_ready() {
    for fault in ["kill a, wait 4", "remove a"] {
        check_at_both_levels(&format!(
            "node a, service web 1 start-first monitor=2, node b, pause a
             release web run=unready, = web.1@a web.1@b/2
             {fault}, = web.1@b web.1@b/2, state web updating"
        ));
    }
}

#[test]
fn a_lost_task_is_restored_although_a_second_update_overtakes_the_first() {
    for steps in [["remove a", "release web delay=2"], ["release web delay=2", "remove a"]] {
        let mut world = World::new();
        play(&mut world, "node a, service web 1 start-first monitor=2, node b, pause a");
        play(&mut world, "release web run=unready, = web.1@a web.1@b/2");
        // Both happen before the orchestrator runs again.
        steps.into_iter().for_each(|line| step(&mut world, line));
        play(&mut world, "wait 5, versions web.1 1 3");
    }
}

#[test]
fn an_update_is_not_complete_before_its_version_has_served() {
    check_at_both_levels(
        "node a, service web 1 volume=data monitor=2, kill a, wait 4
         release web run=new, wait 60, state web updating
         wait 600, state web paused
         heal a, wait 10, state web completed, = web.1@a/2",
    );
}

#[test]
fn an_update_goes_on_through_the_rise_of_the_feature_level() {
    let mut world = World::at_level(V0_3);
    play(&mut world, "node a, service web 3 start-first monitor=2, release web run=new, wait 3");
    play(&mut world, "= web.1@a/2 web.2@a web.2@a/2 web.3@a");
    world.apply(vec![StoreAction::RaiseFeatureLevel(FEATURE_LEVEL)]);
    play(&mut world, "wait 10, state web completed, = web.1@a/2 web.2@a/2 web.3@a/2");
}

#[test]
fn a_task_that_was_given_up_blocks_nothing_after_an_election() {
    for options in ["down-limit=30", "stop"] {
        check(&format!(
            "node a, service web 1 {options}, node b, kill a, wait 31, = web.1@b
             leader, release web run=new, = web.1@b/2, containers 1"
        ));
    }
}

#[test]
fn a_drained_node_loses_its_tasks_when_they_have_stopped() {
    check(
        "node a
         node b
         service web 2
         stuck b
         drain b
         = web.1@a web.2@a:ready
         containers 2
         unstuck b
         = web.1@a web.2@a
         active b
         = web.1@a web.2@a
         scale web 3
         = web.1@a web.2@a web.3@b",
    );
}

#[test]
fn a_drain_follows_the_update_order_and_parallelism() {
    for reason in ["drain a", "label a tier none"] {
        let nodes = |order| {
            format!(
                "node a tier=web
                 service web 2 monitor=2 update-delay=600 constraint=node.labels.tier==web {order}
                 node b tier=web, {reason}"
            )
        };
        check_at_both_levels(&format!(
            "{}, = web.1@a web.1@b web.2@a web.2@b:ready, containers 3
             wait 2.5, = web.1@b web.2@a web.2@b
             wait 2.5, = web.1@b web.2@b",
            nodes("start-first")
        ));
        check_at_both_levels(&format!(
            "{}, = web.1@b web.2@a web.2@b:ready, containers 2
             wait 2.5, = web.1@b web.2@b",
            nodes("")
        ));
    }
}

#[test]
fn a_drain_keeps_to_the_parallelism_in_slots_that_have_had_other_tasks() {
    check_at_both_levels(
        "node a, service web 2 monitor=2, drain a, wait 10, active a, wait 30, node b
         kill a, wait 4, heal a, wait 30, kill b, wait 4, heal b, wait 30
         = web.1@a web.2@a, drain a, = web.1@b web.2@a web.2@b:ready",
    );
}

#[test]
fn an_update_stops_no_second_slot_when_the_first_loses_its_node_during_its_turn() {
    check(
        "node a, node b, service db 2 volume=data monitor=2, stuck a
         release db run=unready, cut a, wait 20, versions db.2 1
         unstuck a, heal a, wait 20, versions db.1 2, versions db.2 1",
    );
}

#[test]
fn a_stop_first_update_keeps_the_last_task_until_a_fenced_slot_has_failed_over() {
    for fault in ["cut a, wait 4", "cut a, wait 4, remove a"] {
        check(&format!(
            "node a, node b, service web 2 stop monitor=2, {fault}
             release web run=unready, wait 30, versions web.1 2, versions web.2 1"
        ));
    }
}

#[test]
fn scaling_down_during_an_update_keeps_the_last_good_task() {
    check(
        "node a, service web 2 start-first checked monitor=20, release web run=new, wait 1
         = web.1@a/2 web.2@a web.2@a/2, scale web 1, = web.2@a web.2@a/2",
    );
}

#[test]
fn a_slot_returns_to_its_last_good_version_if_an_overtaken_one_fails() {
    check(
        "node a, service web 2 start-first checked monitor=20, release web run=new, wait 1
         release web run=unready, wait 1, versions web.1 2 3, fail web.1, wait 5, versions web.1 1 3",
    );
}

#[test]
fn an_update_reaches_the_slots_that_an_earlier_one_has_left_empty() {
    check(
        "node a, node b, node c, node d, service agent global monitor=2, kill a, wait 4, kill c
         release agent run=unready, wait 4, heal a, heal c
         release agent run=good, wait 60, state agent completed",
    );
}

#[test]
fn a_drain_waits_for_a_slot_whose_successor_was_drained_too() {
    check(
        "node a, service web 2 monitor=2, node b, stuck a, drain a, node c, drain b
         = web.2@a web.2@c:ready",
    );
}

#[test]
fn a_drain_keeps_the_last_serving_task_while_another_slot_is_starting() {
    check(
        "node a, node b, service web 2 checked, wait 5, node c, starting web, warm web.2
         kill a, wait 5, drain b, wait 30, = web.1@c web.2@b web.2@c:ready
         healthy web, = web.1@c web.2@c",
    );
}

#[test]
fn a_drain_keeps_the_old_task_while_only_the_new_version_fits_elsewhere() {
    let mut world = World::new();
    play(&mut world, "node a tier=old, node b");
    play(&mut world, "service web 1 start-first monitor=20 constraint=node.labels.tier==old");
    world.release("web", |spec| {
        spec.task.placement.constraints = vec!["node.hostname==b".to_owned()]
    });
    play(&mut world, "wait 1, drain a, wait 15, versions web.1 1 2, wait 10, = web.1@b/2");
}

#[test]
fn a_global_service_stops_last_during_its_update_too() {
    let drained =
        "node a, service agent global start-first monitor=2, service batch 1 job=1, node b";
    check(&format!(
        "{drained}, drain a, release agent run=new, wait 400, state agent updating
         = agent.0@a agent.0@b/2 batch.1@a
         complete batch.1, state agent completed, = agent.0@b/2 batch.1@a:complete"
    ));
    check(&format!(
        "{drained}, release agent run=crash, wait 5, state agent paused, drain a, wait 10
         = agent.0@a agent.0@b batch.1@a"
    ));
}

#[test]
fn a_replacement_that_has_failed_for_good_holds_up_only_its_own_drain() {
    check(
        "node a, service web 3 restart=none monitor=2, node b, wait 5, sick web failed
         drain a, wait 60, = web.1@b:failed web.2@a web.2@b:ready web.3@a web.3@b:ready
         active a, well web, node c, pause a, pause b, scale web 4, wait 5, active a
         drain c, wait 5, = web.1@b:failed web.2@a web.3@a web.4@a",
    );
}

#[test]
fn a_new_run_of_a_job_that_cannot_be_restarted_waits_for_the_node_of_the_last() {
    let cut = |options| {
        format!("node a, service migrate 1 job=1 restart=none {options}, wait 11, node b, cut a")
    };
    check(&format!(
        "{}, wait 5, release migrate run=new, wait 590, containers 1, wait 20, containers 2",
        cut("")
    ));
    check(&format!("{}, wait 590, containers 1, wait 30, containers 2", cut("every=10 replace")));
}

#[test]
fn a_drain_that_is_undone_keeps_the_old_task() {
    check(
        "node a, service web 1 start-first monitor=30, node b, drain a, = web.1@a web.1@b
         active a, wait 11, = web.1@a",
    );
    check(
        "node a, service web 1 start-first, starting web, warm web.1, node b, drain a
         = web.1@a web.1@b, active a, = web.1@a",
    );
}

#[test]
fn a_drain_lets_jobs_finish_and_stops_global_services_last() {
    check_at_both_levels(
        "node a, service agent global, service batch 1 job=1, node b, drain a, wait 60
         = agent.0@a agent.0@b batch.1@a
         complete batch.1, = agent.0@b batch.1@a:complete",
    );
}

#[test]
fn the_timeout_of_a_drain_stops_all_but_a_job_that_cannot_be_restarted() {
    let drained = "node a, service agent global, service batch 1 job=1
         service migrate 1 job=1 restart=none, service web 1 start-first
         starting web, warm web.1, node b, history 0";
    check(&format!(
        "{drained}, drain a, wait 599, containers 6
         wait 2, = agent.0@b batch.1@b migrate.1@a web.1@b"
    ));
    check(&format!("{drained}, drain a 0, wait 1, = agent.0@b batch.1@b web.1@b"));
}

#[test]
fn a_job_that_cannot_be_restarted_fails_without_its_node() {
    let job = "history 0, node a, service migrate 1 job=1 restart=none, node b";
    check_at_both_levels(&format!(
        "{job}, cut a, wait 590, = migrate.1@a
         heal a, complete migrate.1, = migrate.1@a:complete"
    ));
    check_at_both_levels(&format!("{job}, cut a, wait 604, = migrate.1@a:orphaned"));
    check_at_both_levels(&format!("{job}, remove a, wait 60, = migrate.1@-:orphaned"));
}

#[test]
fn the_task_that_is_being_replaced_does_not_count_for_spreading() {
    for (replicas, options) in [(3, ""), (6, "parallel=2"), (6, "parallel=4 per-node=3")] {
        let mut world = World::new();
        play(&mut world, "node a, node b, node c, service other 1");
        play(&mut world, &format!("service web {replicas} start-first {options}"));
        for round in 0..6 {
            play(&mut world, &format!("release web run={round}, wait 1, state web completed"));
            let mut counts = BTreeMap::<Option<NodeId>, u64>::new();
            for task in world.running().filter(|task| task.service_name == "web") {
                assert_eq!(task.desired, TaskState::Running);
                *counts.entry(task.node_id).or_default() += 1;
            }
            assert_eq!(Vec::from_iter(counts.into_values()), [replicas / 3; 3], "{}", world.show());
        }
    }
}

#[test]
fn a_drain_goes_on_in_a_paused_update_whose_old_version_cannot_be_made_any_more() {
    let mut world = World::new();
    play(&mut world, "node a, service web 1 start-first monitor=5, node b, drain a");
    world.change_service("web", |service| {
        service.spec.task.force_update += 1;
        service.spec_version += 1;
        let paused = UpdateState::Paused;
        service.update_status =
            Some(UpdateStatus { state: paused, ..UpdateStatus::updating(Timestamp(0)) });
    });
    play(&mut world, "wait 6, = web.1@b");
}

#[test]
fn a_drain_keeps_to_the_parallelism_while_a_rollback_is_paused() {
    let mut world = World::new();
    play(&mut world, "node a, service web 3 monitor=5, node b, wait 10");
    world.release("web", |spec| spec.task.force_update += 1);
    world.change_service("web", |service| {
        service.update_status.as_mut().unwrap().state = UpdateState::RollbackPaused;
    });
    play(&mut world, "drain a, = web.1@b/2 web.2@a web.2@b:ready/2 web.3@a web.3@b:ready/2");
    play(&mut world, "wait 20, = web.1@b/2 web.2@b/2 web.3@b/2");
}

#[test]
fn an_update_fails_once_more_slots_have_failed_than_it_tolerates() {
    check(
        "node a, service web 4 tolerate=250 monitor=2
         release web run=crash, wait 60, state web paused, = web.1@-/2 web.2@-/2 web.3@a web.4@a",
    );
}

#[test]
fn prepared_successors_start_one_at_a_time_after_the_parallelism_was_lowered() {
    let mut world = World::new();
    play(&mut world, "node a, service web 3 start-first parallel=3 monitor=2");
    play(&mut world, "cut a, release web run=new");
    world.change_service("web", |service| service.spec.update.parallelism = 1);
    play(&mut world, "heal a, containers 4");
}

#[test]
fn a_drain_stops_tasks_that_do_not_serve_without_waiting_for_their_turn() {
    check("node a, service web 2 start-first, starting web, node b, drain a, = web.1@b web.2@b");
}

#[test]
fn a_drain_waits_briefly_for_the_only_other_node_to_reconnect() {
    check(
        "node a, service web 1 start-first, node b, cut b, wait 4
         drain a, wait 3, containers 1, wait 3, containers 0",
    );
}

#[test]
fn a_slot_with_data_keeps_its_version_if_its_successor_was_only_prepared() {
    check(
        "node a, node b, service db 2 volume=data monitor=2
         release db run=crash, wait 5, state db paused
         drain b 0, active b, wait 5, versions db.2 1",
    );
}

#[test]
fn of_two_tasks_in_a_slot_the_one_that_may_have_started_is_kept() {
    let mut world = World::new();
    play(&mut world, "node a, cut a, service web 1, node b");
    let first = world.live("web.1")[0].id;
    let (task_id, node_id) = (TaskId::from_bits(u128::from(u64::MAX)), world.node("b"));
    let pending = TaskStatus { state: TaskState::Pending, ..TaskStatus::default() };
    let (desired, status) = (TaskState::Ready, pending.clone());
    let second = Task {
        id: task_id,
        node_id: None,
        desired,
        status,
        ..Task::clone(&world.live("web.1")[0])
    };
    world.apply(vec![StoreAction::Create(Object::Task(Box::new(second)))]);
    let version = world.state.task(task_id).unwrap().meta.version;
    let (new_volumes, endpoints) = (Vec::new(), Vec::new());
    let status = Box::new(TaskStatus { state: TaskState::Ready, ..pending });
    world.apply(vec![
        StoreAction::Assign { task_id, version, node_id, new_volumes, endpoints },
        StoreAction::SetTaskStatus { task_id, status },
    ]);
    world.settle();
    assert_eq!(Vec::from_iter(world.live("web.1").iter().map(|task| task.id)), [first]);
}
