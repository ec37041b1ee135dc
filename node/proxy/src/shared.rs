//! The state that all connections share, and the state that the requests of one connection share.

use crate::activity::Activity;
use crate::balancer::Balancer;
use crate::failures::Failures;
use crate::headers::Peer;
use crate::limits::{Limits, Permit, Permits};
use crate::login::Login;
use crate::password::Checker;
use crate::rate_limit::Buckets;
use crate::request_id::RequestIds;
use crate::table::Table;
use parking_lot::{Mutex, RwLock};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::mpsc::SyncSender;
use tokio::sync::watch;

pub(crate) struct Shared {
    pub(crate) limits: Limits,
    pub(crate) table: RwLock<Arc<Table>>,
    pub(crate) connections: Arc<Permits>,
    pub(crate) requests: Arc<Permits>,
    pub(crate) checker: Checker,
    pub(crate) buckets: Buckets,
    /// See [`shoal_model::route::proxy::ProxyHealth::arrivals`].
    pub(crate) arrivals: [AtomicU64; 2],
    pub(crate) balancer: Mutex<Balancer>,
    pub(crate) request_ids: RequestIds,
    pub(crate) failures: Failures,
    pub(crate) log: Option<SyncSender<String>>,
    /// Each listener and connection holds a receiver, so the channel closes when the last of them
    /// ends.
    pub(crate) is_stopping: watch::Sender<bool>,
}

impl Shared {
    pub(crate) fn table(&self) -> Arc<Table> {
        Arc::clone(&self.table.read())
    }
}

/// A client's connection. A tunnel keeps this alive, and so counts as a connection.
pub(crate) struct Connection {
    pub(crate) shared: Arc<Shared>,
    pub(crate) peer: Peer,
    pub(crate) activity: Arc<Activity>,
    pub(crate) is_stopping: watch::Receiver<bool>,
    pub(crate) permit: Permit,
    pub(crate) login: Login,
    /// Whether a load balancer opened the connection without the required PROXY header. Such a
    /// connection may only be used for health checks of this node.
    pub(crate) is_only_for_checks: bool,
}
