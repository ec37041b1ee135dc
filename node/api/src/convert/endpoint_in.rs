//! Reads a container's networks and ports. The engine later validates which settings a network
//! supports.

use super::network_in::parsed;
use crate::body::BodyPath;
use crate::error::{ApiError, ApiResult};
use shoal_engine::{ContainerPort, Mac, NetworkRequest};
use shoal_wire::docker::container::NetworkingConfig;
use shoal_wire::docker::network::EndpointSettings;
use std::net::IpAddr;

/// Reads `NetworkingConfig`.
pub(crate) fn endpoints(config: NetworkingConfig, at: &BodyPath) -> ApiResult<Vec<NetworkRequest>> {
    if config.endpoints_config.len() > 1 && at.version().before(44) {
        return Err(ApiError::bad_request(
            "Container cannot be created with multiple network endpoints before API 1.44: connect the others afterwards",
        ));
    }
    let all = config.endpoints_config.into_iter();
    let at = at.field("EndpointsConfig");
    all.map(|(name, settings)| endpoint(&name, settings, &at.field(&name))).collect()
}

/// Reads a container's settings for one network. The input may be the output of an inspect request,
/// whose extra fields are ignored.
pub(crate) fn endpoint(
    network: &str,
    settings: EndpointSettings,
    at: &BodyPath,
) -> ApiResult<NetworkRequest> {
    let ipam = settings.ipam_config.unwrap_or_default();
    let at_ipam = at.field("IPAMConfig");
    let mut preferred = Vec::<IpAddr>::new();
    preferred.extend(parsed::<IpAddr>(&settings.ip_address, at, "IPAddress", "an address")?);
    let ipv6 = &settings.global_ipv6_address;
    preferred.extend(parsed::<IpAddr>(ipv6, at, "GlobalIPv6Address", "an address")?);
    // MAC addresses are derived from IPv4 addresses. A derived MAC address is dropped, because it
    // would collide with the MAC address of the next container that gets this IPv4 address.
    let is_derived = |mac: &Mac| match preferred.first() {
        Some(IpAddr::V4(address)) => mac.0.ends_with(&address.octets()),
        _ => false,
    };
    let link_local = ipam.link_local_ips.iter().map(|text| {
        let wrong = |_| at_ipam.error("LinkLocalIPs", format!("`{text}` is not an address"));
        text.parse().map_err(wrong)
    });
    Ok(NetworkRequest {
        link_local: link_local.collect::<ApiResult<_>>()?,
        ipv4: parsed(&ipam.ipv4_address, &at_ipam, "IPv4Address", "an IPv4 address")?,
        ipv6: parsed(&ipam.ipv6_address, &at_ipam, "IPv6Address", "an IPv6 address")?,
        mac: mac(&settings.mac_address, at)?.filter(|mac| !is_derived(mac)),
        preferred,
        aliases: settings.aliases.unwrap_or_default(),
        links: settings.links.unwrap_or_default(),
        driver_options: settings.driver_opts.unwrap_or_default(),
        gateway_priority: settings.gw_priority,
        ..NetworkRequest::to(network)
    })
}

pub(crate) fn mac(text: &str, at: &BodyPath) -> ApiResult<Option<Mac>> {
    parsed(text, at, "MacAddress", "like 02:42:ac:11:00:02: invalid MAC address")
}

/// Reads a key of `ExposedPorts` or `PortBindings`.
pub(crate) fn port(text: &str) -> ApiResult<ContainerPort> {
    let number = text.split('/').next().unwrap_or_default();
    if !number.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(ApiError::bad_request(format!(
            "invalid JSON: invalid port '{number}': invalid syntax"
        )));
    }
    Ok(text.parse()?)
}
