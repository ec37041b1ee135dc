//! Tests that the volumes that a task writes together fail over to mutually crash-consistent
//! copies, or not at all.

use super::scripts::{check, step};
use super::world::World;
use shoal_model::RaftNodeId;
use shoal_model::cluster::node::ManagerStatus;
use shoal_model::store::command::StoreAction;
use shoal_rules::data::volumes::failover;

const DATABASE: &str = "node a\nnode b\nnode c\nbtrfs a\nbtrfs b\nbtrfs c\nservice db 1 volume=data volume=wal\nwait 1";

fn with_database(script: &str) {
    check(&format!("{DATABASE}\n{script}"));
}

#[test]
fn a_failover_takes_the_older_snapshot_of_a_volume_that_is_ahead() {
    with_database(
        "copies data 1 60
         copies wal 1 60
         wait 8
         armed data yes
         stalled wal
         wait 2
         kill a
         wait 20
         = db.1@b
         instant data wal",
    );
}

#[test]
fn a_failover_never_passes_over_an_instant_that_the_record_lacks() {
    with_database(
        "copies data 1
         copies wal 1
         wait 8
         kill a
         wait 4
         slow b
         ahead b
         failover data b
         quick b
         wait 2
         outcome data is newer than the managers had recorded
         failover data b
         wait 2
         = db.1@b
         instant data wal",
    );
}

#[test]
fn without_a_common_instant_only_force_fails_over() {
    with_database(
        "copies data 1 600
         copies wal 1 600
         wait 8
         stalled wal
         wait 6
         armed data are not from the same instant
         kill a
         wait 60
         containers 0
         no failover data : use `--force` to continue anyway
         failover data force
         wait 2
         = db.1@b",
    );
}

#[test]
fn a_volume_without_copies_holds_a_failover_up_until_it_stands_apart() {
    with_database(
        "copies data 1 600
         wait 8
         armed data volume `wal` has no standby copies
         kill a
         wait 60
         containers 0
         no failover data : volume `wal` has no standby copies
         apart wal
         wait 2
         = db.1@b
         volume wal = b/2 -a:Keep?",
    );
}

#[test]
fn a_volume_that_stands_apart_is_not_emptied_when_its_holder_returns_in_time() {
    with_database(
        "copies data 1
         apart wal
         wait 8
         kill a
         wait 4
         slow b
         failover data b
         heal a
         quick b
         wait 2
         outcome wal together with volume `data`, which is not being moved: node `a` is back
         volume wal = a/1
         = db.1@a",
    );
}

#[test]
fn an_unfenced_task_on_a_volume_that_stands_apart_disarms_the_failover() {
    with_database(
        "copies data 1 600
         apart wal
         wait 8
         armed data yes
         service uploader 1 volume=wal
         wait 1
         armed data `uploader.1` mounts volume `wal` and is not fenced",
    );
}

#[test]
fn the_copies_of_a_group_come_together_on_one_node() {
    with_database(
        "apart wal
         drain c
         copies data 1 60
         wait 5
         update db no-volumes
         update db volume=data
         service other 1 volume=log constraint=node.hostname!=b
         wait 1
         active c
         copies log 1 60
         wait 5
         volume data = a/2 +b armed
         volume log = a/2 +c armed
         delete other
         update db volume=log
         wait 10
         armed data yes
         armed log yes",
    );
}

#[test]
fn armed_means_that_the_copy_is_young_enough_and_that_the_task_can_run_there() {
    with_database(
        "apart wal
         copies data 1 60
         wait 8
         armed data yes
         pause b
         armed data node `b` does not accept tasks
         active b
         stalled data
         wait 50
         armed data older than `--failover-within` allows",
    );
}

#[test]
fn a_volume_on_the_only_manager_is_not_armed() {
    let mut world = World::new();
    for line in format!("{DATABASE}\napart wal\ncopies data 1 60\nwait 8\narmed data yes").lines() {
        step(&mut world, line);
        world.settle();
    }
    let mut cluster = shoal_model::Cluster::clone(world.state.cluster().unwrap());
    cluster.last_raft_id = 1;
    let manager =
        Some(ManagerStatus { raft_id: RaftNodeId(1), addr: "10.0.0.1:1".parse().unwrap() });
    world.apply(vec![
        StoreAction::Update(shoal_model::store::command::Object::Cluster(Box::new(cluster))),
        StoreAction::SetNodeRole {
            node_id: world.node("a"),
            role: shoal_model::NodeRole::Manager,
            manager,
        },
    ]);
    let volume = super::volume_steps::find(&world, "data");
    let why = failover::automatic(&world.state, &volume, world.wall()).unwrap_err().to_string();
    assert!(why.contains("the managers would lose quorum"), "{why}");
}
