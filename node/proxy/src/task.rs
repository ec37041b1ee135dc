//! One backend: its requests, its idle connections, and whether it can be reached.

use crate::link::{Cutter, Kind, Link};
use crate::meter::{Attempt, MeterSlot, Origin};
use crate::vitals::Vitals;
use hyper::StatusCode;
use parking_lot::Mutex;
use shoal_model::route::proxy::{Backend, MovedPort, TaskCounters};
use shoal_model::{NodeId, TaskId};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::time::Instant;

/// How long an idle connection to a task is kept. Node.js closes one after 5 s.
const IDLE: Duration = Duration::from_secs(4);
/// Maximum idle time of a connection that is reused for a non-retryable request. gunicorn closes an
/// idle connection after 2 s, and the request must not race with that close.
const IDLE_FOR_UNREPEATABLE: Duration = Duration::from_secs(1);
const IDLE_LINKS_MAX: usize = 1024;
/// How long a task of a new version is under evaluation. By then, the leader has made its decision
/// about a task that hangs or never starts.
const EVALUATED_FOR: Duration = Duration::from_secs(60);
/// How long a task is assumed to be starting after a response that says so, unless it sends a
/// different response.
const STARTING_BELIEVED_FOR: Duration = Duration::from_secs(5);
/// This many open requests are enough to show that a new version hangs, given that the old version
/// has served about as many. That holds even if any one path is excluded from the count.
const OPEN_FOR_OUTCOME: u64 = 48;
/// How long the last tasks of a version still get requests for files after their removal. A browser
/// requests the files of a page within this time.
const LINGER: Duration = Duration::from_secs(3);

pub(crate) struct Task {
    pub(crate) id: TaskId,
    pub(crate) address: IpAddr,
    pub(crate) node_id: Option<NodeId>,
    pub(crate) is_local: bool,
    pub(crate) version: u64,
    pub(crate) moved_port: Mutex<Option<MovedPort>>,
    /// The value of the sticky cookie for this task. It is the same on all nodes, and does not
    /// reveal the task's id.
    pub(crate) token: String,
    pub(crate) meter: MeterSlot,
    pub(crate) vitals: Vitals,
    active: AtomicU64,
    /// The number of active requests that will end on their own. Stopping the task waits for them.
    awaited: AtomicU64,
    /// The number of [watched](Lease::is_watched) responses that are waiting for their clients to
    /// read more.
    unread: AtomicU64,
    requests: AtomicU64,
    errors: AtomicU64,
    /// Whether the task has responded to a client or a probe, which shows that its program has
    /// loaded.
    has_answered: AtomicBool,
    /// When the task responded that it is starting, if that was its last response.
    said_starting_at: Mutex<Option<Instant>>,
    /// When the task was added alongside tasks of an older version, if it was.
    pub(crate) released_at: OnceLock<Instant>,
    /// When the task was removed, if it was one of the last tasks of its version.
    pub(crate) lingers_since: OnceLock<Instant>,
    is_removed: AtomicBool,
    pool: Mutex<Pool>,
    /// All connections that carry or have carried requests, and some that have ended.
    connections: Mutex<Vec<Cutter>>,
}

#[derive(Default)]
struct Pool {
    /// The idle connections, with the most recently used one last.
    idle: Vec<(Instant, Link)>,
    is_swept: bool,
    /// Until when the task is avoided at each port. A closed port says nothing about the others.
    avoided_until: BTreeMap<u16, Instant>,
}

impl Task {
    pub(crate) fn new(backend: &Backend) -> Arc<Self> {
        let digest =
            ring::digest::digest(&ring::digest::SHA256, backend.task_id.to_string().as_bytes());
        Arc::new(Self {
            id: backend.task_id,
            address: backend.addr,
            node_id: backend.node_id,
            is_local: backend.is_local,
            version: backend.version,
            moved_port: Mutex::new(backend.moved_port),
            token: digest.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect(),
            meter: MeterSlot::default(),
            vitals: Vitals::default(),
            active: AtomicU64::new(0),
            awaited: AtomicU64::new(0),
            unread: AtomicU64::new(0),
            requests: AtomicU64::new(0),
            errors: AtomicU64::new(0),
            has_answered: AtomicBool::new(false),
            said_starting_at: Mutex::default(),
            released_at: OnceLock::new(),
            lingers_since: OnceLock::new(),
            is_removed: AtomicBool::new(false),
            pool: Mutex::default(),
            connections: Mutex::default(),
        })
    }

    /// Returns the task's socket address for a route that targets `port`.
    pub(crate) fn socket(&self, port: u16) -> SocketAddr {
        let moved = self.moved_port.lock().filter(|moved| moved.new == port);
        SocketAddr::new(self.address, moved.map_or(port, |moved| moved.old))
    }

    /// Notes a new connection to `port`, so that it can be cut if the task's machine dies.
    pub(crate) fn connected(&self, link: &Link, port: u16) {
        let cutter = link.cutter(self.socket(port));
        let mut connections = self.connections.lock();
        if connections.len() == connections.capacity() {
            connections.retain(Cutter::is_open);
            // Reserving capacity for as many connections again keeps the amortized cost of the
            // clean-up constant.
            let open = connections.len();
            connections.reserve(open);
        }
        connections.push(cutter);
    }

    /// The connections that are open now, also those of WebSockets.
    pub(crate) fn connections(&self) -> Vec<Cutter> {
        self.connections.lock().iter().filter(|cutter| cutter.is_open()).cloned().collect()
    }

    pub(crate) fn active(&self) -> u64 {
        self.active.load(SeqCst)
    }

    /// Whether a task of a new version has so many open requests that further ones would only queue
    /// up.
    ///
    /// A task whose requests hang must get enough requests for release analysis. But a task that
    /// has never responded may still be loading, and is assessed by probes instead.
    pub(crate) fn is_backed_up(&self) -> bool {
        self.active() >= if self.has_answered.load(Relaxed) { OPEN_FOR_OUTCOME } else { 1 }
    }

    /// Whether a response that began during a release is waiting for its client to read more.
    pub(crate) fn is_held(&self) -> bool {
        self.unread.load(Relaxed) > 0
    }

    fn is_just_released(&self) -> bool {
        self.released_at.get().is_some_and(|at| at.elapsed() < EVALUATED_FOR)
    }

    /// Whether this status means that a task of a new version is still starting. A web server in
    /// front of a program listens immediately, and responds with such a status until the program is
    /// up.
    pub(crate) fn is_starting(&self, status: StatusCode) -> bool {
        matches!(status, StatusCode::BAD_GATEWAY | StatusCode::SERVICE_UNAVAILABLE)
            && self.is_just_released()
    }

    /// Whether the task's last response was recent and showed that it
    /// [is starting](Self::is_starting).
    pub(crate) fn seems_starting(&self) -> bool {
        self.is_just_released()
            && self.said_starting_at.lock().is_some_and(|at| at.elapsed() < STARTING_BELIEVED_FOR)
    }

    /// Counts a response to a client or a probe for the task's version. If the task is still
    /// starting, the request counts as unanswered.
    pub(crate) fn evaluate(&self, attempt: Attempt, status: StatusCode) {
        if self.note_status(status) {
            attempt.end(status.is_server_error());
        }
    }

    /// Records whether a status shows that the task is still starting. Returns `true` if it has
    /// finished starting.
    pub(crate) fn note_status(&self, status: StatusCode) -> bool {
        let is_starting = self.is_starting(status);
        if self.is_just_released() {
            *self.said_starting_at.lock() = is_starting.then(Instant::now);
        }
        if !is_starting {
            self.has_answered.store(true, Relaxed);
        }
        !is_starting
    }

    pub(crate) fn count(&self, is_error: bool) {
        self.requests.fetch_add(1, Relaxed);
        self.errors.fetch_add(u64::from(is_error), Relaxed);
    }

    pub(crate) fn reset_counters(&self) {
        self.requests.store(0, Relaxed);
        self.errors.store(0, Relaxed);
    }

    pub(crate) fn counters(&self) -> TaskCounters {
        TaskCounters { requests: self.requests.load(Relaxed), errors: self.errors.load(Relaxed) }
    }

    /// Prefers other tasks for `port` for the given `time`.
    pub(crate) fn avoid(&self, port: u16, time: Duration) {
        let (mut pool, now) = (self.pool.lock(), Instant::now());
        pool.avoided_until.retain(|_, until| now < *until);
        pool.avoided_until.insert(port, now + time);
        pool.idle.retain(|(_, link)| link.kind.port != port);
    }

    pub(crate) fn is_avoided(&self, port: u16) -> bool {
        self.pool.lock().avoided_until.get(&port).is_some_and(|until| Instant::now() < *until)
    }

    /// Closes the idle connections, since many servers wait for them to close before shutting down.
    pub(crate) fn remove(&self) {
        self.is_removed.store(true, SeqCst);
        self.pool.lock().idle.clear();
    }

    pub(crate) fn is_removed(&self) -> bool {
        self.is_removed.load(SeqCst)
    }

    /// Whether the task was removed, but still gets requests for the files that its last pages
    /// reference.
    pub(crate) fn lingers(&self) -> bool {
        self.lingers_since.get().is_some_and(|since| since.elapsed() < LINGER)
    }

    /// Whether the task has a request that will end on its own, or may still get one.
    pub(crate) fn is_awaited(&self) -> bool {
        self.lingers() || self.awaited.load(SeqCst) > 0
    }

    pub(crate) fn lease(self: &Arc<Self>) -> Lease {
        self.active.fetch_add(1, SeqCst);
        self.awaited.fetch_add(1, SeqCst);
        Lease {
            task: Arc::clone(self),
            link: None,
            is_spoiled: false,
            ends_anyhow: false,
            page: None,
            is_evaluated: false,
            is_watched: false,
            is_unread: false,
            stands_in_for: None,
            is_awaited: true,
        }
    }

    /// Periodically closes connections that have been idle for too long. Runs only while the task
    /// is in use.
    async fn sweep(self: Arc<Self>) {
        loop {
            tokio::time::sleep(IDLE / 2).await;
            let mut pool = self.pool.lock();
            pool.idle.retain(|(since, _)| since.elapsed() < IDLE);
            if pool.idle.is_empty() && self.active() == 0 {
                pool.is_swept = false;
                return;
            }
        }
    }
}

/// Marks a task as in use by one request. When the lease ends, its connection is kept for reuse if
/// it is in a clean state.
pub(crate) struct Lease {
    pub(crate) task: Arc<Task>,
    pub(crate) link: Option<Link>,
    /// Whether the connection must be reset instead of being reused.
    pub(crate) is_spoiled: bool,
    /// Whether the response's body counts as complete no matter how the connection ends.
    pub(crate) ends_anyhow: bool,
    /// The attempt, if the response is a page. A page is counted only when its body has arrived.
    pub(crate) page: Option<Attempt>,
    /// Whether the request counts for release analysis of the task's version, which it does if the
    /// client could not influence the choice of version.
    pub(crate) is_evaluated: bool,
    /// Whether two versions run, in which case it matters whether a slow client
    /// [holds the task](Task::is_held).
    pub(crate) is_watched: bool,
    is_unread: bool,
    /// The task of the other version that was first chosen for the request, and returned 404.
    pub(crate) stands_in_for: Option<Arc<Task>>,
    is_awaited: bool,
}

impl Lease {
    /// Notes whether the response waits for its client, and not for the task.
    pub(crate) fn set_unread(&mut self, is_unread: bool) {
        if !self.is_watched || std::mem::replace(&mut self.is_unread, is_unread) == is_unread {
            return;
        }
        if is_unread {
            self.task.unread.fetch_add(1, Relaxed);
        } else {
            self.task.unread.fetch_sub(1, Relaxed);
        }
    }

    /// Counts the request as sent to the task's version, if it [counts for release
    /// analysis](Self::is_evaluated).
    pub(crate) fn attempt(&self, origin: Option<Origin>) -> Attempt {
        self.task.meter.begin(origin.filter(|_| self.is_evaluated))
    }

    /// Returns the token of the task that a sticky client stays with. Fetching a single file from
    /// the other version must not move the client's session to that version.
    pub(crate) fn sticky_token(&self) -> &str {
        &self.stands_in_for.as_ref().unwrap_or(&self.task).token
    }

    /// Keeps a shared HTTP/1 connection from being reused. A task that refuses a body may not have
    /// read it, and would parse it as the next client's request. A connection that only one client
    /// can use is kept, since a connection-based login involves several refusals.
    pub(crate) fn note_refused_body(&mut self) {
        let is_shared = |link: &Link| !link.kind.is_http2 && link.kind.owner.is_none();
        self.is_spoiled |= self.link.as_ref().is_some_and(is_shared);
    }

    /// Whether the response never ends on its own, so that a stop of the task does not wait for it.
    pub(crate) const fn is_endless(&self) -> bool {
        !self.is_awaited
    }

    /// Marks this request as one that stopping the task does not wait for.
    pub(crate) fn stop_awaiting(&mut self) {
        if std::mem::take(&mut self.is_awaited) {
            self.task.awaited.fetch_sub(1, SeqCst);
        }
    }

    pub(crate) fn idle_link(&self, kind: Kind, is_repeatable: bool) -> Option<Link> {
        let oldest = if is_repeatable { IDLE } else { IDLE_FOR_UNREPEATABLE };
        loop {
            let mut pool = self.task.pool.lock();
            if !std::mem::replace(&mut pool.is_swept, true) {
                drop(shoal_spawn::spawn(Arc::clone(&self.task).sweep()));
            }
            let at = pool.idle.iter().rposition(|(_, link)| link.kind == kind)?;
            let (since, mut link) = pool.idle.remove(at);
            drop(pool);
            if since.elapsed() >= oldest {
                return None;
            }
            if link.is_reusable() {
                return Some(link);
            }
        }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        let task = &self.task;
        if let Some(mut link) = self.link.take()
            && !self.is_spoiled
            && link.is_reusable()
        {
            link.close_gently();
            let mut pool = task.pool.lock();
            // Connections that only one client can use must not crowd out the shared ones.
            let space = if link.kind.owner.is_some() { IDLE_LINKS_MAX / 2 } else { IDLE_LINKS_MAX };
            if pool.idle.len() < space && !task.is_removed.load(SeqCst) {
                pool.idle.push((Instant::now(), link));
            }
        }
        task.active.fetch_sub(1, SeqCst);
        self.stop_awaiting();
        self.set_unread(false);
    }
}
