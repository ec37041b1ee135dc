//! Connections to a daemon through `system dial-stdio` on its machine.
//!
//! One ssh session carries them all. If the other end is too old for that, each needs a session of
//! its own.
//!
//! *Invariant:* however many requests wait or are repeated, one attempt to log in is under way at a
//! time, and a failed one is followed by a pause.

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

/// By default sshd allows ten sessions in a login. The others are left for the scripts of
/// `machine`.
pub(super) const SESSIONS_MAX: usize = 8;
/// If no session ends for this long, all carry streams that last. One more is opened then, even if
/// it takes a login.
const SESSION_WAIT_MAX: Duration = Duration::from_secs(3);
/// The pause before the next attempt if the ssh login has worked but the relay has failed, as when
/// the daemon is down. Requests that have waited together fail together.
const RELAY_PAUSE: Duration = Duration::from_millis(200);
/// What `ssh` says is shown if it then takes this long, because it may be waiting for the user.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// What the clients of 0.1.0 and of Docker print if they may not open the daemon's socket. They
/// have no distinct exit code for that.
const DENIED: &str = "permission denied while trying to connect";
/// The start of the advice in a remote client's error. It is cut off, because it is about the
/// remote computer, and the caller adds its own.
const ADVICE: &str = "\nIs it running?";

/// The way to the daemon of one machine.
pub(super) struct Relay {
    pub(super) remote: Remote,
    state: Mutex<State>,
    sessions: Arc<Semaphore>,
    /// Each plain session holds a clone while it lasts.
    plain_sessions: Arc<()>,
}

/// What it takes to start a session.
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

    /// Waits only while the plain sessions are used up.
    pub(super) async fn slot(&self) -> Slot {
        loop {
            match timeout(SESSION_WAIT_MAX, Arc::clone(&self.sessions).acquire_owned()).await {
                Err(_) if !self.is_plain() => {}
                acquired => return Slot { _permit: acquired.ok().and_then(Result::ok) },
            }
        }
    }

    /// Logs in if need be, also after the line has broken.
    pub(super) async fn open(&self, slot: Slot) -> io::Result<Box<dyn Stream>> {
        let mut state = self.state.lock().await;
        if let Some(stream) = state.resume().await {
            return stream;
        }
        let start = self.remote.clone().start(slot, Arc::downgrade(&self.plain_sessions));
        if self.is_plain() {
            // The login stands, so sessions may start side by side.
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
    /// What follows from earlier attempts. `None` if it takes a new one.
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
        // A plain session that is open shows that the login stands.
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
        // A firewall counts a login that is cut short too, so one that can ask nothing is left to
        // finish for the next command. Its session then ends at once, because its input is closed.
        let spawn = if self.login.is_unattended { Tethered::spawn_loose } else { Tethered::spawn };
        Ok((stream, spawn(ssh)?))
    }
}

/// Why a session has ended before its greeting was answered.
async fn failure(mut process: Tethered, mut said: Vec<u8>) -> Failure {
    // A `ProxyCommand` may keep the pipe open.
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

/// Keeps `ssh`, and what it `holds`, until it ends or the stream is dropped.
fn supervise(
    stream: BufReader<UnixStream>,
    mut process: Tethered,
    holds: Option<(Slot, Arc<()>)>,
) -> Box<dyn Stream> {
    // `ssh` takes a closed connection for the end of its input, and would wait for ever on a log
    // that is silent.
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
