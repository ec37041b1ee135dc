//! Simulates clusters that back up one volume to one repository, with crashes, copies and
//! deletions.

use super::*;
use shoal_model::OperationId;
use shoal_model::volume::status::BackupRecord;

/// A repository, with a clock that each attempt advances.
#[derive(Default)]
struct World {
    snapshots: Vec<Snapshot>,
    second: u32,
}

#[derive(Default, Clone)]
struct Cluster {
    backups: Backups,
    keep_last: u32,
    hold: Option<Hold>,
    holder: u128,
    on_disk: Option<DiskNote>,
}

#[test]
fn a_server_that_was_reverted_removes_nothing_until_it_has_accepted_what_it_forgot() {
    let (mut world, mut real) = World::with_backups(2, 2);
    let mut stale = real.clone();
    assert_eq!(world.back_up(&mut real), None);
    for _ in 0..200 {
        assert!(matches!(world.back_up(&mut stale), Some(Obstacle::Unknown(_))));
    }
    assert_eq!(world.snapshots.len(), 202);
    assert_eq!(caveat(&world.snapshots[201]), Some(Caveat::Disputed));
    assert_eq!(world.check(&mut stale), (0, 1));
    assert_eq!(world.check(&mut real), (0, 200), "a living original notices its clone");

    stale.backups.change_repository(true, world.now());
    assert!(world.back_up(&mut stale).is_some(), "turning backups off and on is no answer");
    stale.backups.catalog_mut().accept(world.now());
    assert_eq!(world.back_up(&mut stale), None);
    assert_eq!(world.snapshots.len(), 2);
}

#[test]
fn only_a_disk_that_is_behind_the_catalog_in_the_same_epoch_was_reverted() {
    let note = |epoch, second| Some(DiskNote { epoch, at: Timestamp::from_seconds(second) });
    for (case, noted, on_disk, expected) in [
        ("a reboot", note(1, 3), note(1, 3), None),
        ("a lost report", note(1, 2), note(1, 3), None),
        ("an upgrade", None, note(1, 0), None),
        ("a move, a restore or a failover", note(1, 3), note(2, 0), None),
        ("reverted", note(1, 3), note(1, 1), Some(2)),
        ("reverted to before any backup", note(1, 3), note(1, 0), Some(3)),
    ] {
        let (mut world, mut cluster) = World::with_backups(3, 3);
        cluster.backups.catalog_mut().inventory.disk_note = noted;
        cluster.on_disk = on_disk;
        assert_eq!(world.back_up(&mut cluster).is_some(), expected.is_some(), "{case}");
        let catalog = cluster.backups.catalog_mut();
        assert_eq!(catalog.inventory.forgotten.map(|found| found.count), expected, "{case}");
        catalog.accept(world.now());
        assert_eq!(world.back_up(&mut cluster), None, "{case}");
    }
}

#[test]
fn a_lost_report_raises_no_alarm_however_many_failures_follow() {
    let (mut world, mut cluster) = World::with_backups(2, 2);
    world.attempt(&mut cluster);
    assert_eq!(world.check(&mut cluster.clone()), (0, 0));
    for number in 1_000..1_100 {
        cluster.backups.abandon();
        cluster.backups.wanted = Some(OperationId::from_bits(number));
    }
    assert_eq!(world.back_up(&mut cluster), None);
    assert_eq!(world.snapshots.len(), 2);
}

#[test]
fn neither_an_upgrade_nor_a_longer_retention_raises_an_alarm() {
    let (mut world, mut cluster) = World::with_backups(5, 3);
    cluster.backups.catalog = None;
    cluster.backups.last_success.as_mut().unwrap().at = Timestamp::from_seconds(1);
    assert_eq!(World::default().check(&mut cluster.clone()), (1, 0));
    assert_eq!(world.back_up(&mut cluster), None);
    cluster.keep_last = 100;
    assert_eq!(world.check(&mut cluster), (0, 0));
}

#[test]
fn a_volume_moves_between_nodes_with_directories_of_their_own() {
    let (mut world, mut cluster) = World::with_backups(2, 0);
    let mut other_directory = Vec::new();
    for holder in [1, 0, 1] {
        std::mem::swap(&mut world.snapshots, &mut other_directory);
        cluster.holder = holder;
        assert_eq!(world.back_up(&mut cluster), None);
    }
    world.snapshots.clear();
    assert!(matches!(world.back_up(&mut cluster), Some(Obstacle::Missing(_))));
}

#[test]
fn a_drill_and_production_leave_each_others_backups_alone() {
    let (mut world, mut real) = World::with_backups(2, 2);
    let mut drill =
        Cluster { hold: Some(Hold::Restored(world.now())), keep_last: 1, ..real.clone() };
    for _ in 0..3 {
        assert_eq!(world.back_up(&mut drill), Some(Obstacle::Restored));
        assert_eq!(world.back_up(&mut real), None);
    }
    let seconds = Vec::from_iter(world.snapshots.iter().map(|snapshot| snapshot.at.seconds()));
    assert_eq!(seconds, [3, 5, 6, 7, 8]);
}

#[test]
fn a_small_catalog_misses_deleted_snapshots_until_they_are_back_or_given_up() {
    let (mut world, mut cluster) = World::with_backups(200, 0);
    assert!(shoal_model::codec::encode(&cluster.backups).unwrap().len() < 2_500);
    let all = world.snapshots.clone();
    for index in [0, 180, 199] {
        world.snapshots.remove(index);
        assert_eq!([world.check(&mut cluster), world.check(&mut cluster)], [(1, 0); 2]);
        world.snapshots.clone_from(&all);
        assert_eq!(world.check(&mut cluster), (0, 0));
    }
    world.snapshots.clear();
    assert!(matches!(world.back_up(&mut cluster), Some(Obstacle::Missing(_))));
    let (late, _) = world.attempt(&mut cluster);
    cluster.backups.catalog_mut().accept(world.now());
    cluster.backups.succeed(late);
    assert_eq!(world.check(&mut cluster), (0, 0));
}

impl World {
    fn with_backups(count: u32, keep_last: u32) -> (Self, Cluster) {
        let mut world = Self::default();
        let mut cluster = Cluster { keep_last, ..Cluster::default() };
        (0..count).for_each(|_| assert_eq!(world.back_up(&mut cluster), None));
        (world, cluster)
    }

    fn now(&self) -> Timestamp {
        Timestamp::from_seconds(self.second.into())
    }

    fn review(&self, cluster: &Cluster) -> Review {
        let keep = Retention { last: cluster.keep_last, ..Retention::default() };
        let expected = Expected {
            backups: &cluster.backups,
            keep,
            hold: cluster.hold,
            node_id: NodeId::from_bits(cluster.holder),
            on_disk: cluster.on_disk,
        };
        Review::new(expected, Ok(self.snapshots.clone()))
    }

    /// Creates a snapshot and removes old ones, without reporting the result to the leader.
    fn attempt(&mut self, cluster: &mut Cluster) -> (BackupRecord, Option<Obstacle>) {
        self.second += 1;
        let id = OperationId::from_bits(self.second.into());
        cluster.backups.wanted = Some(id);
        let mut review = self.review(cluster);
        review.enter_directory(NodeId::from_bits(cluster.holder));
        let tags =
            Vec::from_iter(review.caveat_tag().into_iter().chain([format!("{BACKUP}={id}")]));
        let mut made =
            MadeBackup { snapshot: format!("f{:07x}", self.second), ..MadeBackup::default() };
        self.snapshots.push(Snapshot::new(&made.snapshot, self.now(), &tags));
        review.add(&mut made, &tags, self.now());
        let obstacle = review.obstacle();
        if obstacle.is_none() && cluster.keep_last > 0 {
            for old in Vec::from_iter(review.own()).iter().rev().skip(cluster.keep_last as usize) {
                self.snapshots.retain(|snapshot| snapshot.id != old.id);
            }
        }
        (BackupRecord { id, at: self.now(), made }, obstacle)
    }

    fn back_up(&mut self, cluster: &mut Cluster) -> Option<Obstacle> {
        let (record, obstacle) = self.attempt(cluster);
        cluster.backups.succeed(record);
        obstacle
    }

    /// Runs a repository check. Returns the number of missing snapshots and the number of unknown
    /// ones.
    fn check(&self, cluster: &mut Cluster) -> (usize, u32) {
        let inventory = self.review(cluster).inventory();
        let outcome = CheckOutcome { share: Share::after(None, 1), damage: None, inventory };
        cluster.backups.end_check(OperationId::from_bits(0), Ok(outcome), self.now());
        let found = &cluster.backups.catalog_mut().inventory;
        (found.missing.len(), found.unknown.map_or(0, |unknown| unknown.count))
    }
}
