//! Allocates a service's virtual IPs and published port numbers.

use super::addresses::Addresses;
use super::error::AllocationError;
use shoal_model::network::ServiceVip;
use shoal_model::spec::{EndpointMode, PortConfig, Protocol, PublishMode};
use shoal_model::store::command::StoreAction;
use shoal_model::{Service, ServiceId};
use shoal_store::{State, clash};
use std::collections::BTreeSet;

/// The first port in the range for automatically assigned ports.
pub(crate) const DYNAMIC_PORT_FIRST: u16 = 30_000;

/// The last port in the range for automatically assigned ports.
pub(crate) const DYNAMIC_PORT_LAST: u16 = 32_767;

/// Fills in the virtual IPs and ports that the spec of `service` requests, keeping existing ones
/// that are still wanted. Returns the changes that must precede the change to the service.
///
/// # Errors
/// A network does not exist, a port belongs to another service, or no address or port is free.
pub fn fill(state: &State, service: &mut Service) -> Result<Vec<StoreAction>, AllocationError> {
    let ports = ports(state, service)?;
    let mut addresses = Addresses::new(state);
    let vips = vips(state, service, &mut addresses)?;
    service.ports = ports;
    service.vips = vips;
    Ok(addresses.into_actions())
}

fn vips(
    state: &State,
    service: &Service,
    addresses: &mut Addresses<'_>,
) -> Result<Vec<ServiceVip>, AllocationError> {
    let mut networks: BTreeSet<_> =
        service.spec.task.networks.iter().map(|attachment| attachment.network_id).collect();
    // The tasks of a service that only publishes ports are in the ingress network.
    if networks.is_empty() && service.spec.endpoint.has_ingress_ports() {
        networks.extend(state.ingress_network().map(|network| network.id));
    }
    let mut vips = Vec::with_capacity(networks.len());
    for id in networks {
        let network = state.network(id).ok_or(AllocationError::NoNetwork(id))?;
        match service.spec.endpoint.mode {
            EndpointMode::DnsRoundRobin => continue,
            EndpointMode::Vip => {}
        }
        let had = service.vips.iter().find(|vip| vip.network_id == id);
        let ipv4 = match had {
            Some(vip) => vip.ipv4,
            None => addresses.virtual_address(id)?,
        };
        vips.push(ServiceVip { network_id: id, ipv4, ipv6: network.subnets.ipv6_of(ipv4) });
    }
    Ok(vips)
}

/// Returns the spec's ports in their original order, with port numbers assigned.
fn ports(state: &State, service: &Service) -> Result<Vec<PortConfig>, AllocationError> {
    let mut ports = service.spec.endpoint.ports.clone();
    // Explicitly requested ports go first, so that automatic allocation can't take them.
    for port in ports.iter().filter(|port| port.published != 0) {
        refuse_taken(state, service.id, port)?;
    }
    let open = |port: &PortConfig| port.published == 0 && port.mode == PublishMode::Ingress;
    let mut had: Vec<&PortConfig> = service.ports.iter().collect();
    let mut chosen: BTreeSet<(Protocol, u16)> = ports
        .iter()
        .filter(|port| port.published != 0)
        .map(|port| (port.protocol, port.published))
        .collect();
    // Keep the existing ports before choosing new ones.
    for port in ports.iter_mut().filter(|port| open(port)) {
        let kept = had.iter().position(|had| {
            let unnumbered = PortConfig { published: 0, ..PortConfig::clone(had) };
            let dynamic = (DYNAMIC_PORT_FIRST..=DYNAMIC_PORT_LAST).contains(&had.published);
            dynamic && unnumbered == *port && !chosen.contains(&(had.protocol, had.published))
        });
        let Some(place) = kept else { continue };
        let candidate = had.swap_remove(place).clone();
        if refuse_taken(state, service.id, &candidate).is_ok() {
            chosen.insert((candidate.protocol, candidate.published));
            port.published = candidate.published;
        }
    }
    for port in ports.iter_mut().filter(|port| open(port)) {
        let free = (DYNAMIC_PORT_FIRST..=DYNAMIC_PORT_LAST).find(|number| {
            let candidate = PortConfig { published: *number, ..port.clone() };
            !chosen.contains(&(port.protocol, *number))
                && refuse_taken(state, service.id, &candidate).is_ok()
        });
        port.published = free.ok_or(AllocationError::NoPort {
            first: DYNAMIC_PORT_FIRST,
            last: DYNAMIC_PORT_LAST,
        })?;
        chosen.insert((port.protocol, port.published));
    }
    Ok(ports)
}

fn refuse_taken(state: &State, own: ServiceId, port: &PortConfig) -> Result<(), AllocationError> {
    let others =
        state.port_publishers(port.protocol, port.published).filter(|other| other.id != own);
    for other in others {
        if let Some(theirs) = other.ports.iter().find(|theirs| clash(port, theirs)) {
            return Err(AllocationError::PortTaken {
                port: port.published,
                protocol: port.protocol.as_str(),
                holder: other.spec.name.clone(),
                how: match theirs.mode {
                    PublishMode::Ingress => " on every node",
                    PublishMode::Host => " on the nodes of its tasks",
                },
            });
        }
    }
    Ok(())
}
