//! The daemon's side of DNS: keeps netd's table of names and its list of containers up to date.

use crate::dns::{DnsContainer, DnsCounters, DnsTable, DnsUpdate};
use crate::netd::{Netd, NetdError, NetdReply, NetdRequest};
use crate::probe::Outlook;
use parking_lot::{Mutex, MutexGuard};
use shoal_model::messages::netstate::NetState;
use shoal_model::{ContainerId, NodeId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Maximum number of times a push is restarted because netd was replaced.
const PUSHES_MAX: usize = 5;

/// The earliest versions of netd close the connection when they receive an unknown request. After
/// this many consecutive disconnects, requests that those versions may not know are no longer sent.
const HANG_UPS_MAX: usize = 3;

/// A container that gets a resolver, and the name of its stack if it has one.
pub type Resolver = (DnsContainer, Option<String>);

/// A handle to the DNS names that netd serves to this node's containers. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Names {
    netd: Netd,
    containers: Arc<Mutex<BTreeMap<ContainerId, Resolver>>>,
    told: Arc<tokio::sync::Mutex<Told>>,
    hang_ups: Arc<AtomicUsize>,
}

/// The state that netd has received.
#[derive(Debug, Default)]
struct Told {
    state: NetState,
    suspects: BTreeSet<NodeId>,
    leased: bool,
    /// The generation of the netd that received this state, or `None` if netd's state is unknown.
    generation: Option<u64>,
}

impl Told {
    /// Returns netd's current table and the desired table. If only some services have changed, both
    /// tables omit the unchanged services.
    fn tables(&self, state: &NetState, outlook: &Outlook<'_>) -> [DnsTable; 2] {
        let former = Outlook { suspects: &self.suspects, leased: self.leased, ..*outlook };
        let is_alike = (former.suspects, former.leased) == (outlook.suspects, outlook.leased);
        let parts = is_alike.then(|| state.changed_parts(&self.state)).flatten();
        let [before, after] = parts.unwrap_or_else(|| [self.state.clone(), state.clone()]);
        [DnsTable::of(&before, &former), DnsTable::of(&after, outlook)]
    }
}

impl Names {
    /// Creates the handle, without sending anything to netd.
    pub fn new(netd: Netd) -> Self {
        Self { netd, containers: Arc::default(), told: Arc::default(), hang_ups: Arc::default() }
    }

    /// Updates netd's DNS table to match `state`. Sends only the differences, except to a new netd,
    /// which is sent everything, including the containers.
    ///
    /// # Errors
    /// When netd does not accept the update. Its state is then unknown, so the next update sends
    /// everything.
    pub async fn update(&self, state: &NetState, outlook: &Outlook<'_>) -> Result<(), NetdError> {
        let mut told = self.told.lock().await;
        let watch = self.netd.generation();
        for _ in 0..PUSHES_MAX {
            let generation = *watch.borrow();
            let is_new = told.generation != Some(generation);
            // Mark netd's state as unknown for the duration of the push, in case the push fails
            // halfway or is cancelled.
            told.generation = None;
            let [before, table] = if is_new {
                [DnsTable::default(), DnsTable::of(state, outlook)]
            } else {
                told.tables(state, outlook)
            };
            let update = if is_new {
                table.complete()
            } else {
                DnsUpdate { complete: false, changes: before.changes_to(&table) }
            };
            let services = table.services_since((!is_new).then_some(&before));
            if !services.changes.is_empty() {
                self.send_if_known(NetdRequest::DnsServices(services)).await?;
            }
            if is_new || !update.changes.is_empty() {
                self.netd.execute(NetdRequest::DnsTable(update)).await?;
            }
            if is_new {
                self.open_all().await?;
            }
            if *watch.borrow() == generation {
                let suspects = outlook.suspects.clone();
                let leased = outlook.leased;
                *told =
                    Told { state: state.clone(), suspects, leased, generation: Some(generation) };
                return Ok(());
            }
        }
        Err(NetdError::Lost)
    }

    /// Gives a container its resolver, or updates it after the container's networks have changed.
    ///
    /// # Errors
    /// Fails if netd can't open the resolver. The container then has no resolver.
    pub async fn open(&self, resolver: Resolver) -> Result<(), NetdError> {
        let id = resolver.0.id;
        self.containers().insert(id, resolver.clone());
        let opened = self.send_open(resolver).await;
        if opened.is_err() {
            self.containers().remove(&id);
        }
        opened
    }

    /// Removes a container's resolver. Does nothing if it has none.
    ///
    /// # Errors
    /// Fails if netd does not respond. Even then, a later netd will not be told about the
    /// container.
    pub async fn close(&self, id: ContainerId) -> Result<(), NetdError> {
        self.containers().remove(&id);
        self.netd.execute(NetdRequest::DnsClose(id)).await
    }

    /// Ensures that exactly the containers in `running` have a resolver. Called once after the
    /// daemon starts.
    ///
    /// # Errors
    /// When netd does not answer.
    pub async fn reconcile(&self, running: Vec<Resolver>) -> Result<(), NetdError> {
        *self.containers() = running.into_iter().map(|one| (one.0.id, one)).collect();
        let NetdReply::DnsContainers(open) = self.netd.call(NetdRequest::DnsContainers).await?
        else {
            return Err(NetdError::Confused);
        };
        for id in open.into_iter().map(|container| container.id) {
            if !self.containers().contains_key(&id) {
                self.netd.execute(NetdRequest::DnsClose(id)).await?;
            }
        }
        self.open_all().await
    }

    /// Returns the counters of containers' DNS queries, by outcome.
    ///
    /// # Errors
    /// When netd does not answer.
    pub async fn counters(&self) -> Result<DnsCounters, NetdError> {
        match self.netd.call(NetdRequest::DnsCounters).await? {
            NetdReply::DnsCounters(counters) => Ok(counters),
            _ => Err(NetdError::Confused),
        }
    }

    /// Opens the resolvers of all known containers. A container whose namespace is gone is exiting,
    /// and does not delay the others.
    async fn open_all(&self) -> Result<(), NetdError> {
        let all: Vec<_> = self.containers().values().cloned().collect();
        for resolver in all {
            let id = resolver.0.id;
            if !self.containers().contains_key(&id) {
                continue;
            }
            match self.send_open(resolver).await {
                Ok(()) => {}
                Err(NetdError::Refused(err)) => {
                    tracing::warn!(container_id = %id, %err, "failed to open a container's DNS \
                         resolver");
                }
                Err(err) => return Err(err),
            }
            // If the resolver was closed while we were opening it, it is closed again, because its
            // sockets would keep the namespace alive.
            if !self.containers().contains_key(&id) {
                self.netd.execute(NetdRequest::DnsClose(id)).await?;
            }
        }
        Ok(())
    }

    async fn send_open(&self, (container, stack): Resolver) -> Result<(), NetdError> {
        if let Some(stack) = stack {
            self.send_if_known(NetdRequest::DnsStack(container.id, stack)).await?;
        }
        self.netd.execute(NetdRequest::DnsOpen(container)).await
    }

    /// Sends a request that an older netd does not understand. Such a netd must still keep serving
    /// all other names.
    async fn send_if_known(&self, request: NetdRequest) -> Result<(), NetdError> {
        if self.hang_ups.load(Ordering::Relaxed) >= HANG_UPS_MAX {
            return Ok(());
        }
        match self.netd.execute(request).await {
            Ok(()) => self.hang_ups.store(0, Ordering::Relaxed),
            // If netd has really exited, the next netd is sent the whole state again. A netd that
            // keeps closing the connection is too old for the request.
            Err(NetdError::Lost) => {
                if self.hang_ups.fetch_add(1, Ordering::Relaxed) + 1 == HANG_UPS_MAX {
                    tracing::warn!(
                        "netd is too old to resolve names by host name and stack: stop the `shoal \
                         netd` process, and restart the daemon"
                    );
                }
            }
            Err(NetdError::Refused(err)) => {
                tracing::warn!(%err, "netd refused the DNS records for host names and stacks");
            }
            Err(err) => return Err(err),
        }
        Ok(())
    }

    fn containers(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Resolver>> {
        self.containers.lock()
    }
}
