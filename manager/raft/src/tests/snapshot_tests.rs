//! Tests of snapshots: restarting from a snapshot, catching up through one, and handling a damaged
//! one.

use super::cluster::{Cluster, bulky, eventually, peer};
use crate::options::LOG_BYTES_BEFORE_SNAPSHOT;
use crate::{LogError, StartError};
use shoal_model::RaftNodeId;
use shoal_store::consensus::Consensus as _;

pub(super) async fn snapshot_and_purge(cluster: &Cluster, id: u64) {
    let handle = cluster.handle(id);
    let applied = handle.metrics().last_applied.unwrap();
    handle.take_snapshot().await.unwrap();
    eventually("a snapshot", || handle.metrics().snapshot >= Some(applied)).await;
    handle.inner.raft.trigger().purge_log(applied.index).await.unwrap();
    eventually("a purge", || handle.metrics().purged >= Some(applied)).await;
}

#[tokio::test]
async fn restart_from_snapshot_and_tail() {
    let mut cluster = Cluster::of(1).await;
    for number in 0..10 {
        cluster.write(number).await;
    }
    snapshot_and_purge(&cluster, 1).await;
    for number in 10..15 {
        cluster.write(number).await;
    }
    let before = cluster.store(1).view();
    cluster.stop(1).await;
    cluster.start(1).await.unwrap();
    cluster.has(1, 0..15).await;
    let after = cluster.store(1).view();
    assert!(before.nodes().eq(after.nodes()));
    let names = std::fs::read_dir(cluster.data_dir(1)).unwrap();
    let segments = names
        .filter(|entry| entry.as_ref().unwrap().file_name().to_str().unwrap().starts_with("log-"));
    assert!(segments.count() <= 2);
}

#[tokio::test]
async fn members_start_again_without_the_first_segment_of_their_log() {
    let mut cluster = Cluster::of(3).await;
    for _ in 0..10 {
        let leader = cluster.handle(cluster.leader().await);
        leader.propose(vec![bulky()]).await.unwrap_err();
    }
    // Write more entries than the log keeps after a snapshot.
    for number in 0..1_300 {
        cluster.write(number).await;
    }
    for id in 1..=3 {
        cluster.has(id, [1_299]).await;
        cluster.handle(id).take_snapshot().await.unwrap();
        let first = cluster.data_dir(id).join("log-0000000000000000");
        eventually("the end of the first segment", || !first.exists()).await;
    }
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    for id in 1..=3 {
        cluster.start(id).await.unwrap();
    }
    cluster.write(2_000).await;
    for id in 1..=3 {
        cluster.has(id, (0..1_300).chain([2_000])).await;
    }
}

#[tokio::test]
async fn a_few_large_entries_are_dropped_from_the_log_as_well() {
    let cluster = Cluster::of(1).await;
    cluster.write(0).await;
    let handle = cluster.handle(1);
    let mut bytes = 0;
    while bytes <= LOG_BYTES_BEFORE_SNAPSHOT {
        bytes += shoal_model::codec::encode(&bulky()).unwrap().len();
        handle.propose(vec![bulky()]).await.unwrap_err();
    }
    eventually("a purge that nobody asked for", || handle.metrics().purged.is_some()).await;
    cluster.has(1, [0]).await;
}

#[tokio::test]
async fn lagging_and_new_members_catch_up_by_snapshot() {
    let mut cluster = Cluster::of(3).await;
    let leader = cluster.leader().await;
    let lagging = if leader == 3 { 2 } else { 3 };
    cluster.wire.cut(lagging);
    for number in 0..30 {
        cluster.write(number).await;
    }
    snapshot_and_purge(&cluster, leader).await;
    cluster.wire.heal(lagging);
    cluster.has(lagging, 0..30).await;
    cluster.start(4).await.unwrap();
    let leader = cluster.handle(cluster.leader().await);
    leader.add_member(RaftNodeId(4), peer(4)).await.unwrap();
    cluster.write(30).await;
    cluster.has(4, 0..31).await;
    // The lagging member and the new one both still have all writes after a restart.
    for id in [lagging, 4] {
        cluster.stop(id).await;
        cluster.start(id).await.unwrap();
        cluster.has(id, 0..31).await;
    }
    for id in 1..=4 {
        let unfinished = std::fs::read_dir(cluster.data_dir(id)).unwrap().filter(|entry| {
            entry.as_ref().unwrap().file_name().to_str().unwrap().ends_with(".tmp")
        });
        assert_eq!(unfinished.count(), 0, "member {id}");
    }
}

#[tokio::test]
async fn snapshots_come_by_themselves() {
    let cluster = Cluster::of(1).await;
    let handle = cluster.handle(1);
    handle.set_snapshot_interval(10);
    for number in 0..25 {
        cluster.write(number).await;
    }
    eventually("a snapshot", || handle.metrics().snapshot.is_some()).await;
}

#[tokio::test]
async fn damaged_snapshot_is_named() {
    let mut cluster = Cluster::of(1).await;
    for number in 0..10 {
        cluster.write(number).await;
    }
    snapshot_and_purge(&cluster, 1).await;
    cluster.stop(1).await;
    let path = cluster.data_dir(1).join("snapshot");
    let good = std::fs::read(&path).unwrap();
    for damage in [good[..good.len() - 30].to_vec(), {
        let mut flipped = good.clone();
        let middle = flipped.len() / 2;
        flipped[middle] ^= 1;
        flipped
    }] {
        std::fs::write(&path, damage).unwrap();
        // A failed start is retried again and again, so it must not leave new log files that fill
        // the disk.
        let files = std::fs::read_dir(cluster.data_dir(1)).unwrap().count();
        let error = cluster.start(1).await.unwrap_err();
        assert!(matches!(error, StartError::Log(LogError::Damaged { .. })), "{error}");
        let files_after = std::fs::read_dir(cluster.data_dir(1)).unwrap().count();
        assert_eq!(files_after, files);
    }
    std::fs::write(&path, good).unwrap();
    cluster.start(1).await.unwrap();
    cluster.has(1, 0..10).await;
}

#[tokio::test]
async fn as_many_old_snapshots_stay_as_are_wanted() {
    let cluster = Cluster::of(1).await;
    for (number, kept, expected) in [(0, 2, 0), (1, 2, 1), (2, 2, 2), (3, 2, 2), (4, 0, 0)] {
        cluster.handle(1).set_old_snapshots_kept(kept);
        cluster.write(number).await;
        snapshot_and_purge(&cluster, 1).await;
        let names = std::fs::read_dir(cluster.data_dir(1)).unwrap().flatten();
        let old = names.filter(|it| it.file_name().to_string_lossy().starts_with("old-snapshot-"));
        assert_eq!(old.count(), expected, "after write {number}");
    }
}
