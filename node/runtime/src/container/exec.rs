//! Exec'ed processes and health checks. Each takes three processes:
//!
//! 1. The first joins the namespaces and drops its privileges. It stays outside the PID namespace,
//!    so the container never sees a process with the host's root, descriptors or capabilities. It
//!    forks the supervisor and exits.
//! 2. The supervisor (`shoal-exec`) adopts the program's orphans, and kills and reaps them when the
//!    program ends. Process 1 must not inherit them: most programs leave zombies, and PostgreSQL
//!    treats a killed child as a crash.
//! 3. The program.

use super::program::{self, Prepared};
use super::sync::{self, ChildSide, Message};
use super::sys::{self, Cloned, SysResult, clone_process, setns};
use super::{Child, ChildStdio, apparmor, credentials, remap, terminal};
use crate::seccomp::Program;
use crate::{Failure, Stage};
use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal, kill};
use nix::unistd::{ForkResult, Pid, fork, getsid};
use oci_spec::runtime::Process;
use std::os::fd::{AsFd as _, AsRawFd as _, BorrowedFd};
use std::time::{Duration, Instant};

/// How long an orphan gets to become a daemon. daemon(3) calls setsid(2) only after its parent has
/// exited.
const DETACH_GRACE: Duration = Duration::from_millis(500);
const DETACH_PAUSE: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(crate) struct ExecContext<'a> {
    pub(crate) process: &'a Process,
    /// The container's first process.
    pub(crate) init: BorrowedFd<'a>,
    /// The kinds of namespaces that differ from the shim's.
    pub(crate) namespaces: i32,
    /// The control group to start in (v2 only).
    pub(crate) birth_group: Option<BorrowedFd<'a>>,
    pub(crate) seccomp: Option<&'a Program>,
    /// Also kill descendants that started a session of their own.
    pub(crate) kill_daemons: bool,
}

fn failed(what: &'static str) -> impl Fn(Errno) -> Failure {
    move |errno| Failure::os(Stage::Namespaces, what, errno as i32)
}

/// Clones the first of an exec's three processes. That process waits for [`Message::Placed`].
pub(crate) fn spawn_exec(context: &ExecContext<'_>, stdio: ChildStdio) -> Result<Child, Failure> {
    super::validate::validate_process(context.process)?;
    let (shim_side, child_side) = sync::pair().map_err(failed("create a socket pair"))?;
    // SAFETY: the shim has one thread.
    match unsafe { clone_process(0, context.birth_group) }.map_err(failed("clone a process"))? {
        Cloned::Child => {
            drop(shim_side);
            program::run_child(&child_side, || enter(context, stdio, &child_side))
        }
        Cloned::Parent { pid, pidfd } => Ok(Child { pid, pidfd, sync: shim_side }),
    }
}

fn enter(context: &ExecContext<'_>, stdio: ChildStdio, sync: &ChildSide) -> Result<(), Failure> {
    let process = context.process;
    program::prepare_signals(sync)?;
    program::set_title(c"shoal-exec")?;
    sync.enter_groups().map_err(failed("enter the control groups"))?;
    apparmor::Transition::at_exec(process)?.request()?;
    if context.namespaces & libc::CLONE_NEWUSER != 0 {
        remap::share_pipes(&stdio)?;
        credentials::raise_limits(process)?;
    }
    // Join the container's namespaces. Joining its PID namespace affects only the children of this
    // process.
    setns(context.init, context.namespaces).map_err(failed("join the container's namespaces"))?;
    if context.namespaces & libc::CLONE_NEWUSER != 0 {
        credentials::become_root()?;
    }
    program::set_stdio(stdio, process, sync)?;
    credentials::enter_directory(process)?;
    Prepared::new(process, context.seccomp, sync)?.execute(|| {
        fork_supervisor(sync).map_err(failed("fork into the container"))?;
        fork_program(sync, context.kill_daemons).map_err(failed("fork the program"))?;
        terminal::start_session(process.terminal() == Some(true))
    })
}

/// Forks the supervisor. This function only returns in the supervisor.
fn fork_supervisor(sync: &ChildSide) -> SysResult<()> {
    // A signal to the supervisor's process group must not reach the shim.
    nix::unistd::setsid()?;
    SigSet::all().thread_set_mask()?;
    // SAFETY: this process has one thread.
    if let Some(supervisor) = unsafe { sys::fork_sibling() }? {
        sync.send(&Message::Replaced(supervisor), &[])?;
        // This exit code is reported as the exec's result only if the supervisor is killed before
        // it takes over.
        exit(128 + libc::SIGKILL);
    }
    program::die_with_shim(sync)?;
    sync.expect(&Message::Start)?;
    nix::sys::prctl::set_child_subreaper(true)
}

/// Forks the program's process. This function only returns in that process.
fn fork_program(sync: &ChildSide, kill_daemons: bool) -> SysResult<()> {
    // SAFETY: this process has one thread.
    if let ForkResult::Parent { child } = unsafe { fork() }? {
        // The supervisor has only these four descriptors open. It closes them one by one, because
        // older seccomp profiles refuse close_range(2).
        for fd in [0, 1, 2, sync.as_fd().as_raw_fd()] {
            // SAFETY: the call takes an integer, and this process never returns to the descriptor's
            // owner.
            unsafe { libc::close(fd) };
        }
        exit(supervise(child, kill_daemons));
    }
    sync.send(&Message::Program, &[sys::own_pidfd()?.as_fd()])?;
    sync.expect(&Message::Start)?;
    SigSet::empty().thread_set_mask()
}

/// Returns the program's exit code once its descendants are gone.
fn supervise(program: Pid, kill_daemons: bool) -> i32 {
    let code = std::iter::from_fn(|| sys::reap(-1, 0))
        .find(|ended| ended.pid == program.as_raw())
        .map_or(crate::failure::EXIT_NOT_CREATED, |ended| ended.code);
    let orphans = || {
        while sys::reap(-1, libc::WNOHANG).is_some() {}
        let list = std::fs::read_to_string("/proc/thread-self/children").unwrap_or_default();
        let pids = list.split_whitespace().filter_map(|pid| pid.parse().ok()).map(Pid::from_raw);
        pids.filter(|pid| kill_daemons || getsid(Some(*pid)) == Ok(program)).collect::<Vec<_>>()
    };
    let ended = Instant::now();
    while !kill_daemons && !orphans().is_empty() && ended.elapsed() < DETACH_GRACE {
        std::thread::sleep(DETACH_PAUSE);
    }
    // When a process is killed, its children are reparented to this process. So this repeats until
    // none is left.
    loop {
        let mut killed = orphans();
        killed.retain(|pid| kill(*pid, Signal::SIGKILL).is_ok());
        if killed.is_empty() {
            return code;
        }
        for pid in killed {
            sys::reap(pid.as_raw(), 0);
        }
    }
}

fn exit(code: i32) -> ! {
    // SAFETY: ends the process at once; a copy of the shim must not run destructors.
    unsafe { libc::_exit(code) }
}
