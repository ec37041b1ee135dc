//! The daemon's side: starts `shoal netd`, keeps it running, and sends it requests.

use super::protocol::{
    self, Frame, FrameError, Hello, NetdReply, NetdRequest, PROTOCOL_VERSION, Refusal, Welcome,
};
use super::{READY_LINE, SOCKET};
use shoal_backoff::Backoff;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::process::Command;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

/// The maximum number of requests queued for sending.
const QUEUE_MAX: usize = 64;
/// The timeout of a request, including any wait for a new netd to start.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long netd may take to be ready.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// The initial and the maximum delay before netd is started again after a failed start.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(5);
/// How long startup waits for a previous netd that is exiting.
const EXIT_WAIT_MAX: Duration = Duration::from_secs(2);

/// Settings for starting a netd.
#[derive(Debug, Clone)]
pub struct NetdOptions {
    /// The `shoal` binary.
    pub exe: PathBuf,
    /// The directory that holds netd's socket.
    pub run_root: PathBuf,
    /// netd's log level, as passed to `--log`.
    pub log: String,
}

/// Why a request to netd failed.
#[derive(Debug, thiserror::Error)]
pub enum NetdError {
    /// The process could not be started.
    #[error("failed to start `{} netd`", exe.display())]
    Spawn {
        exe: PathBuf,
        #[source]
        err: io::Error,
    },
    /// netd was started, but did not become ready. Its log says why.
    #[error("netd did not become ready; see `{}`", log.display())]
    NotReady { log: PathBuf },
    /// Communication over netd's socket failed.
    #[error("failed to talk to netd at `{}`", path.display())]
    Talk {
        path: PathBuf,
        #[source]
        err: FrameError,
    },
    /// netd exited before it answered. A new one is started.
    #[error("netd exited before it responded")]
    Lost,
    /// The request timed out.
    #[error("netd did not respond within {} s", CALL_TIMEOUT.as_secs())]
    Timeout,
    #[error("netd refused the request")]
    Refused(#[source] Refusal),
    /// netd's reply does not match the type of the request.
    #[error("netd sent an unexpected response")]
    Confused,
    /// netd was stopped on request.
    #[error("netd was asked to exit")]
    Stopped,
}

type Answer = oneshot::Sender<Result<NetdReply, NetdError>>;

struct Call {
    request: NetdRequest,
    answer: Answer,
}

/// A handle to this instance's netd. It is cheap to clone, and dropping the last clone leaves the
/// process running.
#[derive(Debug, Clone)]
pub struct Netd {
    calls: mpsc::Sender<Call>,
    generation: watch::Receiver<u64>,
    path: Arc<PathBuf>,
}

impl Netd {
    /// Connects to the running netd, or starts one. From then on, netd is restarted whenever it
    /// exits.
    ///
    /// # Errors
    /// Fails if netd can't be started.
    pub async fn start(options: NetdOptions) -> Result<Self, NetdError> {
        let path = options.run_root.join(SOCKET);
        let connection = connect_or_spawn(&options).await?;
        let (calls, queue) = mpsc::channel(QUEUE_MAX);
        let (announce, generation) = watch::channel(1);
        let supervisor = Supervisor { options, queue, announce, number: 0 };
        shoal_spawn::spawn(supervisor.run(connection));
        Ok(Self { calls, generation, path: Arc::new(path) })
    }

    /// Watches a counter that increases each time a netd needs to be sent the full state again.
    pub fn generation(&self) -> watch::Receiver<u64> {
        self.generation.clone()
    }

    /// The path of netd's control socket.
    pub fn socket(&self) -> &Path {
        &self.path
    }

    /// Sends a request, and waits for the reply.
    ///
    /// # Errors
    /// Fails if netd rejects the request, or exits before replying.
    pub async fn call(&self, request: NetdRequest) -> Result<NetdReply, NetdError> {
        let (answer, answered) = oneshot::channel();
        let asked = async {
            let call = Call { request, answer };
            self.calls.send(call).await.map_err(|_| NetdError::Stopped)?;
            answered.await.map_err(|_| NetdError::Stopped)?
        };
        match timeout(CALL_TIMEOUT, asked).await {
            Ok(Ok(NetdReply::Refused(refusal))) => Err(NetdError::Refused(refusal)),
            Ok(result) => result,
            Err(_) => Err(NetdError::Timeout),
        }
    }

    /// Sends a request whose only reply is an acknowledgement.
    ///
    /// # Errors
    /// As [`Netd::call`].
    pub async fn execute(&self, request: NetdRequest) -> Result<(), NetdError> {
        match self.call(request).await? {
            NetdReply::Done => Ok(()),
            _ => Err(NetdError::Confused),
        }
    }

    /// Stops the netd process, which also removes its WireGuard device.
    ///
    /// # Errors
    /// Fails if netd does not respond.
    pub async fn stop(&self) -> Result<(), NetdError> {
        match self.execute(NetdRequest::Stop).await {
            // netd exited before it could acknowledge the request.
            Err(NetdError::Lost | NetdError::Stopped) => Ok(()),
            other => other,
        }
    }
}

/// Keeps a netd running for as long as requests may arrive.
struct Supervisor {
    options: NetdOptions,
    queue: mpsc::Receiver<Call>,
    announce: watch::Sender<u64>,
    number: u64,
}

/// Why a connection to netd has ended.
enum Ended {
    /// No more requests will arrive, or netd was stopped on request.
    ForGood,
    Lost,
}

impl Supervisor {
    async fn run(mut self, mut connection: UnixStream) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
        loop {
            let since = Instant::now();
            match self.serve(connection).await {
                Ended::ForGood => return,
                Ended::Lost => tracing::warn!("netd exited; restarting it"),
            }
            if since.elapsed() > RETRY_MAX {
                backoff.reset();
            }
            connection = loop {
                match connect_or_spawn(&self.options).await {
                    Ok(connection) => break connection,
                    Err(err) => {
                        let err = shoal_model::primitives::error::chain(&err);
                        tracing::error!(err, "failed to restart netd");
                    }
                }
                sleep(backoff.next_pause()).await;
                if self.queue.is_closed() {
                    return;
                }
            };
            self.announce.send_modify(|generation| *generation += 1);
        }
    }

    async fn serve(&mut self, connection: UnixStream) -> Ended {
        let (reader, mut writer) = connection.into_split();
        let (replies_in, mut replies) = mpsc::channel(QUEUE_MAX);
        let reading = shoal_spawn::spawn(read(reader, replies_in));
        let mut open: BTreeMap<u64, (Answer, bool)> = BTreeMap::new();
        let ended = loop {
            tokio::select! {
                call = self.queue.recv() => {
                    let Some(call) = call else { break Ended::ForGood };
                    let stop = matches!(call.request, NetdRequest::Stop);
                    self.number += 1;
                    open.insert(self.number, (call.answer, stop));
                    if write(&mut writer, self.number, call.request).await.is_err() {
                        break Ended::Lost;
                    }
                }
                reply = replies.recv() => {
                    let Some(Frame { number, body }) = reply else { break Ended::Lost };
                    if let Some((answer, stop)) = open.remove(&number) {
                        // The receiver is gone if the caller was cancelled.
                        drop(answer.send(Ok(body)));
                        if stop {
                            break Ended::ForGood;
                        }
                    }
                }
            }
        };
        reading.abort();
        let told_to_end = open.values().any(|(_, stop)| *stop);
        for (answer, _) in open.into_values() {
            drop(answer.send(Err(NetdError::Lost)));
        }
        if told_to_end { Ended::ForGood } else { ended }
    }
}

async fn read(mut from: OwnedReadHalf, replies: mpsc::Sender<Frame<NetdReply>>) {
    loop {
        match protocol::receive_numbered(&mut from).await {
            Ok(Some(Frame { number, body })) => {
                let frame = Frame { number, body: body.unwrap_or_else(protocol::unsupported) };
                if replies.send(frame).await.is_err() {
                    return;
                }
            }
            Ok(None) => return,
            Err(err) => {
                let err = shoal_model::primitives::error::chain(&err);
                tracing::warn!(err, "dropping the connection to netd");
                return;
            }
        }
    }
}

async fn write(to: &mut OwnedWriteHalf, number: u64, body: NetdRequest) -> Result<(), FrameError> {
    protocol::send(to, &Frame { number, body }).await
}

/// Connects to the running netd or to a newly started one, and completes the protocol handshake.
async fn connect_or_spawn(options: &NetdOptions) -> Result<UnixStream, NetdError> {
    // This lock ensures that netd is started only once, because the engine and the overlay each
    // open their own connection.
    static STARTING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());
    let _starting = STARTING.lock().await;
    let start = Instant::now();
    loop {
        match try_connect_or_spawn(options).await {
            // Retry for a while. A netd that is exiting does not respond to the handshake, but
            // still holds the lock that a new netd needs.
            Err(NetdError::Lost | NetdError::Talk { .. } | NetdError::NotReady { .. })
                if start.elapsed() < EXIT_WAIT_MAX =>
            {
                sleep(RETRY_MIN).await
            }
            outcome => return outcome,
        }
    }
}

async fn try_connect_or_spawn(options: &NetdOptions) -> Result<UnixStream, NetdError> {
    let path = options.run_root.join(SOCKET);
    if let Ok(stream) = UnixStream::connect(&path).await {
        match greet(stream, &path).await? {
            Greeted::Agreed(stream) => return Ok(stream),
            Greeted::Differs(stream) => end_other(stream, &path).await?,
        }
    }
    spawn(options).await?;
    let talk = |err| NetdError::Talk { path: path.clone(), err };
    let stream = UnixStream::connect(&path).await.map_err(|err| talk(FrameError::Io(err)))?;
    match greet(stream, &path).await? {
        Greeted::Agreed(stream) => Ok(stream),
        Greeted::Differs(_) => Err(NetdError::Confused),
    }
}

enum Greeted {
    Agreed(UnixStream),
    /// netd speaks another version of the protocol.
    Differs(UnixStream),
}

async fn greet(mut stream: UnixStream, path: &Path) -> Result<Greeted, NetdError> {
    let talk = |err| NetdError::Talk { path: path.to_owned(), err };
    let hello = Hello { protocol: PROTOCOL_VERSION, version: env!("CARGO_PKG_VERSION").to_owned() };
    let greeting = async {
        protocol::send(&mut stream, &hello).await?;
        protocol::receive::<Welcome>(&mut stream).await
    };
    let welcome = match timeout(CALL_TIMEOUT, greeting).await {
        Ok(Ok(Some(welcome))) => welcome,
        Ok(Ok(None)) => return Err(NetdError::Lost),
        Ok(Err(err)) => return Err(talk(err)),
        Err(_) => return Err(NetdError::Timeout),
    };
    tracing::debug!(pid = welcome.pid, version = welcome.version, "connected to netd");
    Ok(if welcome.protocol == PROTOCOL_VERSION {
        Greeted::Agreed(stream)
    } else {
        Greeted::Differs(stream)
    })
}

/// Terminates a netd that speaks another protocol version. The kernel identifies the process at the
/// other end of the socket.
async fn end_other(mut stream: UnixStream, path: &Path) -> Result<(), NetdError> {
    let talk = |err: io::Error| NetdError::Talk { path: path.to_owned(), err: FrameError::Io(err) };
    let peer = stream.peer_cred().map_err(talk)?;
    let pid = peer.pid().ok_or(NetdError::Confused)?;
    tracing::info!(pid, "netd uses a different protocol version; replacing it");
    let pid = nix::unistd::Pid::from_raw(pid);
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGTERM)
        .map_err(|errno| talk(errno.into()))?;
    // Waits for the old netd to exit, which closes the connection.
    let mut rest = Vec::new();
    match timeout(START_TIMEOUT, stream.read_to_end(&mut rest)).await {
        Ok(_) => Ok(()),
        Err(_) => Err(NetdError::Timeout),
    }
}

/// Starts a netd and waits until its socket exists. Its lifetime is independent of the daemon's: it
/// runs in its own session, and tokio reaps it if it exits before the daemon.
async fn spawn(options: &NetdOptions) -> Result<(), NetdError> {
    let failed = |err| NetdError::Spawn { exe: options.exe.clone(), err };
    let log = options.run_root.join("netd.log");
    let log_file =
        std::fs::OpenOptions::new().create(true).append(true).open(&log).map_err(failed)?;
    let mut child = Command::new(&options.exe)
        // Always pass `shoal` as the program name. Under the name `dockerd`, this binary would run
        // the daemon regardless of its arguments.
        .arg0("shoal")
        .arg("netd")
        .arg("--run-root")
        .arg(&options.run_root)
        .arg("--log")
        .arg(&options.log)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::from(log_file))
        .current_dir("/")
        .env_clear()
        .kill_on_drop(false)
        .spawn()
        .map_err(failed)?;
    let Some(mut stdout) = child.stdout.take() else {
        return Err(NetdError::NotReady { log });
    };
    let mut line = [0; READY_LINE.len()];
    match timeout(START_TIMEOUT, stdout.read_exact(&mut line)).await {
        Ok(Ok(_)) if line == *READY_LINE => Ok(()),
        _ => {
            // If another netd started first, this one has already exited, so a failure to kill it
            // is ignored.
            drop(child.start_kill());
            Err(NetdError::NotReady { log })
        }
    }
}
