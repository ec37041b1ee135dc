//! Attacks on the boundary between a container and its host; docs/explanations/security.md lists
//! them.
//!
//! An attack that succeeds must not harm this machine: global settings are opened but never
//! written, and modes are changed only to what they already are.

mod host_files;
mod kernel;
mod leftovers;
mod mounts;
mod neighbours;

use crate::harness::busybox::busybox_root;
use crate::harness::{SOON, TestCluster, with_hosts};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use std::path::{Path, PathBuf};
use tar::EntryType;

const HOST: &str = "manager1";

/// An addition to the busybox image.
#[derive(Clone, Copy)]
enum Entry<'a> {
    Dir(&'a str),
    File(&'a str, &'a str),
    Link(&'a str, &'a str),
    Fifo(&'a str),
    Device(&'a str, u32, u32),
    /// A Dockerfile instruction.
    Change(&'a str),
}

fn with_host(body: impl AsyncFnOnce(&mut TestCluster)) {
    with_hosts(1, 0, &[], body);
}

/// On a hybrid machine, runs `body` a second time on a host that sees only cgroup v2.
fn with_each_cgroup_version(body: impl AsyncFn(&mut TestCluster)) {
    with_host(&body);
    let unified = Path::new("/sys/fs/cgroup/unified");
    if unified.join("cgroup.procs").exists() {
        let none = None::<&str>;
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount(none, "/", none, MsFlags::MS_SLAVE | MsFlags::MS_REC, none).unwrap();
        mount(Some(unified), "/sys/fs/cgroup", none, MsFlags::MS_BIND, none).unwrap();
        with_host(&body);
    }
}

async fn import(test: &TestCluster, name: &str, entries: &[Entry<'_>]) {
    const END_MARKER_BYTES: usize = 1024;
    let mut base = busybox_root();
    base.truncate(base.len() - END_MARKER_BYTES);
    let mut tar = tar::Builder::new(base);
    let mut args = vec!["import"];
    for entry in entries {
        let mut header = tar::Header::new_gnu();
        let (path, kind, data) = match *entry {
            Entry::Dir(path) => (path, EntryType::Directory, ""),
            Entry::File(path, data) => (path, EntryType::Regular, data),
            Entry::Fifo(path) => (path, EntryType::Fifo, ""),
            Entry::Link(path, target) => {
                header.set_link_name(target).unwrap();
                (path, EntryType::Symlink, "")
            }
            Entry::Device(path, major, minor) => {
                header.set_device_major(major).unwrap();
                header.set_device_minor(minor).unwrap();
                (path, EntryType::Char, "")
            }
            Entry::Change(change) => {
                args.extend(["--change", change]);
                continue;
            }
        };
        header.set_entry_type(kind);
        header.set_mode(0o755);
        header.set_size(data.len() as u64);
        tar.append_data(&mut header, path, data.as_bytes()).unwrap();
    }
    let archive = test.dir().join("hostile.tar");
    std::fs::write(&archive, tar.into_inner().unwrap()).unwrap();
    args.extend([archive.to_str().unwrap(), name]);
    test.cluster().host(HOST).unwrap().shoal(args).await.unwrap();
}

/// Runs the client with the words of `line`, then `rest`. Returns its output and errors, whether or
/// not it succeeds.
async fn attempt(test: &TestCluster, line: &str, rest: &[&str]) -> String {
    let words = line.split_whitespace().chain(rest.iter().copied());
    let mut client = test.cluster().host(HOST).unwrap().client(words);
    let running = client.stdin(std::process::Stdio::null()).kill_on_drop(true).output();
    let output = tokio::time::timeout(SOON, running).await;
    let output = output.unwrap_or_else(|_| panic!("`shoal {line}` {rest:?} hangs")).unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).trim().to_owned()
}

async fn sh(test: &TestCluster, line: &str, script: &str) -> String {
    attempt(test, line, &["sh", "-c", script]).await
}

#[track_caller]
fn assert_has(output: &str, wanted: &str) {
    assert!(output.contains(wanted), "expected `{wanted}` in: {output}");
}

/// A host directory that holds one file, `secret`.
fn bait(test: &TestCluster) -> PathBuf {
    let dir = test.dir().join("bait");
    std::fs::create_dir(&dir).unwrap();
    std::fs::write(dir.join("secret"), "of the host").unwrap();
    dir
}

#[track_caller]
fn assert_untouched(bait: &Path) {
    let names: Vec<_> = std::fs::read_dir(bait).unwrap().map(|e| e.unwrap().file_name()).collect();
    assert_eq!(names, ["secret"]);
    assert_eq!(std::fs::read_to_string(bait.join("secret")).unwrap(), "of the host");
}
