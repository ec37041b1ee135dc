//! A file system that is really full.

use super::cluster::{Cluster, bulky, stop_reason};
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use shoal_store::consensus::Consensus as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use tempfile::TempDir;

const DISK_BYTES: u64 = 48 << 20;

/// An ext4 file system in a file, mounted as long as this lives.
struct SmallDisk {
    dir: TempDir,
}

impl SmallDisk {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let image = dir.path().join("image");
        let file = std::fs::File::create(&image).unwrap();
        file.set_len(DISK_BYTES).unwrap();
        let run = |program: &str, args: &[&str], paths: &[&Path]| {
            let out = Command::new(program).args(args).args(paths).output().unwrap();
            assert!(out.status.success(), "{program}: {out:?}");
        };
        run("mkfs.ext4", &["-q", "-m", "0"], &[&image]);
        let disk = Self { dir };
        std::fs::create_dir(disk.path()).unwrap();
        run("mount", &["-o", "loop"], &[&image, &disk.path()]);
        // Make the mount private, whatever mount propagation the machine has.
        mount(None::<&str>, &disk.path(), None::<&str>, MsFlags::MS_PRIVATE, None::<&str>).unwrap();
        disk
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("mounted")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, since a failed test may still have files open.
        umount2(&self.path(), MntFlags::MNT_DETACH).unwrap();
    }
}

fn fill(path: &Path) {
    let mut file = std::fs::File::create(path).unwrap();
    let zeros = vec![0; 1 << 16];
    let err = loop {
        if let Err(err) = std::io::Write::write_all(&mut file, &zeros) {
            break err;
        }
    };
    assert_eq!(err.kind(), std::io::ErrorKind::StorageFull);
}

#[tokio::test]
async fn root_a_full_file_system_stops_the_role_and_capacity_brings_it_back() {
    assert!(nix::unistd::geteuid().is_root(), "mounting a file system takes root");
    let disk = SmallDisk::new();
    let mut cluster = Cluster::in_dir(disk.path());
    cluster.start(1).await.unwrap();
    let handle = cluster.handle(1);
    handle.bootstrap(Vec::new()).await.unwrap();
    for number in 0..10 {
        cluster.write(number).await;
    }
    let ballast = disk.path().join("ballast");
    fill(&ballast);
    // The current segment is preallocated, so writes succeed until the next segment is needed.
    let mut written = 0;
    let stopped = loop {
        assert!(written < 20, "the file system never became full");
        match handle.propose(vec![bulky()]).await {
            Err(shoal_store::consensus::ProposeError::Rejected(_)) => written += 1,
            Err(err) => break err,
            Ok(version) => panic!("{version:?}"),
        }
    };
    assert!(written > 0, "{stopped}");
    let reason = stop_reason(&handle).await;
    assert!(reason.contains("the Raft log can't be written"), "{reason}");
    assert!(reason.contains("No space left on device"), "{reason}");
    cluster.stop(1).await;
    drop(handle);
    // While the disk is still full, a start fails with that reason and damages nothing.
    let error = cluster.start(1).await.unwrap_err();
    let text = crate::error::chain(&error);
    assert!(text.contains("No space left on device"), "{text}");
    // Disguise the ballast as the leftover of an interrupted snapshot. Startup must delete it to
    // get free space.
    std::fs::rename(&ballast, cluster.data_dir(1).join("snapshot.7.tmp")).unwrap();
    cluster.start(1).await.unwrap();
    cluster.leader().await;
    cluster.write(20).await;
    cluster.has(1, (0..10).chain([20])).await;
    cluster.stop(1).await;
}
