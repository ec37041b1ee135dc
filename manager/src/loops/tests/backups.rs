//! Tests of when backups and repository checks are requested.

use super::scripts::step;
use super::stacks::{PRUNE, deploy, service};
use super::volume_steps::{backup_policy, find};
use super::world::World;
use shoal_model::spec::MountKind;
use shoal_model::stack::{Content, DeployOptions};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::volume::VolumePolicy;
use shoal_model::volume::policy::ClusterBackupPolicy;
use shoal_model::volume::status::Backups;
use shoal_model::{Cluster, testing};
use shoal_rules::data::volumes::changes::fail_backup;
use shoal_rules::data::volumes::first_backup::has_begun_empty_unasked;
use std::time::Duration;

fn world(script: &str) -> World {
    let mut world = World::new();
    for line in ["node a", "node b", "secret"].into_iter().chain(script.lines().map(str::trim)) {
        step(&mut world, line);
        world.settle();
    }
    world
}

fn backups(world: &World, volume: &str) -> Backups {
    find(world, volume).status.backups
}

#[test]
fn the_schedule_of_one_volume_makes_one_backup_of_its_whole_group() {
    for period in [60, 86_400] {
        let world = world(&format!(
            "service db 1 volume=data volume=wal
             wait 1
             schedule data 60
             schedule wal {period}
             wait 60
             backups 2"
        ));
        let [data, wal] =
            ["data", "wal"].map(|name| backups(&world, name).last_success.unwrap().id);
        assert_eq!(data, wal);
    }
}

#[test]
fn a_repository_is_checked_once_a_week_for_all_its_volumes() {
    let mut world = world(
        "service db 1 volume=data
         service shop 1 volume=uploads
         wait 1
         schedule data 86400
         schedule uploads 86400
         backup data
         backup uploads",
    );
    let mut checks = Vec::new();
    for hours in [0, 2, 160, 10] {
        world.skip(Duration::from_secs(hours * 3_600));
        world.wait(Duration::from_secs(5));
        let [one, other] = ["data", "uploads"].map(|name| backups(&world, name).checks.last);
        assert_eq!(one, other);
        checks.push(one.map(|check| check.id));
    }
    assert!(checks[0].is_none() && checks[1].is_some(), "{checks:?}");
    assert!(checks[1] == checks[2] && checks[2] != checks[3], "{checks:?}");
}

#[test]
fn restored_data_is_backed_up_once_without_waiting_for_the_schedule_but_a_reset_is_not() {
    for (operation, count) in [("restore", 2), ("reset", 1)] {
        world(&format!(
            "service db 1 volume=data
             wait 1
             schedule data 86400
             backup data
             wait 1
             {operation} data a
             wait 290
             backups 1
             wait 20
             backups {count}
             wait 400
             backups {count}"
        ));
    }
}

#[test]
fn a_first_backup_waits_for_its_service_but_not_for_ever() {
    let quick = "backups 0, healthy db, wait 55, backups 0, wait 10, backups 1, wait 30, backups 1";
    let slow = "wait 270, backups 0, wait 20, backups 1, healthy db, wait 65, backups 2, wait 99, \
                backups 2";
    for (script, is_provisional) in [(quick, false), (slow, false), ("wait 290", true)] {
        let mut world = world("service db 0 volume=data\nstarting db");
        world.change_service("db", |service| {
            let backup = Some(backup_policy("300"));
            let policy = VolumePolicy { backup, ..VolumePolicy::default() };
            service.spec.volumes.insert("data".to_owned(), policy);
        });
        for line in ["scale db 1", "wait 320"].into_iter().chain(script.split(", ")) {
            step(&mut world, line);
            world.settle();
        }
        let made = backups(&world, "data").last_success.unwrap().made;
        assert_eq!(made.warning.is_some(), is_provisional, "{script}");
    }
}

#[test]
fn a_failed_backup_of_the_cluster_is_tried_again_before_its_next_time() {
    let change = |world: &mut World, edit: &dyn Fn(&mut Cluster)| {
        let mut cluster = Cluster::clone(world.state.cluster().unwrap());
        edit(&mut cluster);
        world.apply(vec![StoreAction::Update(Object::Cluster(Box::new(cluster)))]);
        world.settle();
    };
    let mut world = world("wait 1");
    let now = world.wall();
    change(&mut world, &|cluster| {
        let policy = backup_policy("86400");
        cluster.backups.handled_until = now;
        cluster.backup_policy = Some(ClusterBackupPolicy {
            repository: policy.repository,
            schedule: policy.schedule,
            keep: policy.keep,
            check_every: None,
            verify_every: None,
        });
    });
    let is_wanted_after = |world: &mut World, seconds| {
        world.skip(Duration::from_secs(seconds));
        world.settle();
        world.state.cluster().unwrap().backups.wanted.is_some()
    };
    assert!(!is_wanted_after(&mut world, 1));
    assert!(is_wanted_after(&mut world, 86_400));
    let now = world.wall();
    change(&mut world, &|cluster| fail_backup(&mut cluster.backups, "away".to_owned(), now));
    assert!(!is_wanted_after(&mut world, 55));
    assert!(is_wanted_after(&mut world, 10));
}

#[test]
fn the_choice_to_begin_empty_outlasts_the_next_deployments() {
    for is_chosen in [true, false] {
        let mut world = world("wait 1");
        let mut item = service("db", "1", &[]);
        let Content::Service(db) = &mut item.content else { unreachable!() };
        let mounting = testing::mounting("db", &[("shop_data", "/data")]);
        db.spec.task.container.mounts = mounting.task.container.mounts;
        if let MountKind::Volume { labels, .. } = &mut db.spec.task.container.mounts[0].kind {
            labels.clone_from(&db.spec.labels);
        }
        let policy = VolumePolicy { backup: Some(backup_policy("300")), ..VolumePolicy::default() };
        db.spec.volumes.insert("shop_data".to_owned(), policy);
        for ignore_existing_data in [is_chosen, false, false] {
            deploy(&mut world, vec![item.clone()], DeployOptions { ignore_existing_data, ..PRUNE });
            world.wait(Duration::from_secs(5));
        }
        assert_eq!(has_begun_empty_unasked(&world.state, &find(&world, "shop_data")), !is_chosen);
    }
}
