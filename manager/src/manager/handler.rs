//! Routes the streams of the control port.

use super::ManagerHandle;
use super::bootstrap::FIRST_RAFT_ID;
use crate::loops::volume_stream::serve as serve_volumes;
use crate::netfeed::relay;
use async_trait::async_trait;
use futures_util::future::BoxFuture;
use shoal_model::NodeRole;
use shoal_model::rpc::{Access, ErrorCode, Method, RpcError};
use shoal_store::{State, role_now};
use shoal_transport::{Peer, PeerIdentity, RpcHandler, RpcStream, StreamError};

#[async_trait]
impl RpcHandler for ManagerHandle {
    async fn handle(&self, peer: Peer, method: Method, stream: RpcStream) {
        let addr = peer.addr;
        // A broken stream only affects its caller, which already sees the failure.
        if let Err(err) = self.route(peer, method, stream).await {
            tracing::debug!(%addr, ?method, err = &err as &dyn std::error::Error, "a call ended early");
        }
    }

    fn rights(&self, caller: &PeerIdentity) -> Access {
        let view = self.store().view();
        match view.node(caller.node_id) {
            Some(node) if node.public_key_digest != caller.public_key_digest => Access::Certificate,
            _ if self.parts.raft.roster().admits(caller) => Access::Member,
            Some(node) if role_now(node) == NodeRole::Manager => Access::Manager,
            Some(_) => Access::Node,
            None => Access::Certificate,
        }
    }

    fn slowdown(&self) -> u32 {
        self.store().view().slowdown()
    }

    fn rights_changed(&self, held: Access) -> BoxFuture<'static, ()> {
        let mut joins = self.parts.node_joined.subscribe();
        let mut roles = self.parts.roles_changed.subscribe();
        let mut members = self.parts.raft.roster().subscribe();
        // The future owns a handle, so that the channels stay open while it waits.
        let handle = self.clone();
        Box::pin(async move {
            tokio::select! {
                _ = roles.changed() => {}
                // Workers don't wait for joins. A join doesn't change their permissions, and must
                // not wake thousands of them.
                _ = joins.changed(), if held != Access::Node => {}
                _ = members.changed() => {}
            }
            drop(handle);
        })
    }

    fn refused(&self, caller: &PeerIdentity, method: Method) {
        if method.access() == Access::Member && caller.role == NodeRole::Manager {
            self.parts.raft.roster().doubt();
            // Check leadership before reading the store, because only a leader's store contains all
            // entries of its log.
            let is_leader = self.consensus().leadership().borrow().is_leader();
            if is_leader && proves_lost_history(&self.store().view(), caller) {
                self.parts.raft.abandon_log();
            }
        }
    }
}

/// Whether a Raft call from `caller`, who has a manager's certificate, proves that `state` has gone
/// back in time. That happens when the machine is reverted to a cloud provider's snapshot.
///
/// The call is proof if `state` has never had a second manager. Nobody else can then have the
/// root's key, so the certificate was issued from a later state. Otherwise a former manager could
/// have forged it. So could the managers from before a recovery, which shows as a raised last Raft
/// id.
pub(super) fn proves_lost_history(state: &State, caller: &PeerIdentity) -> bool {
    let has_had_one_manager = state.cluster().is_some_and(|cluster| {
        cluster.last_raft_id == FIRST_RAFT_ID.0 && cluster.former_managers.is_empty()
    });
    has_had_one_manager
        && state.node(caller.node_id).is_none_or(|node| role_now(node) != NodeRole::Manager)
}

impl ManagerHandle {
    async fn route(
        &self,
        peer: Peer,
        method: Method,
        mut stream: RpcStream,
    ) -> Result<(), StreamError> {
        let parts = &self.parts;
        let caller = peer.identity.as_ref().map(|identity| identity.node_id);
        match (method, caller) {
            (Method::Join, _) => parts.ca.serve_join(&peer, stream).await,
            (Method::Readmit | Method::RenewCertificate, _) => {
                parts.ca.serve_renewal(&peer, stream).await
            }
            (
                Method::RaftAppend
                | Method::RaftVote
                | Method::RaftSnapshot
                | Method::RaftTransferLeader
                | Method::RaftPreVote
                | Method::RaftLogLost
                | Method::RaftMembers,
                _,
            ) => {
                parts.raft.handle_rpc(peer, method, stream).await;
                Ok(())
            }
            (Method::Session, _) => {
                parts.dispatcher.handle(peer, stream).await;
                Ok(())
            }
            (Method::AdmitMachine, _) => parts.dispatcher.admit_machine(peer, stream).await,
            (Method::ProlongLease, Some(caller)) => {
                parts.dispatcher.prolong_lease(caller, stream).await
            }
            (Method::Leave, Some(caller)) => parts.control.serve_leave(caller, stream).await,
            (Method::RaftJoin, Some(caller)) => parts.roles.serve_raft_join(caller, stream).await,
            (Method::RaftRejoin, Some(caller)) => {
                parts.roles.serve_raft_rejoin(caller, stream).await
            }
            (Method::Control, Some(caller)) => parts.control.serve(caller, stream).await,
            (Method::ControlWatch, Some(_)) => parts.control.serve_watch(stream).await,
            (Method::ControlForward, Some(caller)) => {
                parts.control.serve_forwarded(caller, stream).await
            }
            (Method::Attach, Some(caller)) => parts.control.serve_attach(caller, stream).await,
            (Method::Images, Some(caller)) => parts.images.serve(caller, stream).await,
            (Method::VolumeFeed, Some(caller)) => {
                serve_volumes(&parts.context, caller, stream).await
            }
            (Method::NetFeed, _) => {
                parts.context.netfeeds.handle(&*parts.context.consensus, peer, stream).await;
                Ok(())
            }
            (Method::RelayedNetFeed, Some(caller)) => {
                let calls = (&*parts.context.consensus, parts.control.connector());
                relay::serve(calls, parts.context.store.view(), caller, stream).await
            }
            (Method::ForwardedNetFeed, Some(_)) => {
                let node_id = stream.recv().await?;
                parts.context.netfeeds.serve(&*parts.context.consensus, node_id, stream).await;
                Ok(())
            }
            (_, Some(_)) => {
                let reason = "logs, reports, images and volumes are served at a node's bulk port";
                stream.reply::<()>(&Err(RpcError::new(ErrorCode::InvalidArgument, reason))).await
            }
            // The access table rejects callers without a certificate before this point.
            (_, None) => {
                let error = RpcError::new(ErrorCode::PermissionDenied, "a certificate is required");
                stream.reply::<()>(&Err(error)).await
            }
        }
    }
}
