//! The published ports of tasks whose spec is not their service's current one. Pure.
//!
//! A task receives connections for the ports in its own spec, at its own target ports. This
//! requires feature level 11, because the node that accepts a connection and the task's node must
//! agree on it.

use super::count::count;
use shoal_model::cluster::level;
use shoal_model::messages::netstate::{EndpointId, NetKey, TaskTargets};
use shoal_model::network::{Endpoint, NetworkAttachment};
use shoal_model::route::proxy::PROXY_PORTS;
use shoal_model::spec::{PortConfig, Protocol, PublishMode};
use shoal_model::{Service, ServiceId, Task, TaskState};
use shoal_store::{State, clash};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The maximum number of former ports of one service, counted together with their address blocks.
/// Each task may have a different spec version, so the limits on a single spec don't bound this
/// number.
const FORMER_ENTRIES_MAX: usize = 4_096;

type PortKey = (Protocol, u16);

const fn key_of(port: &PortConfig) -> PortKey {
    (port.protocol, port.published)
}

pub(super) fn is_ingress(port: &PortConfig) -> bool {
    port.mode == PublishMode::Ingress
}

/// The task's own target ports for its published ports. Returns `None` if the service's record
/// already has the right targets.
pub(super) fn own_targets(state: &State, task: &Task) -> Option<TaskTargets> {
    let service = state.service(task.service_id)?;
    let id = |network: &NetworkAttachment| network.network_id;
    let networks = || task.spec.networks.iter().map(id);
    let is_like_service =
        task.ports == service.ports && networks().eq(service.spec.task.networks.iter().map(id));
    if is_like_service || state.feature_level() < level::V0_4 {
        return None;
    }
    // A task also serves a port that it has in host mode, once the service publishes that port on
    // every node.
    let published = task.ports.iter().chain(&service.ports).filter(|port| is_ingress(port));
    let published: BTreeSet<PortKey> = published.map(key_of).collect();
    let ports = task.ports.iter().filter(|port| published.contains(&key_of(port)));
    // If the task's first network has no IPv6, the task has an IPv6 address in the ingress network.
    let first = task.endpoints.first()?;
    let is_unnamed = |endpoint: &&Endpoint| networks().all(|id| id != endpoint.network_id);
    let ipv6 = first.ipv6.or_else(|| task.endpoints.iter().find(is_unnamed)?.ipv6);
    (!published.is_empty()).then(|| TaskTargets {
        addresses: std::iter::once(first.ipv4.into()).chain(ipv6.map(IpAddr::V6)).collect(),
        ports: ports.map(|port| (key_of(port), port.target)).collect(),
    })
}

/// The ports that services no longer have in their specs, and that their older tasks still publish.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct FormerPorts {
    by_service: BTreeMap<ServiceId, Vec<PortConfig>>,
    /// How many of those services have each port.
    services: BTreeMap<PortKey, usize>,
    has_level: bool,
}

impl FormerPorts {
    /// Examines the services in `dirty`. Also adds all services with former ports to `dirty`,
    /// because a change to any other object may have taken or released such a port.
    pub(super) fn follow(&mut self, state: &State, dirty: &mut BTreeSet<NetKey>) {
        if state.feature_level() < level::V0_4 {
            return;
        }
        // Raising the feature level changes no object, but it does change the records of an update
        // in progress.
        if !std::mem::replace(&mut self.has_level, true) {
            dirty.extend(state.services().map(|service| NetKey::Service(service.id)));
            let tasks = state.tasks().filter(|task| !task.endpoints.is_empty());
            dirty.extend(tasks.map(|task| NetKey::Endpoint(EndpointId::Task(task.id))));
        }
        for key in dirty.iter() {
            let NetKey::Service(id) = *key else { continue };
            let before = self.by_service.remove(&id).unwrap_or_default();
            let now = state.service(id).map(|it| of_older_tasks(state, it)).unwrap_or_default();
            for (ports, more) in [(&now, true), (&before, false)] {
                for key in BTreeSet::from_iter(ports.iter().map(key_of)) {
                    count(&mut self.services, key, more);
                }
            }
            if !now.is_empty() {
                self.by_service.insert(id, now);
            }
        }
        dirty.extend(self.by_service.keys().map(|id| NetKey::Service(*id)));
    }

    /// The former ports that nodes serve for the service. If the older tasks of two services have
    /// the same port, neither gets it, so that no client reaches the wrong service.
    pub(super) fn served(&self, state: &State, id: ServiceId) -> Vec<PortConfig> {
        let ports = self.by_service.get(&id).into_iter().flatten();
        let uncontested = ports.filter(|port| self.services.get(&key_of(port)) == Some(&1));
        uncontested.filter(|port| !is_taken(state, port)).cloned().collect()
    }
}

/// The ports that are no longer in the spec, but are still published on every node by tasks that
/// should keep running.
fn of_older_tasks(state: &State, service: &Service) -> Vec<PortConfig> {
    let mut older = Vec::from_iter(state.tasks_by_service(service.id).filter(|task| {
        task.desired <= TaskState::Running
            && !task.status.state.is_terminal()
            && task.ports != service.ports
    }));
    if older.is_empty() || service.pending_delete {
        return Vec::new();
    }
    older.sort_by_key(|task| Reverse(task.spec_version));
    let ports = older.iter().flat_map(|task| &task.ports).filter(|port| is_ingress(port));
    let mut wanted: BTreeSet<PortKey> = ports.map(key_of).collect();
    for port in &service.ports {
        wanted.remove(&key_of(port));
    }
    // A port's addresses and allowed clients come from the last spec that had the port, so that
    // removing a port does not lift a restriction.
    let previous = service.previous_spec.iter().map(|spec| &spec.endpoint.ports);
    let mut former = Vec::new();
    for ports in previous.chain(older.iter().map(|task| &task.ports)) {
        let known = former.len();
        let found = ports.iter().filter(|port| is_ingress(port) && wanted.contains(&key_of(port)));
        former.extend(found);
        for port in &former[known..] {
            wanted.remove(&key_of(port));
        }
    }
    let mut entries = 0;
    let bounded = former.into_iter().take_while(|port: &&PortConfig| {
        entries += 1 + port.addrs.len() + port.allow.len();
        entries <= FORMER_ENTRIES_MAX
    });
    bounded.cloned().collect()
}

/// Whether another service, the proxy or the access port needs the port now.
fn is_taken(state: &State, port: &PortConfig) -> bool {
    let publishers = state.port_publishers(port.protocol, port.published);
    let is_of_proxy =
        PROXY_PORTS.contains(&port.published) && state.routes_and_closed().next().is_some();
    let is_access_port = state.open_port().is_some_and(|open| open.number == port.published);
    publishers.flat_map(|other| &other.ports).any(|theirs| clash(port, theirs))
        || (port.protocol == Protocol::Tcp && (is_of_proxy || is_access_port))
}
