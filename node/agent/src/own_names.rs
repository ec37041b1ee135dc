//! The names by which a container reaches itself.
//!
//! Under Compose, the name of a service is its container's own address. Programs listen on it, and
//! health checks ask it. A virtual IP can't be listened on, and during a release it would let the
//! old task answer the check of the new one.

use shoal_model::Task;
use shoal_model::spec::lifecycle::Lifecycle;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The lines for /etc/hosts. A name gets the task's addresses in the first network that has it.
pub(crate) fn of(task: &Task) -> Vec<(IpAddr, String)> {
    if task.spec.lifecycle != Lifecycle::Compose {
        return Vec::new();
    }
    let container = &task.spec.container;
    let extra_hosts = container.hosts.iter().flat_map(|line| line.split_whitespace().skip(1));
    let hostname = task.hostname();
    let mut taken: BTreeSet<&str> = extra_hosts.collect();
    taken.extend(hostname.split('.').take(1).chain([hostname.as_str()]));
    let mut lines = Vec::new();
    for network in &task.spec.networks {
        let own = task.endpoints.iter().find(|endpoint| endpoint.network_id == network.network_id);
        let Some(own) = own else { continue };
        for name in network.aliases.iter().chain([&task.service_name]) {
            if taken.insert(name) {
                let addresses = [IpAddr::V4(own.ipv4)].into_iter().chain(own.ipv6.map(IpAddr::V6));
                lines.extend(addresses.map(|address| (address, name.clone())));
            }
        }
    }
    lines
}
