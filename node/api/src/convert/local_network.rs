//! Reads and writes the networks of this node alone.

use super::network_in;
use super::network_out;
use crate::error::{ApiError, ApiResult};
use crate::fields::Fields;
use crate::time::rfc3339;
use crate::version::ApiVersion;
use serde_json::{Map, Value, json};
use shoal_engine::info::NetworkInfo;
use shoal_engine::{Driver, Network, NetworkCreate, Pool};
use shoal_model::network::{
    CLUSTER_NETWORK_LABEL, IpamConfig, LocalDefinition, LocalDriver, NetworkSpec,
};

/// Reads `Driver` from the body of `POST /networks/create`.
pub(crate) fn driver(body: &mut Fields) -> ApiResult<Driver> {
    match body.string("Driver")?.as_str() {
        "" | "bridge" => Ok(Driver::Bridge),
        "macvlan" => Ok(Driver::Macvlan),
        "ipvlan" => Ok(Driver::Ipvlan),
        "overlay" => Ok(Driver::Overlay),
        one @ ("host" | "null") => Err(ApiError::new(
            http::StatusCode::FORBIDDEN,
            format!("only one instance of \"{one}\" network is allowed"),
        )),
        other => Err(ApiError::not_found(format!(
            "plugin \"{other}\" not found: the network drivers are bridge, macvlan, ipvlan and overlay"
        ))),
    }
}

/// Reads the rest of that body, and whether the network is for the whole cluster.
pub(crate) fn request(driver: Driver, mut body: Fields) -> ApiResult<(NetworkCreate, bool)> {
    let name = network_in::name(&mut body)?;
    let for_cluster = body.word("Scope", &[("local", false), ("swarm", true)])? == Some(true);
    body.refuse(&[("Ingress", "the cluster's ingress network is built in")])?;
    let (mut ipam, mut from) = (body.object_or_empty("IPAM")?, body.object_or_empty("ConfigFrom")?);
    network_in::ipam_driver(&mut ipam)?;
    let network = Network {
        name,
        driver,
        pools: ipam
            .objects("Config")?
            .into_iter()
            .filter_map(|fields| pool(fields).transpose())
            .collect::<ApiResult<_>>()?,
        internal: body.bool("Internal")?,
        attachable: body.bool("Attachable")?,
        config_only: body.bool("ConfigOnly")?,
        config_from: from.string("Network")?,
        options: body.labels("Options")?,
        ipam_options: ipam.labels("Options")?,
        labels: body.labels("Labels")?,
        ..Network::default()
    };
    let ipv4 = body.opt_bool("EnableIPv4")?.filter(|_| body.version().since(48));
    let ipv6 = body.opt_bool("EnableIPv6")?;
    // Names are unique always.
    body.ignore(&["CheckDuplicate"]);
    [ipam, from, body].into_iter().try_for_each(Fields::done)?;
    Ok((NetworkCreate { network, ipv4, ipv6 }, for_cluster))
}

/// The network of the cluster from which each node makes what `request` asks for.
pub(crate) fn for_cluster(request: NetworkCreate) -> ApiResult<NetworkSpec> {
    let NetworkCreate { network, ipv4, ipv6 } = request;
    for (field, is_set, reason) in [
        (
            "ConfigOnly",
            network.config_only,
            "a configuration network is local: leave the scope out",
        ),
        ("EnableIPv4", ipv4 == Some(false), "IPv4 cannot be disabled in a Swarm scoped network"),
        ("IPAM.Options", !network.ipam_options.is_empty(), "the address allocator has no options"),
    ] {
        if is_set {
            return Err(ApiError::field(field, reason));
        }
    }
    let pools = network.pools.into_iter().map(|Pool { subnet, range, gateway, auxiliary }| {
        (IpamConfig { subnet, gateway, ip_range: range }, auxiliary)
    });
    let local = LocalDefinition {
        driver: match network.driver {
            Driver::Macvlan => LocalDriver::Macvlan,
            Driver::Ipvlan => LocalDriver::Ipvlan,
            _ => LocalDriver::Bridge,
        },
        config_from: network.config_from,
        pools: pools.collect(),
        options: network.options.clone(),
        internal: network.internal,
        ipv6,
    };
    Ok(NetworkSpec {
        name: network.name,
        labels: network.labels,
        attachable: network.attachable,
        internal: network.internal,
        options: network.options,
        local: Some(local),
        ..NetworkSpec::default()
    })
}

fn pool(mut fields: Fields) -> ApiResult<Option<Pool>> {
    const AUXILIARY: &str = "AuxiliaryAddresses";
    let auxiliary = fields.labels(AUXILIARY)?.into_iter().map(|(name, text)| {
        Ok((
            name,
            text.parse()
                .map_err(|_| fields.error(AUXILIARY, format!("`{text}` is not an address")))?,
        ))
    });
    let auxiliary = auxiliary.collect::<ApiResult<_>>()?;
    Ok(network_in::ipam_config(fields)?.map(|config| Pool {
        subnet: config.subnet,
        range: config.ip_range,
        gateway: config.gateway,
        auxiliary,
    }))
}

/// Writes a network as lists show it.
pub(crate) fn summary(network: &Network) -> Value {
    let pools = network.pools.iter().map(|pool| {
        let auxiliary = (!pool.auxiliary.is_empty()).then_some(&pool.auxiliary);
        let fields = [
            ("Subnet", json!(pool.subnet)),
            ("IPRange", json!(pool.range)),
            ("Gateway", json!(pool.gateway)),
            ("AuxiliaryAddresses", json!(auxiliary)),
        ];
        fields.into_iter().filter(|(_, value)| !value.is_null()).collect::<Value>()
    });
    let of_cluster = network.labels.get(CLUSTER_NETWORK_LABEL);
    json!({
        "Name": network.name,
        "Id": of_cluster.unwrap_or(&network.id),
        "Created": rfc3339(network.created),
        "Scope": if of_cluster.is_some() { "swarm" } else { "local" },
        "Driver": network.driver.as_str(),
        "EnableIPv4": network.has_family(false) || network.is_predefined(),
        "EnableIPv6": network.has_family(true),
        "IPAM": {
            "Driver": "default",
            "Options": (!network.ipam_options.is_empty()).then_some(&network.ipam_options),
            "Config": pools.collect::<Value>(),
        },
        "Internal": network.internal,
        "Attachable": network.attachable,
        "Ingress": false,
        "ConfigFrom": { "Network": network.config_from },
        "ConfigOnly": network.config_only,
        "Containers": {},
        "Options": network.options,
        "Labels": network.labels,
    })
}

/// Writes a network as its inspection shows it.
pub(crate) fn inspect(info: &NetworkInfo, version: ApiVersion) -> Value {
    let mut out = summary(&info.network);
    for (id, name, end) in &info.containers {
        out["Containers"][id.to_string()] = network_out::container(id, name, end);
    }
    if version.since(52) {
        let subnets = info.network.pools.iter().zip(&info.usage).map(|(pool, usage)| {
            (
                pool.subnet.to_string(),
                json!({ "IPsInUse": usage.in_use, "DynamicIPsAvailable": usage.available }),
            )
        });
        out["Status"] = json!({ "IPAM": { "Subnets": subnets.collect::<Map<_, _>>() } });
    }
    out
}
