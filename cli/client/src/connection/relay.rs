//! Connections to a daemon through `system dial-stdio` on its machine.
//!
//! All connections share one ssh session. If the remote end is too old for multiplexing, each
//! connection needs its own session.
//!
//! *Invariant:* however many requests are waiting or retried, only one login attempt runs at a
//! time, and a failed attempt is followed by a pause.

use super::login::{self, LOGIN_PAUSE, Login, Tethered, last_lines, read_tail};
use super::multiplex::{self, Answer, LINGER, Multiplexer};
use super::stream::Stream;
use shoal_spawn::AbortOnDropHandle;
use std::io;
use std::os::fd::OwnedFd;
use std::pin::pin;
use std::process::Stdio;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::BufReader;
use tokio::net::UnixStream;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::io::InspectReader;

/// Maximum number of concurrent ssh sessions. By default sshd allows ten per login, and the rest
/// are left for the scripts of `machine`.
pub(super) const SESSIONS_MAX: usize = 8;
/// Maximum wait for a free session slot. If no session ends in this time, all of them carry
/// long-lived streams. An extra session is then opened, even if that needs a new login.
const SESSION_WAIT_MAX: Duration = Duration::from_secs(3);
/// The pause before the next attempt if the ssh login has worked but the relay has failed, as when
/// the daemon is down. All requests that were waiting for the failed attempt get its error.
const RELAY_PAUSE: Duration = Duration::from_millis(200);
/// If `ssh` prints something and then stalls for this long, its output is shown, because it may be
/// waiting for the user.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// The error text that Docker's client and the 0.1.0 client print if they lack permission to open
/// the daemon's socket. They have no distinct exit code for that.
const DENIED: &str = "permission denied while trying to connect";
/// The start of the advice in a remote client's error. It is cut off, because it is about the
/// remote computer, and the caller adds its own.
const ADVICE: &str = "\nIs it running?";

/// Opens connections to one machine's daemon over ssh.
pub(super) struct Relay {
    pub(super) remote: Remote,
    state: Mutex<State>,
    sessions: Arc<Semaphore>,
    /// Counts the open plain (not multiplexed) sessions through its reference count. Each such
    /// session holds a clone.
    plain_sessions: Arc<()>,
}

/// The settings needed to start a session.
#[derive(Clone)]
pub(super) struct Remote {
    pub(super) login: Login,
    /// The command line that relays its standard streams to the daemon.
    command: String,
}

/// A permit to start an ssh session.
pub(super) struct Slot {
    _permit: Option<OwnedSemaphorePermit>,
}

#[derive(Default)]
struct State {
    multiplexer: Option<Multiplexer>,
    /// The pending attempt to start a session. It continues if the request that began it is
    /// cancelled, and serves the next request.
    attempt: Option<AbortOnDropHandle<Result<Session, Failure>>>,
    failure: Option<Failure>,
}

enum Session {
    Multiplexed(Multiplexer),
    Plain(Box<dyn Stream>),
}

#[derive(Clone)]
struct Failure {
    text: String,
    /// Until this time, every request gets this failure without a new attempt.
    until: Instant,
}

impl Failure {
    fn new(text: String, pause: Duration) -> Self {
        Self { text, until: Instant::now() + pause }
    }
}

impl Relay {
    pub(super) fn new(login: Login, command: String) -> Self {
        Self {
            remote: Remote { login, command },
            plain_sessions: Arc::default(),
            state: Mutex::default(),
            sessions: Arc::new(Semaphore::new(SESSIONS_MAX)),
        }
    }

    /// Whether a connection is open that is not multiplexed, and so takes a whole ssh session. Such
    /// sessions are slow to open, and limited in number.
    pub(super) fn is_plain(&self) -> bool {
        Arc::strong_count(&self.plain_sessions) > 1
    }

    /// Acquires a permit to start a session. This waits only if plain (not multiplexed) sessions
    /// have used up all permits.
    pub(super) async fn slot(&self) -> Slot {
        loop {
            match timeout(SESSION_WAIT_MAX, Arc::clone(&self.sessions).acquire_owned()).await {
                Err(_) if !self.is_plain() => {}
                acquired => return Slot { _permit: acquired.ok().and_then(Result::ok) },
            }
        }
    }

    /// Opens a connection. Logs in first if necessary, including after the ssh connection has
    /// broken.
    pub(super) async fn open(&self, slot: Slot) -> io::Result<Box<dyn Stream>> {
        let mut state = self.state.lock().await;
        if let Some(stream) = state.resume().await {
            return stream;
        }
        let start = self.remote.clone().start(slot, Arc::downgrade(&self.plain_sessions));
        if self.is_plain() {
            // The login is established, so sessions may start concurrently.
            drop(state);
            let outcome = start.await;
            return self.state.lock().await.take_up(outcome).await;
        }
        state.attempt = Some(AbortOnDropHandle::new(shoal_spawn::spawn(start)));
        let outcome = state.finish_attempt().await;
        state.take_up(outcome).await
    }
}

impl State {
    /// Returns the result that earlier attempts already determine, or `None` if a new attempt is
    /// needed.
    async fn resume(&mut self) -> Option<io::Result<Box<dyn Stream>>> {
        if self.attempt.is_some() {
            let outcome = self.finish_attempt().await;
            if let Ok(stream) = self.take_up(outcome).await {
                return Some(Ok(stream));
            }
        }
        if let Some(multiplexer) = &mut self.multiplexer
            && let Ok(stream) = multiplexer.open().await
        {
            return Some(Ok(stream));
        }
        self.multiplexer = None;
        let failure = self.failure.as_ref().filter(|failure| Instant::now() < failure.until)?;
        Some(Err(io::Error::other(failure.text.clone())))
    }

    async fn finish_attempt(&mut self) -> Result<Session, Failure> {
        let outcome = match &mut self.attempt {
            Some(attempt) => attempt.await.ok(),
            None => None,
        };
        self.attempt = None;
        outcome.unwrap_or_else(|| Err(Failure::new("`ssh` was stopped".to_owned(), RELAY_PAUSE)))
    }

    async fn take_up(&mut self, outcome: Result<Session, Failure>) -> io::Result<Box<dyn Stream>> {
        match outcome {
            Ok(Session::Plain(stream)) => Ok(stream),
            Ok(Session::Multiplexed(started)) => self.multiplexer.insert(started).open().await,
            Err(failure) => Err(io::Error::other(self.failure.insert(failure).text.clone())),
        }
    }
}

impl Remote {
    async fn start(self, slot: Slot, plain_sessions: Weak<()>) -> Result<Session, Failure> {
        // An open plain session proves that the login is still established.
        let is_logged_in = plain_sessions.strong_count() > 1;
        let _turn = if is_logged_in { None } else { self.login.take_turn().await };
        let (answer, stream, process) = match self.greet().await {
            // A shared login keeps the groups that its user had when an earlier command made it. So
            // after "permission denied", try once more with a new login.
            Err(failure) if failure.text.contains(DENIED) && self.login.retire() => {
                self.greet().await?
            }
            outcome => outcome?,
        };
        if answer == Answer::Plain {
            let holds = plain_sessions.upgrade().map(|counted| (slot, counted));
            return Ok(Session::Plain(supervise(stream, process, holds)));
        }
        let started = Multiplexer::start(supervise(stream, process, None)).await;
        started.map(Session::Multiplexed).map_err(|err| Failure::new(err.to_string(), RELAY_PAUSE))
    }

    async fn greet(&self) -> Result<(Answer, BufReader<UnixStream>, Tethered), Failure> {
        let unstarted =
            |err: io::Error| Failure::new(format!("failed to run `ssh`: {err}"), RELAY_PAUSE);
        let (mut stream, mut process) = self.spawn().map_err(unstarted)?;
        let mut said = Vec::new();
        let answer = {
            let mut greeting = pin!(multiplex::greet(&mut stream));
            loop {
                let listening =
                    timeout(SILENCE_MAX, read_tail(&mut process.child.stderr, &mut said));
                tokio::select! {
                    answer = &mut greeting => break answer,
                    _ = async { tokio::join!(listening, sleep(SILENCE_MAX)) } => {}
                }
                if !self.login.is_unattended && !said.is_empty() {
                    eprintln!("{}", last_lines(&std::mem::take(&mut said)));
                }
            }
        };
        match answer {
            Ok(Answer::Noise(line)) => {
                let rule =
                    "the login shell prints text, but only commands may write to standard output";
                Err(Failure::new(format!("{rule}: {line}"), LOGIN_PAUSE))
            }
            Ok(answer) => process.tie().map(|()| (answer, stream, process)).map_err(unstarted),
            Err(_) => Err(failure(process, said).await),
        }
    }

    fn spawn(&self) -> io::Result<(BufReader<UnixStream>, Tethered)> {
        let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
        ours.set_nonblocking(true)?;
        let theirs = OwnedFd::from(theirs);
        let mut ssh = self.login.command(&self.command);
        ssh.stdin(theirs.try_clone()?).stdout(theirs).stderr(Stdio::piped());
        let stream = BufReader::new(UnixStream::from_std(ours)?);
        // A firewall's rate limit also counts aborted logins. So a non-interactive login is left to
        // finish, for the next command to reuse. Its session then ends immediately, because its
        // input is closed.
        let spawn = if self.login.is_unattended { Tethered::spawn_loose } else { Tethered::spawn };
        Ok((stream, spawn(ssh)?))
    }
}

/// Determines why a session ended before its greeting was answered.
async fn failure(mut process: Tethered, mut said: Vec<u8>) -> Failure {
    // Read with a timeout, because a `ProxyCommand` may keep the pipe open.
    timeout(LINGER, read_tail(&mut process.child.stderr, &mut said)).await.unwrap_or_default();
    let status = timeout(LINGER, process.wait()).await.ok().and_then(Result::ok);
    if said.is_empty() {
        said.extend_from_slice(b"`ssh` has ended without an answer");
    }
    if status.is_none_or(login::is_ssh_failure) {
        return Failure::new(login::login_failure(&said), LOGIN_PAUSE);
    }
    let text = last_lines(&said);
    let text = text.split(ADVICE).next().unwrap_or_default();
    let pause = if text.contains(DENIED) { LOGIN_PAUSE } else { RELAY_PAUSE };
    Failure::new(format!("the machine says: {}", text.trim_start_matches("shoal: ")), pause)
}

/// Keeps the `ssh` process and `holds` alive until the process exits or the stream is dropped.
fn supervise(
    stream: BufReader<UnixStream>,
    mut process: Tethered,
    holds: Option<(Slot, Arc<()>)>,
) -> Box<dyn Stream> {
    // Detect when the stream is dropped, so that `ssh` can be ended. `ssh` treats a closed
    // connection as EOF on its input only, and would wait forever on an idle log stream.
    let (in_use, dropped) = oneshot::channel::<()>();
    shoal_spawn::spawn(async move {
        let mut messages = process.child.stderr.take();
        let draining = async {
            read_tail(&mut messages, &mut Vec::new()).await;
            std::future::pending::<()>().await;
        };
        let abandoned = async {
            drop(dropped.await);
            sleep(LINGER).await;
        };
        tokio::select! {
            _ = process.wait() => {}
            () = abandoned => {}
            () = draining => {}
        }
        drop(holds);
    });
    Box::new(InspectReader::new(stream, move |_| {
        let _held = &in_use;
    }))
}
