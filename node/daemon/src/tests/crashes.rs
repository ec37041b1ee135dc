//! Simulates a crash at each step of a transition, by restarting a daemon from that step's files.
//! The daemon must then be either fully in the cluster or fully outside it.

use super::host::Host;
use shoal_api::{InitOptions, LocalState};
use shoal_model::NodeRole;
use shoal_model::control::request::UpdateCluster;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{fs, io};
use tempfile::TempDir;

#[tokio::test]
async fn a_crash_during_init_founds_a_whole_cluster_or_none() {
    let host = Host::new();
    let crashes = crashes_during(&host, host.init()).await;
    assert_all_or_nothing(&host, crashes).await;
}

#[tokio::test]
async fn a_crash_during_leave_keeps_the_whole_membership_or_none() {
    let host = Host::founded().await;
    let crashes = crashes_during(&host, async { host.node.leave(true).await.unwrap() }).await;
    assert_all_or_nothing(&host, crashes).await;
}

#[tokio::test]
async fn a_crash_during_join_never_makes_a_second_node() {
    let manager = Host::founded().await;
    let host = Host::new();
    let invitation = manager.invitation(NodeRole::Worker);
    let join = async { host.node.join(invitation.clone()).await.unwrap() };
    let mut crashes = crashes_during(&host, join).await;
    // No test hook runs between writing the certificate and writing the record, so the files of
    // that crash are put together by hand.
    let mut before_record = files(host.root.path());
    assert!(before_record.remove(&host.path("node.json")));
    assert!(before_record.remove(&host.path("node.json.spare")));
    before_record.retain(|path| !path.starts_with(host.path("agent")));
    crashes.push(copy(host.root.path(), &before_record));
    let mut outcomes = BTreeSet::new();
    for root in crashes {
        let host = Host::open(root, host.addr);
        host.resume().await;
        outcomes.insert(host.state().as_str());
        if host.state() != LocalState::Active {
            host.assert_alone();
            host.node.join(invitation.clone()).await.unwrap();
        }
        assert!(manager.store().node(host.id()).is_some());
        assert_eq!(manager.store().nodes().count(), 2);
        host.node.shutdown().await;
    }
    assert_eq!(outcomes, ["active", "inactive"].into());
}

#[tokio::test]
async fn a_crash_during_force_new_cluster_leaves_the_old_log_or_the_new_one() {
    let host = Host::founded().await;
    let options = InitOptions { force_new_cluster: true, ..InitOptions::default() };
    let crashes =
        crashes_during(&host, async { host.node.init(options).await.map(drop).unwrap() }).await;
    let mut outcomes = BTreeSet::new();
    for root in crashes {
        let host = Host::open(root, host.addr);
        host.resume().await;
        let cluster = host.node.manager().unwrap().confirmed_cluster().await.unwrap();
        outcomes.insert(cluster.last_raft_id == 1);
        host.node.shutdown().await;
    }
    assert_eq!(outcomes, [false, true].into());
}

#[tokio::test]
async fn a_crash_while_autolock_changes_leaves_a_manager_that_the_key_opens() {
    let host = Host::founded().await;
    let set = async |autolock, received_unlock_key| {
        let mut request = UpdateCluster::of(host.store().cluster().unwrap());
        (request.spec.autolock, request.received_unlock_key) = (autolock, received_unlock_key);
        let manager = host.node.manager().unwrap();
        manager.control().answer(host.id(), request.into()).await.unwrap();
        host.node.settle_keys().await.unwrap();
    };
    set(true, None).await;
    let key = host.store().cluster().unwrap().next_unlock_key.clone().unwrap();
    let on_and_off = async {
        set(true, Some(key.clone())).await;
        set(false, None).await;
        // No test hook runs after the last file is written, so that step is reported by hand.
        host.machine.step();
    };
    let mut outcomes = BTreeSet::new();
    for root in crashes_during(&host, on_and_off).await {
        let host = Host::open(root, host.addr);
        host.resume().await;
        outcomes.insert(host.state().as_str());
        if host.state() == LocalState::Locked {
            host.node.unlock(key.clone()).await.unwrap();
        }
        host.wait_managing().await;
        host.node.shutdown().await;
    }
    assert_eq!(outcomes, ["active", "locked"].into());
}

async fn assert_all_or_nothing(crashed: &Host, crashes: Vec<TempDir>) {
    let mut outcomes = BTreeSet::new();
    for root in crashes {
        let host = Host::open(root, crashed.addr);
        host.resume().await;
        outcomes.insert(host.state().as_str());
        if host.state() != LocalState::Active {
            host.assert_alone();
            host.init().await;
        }
        host.wait_managing().await;
        host.node.shutdown().await;
    }
    assert_eq!(outcomes, ["active", "inactive"].into());
}

/// Runs `transition`, and copies the data root at each step where its files differ from the
/// previous step. Then stops the node.
async fn crashes_during(host: &Host, transition: impl Future<Output = ()>) -> Vec<TempDir> {
    let (copies, received) = std::sync::mpsc::channel();
    let root = host.root.path().to_owned();
    let mut before = BTreeSet::new();
    host.machine.on_step(Some(Box::new(move || {
        let now = files(&root);
        if now != before {
            copies.send(copy(&root, &now)).unwrap();
            before = now;
        }
    })));
    transition.await;
    host.machine.on_step(None);
    host.node.shutdown().await;
    received.iter().collect()
}

fn files(directory: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(directory).into_iter().flatten().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { [path].into() }).collect()
}

fn copy(root: &Path, files: &BTreeSet<PathBuf>) -> TempDir {
    let copy = tempfile::tempdir().unwrap();
    for file in files {
        let target = copy.path().join(file.strip_prefix(root).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        if let Err(err) = fs::copy(file, target) {
            // The file may be missing, because another thread may have renamed a temporary file
            // since it was listed.
            assert_eq!(err.kind(), io::ErrorKind::NotFound);
        }
    }
    copy
}
