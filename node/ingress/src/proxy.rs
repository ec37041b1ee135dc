//! `shoal proxy`: drops all privileges, and then serves its listeners according to the states that
//! the supervisor sends.

use crate::confine::{close_inherited, confine, set_apart};
use crate::frame::{
    BUSY, COUNTERS, DONE, DRAIN, DRAINING_TASKS, Frame, PROBE_ROUTES, STATE, STOP_TIMEOUT,
    TAKE_FAILURES, TAKE_REQUESTS, TRAFFIC_POLL,
};
use nix::sys::resource::{Resource, getrlimit};
use shoal_model::codec;
use shoal_model::route::proxy::IngressState;
use shoal_proxy::{Limits, Proxy, Scheme};
use std::io::{self, BufWriter, Write as _};
use std::net::TcpListener;
use std::num::NonZero;
use std::os::fd::{AsRawFd as _, FromRawFd as _, RawFd};
use std::sync::mpsc;
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::time::timeout;

/// Maximum number of the proxy's worker threads. It is limited because the proxy shares the machine
/// with tasks.
const THREADS_MAX: usize = 16;
/// How many lines of the access log may wait for a slow disk. Further lines are dropped.
const LOG_LINES_MAX: usize = 4096;

/// Runs the proxy until it has been told to drain and the last connection has ended.
///
/// # Errors
/// The sandbox can't be set up. The proxy never serves without its sandbox.
///
/// # Safety
/// The process must have one thread, and nothing in it may own a descriptor.
pub unsafe fn proxy_main(listeners: [RawFd; 2]) -> io::Result<()> {
    // SAFETY: the caller promises that no descriptor has an owner.
    let (listeners, control) = unsafe {
        close_inherited(&listeners)?;
        let control = std::os::unix::net::UnixStream::from_raw_fd(libc::STDIN_FILENO);
        (listeners.map(|fd| TcpListener::from_raw_fd(fd)), control)
    };
    control.set_nonblocking(true)?;
    nix::sys::prctl::set_name(c"shoal")?;
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX);
    let listeners = set_apart(listeners)?;
    let limits = limits(getrlimit(Resource::RLIMIT_NOFILE)?.0);
    confine(listeners.each_ref().map(TcpListener::as_raw_fd))?;
    let proxy = Proxy::new(limits, Some(access_log()?));
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name("shoal")
        .enable_all()
        .build()?;
    let server = Control {
        proxy,
        listeners: listeners.into_iter().zip([Scheme::Http, Scheme::Https]).collect(),
        is_accepting: false,
        problems: Vec::new(),
        is_drained: watch::Sender::new(false),
    };
    // This thread serves no requests, so applying a large state delays no request.
    let ended = runtime.block_on(async { server.run(UnixStream::from_std(control)?).await });
    runtime.shutdown_background();
    ended
}

/// Lowers the limits on connections and requests to fit `files_max`, since each takes a descriptor.
/// Without spare descriptors, the proxy could not keep a reserve for other clients.
fn limits(files_max: u64) -> Limits {
    let usual = Limits::default();
    let half = usize::try_from(files_max / 2).unwrap_or(usize::MAX);
    Limits {
        connections: usual.connections.min(half),
        requests: usual.requests.min(half / 2),
        ..usual
    }
}

/// Starts a thread that writes the access log to standard output, and returns the sender for log
/// lines.
fn access_log() -> io::Result<mpsc::SyncSender<String>> {
    let (sender, lines) = mpsc::sync_channel::<String>(LOG_LINES_MAX);
    std::thread::Builder::new().name("log".into()).spawn(move || -> io::Result<()> {
        // Writes of up to `PIPE_BUF` bytes are atomic, so they don't interleave with those of an
        // earlier proxy on the same pipe.
        let mut out = BufWriter::with_capacity(libc::PIPE_BUF, io::stdout());
        while let Ok(first) = lines.recv() {
            for line in std::iter::once(first).chain(lines.try_iter()) {
                out.write_all((line + "\n").as_bytes())?;
            }
            out.flush()?;
        }
        Ok(())
    })?;
    Ok(sender)
}

struct Control {
    proxy: Proxy,
    /// The listeners, which are not served until the first state arrives.
    listeners: Vec<(TcpListener, Scheme)>,
    is_accepting: bool,
    problems: Vec<String>,
    is_drained: watch::Sender<bool>,
}

impl Control {
    async fn run(mut self, mut supervisor: UnixStream) -> io::Result<()> {
        self.proxy.check_tasks();
        let mut is_drained = self.is_drained.subscribe();
        let mut dismissal = signal(SignalKind::user_defined1())?;
        loop {
            let request = tokio::select! {
                request = Frame::read(&mut supervisor, usize::MAX) => request,
                _ = is_drained.changed() => return Ok(()),
            };
            let Ok(request) = request else { break };
            if self
                .answer(&request)
                .unwrap_or_else(Frame::failed)
                .write(&mut supervisor)
                .await
                .is_err()
            {
                break;
            }
        }
        if self.is_accepting {
            // Keep serving with the last state until a daemon has started another supervisor.
            dismissal.recv().await;
        }
        self.listeners.clear();
        Ok(timeout(STOP_TIMEOUT, self.proxy.stop()).await?)
    }

    fn answer(&mut self, request: &Frame) -> io::Result<Frame> {
        let mut body = Vec::new();
        match request.kind {
            STATE => self.apply(&codec::decode(&request.body).map_err(io::Error::other)?)?,
            COUNTERS => body = codec::encode(&self.proxy.counters()).map_err(io::Error::other)?,
            BUSY => body.push((!self.proxy.draining().is_empty()).into()),
            DRAINING_TASKS => {
                body = codec::encode(&self.proxy.draining()).map_err(io::Error::other)?
            }
            TRAFFIC_POLL => {
                let traffic_poll = codec::decode(&request.body).map_err(io::Error::other)?;
                body = codec::encode(&self.proxy.traffic_poll(&traffic_poll))
                    .map_err(io::Error::other)?;
            }
            PROBE_ROUTES => {
                let question = codec::decode(&request.body).map_err(io::Error::other)?;
                let responses = self.proxy.probe_routes(&question);
                body = codec::encode(&responses).map_err(io::Error::other)?;
            }
            TAKE_REQUESTS => {
                body = codec::encode(&self.proxy.take_requests()).map_err(io::Error::other)?
            }
            TAKE_FAILURES => {
                body =
                    codec::encode(&self.proxy.take_failed_requests()).map_err(io::Error::other)?
            }
            DRAIN => {
                self.is_accepting = false;
                let stopped = self.proxy.stop();
                let is_drained = self.is_drained.clone();
                shoal_spawn::spawn(async move {
                    stopped.await;
                    is_drained.send_replace(true);
                });
            }
            kind => {
                return Err(io::Error::other(format!(
                    "the proxy does not support request type {kind}"
                )));
            }
        }
        Ok(Frame { kind: DONE, body })
    }

    fn apply(&mut self, state: &IngressState) -> io::Result<()> {
        let applied = self.proxy.apply(state);
        for problem in applied.problems.iter().filter(|problem| !self.problems.contains(problem)) {
            tracing::warn!(problem, "part of the routing configuration can't be used");
        }
        self.problems = applied.problems;
        for (listener, scheme) in self.listeners.drain(..) {
            self.proxy.serve(tokio::net::TcpListener::from_std(listener)?, scheme);
            self.is_accepting = true;
        }
        Ok(())
    }
}
