//! Moves a node to its machine's new address, and notifies the nodes that have lost contact with
//! their managers. `clones` decides whether the machine may keep the node's identity.

use super::context::Context;
use super::record::{FormerAddress, NodeRecord};
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use shoal_model::messages::relocation::{Relocation, Whereabouts};
use shoal_model::rpc::Method;
use shoal_model::{Node, NodeId, NodeState};
use shoal_transport::{Expect, call};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::time::Duration;

/// The longest time for one node's answer.
const RELOCATION_DEADLINE: Duration = Duration::from_secs(2);

/// The addresses at which nodes have responded. They may differ from the addresses in the store.
pub(super) type Sightings = BTreeMap<NodeId, SocketAddr>;

/// Sets the record's advertised address to `ip`. The change takes effect at the member's next
/// start.
pub(super) fn move_to(node: &Context, record: &mut NodeRecord, ip: IpAddr) {
    let old = record.advertise;
    record.advertise.set_ip(ip);
    node.claim(record);
    if old.ip() == ip {
        return;
    }
    tracing::warn!(from = %old.ip(), to = %ip, "this node has a new address");
    let listen = record.listen.ip();
    if listen.is_unspecified() {
        if ip.is_ipv6() {
            record.listen.set_ip(Ipv6Addr::UNSPECIFIED.into());
        }
    } else if listen == old.ip() || !node.has_address(listen) {
        record.listen.set_ip(record.local_addr.unwrap_or(ip));
    }
    record.data_path_addr.take_if(|addr| !node.has_address(*addr));
    let former = FormerAddress { addr: old, is_presumed_off: false };
    record.former = (!node.has_address(old.ip())).then_some(former);
}

/// Returns whether a manager that is the leader at a new address may adopt that address
/// automatically, once nothing responds at its old address.
pub(super) async fn is_unopposed(node: &Context, record: &NodeRecord) -> bool {
    let Ok((manager, own)) = node.state.get().require_manager() else { return false };
    // It is not enough that nothing responds at the old address, because a firewall may hide the
    // original from a clone. So the hardware id must match too, if one is recorded.
    let is_same_machine = record.hardware_id.is_none() || record.hardware_id == node.hardware_id();
    if manager.leader() != Some(own) || !is_same_machine {
        return false;
    }
    if manager.store().view().nodes().count() == 1 {
        return true;
    }
    if !record.advertises_own_address() {
        return false;
    }
    let answers = tell(node, &Sightings::new(), &Relocation::Ask, |_| true).await;
    !answers.is_empty() && answers.iter().all(|answer| !answer.has_leader)
}

/// If this node is the leader, sends the managers' addresses to its own agent and to the nodes that
/// are not ready.
pub(super) async fn call_back(node: &Context) {
    let Ok((manager, own)) = node.state.get().require_manager() else { return };
    if manager.leader() == Some(own) {
        let request = Relocation::Follow(manager.managers());
        node.directions.follow(&node.state.get(), &request);
        tell(node, &Sightings::new(), &request, |it| it.status.state != NodeState::Ready).await;
    }
}

/// Sends the request to the other nodes that `wanted` selects, and returns the responses received.
pub(super) async fn tell(
    node: &Context,
    sightings: &Sightings,
    request: &Relocation,
    wanted: fn(&Node) -> bool,
) -> Vec<Whereabouts> {
    let mut asked = Vec::new();
    if let Ok((manager, own)) = node.state.get().require_manager() {
        for other in manager.store().view().nodes().filter(|it| it.id != own && wanted(it)) {
            let stored = other.description.as_ref().and_then(|it| it.control_addr);
            let Some(addr) = sightings.get(&other.id).copied().or(stored) else { continue };
            let expect = Expect::Node(other.id, Some(other.public_key_digest));
            asked.push(send(node, addr, expect, request).boxed());
        }
    }
    join_all(asked).await.into_iter().flatten().collect()
}

pub(super) async fn send(
    node: &Context,
    addr: SocketAddr,
    expect: Expect,
    request: &Relocation,
) -> Option<Whereabouts> {
    let calls = node.state.get().ports()?.calls();
    call(&*calls, addr, expect, Method::Relocate, request, RELOCATION_DEADLINE).await.ok()
}
