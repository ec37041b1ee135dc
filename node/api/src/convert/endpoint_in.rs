//! Reads a container's networks and ports. The engine decides what a network can grant.

use super::network_in::parsed;
use crate::error::{ApiError, ApiResult};
use crate::fields::Fields;
use shoal_engine::{ContainerPort, Mac, NetworkWish};
use std::net::IpAddr;

/// Reads `NetworkingConfig`.
pub(crate) fn wishes(body: &mut Fields) -> ApiResult<Vec<NetworkWish>> {
    let mut config = body.object_or_empty("NetworkingConfig")?;
    let endpoints = config.objects_by_name("EndpointsConfig")?;
    config.done()?;
    if endpoints.len() > 1 && body.version().before(44) {
        return Err(ApiError::bad_request(
            "Container cannot be created with multiple network endpoints before API 1.44: connect the others afterwards",
        ));
    }
    endpoints.into_iter().map(|(name, endpoint)| wish(&name, endpoint)).collect()
}

/// Reads the settings in one network. They may come from an inspection.
pub(crate) fn wish(network: &str, mut endpoint: Fields) -> ApiResult<NetworkWish> {
    let mut ipam = endpoint.object_or_empty("IPAMConfig")?;
    let mut preferred = Vec::new();
    for name in ["IPAddress", "GlobalIPv6Address"] {
        preferred.extend(parsed::<IpAddr>(&mut endpoint, name, "an address")?);
    }
    // We derive a hardware address from the IPv4 address. Kept with another one, it would meet its twin one day.
    let derived = |mac: &Mac| matches!(preferred.first(), Some(IpAddr::V4(address)) if mac.0.ends_with(&address.octets()));
    let link_local = ipam.strings("LinkLocalIPs")?.into_iter();
    let link_local = link_local.map(|text| {
        text.parse().map_err(|_| ipam.error("LinkLocalIPs", format!("`{text}` is not an address")))
    });
    let wish = NetworkWish {
        link_local: link_local.collect::<ApiResult<_>>()?,
        ipv4: parsed(&mut ipam, "IPv4Address", "an IPv4 address")?,
        ipv6: parsed(&mut ipam, "IPv6Address", "an IPv6 address")?,
        mac: mac(&mut endpoint)?.filter(|mac| !derived(mac)),
        preferred,
        aliases: endpoint.strings("Aliases")?,
        links: endpoint.strings("Links")?,
        driver_options: endpoint.labels("DriverOpts")?,
        gateway_priority: endpoint.int("GwPriority")?,
        ..NetworkWish::to(network)
    };
    ipam.done()?;
    endpoint.ignore(&[
        "NetworkID",
        "EndpointID",
        "Gateway",
        "IPPrefixLen",
        "IPv6Gateway",
        "GlobalIPv6PrefixLen",
        "DNSNames",
    ]);
    endpoint.done()?;
    Ok(wish)
}

pub(crate) fn mac(fields: &mut Fields) -> ApiResult<Option<Mac>> {
    parsed(fields, "MacAddress", "like 02:42:ac:11:00:02: invalid MAC address")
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
