//! The daemon's side: runs a proxy supervisor (`proxy-keeper`) while there are routes, and sends it
//! each state.

use crate::frame::{
    BUSY, COUNTERS, DONE, DRAIN, DRAINING_TASKS, Frame, LOG, OUTDATED, PORT_TAKEN, PROBE_ROUTES,
    REPLY_BYTES_MAX, ROOT, SOCKET, STATE, TAKE_FAILURES, TAKE_REQUESTS, TRAFFIC_POLL,
};
use crate::orphans::{self, Orphan};
use crate::proxies::ANSWER_TIMEOUT;
use crate::{log_file, ports};
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use shoal_backoff::Backoff;
use shoal_model::route::failed_requests::FailedRequest;
use shoal_model::route::probe::{ProbeRoutes, RouteResponses};
use shoal_model::route::proxy::{IngressState, ProxyCounters};
use shoal_model::route::request_counts::{RequestCounts, RequestSubject};
use shoal_model::route::traffic_poll::{TrafficPoll, TrafficPollAnswer};
use shoal_model::{ServiceId, TaskId, codec};
use std::collections::BTreeSet;
use std::fs::{self, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until, timeout};

const QUEUE_MAX: usize = 16;
/// The timeout for a call to the supervisor. It is twice a proxy's, because the supervisor may have
/// to wait for a hung proxy first.
const CALL_TIMEOUT: Duration = ANSWER_TIMEOUT.saturating_mul(2);
/// The pause before a state that failed is sent again.
const BACKOFF: Backoff = Backoff::new(Duration::from_millis(50), Duration::from_secs(5));

/// A callback that returns the name of the container or service that has published a TCP port on
/// this machine.
pub type PortHolder = Box<dyn Fn(u16) -> BoxFuture<'static, Option<String>> + Send + Sync>;

/// Settings for starting a proxy.
pub struct ProxyOptions {
    /// The `shoal` binary.
    pub exe: PathBuf,
    pub run_root: PathBuf,
    pub access_log: PathBuf,
    pub port_holder: PortHolder,
}

/// Why the proxy is not working as configured. The last state is resent until the problem is
/// resolved.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProxyError {
    /// One of the proxy's ports is already in use.
    #[error(
        "routes need port {port}, which is in use by {holder}: free the port, or use other nodes \
         as ingress nodes"
    )]
    PortTaken { port: u16, holder: String },
    /// The supervisor or the proxy did not start, or did not answer.
    #[error("{reason}; see `{}`", log.display())]
    Failed { reason: String, log: PathBuf },
    /// The proxy uses the last state, but its version differs from the daemon's.
    #[error("the proxy of an earlier version is still serving: {reason}; see `{}`", log.display())]
    Outdated { reason: String, log: PathBuf },
    /// The daemon's runtime is shutting down.
    #[error("the daemon is stopping")]
    Stopping,
}

/// A handle to this node's proxy. It is cheap to clone, and dropping the last clone leaves the
/// proxy running.
#[derive(Debug, Clone)]
pub struct ProxyHandle {
    calls: mpsc::Sender<Call>,
    problem: watch::Receiver<Option<ProxyError>>,
}

enum Call {
    Apply(Arc<IngressState>, oneshot::Sender<Result<(), ProxyError>>),
    TrafficPoll(TrafficPoll, oneshot::Sender<Option<TrafficPollAnswer>>),
    ProbeRoutes(ProbeRoutes, oneshot::Sender<Option<Option<RouteResponses>>>),
    Counters(oneshot::Sender<Option<ProxyCounters>>),
    Draining(oneshot::Sender<Option<BTreeSet<TaskId>>>),
    Wanted(oneshot::Sender<Option<Arc<IngressState>>>),
    TakeFailures(oneshot::Sender<Option<Vec<FailedRequest>>>),
    TakeRequests(oneshot::Sender<Option<Vec<(RequestSubject, RequestCounts)>>>),
}

impl ProxyHandle {
    /// Creates the handle, without starting a process. A proxy that is already running keeps its
    /// state until the first [`Self::apply`].
    pub fn start(options: ProxyOptions) -> Self {
        let (calls, queue) = mpsc::channel(QUEUE_MAX);
        let (report, problem) = watch::channel(None);
        let link =
            Link { options, supervisor: None, wanted: None, report, retry_at: None, failures: 0 };
        shoal_spawn::spawn(link.run(queue));
        Self { calls, problem }
    }

    /// Applies `state`, and returns once the proxy uses it for routing. If the state has no routes,
    /// the proxy exits and releases its ports.
    ///
    /// # Errors
    /// The first attempt failed. Retries continue, and [`Self::problem`] reports their outcome. A
    /// failed upgrade is also reported there, but is not returned as an error if the earlier proxy
    /// has accepted the state.
    pub async fn apply(&self, state: Arc<IngressState>) -> Result<(), ProxyError> {
        match self.call(|reply| Call::Apply(state, reply)).await {
            Some(Err(ProxyError::Outdated { .. })) => Ok(()),
            applied => applied.unwrap_or(Err(ProxyError::Stopping)),
        }
    }

    /// Returns the tasks that [`Self::apply`] has removed and that still have a request in flight.
    /// WebSockets and event streams don't count. Returns `None` if there may be such tasks, but the
    /// proxy does not report which.
    pub async fn draining(&self) -> Option<BTreeSet<TaskId>> {
        self.call(Call::Draining).await.unwrap_or(Some(BTreeSet::new()))
    }

    /// Stops the proxy, if one is running. Requests in flight get some time to finish.
    pub async fn stop(&self) {
        // Any failure has already been logged.
        drop(self.apply(Arc::default()).await);
    }

    /// Returns the responses to the proxy's probes of some routes, if a proxy is running and
    /// supports this request. The caller must apply a timeout.
    pub async fn probe_routes(&self, question: &ProbeRoutes) -> Option<RouteResponses> {
        let mut polls = tokio::time::interval(Duration::from_millis(20));
        loop {
            polls.tick().await;
            let poll = self.call(|reply| Call::ProbeRoutes(question.clone(), reply));
            if let Some(responses) = poll.await.flatten()? {
                return Some(responses);
            }
        }
    }

    /// Returns the proxy's response to the leader's poll, if a proxy is running and supports polls.
    /// The response is untrusted.
    pub async fn traffic_poll(&self, traffic_poll: TrafficPoll) -> Option<TrafficPollAnswer> {
        self.call(|reply| Call::TrafficPoll(traffic_poll, reply)).await.flatten()
    }

    /// Returns the proxy's counters since it started, if a proxy is running. They are untrusted,
    /// because the proxy faces the internet.
    pub async fn counters(&self) -> Option<ProxyCounters> {
        self.call(Call::Counters).await.flatten()
    }

    /// The proxy's request counts since the last call, even if an earlier daemon made that call.
    /// The proxy faces the internet, so trust none of it.
    pub async fn take_requests(&self) -> Vec<(RequestSubject, RequestCounts)> {
        self.call(Call::TakeRequests).await.flatten().unwrap_or_default()
    }

    /// Like [`Self::take_requests`], for the records of failed requests.
    pub async fn take_failed_requests(&self) -> Vec<FailedRequest> {
        self.call(Call::TakeFailures).await.flatten().unwrap_or_default()
    }

    /// Returns the routes of the last state that have the option `hide-paths`, each paired with its
    /// service.
    pub async fn hiding_routes(&self) -> BTreeSet<(ServiceId, String)> {
        let state = self.call(Call::Wanted).await.flatten().unwrap_or_default();
        let hiding = state.routes.iter().filter(|(_, route)| route.options.hides_paths);
        hiding.map(|(key, route)| (route.service_id, key.to_string())).collect()
    }

    /// Returns why the proxy is not using the last state, or why it runs an earlier version.
    pub fn problem(&self) -> Option<String> {
        self.problem.borrow().as_ref().map(ProxyError::to_string)
    }

    async fn call<T>(&self, call: impl FnOnce(oneshot::Sender<T>) -> Call) -> Option<T> {
        let (reply, replied) = oneshot::channel();
        self.calls.send(call(reply)).await.ok()?;
        replied.await.ok()
    }
}

struct Link {
    options: ProxyOptions,
    supervisor: Option<UnixStream>,
    /// The desired state of the proxy. It is `None` until this daemon receives a state.
    wanted: Option<Arc<IngressState>>,
    report: watch::Sender<Option<ProxyError>>,
    retry_at: Option<Instant>,
    /// How many attempts have failed in a row.
    failures: u32,
}

impl Link {
    async fn run(mut self, mut queue: mpsc::Receiver<Call>) {
        loop {
            let retry = sleep_until(self.retry_at.unwrap_or_else(Instant::now));
            // Errors from `reply.send` are ignored, because they only mean that the caller was
            // cancelled.
            tokio::select! {
                call = queue.recv() => match call {
                    Some(Call::Apply(state, reply)) => {
                        self.wanted = Some(state);
                        drop(reply.send(self.reconcile().await));
                    }
                    Some(Call::TrafficPoll(traffic_poll, reply)) => drop(reply.send(self.put(TRAFFIC_POLL, &traffic_poll).await)),
                    Some(Call::ProbeRoutes(it, reply)) => drop(reply.send(self.put(PROBE_ROUTES, &it).await)),
                    Some(Call::Counters(reply)) => drop(reply.send(self.counters().await)),
                    Some(Call::Draining(reply)) => drop(reply.send(self.draining().await)),
                    Some(Call::TakeRequests(reply)) => drop(reply.send(self.take_requests().await)),
                    Some(Call::TakeFailures(reply)) => drop(reply.send(self.take_failures().await)),
                    Some(Call::Wanted(reply)) => drop(reply.send(self.wanted.clone())),
                    None => return,
                },
                () = closed(self.supervisor.as_mut()) => {
                    tracing::warn!("the proxy supervisor exited");
                    self.disconnect();
                }
                () = retry, if self.retry_at.is_some() => drop(self.reconcile().await),
            }
        }
    }

    fn disconnect(&mut self) {
        self.supervisor = None;
        self.retry_at = Some(Instant::now() + BACKOFF.pause_after(self.failures));
    }

    async fn reconcile(&mut self) -> Result<(), ProxyError> {
        let result = match self.wanted.clone() {
            // Pending ACME challenges keep the proxy running even without routes, because the
            // access port's host name is validated through the proxy.
            Some(state) if state.routes.is_empty() && state.challenges.is_empty() => {
                self.end().await
            }
            Some(state) => self.send(&state).await,
            None => Ok(()),
        };
        let problem = result.clone().err();
        self.failures = if problem.is_some() { self.failures.saturating_add(1) } else { 0 };
        self.retry_at =
            problem.is_some().then(|| Instant::now() + BACKOFF.pause_after(self.failures));
        if self.report.send_replace(problem.clone()) != problem {
            match problem {
                Some(err) => tracing::error!(%err, "the proxy has a problem"),
                None => tracing::info!("the proxy's problem is resolved"),
            }
        }
        result
    }

    async fn send(&mut self, state: &IngressState) -> Result<(), ProxyError> {
        let body = codec::encode(state);
        let body =
            body.map_err(|err| self.failed(format!("failed to encode the routes: {err}")))?;
        if !self.connect().await? {
            self.spawn().map_err(|err| self.failed(format!("failed to start the proxy: {err}")))?;
            self.connect().await?;
        }
        self.ask(&Frame { kind: STATE, body }).await.map(drop)
    }

    async fn end(&mut self) -> Result<(), ProxyError> {
        if self.connect().await? {
            self.ask(&Frame::empty(DRAIN)).await?;
            self.supervisor = None;
            return Ok(());
        }
        let root = self.options.run_root.join(ROOT);
        let dismiss = move || orphans::find(&root).into_iter().for_each(Orphan::dismiss);
        shoal_spawn::spawn_blocking(dismiss).await.map_err(|_| ProxyError::Stopping)
    }

    /// Sends a query to the proxy, if one is running.
    async fn put<T: DeserializeOwned>(&mut self, kind: u8, question: &impl Serialize) -> Option<T> {
        self.connect().await.ok().filter(|is_running| *is_running)?;
        let request = Frame { kind, body: codec::encode(question).ok()? };
        let body = self.ask(&request).await.ok()?;
        codec::decode_within(REPLY_BYTES_MAX, &body).ok().map(|(answer, _)| answer)
    }

    /// Only the current proxy is asked for its draining tasks. A proxy of version 0.1.0, or one
    /// that is finishing its connections after an upgrade, reports only whether it is busy. If the
    /// supervisor does not respond, its proxy may still be busy.
    async fn draining(&mut self) -> Option<BTreeSet<TaskId>> {
        if self.connect().await == Ok(false) || self.ask(&Frame::empty(BUSY)).await.ok()? == [0] {
            return Some(BTreeSet::new());
        }
        let body = self.ask(&Frame::empty(DRAINING_TASKS)).await.ok()?;
        let (tasks, _): (BTreeSet<TaskId>, _) =
            codec::decode_within(REPLY_BYTES_MAX, &body).ok()?;
        (!tasks.is_empty()).then_some(tasks)
    }

    async fn counters(&mut self) -> Option<ProxyCounters> {
        let body = self.read(COUNTERS).await?;
        codec::decode_within(REPLY_BYTES_MAX, &body).ok().map(|(counters, _)| counters)
    }

    async fn take_requests(&mut self) -> Option<Vec<(RequestSubject, RequestCounts)>> {
        let body = self.read(TAKE_REQUESTS).await?;
        codec::decode_within(REPLY_BYTES_MAX, &body).ok().map(|(requests, _)| requests)
    }

    async fn take_failures(&mut self) -> Option<Vec<FailedRequest>> {
        let body = self.read(TAKE_FAILURES).await?;
        codec::decode_within(REPLY_BYTES_MAX, &body).ok().map(|(records, _)| records)
    }

    /// Sends a request of this kind, and returns the body of the reply. Returns `None` unless a
    /// proxy is running and supports the request.
    async fn read(&mut self, kind: u8) -> Option<Vec<u8>> {
        self.connect().await.ok().filter(|is_running| *is_running)?;
        self.ask(&Frame::empty(kind)).await.ok()
    }

    /// Connects to the supervisor, and returns whether one is running.
    async fn connect(&mut self) -> Result<bool, ProxyError> {
        use io::ErrorKind::{ConnectionRefused, NotFound};
        if self.supervisor.is_none() {
            match UnixStream::connect(self.options.run_root.join(SOCKET)).await {
                Ok(supervisor) => self.supervisor = Some(supervisor),
                Err(err) if matches!(err.kind(), NotFound | ConnectionRefused) => {}
                Err(err) => return Err(self.failed(format!("failed to reach the proxy: {err}"))),
            }
        }
        Ok(self.supervisor.is_some())
    }

    /// Starts the supervisor. The daemon binds the supervisor's socket itself, so that the socket
    /// accepts connections immediately and a slow start does not cause a second supervisor to be
    /// started.
    fn spawn(&self) -> io::Result<()> {
        let ProxyOptions { exe, run_root, access_log, .. } = &self.options;
        let path = run_root.join(SOCKET);
        if path.exists() {
            fs::remove_file(&path)?;
        }
        let control = std::os::unix::net::UnixListener::bind(&path)?;
        fs::set_permissions(&path, Permissions::from_mode(0o600))?;
        Command::new(exe)
            // The program name is fixed, because a binary invoked as `dockerd` runs the daemon
            // regardless of its arguments.
            .arg0("shoal")
            .args(["proxy-keeper", "--run-root"])
            .arg(run_root)
            .arg("--access-log")
            .arg(access_log)
            .stdin(OwnedFd::from(control))
            .stdout(Stdio::null())
            .stderr(log_file::open(&run_root.join(LOG))?)
            .current_dir("/")
            .env_clear()
            .spawn()
            .map(drop)
    }

    async fn ask(&mut self, request: &Frame) -> Result<Vec<u8>, ProxyError> {
        let asked = async {
            let supervisor = self.supervisor.as_mut().ok_or(io::ErrorKind::NotConnected)?;
            timeout(CALL_TIMEOUT, request.ask(supervisor)).await?
        };
        let reply = asked.await.map_err(|err: io::Error| {
            self.disconnect();
            self.failed(format!("the proxy supervisor did not respond: {err}"))
        })?;
        match (reply.kind, &reply.body[..]) {
            (DONE, _) => Ok(reply.body),
            (PORT_TAKEN, &[low, high]) => Err(self.taken(u16::from_le_bytes([low, high])).await),
            (OUTDATED, _) => Err(ProxyError::Outdated {
                reason: reply.reason(),
                log: self.options.run_root.join(LOG),
            }),
            _ => Err(self.failed(reply.reason())),
        }
    }

    async fn taken(&self, port: u16) -> ProxyError {
        let holder = match (self.options.port_holder)(port).await {
            Some(holder) => Some(holder),
            None => {
                let search = shoal_spawn::spawn_blocking(move || ports::listening_process(port));
                search.await.ok().flatten()
            }
        };
        ProxyError::PortTaken { port, holder: holder.unwrap_or_else(|| "another process".into()) }
    }

    fn failed(&self, reason: String) -> ProxyError {
        ProxyError::Failed { reason, log: self.options.run_root.join(LOG) }
    }
}

/// Waits until the connection to the supervisor closes. A supervisor sends nothing unsolicited, so
/// a read returns only then.
async fn closed(supervisor: Option<&mut UnixStream>) {
    match supervisor {
        Some(supervisor) => drop(supervisor.read(&mut [0]).await),
        None => std::future::pending().await,
    }
}
