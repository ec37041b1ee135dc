//! The details of a task's container that a proxy such as Traefik discovers through Docker's API.
//!
//! Unless labels configure it otherwise, such a proxy connects to any of the container's addresses,
//! on the lowest exposed port. Files written for Compose rely on this behavior.

use shoal_engine::ContainerPort;
use shoal_model::spec::lifecycle::Lifecycle;
use shoal_model::{NetworkId, Task};
use std::collections::BTreeSet;

/// The maximum number of exposed ports taken from a spec. A container lists each port of a range
/// separately, so a wide range is truncated.
const EXPOSED_PORTS_MAX: usize = 1_024;

/// The ports that the container declares in addition to those of its image.
pub(crate) fn exposed_ports(task: &Task) -> BTreeSet<ContainerPort> {
    let published = task.ports.iter().filter(|_| task.spec.lifecycle == Lifecycle::Compose);
    let ranges = task.spec.container.exposed_ports.iter();
    let declared = ranges.flat_map(|&it| (it.first..=it.last).map(move |port| (port, it.protocol)));
    published
        .map(|port| (port.target, port.protocol))
        .chain(declared.take(EXPOSED_PORTS_MAX))
        .filter(|(port, _)| *port != 0)
        .map(|(port, protocol)| ContainerPort { port, protocol: protocol.into() })
        .collect()
}

/// Returns the ingress network, which is the only network that a task joins without listing it in
/// its spec. No container can reach the task through that network.
pub(crate) fn unlisted_network(task: &Task) -> Option<NetworkId> {
    let named = &task.spec.networks;
    if task.spec.lifecycle != Lifecycle::Compose || named.is_empty() {
        return None;
    }
    let mut all = task.endpoints.iter().map(|endpoint| endpoint.network_id);
    all.find(|id| named.iter().all(|network| network.network_id != *id))
}
