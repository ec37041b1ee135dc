//! Hands the streams of the control port to the manager, if one runs.

use super::state::SharedState;
use super::whereabouts::Directions;
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use shoal_model::messages::relocation::Relocation;
use shoal_model::primitives::id::BootId;
use shoal_model::rpc::{Access, ErrorCode, Method, RpcError};
use shoal_transport::{Peer, PeerIdentity, RpcHandler, RpcStream};
use std::sync::Arc;
use tokio::runtime::Handle;

/// Serves the control port. Only Raft messages are processed directly on the real-time thread that
/// receives them. All other requests move to the ordinary runtime.
pub(super) struct ControlHandler {
    pub(super) state: SharedState,
    pub(super) directions: Arc<Directions>,
    pub(super) boot: BootId,
    pub(super) ordinary: Handle,
}

impl ControlHandler {
    async fn relocate(&self, peer: Peer, mut stream: RpcStream) {
        if let Ok(Some(request)) = stream.recv::<Relocation>().await {
            let answer =
                self.directions.answer(&self.state.get(), peer.identity.as_ref(), &request);
            // The error is ignored, because a caller that has disconnected needs no reply.
            drop(stream.reply(&answer).await);
        }
    }

    /// Replies with this machine's boot id if the caller has the same node key, so that the caller
    /// can detect that it is a clone.
    async fn name_boot(&self, peer: Peer, mut stream: RpcStream) {
        let own = self.state.get().member().and_then(|member| member.ports.identity().current());
        let has_same_key = own
            .zip(peer.identity)
            .is_some_and(|(own, caller)| own.peer().public_key_digest == caller.public_key_digest);
        let refusal = || {
            RpcError::new(
                ErrorCode::NotFound,
                "this machine does not have the same node identity as the caller",
            )
        };
        if stream.recv::<()>().await.is_ok() {
            // The error is ignored, because a caller that has disconnected needs no reply.
            drop(stream.reply(&has_same_key.then_some(self.boot).ok_or_else(refusal)).await);
        }
    }
}

#[async_trait]
impl RpcHandler for ControlHandler {
    async fn handle(&self, peer: Peer, method: Method, stream: RpcStream) {
        if method == Method::Boot {
            return self.name_boot(peer, stream).await;
        }
        if method == Method::Relocate {
            return self.relocate(peer, stream).await;
        }
        let Some(manager) = self.state.manager() else {
            // `RaftAppend` gets no reply. Raft's replies can't carry the error "not a manager", and
            // the leader would report such a reply as damaged.
            if method == Method::RaftAppend {
                return;
            }
            return refuse(stream, "this node is not a manager").await;
        };
        match method {
            Method::RaftAppend
            | Method::RaftVote
            | Method::RaftPreVote
            | Method::RaftTransferLeader => manager.handle(peer, method, stream).await,
            _ => {
                let work = async move { manager.handle(peer, method, stream).await };
                if shoal_spawn::spawn_on(&self.ordinary, work).await.is_err() {
                    tracing::debug!(?method, "a call was cancelled by shutdown");
                }
            }
        }
    }

    fn rights(&self, caller: &PeerIdentity) -> Access {
        self.state.manager().map_or(Access::Certificate, |manager| manager.rights(caller))
    }

    fn slowdown(&self) -> u32 {
        self.state.manager().map_or(1, |manager| manager.slowdown())
    }

    fn rights_changed(&self, held: Access) -> BoxFuture<'static, ()> {
        self.state.rights_changed(held)
    }

    fn refused(&self, caller: &PeerIdentity, method: Method) {
        if let Some(manager) = self.state.manager() {
            manager.refused(caller, method);
        }
    }
}

/// Replies with an error saying that this node can't serve the request.
async fn refuse(mut stream: RpcStream, why: &str) {
    let error = RpcError::new(ErrorCode::NotLeader, why);
    // The error is ignored, because a caller that has disconnected needs no reply.
    drop(stream.reply::<()>(&Err(error)).await);
}
