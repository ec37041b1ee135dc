//! Turns a request into a complete network definition: validates the request, and chooses the
//! values that it does not specify.

use super::catalogue::Catalogue;
use super::object::{ENABLE_IPV4, ENABLE_IPV6, Network, Pool};
use super::subnets::{Subnets, addresses, is_link_local, overlap};
use crate::config::driver::Driver;
use crate::config::network_options::NetworkOptions;
use crate::error::{EngineError, ErrorKind, Result};

/// A request for a local network.
#[derive(Debug, Clone, Default)]
pub struct NetworkCreate {
    /// The network, still without its id and creation time.
    pub network: Network,
    /// Whether IPv4 is enabled. With `None`, the driver options decide, and the default is on.
    pub ipv4: Option<bool>,
    /// Whether IPv6 is enabled. With `None`, the driver options decide, and the default is off.
    pub ipv6: Option<bool>,
}

/// Validates the request and builds the network's definition. Returns the network, and a warning
/// for the user.
pub(super) fn define(
    request: NetworkCreate,
    options: &NetworkOptions,
    known: &Catalogue,
    mut free: Subnets,
) -> Result<(Network, String)> {
    let NetworkCreate { mut network, ipv4, ipv6 } = request;
    (network.id, network.created) = (crate::clock::hex_id(), crate::clock::now());
    if known.named(&network.name).is_some() {
        return Err(EngineError::conflict(format!(
            "network with name {} already exists",
            network.name
        )));
    }
    let (ipv4, ipv6) = if inherit(&mut network, known)? { (None, None) } else { (ipv4, ipv6) };
    for (key, value) in
        options.default_network_opts.get(network.driver.as_str()).into_iter().flatten()
    {
        network.options.entry(key.clone()).or_insert_with(|| value.clone());
    }
    let unknown = network.check_options()?.join(", ");
    network.pools.iter().try_for_each(check_pool)?;
    let enabled =
        [(ipv4, ENABLE_IPV4, true), (ipv6, ENABLE_IPV6, false)].map(|(asked, key, default)| {
            match asked {
                Some(asked) if network.config_only && asked != default => {
                    network.options.insert(key.to_owned(), asked.to_string())
                }
                Some(_) => network.options.remove(key),
                None => None,
            };
            asked.or(network.switch(key)).unwrap_or(default)
        });
    if network.config_only {
        return Ok((Network { driver: Driver::Null, ..network }, String::new()));
    }
    if network.driver == Driver::Bridge && enabled == [false; 2] {
        return Err(EngineError::invalid("network", "IPv4 or IPv6 must be enabled"));
    }
    let mut warnings = Vec::new();
    for pool in network.pools.extract_if(.., |pool| !enabled[usize::from(pool.is_ipv6())]) {
        warnings.push(format!("subnet {} is not used: its IP version is not enabled", pool.subnet));
    }
    if !unknown.is_empty() {
        warnings.push(format!(
            "these options have no effect with driver {}: {unknown}",
            network.driver.as_str()
        ));
    }
    fill_pools(&mut network, enabled, &mut free)?;
    check_neighbours(&network, known)?;
    Ok((network, warnings.join("; ")))
}

/// Copies the settings from the network in `config_from`, if one is specified.
fn inherit(network: &mut Network, known: &Catalogue) -> Result<bool> {
    if network.config_from.is_empty() {
        return Ok(false);
    }
    let source = known.find(&network.config_from)?;
    if !source.config_only
        || network.config_only
        || !network.pools.is_empty()
        || !network.options.is_empty()
    {
        let reason = format!(
            "`{}` must be a configuration network, and the only source of subnets and options",
            source.name
        );
        return Err(EngineError::invalid("`ConfigFrom`", reason));
    }
    (network.config_from, network.pools, network.options) =
        (source.name.clone(), source.pools.clone(), source.options.clone());
    Ok(true)
}

pub(super) fn check_pool(pool: &Pool) -> Result<()> {
    let subnet = pool.subnet;
    let invalid = |what: String, reason: String| {
        Err(EngineError::invalid("network config", format!("invalid {what}: {reason}")))
    };
    for (what, net) in [("subnet", subnet), ("ip-range", pool.range.unwrap_or(subnet))] {
        if net != net.trunc() {
            return invalid(format!("{what} {net}"), format!("it should be {}", net.trunc()));
        }
        if !subnet.contains(&net) {
            return invalid(
                format!("{what} {net}"),
                format!("parent subnet {subnet} doesn't contain ip-range"),
            );
        }
    }
    let auxiliary = pool.auxiliary.values().map(|address| ("auxiliary address", address));
    for (what, address) in pool.gateway.iter().map(|address| ("gateway", address)).chain(auxiliary)
    {
        if !subnet.contains(address) {
            return invalid(
                format!("{what} {address}"),
                format!("parent subnet {subnet} doesn't contain this address"),
            );
        }
    }
    if subnet.addr().is_loopback() || subnet.addr().is_multicast() {
        return invalid(
            format!("subnet {subnet}"),
            "containers can't use loopback or multicast addresses".to_owned(),
        );
    }
    Ok(())
}

fn fill_pools(network: &mut Network, enabled: [bool; 2], free: &mut Subnets) -> Result<()> {
    let mut pools = std::mem::take(&mut network.pools);
    free.used
        .extend(pools.iter().map(|pool| pool.subnet).filter(|net| !net.addr().is_unspecified()));
    for ipv6 in [false, true] {
        if enabled[usize::from(ipv6)] && !pools.iter().any(|pool| pool.is_ipv6() == ipv6) {
            pools.push(Pool::of(free.take(ipv6, None)?));
        }
    }
    for pool in &mut pools {
        if pool.subnet.addr().is_unspecified() {
            pool.subnet =
                free.take(pool.is_ipv6(), Some(pool.subnet.prefix_len()).filter(|bits| *bits > 0))?;
            check_pool(pool)?;
        }
        if network.has_host(pool.is_ipv6())
            || (network.driver == Driver::Bridge && !network.internal)
        {
            choose_gateway(pool);
        }
    }
    pools.sort_by_key(Pool::is_ipv6);
    network.pools = pools;
    Ok(())
}

/// Sets the gateway to the first address of the range, unless the pool already has a gateway.
pub(super) fn choose_gateway(pool: &mut Pool) {
    let reserved = pool.reserved();
    pool.gateway = pool.gateway.or_else(|| {
        addresses(pool.range.unwrap_or(pool.subnet)).find(|address| !reserved.contains(address))
    });
}

/// Rejects a network whose addresses or host interface would conflict with those of another
/// network.
pub(super) fn check_neighbours(network: &Network, known: &Catalogue) -> Result<()> {
    let forbidden = |message: String| Err(EngineError::refused(ErrorKind::Forbidden, message));
    for (place, pool) in network.pools.iter().enumerate() {
        if network.pools[..place].iter().any(|other| overlap(&other.subnet, &pool.subnet)) {
            return Err(EngineError::invalid(
                format!("subnet {}", pool.subnet),
                "it overlaps with another subnet of this network",
            ));
        }
    }
    for other in known.networks.values().filter(|other| !other.config_only) {
        let both = [network, &**other];
        let routed = both.iter().any(|one| one.driver == Driver::Bridge);
        let mut theirs = other
            .pools
            .iter()
            .map(|pool| pool.subnet)
            .filter(|net| routed && !(net.addr().is_ipv6() && is_link_local(net.addr())));
        if let Some(subnet) =
            theirs.find(|net| network.pools.iter().any(|pool| overlap(&pool.subnet, net)))
        {
            return forbidden(format!(
                "invalid pool request: Pool overlaps with other one on this address space: network `{}` has {subnet}",
                other.name
            ));
        }
        let shareable = !routed
            && network.driver == other.driver
            && both.iter().all(|one| one.option("macvlan_mode") != Some("passthru"));
        if let Some(link) = network.link().filter(|_| !shareable && network.link() == other.link())
        {
            return forbidden(format!(
                "cannot create network {}: conflicts with network {}, which is already using interface `{link}`",
                network.name, other.name
            ));
        }
    }
    Ok(())
}
