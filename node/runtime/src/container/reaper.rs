//! `docker run --init`: process 1 reaps orphans, forwards signals, and exits with its child's exit
//! code.
//!
//! This process 1 is a fork of the process that created the container, and not a program inside the
//! container. So nothing has to be mounted for it, and it has only the program's own privileges. It
//! is not dumpable, so that no process in the container can access the shim's memory or executable.

use crate::{Failure, Stage};
use nix::errno::Errno;
use nix::sys::signal::{SigSet, SigmaskHow, Signal, kill, sigprocmask};
use nix::unistd::{ForkResult, Pid, fork, setpgid};
use std::os::fd::{AsRawFd as _, BorrowedFd};

/// Forks: the child returns and executes the program; the parent stays as process 1 and never
/// returns.
pub(super) fn fork_program(sync: BorrowedFd<'_>) -> Result<(), Failure> {
    let failed = |what: &str, errno: Errno| Failure::os(Stage::Exec, what, errno as i32);
    nix::sys::prctl::set_dumpable(false).map_err(|e| failed("hide process 1", e))?;
    let mut all = SigSet::all();
    for fatal in [Signal::SIGSEGV, Signal::SIGBUS, Signal::SIGILL, Signal::SIGFPE, Signal::SIGABRT]
    {
        all.remove(fatal);
    }
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&all), None)
        .map_err(|e| failed("block signals", e))?;
    // SAFETY: this process has one thread; the child goes on to execute a program.
    match unsafe { fork() }.map_err(|e| failed("fork the program", e))? {
        ForkResult::Child => {
            setpgid(Pid::from_raw(0), Pid::from_raw(0))
                .map_err(|e| failed("start a process group", e))?;
            // With a terminal the program must be in the foreground to read; without one this
            // fails, harmlessly.
            // SAFETY: the call takes integers. SIGTTOU, which it may raise, is blocked.
            if unsafe { libc::tcsetpgrp(0, libc::getpgrp()) } < 0 && Errno::last() == Errno::EIO {
                return Err(failed("take the terminal", Errno::EIO));
            }
            sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None)
                .map_err(|e| failed("unblock signals", e))?;
            Ok(())
        }
        ForkResult::Parent { child } => {
            // The shim detects that the program was executed when the last copy of the socket
            // closes. SAFETY: the call takes integers; no destructor of a closed descriptor will
            // run, since this process never returns from here.
            unsafe { libc::close(sync.as_raw_fd()) };
            reap(child, &all)
        }
    }
}

fn reap(child: Pid, signals: &SigSet) -> ! {
    loop {
        while let Some(ended) = super::sys::reap(-1, libc::WNOHANG) {
            if ended.pid == child.as_raw() {
                // SAFETY: ends the process at once, and with it the container.
                unsafe { libc::_exit(ended.code) }
            }
        }
        if let Ok(signal) = signals.wait()
            && signal != Signal::SIGCHLD
        {
            // An error is ignored: the child may have just exited, and the next iteration of the
            // loop reaps it.
            kill(child, signal).ok();
        }
    }
}
