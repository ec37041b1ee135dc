//! Writes a container's `NetworkSettings`.

use super::network_out::{endpoint_id, text};
use crate::version::ApiVersion;
use shoal_engine::info::Endpoint;
use shoal_engine::{ContainerInfo, NetworkRequest};
use shoal_wire::docker::container::{LegacyNetworkSettings, NetworkSettings};
use shoal_wire::docker::host::PortBinding;
use shoal_wire::docker::network::{EndpointIpam, EndpointSettings};
use shoal_wire::go::non_empty;
use std::collections::BTreeMap;

pub(crate) fn settings(info: &ContainerInfo, version: ApiVersion) -> NetworkSettings {
    let networks = networks(info, version);
    let sandbox = info.network.sandbox.as_ref();
    let legacy = version.before(52).then(|| {
        let bridge = networks.get("bridge").cloned().unwrap_or_default();
        LegacyNetworkSettings {
            endpoint_id: bridge.endpoint_id,
            gateway: bridge.gateway,
            global_ipv6_address: bridge.global_ipv6_address,
            global_ipv6_prefix_len: bridge.global_ipv6_prefix_len,
            ip_address: bridge.ip_address,
            ip_prefix_len: bridge.ip_prefix_len,
            ipv6_gateway: bridge.ipv6_gateway,
            mac_address: bridge.mac_address,
            ..LegacyNetworkSettings::default()
        }
    });
    NetworkSettings {
        sandbox_id: text(sandbox.map(|_| info.id)),
        sandbox_key: text(sandbox.map(|path| path.display())),
        ports: ports(info),
        networks,
        legacy,
    }
}

/// Returns the container's network attachments. For a container that is not running, these are the
/// networks that it will join.
pub(crate) fn networks(
    info: &ContainerInfo,
    version: ApiVersion,
) -> BTreeMap<String, EndpointSettings> {
    let write = |end: &Endpoint| (end.network.clone(), endpoint(info, end, version));
    if !info.network.endpoints.is_empty() {
        let unlisted = info.config.unlisted_network.map(|id| id.to_string());
        let all = info.network.endpoints.iter();
        return all.filter(|end| unlisted.as_ref() != Some(&end.network_id)).map(write).collect();
    }
    let requests = info
        .config
        .network_requests()
        .into_iter()
        .chain(info.config.sole_network().map(NetworkRequest::to));
    requests
        .map(|request| {
            write(&Endpoint {
                network: request.network.clone(),
                network_id: request.local_id.clone().unwrap_or_default(),
                aliases: request.aliases.clone(),
                mac: text(request.mac),
                request,
                ..Endpoint::default()
            })
        })
        .collect()
}

/// `HostConfig.Links`.
pub(crate) fn links(info: &ContainerInfo) -> Option<Vec<String>> {
    let links = &info.config.host.links;
    (!links.is_empty()).then(|| {
        links.iter().map(|link| format!("/{}:/{}/{}", link.name, info.name, link.alias)).collect()
    })
}

fn ports(info: &ContainerInfo) -> BTreeMap<String, Option<Vec<PortBinding>>> {
    let exposed = info.config.exposed_ports.iter().filter(|_| info.network.sandbox.is_some());
    let mut ports: BTreeMap<_, Option<Vec<_>>> =
        exposed.map(|port| (port.to_string(), None)).collect();
    for port in &info.network.ports {
        let host_ip = port.host_ip.to_string();
        let host_port = text(non_empty(port.host_port));
        let bindings = ports.entry(port.container.to_string()).or_default();
        bindings.get_or_insert_default().push(PortBinding { host_ip, host_port });
    }
    ports
}

fn endpoint(info: &ContainerInfo, end: &Endpoint, version: ApiVersion) -> EndpointSettings {
    let request = &end.request;
    let mut aliases = end.aliases.clone();
    if version.before(45) {
        aliases.extend(
            end.dns_names.iter().skip(1).filter(|name| !end.aliases.contains(name)).cloned(),
        );
    }
    let live = !info.network.endpoints.is_empty() && !end.network_id.is_empty();
    EndpointSettings {
        ipam_config: non_empty(EndpointIpam {
            ipv4_address: text(request.ipv4),
            ipv6_address: text(request.ipv6),
            link_local_ips: request.link_local.iter().map(ToString::to_string).collect(),
        }),
        links: non_empty(request.links.clone()),
        aliases: non_empty(aliases),
        mac_address: end.mac.clone(),
        driver_opts: non_empty(request.driver_options.clone()),
        gw_priority: request.gateway_priority,
        network_id: end.network_id.clone(),
        endpoint_id: text(live.then(|| endpoint_id(&info.id.to_string(), &end.network_id))),
        gateway: text(end.gateway),
        ip_address: text(end.address),
        ip_prefix_len: end.prefix_len,
        ipv6_gateway: text(end.ipv6_gateway),
        global_ipv6_address: text(end.ipv6),
        global_ipv6_prefix_len: end.ipv6_prefix_len,
        dns_names: non_empty(end.dns_names.clone()),
    }
}
