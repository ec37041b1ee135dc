//! Checks published ports. A deployer may publish only granted ports, or ports that the stack
//! already has.

use super::check::Check;
use shoal_model::access::Access;
use shoal_model::spec::{EndpointMode, EndpointSpec, PortConfig, Protocol, PublishMode};

const FIELD: &str = "EndpointSpec.Ports";

/// The ports on which the proxies listen for the routes of all stacks.
const ROUTE_PORTS: [u16; 2] = [80, 443];

impl Check<'_> {
    pub(super) fn endpoint(&mut self, endpoint: &EndpointSpec, service: &str) {
        let EndpointSpec {
            ports,
            mode: EndpointMode::Vip | EndpointMode::DnsRoundRobin,
            sticky_s: _,
        } = endpoint;
        let Some(access) = self.caller() else { return };
        // Each automatically assigned port of the service corresponds to one port in the spec.
        let mut chosen: Vec<_> = self
            .own_service(service)
            .into_iter()
            .flat_map(|own| &own.spec.endpoint.ports)
            .collect();
        for port in ports {
            if port.published != 0 {
                self.port(access, port);
            } else if let Some(place) = chosen.iter().position(|had| *had == port) {
                chosen.swap_remove(place);
            } else if !self.is_rollback() {
                let target = port.target;
                let problem = format_args!(
                    "port {target} has no published port: specify a port that you have been \
                     granted"
                );
                self.refuse(FIELD, problem);
            }
        }
    }

    fn port(&mut self, access: &Access, port: &PortConfig) {
        let PortConfig {
            protocol: protocol @ (Protocol::Tcp | Protocol::Udp),
            mode: mode @ (PublishMode::Ingress | PublishMode::Host),
            published,
            addrs,
            allow,
            name: _,
            target: _,
        } = port;
        let is_same = |had: &PortConfig| {
            (had.protocol, had.published, had.mode) == (*protocol, *published, *mode)
                && (&had.addrs, &had.allow) == (addrs, allow)
        };
        let publishers: Vec<_> = self.state.port_publishers(*protocol, *published).collect();
        if publishers.iter().any(|own| self.is_own(own.stack()) && own.ports.iter().any(is_same)) {
            return;
        }
        let is_inherited = self.inherited.iter().flat_map(|spec| &spec.endpoint.ports).any(is_same);
        let granted = if is_inherited {
            Ok(())
        } else {
            access.require_port(self.stack, *protocol, *published)
        };
        if ROUTE_PORTS.contains(published) {
            let what =
                format_args!("publish port {published}, which serves all routes: use a route");
            self.admins_only(true, FIELD, what);
        } else if granted.is_err() {
            self.require_grant(FIELD, granted);
        } else if self.is_port_of_nodes(*published) {
            self.refuse(FIELD, format_args!("the nodes use port {published}: choose another"));
        } else if publishers.iter().any(|other| self.is_foreign(other.stack())) {
            self.refuse(
                FIELD,
                format_args!("another stack publishes port {published}: choose another"),
            );
        }
    }

    fn is_port_of_nodes(&self, number: u16) -> bool {
        self.state.nodes().filter_map(|node| node.description.as_ref()).any(|node| {
            let mut calls = node.control_addr.iter().chain(&node.bulk_addr);
            calls.any(|address| address.port() == number)
                || node.wireguard.as_ref().is_some_and(|mesh| mesh.port == number)
        })
    }
}
