//! The nodes that a query for events or logs goes to, and how long it waits for each.

use crate::cluster::no_answer;
use crate::state::Api;
use futures_util::stream::{self, BoxStream, StreamExt as _};
use shoal_model::rpc::RpcError;
use shoal_model::{Node, NodeId};
use shoal_wire::v1::event::SilentNode;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// A node's answer.
pub(super) type Answer<T> = BoxStream<'static, Result<T, RpcError>>;

/// A node, which may be this one.
#[derive(Default)]
pub(super) struct Peer {
    /// `None` outside of a cluster.
    pub(super) id: Option<NodeId>,
    pub(super) name: String,
    pub(super) is_own: bool,
    pub(super) is_manager: bool,
}

/// Returns all nodes that this manager knows, even without a quorum. On a daemon that is not a
/// manager, returns only the local node.
pub(super) fn all(api: &Api) -> Vec<Arc<Peer>> {
    let own = api.lifecycle.local().node_id;
    let peer = |node: Node| Peer {
        id: Some(node.id),
        name: node.display_name(),
        is_own: Some(node.id) == own,
        is_manager: node.manager.is_some(),
    };
    let mut peers: Vec<_> = api.control.known_nodes().into_iter().map(peer).collect();
    if !peers.iter().any(|peer| peer.is_own) {
        let name = api.status.settings().hostname.clone();
        peers.push(Peer { id: own, name, is_own: true, ..Peer::default() });
    }
    peers.into_iter().map(Arc::new).collect()
}

/// A node's name, or its id if it is not among `peers`.
pub(super) fn name(peers: &[Arc<Peer>], id: NodeId) -> String {
    let peer = peers.iter().find(|peer| peer.id == Some(id));
    peer.map_or_else(|| id.to_string(), |peer| peer.name.clone())
}

pub(super) fn silent(id: Option<NodeId>, name: String, err: &RpcError) -> SilentNode {
    let node_id = id.map(|id| id.to_string()).unwrap_or_default();
    SilentNode { node_id, node: name, error: err.message.clone() }
}

/// Limits the total time spent waiting for a node's response stream to `most`. Each item adds
/// `per_item` back to the remaining time. The stream ends at its first error, or with a timeout
/// error. A merge waits for the slowest node, so this keeps one node from stalling all others.
pub(super) fn within<T: Send + 'static>(
    answer: Answer<T>,
    most: Duration,
    per_item: Duration,
) -> Answer<T> {
    let next = move |state: Option<(Answer<T>, Duration)>| async move {
        let (mut answer, left) = state?;
        let begun = Instant::now();
        let item = timeout(left, answer.next()).await;
        let item = item.unwrap_or_else(|_| Some(Err(no_answer("it responds too slowly"))))?;
        let left = most.min(left.saturating_sub(begun.elapsed()) + per_item);
        let rest = item.is_ok().then_some((answer, left));
        Some((item, rest))
    };
    stream::unfold(Some((answer, most)), next).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_node_that_drips_its_answer_is_cut_off() {
        let drip = |()| tokio::time::sleep(Duration::from_millis(10));
        let answer = stream::repeat(()).then(drip).map(Ok).boxed();
        let items: Vec<_> =
            within(answer, Duration::from_millis(50), Duration::ZERO).collect().await;
        assert!(items.last().unwrap().is_err());
    }
}
