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
    /// Whether the container's first process, `pid`, has exited. If it has not, any file that was
    /// opened under `/proc/PID` before this call belongs to the container, and not to a later
    /// process that reused the id.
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

/// Whether the process exists and is not exiting. `start_ticks`, its start time, distinguishes it
/// from a later one with the same pid.
fn is_alive(pid: u32, start_ticks: u64) -> io::Result<bool> {
    let stat = Stat::read(pid)?;
    Ok(stat.is_some_and(|stat| stat.start_ticks == start_ticks && stat.flags & PF_EXITING == 0))
}

/// Some fields of `/proc/PID/stat`.
struct Stat {
    parent: u64,
    flags: u64,
    start_ticks: u64,
}

impl Stat {
    /// Reads the fields. Returns `None` if the process is gone.
    fn read(pid: u32) -> io::Result<Option<Self>> {
        Ok(Self::parse(&String::from_utf8_lossy(&read_proc(pid, "stat")?)))
    }

    fn parse(line: &str) -> Option<Self> {
        let (_, fields) = line.rsplit_once(')')?;
        let field = |index| fields.split_whitespace().nth(index)?.parse().ok();
        Some(Self { parent: field(1)?, flags: field(6)?, start_ticks: field(19)? })
    }
}

/// Reads a file in `/proc/PID`, and returns empty content if the process is gone. Other errors,
/// such as `EMFILE`, are returned, because they don't prove that the process is gone.
fn read_proc(pid: u32, file: &str) -> io::Result<Vec<u8>> {
    match fs::read(format!("/proc/{pid}/{file}")) {
        Err(err) if matches!(err.raw_os_error(), Some(libc::ENOENT | libc::ESRCH)) => Ok(vec![]),
        read => read,
    }
}

/// A running container that was found through `/proc` alone, without reading its bundle.
#[derive(Debug)]
pub struct RunningBundle {
    /// The directory that its shim was started with. It may be gone.
    pub dir: PathBuf,
    /// The container's first process.
    pub pid: u32,
    start_ticks: u64,
}

impl RunningBundle {
    /// Finds the running containers whose bundles `is_wanted` accepts. Blocks.
    ///
    /// # Errors
    /// `/proc` can't be read.
    pub fn search(is_wanted: &dyn Fn(&Path) -> bool) -> io::Result<Vec<Self>> {
        let mut found = Vec::new();
        for (shim, dir) in shims()?.into_iter().filter(|(_, dir)| is_wanted(dir)) {
            let mut children = Vec::new();
            for pid in pids()? {
                let stat = Stat::read(pid)?.filter(|stat| stat.parent == u64::from(shim));
                children.extend(stat.map(|stat| (stat.start_ticks, pid)));
            }
            // The shim's oldest child is the container's first process. Later children are execs.
            let first = children.into_iter().min();
            found.extend(first.map(|(start_ticks, pid)| Self { dir, pid, start_ticks }));
        }
        Ok(found)
    }

    /// The container's `mountinfo`, which is empty if it is ending.
    ///
    /// # Errors
    /// `/proc` can't be read.
    pub fn mount_table(&self) -> io::Result<Vec<u8>> {
        match read_proc(self.pid, "mountinfo") {
            Err(_) if !is_alive(self.pid, self.start_ticks)? => Ok(Vec::new()),
            read => read,
        }
    }

    /// Whether the container's first process is certainly gone. The kernel ends all other processes
    /// of its PID namespace before that.
    pub fn has_ended(&self) -> bool {
        Stat::read(self.pid)
            .is_ok_and(|stat| stat.is_none_or(|stat| stat.start_ticks != self.start_ticks))
    }
}

fn search_shim(bundle: &Bundle) -> io::Result<Option<u32>> {
    Ok(shims()?.into_iter().find(|(_, dir)| is_same_file(dir, bundle.dir())).map(|(pid, _)| pid))
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|meta| (meta.dev(), meta.ino()));
    identity(one).is_some_and(|one| Some(one) == identity(other))
}

fn pids() -> io::Result<Vec<u32>> {
    let mut pids = Vec::new();
    for entry in fs::read_dir("/proc")? {
        pids.extend(entry?.file_name().to_string_lossy().parse::<u32>());
    }
    Ok(pids)
}

/// Each shim of this machine, with the directory of its bundle.
fn shims() -> io::Result<Vec<(u32, PathBuf)>> {
    let mut shims = Vec::new();
    for pid in pids()? {
        let process = PathBuf::from(format!("/proc/{pid}"));
        // Anyone can imitate a shim's command line, so a process counts only if it runs as our user
        // and outside of a container.
        let ours =
            process.metadata().is_ok_and(|meta| meta.uid() == nix::unistd::geteuid().as_raw());
        if !ours || !is_same_file(&process.join("root"), Path::new("/")) {
            continue;
        }
        let line = read_proc(pid, "cmdline")?;
        let words: Vec<_> = line.split(|byte| *byte == 0).collect();
        if let [_, b"shim", b"--bundle", dir, ..] = words[..] {
            shims.push((pid, OsStr::from_bytes(dir).into()));
        }
    }
    Ok(shims)
}

fn configured_cgroups(bundle: &Bundle) -> Option<Vec<PathBuf>> {
    let spec = bundle.read_config().ok()?;
    let linux = spec.linux().as_ref()?;
    let layout = Layout::detect(Path::new(CGROUP_ROOT)).ok()?;
    let cgroup = Cgroup::plan(layout, linux.cgroups_path().as_ref()?, linux.resources().as_ref());
    Some(cgroup.ok()?.dirs())
}
