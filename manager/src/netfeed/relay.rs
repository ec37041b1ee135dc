//! Carries the feed of a node that can't reach the leader, but can reach this manager.
//!
//! Such a node has no session, so its tasks are replaced. But clients still connect to its
//! published ports and its proxy, which must forward to the current tasks.

use serde::Serialize;
use serde::de::DeserializeOwned;
use shoal_model::NodeId;
use shoal_model::messages::netstate::{NetFeedMessage, NetFeedRequest};
use shoal_model::rpc::Method;
use shoal_store::State;
use shoal_store::consensus::{Consensus, Leadership};
use shoal_transport::{Connector, Expect, RpcReceiver, RpcSender, RpcStream, StreamError};
use std::sync::Arc;
use std::time::Duration;

/// The node tries another manager if this one does not reach the leader within this time.
const OPEN_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves one [`Method::RelayedNetFeed`] stream until it ends, or another manager leads.
///
/// The stream is closed immediately unless the node is down. A node that has a session must not
/// have its feed taken over by a clone of the node, or by a stale request that it sent during an
/// election.
pub(crate) async fn serve(
    (consensus, connector): (&dyn Consensus, &dyn Connector),
    state: Arc<State>,
    node_id: NodeId,
    stream: RpcStream,
) -> Result<(), StreamError> {
    let mut leadership = consensus.leadership();
    let then = leadership.borrow_and_update().clone();
    let is_down = state.node(node_id).is_some_and(|node| node.is_down());
    drop(state);
    let (Leadership::Follower { leader: Some(leader) }, true) = (&then, is_down) else {
        return Ok(());
    };
    let opened = connector.open(leader.addr, Expect::exactly(leader), Method::ForwardedNetFeed);
    let Ok(Ok(mut upstream)) = tokio::time::timeout(OPEN_TIMEOUT, opened).await else {
        return Ok(());
    };
    upstream.send(&node_id).await?;
    let ((to_node, from_node), (to_leader, from_leader)) = (stream.split(), upstream.split());
    tokio::select! {
        ended = pass_on::<NetFeedRequest>(from_node, to_leader) => ended,
        ended = pass_on::<NetFeedMessage>(from_leader, to_node) => ended,
        _ = leadership.wait_for(|now| *now != then) => Ok(()),
    }
}

async fn pass_on<T: Serialize + DeserializeOwned + Send + Sync>(
    mut from: RpcReceiver,
    mut to: RpcSender,
) -> Result<(), StreamError> {
    while let Some(message) = from.recv::<T>().await? {
        to.send_within(super::stream::SEND_TIMEOUT, &message).await?;
    }
    Ok(())
}
