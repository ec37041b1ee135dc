//! Rules about addresses and ports that several kinds of objects share.
//!
//! Each address in a network has one owner: either a task or container, within a block that its
//! node has leased, or a service, outside all blocks. Planners read a view that may be stale, so
//! the final decision is made here. The only shared addresses are those that a task
//! [inherits](inherits_addresses) from its predecessor, until the predecessor has ended.

use super::state::State;
use super::tasks::holds_node;
use shoal_model::cluster::level;
use shoal_model::messages::netstate::EndpointId;
use shoal_model::network::{Endpoint, Network};
use shoal_model::spec::{PortConfig, PublishMode};
use shoal_model::{NetworkId, NodeId, ServiceId, Task, TaskState};
use std::net::Ipv4Addr;

/// Why a task, a container or a service can't have its addresses.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("the ingress network does not exist")]
    NoIngress,
    #[error("its endpoints are not in the networks of its spec")]
    OtherNetworks,
    #[error("network `{network_id}` no longer exists")]
    NetworkGone { network_id: NetworkId },
    #[error("{address} is not a usable host address")]
    Unusable { address: Ipv4Addr },
    #[error("{address} has a mismatched IPv6 address")]
    Ipv6Mismatch { address: Ipv4Addr },
    #[error("address {address} is in use by {other:?}")]
    InUse { address: Ipv4Addr, other: EndpointId },
    #[error("address {address} is not leased to the node")]
    NotLeased { address: Ipv4Addr },
    #[error("virtual IP {address} belongs to service `{holder}`")]
    OfService { address: Ipv4Addr, holder: ServiceId },
    #[error("address {address} is leased to node `{node}`")]
    Leased { address: Ipv4Addr, node: NodeId },
}

/// Checks that a task is assigned exactly the endpoints that it needs.
pub(crate) fn check_endpoints(
    state: &State,
    task: &Task,
    node_id: NodeId,
    endpoints: &[Endpoint],
) -> Result<(), AddressError> {
    if endpoints.is_empty() && !task.needs_network() {
        return Ok(());
    }
    let wanted = state.networks_on(task, node_id).ok_or(AddressError::NoIngress)?;
    let wanted = wanted.iter().map(|attachment| attachment.network_id);
    if !wanted.eq(endpoints.iter().map(|endpoint| endpoint.network_id)) {
        return Err(AddressError::OtherNetworks);
    }
    endpoints.iter().try_for_each(|endpoint| {
        let holder = match state.endpoint_at(endpoint.network_id, endpoint.ipv4) {
            Some(other @ EndpointId::Task(id))
                if inherits_addresses(state, task)
                    && state.tasks_beside(task).any(|old| old.id == id) =>
            {
                other
            }
            _ => EndpointId::Task(task.id),
        };
        check_endpoint(state, endpoint, node_id, holder)
    })
}

/// Whether a task inherits the addresses that its slot had on the same node. This matters because
/// databases remember the addresses of their peers. A task that writes a volume starts only after
/// the other tasks of its slot on that node have ended, so it can be given their addresses while it
/// waits. A service whose old and new tasks share volumes during an update is not a database, and
/// its tasks may overlap.
pub fn inherits_addresses(state: &State, task: &Task) -> bool {
    state.feature_level() >= level::V0_4
        && task.slot != 0
        && task.one_off.is_none()
        && task.spec.written_volumes().next().is_some()
        && !state.service(task.service_id).is_some_and(|it| it.shares_written_volumes())
        && (task.desired == TaskState::Ready || !state.tasks_beside(task).any(holds_node))
}

/// The task that still uses the addresses that `task` has inherited.
pub fn address_owner<'a>(state: &'a State, task: &'a Task) -> Option<&'a Task> {
    let shares = |other: &Task| {
        let mut own = task.endpoints.iter().map(|it| (it.network_id, it.ipv4));
        own.any(|own| held_endpoints(other).iter().any(|it| (it.network_id, it.ipv4) == own))
    };
    let rank = |task: &Task| {
        (task.status.state.max(TaskState::Ready), task.desired == TaskState::Running, task.id)
    };
    task.volumes.first()?;
    state.tasks_beside(task).find(|other| rank(other) > rank(task) && shares(other))
}

pub(crate) fn check_endpoint(
    state: &State,
    endpoint: &Endpoint,
    node_id: NodeId,
    holder: EndpointId,
) -> Result<(), AddressError> {
    let network_id = endpoint.network_id;
    let address = endpoint.ipv4;
    let network = state.network(network_id).ok_or(AddressError::NetworkGone { network_id })?;
    if is_reserved(network, address) {
        return Err(AddressError::Unusable { address });
    }
    if endpoint.ipv6 != network.subnets.ipv6_of(address) {
        return Err(AddressError::Ipv6Mismatch { address });
    }
    if let Some(other) = state.endpoint_at(network_id, address)
        && other != holder
    {
        return Err(AddressError::InUse { address, other });
    }
    match state.block_of(network_id, address) {
        Some((_, node)) if node == node_id => Ok(()),
        Some(_) | None => Err(AddressError::NotLeased { address }),
    }
}

/// Whether an address is never given to a task, container or service: the network address, the
/// gateway address, or the last address.
pub fn is_reserved(network: &Network, address: Ipv4Addr) -> bool {
    let subnets = &network.subnets;
    let of_gateway =
        subnets.gateway_ipv6.is_some() && subnets.ipv6_of(address) == subnets.gateway_ipv6;
    address == subnets.ipv4.network()
        || address == subnets.ipv4.broadcast()
        || address == subnets.gateway
        || of_gateway
}

/// Whether two services can't both publish these ports. A port published on every node conflicts
/// with any other use of that port.
pub fn clash(ours: &PortConfig, theirs: &PortConfig) -> bool {
    let same_port = ours.published != 0
        && (ours.protocol, ours.published) == (theirs.protocol, theirs.published);
    let everywhere = ours.mode == PublishMode::Ingress || theirs.mode == PublishMode::Ingress;
    same_port && everywhere && share_address(ours, theirs)
}

/// Whether two ports are published on a common address.
pub fn share_address(ours: &PortConfig, theirs: &PortConfig) -> bool {
    ours.addrs.is_empty()
        || theirs.addrs.is_empty()
        || ours.addrs.iter().any(|ours| {
            theirs.addrs.iter().any(|theirs| ours.contains(theirs) || theirs.contains(ours))
        })
}

/// The addresses that a task occupies.
pub(crate) fn held_endpoints(task: &Task) -> &[Endpoint] {
    if holds_node(task) { &task.endpoints } else { &[] }
}
