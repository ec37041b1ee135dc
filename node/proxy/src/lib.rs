//! The data path of an ingress node: it accepts TLS, HTTP/1.1 and HTTP/2 from clients, and forwards
//! their requests to the tasks of services.
//!
//! The proxy is built on hyper and rustls. It is given listeners and an [`IngressState`].
//! docs/reference/proxy.md has its rules.
//!
//! # Modules
//!
//! * `listener` serves a connection from `accept` to its end, and `request` takes one request
//!   through routing and access control.
//! * [`path`] normalizes the path, [`router`] finds the route, [`headers`] rewrites the headers,
//!   and [`preamble::parse`] reads the PROXY protocol. All four are pure.
//! * `http1_stream` sits between an HTTP/1 client and hyper. It uses [`request_line`] to escape
//!   characters that hyper would reject in a request target, and reads the rest of a refused upload
//!   before closing. `client_body` does the latter for HTTP/2.
//! * `service` chooses a task, and `locality` says when one on this node is preferred.
//! * `exchange` sends the request to the task, and retries where that is safe. During a release, it
//!   retries a 404 on the other version.
//! * `checks` finds the routes whose tasks are all unresponsive, and `vitals` tracks the
//!   responsiveness of one task.
//! * `dead_machines` ends the connections to tasks whose machine has died.
//! * `tally` counts the requests of each route by the version that got them.
//! * `readiness` tells load balancers whether this node is in service, and `balancer` detects
//!   whether a load balancer is present.
//! * `options` combines a route's optional features: `request_headers`, `cors`, `rate_limit`,
//!   `compression`, `error_page` and `task_tls`.
//! * `request_id` assigns each request an id, and `course` records what happens to the request. If
//!   it fails, `trace` builds a record, which `failures` buffers for the daemon.
//! * `limits` defines all limits and timeouts.
//! * `route_probes` tries each route of a stack once, before and after a deployment.
//! * `traffic_poll` reports failing requests to the leader. `meter` counts the requests, and
//!   `probe` sends the proxy's own test requests. `visit` decides whether a request counts as a
//!   failure of its route, and `delivery` defers that decision until a page's body has arrived.
//! * `reception` decides whether a response refuses its request, and `path_history` tracks which
//!   paths worked earlier and are failing now.
//!
//! # What it never does
//!
//! The proxy opens no file and makes no DNS lookup. All that it knows about the cluster is its
//! [`IngressState`].
//!
//! # Invariants
//!
//! * Every request is parsed and then serialized again, so the proxy and the task can't disagree on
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

/// A future that completes when some event has happened. It need not be awaited.
pub type Wait = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The protocol that the clients of a listener use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
}

/// The result of [`Proxy::apply`].
pub struct Applied {
    /// Messages about parts of the state that can't be used. The rest of the state is applied.
    pub problems: Vec<String>,
}

/// A reverse proxy. Clones are the same proxy.
#[derive(Clone)]
pub struct Proxy {
    shared: Arc<Shared>,
    certificates: Arc<tls::Certificates>,
    /// The tasks that were removed from the state and may still have requests. The lock also
    /// serializes calls of `apply`.
    removed: Arc<Mutex<Vec<Arc<task::Task>>>>,
    traffic_polls: Arc<Mutex<traffic_poll::TrafficPolls>>,
    route_probes: Arc<Mutex<route_probes::RouteProbes>>,
    dead_machines: Arc<Mutex<dead_machines::Checks>>,
}

impl Proxy {
    /// Creates a proxy without routes. Access log lines are sent to `log` without a trailing
    /// newline, and are dropped if it is full.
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

    /// Applies `state`. Every request that begins after this call is routed by it.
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

    /// Returns the tasks that were removed from the state and still have a request in flight.
    /// WebSockets and event streams don't count.
    pub fn draining(&self) -> BTreeSet<TaskId> {
        let mut removed = self.removed.lock();
        removed.retain(|task| task.is_awaited());
        removed.iter().map(|task| task.id).collect()
    }

    /// Serves `listener` on the current runtime, until [`Self::stop`]. The listener is then closed
    /// and not shut down, so another process can keep using it.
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

    /// Returns the counts since the last poll. Then starts to count what this poll specifies, and
    /// starts its probes.
    ///
    /// # Panics
    /// Outside of a runtime.
    pub fn traffic_poll(&self, traffic_poll: &TrafficPoll) -> TrafficPollAnswer {
        self.traffic_polls.lock().answer(&self.shared.table(), traffic_poll)
    }

    /// Starts the probes for a new `question`, or returns their responses once all have finished.
    /// Must be called inside the runtime.
    pub fn probe_routes(&self, question: &ProbeRoutes) -> Option<RouteResponses> {
        self.route_probes.lock().poll(&self.shared.table(), question)
    }

    /// Checks on the current runtime whether the tasks of routes answer, until [`Self::stop`].
    /// [`Self::counters`] has the result.
    pub fn check_tasks(&self) {
        drop(shoal_spawn::spawn(checks::run(Arc::clone(&self.shared))));
    }

    /// Stops accepting connections, and asks clients to disconnect after their current requests.
    /// The returned future completes when the last connection has closed. A WebSocket may never
    /// close, so the caller must apply a timeout.
    pub fn stop(&self) -> Wait {
        let is_stopping = self.shared.is_stopping.clone();
        is_stopping.send_replace(true);
        Box::pin(async move { is_stopping.closed().await })
    }

    /// Returns the request counts of the current routes since the last call.
    pub fn take_requests(&self) -> Vec<(RequestSubject, RequestCounts)> {
        self.shared.table().take_requests()
    }

    /// The requests that have failed, or were refused or very slow, since the last call.
    pub fn take_failed_requests(&self) -> Vec<FailedRequest> {
        self.shared.failures.take()
    }

    /// Returns the counters of the current routes and tasks.
    pub fn counters(&self) -> ProxyCounters {
        let table = self.shared.table();
        let arrivals = self.shared.arrivals.each_ref().map(|count| count.load(Relaxed));
        let is_balanced = self.shared.balancer.lock().is_present(tokio::time::Instant::now());
        table.counters(ProxyHealth { outages: checks::outages(&table), arrivals, is_balanced })
    }
}
