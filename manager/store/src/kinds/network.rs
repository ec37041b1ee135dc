//! Networks: their subnets are fixed and never overlap.

use crate::rules::{Rules, invalid};
use crate::state::State;
use crate::table::{Indexed, Name};
use shoal_model::Network;
use shoal_model::network::INGRESS_NETWORK;
use shoal_model::store::command::{ObjectKey, Rejection};

impl Indexed for Network {
    fn unique_name(&self) -> Option<Name<'_>> {
        Some(Name::in_cluster(&self.spec.name))
    }
}

impl Rules for Network {
    fn forbidden_change(&self, before: &Self) -> Option<&'static str> {
        (self.subnets != before.subnets).then_some("the subnets of a network can't change")
    }

    fn check(&self, state: &State, before: Option<&Self>) -> Result<(), Rejection> {
        let key = ObjectKey::Network(self.id);
        // `ingress` and `internal` can't change, because they decide in which networks a running
        // task must have an address.
        let kind = |network: &Self| (network.spec.ingress, network.spec.internal);
        if before.is_some_and(|before| kind(before) != kind(self)) {
            return Err(invalid(key, "whether a network is ingress or internal can't change"));
        }
        let name = &self.spec.name;
        if !self.spec.ingress && name == INGRESS_NETWORK {
            return Err(invalid(key, "only the ingress network can be named `ingress`"));
        }
        if self.spec.ingress && state.ingress_network().is_some_and(|other| other.id != self.id) {
            return Err(invalid(key, "the cluster has an ingress network already"));
        }
        let ours = &self.subnets;
        if !ours.ipv4.contains(&ours.range) || !ours.ipv4.contains(&ours.gateway) {
            return Err(invalid(key, "its range and its gateway must be within its subnet"));
        }
        let overlaps = |theirs: &Network| {
            let theirs = &theirs.subnets;
            let ipv4 = theirs.ipv4.contains(&ours.ipv4) || ours.ipv4.contains(&theirs.ipv4);
            let ipv6 = ours.ipv6.zip(theirs.ipv6);
            ipv4 || ipv6
                .is_some_and(|(ours, theirs)| theirs.contains(&ours) || ours.contains(&theirs))
        };
        let mut others = state.networks().filter(|it| it.id != self.id);
        match others.find(|other| overlaps(other)) {
            Some(other) => Err(invalid(
                key,
                format!("its subnet overlaps that of network `{}`", other.spec.name),
            )),
            None => Ok(()),
        }
    }

    fn removal_obstacle(&self, state: &State) -> Option<&'static str> {
        if state.services_in(self.id).any(|service| {
            !service.pending_delete || service.vips.iter().any(|vip| vip.network_id == self.id)
        }) {
            return Some("services are attached to the network");
        }
        state.leases_in(self.id).next().map(|_| "nodes still have addresses in the network")
    }
}
