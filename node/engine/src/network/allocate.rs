//! Allocates a container's endpoints: addresses, interface names and DNS names. No interface is
//! created here.

use super::catalogue::Catalogue;
use super::lease::Lease;
use super::networks::failed;
use super::object::{ICC, INTERFACE_PREFIX, Network, Pool};
use super::wiring::Wiring;
use crate::config::driver::Driver;
use crate::config::network_request::{DEFAULT_NETWORK, Mac, NetworkRequest};
use crate::error::{EngineError, ErrorKind, Result};
use crate::info::Endpoint;
use shoal_model::network::ENDPOINT_INTERFACE_NAME;
use shoal_model::network::Endpoint as ClusterEndpoint;
use shoal_overlay_net::local::{LinkKind, mac_of};
use std::net::IpAddr;
use std::time::Instant;

impl Wiring<'_> {
    /// Creates the network namespace of a starting container, and allocates its addresses. After an
    /// error, `lease` contains the resources to release.
    pub(crate) async fn begin(&self, lease: &mut Lease) -> Result<()> {
        let path = self.networks.netns_dir.join(self.id.to_string());
        lease.netns = Some(path.clone());
        let (made, allocated) =
            tokio::join!(self.networks.local.create_netns(&path), self.allocate(lease));
        made.map_err(failed("create the network namespace")).and(allocated)
    }

    /// Adds the endpoints that the configuration asks for and `lease` lacks, and brings all DNS
    /// names up to date.
    pub(crate) async fn allocate(&self, lease: &mut Lease) -> Result<()> {
        let requests = self.config.network_requests();
        let remote: Vec<_> = requests.iter().filter_map(NetworkRequest::for_managers).collect();
        let mut given = self.config.endpoints.clone();
        if remote.len() > lease.overlay().count() {
            let joined = self.overlay.ready().await?;
            // This is set first, because the managers may assign addresses even if the request
            // fails.
            lease.asked = true;
            given = self.overlay.ask(&joined, self.id, self.name, &remote).await?;
        } else if lease
            .overlay()
            .any(|end| end.dns_names.first().is_some_and(|old| old != self.name))
            && let Some(joined) = self.overlay.now()
        {
            // A failure is only logged, because the rename has already happened. Managers that miss
            // the update learn the new name at the container's next start.
            self.log_failure(
                self.overlay.ask(&joined, self.id, self.name, &remote).await.map(drop),
            );
        }
        let mut given = given.into_iter();
        for request in requests {
            if request.local_id.is_none() {
                lease
                    .endpoints
                    .extend(given.next().and_then(|end| self.in_cluster(lease, end, request)));
            } else if !lease.local().any(|end| end.network == request.network) {
                lease.endpoints.extend(self.in_local(lease, request)?);
            }
        }
        for end in given {
            lease.endpoints.extend(self.in_cluster(lease, end, NetworkRequest::default()));
        }
        for end in &mut lease.endpoints {
            end.dns_names = self.dns_names(end);
        }
        Ok(())
    }

    fn dns_names(&self, end: &Endpoint) -> Vec<String> {
        let mut names = Vec::new();
        // A task gets no DNS names here for an overlay network, because the managers assign them.
        let is_named = end.driver == Driver::Overlay && !self.config.endpoints.is_empty();
        if end.network == DEFAULT_NETWORK || is_named {
            return names;
        }
        // The managers don't learn host names, so the host name is a DNS name only in local
        // networks.
        let hostname = (end.driver != Driver::Overlay).then(|| self.hostname());
        for name in [self.name.to_owned()]
            .into_iter()
            .chain(end.aliases.clone())
            .chain([self.id.short()])
            .chain(hostname)
        {
            if !names.contains(&name) {
                names.push(name);
            }
        }
        names
    }

    /// Builds an endpoint from the one that the managers have assigned, unless `lease` already has
    /// an endpoint in that network. The overlay fills in the remaining fields when it creates the
    /// interface.
    fn in_cluster(
        &self,
        lease: &Lease,
        given: ClusterEndpoint,
        request: NetworkRequest,
    ) -> Option<Endpoint> {
        let network_id = given.network_id.to_string();
        let is_new = !lease.overlay().any(|end| end.network_id == network_id);
        is_new.then(|| Endpoint {
            network_id,
            driver: Driver::Overlay,
            address: Some(given.ipv4),
            ipv6: given.ipv6,
            aliases: given.aliases,
            interface: self.free_interface(lease, "eth"),
            request,
            ..Endpoint::default()
        })
    }

    /// Allocates an endpoint in a local network. Returns `None` if the request is for the default
    /// bridge and the daemon runs without one.
    fn in_local(&self, lease: &Lease, request: NetworkRequest) -> Result<Option<Endpoint>> {
        let mut catalogue = self.networks.catalogue();
        let Some(network) = catalogue.requested(&request).filter(|network| !network.config_only)
        else {
            return if request.is_default_bridge() {
                Ok(None)
            } else {
                Err(EngineError::NoNetwork { name: request.network })
            };
        };
        let interface = request.driver_options.get(ENDPOINT_INTERFACE_NAME).cloned();
        let interface = interface.unwrap_or_else(|| {
            self.free_interface(lease, network.option(INTERFACE_PREFIX).unwrap_or("eth"))
        });
        if lease.endpoints.iter().any(|end| end.interface == interface) {
            return Err(EngineError::conflict(format!(
                "error renaming interface to `{interface}`: file exists: container {} already has \
                 an interface with that name",
                self.name
            )));
        }
        let routes_on_link = !network.is_closed()
            && matches!(network.link_kind(false), LinkKind::Ipvlan { mode: 1.., .. });
        let mut end = Endpoint {
            network: network.name.clone(),
            network_id: network.id.clone(),
            driver: network.driver,
            aliases: request.aliases.clone(),
            interface,
            routes_on_link,
            request,
            ..Endpoint::default()
        };
        for ipv6 in [false, true] {
            if !network.has_family(ipv6) || (ipv6 && self.disables_ipv6(&end)) {
                continue;
            }
            let (address, pool) = self.choose_address(&catalogue, &network, &end.request, ipv6)?;
            match address {
                IpAddr::V4(address) => {
                    (end.address, end.prefix_len) = (Some(address), pool.subnet.prefix_len())
                }
                IpAddr::V6(address) => {
                    (end.ipv6, end.ipv6_prefix_len) = (Some(address), pool.subnet.prefix_len())
                }
            }
            match pool.router().filter(|_| !network.is_closed() && !routes_on_link) {
                Some(IpAddr::V4(router)) => end.gateway = Some(router),
                Some(IpAddr::V6(router)) => end.ipv6_gateway = Some(router),
                None => {}
            }
        }
        if network.driver != Driver::Ipvlan {
            let mut random: [u8; 6] = rand::random();
            random[0] = 0x06;
            end.mac =
                end.request.mac.unwrap_or(Mac(end.address.map_or(random, mac_of))).to_string();
        }
        let owner = end
            .addresses()
            .next()
            .map_or_else(|| self.id.to_string(), |address| address.to_string());
        let apart = network.driver == Driver::Bridge && network.switch(ICC) == Some(false);
        end.host_link = self.networks.tag.veth_name(&format!("{owner}/{}", network.id), apart);
        catalogue.enter(self.id, &end);
        Ok(Some(end))
    }

    fn choose_address<'n>(
        &self,
        catalogue: &Catalogue,
        network: &'n Network,
        request: &NetworkRequest,
        ipv6: bool,
    ) -> Result<(IpAddr, &'n Pool)> {
        let ipam = &catalogue.ipam;
        let name = &network.name;
        let mut pools = network.pools.iter().filter(|pool| pool.is_ipv6() == ipv6);
        let fixed = if ipv6 { request.ipv6.map(IpAddr::V6) } else { request.ipv4.map(IpAddr::V4) };
        let refused = |kind, reason: String| {
            EngineError::refused(kind, format!("failed to set up container networking: {reason}"))
        };
        let Some(address) = fixed else {
            let chosen = pools.find_map(|pool| {
                let usable = |address: &IpAddr| {
                    pool.range.unwrap_or(pool.subnet).contains(address) && ipam.is_free(*address)
                };
                let preferred = request.preferred.iter().copied().find(usable);
                Some((preferred.or_else(|| ipam.choose(pool, self.id, Instant::now()))?, pool))
            });
            let version = if ipv6 { 6 } else { 4 };
            return chosen.ok_or_else(|| refused(ErrorKind::Unavailable, format!("no available IPv{version} addresses on this network's address pools: {name}")));
        };
        if !ipam.is_free(address) {
            let holder = ipam.holder(address).map_or_else(
                || "reserved".to_owned(),
                |id| format!("held by container {}", id.short()),
            );
            return Err(refused(
                ErrorKind::Forbidden,
                format!("Address already in use: {address} in network {name} is {holder}"),
            ));
        }
        let pool = pools.find(|pool| pool.subnet.contains(&address));
        pool.map(|pool| (address, pool)).ok_or_else(|| {
            refused(
                ErrorKind::InvalidArgument,
                format!("no configured subnet contains IP address {address} in network {name}"),
            )
        })
    }

    fn disables_ipv6(&self, end: &Endpoint) -> bool {
        let own = end.request.sysctls("").unwrap_or_default();
        own.iter().any(|(path, value)| path.ends_with("/disable_ipv6") && value == "1")
            || ["all", "default", &end.interface].iter().any(|scope| self.ipv6_is_off(scope))
    }

    /// Returns the interface name with the lowest number that is neither in use nor specified by a
    /// request.
    fn free_interface(&self, lease: &Lease, prefix: &str) -> String {
        let named = self
            .config
            .networks
            .iter()
            .filter_map(|request| request.driver_options.get(ENDPOINT_INTERFACE_NAME));
        let used: Vec<_> = lease.endpoints.iter().map(|end| &end.interface).chain(named).collect();
        (0..=used.len())
            .map(|number| format!("{prefix}{number}"))
            .find(|name| !used.contains(&name))
            .unwrap_or_default()
    }
}
