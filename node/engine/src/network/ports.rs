//! Published ports: maps host addresses and ports to containers. This module also computes the
//! other packet filter rules and netd settings that a lease needs.

use super::lease::Lease;
use super::object::{HOST_BINDING, ICC};
use super::wiring::{Wiring, not_wired};
use crate::config::driver::Driver;
use crate::config::network_request::{DEFAULT_NETWORK, Link, Mac};
use crate::config::owner::Owner;
use crate::config::{ContainerConfig, ContainerPort, PortBinding};
use crate::error::{EngineError, Result};
use crate::info::{Endpoint, PublishedPort};
use shoal_model::spec::Protocol;
use shoal_overlay_net::dns::{LocalNames, LocalPlace};
use shoal_overlay_net::local::{ContainerRules, GatewayMode, PortPublish, PortRequest, Sender};
use shoal_overlay_net::netd::LocalNeeds;
use shoal_overlay_net::{LocalNetError, Transport};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The forwarding target for the host's addresses of one IP family.
#[derive(Clone, Copy)]
struct Target {
    address: IpAddr,
    /// Whether clients route directly to `address`, so that no port of the host is used.
    routed: bool,
    /// The host address for port bindings that specify no address.
    default_host: Option<IpAddr>,
}

impl ContainerConfig {
    /// Returns all ports to publish. Fixed host ports come first, so that an automatically chosen
    /// port can't take one of them.
    pub(crate) fn port_requests(&self) -> Vec<(ContainerPort, PortBinding)> {
        let host = &self.host;
        let mut requests = Vec::new();
        for (port, bindings) in host
            .port_bindings
            .iter()
            .filter(|(port, _)| !host.publish_exposed_only || self.exposed_ports.contains(port))
        {
            requests.extend(
                bindings
                    .iter()
                    .copied()
                    .chain(bindings.is_empty().then(PortBinding::default))
                    .map(|binding| (*port, binding)),
            );
        }
        let unbound = self
            .exposed_ports
            .iter()
            .filter(|port| host.publish_all_ports && !host.port_bindings.contains_key(port));
        requests.extend(unbound.map(|port| (*port, PortBinding::default())));
        requests.sort_by_key(|(_, binding)| {
            (binding.host_ports.0 == 0, binding.host_ports.0 != binding.host_ports.1)
        });
        requests
    }
}

impl Wiring<'_> {
    /// Reserves the host ports that `new` needs. Port numbers that were chosen automatically for
    /// `old` are kept.
    pub(super) fn choose_ports(&self, old: &Lease, new: &mut Lease) -> Result<()> {
        new.ports.clear();
        let targets = self.targets(new);
        let id = self.id.to_string();
        let mut earlier = old.ports.clone();
        for (container, binding) in self.config.port_requests() {
            let target = |host: &IpAddr| targets[usize::from(host.is_ipv6())];
            let hosts = self
                .host_addresses(container, binding, targets)
                .into_iter()
                .filter(|host| target(host).is_some());
            let (routed, translated): (Vec<_>, Vec<_>) =
                hosts.partition(|host| target(host).is_some_and(|target| target.routed));
            if !translated.is_empty() {
                let (first, last) = binding.host_ports;
                let same = |port: &PublishedPort| {
                    port.container == container && translated.contains(&port.host_ip)
                };
                let kept = earlier
                    .iter()
                    .filter(|port| same(port))
                    .map(|port| port.host_port)
                    .find(|port| first == 0 || (first..=last).contains(port));
                earlier.retain(|port| !same(port) || Some(port.host_port) != kept);
                let request = PortRequest {
                    container: &id,
                    container_port: container.port,
                    transport: container.protocol,
                    addresses: &translated,
                };
                let taken = self
                    .networks
                    .host_ports()
                    .take(&request, kept.map_or((first, last.max(first)), |port| (port, port)));
                let host_port = taken.map_err(|err| match err {
                    LocalNetError::PortTaken { host_ip, host_port, holder, .. } => {
                        EngineError::PortTaken { address: host_ip, port: host_port, holder }
                    }
                    other => not_wired(other),
                })?;
                new.ports.extend(translated.into_iter().map(|host_ip| PublishedPort {
                    container,
                    host_ip,
                    host_port,
                }));
            }
            new.ports.extend(routed.into_iter().map(|host_ip| PublishedPort {
                container,
                host_ip,
                host_port: 0,
            }));
        }
        Ok(())
    }

    fn host_addresses(
        &self,
        port: ContainerPort,
        binding: PortBinding,
        targets: [Option<Target>; 2],
    ) -> Vec<IpAddr> {
        if binding.names_address() {
            return vec![binding.host_ip];
        }
        if let Some(address) =
            targets.iter().flatten().next().and_then(|target| target.default_host)
        {
            return vec![address];
        }
        let native = targets[1].is_some_and(|target| target.address.is_ipv6());
        let proxied = self.networks.options.userland_proxy
            && self.networks.host_has_ipv6
            && port.protocol != Transport::Sctp;
        [Ipv4Addr::UNSPECIFIED.into()]
            .into_iter()
            .chain((native || proxied).then_some(Ipv6Addr::UNSPECIFIED.into()))
            .collect()
    }

    /// Returns the targets of published ports for IPv4 and IPv6. If the container has no IPv6
    /// address, IPv6 traffic is forwarded to its IPv4 address.
    fn targets(&self, lease: &Lease) -> [Option<Target>; 2] {
        let [ipv4, ipv6] = [false, true].map(|ipv6| {
            lease.ranked().into_iter().find_map(|end| {
                let address = end.net(ipv6)?.addr();
                if end.driver == Driver::Overlay {
                    return (!ipv6).then_some(Target {
                        address,
                        routed: false,
                        default_host: None,
                    });
                }
                let network = self
                    .network_of(end)
                    .ok()
                    .filter(|network| network.driver == Driver::Bridge && !network.internal)?;
                let default_host =
                    network.address(HOST_BINDING).filter(|host| *host != Ipv4Addr::UNSPECIFIED);
                Some(Target {
                    address,
                    routed: network.mode(ipv6) == GatewayMode::Routed,
                    default_host,
                })
            })
        });
        [ipv4, ipv6.or(ipv4.filter(|target| !target.routed))]
    }

    /// Returns each host port with its target, which may be in the other IP family.
    fn forwards(&self, lease: &Lease) -> Vec<PortPublish> {
        let targets = self.targets(lease);
        let forward = |port: &PublishedPort| {
            Some(PortPublish {
                transport: port.container.protocol,
                host: (port.host_ip, port.host_port).into(),
                target: (
                    targets[usize::from(port.host_ip.is_ipv6())]?.address,
                    port.container.port,
                )
                    .into(),
            })
        };
        lease.ports.iter().filter(|port| port.host_port != 0).filter_map(forward).collect()
    }

    pub(super) fn rules(&self, lease: &Lease) -> ContainerRules {
        let mut rules = ContainerRules { ports: self.forwards(lease), ..ContainerRules::default() };
        rules.ports.retain(|port| port.host.is_ipv4() == port.target.is_ipv4());
        if self.config.owner != Owner::User && !self.config.host.cloud_metadata {
            // Packets from macvlan and ipvlan networks bypass the host's packet filter, so only
            // bridge and overlay addresses are blocked from the metadata service.
            let is_routed =
                |end: &&Endpoint| matches!(end.driver, Driver::Bridge | Driver::Overlay);
            let routed = lease.endpoints.iter().filter(is_routed);
            rules.without_metadata = routed.flat_map(Endpoint::addresses).collect();
        }
        let bridged = || lease.local().filter(|end| end.driver == Driver::Bridge);
        for end in bridged() {
            for port in lease.ports.iter().filter(|port| !port.host_ip.is_loopback()) {
                let own = end.net(port.host_ip.is_ipv6());
                rules.open.extend(own.map(|own| {
                    (port.container.protocol, (own.addr(), port.container.port).into())
                }));
            }
            // The container's replies leave through its default route, regardless of which
            // interface the request arrived on. So each interface may send from any of the
            // container's bridge addresses.
            if (!end.is_plain() || bridged().count() > 1)
                && let Ok(Mac(mac)) = end.mac.parse()
            {
                let addresses = bridged()
                    .flat_map(Endpoint::addresses)
                    .chain(end.request.link_local.clone())
                    .collect();
                rules.senders.push(Sender { host_link: end.host_link.clone(), mac, addresses });
            }
            let apart = end.network == DEFAULT_NETWORK
                && self.network_of(end).is_ok_and(|network| network.switch(ICC) == Some(false));
            let Some(own) = end.address.filter(|_| apart) else { continue };
            for link in &lease.links {
                let Some(theirs) = link.addresses.first() else { continue };
                rules.links.extend(
                    link.ports
                        .iter()
                        .map(|port| (own, port.protocol, SocketAddr::new(*theirs, port.port))),
                );
            }
        }
        rules
    }

    pub(super) fn needs(&self, lease: &Lease) -> LocalNeeds {
        let proxies =
            self.forwards(lease).into_iter().filter(|port| port.host.is_ipv6()).filter_map(
                |port| match port.transport {
                    Transport::Tcp => Some((Protocol::Tcp, port.host, port.target)),
                    Transport::Udp => Some((Protocol::Udp, port.host, port.target)),
                    Transport::Sctp => None,
                },
            );
        let named =
            lease.local().any(|end| end.network != DEFAULT_NETWORK) || self.borrows_resolver(lease);
        let names = lease.netns.clone().filter(|_| named).map(|netns| LocalNames {
            netns,
            nameservers: self.dns().nameservers,
            host_resolv_conf: self.networks.resolv_conf.clone(),
            places: lease
                .ranked()
                .into_iter()
                .filter(|end| end.driver != Driver::Overlay)
                .map(|end| self.place(end))
                .collect(),
        });
        LocalNeeds { names, proxies: proxies.collect() }
    }

    fn place(&self, end: &Endpoint) -> LocalPlace {
        let links = end.request.links.iter().map(|text| Link::parse(&text.to_lowercase()));
        LocalPlace {
            network: end.network.clone(),
            internal: !self.network_of(end).is_ok_and(|network| !network.is_closed()),
            names: end
                .dns_names
                .iter()
                .map(|name| name.trim_end_matches('.').to_lowercase())
                .collect(),
            addresses: end.addresses().collect(),
            links: links.map(|link| (link.alias, link.name)).collect(),
        }
    }
}
