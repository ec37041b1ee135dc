//! When backups and checks are wanted.

use super::scripts::step;
use super::volume_steps::find;
use super::world::World;
use shoal_model::volume::status::Backups;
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
