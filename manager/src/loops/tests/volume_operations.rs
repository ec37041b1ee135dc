//! Moves, copies, failover and backups. The hosts of the world check that no task gets old data or
//! none.

use super::scripts::{check, step};
use super::world::World;
use shoal_model::TaskId;
use shoal_model::control::Rescue;
use shoal_rules::data::volumes::stranded;
use shoal_rules::guards::replacement;
use std::time::Duration;

const DATABASE: &str =
    "node a\nnode b\nnode c\nbtrfs a\nbtrfs b\nbtrfs c\nservice db 1 volume=data\nwait 1";

fn play(world: &mut World, script: &str) -> Vec<TaskId> {
    for line in script.lines().map(str::trim) {
        step(world, line);
        world.settle();
    }
    world.containers.keys().copied().collect()
}

fn with_database(script: &str) {
    check(&format!("{DATABASE}\n{script}"));
}

#[test]
fn a_move_stops_the_task_late_and_keeps_the_old_data_until_the_new_has_run() {
    with_database(
        "slow b
         move data b
         wait 60
         volume data = a/1 Staging
         containers 1
         starting db
         quick b
         wait 60
         = db.1@b
         volume data = b/2 -a:KeepUntilRun
         healthy db
         wait 3
         volume data = b/2",
    );
}

#[test]
fn a_move_that_can_not_end_leaves_the_task_on_its_holder() {
    let faults = [
        ("kill b\nwait 4", "node `b` does not respond"),
        ("broken b\nwait 1", "node `b`: it is broken"),
        ("slow b\nwait 121", "did not arrive within 120 s"),
        ("drain b", "node `b` does not accept tasks"),
        ("cancel data", "cancelled"),
    ];
    for (fault, outcome) in faults {
        with_database(&format!(
            "move data b
             wait 0.25
             volume data = a/1 Finishing
             refused db.1 the move of volume `data` is under way
             {fault}
             outcome data {outcome}
             volume data = a/1
             = db.1@a
             containers 1"
        ));
    }
}

#[test]
fn no_switch_comes_before_the_task_has_stopped() {
    with_database(
        "stuck a\nreset data\nwait 600\nvolume data = a/1 Stopping\nunstuck a\nwait 1\nvolume data = a/2 -a:Keep",
    );
}

#[test]
fn a_move_is_refused_where_the_task_could_not_run() {
    with_database(
        "update db constraint=node.hostname!=b
         no move data b : `db.1` could not run on node `b`
         no move data a : it is on node `a` already
         no failover data : `shoal volume move data` to avoid losing data
         service logs global volume=logs
         wait 1
         no move logs@a b : global service `logs`
         kill a
         wait 4
         no move data c : shoal volume reset data --node-is-off
         no reset data unsure : `--node-is-off`
         no failover data : it has no complete standby copy",
    );
}

#[test]
fn volumes_that_a_task_mounts_together_move_together_or_not_at_all() {
    with_database(
        "update db volume=log
         wait 1
         slow b
         move data b
         cancel log
         outcome data together with volume `log`, which is not being moved: it was cancelled
         quick b
         move log b
         wait 5
         volume data = b/2
         = db.1@b/2",
    );
}

#[test]
fn a_returning_holder_keeps_its_data_from_new_volumes_until_that_is_set_aside() {
    with_database(
        "kill a
         wait 4
         reset data b
         wait 1
         volume data = b/2 -a:Keep?
         slow a
         heal a
         pause b
         pause c
         scale db 2
         refused db.2 has old data there
         quick a
         wait 1
         = db.1@b db.2@a
         volume data@b = b/2 -a:Keep",
    );
}

#[test]
fn a_switch_that_never_ends_gives_way_and_the_volume_stays_closed_if_that_fails() {
    with_database(
        "move data b
         wait 0.5
         volume data = b/2 Activating -a:KeepUntilRun?
         kill b
         wait 4
         no cancel data : can't be cancelled
         refused db.1 node `b` has not finished the move
         broken c
         reset data c
         wait 1
         refused db.1 volume `data` has no data: node `c`: it is broken
         mended c
         reset data c
         wait 5
         = db.1@c
         volume data = c/3 -a:Keep -b:Keep?",
    );
}

#[test]
fn a_whole_copy_goes_only_when_its_successor_is_whole() {
    with_database(
        "copies data 1
         wait 5
         volume data = a/2 +b
         kill b
         slow c
         wait 590
         volume data = a/2 +b
         wait 20
         volume data = a/2 +b +c?
         quick c
         wait 1
         volume data = a/2 +c
         node d
         copies data 2
         problem data node `d` lacks the programs for snapshots and copies: install btrfs-progs
         btrfs d
         problem data none
         copies data 0
         volume data = a/2",
    );
}

#[test]
fn a_declared_volume_is_converted_before_its_first_task_and_outlives_the_service() {
    check(
        "node a
         node b
         btrfs a
         btrfs b
         service db 1 volume=data-{{.Task.Slot}} copies=1
         containers 0
         wait 3
         = db.1@a
         volume data-1 = a/2 +b
         copies data-1 0
         update db
         volume data-1 = a/2
         copies data-1 1
         update db undeclared
         volume data-1 = a/2 +b
         update db copies=1
         update db no-copies
         volume data-1 = a/2
         update db copies=1
         delete db
         wait 1
         volume data-1 = a/2 +b",
    );
}

#[test]
fn without_the_setting_a_failover_waits_for_the_operator() {
    with_database(
        "copies data 2
         wait 5
         kill a
         wait 100
         refused db.1 `shoal volume failover data --node-is-off`
         no copies data 0 : may be its only remaining data
         slow b
         failover data b
         heal a
         outcome data node `a` is back
         quick b
         wait 1
         kill a
         wait 4
         failover data b
         wait 3
         = db.1@b
         volume data = b/3 +c -a:Keep?",
    );
}

#[test]
fn a_damaged_copy_is_no_successor_of_a_sound_one() {
    with_database(
        "copies data 2
         wait 5
         damaged c
         drain b
         wait 1
         copies data 1
         wait 5
         volume data = a/2 +b +c
         sound c
         wait 1
         volume data = a/2 +c",
    );
}

#[test]
fn the_replacement_of_a_machine_takes_a_damaged_copy_only_by_force() {
    let mut world = World::new();
    play(&mut world, &format!("{DATABASE}\ncopies data 2\nwait 5\nkill a\nwait 5"));
    let mut plan_after = |script| {
        play(&mut world, script);
        let plan = replacement::plan(
            &world.state,
            &Default::default(),
            world.state.node(world.node("a")).unwrap(),
            world.wall(),
        );
        let Rescue::Failover { node, .. } = &plan.volumes[0].rescue else { panic!("{plan:?}") };
        (node.clone(), plan.refusal)
    };
    assert_eq!(plan_after("damaged c\nwait 1"), ("b".to_owned(), None));
    assert_eq!(plan_after("sound c\ndamaged b\nwait 1"), ("c".to_owned(), None));
    let refusal = plan_after("kill c\nwait 5").1.unwrap();
    assert!(refusal.contains("is damaged; node `c` has an intact copy"), "{refusal}");
    let refusal = plan_after("heal c\ndamaged c\nwait 5").1.unwrap();
    assert!(refusal.contains("is damaged; only node `a` has intact data"), "{refusal}");
    let (_, loss) =
        world.state.tasks().find_map(|task| stranded::describe(&world.state, task)).unwrap();
    assert!(loss.to_string().ends_with("a damaged standby copy"), "{loss}");
}

#[test]
fn failover_fences_in_place_and_comes_only_after_the_fence() {
    let mut world = World::new();
    let before = play(&mut world, &format!("{DATABASE}\ncopies data 1\nwait 5"));
    assert_eq!(play(&mut world, "copies data 1 60\nwait 1\nvolume data = a/2 +b armed"), before);
    assert_eq!(play(&mut world, "copies data 1\nwait 1\ncut a\nwait 100\nheal a"), before);
    play(
        &mut world,
        "copies data 1 60
         wait 3
         cut a
         wait 15.5
         volume data = a/2 +b armed
         wait 2
         = db.1@b
         heal a
         wait 3
         volume data = b/3 +c -a:Keep armed",
    );
}

#[test]
fn failover_comes_although_the_next_task_is_made_by_a_clock_that_is_behind() {
    let mut world = World::new();
    play(&mut world, &format!("{DATABASE}\ncopies data 1 600\nwait 5"));
    world.set_back(Duration::from_secs(300));
    play(&mut world, "kill a\nwait 30\n= db.1@b");
}

#[test]
fn a_holder_that_has_not_heard_of_failover_keeps_its_volume_and_its_task() {
    let mut world = World::new();
    let before = play(&mut world, &format!("{DATABASE}\ncopies data 1\nwait 5"));
    let script = "cut a\ncopies data 1 600\nwait 100\nvolume data = a/2 +b\nheal a\nwait 1\nvolume data = a/2 +b armed";
    assert_eq!(play(&mut world, script), before);
}

#[test]
fn there_is_no_failover_once_it_is_turned_off_or_to_an_old_copy() {
    for (before, after) in [("wait 1", "copies data 1"), ("slow b\nwait 50", "leader")] {
        with_database(&format!(
            "copies data 1 60
             wait 5
             {before}
             cut a
             wait 1
             {after}
             wait 100
             containers 0
             heal a
             wait 1
             = db.1@a"
        ));
    }
}

#[test]
fn a_copy_from_before_a_reset_does_not_count() {
    with_database(
        "copies data 1
         wait 5
         reset data
         wait 0.25
         slow a
         wait 10
         volume data = a/3 Activating +b? -a:Keep?
         quick a
         wait 3
         volume data = a/3 +b -a:Keep",
    );
}

#[test]
fn backups_follow_their_schedule_and_a_failed_one_is_tried_again() {
    with_database(
        "no schedule data 600 : secret `backup` does not exist
         secret
         schedule data 600
         wait 190
         backups 0
         broken a
         wait 20
         mended a
         leader
         wait 40
         backups 0
         wait 20
         backups 1
         backup data
         wait 500
         backups 2
         wait 30
         backups 3",
    );
}

#[test]
fn a_restored_volume_gets_the_first_task_and_a_failed_restore_gives_it_no_empty_one() {
    with_database(
        "secret
         restore-new shop c
         service shop 1 volume=shop
         wait 1
         refused shop.1 volume `shop` has no data
         schedule data 600
         backup data
         wait 1
         no restore-new data a : restore into it without `--as`
         restore-new shop c
         wait 1
         = db.1@a shop.1@c",
    );
}
