//! The one place where a call is checked against the access table.

use crate::identity::PeerIdentity;
use crate::limits::{Budget, CallLimits, Permissions};
use crate::rpc::RpcHandler;
use crate::stream::RpcStream;
use shoal_model::NodeRole;
use shoal_model::rpc::{Access, Method};
use std::sync::{Arc, OnceLock};

/// The peer of one incoming connection. Clones refer to the same peer.
#[derive(Clone)]
pub struct Caller(Arc<Inner>);

struct Inner {
    handler: Arc<dyn RpcHandler>,
    identity: Option<PeerIdentity>,
    /// The memory budget that is used while the peer is not a node.
    own_budget: Budget,
    /// The memory budget that all connections of a worker share.
    worker_budget: OnceLock<Budget>,
}

impl std::fmt::Debug for Caller {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Caller").field("identity", &self.0.identity).finish_non_exhaustive()
    }
}

impl Caller {
    /// A caller of `handler` that has shown a certificate with `identity`, or none.
    pub fn new(handler: Arc<dyn RpcHandler>, identity: Option<PeerIdentity>) -> Self {
        let own_budget = Budget::of_unauthenticated();
        let worker_budget = OnceLock::new();
        Self(Arc::new(Inner { handler, identity, own_budget, worker_budget }))
    }

    pub(crate) fn identity(&self) -> Option<&PeerIdentity> {
        self.0.identity.as_ref()
    }

    pub(crate) fn share_budget(&self, budget: &Budget) {
        self.0.worker_budget.get_or_init(|| budget.clone());
    }

    pub(crate) fn rights(&self) -> Access {
        self.identity().map_or(Access::Open, |identity| {
            let cap = match identity.role {
                NodeRole::Worker => Access::Node,
                NodeRole::Manager => Access::Member,
            };
            self.0.handler.rights(identity).min(cap)
        })
    }

    /// Whether the peer may call `method` now. The handler is notified of a refusal.
    pub fn may_call(&self, method: Method) -> bool {
        let may = self.rights() >= method.access();
        if !may && let Some(identity) = self.identity() {
            self.0.handler.refused(identity, method);
        }
        may
    }

    /// Makes `stream` check the caller's rights, budget and deadlines for each frame that arrives.
    pub fn guard(&self, method: Method, stream: RpcStream) -> RpcStream {
        let caller = self.clone();
        let limits = CallLimits::for_request(method.access(), move || caller.permissions());
        stream.with_limits(Some(limits))
    }

    fn permissions(&self) -> Permissions {
        let rights = self.rights();
        let budget = match rights {
            Access::Open | Access::Certificate => Some(&self.0.own_budget),
            Access::Node => Some(self.0.worker_budget.get_or_init(Budget::of_worker)),
            Access::Manager | Access::Member => None,
        };
        Permissions { rights, budget: budget.cloned() }
    }
}
