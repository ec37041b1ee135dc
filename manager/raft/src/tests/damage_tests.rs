//! Tests of data loss that leaves each file readable, and of damage to the files of a running
//! member.

use super::cluster::{Cluster, eventually, stop_reason, written_id};
use super::snapshot_tests::snapshot_and_purge;
use crate::{Disk as _, LogError, RealDisk, Restart, StartError, progress};
use shoal_store::consensus::Consensus as _;
use std::fs;
use std::path::PathBuf;

type Files = Vec<(PathBuf, Vec<u8>)>;

fn files(cluster: &Cluster, id: u64) -> Files {
    let directory = cluster.data_dir(id);
    let paths = RealDisk.list(&directory).unwrap().into_iter().map(|name| directory.join(name));
    paths.map(|path| (path.clone(), fs::read(path).unwrap())).collect()
}

fn reverted(files: &Files) {
    files.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
}

async fn damage_at_start(cluster: &mut Cluster, id: u64) -> LogError {
    match cluster.start(id).await {
        Err(StartError::Log(err)) if err.is_damage() => err,
        other => panic!("{other:?}"),
    }
}

/// Reverts a follower's disk to its state before write 1, after the follower has acknowledged that
/// write to the current leader.
async fn with_a_follower_gone_back(count: u64) -> (Cluster, u64) {
    loop {
        let mut cluster = Cluster::of(count).await;
        let leader = cluster.leader().await;
        let follower = leader % count + 1;
        let vote = cluster.handle(leader).metrics().vote;
        cluster.write(0).await;
        cluster.has(follower, [0]).await;
        // Copy the follower's files, and empty the copy of `progress`, which sorts last by name. It
        // could otherwise be ahead of the copied log.
        let mut old = files(&cluster, follower);
        old.last_mut().unwrap().1.clear();
        // Cut off all other followers, so that the write can commit only with this follower's
        // acknowledgement.
        (1..=count)
            .filter(|id| ![leader, follower].contains(id))
            .for_each(|id| cluster.wire.cut(id));
        cluster.write(1).await;
        (1..=count).for_each(|id| cluster.wire.heal(id));
        cluster.stop(follower).await;
        reverted(&old);
        cluster.start(follower).await.unwrap();
        // On a busy machine an election may intervene, and a new leader doesn't know about the
        // acknowledgement. The setup is then repeated.
        let still_leads = || cluster.handle(leader).metrics().vote == vote;
        let has_stopped = || cluster.handle(follower).restart().is_some();
        let is_filled = || cluster.store(follower).view().node(written_id(1)).is_some();
        eventually("the leader's reaction", || has_stopped() || is_filled()).await;
        if has_stopped() || still_leads() {
            return (cluster, follower);
        }
        for id in 1..=count {
            cluster.stop(id).await;
        }
    }
}

#[tokio::test]
async fn a_member_whose_log_has_gone_back_stops_for_good() {
    let (mut cluster, follower) = with_a_follower_gone_back(3).await;
    let handle = cluster.handle(follower);
    let reason = stop_reason(&handle).await;
    assert!(reason.contains("had acknowledged"), "{reason}");
    assert_eq!(handle.restart(), Some(Restart::LogLost));
    cluster.stop(follower).await;
    assert!(matches!(damage_at_start(&mut cluster, follower).await, LogError::Forgetful { .. }));
    cluster.write(2).await;
    cluster.has(cluster.leader().await, 0..3).await;
}

#[tokio::test]
async fn one_of_two_members_whose_log_has_gone_back_is_filled_again() {
    let (cluster, follower) = with_a_follower_gone_back(2).await;
    cluster.write(2).await;
    cluster.has(follower, 0..3).await;
}

#[tokio::test]
async fn a_snapshot_is_missed_and_so_are_the_segments_beside_it() {
    let mut cluster = Cluster::of(1).await;
    cluster.write(0).await;
    snapshot_and_purge(&cluster, 1).await;
    cluster.write(1).await;
    cluster.stop(1).await;
    // Remove the `progress` file, which Shoal 0.1.0 does not write.
    fs::remove_file(cluster.data_dir(1).join(progress::FILE_NAME)).unwrap();
    let sound = files(&cluster, 1);
    assert_eq!(sound.len(), 2);
    for (path, _) in &sound {
        fs::remove_file(path).unwrap();
        assert!(matches!(damage_at_start(&mut cluster, 1).await, LogError::Incomplete { .. }));
        reverted(&sound);
    }
    let (path, snapshot) = &sound[1];
    for at in 0..snapshot.len() {
        let mut flipped = snapshot.clone();
        flipped[at] ^= 1 << (at % 8);
        for content in [&flipped[..], &snapshot[..at]] {
            fs::write(path, content).unwrap();
            damage_at_start(&mut cluster, 1).await;
        }
    }
    reverted(&sound);
    cluster.start(1).await.unwrap();
    cluster.has(1, 0..2).await;
}

#[tokio::test]
async fn a_leader_whose_snapshot_is_damaged_or_gone_writes_a_new_one_for_a_new_member() {
    for content in [Some("damaged"), None] {
        let mut cluster = Cluster::of(1).await;
        cluster.write(0).await;
        snapshot_and_purge(&cluster, 1).await;
        cluster.write(1).await;
        let path = cluster.data_dir(1).join("snapshot");
        content.map_or_else(|| fs::remove_file(&path), |text| fs::write(&path, text)).unwrap();
        cluster.start(2).await.unwrap();
        cluster.add(2).await;
        cluster.has(2, 0..2).await;
        assert!(cluster.handle(1).members().iter().all(|member| member.voter));
        cluster.stop(1).await;
        cluster.start(1).await.unwrap();
        cluster.has(1, 0..2).await;
    }
}
