//! Converts node-local networks to and from their API form.

use super::{network_in, network_out};
use crate::body::BodyPath;
use crate::error::{ApiError, ApiResult};
use crate::time::rfc3339;
use crate::version::ApiVersion;
use shoal_engine::NetworkInfo;
use shoal_engine::{Driver, Network, NetworkCreate, Pool};
use shoal_model::network::{
    CLUSTER_NETWORK_LABEL, IpamConfig, LocalDefinition, LocalDriver, NetworkSpec,
};
use shoal_wire::docker::network as wire;
use shoal_wire::go::non_empty;

/// Reads `Driver` from the body of `POST /networks/create`.
pub(crate) fn driver(name: &str) -> ApiResult<Driver> {
    match name {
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

/// Reads the body of `POST /networks/create`, except for its driver. Also returns whether the
/// network is cluster-wide.
pub(crate) fn request(
    driver: Driver,
    body: wire::NetworkCreate,
    at: &BodyPath,
) -> ApiResult<(NetworkCreate, bool)> {
    let name = network_in::name(body.name, at)?;
    let for_cluster = body.scope.eq_ignore_ascii_case("swarm");
    if !for_cluster && !body.scope.is_empty() && !body.scope.eq_ignore_ascii_case("local") {
        return Err(at.error("Scope", format!("`{}`: expected one of local, swarm", body.scope)));
    }
    at.refuse("Ingress", body.ingress, "the cluster's ingress network is built in")?;
    let at_ipam = at.field("IPAM");
    network_in::check_ipam_driver(&body.ipam.driver, &at_ipam)?;
    let network = Network {
        name,
        driver,
        pools: at_ipam.each("Config", body.ipam.config, pool)?.into_iter().flatten().collect(),
        internal: body.internal,
        attachable: body.attachable,
        config_only: body.config_only,
        config_from: body.config_from.network,
        options: body.options,
        ipam_options: body.ipam.options.unwrap_or_default(),
        labels: body.labels,
        ..Network::default()
    };
    let ipv4 = body.enable_ipv4.filter(|_| at.version().since(48));
    Ok((NetworkCreate { network, ipv4, ipv6: body.enable_ipv6 }, for_cluster))
}

/// Reads a network of the cluster. It is an overlay unless it names another driver.
pub(crate) fn cluster_network(body: wire::NetworkCreate, at: &BodyPath) -> ApiResult<NetworkSpec> {
    if matches!(body.driver.as_str(), "" | "overlay") {
        return network_in::network_spec(body, at);
    }
    for_cluster(request(driver(&body.driver)?, body, at)?.0)
}

/// Converts `request` to the spec of a cluster network, from which each node creates its own local
/// instance.
pub(crate) fn for_cluster(request: NetworkCreate) -> ApiResult<NetworkSpec> {
    let NetworkCreate { network, ipv4, ipv6 } = request;
    for (field, is_set, reason) in [
        (
            "ConfigOnly",
            network.config_only,
            "a config-only network is always local: omit the scope",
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

fn pool(config: wire::IpamConfig, at: &BodyPath) -> ApiResult<Option<Pool>> {
    let auxiliary = config.auxiliary_addresses.iter().map(|(name, text)| {
        let wrong = |_| at.error("AuxiliaryAddresses", format!("`{text}` is not an address"));
        Ok((name.clone(), text.parse().map_err(wrong)?))
    });
    let auxiliary = auxiliary.collect::<ApiResult<_>>()?;
    Ok(network_in::ipam_config(&config, at)?.map(|config| Pool {
        subnet: config.subnet,
        range: config.ip_range,
        gateway: config.gateway,
        auxiliary,
    }))
}

/// Converts a network to its API form for a list response.
pub(crate) fn summary(network: &Network) -> wire::Network {
    let pool = |it: &Pool| network_out::pool(it.subnet, it.range, it.gateway, &it.auxiliary);
    let of_cluster = network.labels.get(CLUSTER_NETWORK_LABEL);
    wire::Network {
        name: network.name.clone(),
        id: of_cluster.unwrap_or(&network.id).clone(),
        created: rfc3339(network.created),
        scope: if of_cluster.is_some() { "swarm" } else { "local" }.into(),
        driver: network.driver.as_str().into(),
        enable_ipv4: network.has_family(false) || network.is_predefined(),
        enable_ipv6: network.has_family(true),
        ipam: wire::Ipam {
            driver: "default".into(),
            options: non_empty(network.ipam_options.clone()),
            config: network.pools.iter().map(pool).collect(),
        },
        internal: network.internal,
        attachable: network.attachable,
        config_from: wire::ConfigReference { network: network.config_from.clone() },
        config_only: network.config_only,
        containers: Some(Default::default()),
        options: network.options.clone(),
        labels: network.labels.clone(),
        ..wire::Network::default()
    }
}

/// Converts a network to its API form for an inspect response.
pub(crate) fn inspect(info: &NetworkInfo, version: ApiVersion) -> wire::Network {
    let subnets = info.network.pools.iter().zip(&info.usage).map(|(pool, usage)| {
        let usage = wire::SubnetStatus { in_use: usage.in_use, available: usage.available };
        (pool.subnet.to_string(), usage)
    });
    let ipam = wire::IpamStatus { subnets: subnets.collect() };
    wire::Network {
        containers: Some(info.containers.iter().map(network_out::container).collect()),
        status: version.since(52).then_some(wire::NetworkStatus { ipam }),
        ..summary(&info.network)
    }
}
