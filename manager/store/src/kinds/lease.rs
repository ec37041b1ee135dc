//! Leases: the address blocks of one node in one network.

use crate::indexes::Indexes;
use crate::rules::{Rules, invalid};
use crate::state::State;
use crate::table::Indexed;
use ipnet::Ipv4Net;
use shoal_model::store::command::{ObjectKey, Rejection};
use shoal_model::{AddressLease, Network, NodeId};
use std::net::Ipv4Addr;

impl Indexed for AddressLease {
    fn add_to(&self, indexes: &mut Indexes) {
        indexes.leases_by_node.insert((self.node_id, self.network_id));
        for block in &self.blocks {
            let value = (block.prefix_len(), self.node_id);
            indexes.blocks.insert((self.network_id, block.network()), value);
        }
    }

    fn remove_from(&self, indexes: &mut Indexes) {
        indexes.leases_by_node.remove(&(self.node_id, self.network_id));
        for block in &self.blocks {
            indexes.blocks.remove(&(self.network_id, block.network()));
        }
    }
}

impl Rules for AddressLease {
    fn check(&self, state: &State, before: Option<&Self>) -> Result<(), Rejection> {
        let key = ObjectKey::Lease(self.network_id, self.node_id);
        let Some(network) = state.network(self.network_id) else {
            return Err(Rejection::NotFound(ObjectKey::Network(self.network_id)));
        };
        if state.node(self.node_id).is_none() {
            return Err(Rejection::NotFound(ObjectKey::Node(self.node_id)));
        }
        if self.blocks.is_empty() {
            return Err(invalid(key, "a lease without blocks must be removed instead"));
        }
        let mut free_from = 0;
        for block in &self.blocks {
            if *block != block.trunc() || !network.subnets.ipv4.contains(block) {
                return Err(invalid(key, format!("block {block} is outside the network's subnet")));
            }
            if u64::from(block.network().to_bits()) < free_from {
                return Err(invalid(key, format!("block {block} is listed twice")));
            }
            free_from = u64::from(block.broadcast().to_bits()) + 1;
            check_block(state, network, self.node_id, *block)?;
        }
        before.map_or(Ok(()), |before| check_given_back(state, before, self))
    }

    fn removal_obstacle(&self, state: &State) -> Option<&'static str> {
        self.blocks
            .iter()
            .any(|block| check_unused(state, self, *block, |_| false).is_err())
            .then_some("addresses of the lease are in use")
    }
}

/// Checks that no other owner has an address in the block.
fn check_block(
    state: &State,
    network: &Network,
    node_id: NodeId,
    block: Ipv4Net,
) -> Result<(), Rejection> {
    let key = ObjectKey::Lease(network.id, node_id);
    let around = state.block_of(network.id, block.network());
    let within = state
        .blocks_from(network.id, block.network())
        .take_while(|(other, _)| other.network() <= block.broadcast());
    let other = around.into_iter().chain(within);
    if let Some((other, holder)) = other.into_iter().find(|(_, holder)| *holder != node_id) {
        return Err(invalid(key, format!("block {block} overlaps {other} of node `{holder}`")));
    }
    match state.vips_in(network.id, block).next() {
        Some((address, service)) => {
            Err(invalid(key, format!("{address} in block {block} belongs to service `{service}`")))
        }
        None => Ok(()),
    }
}

/// Checks that the addresses dropped from the lease are unused.
fn check_given_back(
    state: &State,
    before: &AddressLease,
    after: &AddressLease,
) -> Result<(), Rejection> {
    for block in before.blocks.difference(&after.blocks) {
        check_unused(state, before, *block, |address| {
            after.blocks.iter().any(|kept| kept.contains(&address))
        })?;
    }
    Ok(())
}

fn check_unused(
    state: &State,
    lease: &AddressLease,
    block: Ipv4Net,
    kept: impl Fn(Ipv4Addr) -> bool,
) -> Result<(), Rejection> {
    let mut used = state.endpoints_in(lease.network_id, block);
    match used.find(|(address, _)| !kept(*address)) {
        Some((address, _)) => Err(invalid(
            ObjectKey::Lease(lease.network_id, lease.node_id),
            format!("address {address} is in use"),
        )),
        None => Ok(()),
    }
}
