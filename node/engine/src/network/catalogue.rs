//! Tracks the local networks and the containers in them. This module does no I/O.

use super::ipam::Ipam;
use super::object::{Network, Pool};
use crate::config::network_request::NetworkRequest;
use crate::error::{EngineError, Result};
use crate::info::Endpoint;
use shoal_model::ContainerId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Instant;

#[derive(Default)]
pub(super) struct Catalogue {
    /// The networks by id.
    pub(super) networks: BTreeMap<String, Arc<Network>>,
    /// Running and starting containers, by the network's id.
    members: BTreeMap<String, BTreeSet<ContainerId>>,
    pub(super) ipam: Ipam,
    /// IP addresses that neighbours' ARP caches may still map to a MAC address that is not derived
    /// from the IP address.
    pub(super) misleading: BTreeSet<Ipv4Addr>,
    /// Pairs of a link target and a running container that has a `--link` to it.
    pub(super) linked: BTreeSet<(ContainerId, ContainerId)>,
}

impl Catalogue {
    /// Finds a network by id, then by name, then by a prefix of the id.
    pub(super) fn find(&self, text: &str) -> Result<Arc<Network>> {
        if let Some(network) = self.networks.get(text).or_else(|| self.named(text)) {
            return Ok(Arc::clone(network));
        }
        let mut begins = self
            .networks
            .values()
            .filter(|network| !text.is_empty() && network.id.starts_with(text));
        match (begins.next(), begins.next()) {
            (Some(network), None) => Ok(Arc::clone(network)),
            (Some(_), Some(_)) => Err(EngineError::AmbiguousPrefix { prefix: text.to_owned() }),
            (None, _) => Err(EngineError::NoNetwork { name: text.to_owned() }),
        }
    }

    pub(super) fn named(&self, name: &str) -> Option<&Arc<Network>> {
        self.networks.values().find(|network| network.name == name)
    }

    pub(super) fn requested(&self, request: &NetworkRequest) -> Option<Arc<Network>> {
        self.networks
            .get(request.local_id.as_ref()?)
            .or_else(|| self.named(&request.network))
            .cloned()
    }

    pub(super) fn pools(&self) -> impl Iterator<Item = &Pool> {
        self.networks
            .values()
            .filter(|network| !network.config_only)
            .flat_map(|network| &network.pools)
    }

    pub(super) fn insert(&mut self, network: Arc<Network>) {
        self.networks.insert(network.id.clone(), network);
        self.ipam.reserved = self.pools().flat_map(Pool::reserved).collect();
    }

    pub(super) fn remove(&mut self, network: &Network) {
        self.networks.remove(&network.id);
        self.members.remove(&network.id);
        self.ipam.reserved = self.pools().flat_map(Pool::reserved).collect();
        for pool in &network.pools {
            self.ipam.forget(pool);
        }
    }

    pub(super) fn members(&self, network: &Network) -> Vec<ContainerId> {
        self.members.get(&network.id).into_iter().flatten().copied().collect()
    }

    pub(super) fn enter(&mut self, container: ContainerId, endpoint: &Endpoint) {
        self.members.entry(endpoint.network_id.clone()).or_default().insert(container);
        for address in endpoint.addresses() {
            self.ipam.take(address, container);
        }
    }

    pub(super) fn leave(&mut self, container: ContainerId, endpoint: &Endpoint) {
        if let Some(members) = self.members.get_mut(&endpoint.network_id) {
            members.remove(&container);
        }
        for address in endpoint.addresses() {
            self.ipam.release(address, container, Instant::now());
        }
        self.misleading.extend(endpoint.address.filter(|_| endpoint.request.mac.is_some()));
    }
}
