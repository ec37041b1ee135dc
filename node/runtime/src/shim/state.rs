//! The shim's state and its loop.

use super::connection::{Connection, Role, Stdin, is_own_user};
use super::poll::{Deadline, PollToken, Watch};
use super::streams::{Null, READ_BYTES, Streams, Taken};
use crate::cgroup::{self, Cgroup, KillCounter};
use crate::container::{self, Ended, Message, ShimSide};
use crate::logs::{LogWriter, StreamKind};
use crate::proto::{ExecRequest, Phase, Response, ShimStatus};
use crate::seccomp::Program;
use crate::{Bundle, Exit, Failure, Stage};
use nix::errno::Errno;
use nix::poll::PollFlags;
use nix::sys::signalfd::SignalFd;
use shoal_model::Timestamp;
use std::collections::BTreeMap;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixListener;
use std::time::{Duration, Instant, SystemTime};

/// Maximum number of concurrent clients; any more are rejected.
const CONNECTIONS_MAX: usize = 256;

/// The container settings that exec'ed processes inherit.
#[derive(Debug)]
pub(super) struct ExecBasis {
    pub(super) seccomp: Option<Program>,
    pub(super) namespaces: i32,
    pub(super) oom_score: i32,
    pub(super) null: Null,
}

/// An exec'ed process, from its request until it has been reaped.
#[derive(Debug)]
pub(super) struct ExecProcess {
    /// The shim's child: first the process that enters the container, then the supervisor.
    pub(super) pid: i32,
    /// The pid of the supervisor. It replaces `pid` once the process that entered the container has
    /// exited.
    pub(super) successor: Option<i32>,
    /// The pidfd through which the exec is signalled. It refers to the program once that exists.
    pub(super) pidfd: OwnedFd,
    pub(super) host_pid: u32,
    /// The setup socket to the exec's processes. It is open until the program is executed.
    pub(super) sync: Option<ShimSide>,
    pub(super) connection: u64,
    /// The client's ends of the exec's standard streams, until they are sent to it.
    pub(super) fds: Vec<OwnedFd>,
    pub(super) failure: Option<Failure>,
}

/// A freeze with a deadline. It is independent of a pause: the processes run only when they are
/// neither frozen nor paused.
#[derive(Debug)]
pub(super) struct Freeze {
    /// The id of the connection that asked for the freeze.
    pub(super) connection: u64,
    pub(super) until: Instant,
    /// Whether all processes have frozen, and the client has been told so.
    pub(super) is_settled: bool,
}

/// Process ids as the daemon and `/proc` know them.
#[derive(Debug)]
pub(super) struct HostPids {
    pub(super) shim: u32,
    pub(super) init: u32,
}

#[derive(Debug)]
pub(super) struct Shim {
    pub(super) bundle: Bundle,
    pub(super) basis: ExecBasis,
    pub(super) stdin_once: bool,
    pub(super) cgroup: Cgroup,
    pub(super) kills: KillCounter,
    /// The id of the container's first process, in the shim's PID namespace.
    pub(super) init_pid: i32,
    pub(super) host_pids: HostPids,
    pub(super) init_pidfd: OwnedFd,
    /// The setup socket to the container's first process. It is open until the program is executed.
    pub(super) init_sync: Option<ShimSide>,
    pub(super) phase: Phase,
    pub(super) streams: Streams,
    pub(super) log: LogWriter,
    pub(super) listener: UnixListener,
    pub(super) signals: SignalFd,
    pub(super) deadline: Deadline,
    pub(super) fenced: bool,
    /// See [`crate::ShimSpec::unattended_grace_s`].
    pub(super) unattended_grace: Option<Duration>,
    /// Whether the container is being stopped because its attached client has left. The deadline
    /// then marks the end of the grace period.
    pub(super) is_abandoned: bool,
    pub(super) freeze: Option<Freeze>,
    /// Execs that wait for the end of the freeze, by their connection.
    pub(super) waiting_execs: BTreeMap<u64, ExecRequest>,
    pub(super) connections: BTreeMap<u64, Connection>,
    pub(super) next_connection: u64,
    pub(super) execs: Vec<ExecProcess>,
    pub(super) exit: Option<Exit>,
    /// Why the container could not be created or started.
    pub(super) failure: Option<Failure>,
    /// The connection that waits for the result of `Start`.
    pub(super) starter: Option<u64>,
    /// The connection that waits for the container's removal.
    pub(super) deleter: Option<u64>,
    /// Whether everything has been removed, so that only responses remain to be sent.
    pub(super) done: bool,
}

impl Shim {
    pub(super) fn add_connection(&mut self, connection: Connection) {
        self.connections.insert(self.next_connection, connection);
        self.next_connection += 1;
    }

    /// The loop. Ends once the container is deleted and all clients are notified.
    pub(super) fn run(&mut self) -> Result<(), Errno> {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            if self.done && !self.connections.values().any(Connection::wants_write) {
                return Ok(());
            }
            for (source, events) in self.wait()? {
                self.handle(source, events, &mut buffer);
            }
            self.advance_freeze();
            self.feed_stdin();
            self.flush();
            self.stop_if_unattended();
        }
    }

    fn wait(&self) -> Result<Vec<(PollToken, PollFlags)>, Errno> {
        let mut watch = Watch::default();
        watch.add(PollToken::Signals, self.signals.as_fd(), PollFlags::POLLIN);
        watch.add(PollToken::Deadline, self.deadline.fd(), PollFlags::POLLIN);
        watch.add(PollToken::Listener, self.listener.as_fd(), PollFlags::POLLIN);
        if let Some(sync) = &self.init_sync {
            watch.add(PollToken::Init, sync.as_fd(), PollFlags::POLLIN);
        }
        for exec in &self.execs {
            if let Some(sync) = &exec.sync {
                watch.add(PollToken::Exec(exec.pid), sync.as_fd(), PollFlags::POLLIN);
            }
        }
        let full = self.connections.values().any(Connection::is_full);
        for (source, kind) in
            [(PollToken::Stdout, StreamKind::Stdout), (PollToken::Stderr, StreamKind::Stderr)]
        {
            if let Some(fd) = self.streams.output(kind).filter(|_| !full) {
                watch.add(source, fd, PollFlags::POLLIN);
            }
        }
        let mut stdin_waits = false;
        for (id, connection) in &self.connections {
            let mut flags = PollFlags::empty();
            flags.set(PollFlags::POLLIN, connection.wants_read());
            flags.set(PollFlags::POLLOUT, connection.wants_write());
            // If a client's disconnect stops the container, its connection is polled even with no
            // event flags, because poll(2) still reports a hang-up.
            if !flags.is_empty() || self.ends_with(connection) {
                watch.add(PollToken::Connection(*id), connection.fd(), flags);
            }
            stdin_waits |= matches!(connection.role, Role::Attached { stdin: true, .. })
                && connection.holds_input();
        }
        if let Some(fd) = self.streams.input().filter(|_| stdin_waits) {
            watch.add(PollToken::Stdin, fd, PollFlags::POLLOUT);
        }
        watch.wait(self.freeze_wait())
    }

    fn handle(&mut self, source: PollToken, events: PollFlags, buffer: &mut [u8]) {
        match source {
            PollToken::Signals => self.reap(),
            PollToken::Deadline => self.fence(),
            PollToken::Listener => self.accept(),
            PollToken::Init => self.hear_init(),
            PollToken::Exec(pid) => self.hear_exec(pid),
            PollToken::Stdout => self.take_output(StreamKind::Stdout, buffer),
            PollToken::Stderr => self.take_output(StreamKind::Stderr, buffer),
            // Nothing is to be done here, because pending input is written to the container after
            // every round of the loop.
            PollToken::Stdin => {}
            PollToken::Connection(id) => {
                let is_client = self.connections.get(&id).is_some_and(|own| self.ends_with(own));
                // A client that has hung up is dropped at once, so that input which the program has
                // not read can't keep the container alive.
                if is_client && events.contains(PollFlags::POLLHUP) {
                    return self.drop_connection(id);
                }
                if events.intersects(PollFlags::POLLIN | PollFlags::POLLHUP | PollFlags::POLLERR) {
                    self.serve(id);
                }
            }
        }
    }

    fn accept(&mut self) {
        // A failed `accept` affects only that client.
        let Ok((stream, _)) = self.listener.accept() else {
            return;
        };
        if self.connections.len() >= CONNECTIONS_MAX || !is_own_user(&stream).unwrap_or(false) {
            return;
        }
        if let Ok(connection) = Connection::new(stream) {
            self.add_connection(connection);
        }
    }

    fn flush(&mut self) {
        let mut gone = Vec::new();
        for (id, connection) in &mut self.connections {
            if self.done {
                connection.hand_over();
            }
            let alive = connection.flush();
            if !alive || connection.closing && !connection.wants_write() {
                gone.push(*id);
            }
        }
        for id in gone {
            self.drop_connection(id);
        }
    }

    pub(super) fn drop_connection(&mut self, id: u64) {
        self.waiting_execs.remove(&id);
        if self.freeze.as_ref().is_some_and(|freeze| freeze.connection == id) {
            self.thaw();
        }
        let Some(connection) = self.connections.remove(&id) else {
            return;
        };
        if matches!(connection.role, Role::Attached { stdin: true, .. }) && self.stdin_once {
            self.streams.end_input();
        }
    }

    fn take_output(&mut self, kind: StreamKind, buffer: &mut [u8]) {
        match self.streams.read(kind, buffer) {
            Taken::Data(count) => {
                self.log.write(kind, &buffer[..count], wall_clock());
                for connection in self.connections.values_mut() {
                    connection.push_data(kind, &buffer[..count]);
                }
            }
            Taken::Nothing => {}
            Taken::End => {
                self.log.end(kind, wall_clock());
                self.streams.close(kind);
            }
        }
    }

    /// Forwards input from attached clients, as much as the container accepts.
    fn feed_stdin(&mut self) {
        let mut ended = false;
        let mut broken = Vec::new();
        for (id, connection) in &mut self.connections {
            if !matches!(connection.role, Role::Attached { stdin: true, .. }) {
                continue;
            }
            loop {
                let (consumed, written) = match connection.stdin() {
                    Ok(Stdin::Nothing) => break,
                    Ok(Stdin::Empty) => (true, 0),
                    Ok(Stdin::End) => {
                        ended |= self.stdin_once;
                        (true, 0)
                    }
                    Ok(Stdin::Data(data)) => match self.streams.input() {
                        // The container's input is closed, so the data is discarded.
                        None => (true, data.len()),
                        Some(fd) => match nix::unistd::write(fd, data) {
                            Ok(count) => (true, count),
                            Err(Errno::EAGAIN | Errno::EINTR) => (false, 0),
                            Err(_) => (true, data.len()),
                        },
                    },
                    Err(_) => {
                        broken.push(*id);
                        break;
                    }
                };
                if !consumed {
                    break;
                }
                connection.consume_stdin(written);
            }
            if connection.input_ended && !connection.holds_input() {
                broken.push(*id);
            }
        }
        if ended {
            self.streams.end_input();
        }
        for id in broken {
            self.drop_connection(id);
        }
    }

    /// Handles the messages of the first process while it is set up and started.
    pub(super) fn hear_init(&mut self) {
        loop {
            let Some(sync) = &self.init_sync else { return };
            match sync.recv() {
                Err(Errno::EAGAIN) => return,
                Ok(Some((Message::Terminal, mut fds))) => {
                    self.streams.terminal =
                        fds.pop().filter(|fd| super::streams::set_nonblocking(fd.as_fd()).is_ok());
                }
                Ok(Some((Message::Ready, _))) if self.phase == Phase::SettingUp => {
                    self.phase = Phase::Ready;
                    let status = Response::Status(self.status());
                    self.answer_pending(&status);
                }
                Ok(Some((Message::Failed(failure), _))) => self.failure = Some(failure),
                Ok(Some(_)) => {}
                Ok(None) | Err(_) => {
                    self.init_sync = None;
                    // If the socket closes during the start without a reported failure, the program
                    // counts as running. A failure or a death is reported when the process exits.
                    if self.phase == Phase::Starting && self.failure.is_none() {
                        self.phase = Phase::Running;
                        self.answer_starter(&Response::Done);
                        self.shrink();
                    }
                }
            }
        }
    }

    /// Returns the memory used for parsing to the system, because the shim mostly sleeps from here
    /// on.
    fn shrink(&mut self) {
        // SAFETY: the call takes an integer and releases only unused memory.
        unsafe { libc::malloc_trim(0) };
    }

    pub(super) fn status(&self) -> ShimStatus {
        ShimStatus {
            shim_pid: self.host_pids.shim,
            init_pid: self.host_pids.init,
            phase: self.phase,
        }
    }

    fn answer_pending(&mut self, response: &Response) {
        for connection in self.connections.values_mut().filter(|c| c.role == Role::Pending) {
            connection.role = Role::Control;
            connection.respond(response);
        }
    }

    pub(super) fn answer_starter(&mut self, response: &Response) {
        if let Some(id) = self.starter.take() {
            self.answer(id, response);
        }
    }

    pub(super) fn answer(&mut self, id: u64, response: &Response) {
        if let Some(connection) = self.connections.get_mut(&id) {
            connection.role = Role::Control;
            connection.respond(response);
        }
    }

    fn reap(&mut self) {
        while let Ok(Some(_)) = self.signals.read_signal() {}
        let mut init = None;
        while let Some(Ended { pid, code, signal }) = container::reap(-1, libc::WNOHANG) {
            if pid == self.init_pid {
                init = Some((code, signal));
            } else {
                self.end_exec(pid, code, signal);
            }
        }
        self.resume_supervisors();
        if let Some((code, signal)) = init {
            self.finish(code, signal);
        }
    }

    /// Handles the exit of the container's first process. Everything is recorded before any client
    /// is notified.
    fn finish(&mut self, code: i32, signal: Option<i32>) {
        self.break_freeze("the container has exited");
        self.hear_init();
        self.init_sync = None;
        let kills = self.kills.read();
        let oom_killed = kills.kills > 0;
        let remains = cgroup::remove_dirs(&self.cgroup.dirs());
        self.drain();
        if matches!(self.phase, Phase::SettingUp) {
            self.give_up(signal);
            return;
        }
        let failed = self.failure.as_ref().map(Failure::exit_code);
        let exit = Exit {
            code: failed.unwrap_or(code),
            signal: if failed.is_some() { None } else { signal },
            oom_killed,
            fenced: self.fenced,
            at: wall_clock(),
        };
        // A failure to write the exit record is ignored, so that waiting clients learn of the exit
        // even on a full disk. A later daemon then considers the container lost.
        drop(self.bundle.write_exit(exit, oom_killed.then_some(kills)));
        // Groups that can't be removed are retried at deletion, which reports the error.
        drop(remains);
        self.exit = Some(exit);
        self.phase = Phase::Exited;
        let started = match self.failure.clone() {
            Some(failure) => Response::Failed(failure),
            None => Response::Done,
        };
        self.answer_starter(&started);
        for connection in self.connections.values_mut() {
            match connection.role {
                Role::Waiter => {
                    connection.respond(&Response::Exited(exit));
                    connection.closing = true;
                }
                Role::Attached { .. } => connection.push_end(),
                Role::Control | Role::Pending | Role::Exec(_) => {}
            }
        }
        if let Some(id) = self.deleter.take() {
            self.delete(id);
        }
        self.shrink();
    }

    /// Reports why the container could not be created, then exits and leaves nothing behind.
    fn give_up(&mut self, signal: Option<i32>) {
        let failure = self.failure.take().unwrap_or_else(|| {
            let signal = signal.map_or_else(String::new, |signal| format!(" by signal {signal}"));
            Failure::new(
                Stage::Namespaces,
                format!("the container's first process was terminated{signal} during setup"),
            )
        });
        drop(self.bundle.remove_run_files());
        self.answer_pending(&Response::Failed(failure));
        self.done = true;
    }

    /// Reads the output that the exited container left in its pipes. Only data that is already
    /// there is read, because a process outside the container may hold a pipe open forever.
    fn drain(&mut self) {
        let mut buffer = vec![0; READ_BYTES];
        for kind in [StreamKind::Stdout, StreamKind::Stderr] {
            while let Taken::Data(count) = self.streams.read(kind, &mut buffer) {
                self.log.write(kind, &buffer[..count], wall_clock());
                for connection in self.connections.values_mut() {
                    connection.push_data(kind, &buffer[..count]);
                }
            }
            self.log.end(kind, wall_clock());
            self.streams.close(kind);
        }
        self.streams.end_input();
    }

    /// Fences the container because its deadline was not renewed: it gets its stop signal and is
    /// then killed, whatever the daemon does. A renewal after the signal is too late, because a
    /// program that has begun to stop may never serve again.
    fn fence(&mut self) {
        // The timer is checked again, because a renewal may have been handled earlier in this round
        // of the loop.
        if !self.deadline.has_fired() {
            return;
        }
        let stop_signal = self.deadline.advance();
        if self.exit.is_some() {
            return;
        }
        self.fenced = !self.is_abandoned;
        self.break_freeze("the container was fenced");
        match stop_signal {
            // The container is killed later even if sending the signal fails.
            Some(signal) => {
                container::pidfd_send_signal(self.init_pidfd.as_fd(), signal).ok();
            }
            None => self.kill_everything(),
        }
    }

    /// Whether `connection` is an attached client of a container that is stopped once no client is
    /// attached.
    fn ends_with(&self, connection: &Connection) -> bool {
        self.unattended_grace.is_some() && matches!(connection.role, Role::Attached { .. })
    }

    /// Stops the container if it may run only while a client is attached, and no client is attached
    /// any more. The shim does this itself, because the daemon may have died.
    fn stop_if_unattended(&mut self) {
        let Some(grace) = self.unattended_grace else { return };
        let runs = matches!(self.phase, Phase::Running | Phase::Paused);
        let is_attended = self.connections.values().any(|connection| self.ends_with(connection));
        if !runs || is_attended || self.is_abandoned || self.fenced {
            return;
        }
        self.is_abandoned = true;
        self.break_freeze("the container's client has disconnected");
        match self.deadline.expire_within(grace) {
            Ok(Some(stop_signal)) => {
                // A container with a terminal gets `SIGHUP`: an interactive shell ignores
                // `SIGTERM`, but ends when its terminal hangs up.
                let signal =
                    if self.streams.terminal.is_some() { libc::SIGHUP } else { stop_signal };
                // The container is killed later even if sending the signal fails.
                container::pidfd_send_signal(self.init_pidfd.as_fd(), signal).ok();
            }
            Ok(None) | Err(_) => self.kill_everything(),
        }
    }

    /// Kills the first process, and with it the whole PID namespace. A paused container is thawed,
    /// because on v1 a frozen process does not die.
    pub(super) fn kill_everything(&mut self) {
        self.break_freeze("the container was killed");
        // An error is ignored: it means that the process is already gone.
        container::pidfd_send_signal(self.init_pidfd.as_fd(), libc::SIGKILL).ok();
        if self.phase == Phase::Paused {
            drop(self.cgroup.freeze(false));
            self.phase = Phase::Running;
        }
    }
}

pub(crate) fn wall_clock() -> Timestamp {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
    Timestamp::from_unix(since.unwrap_or_default())
}
