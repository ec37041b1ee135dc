//! Validates the access port's settings, and describes how clients reach it.

use crate::allocator::service::{DYNAMIC_PORT_FIRST, DYNAMIC_PORT_LAST};
use crate::failure::Failure;
use shoal_model::access::port::{AccessPort, DEFAULT_PORT, PortManager, PortView};
use shoal_model::route::proxy::PROXY_PORTS;
use shoal_model::spec::{PortConfig, Protocol};
use shoal_model::{Node, NodeState, ServiceSpec};
use shoal_store::State;
use std::net::IpAddr;

/// Returns the information that a client needs to connect to the access port.
pub fn view(state: &State) -> PortView {
    let managers = state.nodes().filter_map(|node| manager(state, node));
    let mut managers: Vec<_> = managers.collect();
    managers.sort_by(|one, other| one.name.cmp(&other.name));
    let port = state.access_port();
    PortView {
        is_open: port.is_some_and(|port| port.is_open),
        number: port.map_or(DEFAULT_PORT, |port| port.number),
        name: port.and_then(|port| port.name.clone()),
        root_der: port.map(|port| port.root.certificate_der.clone()).unwrap_or_default(),
        managers,
    }
}

fn manager(state: &State, node: &Node) -> Option<PortManager> {
    let internal = node.manager.as_ref()?.addr.ip();
    let confirmed =
        state.ingress_nodes().into_iter().flat_map(|stored| stored.addresses_of(node.id));
    let mut addresses: Vec<IpAddr> = confirmed.filter(|address| *address != internal).collect();
    addresses.push(internal);
    let is_up = node.status.state == NodeState::Ready;
    Some(PortManager { node_id: node.id, name: node.display_name(), addresses, is_up })
}

/// Rejects settings whose port number or name is already used by the proxy or a service.
pub fn check(state: &State, port: &AccessPort) -> Result<(), Failure> {
    let number = port.number;
    if number == 0 || PROXY_PORTS.contains(&number) {
        return Err(Failure::invalid(format!(
            "the access port can't be {number}: choose a port other than 0, 80 and 443 (the proxy \
             uses 80 and 443)"
        )));
    }
    let (first, last) = (DYNAMIC_PORT_FIRST, DYNAMIC_PORT_LAST);
    if (first..=last).contains(&number) {
        return Err(Failure::invalid(format!(
            "the access port can't be {number}: ports {first} to {last} are assigned to services, \
             so choose another port"
        )));
    }
    let mut services = state.services();
    if let Some(holder) = services.find(|service| {
        service.spec.endpoint.ports.iter().chain(&service.ports).any(|other| takes(other, number))
    }) {
        let holder = &holder.spec.name;
        return Err(Failure::precondition(format!(
            "service `{holder}` publishes port {number}: choose another one with `--port`"
        )));
    }
    let Some(name) = &port.name else { return Ok(()) };
    if name.is_wildcard() {
        return Err(Failure::invalid(format!(
            "the name `{name}` contains a `*`: specify a single host name"
        )));
    }
    match state.routes_of_host(name).next() {
        None => Ok(()),
        Some(route) => Err(Failure::precondition(format!(
            "service `{}` has a route for `{name}`, and the proxy must not get the access port's \
             key: choose a host name that no route uses",
            route.service.spec.name
        ))),
    }
}

/// Rejects a service that would use the access port's number or name. The kernel would route the
/// port's clients to that service.
pub(crate) fn check_service(state: &State, spec: &ServiceSpec) -> Result<(), Failure> {
    let mut hosts = spec.routes.iter().map(|route| &route.key.host);
    if let Some(host) = hosts.find(|host| state.is_port_name(host.as_str())) {
        return Err(Failure::invalid(format!(
            "`Shoal.Routes`: `{host}` is the name of the access port: choose another host"
        )));
    }
    let Some(AccessPort { number, .. }) = state.open_port() else { return Ok(()) };
    if spec.endpoint.ports.iter().any(|port| takes(port, *number)) {
        return Err(Failure::invalid(format!(
            "`EndpointSpec.Ports`: {number}/tcp is the access port: publish another port"
        )));
    }
    Ok(())
}

fn takes(port: &PortConfig, number: u16) -> bool {
    port.protocol == Protocol::Tcp && port.published == number
}
