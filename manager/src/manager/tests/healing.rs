//! A manager with a damaged log gets a new one, wherever it is interrupted.

use super::{Host, cluster_of_three, create, wait_for};
use crate::manager::{Manager, ManagerError, ManagerHandle, ManagerOptions, Newcomer, Start};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::{RaftNodeId, ServiceId};
use shoal_raft::{Disk, DiskFile, RealDisk};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::{fs, io};

/// A disk that allows a given number of directory changes and fails all later ones, as if the
/// process had crashed at that point.
struct Dying(AtomicI64);

impl Dying {
    fn change(&self) -> io::Result<RealDisk> {
        let is_alive = self.0.fetch_sub(1, Ordering::Relaxed) > 0;
        is_alive.then_some(RealDisk).ok_or_else(|| io::Error::other("the process has died"))
    }
}

impl Disk for Dying {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(path)
    }
    fn create(&self, path: &Path, zero_bytes: u64) -> io::Result<Box<dyn DiskFile>> {
        self.change()?.create(path, zero_bytes)
    }
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        RealDisk.open(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change()?.rename(from, to)
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        self.change()?.remove(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_dir(path)
    }
}

fn files(dir: &Path) -> BTreeSet<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files(&path) } else { [path].into() }).collect()
}

/// Starts a manager as the daemon does, on a disk that fails after `changes` changes.
async fn start(
    host: &Host,
    managers: &[ManagerPeer],
    changes: i64,
) -> Result<ManagerHandle, ManagerError> {
    let disk: Arc<dyn Disk> = Arc::new(Dying(changes.into()));
    let options = || ManagerOptions {
        disk: Arc::clone(&disk),
        ..host.options(Start::Join(managers.to_vec()))
    };
    match Manager::start(options()).await {
        Err(err) if err.is_damage() => {
            let ManagerOptions { data_dir, node_id, connector, .. } = options();
            let newcomer = Newcomer {
                disk: &*disk,
                data_dir: &data_dir,
                node_id,
                connector: &*connector,
                managers,
            };
            newcomer.give_up_log().await?;
            Manager::start(options()).await
        }
        started => started,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn healing_goes_on_after_a_crash_at_each_step_and_takes_one_new_id() {
    let mut hosts = cluster_of_three().await;
    create(&hosts[0], 1).await.unwrap();
    let [first, _, hurt] = &mut hosts;
    let mut managers = first.manager().managers();
    managers.retain(|peer| peer.node_id != hurt.node_id());
    hurt.stop().await;
    let dir = hurt.directory.path().join("raft");
    fs::write(dir.join("log-3/snapshot"), "damaged").unwrap();
    hurt.rebind().await;

    // For each new set of files that a crash leaves behind, start again from the earliest crash
    // point.
    let mut seen = BTreeSet::new();
    let mut changes = 0;
    let manager = loop {
        changes = if seen.insert(files(&dir)) { 0 } else { changes + 1 };
        match start(hurt, &managers, changes).await {
            Ok(manager) => break manager,
            Err(err) => assert!(changes < 100, "{err:?}"),
        }
    };
    assert!(seen.len() >= 6, "{seen:?}");
    drop(hurt.endpoint.serve(Arc::new(manager.clone())));
    hurt.manager = Some(manager.clone());

    wait_for("the new member votes in the place of the old one", || {
        let members = manager.consensus().members();
        let ids = members.iter().map(|member| (member.raft_id, member.voter));
        ids.eq([1, 2, 4].map(|id| (RaftNodeId(id), true)))
    })
    .await;
    wait_for("it has the write", || {
        manager.store().view().service(ServiceId::from_bits(1)).is_some()
    })
    .await;
    assert_eq!(first.node(hurt.node_id()).await.node.logs_replaced_at.len(), 1);
    assert_eq!(fs::read(dir.join("log-damaged/snapshot")).unwrap(), b"damaged");
    assert!(!dir.join("joining").exists());
    for host in &mut hosts {
        host.stop().await;
    }
}
