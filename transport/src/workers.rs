//! Counts each worker's connections, so that more connections do not give it more memory.

use crate::limits::Budget;
use parking_lot::{Mutex, MutexGuard};
use shoal_model::cluster::node::KeyDigest;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use tokio_util::sync::CancellationToken;

/// The owner to which a connection is charged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Holder {
    Key(KeyDigest),
    /// The peer's address, for a port that does not know the workers' keys. Counting by key would
    /// not work there, because a former manager can sign certificates for any number of keys.
    Address(IpAddr),
}

impl Holder {
    /// The most connections that this owner may have. A node has one connection to a port, and a
    /// few more while older ones finish their calls. An address gets more, because several nodes
    /// may be behind it.
    const fn connections_max(self) -> usize {
        match self {
            Self::Key(_) => 8,
            Self::Address(_) => 32,
        }
    }
}

#[derive(Default)]
pub(crate) struct Workers(Mutex<BTreeMap<Holder, Account>>);

struct Account {
    budget: Budget,
    /// The oldest first, each with the id of its connection.
    connections: VecDeque<(usize, CancellationToken)>,
}

/// Counts as one of a worker's connections until it is dropped.
pub(crate) struct ConnectionGuard<'a> {
    all: &'a Workers,
    holder: Holder,
    connection_id: usize,
    pub(crate) budget: Budget,
    pub(crate) evicted: CancellationToken,
}

impl Workers {
    /// Registers a new connection, and evicts the worker's oldest if it has too many.
    pub(crate) fn enter(&self, holder: Holder, connection_id: usize) -> ConnectionGuard<'_> {
        let mut accounts = self.lock();
        let new = || Account { budget: Budget::of_worker(), connections: VecDeque::new() };
        let Account { budget, connections } = accounts.entry(holder).or_insert_with(new);
        let evicted = CancellationToken::new();
        connections.push_back((connection_id, evicted.clone()));
        if connections.len() > holder.connections_max()
            && let Some((_, oldest)) = connections.pop_front()
        {
            oldest.cancel();
        }
        ConnectionGuard { all: self, holder, connection_id, budget: budget.clone(), evicted }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Holder, Account>> {
        self.0.lock()
    }
}

impl Drop for ConnectionGuard<'_> {
    fn drop(&mut self) {
        let mut accounts = self.all.lock();
        if let Some(account) = accounts.get_mut(&self.holder) {
            account.connections.retain(|(id, _)| *id != self.connection_id);
            if account.connections.is_empty() {
                accounts.remove(&self.holder);
            }
        }
    }
}
