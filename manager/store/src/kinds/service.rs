//! Services. A service that is being removed has released its name and its ports: a new one may
//! take them while the tasks still stop. It keeps its virtual IPs until it is gone.

use crate::bounds::{self, SERVICE_SPEC_BYTES_MAX};
use crate::indexes::Indexes;
use crate::networks::{AddressError, clash, is_reserved};
use crate::rules::{Rules, invalid, within};
use crate::state::State;
use crate::table::{Indexed, Name};
use crate::transaction::Transaction;
use crate::{images, placement, replica_groups, routes};
use shoal_model::cluster::level;
use shoal_model::network::{FREED_VIPS_MAX, ServiceVip};
use shoal_model::service::history::{Rollout, restored};
use shoal_model::store::command::{ObjectKey, Rejection};
use shoal_model::volume::SlotKey;
use shoal_model::{
    Author, Network, NetworkId, Service, ServiceMode, ServiceSpec, Volume, VolumeId,
};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Indexed for Service {
    fn unique_name(&self) -> Option<Name<'_>> {
        (!self.pending_delete).then(|| Name::in_cluster(&self.spec.name))
    }

    fn add_to(&self, indexes: &mut Indexes) {
        for network_id in networks_of(self) {
            indexes.services_by_network.insert((network_id, self.id));
        }
        for vip in &self.vips {
            indexes.vips.insert((vip.network_id, vip.ipv4), self.id);
            indexes.vip_stretches.insert(vip.network_id, vip.ipv4);
        }
        indexes.services_by_dns_name.insert((self.spec.name.to_ascii_lowercase(), self.id));
        if let Some(stack) = self.stack() {
            indexes.services_by_stack.insert((stack.to_owned(), self.id));
        }
        if self.pending_delete {
            indexes.services_removed.insert(self.id);
            return;
        }
        if self.spec.mode == ServiceMode::Global {
            indexes.services_global.insert(self.id);
        }
        images::add(self, indexes);
        routes::add(self, indexes);
        placement::add(self, indexes);
        replica_groups::add(self, indexes);
        for port in self.ports.iter().filter(|port| port.published != 0) {
            indexes.published.insert((port.protocol, port.published, self.id));
        }
    }

    fn remove_from(&self, indexes: &mut Indexes) {
        for network_id in networks_of(self) {
            indexes.services_by_network.remove(&(network_id, self.id));
        }
        for vip in &self.vips {
            indexes.vips.remove(&(vip.network_id, vip.ipv4));
            indexes.vip_stretches.remove(vip.network_id, vip.ipv4);
        }
        indexes.services_by_dns_name.remove(&(self.spec.name.to_ascii_lowercase(), self.id));
        if let Some(stack) = self.stack() {
            indexes.services_by_stack.remove(&(stack.to_owned(), self.id));
        }
        if self.pending_delete {
            indexes.services_removed.remove(&self.id);
            return;
        }
        indexes.services_global.remove(&self.id);
        images::remove(self, indexes);
        routes::remove(self, indexes);
        placement::remove(self, indexes);
        replica_groups::remove(self, indexes);
        for port in &self.ports {
            indexes.published.remove(&(port.protocol, port.published, self.id));
        }
    }

    fn indexed_like(&self, before: &Self) -> bool {
        self.pending_delete == before.pending_delete
            && self.spec.name == before.spec.name
            && self.stack() == before.stack()
            && self.spec.task.networks == before.spec.task.networks
            && self.spec.task.local_networks == before.spec.task.local_networks
            && routes::is_indexed_alike(self, before)
            && self.vips == before.vips
            && self.ports == before.ports
            && (self.spec.mode == ServiceMode::Global) == (before.spec.mode == ServiceMode::Global)
            && images::is_indexed_alike(self, before)
            && placement::is_indexed_alike(self, before)
            && replica_groups::is_indexed_alike(self, before)
    }
}

/// Whether two specs differ in nothing but the revisions of their secrets and configs.
fn has_only_new_data(old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let mut renewed = old.clone();
    for (used, now) in renewed.task.container.secrets.iter_mut().zip(&new.task.container.secrets) {
        used.revision = now.revision;
    }
    renewed == *new
}

/// The user-visible number of the version that the service has just been rolled back to.
fn restored_number(service: &Service) -> Option<u64> {
    let (left, earlier) = service.history.earlier.split_last()?;
    let is_rollback = service.update_status.as_ref().is_some_and(|it| it.state.is_rollback());
    let has_failed = left.rollout == Rollout::Failed;
    let same = earlier.iter().rfind(|it| restored(&it.spec, &service.spec) == service.spec);
    // An automatic rollback keeps the current access controls and secrets, so its spec may differ
    // slightly from the restored version's.
    let version = same.or(service.history.last_completed().filter(|_| has_failed))?;
    (is_rollback || has_failed).then(|| version.shown_number())
}

impl Rules for Service {
    fn check(&self, state: &State, before: Option<&Self>) -> Result<(), Rejection> {
        let key = ObjectKey::Service(self.id);
        check_service_addresses(state, self)?;
        routes::check(state, self)?;
        super::secret::check_references(state, self, before)?;
        within(key, bounds::service_spec_bytes(&self.spec), SERVICE_SPEC_BYTES_MAX)?;
        if before.is_some_and(|before| before.pending_delete) && !self.pending_delete {
            return Err(invalid(key, "the service is being removed"));
        }
        Ok(())
    }

    fn number(&mut self, state: &State, before: Option<&Self>) {
        let is_new = before.is_none_or(|before| before.history.replaced != self.history.replaced);
        if is_new
            && self.history.number_in_stack.is_none()
            && state.feature_level() >= level::V0_3
            && let Some(stack) = self.stack().and_then(|name| state.stack_by_name(name))
        {
            let number = restored_number(self).unwrap_or_else(|| state.next_number_in(stack));
            self.history.number_in_stack = Some(number);
        }
    }

    fn sign(&mut self, author: &Arc<Author>, before: Option<&Self>) {
        if before.is_none_or(|before| before.history.replaced != self.history.replaced) {
            self.history.author = Some(Arc::clone(author));
            // An admin who replaces a secret has not reviewed the specs that use it, so such a spec
            // is still attributed to its deployer.
            let stays = self.history.deployer.is_some()
                && author.deployer.is_none()
                && before.is_some_and(|before| has_only_new_data(&before.spec, &self.spec));
            if !stays {
                self.history.deployer = author.deployer;
            }
        }
    }

    fn removal_obstacle(&self, state: &State) -> Option<&'static str> {
        let mut tasks = state.tasks_by_service(self.id).chain(state.one_offs_of(self.id));
        tasks.next().map(|_| "the service still has tasks")
    }

    /// Unbinds the volumes of its slots, and records its virtual IPs as freed.
    fn release(&self, transaction: &mut Transaction<'_>) {
        let has_level = transaction.state.feature_level() >= level::V0_4;
        for vip in self.vips.iter().filter(|_| has_level) {
            transaction.change(vip.network_id, |network: &mut Network| {
                let freed = &mut network.freed_vips;
                freed.retain(|address| *address != vip.ipv4);
                freed.push(vip.ipv4);
                freed.drain(..freed.len().saturating_sub(FREED_VIPS_MAX));
            });
        }
        let first = SlotKey { service_id: self.id, slot: u64::MIN };
        let bound: Vec<_> = transaction
            .state
            .indexes
            .volumes_by_slot
            .range((first, VolumeId::MIN)..)
            .take_while(|(slot, _)| slot.service_id == self.id)
            .copied()
            .collect();
        for (slot, volume_id) in bound {
            transaction.change(volume_id, |volume: &mut Volume| {
                volume.bound_slots.remove(&slot);
            });
        }
    }
}

/// Checks that a service's virtual IPs and published ports have no other owner.
fn check_service_addresses(state: &State, service: &Service) -> Result<(), Rejection> {
    let key = ObjectKey::Service(service.id);
    let mut networks = BTreeSet::new();
    for vip in &service.vips {
        if !networks.insert(vip.network_id) {
            return Err(invalid(key, "it has two virtual IPs in one network"));
        }
        check_vip(state, service, vip).map_err(|reason| invalid(key, reason))?;
    }
    if service.pending_delete {
        return Ok(());
    }
    if let Some(id) = named_networks(service).find(|id| state.network(*id).is_none()) {
        return Err(Rejection::NotFound(ObjectKey::Network(id)));
    }
    for port in &service.ports {
        let mut others = state
            .port_publishers(port.protocol, port.published)
            .filter(|other| other.id != service.id);
        if let Some(other) =
            others.find(|other| other.ports.iter().any(|theirs| clash(port, theirs)))
        {
            return Err(Rejection::NameTaken {
                kind: "published port of service".to_owned(),
                name: format!("{}/{}", port.published, port.protocol.as_str()),
                holder: other.spec.name.clone(),
            });
        }
    }
    Ok(())
}

fn check_vip(state: &State, service: &Service, vip: &ServiceVip) -> Result<(), AddressError> {
    let network_id = vip.network_id;
    let address = vip.ipv4;
    match state.vip_at(network_id, address) {
        Some(holder) if holder == service.id => return Ok(()),
        Some(holder) => {
            return Err(AddressError::OfService { address, holder });
        }
        None => {}
    }
    let network = state.network(network_id).ok_or(AddressError::NetworkGone { network_id })?;
    if is_reserved(network, address) || !network.subnets.ipv4.contains(&address) {
        return Err(AddressError::Unusable { address });
    }
    if vip.ipv6 != network.subnets.ipv6_of(address) {
        return Err(AddressError::Ipv6Mismatch { address });
    }
    match state.block_of(network_id, address) {
        Some((_, node)) => Err(AddressError::Leased { address, node }),
        None => Ok(()),
    }
}

/// The networks that a service names or has a virtual IP in.
fn networks_of(service: &Service) -> BTreeSet<NetworkId> {
    named_networks(service).chain(service.vips.iter().map(|vip| vip.network_id)).collect()
}

fn named_networks(service: &Service) -> impl Iterator<Item = NetworkId> {
    let task = &service.spec.task;
    let overlays = task.networks.iter().map(|network| network.network_id);
    overlays.chain(task.local_networks.iter().map(|network| network.network_id))
}
