//! Exec'ed processes. The shim creates them, and passes their streams to the client.

use super::connection::Role;
use super::setup::{cgroup_failure, not_in_proc, set_oom_score};
use super::state::{ExecProcess, Shim};
use super::streams;
use crate::container::{self, ChildStdio, ExecContext, Message};
use crate::procfs::host_pid;
use crate::proto::{ExecDescription, ExecRequest, Phase, RefusalKind, Response};
use crate::{Failure, Stage};
use nix::errno::Errno;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use std::os::fd::AsFd as _;

/// Maximum number of concurrent exec'ed processes in one container.
const EXECS_MAX: usize = 256;

impl Shim {
    pub(super) fn start_exec(&mut self, id: u64, request: &ExecRequest) {
        if self.phase != Phase::Running {
            self.refuse(id, RefusalKind::WrongState, "the container is not running");
            return;
        }
        if self.freeze.is_some() {
            self.waiting_execs.insert(id, request.clone());
            return;
        }
        if self.execs.len() >= EXECS_MAX {
            let message = format!("the container already has {EXECS_MAX} exec processes");
            self.refuse(id, RefusalKind::Invalid, &message);
            return;
        }
        match self.make_exec(id, request) {
            Ok(exec) => {
                if let Some(connection) = self.connections.get_mut(&id) {
                    connection.role = Role::Exec(exec.pid);
                }
                self.execs.push(exec);
            }
            Err(failure) => self.answer(id, &Response::Failed(failure)),
        }
    }

    fn make_exec(&self, id: u64, request: &ExecRequest) -> Result<ExecProcess, Failure> {
        let ExecDescription { process, kill_daemons } = serde_json::from_str(&request.process)
            .map_err(|error| Failure::new(Stage::Validate, format!("process: {error}")))?;
        let mut fds = Vec::new();
        let stdio = if process.terminal() == Some(true) {
            let small = |n: u64| u16::try_from(n).unwrap_or(u16::MAX);
            let size = process.console_size().map(|s| (small(s.width()), small(s.height())));
            ChildStdio::Terminal(size)
        } else {
            let (ours, stdio) =
                streams::pipes(&self.basis.null, request.stdin, request.stdout, request.stderr)
                    .map_err(|error| {
                        let errno = error.raw_os_error().unwrap_or(libc::EIO);
                        Failure::os(Stage::Stdio, "create the streams", errno)
                    })?;
            fds.extend([ours.stdin, ours.stdout, ours.stderr].into_iter().flatten());
            stdio
        };
        let group_failed = |error| cgroup_failure(&error);
        let birth_group = self.cgroup.group_of(self.host_pids.init).map_err(group_failed)?;
        let context = ExecContext {
            process: &process,
            init: self.init_pidfd.as_fd(),
            namespaces: self.basis.namespaces,
            birth_group: birth_group.as_ref().map(|group| group.as_fd()),
            seccomp: self.basis.seccomp.as_ref(),
            kill_daemons,
        };
        let child = container::spawn_exec(&context, stdio)?;
        let exec = ExecProcess {
            pid: child.pid,
            successor: None,
            host_pid: 0,
            pidfd: child.pidfd,
            sync: Some(child.sync),
            connection: id,
            fds,
            failure: None,
        };
        let entrances = host_pid(&exec.pidfd)
            .ok_or_else(not_in_proc)
            .and_then(|pid| set_oom_score(pid, self.basis.oom_score))
            .and_then(|()| self.cgroup.entrances().map_err(group_failed));
        let sent = entrances.and_then(|entrances| match &exec.sync {
            Some(sync) => sync
                .send_placed(&entrances)
                .map_err(|e| Failure::os(Stage::Exec, "talk to the process", e as i32)),
            None => Ok(()),
        });
        match sent {
            Ok(()) => Ok(exec),
            Err(failure) => {
                // The child would wait for our message forever, so it is killed. The event loop
                // reaps it as an unknown child.
                container::pidfd_send_signal(exec.pidfd.as_fd(), libc::SIGKILL).ok();
                Err(failure)
            }
        }
    }

    /// Handles the messages of an exec'ed process while it is being set up.
    pub(super) fn hear_exec(&mut self, pid: i32) {
        let Some(at) = self.execs.iter().position(|exec| exec.pid == pid) else {
            return;
        };
        loop {
            let exec = &mut self.execs[at];
            let Some(sync) = &exec.sync else { return };
            match sync.recv() {
                Err(Errno::EAGAIN) => return,
                Ok(Some((Message::Terminal, fds))) => exec.fds = fds,
                Ok(Some((Message::Replaced(supervisor), _))) => exec.successor = Some(supervisor),
                Ok(Some((Message::Program, mut fds))) => {
                    if let Some(pidfd) = fds.pop() {
                        exec.host_pid = host_pid(&pidfd).unwrap_or(0);
                        exec.pidfd = pidfd;
                    }
                    // Sending fails if the program has died; its supervisor reports that.
                    sync.send(&Message::Start).ok();
                }
                Ok(Some((Message::Failed(failure), _))) => exec.failure = Some(failure),
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => {
                    exec.sync = None;
                    if exec.failure.is_none() {
                        let fds = std::mem::take(&mut exec.fds);
                        let id = exec.connection;
                        let response = Response::ExecStarted { pid: exec.host_pid };
                        if let Some(connection) = self.connections.get_mut(&id)
                            && !connection.respond_with(&response, &fds)
                        {
                            connection.closing = true;
                        }
                    }
                }
            }
        }
    }

    /// Handles the exit of an exec'ed process or of an orphan.
    pub(super) fn end_exec(&mut self, pid: i32, code: i32, signal: Option<i32>) {
        self.hear_exec(pid);
        let Some(at) = self.execs.iter().position(|exec| exec.pid == pid) else {
            return;
        };
        let exec = &mut self.execs[at];
        // The supervisor may fork the program only now that the exec's first process has exited, so
        // that an exec counts as only two processes against the container's limit.
        if let Some(supervisor) = exec.successor.take()
            && exec.sync.as_ref().is_some_and(|sync| sync.send(&Message::Start).is_ok())
        {
            exec.pid = supervisor;
            if let Some(connection) = self.connections.get_mut(&exec.connection) {
                connection.role = Role::Exec(supervisor);
            }
            return;
        }
        let exec = self.execs.swap_remove(at);
        // A program whose supervisor was killed must not keep running. Usually it has exited
        // already.
        container::pidfd_send_signal(exec.pidfd.as_fd(), libc::SIGKILL).ok();
        let response = match exec.failure {
            Some(failure) => Response::Failed(failure),
            None => Response::ExecExited { code, signal },
        };
        self.answer(exec.connection, &response);
    }

    /// Sends `SIGCONT` to the supervisors of all execs. A container can stop a supervisor, which
    /// would then never report its program's exit. The shim notices this, because a stopped child
    /// also raises `SIGCHLD`.
    pub(super) fn resume_supervisors(&self) {
        for exec in &self.execs {
            // Signalling by pid is safe here: the process is an unreaped child, so its pid can't
            // have been reused.
            kill(Pid::from_raw(exec.pid), Signal::SIGCONT).ok();
        }
    }

    pub(super) fn kill_exec(&self, pid: i32, signal: i32) {
        if let Some(exec) = self.execs.iter().find(|exec| exec.pid == pid) {
            // The process may have just exited, in which case its exit is already on the way to the
            // client.
            container::pidfd_send_signal(exec.pidfd.as_fd(), signal).ok();
        }
    }
}
