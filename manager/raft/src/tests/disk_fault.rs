//! Tests with a disk that fails on demand. They check that nothing is acknowledged unless it was
//! synced.

use super::cluster::{Cluster, create, eventually, stop_reason};
use crate::{Disk, DiskFile, RealDisk};
use parking_lot::Mutex;
use shoal_store::consensus::{Consensus as _, ProposeError};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Clone, Default)]
struct Faults {
    sync: Arc<AtomicBool>,
    write: Arc<AtomicBool>,
    unsynced: Arc<Mutex<Vec<Unsynced>>>,
    /// The file behind each name. A file is created under one name, and writing continues under
    /// another.
    names: Arc<Mutex<BTreeMap<PathBuf, u64>>>,
}

/// An unsynced write, which a simulated power loss undoes.
struct Unsynced {
    file: u64,
    offset: u64,
    before: Vec<u8>,
    /// The sync of this write failed, so a later sync does not make it durable.
    failed: bool,
}

impl Faults {
    fn lose_power(&self) {
        let names = self.names.lock();
        for write in self.unsynced.lock().drain(..).rev() {
            // Skip files that no longer have a name, because they were replaced by another file.
            if let Some((path, _)) = names.iter().find(|(_, file)| **file == write.file) {
                let mut file = RealDisk.open(path).unwrap();
                file.write_at(write.offset, &write.before).unwrap();
            }
        }
    }

    fn file(&self, file: Box<dyn DiskFile>, path: &Path, is_new: bool) -> Box<dyn DiskFile> {
        let mut names = self.names.lock();
        let next = names.values().max().map_or(0, |last| last + 1);
        let id = match names.get(path) {
            Some(id) if !is_new => *id,
            _ => next,
        };
        names.insert(path.to_owned(), id);
        let faults = self.clone();
        Box::new(FaultyFile { file, id, faults })
    }
}

struct FaultyDisk(Faults);

struct FaultyFile {
    file: Box<dyn DiskFile>,
    id: u64,
    faults: Faults,
}

impl Disk for FaultyDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(path)
    }
    fn create(&self, path: &Path, zero_bytes: u64) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.0.file(RealDisk.create(path, zero_bytes)?, path, true))
    }
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(self.0.file(RealDisk.open(path)?, path, false))
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)?;
        let mut names = self.0.names.lock();
        if let Some(id) = names.remove(from) {
            names.insert(to.to_owned(), id);
        }
        Ok(())
    }
    fn remove(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove(path)
    }
    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_dir(path)
    }
}

impl DiskFile for FaultyFile {
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file.read_at(offset, buffer)
    }
    fn write_at(&mut self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        if self.faults.write.load(Ordering::Relaxed) {
            return Err(io::Error::from(io::ErrorKind::StorageFull));
        }
        let mut before = vec![0; bytes.len()];
        self.file.read_at(offset, &mut before)?;
        let mut unsynced = self.faults.unsynced.lock();
        let again =
            unsynced.iter_mut().find(|write| write.file == self.id && write.offset == offset);
        match again {
            Some(write) => write.failed = false,
            None => unsynced.push(Unsynced { file: self.id, offset, before, failed: false }),
        }
        drop(unsynced);
        self.file.write_at(offset, bytes)
    }
    fn sync(&mut self) -> io::Result<()> {
        let mut unsynced = self.faults.unsynced.lock();
        if self.faults.sync.load(Ordering::Relaxed) {
            let own = unsynced.iter_mut().filter(|write| write.file == self.id);
            own.for_each(|write| write.failed = true);
            return Err(io::Error::other("the device is gone"));
        }
        unsynced.retain(|write| write.failed || write.file != self.id);
        drop(unsynced);
        self.file.sync()
    }
    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}

async fn with_faulty_leader() -> (Cluster, Faults) {
    let faults = Faults::default();
    let mut cluster = Cluster::empty();
    cluster.disks.insert(1, Arc::new(FaultyDisk(faults.clone())));
    cluster.start(1).await.unwrap();
    cluster.handle(1).bootstrap(Vec::new()).await.unwrap();
    (cluster, faults)
}

#[tokio::test]
async fn failed_sync_is_never_acknowledged_and_stops_the_role() {
    let (cluster, faults) = with_faulty_leader().await;
    cluster.write(1).await;
    faults.sync.store(true, Ordering::Relaxed);
    let handle = cluster.handle(1);
    let error = handle.propose(vec![create(2)]).await.unwrap_err();
    assert!(matches!(error, ProposeError::Unknown { .. }), "{error}");
    // Let syncs succeed again. Raft must still stop, because the file's content after a failed sync
    // is unknown.
    faults.sync.store(false, Ordering::Relaxed);
    let reason = stop_reason(&handle).await;
    assert!(reason.contains("the Raft log can't be written: the device is gone"), "{reason}");
    let error = handle.propose(vec![create(3)]).await.unwrap_err();
    assert!(matches!(error, ProposeError::Shutdown { .. }), "{error}");
}

#[tokio::test]
async fn what_a_failed_sync_left_is_durable_before_the_log_goes_on() {
    let (mut cluster, faults) = with_faulty_leader().await;
    cluster.write(1).await;
    faults.sync.store(true, Ordering::Relaxed);
    let handle = cluster.handle(1);
    handle.propose(vec![create(2)]).await.unwrap_err();
    cluster.stop(1).await;
    faults.sync.store(false, Ordering::Relaxed);
    // The record whose sync failed is still readable, so after the restart new records are appended
    // after it.
    cluster.start(1).await.unwrap();
    cluster.write(3).await;
    cluster.stop(1).await;
    faults.lose_power();
    cluster.start(1).await.unwrap();
    cluster.has(1, [1, 3]).await;
}

#[tokio::test]
async fn full_disk_stops_the_role_and_a_restart_with_capacity_recovers() {
    let (mut cluster, faults) = with_faulty_leader().await;
    cluster.write(1).await;
    faults.write.store(true, Ordering::Relaxed);
    let handle = cluster.handle(1);
    handle.propose(vec![create(2)]).await.unwrap_err();
    let reason = stop_reason(&handle).await;
    assert!(reason.contains("the Raft log can't be written"), "{reason}");
    cluster.stop(1).await;
    faults.write.store(false, Ordering::Relaxed);
    cluster.start(1).await.unwrap();
    cluster.write(3).await;
    cluster.has(1, [1, 3]).await;
}

#[tokio::test]
async fn snapshot_without_capacity_leaves_nothing_behind() {
    let (cluster, faults) = with_faulty_leader().await;
    cluster.write(1).await;
    faults.write.store(true, Ordering::Relaxed);
    let handle = cluster.handle(1);
    handle.take_snapshot().await.unwrap();
    stop_reason(&handle).await;
    eventually("the end of the unfinished file", || {
        let names = RealDisk.list(&cluster.data_dir(1)).unwrap();
        !names.iter().any(|name| name.ends_with(".tmp"))
    })
    .await;
}
