//! The last steps before the program is executed, shared by the first process and by exec'ed ones.

use super::sync::{ChildSide, Message};
use super::{ChildStdio, credentials, sys, terminal};
use crate::seccomp::{self, Program};
use crate::{Failure, Stage, spec};
use nix::errno::Errno;
use nix::sys::signal::{SigSet, SigmaskHow, sigprocmask};
use nix::sys::stat::{Mode, umask};
use oci_spec::runtime::Process;
use std::ffi::{CStr, CString};
use std::os::fd::AsFd as _;
use std::os::unix::fs::PermissionsExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;

pub(super) fn set_stdio(
    stdio: ChildStdio,
    process: &Process,
    sync: &ChildSide,
) -> Result<(), Failure> {
    match stdio {
        ChildStdio::Pipes(input, output, errors) => {
            terminal::set_streams([input.as_fd(), output.as_fd(), errors.as_fd()])
                .map_err(|e| Failure::os(Stage::Stdio, "set up the streams", e as i32))?;
            credentials::own_streams(process.user().uid())
        }
        ChildStdio::Terminal(size) => terminal::open_terminal(sync, size, process.user().uid()),
    }
}

/// Replaces the shim's name and command line in a clone of the shim that stays visible in the
/// container. Must run while `/proc` is still the host's.
pub(super) fn set_title(title: &CStr) -> Result<(), Failure> {
    /// `arg_start` and `arg_end` follow this many fields after the name; see proc_pid_stat(5).
    const FIELDS_BEFORE: usize = 45;
    let failed = |errno: Errno| Failure::os(Stage::Exec, "set the process title", errno as i32);
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let mut bounds = fields.skip(FIELDS_BEFORE).map_while(|field| field.parse::<usize>().ok());
    let bounds = bounds.next().zip(bounds.next()).filter(|(start, end)| start < end);
    let (start, end) = bounds.ok_or_else(|| failed(Errno::ENODATA))?;
    // SAFETY: the kernel put the arguments in this range of our stack, and nothing borrows them.
    let line = unsafe { std::slice::from_raw_parts_mut(start as *mut u8, end - start) };
    line.fill(0);
    let length = title.count_bytes().min(line.len() - 1);
    line[..length].copy_from_slice(&title.to_bytes()[..length]);
    nix::sys::prctl::set_name(title).map_err(failed)
}

/// Runs `body` in a cloned process, reports its failure, and ends the process.
pub(super) fn run_child(sync: &ChildSide, body: impl FnOnce() -> Result<(), Failure>) -> ! {
    // A panic must not unwind into the shim's own loop, of which this process is a copy.
    let failure = match catch_unwind(AssertUnwindSafe(body)) {
        Ok(Ok(())) => Failure::new(Stage::Exec, "the program was not executed"),
        Ok(Err(failure)) => failure,
        Err(_) => Failure::new(Stage::Exec, "internal error while creating the process"),
    };
    fail(sync, failure)
}

fn fail(sync: &ChildSide, failure: Failure) -> ! {
    let code = failure.exit_code();
    if sync.send(&Message::Failed(failure), &[]).is_err() {
        // The shim is gone, so there is nowhere to report this.
    }
    // SAFETY: ends the process at once; nothing of the shim's state may be dropped in its copy.
    unsafe { libc::_exit(code) }
}

pub(super) fn report(sync: &ChildSide, message: &Message) -> Result<(), Failure> {
    sync.send(message, &[]).map_err(|e| Failure::os(Stage::Exec, "report to the shim", e as i32))
}

/// Resets signals, which the program must not inherit from the shim, and makes this process die
/// with the shim.
pub(super) fn prepare_signals(sync: &ChildSide) -> Result<(), Failure> {
    let failed = |errno: Errno| Failure::os(Stage::Exec, "reset signals", errno as i32);
    sigprocmask(SigmaskHow::SIG_SETMASK, Some(&SigSet::empty()), None).map_err(failed)?;
    // SAFETY: sets the default action; no handler is involved.
    unsafe {
        nix::sys::signal::signal(nix::sys::signal::SIGPIPE, nix::sys::signal::SigHandler::SigDfl)
    }
    .map_err(failed)?;
    die_with_shim(sync).map_err(failed)
}

/// Ties this process to the lifetime of the shim, which must still be alive. The parent's pid can't
/// be used to check that, because in a new PID namespace it is always 0.
pub(super) fn die_with_shim(sync: &ChildSide) -> Result<(), Errno> {
    nix::sys::prctl::set_pdeathsig(Some(nix::sys::signal::SIGKILL))?;
    if sync.is_connected() { Ok(()) } else { Err(Errno::EPIPE) }
}

/// A fully set up process, which only has to drop its privileges and execute the program.
pub(super) struct Prepared<'a> {
    process: &'a Process,
    seccomp: Option<&'a Program>,
    sync: &'a ChildSide,
    args: Vec<CString>,
    env: Vec<CString>,
    path: String,
}

impl<'a> Prepared<'a> {
    pub(super) fn new(
        process: &'a Process,
        seccomp: Option<&'a Program>,
        sync: &'a ChildSide,
    ) -> Result<Self, Failure> {
        let text = |text: &String| {
            CString::new(text.as_str())
                .map_err(|_| Failure::new(Stage::Exec, "process.args or env contains a NUL byte"))
        };
        let args = process.args().iter().flatten().map(text).collect::<Result<Vec<_>, _>>()?;
        let given = process.env().as_deref().unwrap_or_default();
        let mut env = given.iter().map(text).collect::<Result<Vec<_>, _>>()?;
        if !given.iter().any(|entry| entry.starts_with("HOME=")) {
            env.push(text(&format!("HOME={}", credentials::home_of(process.user().uid())))?);
        }
        // If `PATH` is set several times, the first entry counts, as it does for getenv(3).
        let path = given.iter().find_map(|entry| entry.strip_prefix("PATH="));
        let default = spec::DEFAULT_PATH.strip_prefix("PATH=").unwrap_or_default();
        let path = path.unwrap_or(default).to_owned();
        credentials::set_limits(process)?;
        Ok(Self { process, seccomp, sync, args, env, path })
    }

    /// Drops every privilege and descriptor that the program must not have, calls `fork`, and
    /// executes the program in the process that returns from `fork`.
    pub(super) fn execute(self, fork: impl FnOnce() -> Result<(), Failure>) -> ! {
        let result = self.confine().and_then(|()| fork());
        let Err(failure) = result.and_then(|()| self.replace_process());
        fail(self.sync, failure)
    }

    fn confine(&self) -> Result<(), Failure> {
        // Close-on-exec would close the descriptors too late, because the program's path or its
        // `#!` line may lead through `/proc/self/fd`. SAFETY: `execute` never returns to the
        // descriptors' owners.
        unsafe { sys::close_all_but(self.sync.as_fd()) }
            .map_err(|e| Failure::os(Stage::Exec, "close the shim's descriptors", e as i32))?;
        let process = self.process;
        let no_new_privileges = process.no_new_privileges().unwrap_or(false);
        let load = || match self.seccomp {
            Some(program) => seccomp::load(program)
                .map_err(|e| Failure::os(Stage::Seccomp, "load the seccomp filter", e as i32)),
            None => Ok(()),
        };
        if !no_new_privileges {
            // Loading the seccomp filter needs `CAP_SYS_ADMIN`, which is given up next.
            load()?;
        }
        credentials::drop_privileges(process)?;
        // This copy of the shim must stay untraceable. Changing the user resets the dumpable flag,
        // so it is cleared again.
        nix::sys::prctl::set_dumpable(false)
            .map_err(|e| Failure::os(Stage::Credentials, "forbid tracing", e as i32))?;
        if no_new_privileges {
            nix::sys::prctl::set_no_new_privs()
                .map_err(|e| Failure::os(Stage::Credentials, "set no_new_privs", e as i32))?;
        }
        let failed =
            |errno: Errno| Failure::os(Stage::Exec, "set the parent-death signal", errno as i32);
        // Changing the user has reset the parent-death signal.
        die_with_shim(self.sync).map_err(failed)?;
        let mask = process.user().umask().unwrap_or(0o022);
        umask(Mode::from_bits_truncate(mask));
        if no_new_privileges {
            load()?;
        }
        Ok(())
    }

    fn replace_process(&self) -> Result<!, Failure> {
        let file = self.find()?;
        let name = self.process.args().iter().flatten().next().map_or("", String::as_str);
        nix::unistd::execve(&file, &self.args, &self.env).map_err(|errno| exec_failure(name, errno))
    }

    /// Finds the program's file, searching in the same way as Docker.
    fn find(&self) -> Result<CString, Failure> {
        let missing = || Failure::new(Stage::Exec, "process.args is empty");
        let name = self.process.args().iter().flatten().next().ok_or_else(missing)?;
        let c_string = |path: &str| CString::new(path).map_err(|_| missing());
        if name.contains('/') {
            check_executable(Path::new(name)).map_err(|errno| match errno {
                Errno::ENOENT | Errno::ENOTDIR => Failure {
                    stage: Stage::Exec,
                    message: format!(
                        "exec: \"{name}\": stat {name}: {}",
                        crate::failure::describe(errno as i32)
                    ),
                    errno: Some(errno as i32),
                },
                errno => exec_failure(name, errno),
            })?;
            return c_string(name);
        }
        let mut denied = false;
        for dir in self.path.split(':') {
            let dir = if dir.is_empty() { "." } else { dir };
            let path = format!("{dir}/{name}");
            match check_executable(Path::new(&path)) {
                Ok(()) => return c_string(&path),
                Err(Errno::EACCES) => denied = true,
                Err(_) => {}
            }
        }
        if denied {
            return Err(exec_failure(name, Errno::EACCES));
        }
        Err(Failure {
            stage: Stage::Exec,
            message: format!("exec: \"{name}\": executable file not found in $PATH"),
            errno: Some(libc::ENOENT),
        })
    }
}

fn exec_failure(name: &str, errno: Errno) -> Failure {
    Failure {
        stage: Stage::Exec,
        message: format!("exec: \"{name}\": {}", crate::failure::describe(errno as i32)),
        errno: Some(errno as i32),
    }
}

fn check_executable(path: &Path) -> Result<(), Errno> {
    let meta = std::fs::metadata(path)
        .map_err(|error| Errno::from_raw(error.raw_os_error().unwrap_or(libc::EIO)))?;
    if meta.is_dir() || meta.permissions().mode() & 0o111 == 0 {
        return Err(Errno::EACCES);
    }
    nix::unistd::access(path, nix::unistd::AccessFlags::X_OK)
}
