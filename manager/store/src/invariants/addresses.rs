//! Each address in a network belongs to at most one task, container or service. Each mesh address
//! belongs to at most one node.

use crate::networks::{address_owner, held_endpoints};
use crate::state::State;
use shoal_model::{Task, TaskState};
use std::collections::BTreeMap;
use std::net::IpAddr;

pub(super) fn check(state: &State) -> Vec<String> {
    // Of the tasks of a slot that share an address, at most one may have been told to start.
    let waits = |task: &Task| {
        task.desired != TaskState::Running
            && task.status.state <= TaskState::Ready
            && address_owner(state, task).is_some()
    };
    let tasks = state.tasks().filter(|task| !waits(task)).flat_map(|task| {
        let addresses = held_endpoints(task).iter();
        addresses
            .map(|endpoint| (endpoint.network_id, endpoint.ipv4, format!("task `{}`", task.id)))
    });
    let containers = state.attachments().flat_map(|attachment| {
        let addresses = attachment.endpoints.iter();
        let id = attachment.container_id;
        addresses
            .map(move |endpoint| (endpoint.network_id, endpoint.ipv4, format!("container `{id}`")))
    });
    let services = state.services().flat_map(|service| {
        let addresses = service.vips.iter();
        addresses.map(|it| (it.network_id, it.ipv4, format!("service `{}`", service.id)))
    });
    let mut holders: BTreeMap<_, Vec<String>> = BTreeMap::new();
    for (network, address, holder) in tasks.chain(containers).chain(services) {
        holders.entry((network, address)).or_default().push(holder);
    }
    let twice = holders.into_iter().filter(|(_, holders)| holders.len() > 1).map(
        |((network, address), holders)| {
            format!("{address} of network `{network}` belongs to {}", holders.join(", "))
        },
    );
    let mut broken: Vec<String> = twice.collect();
    let mut mesh: BTreeMap<IpAddr, _> = BTreeMap::new();
    for node in state.nodes() {
        let Some(own) = node.mesh else { continue };
        for address in [IpAddr::from(own.ipv4), IpAddr::from(own.ipv6)] {
            if let Some(other) = mesh.insert(address, node.id) {
                let node = node.id;
                broken.push(format!("{address} of the mesh belongs to `{other}` and `{node}`"));
            }
        }
    }
    broken
}
