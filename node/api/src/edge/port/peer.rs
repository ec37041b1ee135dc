//! The client of one connection to the access port, and the login that its open request relies on.

use crate::error::{ApiError, ApiResult};
use crate::ops::ControlOps;
use futures_util::future::OptionFuture;
use parking_lot::Mutex;
use shoal_model::access::{Authenticated, CredentialDigest};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// The divisor for the connection limit of one identity, which may use a quarter of all
/// connections.
const IDENTITY_SHARE: usize = 4;
/// The divisor for the connections reserved for admins, which are an eighth of all logged-in
/// connections.
const ADMIN_SHARE: usize = 8;

/// The client of one connection.
pub(super) struct Peer {
    pub(super) address: SocketAddr,
    /// The digest of the certificate whose key the client has used in the handshake.
    pub(super) certificate: Option<CredentialDigest>,
    /// Cancelled at the first request with a valid credential.
    pub(super) logged_in: CancellationToken,
    /// The login of the latest request. Tracking one login is enough, because in HTTP/1.1 a request
    /// begins only after the previous response has ended.
    login: watch::Sender<Option<Authenticated>>,
    slot: Mutex<Option<Slot>>,
}

impl Peer {
    pub(super) fn new(address: SocketAddr, certificate: Option<CredentialDigest>) -> Self {
        Self {
            address,
            certificate,
            logged_in: CancellationToken::new(),
            login: watch::Sender::new(None),
            slot: Mutex::new(None),
        }
    }

    /// Records the login of a new request, and counts the connection against that identity's limit.
    pub(super) fn log_in(&self, login: &Authenticated, slots: &Arc<Slots>) -> ApiResult<()> {
        let (name, mut slot) = (login.access.name(), self.slot.lock());
        if slot.as_ref().is_none_or(|held| held.name != name) {
            *slot = Some(slots.take(name, login.access.is_admin())?);
        }
        self.login.send_if_modified(|latest| latest.replace(login.clone()).as_ref() != Some(login));
        self.logged_in.cancel();
        Ok(())
    }

    /// Completes once the login of the latest request is no longer valid.
    pub(super) async fn login_ended(&self, control: &dyn ControlOps) {
        let mut logins = self.login.subscribe();
        loop {
            let latest = logins.borrow_and_update().clone();
            let ended = OptionFuture::from(latest.map(|login| control.login_ended(login)));
            tokio::select! {
                Some(()) = ended => return,
                _ = logins.changed() => {}
            }
        }
    }
}

/// Counts the connections of logged-in clients. Unauthenticated clients and the daemon's sockets
/// have separate limits.
pub(super) struct Slots {
    connections_max: usize,
    held: Mutex<BTreeMap<String, usize>>,
}

struct Slot {
    all: Arc<Slots>,
    name: String,
}

impl Slots {
    pub(super) fn new(connections_max: usize) -> Self {
        Self { connections_max, held: Mutex::default() }
    }

    fn take(self: &Arc<Self>, name: &str, is_admin: bool) -> ApiResult<Slot> {
        let mut held = self.held.lock();
        let own = held.get(name).copied().unwrap_or(0);
        if own >= self.connections_max / IDENTITY_SHARE {
            return Err(ApiError::unavailable(format!(
                "`{name}` has {own} connections to this manager: close some of its tabs, \
                 terminals and followed logs"
            )));
        }
        let kept = if is_admin { 0 } else { self.connections_max / ADMIN_SHARE };
        let most = self.connections_max - kept;
        if held.values().sum::<usize>() >= most {
            return Err(ApiError::unavailable(format!(
                "this manager's access port is at its limit of {most} connections: try again later"
            )));
        }
        held.insert(name.to_owned(), own + 1);
        Ok(Slot { all: Arc::clone(self), name: name.to_owned() })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut held = self.all.held.lock();
        if let Some(count) = held.remove(&self.name).filter(|count| *count > 1) {
            held.insert(self.name.clone(), count - 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_identity_cannot_take_all_connections_nor_the_team_those_of_admins() {
        let slots = Arc::new(Slots::new(8));
        let take_all = |name: &str| {
            Vec::from_iter((0..9).filter_map(|_| slots.take(name, name == "admin").ok()))
        };
        let held = ["a", "b", "c", "d", "e", "admin"].map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [2, 2, 2, 1, 0, 1]);
        drop(held);
        assert!(slots.held.lock().is_empty());
    }
}
