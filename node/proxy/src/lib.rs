//! The data path of an ingress node: it accepts TLS, HTTP/1.1 and HTTP/2 from clients, and forwards
//! their requests to the tasks of services.
//!
//! The proxy is built on hyper and rustls. It is given listeners and an [`IngressState`].
//! docs/reference/proxy.md has its rules.
//!
//! # Modules
//!
//! * `listener` serves a connection from `accept` to its end, and `request` takes one request
//!   through its route and guards.
//! * [`path`] normalizes the path, [`router`] finds the route, [`headers`] rewrites the headers,
//!   and [`preamble::parse`] reads the PROXY protocol. All four are pure.
//! * `http1_stream` stands between a client of HTTP/1 and hyper. It has [`request_line`] escape
//!   what hyper would refuse in a target, and reads the rest of a refused upload before it closes.
//!   `client_body` does that for HTTP/2.
//! * `service` chooses a task, and `locality` says when one on this node is preferred.
//! * `exchange` sends the task the request, and repeats a request where that is safe. During a
//!   release it asks the other version for what one has not found.
//! * `checks` finds the routes whose tasks are all silent, and `vitals` has what is known about
//!   that for one task.
//! * `dead_machines` ends the connections to tasks whose machine has died.
//! * `tally` counts the requests of each route by the version that got them.
//! * `readiness` tells load balancers whether this node is in service, and `balancer` notices that
//!   there is one.
//! * `options` joins what a route may do besides: `request_headers`, `cors`, `rate_limit`,
//!   `compression`, `error_page` and `task_tls`.
//! * `request_id` names a request, and `course` notes what it meets. If it fails, `trace` makes a
//!   record of that, which `failures` holds for the daemon.
//! * `limits` has all bounds.
//! * `route_probes` tries each route of a stack once, before and after a deployment.
//! * `traffic_poll` tells the leader which requests fail. `meter` counts them for it, and `probe`
//!   sends the proxy's own. `visit` decides whether a request has failed for its route, and
//!   `delivery` waits with that for the body of a page.
//! * `reception` tells whether an answer refuses its request, and `path_history` which paths have
//!   worked and now fail.
//!
//! # What it never does
//!
//! The proxy opens no file and looks up no name. Of the cluster it knows only its [`IngressState`].
//!
//! # Invariants
//!
//! * Every request is parsed and then written anew, so the proxy and the task can't disagree on
//!   where it ends.
//! * A task gets the same normalized path that chose the route.
//! * A new state closes no client's connection.

#![forbid(unsafe_code)]

mod access_log;
mod activity;
mod balancer;
mod checks;
mod client_body;
mod client_stream;
mod compression;
mod cors;
mod course;
mod dead_machines;
mod delivery;
mod error_page;
mod exchange;
mod failures;
mod forward_auth;
pub mod headers;
mod http1_stream;
mod limits;
mod link;
mod listener;
mod locality;
mod login;
mod meter;
mod options;
mod password;
pub mod path;
mod path_history;
pub mod preamble;
mod probe;
mod rate_limit;
mod readiness;
mod reception;
mod redirect;
mod reply;
mod reply_body;
mod request;
mod request_headers;
mod request_id;
pub mod request_line;
mod route_probes;
pub mod router;
mod service;
mod shared;
mod table;
mod tally;
mod task;
mod task_tls;
mod tls;
mod trace;
mod traffic_poll;
mod tunnel;
mod upload;
mod visit;
mod vitals;

pub use limits::Limits;

use limits::Permits;
use parking_lot::Mutex;
use shared::Shared;
use shoal_model::TaskId;
use shoal_model::route::failed_requests::FailedRequest;
use shoal_model::route::probe::{ProbeRoutes, RouteResponses};
use shoal_model::route::proxy::{IngressState, ProxyCounters, ProxyHealth};
use shoal_model::route::request_counts::{RequestCounts, RequestSubject};
use shoal_model::route::traffic_poll::{TrafficPoll, TrafficPollAnswer};
use std::collections::BTreeSet;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::SyncSender;
use tokio::net::TcpListener;

/// Ends when something has happened. It need not be awaited.
pub type Wait = Pin<Box<dyn Future<Output = ()> + Send>>;

/// What the clients of a listener speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
}

/// The result of [`Proxy::apply`].
pub struct Applied {
    /// Sentences about parts of the state that can't be used. The rest is in force.
    pub problems: Vec<String>,
}

/// A reverse proxy. Clones are the same proxy.
#[derive(Clone)]
pub struct Proxy {
    shared: Arc<Shared>,
    certificates: Arc<tls::Certificates>,
    /// The tasks that states have removed, while they may have requests. The lock also keeps two
    /// calls of `apply` apart.
    removed: Arc<Mutex<Vec<Arc<task::Task>>>>,
    traffic_polls: Arc<Mutex<traffic_poll::TrafficPolls>>,
    route_probes: Arc<Mutex<route_probes::RouteProbes>>,
    dead_machines: Arc<Mutex<dead_machines::Checks>>,
}

impl Proxy {
    /// A proxy without routes. `log` gets the lines of the access log, without a line's end, unless
    /// it is full.
    pub fn new(limits: Limits, log: Option<SyncSender<String>>) -> Self {
        let shared = Shared {
            table: Default::default(),
            connections: Permits::new(limits.connections, limits.connections),
            requests: Permits::new(limits.requests, limits.requests_per_address),
            checker: Default::default(),
            buckets: Default::default(),
            is_stopping: Default::default(),
            arrivals: Default::default(),
            balancer: Default::default(),
            request_ids: Default::default(),
            failures: Default::default(),
            limits,
            log,
        };
        Self {
            shared: Arc::new(shared),
            certificates: Arc::default(),
            removed: Arc::default(),
            traffic_polls: Arc::default(),
            route_probes: Arc::default(),
            dead_machines: Arc::default(),
        }
    }

    /// Every request that begins after this call follows `state`.
    ///
    /// # Panics
    /// Outside of a runtime.
    pub fn apply(&self, state: &IngressState) -> Applied {
        let mut all_removed = self.removed.lock();
        let mut problems = Vec::new();
        self.certificates.update(&state.certificates, &mut problems);
        self.certificates.update_nameless(state.nameless_certificate.as_ref(), &mut problems);
        let old = self.shared.table();
        let (table, mut removed) = old.next(state, &mut problems);
        let table = Arc::new(table);
        *self.shared.table.write() = Arc::clone(&table);
        removed.extend(old.retire(&table));
        let mut dead_machines = self.dead_machines.lock();
        dead_machines.remember(&removed);
        dead_machines.follow(&state.silent_nodes, table.tasks(), &self.shared.limits);
        all_removed.extend(removed);
        all_removed.retain(|task| task.is_awaited());
        Applied { problems }
    }

    /// The tasks that a state has removed, and that still have a request. WebSockets and event
    /// streams don't count.
    pub fn draining(&self) -> BTreeSet<TaskId> {
        let mut removed = self.removed.lock();
        removed.retain(|task| task.is_awaited());
        removed.iter().map(|task| task.id).collect()
    }

    /// Serves `listener` on the current runtime, until [`Self::stop`]. The listener is then closed
    /// and not shut down, so another process can go on with it.
    ///
    /// # Panics
    /// Outside of a runtime, or if the kernel gives no random numbers.
    pub fn serve(&self, listener: TcpListener, scheme: Scheme) {
        let tls = (scheme == Scheme::Https).then(|| {
            Arc::new(self.certificates.server_config().expect("TLS needs only random numbers"))
                .into()
        });
        let is_stopping = self.shared.is_stopping.subscribe();
        drop(shoal_spawn::spawn(listener::accept(
            Arc::clone(&self.shared),
            listener,
            tls,
            is_stopping,
        )));
    }

    /// Returns what was counted since the last poll, counts what this one names, and begins its
    /// probes.
    ///
    /// # Panics
    /// Outside of a runtime.
    pub fn traffic_poll(&self, traffic_poll: &TrafficPoll) -> TrafficPollAnswer {
        self.traffic_polls.lock().answer(&self.shared.table(), traffic_poll)
    }

    /// Begins the probes of a new question, or returns their responses once all have ended. Call it
    /// inside of the runtime.
    pub fn probe_routes(&self, question: &ProbeRoutes) -> Option<RouteResponses> {
        self.route_probes.lock().poll(&self.shared.table(), question)
    }

    /// Checks on the current runtime whether the tasks of routes answer, until [`Self::stop`].
    /// [`Self::counters`] has the result.
    pub fn check_tasks(&self) {
        drop(shoal_spawn::spawn(checks::run(Arc::clone(&self.shared))));
    }

    /// Stops accepting, and asks clients to leave after their requests. The result ends with the
    /// last connection. A WebSocket may never end, so the caller bounds the wait.
    pub fn stop(&self) -> Wait {
        let is_stopping = self.shared.is_stopping.clone();
        is_stopping.send_replace(true);
        Box::pin(async move { is_stopping.closed().await })
    }

    /// The requests of the present routes since the last call.
    pub fn take_requests(&self) -> Vec<(RequestSubject, RequestCounts)> {
        self.shared.table().take_requests()
    }

    /// The requests that have failed, or were refused or very slow, since the last call.
    pub fn take_failed_requests(&self) -> Vec<FailedRequest> {
        self.shared.failures.take()
    }

    /// What has been counted for the present routes and tasks.
    pub fn counters(&self) -> ProxyCounters {
        let table = self.shared.table();
        let arrivals = self.shared.arrivals.each_ref().map(|count| count.load(Relaxed));
        let is_balanced = self.shared.balancer.lock().is_present(tokio::time::Instant::now());
        table.counters(ProxyHealth { outages: checks::outages(&table), arrivals, is_balanced })
    }
}
