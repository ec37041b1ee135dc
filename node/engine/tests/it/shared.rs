//! Helpers that the engine, agent and API tests share: the shim, the test image, and the cleanup
//! after a test. Each of those test suites includes this file.

use shoal_engine::EngineOptions;
use shoal_overlay_net::InstanceTag;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

pub(crate) use crate::own_main::Test;

/// Runs this program as a shim or as netd if its arguments say so, and returns the exit code.
/// Returns `None` otherwise.
pub(crate) fn as_shim() -> Option<ExitCode> {
    if std::env::args().nth(1).as_deref() == Some("netd") {
        let run_root = std::env::args().nth(3).unwrap().into();
        shoal_overlay_net::netd::main(&shoal_overlay_net::netd::NetdArgs { run_root }).unwrap();
        return Some(ExitCode::SUCCESS);
    }
    let mut args = std::env::args().skip(1);
    (args.next().as_deref() == Some("shim")).then(|| {
        let bundle = args.nth(1).map(PathBuf::from).unwrap_or_default();
        shoal_runtime::shim_main(shoal_runtime::ShimArgs { bundle })
    })
}

/// Moves this program into its own network namespace, so that the links, routes and rules of other
/// tests don't affect its engines. Call it before any thread is started. A user who is not root can
/// only list the tests, and needs no namespace.
pub(crate) fn leave_machines_network() {
    if nix::unistd::geteuid().is_root() {
        nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNET).unwrap();
        let up = std::process::Command::new("ip").args(["link", "set", "lo", "up"]).status();
        assert!(up.unwrap().success());
    }
}

/// Runs a test's future on a runtime like the daemon's.
pub(crate) fn block_on<T>(future: impl Future<Output = T>) -> T {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap()
        .block_on(future)
}

/// Returns the options for an engine that has its own data, sockets and control groups, and its
/// bridge at `bridge_address`.
pub(crate) fn options(dir: &Path, bridge_address: &str) -> EngineOptions {
    let exe = std::env::current_exe().unwrap();
    let mut options = EngineOptions::new(dir.join("data"), dir.join("run"), exe);
    options.instance = InstanceTag::derive(&dir.to_string_lossy());
    let name = dir.file_name().unwrap().to_string_lossy();
    options.cgroup_parent = format!("/shoal-test-{}", name.trim_start_matches('.'));
    options.network.bip = Some(bridge_address.parse().unwrap());
    options
}

/// A root file system with busybox, a few of its applets by name, and extra files.
pub(crate) fn busybox_tar(files: &[(&str, &[u8])]) -> Vec<u8> {
    let mut builder = tar::Builder::new(Vec::new());
    let busybox = std::fs::read("/bin/busybox").expect("busybox-static is installed");
    let program = ("bin/busybox", 0o755, busybox.as_slice());
    let others = files.iter().map(|(path, content)| (*path, 0o644, *content));
    for (path, mode, content) in std::iter::once(program).chain(others) {
        let mut header = tar::Header::new_gnu();
        header.set_mode(mode);
        header.set_size(content.len() as u64);
        builder.append_data(&mut header, path, content).unwrap();
    }
    for name in [
        "sh", "true", "false", "echo", "cat", "sleep", "id", "touch", "kill", "env", "hostname",
        "ls", "nc", "ip", "trap", "stty", "tail",
    ] {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Symlink);
        header.set_mode(0o777);
        header.set_size(0);
        builder.append_link(&mut header, format!("bin/{name}"), "busybox").unwrap();
    }
    builder.into_inner().unwrap()
}

/// Removes the leftovers of an engine test, even one that failed: processes, namespaces, links,
/// rules, control groups.
pub(crate) struct Leftovers(pub(crate) EngineOptions);

impl Drop for Leftovers {
    fn drop(&mut self) {
        let options = self.0.clone();
        let sweep = std::thread::spawn(move || {
            block_on(sweep(&options));
            remove_control_groups(&options.cgroup_parent);
        });
        assert!(sweep.join().is_ok(), "a test's leavings could not be removed");
    }
}

async fn sweep(options: &EngineOptions) {
    for container in entries(&options.data_root.join("containers")) {
        let found = shoal_runtime::ShimHandle::attach_existing(&container.join("bundle")).await;
        if let Ok(shoal_runtime::Existing::Alive(shim)) = found {
            drop(shim.delete(true).await);
        }
    }
    let tag = options.instance.clone();
    let net = shoal_overlay_net::LocalNet::open(tag).unwrap();
    for netns in entries(&options.run_root.join("netns")) {
        drop(net.delete_netns(&netns).await);
    }
    net.remove_everything().await.unwrap();
}

fn remove_control_groups(parent: &str) {
    let group = parent.trim_start_matches('/');
    let root = Path::new("/sys/fs/cgroup");
    drop(std::fs::remove_dir(root.join(group)));
    for hierarchy in entries(root) {
        drop(std::fs::remove_dir(hierarchy.join(group)));
    }
}

/// The entries of a directory; none if it does not exist.
fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten();
    entries.flatten().map(|entry| entry.path())
}
