//! Accepts new manager addresses from a known manager. This never changes which managers are
//! trusted.

use super::state::State;
use async_trait::async_trait;
use parking_lot::Mutex;
use shoal_model::messages::relocation::{Relocation, Whereabouts};
use shoal_model::messages::session::ManagerPeer;
use shoal_model::rpc::{ErrorCode, Method, RpcError};
use shoal_model::{NodeId, NodeRole};
use shoal_transport::{Connector, Expect, IdentityHandle, PeerIdentity, RpcStream, TransportError};
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long calls are redirected to the managers' new addresses. In this time the managers must
/// elect a leader and store those addresses.
const DETOUR_LIFE: Duration = Duration::from_secs(60);

/// The new addresses that the operator has specified. They survive a restart of the manager.
#[derive(Default)]
pub(super) struct Directions {
    /// The new address that this node must advertise. It is set until the node advertises that
    /// address.
    pub(super) own: watch::Sender<Option<IpAddr>>,
    detours: Mutex<BTreeMap<NodeId, Detour>>,
}

/// Redirects calls from a Raft member's stored address to its new one for a while, because Raft
/// can't change the address of a member without a quorum.
struct Detour {
    from: SocketAddr,
    to: SocketAddr,
    until: Instant,
}

/// A manager's connector that applies the address redirects.
pub(super) struct Detouring {
    pub(super) inner: Arc<dyn Connector>,
    pub(super) directions: Arc<Directions>,
}

impl Directions {
    /// Serves [`Method::Relocate`].
    pub(super) fn answer(
        &self,
        state: &State,
        caller: Option<&PeerIdentity>,
        request: &Relocation,
    ) -> Result<Whereabouts, RpcError> {
        let member = state.require_member()?;
        let is_known = |caller: &PeerIdentity| {
            caller.role == NodeRole::Manager
                && member.managers().iter().any(|known| Expect::exactly(known).admits(caller))
        };
        if !caller.is_some_and(is_known) {
            let text = "the caller is not a manager that this node knows";
            return Err(RpcError::new(ErrorCode::PermissionDenied, text));
        }
        self.follow(state, request);
        Ok(Whereabouts { node_id: member.node_id, has_leader: member.leader_addr().is_some() })
    }

    /// Applies a relocation request. The request is ignored if this node has a session with a
    /// leader.
    pub(super) fn follow(&self, state: &State, request: &Relocation) {
        let Some(member) = state.member().filter(|it| it.leader_addr().is_none()) else { return };
        match request {
            Relocation::Ask => {}
            Relocation::Follow(named) => {
                let mut managers = member.managers();
                for manager in &mut managers {
                    manager.addr = address_of(named, manager.node_id).unwrap_or(manager.addr);
                }
                if managers != member.managers() {
                    tracing::info!(?managers, "the managers have new addresses");
                    member.agent.trust_managers(managers);
                }
            }
            Relocation::Regroup(named) => {
                let Ok((manager, own)) = state.require_manager() else { return };
                let until = Instant::now() + DETOUR_LIFE;
                let detours = manager.consensus().members().into_iter().filter_map(|it| {
                    let to = address_of(named, it.node_id)?;
                    Some((it.node_id, Detour { from: it.addr, to, until }))
                });
                *self.detours.lock() = detours.collect();
                let ip = address_of(named, own).map(|addr| addr.ip());
                self.own.send_replace(ip.filter(|ip| *ip != member.advertise.ip()));
            }
        }
    }

    fn lead(&self, addr: SocketAddr, expect: Expect) -> SocketAddr {
        let Expect::Node(node_id, _) = expect else { return addr };
        let detours = self.detours.lock();
        let detour =
            detours.get(&node_id).filter(|it| it.from == addr && Instant::now() < it.until);
        detour.map_or(addr, |detour| detour.to)
    }
}

fn address_of(managers: &[ManagerPeer], node_id: NodeId) -> Option<SocketAddr> {
    managers.iter().find(|manager| manager.node_id == node_id).map(|manager| manager.addr)
}

#[async_trait]
impl Connector for Detouring {
    fn own_identity(&self) -> IdentityHandle {
        self.inner.own_identity()
    }

    fn set_slowdown(&self, slowdown: u32) {
        self.inner.set_slowdown(slowdown);
    }

    async fn open(
        &self,
        addr: SocketAddr,
        expect: Expect,
        method: Method,
    ) -> Result<RpcStream, TransportError> {
        self.inner.open(self.directions.lead(addr, expect), expect, method).await
    }
}
