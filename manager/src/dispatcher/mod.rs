//! The dispatcher: streams assignments to each node, receives statuses, and detects unreachable
//! nodes.
//!
//! The dispatcher runs only on the leader. Sessions and heartbeats are kept in memory, and its
//! decisions go into the store like those of every control loop. A closed connection alone means
//! nothing, because the daemon may come back. A node is marked DOWN only when it has not been heard
//! from for the node timeout.
//!
//! * `admission`: which machine gets the session, if several have a node's key.
//! * [`assignments`]: which tasks a node must know, pure.
//! * `backlog`: a session's reports, until the node's write budget allows them.
//! * [`gate`]: the tasks whose stop request is held back, pure; `gate_loop` runs it.
//! * [`liveness`]: how long each node has been silent, pure.
//! * `mass_silence`: whether so many nodes are unreachable that none is declared down, pure.
//! * `outbox`: a session's unsent changes, coalesced per task.
//! * `router`: follows the store and fills the outboxes of the nodes concerned.
//! * [`watchdog`]: declares unreachable nodes down.
//! * `writer`: puts everything that sessions report into as few entries as possible.
//! * [`leases`]: who may still hold a lease, and whether this manager may renew one.
//! * `session`: one node's stream; `prolongation`: its heartbeats while that stream is busy.
//! * `term`: the state that all of these share during one leadership; `live`: its sessions and
//!   heartbeats.

mod admission;
pub mod assignments;
mod backlog;
pub mod gate;
mod gate_loop;
pub mod leases;
mod live;
pub mod liveness;
mod mass_silence;
mod outbox;
mod prolongation;
mod router;
mod session;
mod term;
pub mod watchdog;
mod writer;

#[cfg(test)]
mod tests;

pub use backlog::status_actions;

use crate::context::Context;
use crate::role_manager::manager_peers;
use crate::runner;
use futures_util::FutureExt as _;
use gate_loop::SharedGate;
use leases::LeaseBook;
use live::Live;
use liveness::Liveness;
use parking_lot::Mutex;
use shoal_model::NodeId;
use shoal_model::messages::session::{ManagerMessage, ManagerPeer};
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_store::consensus::Leadership;
use shoal_transport::{Peer, RpcStream, StreamError};
use std::collections::BTreeMap;
use std::sync::Arc;
use term::Term;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};
use writer::Writer;

/// Serves the sessions of all nodes while this manager leads. Clones share it.
#[derive(Clone)]
pub struct Dispatcher(Arc<Inner>);

struct Inner {
    context: Context,
    term: Mutex<Option<Arc<Term>>>,
}

impl Dispatcher {
    /// A dispatcher that serves no nodes until [`Self::run`] runs and this manager leads.
    pub fn new(context: Context) -> Self {
        Self(Arc::new(Inner { context, term: Mutex::new(None) }))
    }

    /// Follows leadership until cancelled: each time this manager becomes leader, everything starts
    /// afresh.
    pub async fn run(&self) {
        let serve = |term: Context| {
            let dispatcher = self.clone();
            async move { dispatcher.serve_term(&term.cancel).await }.boxed()
        };
        runner::while_leading(&self.0.context, serve).await;
    }

    async fn serve_term(&self, cancel: &CancellationToken) {
        let context = self.0.context.clone();
        let (writer, queue) = Writer::new();
        let started = Instant::now();
        let live = Arc::new(Mutex::new(Live {
            sessions: BTreeMap::new(),
            liveness: Liveness::new(started),
            down_reports: BTreeMap::new(),
        }));
        let leases = Arc::new(LeaseBook::new(Arc::clone(&live)));
        // Both watchers subscribe before the first view of the store is taken, so that they miss no
        // change.
        let watcher = context.store.watch();
        let feed_watcher = context.store.watch();
        let feeds = context.netfeeds.begin(context.store.clone(), leases, cancel.clone());
        let term = Arc::new(Term {
            context: context.clone(),
            live,
            gate: SharedGate::new(started),
            writer,
            roll_calls: 0.into(),
            revival: Notify::new(),
            cancel: cancel.clone(),
        });
        *self.0.term.lock() = Some(Arc::clone(&term));
        info!("dispatcher is serving sessions");
        tokio::select! {
            () = router::run(&term, watcher) => {}
            () = queue.run(&context) => {}
            () = watchdog::run(&term) => {}
            () = feeds.run(feed_watcher) => {}
            () = feeds.rotate_on_schedule(&*context.clock) => {}
            () = gate_loop::run(&term.gate, &term.context.store, &feeds, &term.live) => {}
            () = cancel.cancelled() => {}
        }
        *self.0.term.lock() = None;
        context.netfeeds.end();
        debug!("dispatcher stopped serving sessions");
    }

    /// Serves one [`shoal_model::rpc::Method::Session`] stream until it ends.
    pub async fn handle(&self, peer: Peer, stream: RpcStream) {
        let term = self.0.term.lock().clone();
        match term {
            Some(term) => session::run(term, peer, stream).await,
            None => self.redirect(stream).await,
        }
    }

    /// Serves [`shoal_model::rpc::Method::AdmitMachine`].
    pub(crate) async fn admit_machine(
        &self,
        peer: Peer,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        let (Some(caller), Some(request)) = (&peer.identity, stream.recv().await?) else {
            return Ok(());
        };
        let term = self.0.term.lock().clone();
        let answer = match term {
            Some(term) => admission::answer(&term, caller, peer.addr.ip(), request)
                .await
                .map_err(|failure| failure.error),
            None => Err(RpcError::new(ErrorCode::NotLeader, "this manager is not the leader")),
        };
        stream.reply(&answer).await
    }

    /// Serves [`shoal_model::rpc::Method::ProlongLease`].
    pub(crate) async fn prolong_lease(
        &self,
        caller: NodeId,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        let Some(request) = stream.recv().await? else { return Ok(()) };
        let term = self.0.term.lock().clone();
        let answer = match term {
            Some(term) => prolongation::answer(&term, caller, request).await,
            None => Err(RpcError::new(ErrorCode::NotLeader, "this manager is not the leader")),
        };
        stream.reply(&answer).await
    }

    /// Redirects a node to other managers, the leader first.
    async fn redirect(&self, mut stream: RpcStream) {
        let context = &self.0.context;
        let leader = match &*context.consensus.leadership().borrow() {
            Leadership::Follower { leader } => leader.clone(),
            Leadership::Leader { .. } | Leadership::Stopped { .. } => None,
        };
        let state = context.store.view();
        let mut managers = manager_peers(&state);
        if let Some(leader) = leader {
            let key = leader.key.filter(|_| managers.iter().any(|manager| manager.key.is_some()));
            managers.retain(|manager| manager.node_id != leader.node_id);
            managers.insert(0, ManagerPeer { key, ..leader });
        }
        let farewell = [
            ManagerMessage::Managers(managers, state.version()),
            ManagerMessage::Closed("this manager is not the leader".to_owned()),
        ];
        for message in farewell {
            if let Err(err) = stream.send(&message).await {
                debug!(
                    err = &err as &dyn std::error::Error,
                    "node disconnected before it was redirected to the leader"
                );
                return;
            }
        }
        if let Err(err) = stream.finish().await {
            debug!(
                err = &err as &dyn std::error::Error,
                "node disconnected before it was redirected to the leader"
            );
        }
    }

    /// How many nodes have a session now.
    pub fn sessions_len(&self) -> usize {
        let term = self.0.term.lock().clone();
        term.map_or(0, |term| term.live.lock().sessions.len())
    }
}
