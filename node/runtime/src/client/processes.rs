//! A bundle's processes as the kernel sees them. Nothing here needs the shim's cooperation.

use crate::Bundle;
use crate::bundle::{RECORD_VERSION, StateRecord};
use crate::cgroup::{self, CGROUP_ROOT, Cgroup, Layout};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The kernel sets this process flag before it closes a dying process's sockets.
const PF_EXITING: u64 = 4;

/// The bundle's state record. If this version can't read it, an equivalent is built from `/proc`.
pub(super) fn find(bundle: &Bundle) -> io::Result<Option<StateRecord>> {
    match bundle.read_state() {
        Ok(Some(state)) => return Ok(Some(state)),
        Ok(None) if !bundle.socket_path().exists() => return Ok(None),
        Ok(None) | Err(_) => {}
    }
    let shim_pid = search_shim(bundle)?.unwrap_or(0);
    Ok(Some(StateRecord {
        version: RECORD_VERSION,
        boot_id: crate::procfs::boot_id()?,
        shim_pid,
        shim_start_ticks: crate::procfs::start_ticks(shim_pid).unwrap_or(0),
        init_pid: 0,
        init_start_ticks: 0,
        cgroups: configured_cgroups(bundle).unwrap_or_default(),
    }))
}

/// Like [`find`], but only if the shim is alive.
pub(super) fn living(bundle: &Bundle) -> io::Result<Option<StateRecord>> {
    let Some(state) = find(bundle)? else {
        return Ok(None);
    };
    let alive = state.boot_id == crate::procfs::boot_id()?
        && is_alive(state.shim_pid, state.shim_start_ticks)?;
    Ok(alive.then_some(state))
}

impl Bundle {
    /// Whether the container's first process, `pid`, has ended. If it has not, what was opened under `/proc/PID` before
    /// this call belongs to the container, and not to a later process with that id.
    ///
    /// # Errors
    /// The shim's record or `/proc` can't be read.
    pub fn first_process_ended(&self, pid: u32) -> io::Result<bool> {
        match self.read_state().map_err(io::Error::other)? {
            Some(state) if state.init_pid == pid => Ok(!is_alive(pid, state.init_start_ticks)?),
            _ => Ok(true),
        }
    }
}

/// Kills the shim and the container, and removes the control groups. Blocks.
pub(super) fn destroy(state: &StateRecord) -> io::Result<()> {
    if state.boot_id != crate::procfs::boot_id()? {
        return Ok(());
    }
    for (pid, ticks) in
        [(state.shim_pid, state.shim_start_ticks), (state.init_pid, state.init_start_ticks)]
    {
        if pid != 0 && crate::procfs::start_ticks(pid) == Some(ticks) {
            match kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL) {
                Ok(()) | Err(Errno::ESRCH) => {}
                Err(errno) => return Err(errno.into()),
            }
        }
    }
    cgroup::remove_dirs(&state.cgroups)
}

/// The start time distinguishes the process from a later one with the same pid.
fn is_alive(pid: u32, start_ticks: u64) -> io::Result<bool> {
    let stat = read_proc(pid, "stat")?;
    let stat = String::from_utf8_lossy(&stat);
    let fields = stat.rsplit_once(')').unwrap_or_default().1;
    let field = |index| fields.split_whitespace().nth(index)?.parse::<u64>().ok();
    Ok(field(19) == Some(start_ticks) && field(6).is_some_and(|flags| flags & PF_EXITING == 0))
}

/// Reads a file in `/proc/PID`, as empty if the process is gone. Other errors, such as `EMFILE`, don't prove that.
fn read_proc(pid: u32, file: &str) -> io::Result<Vec<u8>> {
    match fs::read(format!("/proc/{pid}/{file}")) {
        Err(err) if matches!(err.raw_os_error(), Some(libc::ENOENT | libc::ESRCH)) => Ok(vec![]),
        read => read,
    }
}

fn search_shim(bundle: &Bundle) -> io::Result<Option<u32>> {
    let identity = |path: &Path| fs::metadata(path).ok().map(|meta| (meta.dev(), meta.ino()));
    let same = |a: &Path, b: &Path| identity(a).is_some_and(|a| Some(a) == identity(b));
    for entry in fs::read_dir("/proc")? {
        let entry = entry?;
        let Ok(pid) = entry.file_name().to_string_lossy().parse() else {
            continue;
        };
        // Anyone can imitate the command line, but not as our user and outside of a container.
        let ours = entry.metadata().is_ok_and(|meta| meta.uid() == nix::unistd::geteuid().as_raw());
        if !ours || !same(&entry.path().join("root"), Path::new("/")) {
            continue;
        }
        let line = read_proc(pid, "cmdline")?;
        let words: Vec<_> = line.split(|byte| *byte == 0).collect();
        if let [_, b"shim", b"--bundle", dir, ..] = words[..]
            && same(Path::new(OsStr::from_bytes(dir)), bundle.dir())
        {
            return Ok(Some(pid));
        }
    }
    Ok(None)
}

fn configured_cgroups(bundle: &Bundle) -> Option<Vec<PathBuf>> {
    let spec = bundle.read_config().ok()?;
    let linux = spec.linux().as_ref()?;
    let layout = Layout::detect(Path::new(CGROUP_ROOT)).ok()?;
    let cgroup = Cgroup::plan(layout, linux.cgroups_path().as_ref()?, linux.resources().as_ref());
    Some(cgroup.ok()?.dirs())
}
