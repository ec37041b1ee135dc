//! The network resources of a running container: a list of attachments, and its published ports.

use super::network_request::{DEFAULT_NETWORK, NetworkRequest};
use super::object::Driver;
use crate::config::ContainerPort;
use crate::info::{Endpoint, PublishedPort};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shoal_model::ContainerId;
use shoal_model::network::Endpoint as ClusterEndpoint;
use shoal_overlay_net::Transport;
use std::cmp::Reverse;
use std::net::IpAddr;
use std::path::PathBuf;

/// Acquired when a container starts, and released when it exits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Stored", into = "Stored")]
pub(crate) struct Lease {
    pub(crate) endpoints: Vec<Endpoint>,
    /// This node asked the managers for addresses, and has to give them back.
    pub(crate) asked: bool,
    pub(crate) ports: Vec<PublishedPort>,
    /// The namespace that was made for the container.
    pub(crate) netns: Option<PathBuf>,
    pub(crate) links: Vec<Linked>,
}

/// The other end of a `--link`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Linked {
    pub(crate) id: ContainerId,
    /// For /etc/hosts.
    pub(crate) names: String,
    /// On the default bridge; none while it does not run.
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) ports: Vec<ContainerPort>,
    /// `KEY=value` for the processes of the container that links.
    pub(crate) environment: Vec<String>,
}

impl Lease {
    pub(crate) fn local(&self) -> impl Iterator<Item = &Endpoint> {
        self.endpoints.iter().filter(|end| end.driver != Driver::Overlay)
    }

    pub(crate) fn overlay(&self) -> impl Iterator<Item = &Endpoint> {
        self.endpoints.iter().filter(|end| end.driver == Driver::Overlay)
    }

    /// The endpoints in networks that `other` is not in.
    pub(crate) fn beyond(&self, other: &Self) -> Vec<&Endpoint> {
        self.endpoints
            .iter()
            .filter(|end| !other.endpoints.iter().any(|known| known.network_id == end.network_id))
            .collect()
    }

    /// By priority; then local before overlay, dual-stack before others, and by name. Overlays keep their order.
    pub(super) fn ranked(&self) -> Vec<&Endpoint> {
        let mut all: Vec<_> = self.endpoints.iter().collect();
        all.sort_by_key(|end| {
            let local = (end.driver != Driver::Overlay)
                .then(|| (Reverse(end.addresses().count()), &end.network));
            (Reverse(end.request.gateway_priority), local.is_none(), local)
        });
        all
    }

    /// The endpoint that provides a family's default route.
    pub(super) fn way_out(&self, ipv6: bool) -> Option<&Endpoint> {
        self.ranked().into_iter().find(|end| {
            end.net(ipv6).is_some()
                && (end.driver == Driver::Overlay
                    || end.routes_on_link
                    || end.router(ipv6).is_some())
        })
    }

    /// Whether netd answers the container's DNS queries.
    pub(super) fn has_resolver(&self) -> bool {
        self.endpoints.iter().any(|end| end.network != DEFAULT_NETWORK)
    }
}

impl Endpoint {
    /// The endpoint's address in a family, with the prefix.
    pub(super) fn net(&self, ipv6: bool) -> Option<IpNet> {
        if ipv6 {
            IpNet::new(self.ipv6?.into(), self.ipv6_prefix_len).ok()
        } else {
            IpNet::new(self.address?.into(), self.prefix_len).ok()
        }
    }

    pub(super) fn router(&self, ipv6: bool) -> Option<IpAddr> {
        if ipv6 { self.ipv6_gateway.map(IpAddr::V6) } else { self.gateway.map(IpAddr::V4) }
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        self.address.map(IpAddr::V4).into_iter().chain(self.ipv6.map(IpAddr::V6))
    }

    /// Whether the endpoint has one IPv4 address, and the hardware address derived from it.
    pub(super) fn is_plain(&self) -> bool {
        self.address.is_some()
            && self.ipv6.is_none()
            && self.request.mac.is_none()
            && self.request.link_local.is_empty()
    }

    /// For an overlay: the endpoint as the managers assigned it, and its interface number.
    pub(super) fn in_cluster(&self) -> Option<(ClusterEndpoint, u16)> {
        let given = ClusterEndpoint {
            network_id: self.network_id.parse().ok()?,
            ipv4: self.address?,
            ipv6: self.ipv6,
            aliases: self.aliases.clone(),
        };
        Some((given, self.interface.strip_prefix("eth")?.parse().ok()?))
    }
}

/// A lease on disk. The default bridge and the overlays stand where older versions look for them.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Stored {
    endpoint: Option<Endpoint>,
    host_link: Option<String>,
    overlay: Option<StoredOverlay>,
    others: Vec<Endpoint>,
    ports: Vec<PublishedPort>,
    /// Each with its place among all ports. Older versions would not start with one of these in `ports`.
    other_ports: Vec<(usize, PublishedPort)>,
    netns: Option<PathBuf>,
    links: Vec<Linked>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct StoredOverlay {
    endpoints: Vec<ClusterEndpoint>,
    shown: Vec<Endpoint>,
    asked: bool,
    interfaces: Vec<u16>,
}

impl From<Lease> for Stored {
    fn from(lease: Lease) -> Self {
        let (endpoints, interfaces) = lease.overlay().filter_map(Endpoint::in_cluster).unzip();
        let overlay = StoredOverlay {
            endpoints,
            interfaces,
            shown: lease.overlay().cloned().collect(),
            asked: lease.asked,
        };
        let (mut default, others): (Vec<_>, _) =
            lease.local().cloned().partition(|end| end.network == DEFAULT_NETWORK);
        let is_known = |port: &PublishedPort| {
            port.host_ip.is_ipv4()
                && port.host_port != 0
                && port.container.protocol != Transport::Sctp
        };
        let ports = || lease.ports.iter().copied();
        Self {
            host_link: default.last().map(|end| end.host_link.clone()),
            endpoint: default.pop(),
            overlay: Some(overlay).filter(|overlay| overlay.asked || !overlay.shown.is_empty()),
            others,
            ports: ports().filter(is_known).collect(),
            other_ports: ports().enumerate().filter(|(_, port)| !is_known(port)).collect(),
            netns: lease.netns,
            links: lease.links,
        }
    }
}

impl From<Stored> for Lease {
    fn from(stored: Stored) -> Self {
        let default = stored.endpoint.map(|end| match end.interface.is_empty() {
            true => Endpoint {
                interface: "eth0".to_owned(),
                host_link: stored.host_link.unwrap_or_default(),
                request: NetworkRequest::default_bridge(),
                ..end
            },
            false => end,
        });
        let overlay = stored.overlay.unwrap_or_default();
        let shown = overlay.shown.into_iter().enumerate().map(|(place, end)| {
            let number = overlay.interfaces.get(place).map_or(place, |number| usize::from(*number));
            Endpoint { driver: Driver::Overlay, interface: format!("eth{number}"), ..end }
        });
        let endpoints = default.into_iter().chain(stored.others).chain(shown).collect();
        let mut ports = stored.ports;
        for (place, port) in stored.other_ports {
            ports.insert(place.min(ports.len()), port);
        }
        Self { endpoints, asked: overlay.asked, ports, netns: stored.netns, links: stored.links }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn an_older_version_sees_only_ports_that_it_can_publish() {
        let port = |ip: &str, protocol| PublishedPort {
            container: ContainerPort { port: 80, protocol },
            host_ip: ip.parse().unwrap(),
            host_port: 80,
        };
        let known = port("0.0.0.0", Transport::Tcp);
        let ports = vec![port("::", Transport::Tcp), known, port("0.0.0.0", Transport::Sctp)];
        let lease = Lease { ports, ..Lease::default() };
        let stored = Stored::from(lease.clone());
        assert_eq!(stored.ports, [known]);
        assert_eq!(Lease::from(stored), lease);
    }

    #[test]
    fn a_lease_of_an_older_version_is_read_and_stays_readable_for_it() {
        let id = shoal_model::NetworkId::from_bits(7);
        let old = json!({
            "endpoint": { "network": "bridge", "address": "172.17.0.2" },
            "host_link": "veth",
            "overlay": {
                "endpoints": [{ "network_id": id, "ipv4": "10.0.1.2", "ipv6": null, "aliases": [] }],
                "shown": [{ "network": "back", "network_id": id.to_string(), "address": "10.0.1.2" }],
                "asked": true,
                "interfaces": [2],
            },
        });
        let lease: Lease = serde_json::from_str(&old.to_string()).unwrap();
        let seen: Vec<_> =
            lease.endpoints.iter().map(|end| (end.driver, &*end.interface)).collect();
        assert_eq!(seen, [(Driver::Bridge, "eth0"), (Driver::Overlay, "eth2")]);
        let new = json!(lease);
        for field in [
            "/endpoint/address",
            "/host_link",
            "/overlay/endpoints",
            "/overlay/asked",
            "/overlay/interfaces",
        ] {
            assert_eq!(new.pointer(field), old.pointer(field), "{field}");
        }
    }
}
