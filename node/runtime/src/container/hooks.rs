//! `createContainer` hooks: programs on the host that see the container's finished file tree at the
//! bundle's root path.
//!
//! The tree is built after `pivot_root`, where no link leads to the host. For the hooks, the tree
//! is moved into a copy of the host's mounts that was saved earlier. Afterwards it becomes the root
//! a second time.

use super::sys::{move_mount, open_tree, setns};
use super::{paths, rootfs};
use crate::{Failure, Stage};
use nix::errno::Errno;
use nix::fcntl::{OFlag, open};
use nix::sched::{CloneFlags, unshare};
use nix::sys::memfd::{MFdFlags, memfd_create};
use nix::sys::stat::Mode;
use oci_spec::runtime::{Hook, Spec};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::{fs::FileExt as _, process::CommandExt as _};
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

const TIMEOUT_DEFAULT_S: u64 = 60;
const POLL_PAUSE: Duration = Duration::from_millis(2);
/// The maximum number of bytes of a failed hook's output that are included in the error.
const OUTPUT_BYTES_MAX: usize = 1024;

pub(super) struct Hooks<'a> {
    spec: &'a Spec,
    list: &'a [Hook],
    host_mounts: OwnedFd,
}

fn failed(errno: Errno) -> Failure {
    Failure::os(Stage::Rootfs, "prepare the mounts for hooks", errno as i32)
}

impl<'a> Hooks<'a> {
    /// If there are `createContainer` hooks, keeps the current mount namespace for them and moves
    /// this process into a new one. The mounts must be private already.
    pub(super) fn prepare(spec: &'a Spec) -> Result<Option<Self>, Failure> {
        let list = spec.hooks().as_ref().and_then(|hooks| hooks.create_container().as_deref());
        let Some(list) = list else { return Ok(None) };
        let flags = OFlag::O_RDONLY | OFlag::O_CLOEXEC;
        let host_mounts = open("/proc/self/ns/mnt", flags, Mode::empty()).map_err(failed)?;
        unshare(CloneFlags::CLONE_NEWNS).map_err(failed)?;
        Ok(Some(Self { spec, list, host_mounts }))
    }

    pub(super) fn run(self, id: &str, bundle: &Path, root: &Path) -> Result<(), Failure> {
        let tree = open_tree(Path::new("/"), true).map_err(failed)?;
        setns(self.host_mounts.as_fd(), libc::CLONE_NEWNS).map_err(failed)?;
        move_mount(tree.as_fd(), paths::find(root).map_err(failed)?.as_fd()).map_err(failed)?;
        let state = serde_json::to_string(&HookState {
            oci_version: self.spec.version(),
            id,
            status: "creating",
            pid: std::process::id(),
            bundle: &bundle.to_string_lossy(),
            annotations: self.spec.annotations().as_ref(),
        })
        .map_err(|err| Failure::new(Stage::Rootfs, format!("the state for hooks: {err}")))?;
        for hook in self.list {
            run_one(hook, &state).map_err(|err| {
                Failure::new(Stage::Rootfs, format!("hook `{}`: {err}", hook.path().display()))
            })?;
        }
        rootfs::pivot(root)
    }
}

/// The container's state as the OCI runtime specification gives it to a hook.
#[derive(serde::Serialize)]
#[serde(rename_all = "camelCase")]
struct HookState<'a> {
    oci_version: &'a str,
    id: &'a str,
    status: &'a str,
    pid: u32,
    bundle: &'a str,
    annotations: Option<&'a std::collections::HashMap<String, String>>,
}

/// Runs a hook in the host's `/` and with only the hook's own environment variables, so that the
/// image can't influence which libraries it loads.
fn run_one(hook: &Hook, state: &str) -> io::Result<()> {
    let file = || memfd_create(c"hook", MFdFlags::MFD_CLOEXEC).map(File::from);
    let input = file()?;
    let output = file()?;
    input.write_all_at(state.as_bytes(), 0)?;
    let mut command = Command::new(hook.path());
    if let Some([name, args @ ..]) = hook.args().as_deref() {
        command.arg0(name).args(args);
    }
    command.env_clear().envs(hook.env().iter().flatten().filter_map(|entry| entry.split_once('=')));
    let mut child =
        command.stdin(input).stdout(output.try_clone()?).stderr(output.try_clone()?).spawn()?;
    let limit = Duration::from_secs(hook.timeout().map_or(TIMEOUT_DEFAULT_S, i64::unsigned_abs));
    let started = Instant::now();
    while child.try_wait()?.is_none() {
        if started.elapsed() > limit {
            child.kill()?;
            return Err(io::ErrorKind::TimedOut.into());
        }
        std::thread::sleep(POLL_PAUSE);
    }
    let status = child.wait()?;
    if status.success() {
        return Ok(());
    }
    let mut printed = [0; OUTPUT_BYTES_MAX];
    let count = output.read_at(&mut printed, 0)?;
    Err(io::Error::other(format!(
        "{status}: {}",
        String::from_utf8_lossy(&printed[..count]).trim()
    )))
}
