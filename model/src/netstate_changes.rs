//! What differs between two network states, so that a node's work follows a change and not the size of its networks.

use crate::ServiceId;
use crate::netstate::{NetChange, NetKey, NetRecord, NetService, NetState};
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use std::collections::BTreeSet;

impl NetState {
    /// The changes that turn `before` into this state, without those of [`Self::proxy`].
    pub fn changes_since(&self, before: &Self) -> Vec<NetChange> {
        let lease = |(network, node)| NetKey::Lease(network, node);
        changes(&before.nodes, &self.nodes, NetKey::Node, NetRecord::Node)
            .chain(changes(&before.networks, &self.networks, NetKey::Network, NetRecord::Network))
            .chain(changes(&before.leases, &self.leases, lease, NetRecord::Lease))
            .chain(changes(&before.services, &self.services, NetKey::Service, NetRecord::Service))
            .chain(changes(
                &before.endpoints,
                &self.endpoints,
                NetKey::Endpoint,
                NetRecord::Endpoint,
            ))
            .chain(changes(&before.daemons, &self.daemons, NetKey::Daemon, NetRecord::Daemon))
            .chain(changes(&before.routed, &self.routed, NetKey::Routed, NetRecord::Routed))
            .collect()
    }

    /// `before` and this state, each without the services and containers that are the same in both. A service that
    /// stays keeps all its tasks, and so does any other that publishes one of its ports.
    ///
    /// `None` if something has changed that concerns all services, such as a node or a network.
    pub fn changed_parts(&self, before: &Self) -> Option<[Self; 2]> {
        let is_framed_alike = self.nodes == before.nodes
            && self.networks == before.networks
            && self.leases == before.leases
            && self.daemons == before.daemons
            && self.proxy.own == before.proxy.own;
        if !is_framed_alike {
            return None;
        }
        let both = [before, self];
        let endpoints: BTreeSet<_> = changed_keys(&before.endpoints, &self.endpoints).collect();
        let of_endpoints = both.into_iter().flat_map(|state| {
            endpoints.iter().filter_map(|id| Some(state.endpoints.get(id)?.service?.0))
        });
        let mut services: BTreeSet<_> = changed_keys(&before.services, &self.services)
            .chain(changed_keys(&before.routed, &self.routed))
            .chain(of_endpoints)
            .collect();
        add_port_sharers(both, &mut services);
        Some(both.map(|state| {
            let concerned = state.endpoints.iter().filter(|(id, it)| match it.service {
                Some((service, _)) => services.contains(&service),
                None => endpoints.contains(id),
            });
            Self {
                services: only(&state.services, &services),
                routed: only(&state.routed, &services),
                endpoints: concerned.map(|(id, it)| (*id, it.clone())).collect(),
                ..state.clone()
            }
        }))
    }
}

/// Adds the services that publish a port of one of `services` at other addresses, and so on.
fn add_port_sharers(states: [&NetState; 2], services: &mut BTreeSet<ServiceId>) {
    let ports_of = |service: &NetService| {
        service.ports.iter().map(|port| (port.protocol, port.published)).collect::<Vec<_>>()
    };
    loop {
        let known =
            states.iter().flat_map(|state| services.iter().filter_map(|id| state.services.get(id)));
        let ports: BTreeSet<_> = known.flat_map(ports_of).collect();
        if ports.is_empty() {
            return;
        }
        let count = services.len();
        let all = states.iter().flat_map(|state| state.services.values());
        let sharers =
            all.filter(|service| ports_of(service).iter().any(|port| ports.contains(port)));
        services.extend(sharers.map(|service| service.id));
        if services.len() == count {
            return;
        }
    }
}

fn only<V: Clone>(all: &OrdMap<ServiceId, V>, ids: &BTreeSet<ServiceId>) -> OrdMap<ServiceId, V> {
    ids.iter().filter_map(|id| Some((*id, all.get(id)?.clone()))).collect()
}

fn changed_keys<'a, K: Ord + Copy, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> impl Iterator<Item = K> + 'a {
    before.diff(after).map(|item| match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) => *key,
        DiffItem::Update { new: (key, _), .. } => *key,
    })
}

fn changes<'a, K: Ord + Copy, V: PartialEq + Clone>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
    key: fn(K) -> NetKey,
    record: fn(V) -> NetRecord,
) -> impl Iterator<Item = NetChange> + 'a {
    changed_keys(before, after).map(move |id| match after.get(&id) {
        Some(value) => NetChange::Put(record(value.clone())),
        None => NetChange::Remove(key(id)),
    })
}
