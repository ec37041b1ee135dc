//! The shim's startup, from its execution to the creation of its container.

use super::connection::{Connection, Role};
use super::poll::{Deadline, signals};
use super::state::{ExecBasis, HostPids, Shim};
use super::streams::{self, Null, Streams};
use crate::bundle::{RECORD_VERSION, SOCKET_NAME, StateRecord};
use crate::cgroup::{self, CGROUP_ROOT, Cgroup, CgroupError, Layout};
use crate::container::{self, Child, ChildStdio, InitContext, Message};
use crate::logs::LogWriter;
use crate::procfs::{boot_id, host_pid, own_host_pid, start_ticks};
use crate::proto::{Phase, Response};
use crate::{Bundle, BundleError, Failure, ShimSpec, Stage, seccomp};
use nix::errno::Errno;
use nix::sys::stat::{Mode, umask};
use oci_spec::runtime::{Linux, LinuxIdMapping, LinuxNamespaceType, Process, Spec};
use shoal_model::primitives::error::chain;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io;
use std::os::fd::{AsFd as _, FromRawFd as _, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The shim's OOM score. It should be killed last when memory runs out, because it is small, and
/// reports what happened.
const SHIM_OOM_SCORE: &str = "-999";

/// Turns this process into a shim: it starts a new session, becomes a child subreaper, and makes
/// itself non-dumpable so that its container can't inspect it.
pub(super) fn become_shim() -> Result<(), Errno> {
    // SAFETY: the call takes integers. Any descriptor above the standard streams was inherited from
    // the daemon by accident.
    Errno::result(unsafe { libc::close_range(3, libc::c_uint::MAX, 0) })?;
    match nix::unistd::setsid() {
        // `setsid` fails if the process already leads a process group, as when started from a
        // shell. The process then stays in that group.
        Ok(_) | Err(Errno::EPERM) => {}
        Err(errno) => return Err(errno),
    }
    // Sets a readable process name, because the kernel named this process after the descriptor it
    // was executed from.
    nix::sys::prctl::set_name(c"shoal")?;
    // Replaces the session keyring inherited from the daemon. If the system call is missing or
    // filtered, the container can't use it either. SAFETY: a null name requests an anonymous
    // keyring.
    match Errno::result(unsafe {
        libc::syscall(libc::SYS_keyctl, libc::KEYCTL_JOIN_SESSION_KEYRING, 0usize)
    }) {
        Ok(_) | Err(Errno::ENOSYS | Errno::EPERM) => {}
        Err(errno) => return Err(errno),
    }
    nix::sys::prctl::set_child_subreaper(true)?;
    // The shim's clones are in the container before they execute their programs. Being non-dumpable
    // hides the shim's memory and executable from the container's `/proc`.
    nix::sys::prctl::set_dumpable(false)?;
    umask(Mode::from_bits_truncate(0o077));
    // Only a privileged daemon may lower the OOM score. If this fails, the shim is as likely to be
    // killed as other processes.
    drop(fs::write("/proc/self/oom_score_adj", SHIM_OOM_SCORE));
    Ok(())
}

/// Takes the control connection from standard input, which becomes `/dev/null`. Returns once the
/// bundle is written.
fn control() -> io::Result<Connection> {
    // SAFETY: the parent process passed the connection as descriptor 0, and nothing else uses it.
    let socket = unsafe { OwnedFd::from_raw_fd(0) };
    let moved = socket.try_clone()?;
    let null = OpenOptions::new().read(true).open("/dev/null")?;
    // SAFETY: the call takes integers; the descriptor that is replaced was cloned above.
    let replaced = Errno::result(unsafe { libc::dup2(std::os::fd::AsRawFd::as_raw_fd(&null), 0) });
    // `socket` is not dropped, because that would close descriptor 0, which must stay open as
    // standard input.
    std::mem::forget(socket);
    replaced?;
    let mut stream = UnixStream::from(moved);
    io::Read::read_exact(&mut stream, &mut [0])?;
    let mut connection = Connection::new(stream)?;
    connection.role = Role::Pending;
    Ok(connection)
}

/// Starts creating the container. Returns `None` if that failed and the daemon was notified.
pub(super) fn start(bundle: Bundle) -> io::Result<Option<Shim>> {
    let mut control = control()?;
    let dir = bundle.dir().canonicalize()?;
    match build(Bundle::new(dir)) {
        Ok(mut shim) => {
            shim.add_connection(control);
            Ok(Some(shim))
        }
        Err(failure) => {
            control.respond(&Response::Failed(failure));
            if control.flush() { Ok(None) } else { Err(io::ErrorKind::BrokenPipe.into()) }
        }
    }
}

fn io_failure(stage: Stage, what: impl std::fmt::Display, error: &io::Error) -> Failure {
    Failure::os(stage, what, error.raw_os_error().unwrap_or(libc::EIO))
}

pub(super) fn cgroup_failure(error: &CgroupError) -> Failure {
    Failure { stage: Stage::Cgroup, message: error.to_string(), errno: error.errno() }
}

pub(super) fn not_in_proc() -> Failure {
    Failure::new(Stage::Namespaces, "`/proc` does not show the daemon's processes; mount it")
}

fn bundle_failure(error: &BundleError) -> Failure {
    Failure::new(Stage::Bundle, chain(error))
}

/// Everything that is read and decided before anything is created.
struct Plan {
    spec: Spec,
    shim: ShimSpec,
    cgroup: Cgroup,
    seccomp: Option<seccomp::Program>,
}

fn plan(bundle: &Bundle) -> Result<Plan, Failure> {
    let mut spec = bundle.read_config().map_err(|e| bundle_failure(&e))?;
    let shim = bundle.read_shim_spec().map_err(|e| bundle_failure(&e))?;
    container::validate(&spec)?;
    if let Some(process) = spec.process_mut() {
        let given = shim.secret_env.iter().try_for_each(|variable| variable.give_to(process));
        given.map_err(|error| Failure::new(Stage::Bundle, chain(&error)))?;
    }
    let linux = spec.linux().as_ref();
    let mut namespaces = linux.iter().flat_map(|linux| linux.namespaces()).flatten();
    if namespaces.any(|one| one.typ() == LinuxNamespaceType::Pid && one.path().is_none())
        && std::process::id() != 1
    {
        let reason = "the container could outlive its shim, which has no PID namespace";
        return Err(Failure::new(Stage::Namespaces, reason));
    }
    let layout = Layout::detect(Path::new(CGROUP_ROOT)).map_err(|e| cgroup_failure(&e))?;
    let default = || PathBuf::from(format!("/shoal/{}", shim.container_id));
    let path = linux.and_then(|linux| linux.cgroups_path().clone()).unwrap_or_else(default);
    let resources = linux.and_then(|linux| linux.resources().as_ref());
    let cgroup = Cgroup::plan(layout, &path, resources).map_err(|e| cgroup_failure(&e))?;
    let profile = linux.and_then(|linux| linux.seccomp().as_ref());
    let seccomp = profile
        .map(seccomp::compile)
        .transpose()
        .map_err(|error| Failure::new(Stage::Seccomp, error.to_string()))?;
    Ok(Plan { spec, shim, cgroup, seccomp })
}

fn build(bundle: Bundle) -> Result<Shim, Failure> {
    let plan = plan(&bundle)?;
    bundle.remove_run_files().map_err(|e| bundle_failure(&e))?;
    let shim_pid = own_host_pid().ok_or_else(not_in_proc)?;
    let mut state = StateRecord {
        version: RECORD_VERSION,
        boot_id: boot_id().map_err(|e| io_failure(Stage::Bundle, "read the boot id", &e))?,
        shim_pid,
        shim_start_ticks: start_ticks(shim_pid).unwrap_or(0),
        init_pid: 0,
        init_start_ticks: 0,
        cgroups: plan.cgroup.dirs(),
    };
    // The state record is written before any kernel object is created, so that all objects can be
    // found if the shim is killed.
    bundle.write_state(&state, &plan.shim).map_err(|e| bundle_failure(&e))?;
    let dirs = plan.cgroup.dirs();
    let made = make(&bundle, plan, &mut state);
    if made.is_err() {
        let undone = cgroup::remove_dirs(&dirs);
        let removed = bundle.remove_run_files();
        if let (Err(failure), Err(error)) = (&made, &undone) {
            let message = format!("{failure}; and failed to remove its control groups: {error}");
            return Err(Failure { message, ..failure.clone() });
        }
        removed.map_err(|e| bundle_failure(&e))?;
    }
    made
}

fn make(bundle: &Bundle, plan: Plan, state: &mut StateRecord) -> Result<Shim, Failure> {
    let stdio_failed = |what: &str, error: &io::Error| io_failure(Stage::Stdio, what, error);
    let Plan { spec, shim, cgroup, seccomp } = plan;
    let process = spec.process().as_ref();
    let process = process.ok_or_else(|| Failure::new(Stage::Validate, "process is missing"))?;
    let linux = spec.linux().as_ref();
    let linux = linux.ok_or_else(|| Failure::new(Stage::Validate, "linux is missing"))?;
    let signals = signals().map_err(|e| stdio_failed("watch signals", &e.into()))?;
    let mut deadline = Deadline::new(shim.fencing_signal)
        .map_err(|e| stdio_failed("create the timer", &e.into()))?;
    let log = LogWriter::open(&shim.log).map_err(|e| stdio_failed("open the log", &e))?;
    let listener = listen(bundle).map_err(|e| stdio_failed("open the control socket", &e))?;
    let null = Null::mount().map_err(|e| stdio_failed("open `/dev/null`", &e))?;
    let (mut streams, stdio) =
        stdio(process, &shim, &null).map_err(|e| stdio_failed("create the streams", &e))?;
    streams.input_allowed = shim.stdio.open_stdin;
    let birth_group = cgroup.birth_group().map_err(|e| cgroup_failure(&e))?;
    let context = InitContext {
        spec: &spec,
        shim: &shim,
        bundle: bundle.dir(),
        cgroup: &cgroup,
        birth_group: birth_group.as_ref().map(|group| group.as_fd()),
        seccomp: seccomp.as_ref(),
    };
    let child = container::spawn_init(&context, stdio)?;
    let oom_score = process.oom_score_adj().unwrap_or(0);
    state.init_pid = place(&child, linux, &cgroup, oom_score).map_err(|e| abandon(&child, e))?;
    state.init_start_ticks = start_ticks(state.init_pid).unwrap_or(0);
    let armed = deadline
        .set(shim.fencing_deadline_ns)
        .map_err(|e| stdio_failed("set the fencing deadline", &e.into()));
    let written = bundle.write_state(state, &shim).map_err(|e| bundle_failure(&e));
    armed.and(written).map_err(|e| abandon(&child, e))?;
    let users = if shim.remap.is_some() { libc::CLONE_NEWUSER } else { 0 };
    let namespaces = container::own_namespaces(linux) | users;
    Ok(Shim {
        bundle: bundle.clone(),
        basis: ExecBasis { seccomp, namespaces, oom_score, null },
        stdin_once: shim.stdio.stdin_once,
        kills: cgroup.kill_counter(),
        cgroup,
        init_pid: child.pid,
        host_pids: HostPids { shim: state.shim_pid, init: state.init_pid },
        init_pidfd: child.pidfd,
        init_sync: Some(child.sync),
        phase: Phase::SettingUp,
        streams,
        log,
        listener,
        signals,
        deadline,
        fenced: false,
        unattended_grace: shim.unattended_grace_s.map(Duration::from_secs),
        is_abandoned: false,
        freeze: None,
        waiting_execs: BTreeMap::new(),
        connections: BTreeMap::new(),
        next_connection: 0,
        execs: Vec::new(),
        exit: None,
        failure: None,
        starter: None,
        deleter: None,
        done: false,
    })
}

/// Kills and reaps a child whose setup can't be completed. If the child reported an error, that
/// takes precedence over `failure`, because the child's exit is then what caused `failure`.
fn abandon(child: &Child, failure: Failure) -> Failure {
    let mut reason = failure;
    while let Ok(Some((message, _))) = child.sync.recv() {
        if let Message::Failed(own) = message {
            reason = own;
        }
    }
    // An error is ignored: it means that the process is already gone.
    container::pidfd_send_signal(child.pidfd.as_fd(), libc::SIGKILL).ok();
    nix::sys::wait::waitpid(nix::unistd::Pid::from_raw(child.pid), None).ok();
    reason
}

fn stdio(process: &Process, shim: &ShimSpec, null: &Null) -> io::Result<(Streams, ChildStdio)> {
    if process.terminal() == Some(true) {
        let small = |n: u64| u16::try_from(n).unwrap_or(u16::MAX);
        let size = process.console_size().map(|size| (small(size.width()), small(size.height())));
        return Ok((Streams::default(), ChildStdio::Terminal(size)));
    }
    streams::pipes(null, shim.stdio.open_stdin, true, true)
}

/// Binds the control socket by a short relative name: a socket's path has at most 107 bytes.
fn listen(bundle: &Bundle) -> io::Result<UnixListener> {
    nix::unistd::chdir(bundle.dir())?;
    let listener = UnixListener::bind(SOCKET_NAME);
    nix::unistd::chdir("/")?;
    let listener = listener?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}

/// Writes the user id maps and creates the control groups while the child is already setting up its
/// mounts, and then lets it enter the groups. Returns the child's pid on the host.
fn place(child: &Child, linux: &Linux, cgroup: &Cgroup, oom_score: i32) -> Result<u32, Failure> {
    let send_failed = |errno: Errno| {
        let what = "talk to the container's first process";
        Failure::os(Stage::Namespaces, what, errno as i32)
    };
    let pid = host_pid(&child.pidfd).ok_or_else(not_in_proc)?;
    set_oom_score(pid, oom_score)?;
    let own_users = linux
        .namespaces()
        .iter()
        .flatten()
        .any(|namespace| namespace.typ() == LinuxNamespaceType::User);
    if own_users {
        map_users(pid, "uid_map", linux.uid_mappings().as_deref())?;
        map_users(pid, "gid_map", linux.gid_mappings().as_deref())?;
        child.sync.send(&Message::Mapped).map_err(send_failed)?;
    }
    let entrances = cgroup
        .create(linux.resources().as_ref())
        .and_then(|()| cgroup.entrances())
        .map_err(|e| cgroup_failure(&e))?;
    child.sync.send_placed(&entrances).map_err(send_failed)?;
    Ok(pid)
}

fn map_users(pid: u32, file: &str, mappings: Option<&[LinuxIdMapping]>) -> Result<(), Failure> {
    let lines: String = mappings
        .unwrap_or_default()
        .iter()
        .map(|m| format!("{} {} {}\n", m.container_id(), m.host_id(), m.size()))
        .collect();
    fs::write(format!("/proc/{pid}/{file}"), lines)
        .map_err(|error| io_failure(Stage::Namespaces, format_args!("write {file}"), &error))
}

/// Sets a process's OOM score. It is always written, because the process would otherwise inherit
/// the shim's.
pub(super) fn set_oom_score(pid: u32, score: i32) -> Result<(), Failure> {
    fs::write(format!("/proc/{pid}/oom_score_adj"), score.to_string()).map_err(|error| {
        io_failure(Stage::Credentials, format_args!("set oom_score_adj to {score}"), &error)
    })
}
