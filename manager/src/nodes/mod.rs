//! Resolves node addresses for callers that query nodes through [`shoal_transport::query::Nodes`].
//!
//! Address, key and state come from this manager's local copy of the store, which needs no quorum.
//! A full disk may be the reason that quorum was lost, and the user must still be able to find that
//! disk and free space on it.

use shoal_model::messages::images::ImagePeer;
use shoal_model::rpc::{ErrorCode, RpcError};
use shoal_model::{Node, NodeId, NodeState};
use shoal_store::Store;
use shoal_transport::Expect;
use shoal_transport::query::{Directory, Location};
use std::net::{Ipv4Addr, SocketAddr};

/// Returns a node's mesh address, if this machine has a route to it.
pub type MeshAddresses = Box<dyn Fn(NodeId) -> Option<Ipv4Addr> + Send + Sync>;

pub(crate) struct StoreDirectory {
    pub(crate) store: Store,
    pub(crate) mesh: MeshAddresses,
}

impl Directory for StoreDirectory {
    fn locate(&self, node_id: NodeId, even_if_down: bool) -> Result<Location, RpcError> {
        let state = self.store.view();
        let unknown = || unavailable("it is not known to this manager: try again");
        locate(state.node(node_id).ok_or_else(unknown)?, (self.mesh)(node_id), even_if_down)
    }
}

/// The node as a destination for an image transfer. `None` if it is down, or its address is not
/// known.
pub fn image_target(node: &Node) -> Option<ImagePeer> {
    let addr = bulk_addr(node, false).ok()?;
    Some(ImagePeer { node_id: node.id, addr, origin: false, key: Some(node.public_key_digest) })
}

/// Returns the addresses at which to query a node. Its mesh address is tried second, and is the
/// only way to reach a node behind a NAT.
fn locate(node: &Node, mesh: Option<Ipv4Addr>, even_if_down: bool) -> Result<Location, RpcError> {
    let direct = bulk_addr(node, even_if_down)?;
    let mut addrs = vec![direct];
    addrs.extend(mesh.map(|ip| SocketAddr::new(ip.into(), direct.port())));
    Ok(Location { addrs, expect: Expect::Node(node.id, Some(node.public_key_digest)) })
}

fn bulk_addr(node: &Node, even_if_down: bool) -> Result<SocketAddr, RpcError> {
    if node.status.state == NodeState::Down && !even_if_down {
        return Err(unavailable("it is down"));
    }
    let addr = node.description.as_ref().and_then(|description| description.bulk_addr);
    addr.ok_or_else(|| unavailable("its address is not known"))
}

fn unavailable(message: &str) -> RpcError {
    RpcError::new(ErrorCode::Unavailable, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::{NodeDescription, testing};

    #[test]
    fn a_node_that_is_down_is_only_asked_by_a_question_that_says_so() {
        let direct = SocketAddr::from(([192, 0, 2, 1], 2378));
        let mut node = testing::ready_node(NodeId::from_bits(1));
        node.description = Some(NodeDescription { bulk_addr: Some(direct), ..Default::default() });
        node.status.state = NodeState::Down;
        assert_eq!(locate(&node, None, false).unwrap_err().message, "it is down");
        assert!(image_target(&node).is_none());

        let found = locate(&node, Some([10, 1, 0, 1].into()), true).unwrap();
        assert_eq!(found.addrs, [direct, ([10, 1, 0, 1], 2378).into()]);
        assert_eq!(found.expect, Expect::Node(node.id, Some(node.public_key_digest)));
    }
}
