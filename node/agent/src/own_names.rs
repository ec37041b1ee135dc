//! The names by which a container reaches itself.
//!
//! Under Compose, a service's name resolves to its container's own address. Programs listen on that
//! name, and health checks connect to it. Resolving it to the virtual IP would not work: a program
//! can't listen on a virtual IP, and during a release the old task could answer the new task's
//! health check.

use shoal_model::Task;
use shoal_model::spec::lifecycle::Lifecycle;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// Returns the task's entries for `/etc/hosts`. Each name maps to the task's addresses in the first
/// network that has that name.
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
