//! Reads the specs of networks.

use crate::error::{ApiError, ApiResult};
use crate::fields::Fields;
use ipnet::IpNet;
use shoal_model::Labels;
use shoal_model::network::{IpamConfig, MTU_MAX, MTU_MIN, NetworkSpec};

/// The networks that every engine has.
pub(crate) const BUILTIN: [&str; 4] = ["bridge", "default", "host", "none"];

/// Docker's option for the MTU, and the short form.
const OPTIONS_MTU: [&str; 2] = ["com.docker.network.driver.mtu", "mtu"];
/// Docker's option for encryption, which is always on here.
const OPTION_ENCRYPTED: &str = "encrypted";

/// Reads the name of a new network.
pub(super) fn name(body: &mut Fields) -> ApiResult<String> {
    let name = body.string("Name")?;
    if name.trim().is_empty() {
        return Err(body.error("Name", "a name is required"));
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
pub(crate) fn network_spec(mut body: Fields) -> ApiResult<NetworkSpec> {
    let name = name(&mut body)?;
    scope(&mut body)?;
    let options = body.labels("Options")?;
    let ingress = body.bool("Ingress")?;
    let spec = NetworkSpec {
        name,
        labels: body.labels("Labels")?,
        attachable: body.bool("Attachable")?,
        internal: body.bool("Internal")?,
        ingress,
        // Published ports answer in both families.
        ipv6: body.bool("EnableIPv6")? || ingress,
        mtu: mtu(&body, &options)?,
        ipam: ipam(body.object_or_empty("IPAM")?)?,
        options,
        local: None,
    };
    if body.opt_bool("EnableIPv4")? == Some(false) {
        return Err(body.error("EnableIPv4", "IPv4 cannot be disabled in a Swarm scoped network"));
    }
    body.refuse(&[
        ("ConfigOnly", "a configuration network is local: leave the driver out"),
        ("ConfigFrom", "an overlay has the same settings on every node"),
    ])?;
    // Names are unique always.
    body.ignore(&["CheckDuplicate", "Driver"]);
    body.done()?;
    Ok(spec)
}

fn scope(body: &mut Fields) -> ApiResult<()> {
    match body.string("Scope")?.as_str() {
        "" | "swarm" => Ok(()),
        other => {
            let reason = format!("`{other}`: an overlay network has the scope `swarm`");
            Err(body.error("Scope", reason))
        }
    }
}

/// Reads the options that have a meaning; as in Docker, any other is kept.
fn mtu(body: &Fields, options: &Labels) -> ApiResult<Option<u32>> {
    let mut mtu = None;
    for (key, value) in options {
        let field = format!("Options.{key}");
        if OPTIONS_MTU.contains(&key.as_str()) {
            let fits = |mtu: &u32| (MTU_MIN..=MTU_MAX).contains(mtu);
            let number = value.parse().ok().filter(fits).ok_or_else(|| {
                let reason = format!("`{value}`: expected a number from {MTU_MIN} to {MTU_MAX}");
                body.error(&field, reason)
            })?;
            mtu = Some(number);
        } else if key == OPTION_ENCRYPTED {
            if !matches!(value.as_str(), "" | "1" | "true") {
                body.warn(format!(
                    "`{field}` has no effect: traffic between hosts is always encrypted"
                ));
            }
        } else {
            body.warn(format!("`{field}` has no effect: the driver `overlay` has no such option"));
        }
    }
    Ok(mtu)
}

pub(super) fn ipam_driver(fields: &mut Fields) -> ApiResult<()> {
    let driver = fields.string("Driver")?;
    if !matches!(driver.as_str(), "" | "default") {
        return Err(fields.error("Driver", format!("`{driver}`: only `default` is supported")));
    }
    Ok(())
}

fn ipam(mut fields: Fields) -> ApiResult<Vec<IpamConfig>> {
    ipam_driver(&mut fields)?;
    fields.disregard("Options", "the address allocator has no options");
    let configs =
        fields.objects("Config")?.into_iter().map(ipam_config).collect::<ApiResult<Vec<_>>>()?;
    fields.done()?;
    Ok(configs.into_iter().flatten().collect())
}

/// An empty entry, which some clients send, counts as absent.
pub(super) fn ipam_config(mut fields: Fields) -> ApiResult<Option<IpamConfig>> {
    let subnet = parsed::<IpNet>(&mut fields, "Subnet", "a subnet such as 10.5.0.0/24")?;
    let gateway = parsed(&mut fields, "Gateway", "an address")?;
    let ip_range = parsed::<IpNet>(&mut fields, "IPRange", "a range such as 10.5.0.0/25")?;
    fields.refuse(&[(
        "AuxiliaryAddresses",
        "reserved addresses are not supported: use an IPRange",
    )])?;
    let Some(subnet) = subnet else {
        if gateway.is_some() || ip_range.is_some() {
            let reason = "a gateway or a range requires a subnet";
            return Err(fields.error("Subnet", reason));
        }
        fields.done()?;
        return Ok(None);
    };
    if subnet.network() != subnet.addr() {
        let reason = format!("`{subnet}`: it should be {}", subnet.trunc());
        return Err(fields.error("Subnet", reason));
    }
    fields.done()?;
    Ok(Some(IpamConfig { subnet, gateway, ip_range }))
}

pub(super) fn parsed<T: std::str::FromStr>(
    fields: &mut Fields,
    name: &str,
    expected: &str,
) -> ApiResult<Option<T>> {
    let text = fields.string(name)?;
    if text.is_empty() {
        return Ok(None);
    }
    match text.parse() {
        Ok(value) => Ok(Some(value)),
        Err(_) => Err(fields.error(name, format!("`{text}` is not {expected}"))),
    }
}
