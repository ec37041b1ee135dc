//! The network information that a container receives: /etc/hosts, /etc/resolv.conf, and the
//! environment of links.

use super::lease::{Lease, Linked};
use super::wiring::Wiring;
use crate::config::network_request::DEFAULT_NETWORK;
use crate::config::{ContainerConfig, NetworkMode};
use crate::error::{EngineError, Result};
use crate::info::{ContainerInfo, Endpoint};
use crate::network::etc_files::{self, Reach};
use shoal_overlay_net::DnsOptions;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

/// The file that lists the upstream servers of systemd-resolved. Containers can't reach its stub
/// resolver.
const RESOLVED_UPSTREAMS: &str = "/run/systemd/resolve/resolv.conf";
const LOCALHOST_IPV6: &str = "::1\tlocalhost ip6-localhost ip6-loopback\nfe00::\tip6-localnet\nff00::\tip6-mcastprefix\n\
                              ff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n";

impl Wiring<'_> {
    /// Returns the content of /etc/hosts for a starting container.
    pub(crate) fn hosts(&self, lease: &Lease) -> Result<String> {
        let of_host = (self.config.host.network_mode == NetworkMode::Host)
            .then(|| std::fs::read_to_string("/etc/hosts").ok())
            .flatten();
        let ipv6 = if self.ipv6_is_off("all") { "" } else { LOCALHOST_IPV6 };
        let text = of_host.unwrap_or_else(|| format!("127.0.0.1\tlocalhost\n{ipv6}"));
        let mut lines = Vec::new();
        for (name, address) in self
            .config
            .host
            .extra_hosts
            .iter()
            .filter_map(|entry| etc_files::split_extra_host(entry))
        {
            let addresses = address
                .parse()
                .map_or_else(|_| self.host_gateway(), |address| Ok(vec![address]))?;
            lines.extend(addresses.iter().map(|address| format!("{address}\t{name}")));
        }
        lines.extend(self.host_lines(lease));
        // These additional names come last, because the first line with an address defines that
        // address's canonical name.
        lines.extend(
            self.config.own_names.iter().map(|(address, name)| format!("{address}\t{name}")),
        );
        Ok(etc_files::changed_hosts(&text, &[], &lines))
    }

    /// Returns the lines of /etc/hosts that depend on the lease.
    pub(crate) fn host_lines(&self, lease: &Lease) -> Vec<String> {
        let names = etc_files::own_names(self.config, &self.hostname());
        let linked = lease
            .links
            .iter()
            .flat_map(|link| link.addresses.iter().map(|address| (*address, &link.names)));
        let own =
            lease.endpoints.iter().flat_map(Endpoint::addresses).map(|address| (address, &names));
        linked.chain(own).map(|(address, names)| format!("{address}\t{names}")).collect()
    }

    /// Content of /etc/resolv.conf.
    pub(crate) fn resolv_conf(&self, lease: &Lease) -> String {
        if lease.has_resolver() || self.borrows_resolver(lease) {
            return shoal_overlay_net::dns::resolv_conf(&self.dns());
        }
        let reach = if self.config.host.network_mode == NetworkMode::Host {
            Reach::Host
        } else if lease.endpoints.iter().any(|end| end.net(true).is_some()) {
            Reach::DualStack
        } else {
            Reach::Ipv4
        };
        let mut host = etc_files::read_host_resolv_conf(&self.networks.resolv_conf);
        if reach != Reach::Host
            && etc_files::nameservers(&host) == [IpAddr::from([127, 0, 0, 53])]
            && Path::new(RESOLVED_UPSTREAMS).exists()
        {
            host = etc_files::read_host_resolv_conf(Path::new(RESOLVED_UPSTREAMS));
        }
        etc_files::resolv_conf(&self.chosen_dns(), &host, reach)
    }

    /// Returns whether netd also answers DNS queries on the default bridge. It does if that bridge
    /// was given IPv6 because the host lacks IPv4. The host's name servers may then be loopback or
    /// link-local addresses, and public name servers are unreachable.
    pub(super) fn borrows_resolver(&self, lease: &Lease) -> bool {
        !self.networks.options.ipv6 && lease.local().any(|end| end.ipv6.is_some())
    }

    /// Returns the settings for netd's DNS resolver.
    pub(super) fn dns(&self) -> DnsOptions {
        etc_files::resolver_options(
            &self.chosen_dns(),
            &etc_files::read_host_resolv_conf(&self.networks.resolv_conf),
        )
    }

    pub(super) fn hostname(&self) -> String {
        if self.config.hostname.is_empty() { self.id.short() } else { self.config.hostname.clone() }
    }

    /// Whether a sysctl turns IPv6 off for `scope`, which is an interface or `all`.
    pub(super) fn ipv6_is_off(&self, scope: &str) -> bool {
        self.config
            .host
            .sysctls
            .get(&format!("net.ipv6.conf.{scope}.disable_ipv6"))
            .is_some_and(|value| value == "1")
    }

    /// Returns the container's DNS settings, falling back to those of the daemon.
    fn chosen_dns(&self) -> DnsOptions {
        fn or<T: Clone>(own: &[T], daemons: &[T]) -> Vec<T> {
            if own.is_empty() { daemons } else { own }.to_vec()
        }
        let host = &self.config.host;
        let daemon = &self.networks.options;
        let servers: Vec<_> = host.dns.iter().filter_map(|text| text.parse().ok()).collect();
        DnsOptions {
            nameservers: or(&servers, &daemon.dns),
            search: or(&host.dns_search, &daemon.dns_search),
            options: or(&host.dns_options, &daemon.dns_options),
        }
    }

    fn host_gateway(&self) -> Result<Vec<IpAddr>> {
        let chosen = &self.networks.options.host_gateway_ips;
        if !chosen.is_empty() {
            return Ok(chosen.clone());
        }
        let reason = "unable to derive the IP value for host-gateway without a default bridge: set `host-gateway-ip`";
        let bridge = self
            .networks
            .find(DEFAULT_NETWORK)
            .map_err(|_| EngineError::invalid("extra host", reason))?;
        Ok(bridge.pools.iter().filter_map(|pool| pool.gateway).collect())
    }
}

impl Lease {
    /// Returns the configuration for the container's processes, including the environment variables
    /// from links. The container's own variables take precedence.
    pub(crate) fn with_link_environment(
        &self,
        config: &Arc<ContainerConfig>,
    ) -> Arc<ContainerConfig> {
        let mut config = Arc::clone(config);
        for link in &self.links {
            Arc::make_mut(&mut config).env.splice(..0, link.environment.iter().cloned());
        }
        config
    }
}

/// Returns the host names, addresses and environment variables that the container `parent` gets
/// from its `--link` to `child` as `alias`.
pub(crate) fn linked(parent: &str, alias: &str, child: &ContainerInfo) -> Linked {
    let on_default = child.network.endpoints.iter().filter(|end| end.network == DEFAULT_NETWORK);
    let addresses: Vec<_> = on_default.flat_map(Endpoint::addresses).collect();
    let ports: Vec<_> = child.config.exposed_ports.iter().copied().collect();
    let prefix = alias.to_uppercase().replace('-', "_");
    let mut environment = vec![format!("{prefix}_NAME=/{parent}/{alias}")];
    if let Some(address) = addresses.first() {
        let first = ports.iter().min_by_key(|port| (port.protocol, port.port));
        environment.extend(
            first.map(|port| format!("{prefix}_PORT={}://{address}:{}", port.protocol, port.port)),
        );
        for (number, protocol) in ports.iter().map(|port| (port.port, port.protocol)) {
            let key = format!("{prefix}_PORT_{number}_{}", protocol.as_str().to_uppercase());
            environment.extend([
                format!("{key}={protocol}://{address}:{number}"),
                format!("{key}_ADDR={address}"),
                format!("{key}_PORT={number}"),
                format!("{key}_PROTO={protocol}"),
            ]);
        }
    }
    let passed = |entry: &&String| {
        entry.split_once('=').is_some_and(|(key, _)| !matches!(key, "HOME" | "PATH"))
    };
    environment.extend(
        child.config.env.iter().filter(passed).map(|entry| format!("{prefix}_ENV_{entry}")),
    );
    let mut names = vec![alias];
    let short = child.id.short();
    let hostname = if child.config.hostname.is_empty() { &short } else { &child.config.hostname };
    names.extend(
        [hostname.as_str(), &child.name]
            .into_iter()
            .filter(|name| !name.is_empty() && *name != alias),
    );
    Linked { id: child.id, names: names.join(" "), addresses, ports, environment }
}
