//! The network resources of a running container: a list of attachments, and its published ports.

use crate::config::ContainerPort;
use crate::config::driver::Driver;
use crate::config::network_request::DEFAULT_NETWORK;
use crate::info::{Endpoint, PublishedPort};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use shoal_model::ContainerId;
use shoal_model::network::Endpoint as ClusterEndpoint;
use std::cmp::Reverse;
use std::net::IpAddr;
use std::path::PathBuf;

/// The network resources of a container. They are acquired when the container starts, and released
/// when it exits.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Lease {
    pub(crate) endpoints: Vec<Endpoint>,
    /// Whether this node has requested addresses from the managers, and so has to release them.
    pub(crate) asked: bool,
    pub(crate) ports: Vec<PublishedPort>,
    /// The path of the network namespace that was created for the container.
    pub(crate) netns: Option<PathBuf>,
    pub(crate) links: Vec<Linked>,
}

/// The target container of a `--link`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Linked {
    pub(crate) id: ContainerId,
    /// The linked container's names, for /etc/hosts.
    pub(crate) names: String,
    /// The linked container's addresses on the default bridge. There are none while it does not
    /// run.
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) ports: Vec<ContainerPort>,
    /// The environment variables, as `KEY=value`, for the processes of the container that has the
    /// link.
    pub(crate) environment: Vec<String>,
}

impl Lease {
    pub(crate) fn local(&self) -> impl Iterator<Item = &Endpoint> {
        self.endpoints.iter().filter(|end| end.driver != Driver::Overlay)
    }

    pub(crate) fn overlay(&self) -> impl Iterator<Item = &Endpoint> {
        self.endpoints.iter().filter(|end| end.driver == Driver::Overlay)
    }

    /// Returns this lease's endpoints in the networks in which `other` has no endpoint.
    pub(crate) fn beyond(&self, other: &Self) -> Vec<&Endpoint> {
        self.endpoints
            .iter()
            .filter(|end| !other.endpoints.iter().any(|known| known.network_id == end.network_id))
            .collect()
    }

    /// Returns the endpoints sorted by priority, then local before overlay, then dual-stack first,
    /// and finally by name. Overlay endpoints keep their relative order.
    pub(super) fn ranked(&self) -> Vec<&Endpoint> {
        let mut all: Vec<_> = self.endpoints.iter().collect();
        all.sort_by_key(|end| {
            let local = (end.driver != Driver::Overlay)
                .then(|| (Reverse(end.addresses().count()), &end.network));
            (Reverse(end.request.gateway_priority), local.is_none(), local)
        });
        all
    }

    /// Returns the endpoint that provides the default route for IPv6, or for IPv4 if `ipv6` is
    /// false.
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
    /// Returns the endpoint's IPv6 address with its prefix length, or the IPv4 address if `ipv6` is
    /// false.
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

    /// Returns whether the endpoint has exactly one IPv4 address, and a MAC address that is derived
    /// from it.
    pub(super) fn is_plain(&self) -> bool {
        self.address.is_some()
            && self.ipv6.is_none()
            && self.request.mac.is_none()
            && self.request.link_local.is_empty()
    }

    /// Returns an overlay endpoint in the form in which the managers assigned it, and its interface
    /// number.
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
