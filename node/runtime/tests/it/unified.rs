//! Tests with cgroup v2. On a host that has only cgroup v2, the shim uses it directly. On other
//! hosts, the shim runs in a mount namespace whose `/sys/fs/cgroup` is the host's unified
//! hierarchy, which may or may not have controllers.

use crate::fixture::{Fixture, WAIT_MAX, until, within};
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use shoal_runtime::{AttachOptions, ExecSpec, ExecStdio, ShimHandle, spec};
use std::path::Path;
use tokio::io::AsyncReadExt as _;

const ROOT: &str = "/sys/fs/cgroup";

/// Makes the unified (v2) hierarchy the only one visible to this thread and its children. Returns
/// `None` if the host has no unified hierarchy.
fn unified() -> Option<&'static Path> {
    let root = Path::new(ROOT);
    let both = Path::new(ROOT).join("unified");
    if both.join("cgroup.procs").exists() {
        let none = None::<&str>;
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        mount(none, "/", none, MsFlags::MS_PRIVATE | MsFlags::MS_REC, none).unwrap();
        mount(Some(&both), root, none, MsFlags::MS_BIND, none).unwrap();
    }
    root.join("cgroup.procs").exists().then_some(root)
}

#[tokio::test]
async fn a_container_is_born_in_its_group_with_its_devices_frozen_and_removed() {
    let fixture = Fixture::sh(
        "grep ^0: /proc/self/cgroup; ls /sys/fs/cgroup | grep -c cgroup.procs; \
         mknod /mem c 1 1 && head -c 1 /mem 2>&1; head -c 1 /dev/zero | wc -c; sleep 1000",
    );
    let root = unified().expect("this test needs control groups of the second generation");
    let handle = fixture.spawn().await;
    let group = root.join("shoal-tests").join(&fixture.name);
    let pids = || std::fs::read_to_string(group.join("cgroup.procs")).unwrap();
    assert_eq!(pids().trim(), handle.pid().to_string());
    let attach = AttachOptions { stdin: false, stdout: true, stderr: true };
    let mut streams = handle.attach(attach).await.unwrap();
    handle.start().await.unwrap();
    let mut text = String::new();
    while text.lines().count() < 4 {
        let (_, data) = within(streams.output.next()).await.unwrap().unwrap();
        text.push_str(&String::from_utf8_lossy(&data));
    }
    let denied = "head: /mem: Operation not permitted";
    assert_eq!(text, format!("0::/\n1\n{denied}\n1\n"));

    handle.pause().await.unwrap();
    let events = std::fs::read_to_string(group.join("cgroup.events")).unwrap();
    assert!(events.contains("frozen 1"), "{events}");
    handle.resume().await.unwrap();
    let is_frozen =
        || std::fs::read_to_string(group.join("cgroup.events")).unwrap().contains("frozen 1");
    let frozen = handle.freeze(WAIT_MAX).await.unwrap();
    assert!(is_frozen());
    frozen.thaw().await.unwrap();
    until("the thaw", || !is_frozen()).await;

    assert_eq!(group_of_exec(&handle).await, "0::/\n");
    // A container that creates nested control groups leaves no process in their parent, so an exec
    // must join the group of the first process.
    std::fs::create_dir(group.join("leaf")).unwrap();
    std::fs::write(group.join("leaf/cgroup.procs"), handle.pid().to_string()).unwrap();
    assert_eq!(group_of_exec(&handle).await, "0::/leaf\n");
    handle.pause().await.unwrap();
    handle.delete(true).await.unwrap();
    fixture.assert_clean();
}

/// The control group of an exec'ed process, as that process sees it.
async fn group_of_exec(handle: &ShimHandle) -> String {
    let args = ["grep", "^0:", "/proc/self/cgroup"].map(str::to_owned);
    let exec = ExecSpec {
        process: spec::process(args.to_vec()),
        stdin: false,
        stdout: true,
        stderr: false,
    };
    let mut exec = handle.exec(exec).await.unwrap();
    let Some(ExecStdio::Pipes { stdout, .. }) = exec.stdio.take() else { panic!() };
    let mut text = String::new();
    let mut stdout = stdout.unwrap();
    within(stdout.read_to_string(&mut text)).await.unwrap();
    assert_eq!(within(exec.wait()).await.unwrap().code, 0);
    text
}
