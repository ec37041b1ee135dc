//! Reads the specs of networks.

use crate::body::BodyPath;
use crate::error::{ApiError, ApiResult};
use ipnet::IpNet;
use shoal_model::Labels;
use shoal_model::network::{IpamConfig, MTU_MAX, MTU_MIN, NetworkSpec};
use shoal_wire::docker::network as wire;

/// The networks that every engine has.
pub(crate) const BUILTIN: [&str; 4] = ["bridge", "default", "host", "none"];

/// Docker's option for the MTU, and the short form.
const OPTIONS_MTU: [&str; 2] = ["com.docker.network.driver.mtu", "mtu"];
/// Docker's option for encryption, which is always on here.
const OPTION_ENCRYPTED: &str = "encrypted";

/// Checks the name of a new network.
pub(super) fn name(name: String, at: &BodyPath) -> ApiResult<String> {
    if name.trim().is_empty() {
        return Err(at.error("Name", "a name is required"));
    }
    if BUILTIN.contains(&name.as_str()) {
        return Err(ApiError::new(
            http::StatusCode::FORBIDDEN,
            format!("operation is not permitted on predefined {name} network"),
        ));
    }
    Ok(name)
}

/// Reads the body of `POST /networks/create` for driver `overlay`.
pub(crate) fn network_spec(body: wire::NetworkCreate, at: &BodyPath) -> ApiResult<NetworkSpec> {
    let name = name(body.name, at)?;
    if !matches!(body.scope.as_str(), "" | "swarm") {
        let reason = format!("`{}`: an overlay network has the scope `swarm`", body.scope);
        return Err(at.error("Scope", reason));
    }
    if body.enable_ipv4 == Some(false) {
        return Err(at.error("EnableIPv4", "IPv4 cannot be disabled in a Swarm scoped network"));
    }
    let why = "a config-only network is always local: omit the driver";
    at.refuse("ConfigOnly", body.config_only, why)?;
    let why = "an overlay network has the same settings on every node";
    at.refuse("ConfigFrom", !body.config_from.network.is_empty(), why)?;
    Ok(NetworkSpec {
        name,
        labels: body.labels,
        attachable: body.attachable,
        internal: body.internal,
        ingress: body.ingress,
        // Published ports answer over both IPv4 and IPv6, so the ingress network always has IPv6.
        ipv6: body.enable_ipv6 == Some(true) || body.ingress,
        mtu: mtu(at, &body.options)?,
        ipam: ipam(body.ipam, &at.field("IPAM"))?,
        options: body.options,
        local: None,
    })
}

/// Reads the options that Shoal supports. As in Docker, any other option is stored unchanged.
fn mtu(at: &BodyPath, options: &Labels) -> ApiResult<Option<u32>> {
    let mut mtu = None;
    for (key, value) in options {
        let field = format!("Options.{key}");
        if OPTIONS_MTU.contains(&key.as_str()) {
            let fits = |mtu: &u32| (MTU_MIN..=MTU_MAX).contains(mtu);
            let number = value.parse().ok().filter(fits).ok_or_else(|| {
                let reason = format!("`{value}`: expected a number from {MTU_MIN} to {MTU_MAX}");
                at.error(&field, reason)
            })?;
            mtu = Some(number);
        } else if key == OPTION_ENCRYPTED {
            if !matches!(value.as_str(), "" | "1" | "true") {
                at.warn(format!(
                    "`{field}` has no effect: traffic between hosts is always encrypted"
                ));
            }
        } else {
            at.warn(format!("`{field}` has no effect: the driver `overlay` has no such option"));
        }
    }
    Ok(mtu)
}

pub(super) fn check_ipam_driver(driver: &str, at: &BodyPath) -> ApiResult<()> {
    if !matches!(driver, "" | "default") {
        return Err(at.error("Driver", format!("`{driver}`: only `default` is supported")));
    }
    Ok(())
}

fn ipam(ipam: wire::Ipam, at: &BodyPath) -> ApiResult<Vec<IpamConfig>> {
    check_ipam_driver(&ipam.driver, at)?;
    let has_options = ipam.options.is_some_and(|options| !options.is_empty());
    at.disregard("Options", has_options, "the address allocator has no options");
    let configs = at.each("Config", ipam.config, |config, at| {
        let why = "reserved addresses are not supported: use an IPRange";
        at.refuse("AuxiliaryAddresses", !config.auxiliary_addresses.is_empty(), why)?;
        ipam_config(&config, at)
    })?;
    Ok(configs.into_iter().flatten().collect())
}

/// Reads an IPAM configuration. An empty entry, which some clients send, is treated as absent.
pub(super) fn ipam_config(
    config: &wire::IpamConfig,
    at: &BodyPath,
) -> ApiResult<Option<IpamConfig>> {
    let subnet = parsed::<IpNet>(&config.subnet, at, "Subnet", "a subnet such as 10.5.0.0/24")?;
    let gateway = parsed(&config.gateway, at, "Gateway", "an address")?;
    let ip_range = parsed(&config.ip_range, at, "IPRange", "a range such as 10.5.0.0/25")?;
    match subnet {
        None if gateway.is_none() && ip_range.is_none() => Ok(None),
        None => Err(at.error("Subnet", "a gateway or a range requires a subnet")),
        Some(subnet) if subnet.network() != subnet.addr() => {
            Err(at.error("Subnet", format!("`{subnet}`: it should be {}", subnet.trunc())))
        }
        Some(subnet) => Ok(Some(IpamConfig { subnet, gateway, ip_range })),
    }
}

/// Parses the text of the field `name`, unless it is empty.
pub(super) fn parsed<T: std::str::FromStr>(
    text: &str,
    at: &BodyPath,
    name: &str,
    expected: &str,
) -> ApiResult<Option<T>> {
    let value = (!text.is_empty()).then(|| text.parse()).transpose();
    value.map_err(|_| at.error(name, format!("`{text}` is not {expected}")))
}
