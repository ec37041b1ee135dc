//! Diffs two network states, so that a node's work is proportional to the change and not to the
//! size of its networks.

use crate::ServiceId;
use crate::codec::indexed_map::Indexed as _;
use crate::messages::netstate::{NetChange, NetKey, NetRecord, NetService, NetState};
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

    /// Returns `before` and this state, each without the services and containers that are the same
    /// in both. A service that is included keeps all its tasks, and so does any other service that
    /// publishes one of its ports.
    ///
    /// Returns `None` if a change affects all services, such as a change to a node or a network.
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
            let tasks = services.iter().flat_map(|id| state.endpoints.with_key(*id));
            let changed = endpoints.iter().filter_map(|id| state.endpoints.get(id));
            let containers = changed.filter(|endpoint| endpoint.service.is_none());
            let routed = services.iter().filter_map(|id| state.routed.get(id));
            Self {
                services: services
                    .iter()
                    .filter_map(|id| state.services.get(id))
                    .cloned()
                    .collect(),
                routed: routed.map(|routed| (routed.id, routed.clone())).collect(),
                endpoints: tasks.chain(containers).cloned().collect(),
                ..state.clone()
            }
        }))
    }
}

/// Adds to `services`, transitively, the services that publish one of their ports on other
/// addresses.
fn add_port_sharers(states: [&NetState; 2], services: &mut BTreeSet<ServiceId>) {
    let mut unseen = Vec::from_iter(services.iter().copied());
    let mut seen_ports = BTreeSet::new();
    while let Some(id) = unseen.pop() {
        let versions = states.into_iter().filter_map(|state| state.services.get(&id));
        for port in versions.flat_map(NetService::keys).filter(|port| seen_ports.insert(*port)) {
            let sharers = states.into_iter().flat_map(|state| state.services.with_key(port));
            unseen.extend(sharers.map(|sharer| sharer.id).filter(|id| services.insert(*id)));
        }
    }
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
