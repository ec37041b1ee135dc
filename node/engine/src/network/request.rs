//! Checks the network settings of a new container, and finds the networks that it names.

use super::networks::Networks;
use super::object::{Network, is_link_name};
use super::overlay::Overlay;
use super::subnets::is_link_local;
use crate::config::driver::Driver;
use crate::config::network_request::{DEFAULT_NETWORK, NetworkRequest};
use crate::config::{ContainerConfig, NetworkMode};
use crate::error::{EngineError, ErrorKind, Result};
use shoal_model::network::ENDPOINT_INTERFACE_NAME;
use std::net::IpAddr;

/// The minimum length of an id prefix that selects a local network. A shorter string, such as `db`,
/// is more likely the name of a cluster network.
const ID_PREFIX_MIN: usize = 6;

impl ContainerConfig {
    /// The networks that the container joins at its next start, unless it is a task with networks
    /// of its own.
    pub fn network_requests(&self) -> Vec<NetworkRequest> {
        let implied = self.host.network_mode == NetworkMode::Bridge
            && self.endpoints.is_empty()
            && !self.off_default_bridge;
        let all = implied
            .then(NetworkRequest::default_bridge)
            .into_iter()
            .chain(self.networks.iter().cloned());
        all.filter(|_| !self.network_disabled).collect()
    }

    /// Returns `host` or `none` if the container is in one of these two networks.
    pub fn sole_network(&self) -> Option<&'static str> {
        match self.host.network_mode {
            NetworkMode::Host => Some("host"),
            NetworkMode::None if !self.off_none => Some("none"),
            _ => None,
        }
    }

    /// Stores the network requests. A request for the default bridge without any settings is not
    /// stored, because the network mode implies it.
    pub(crate) fn set_network_requests(&mut self, mut requests: Vec<NetworkRequest>) {
        let by_mode = self.host.network_mode == NetworkMode::Bridge;
        let implied = by_mode && requests.first() == Some(&NetworkRequest::default_bridge());
        self.off_default_bridge = by_mode && !implied;
        self.networks = requests.split_off(usize::from(implied));
    }

    /// Returns whether each start has to request addresses from the managers.
    pub(crate) fn needs_managers(&self) -> bool {
        self.networks.iter().any(|request| request.local_id.is_none())
    }
}

/// Completes the network requests of a new container. The request for its network mode comes first.
pub(crate) fn settle(
    networks: &Networks,
    overlay: &Overlay,
    config: &mut ContainerConfig,
) -> Result<()> {
    let given = std::mem::take(&mut config.networks);
    let mode = &mut config.host.network_mode;
    let predefined = |text: &str| {
        find_local(networks, overlay, text).ok().flatten().filter(|network| network.is_predefined())
    };
    if let NetworkMode::Named(text) = mode
        && let Some(network) = predefined(text)
    {
        *mode = NetworkMode::parse(&network.name);
    }
    if !matches!(mode, NetworkMode::Bridge | NetworkMode::Named(_)) {
        let is_of_mode = |request: &NetworkRequest| {
            request.network == "default" || NetworkMode::parse(&request.network) == *mode
        };
        let (own, others): (Vec<_>, Vec<_>) = given.into_iter().partition(is_of_mode);
        if let Some(reason) = own.iter().find_map(predefined_objection) {
            return Err(invalid_endpoint(&mode.to_string(), reason));
        }
        return check_conflicts(config, &others);
    }
    if !config.endpoints.is_empty() {
        let resolved = given.into_iter().map(|request| resolve(networks, overlay, request));
        config.networks = resolved.collect::<Result<_>>()?;
        return Ok(());
    }
    let first = resolve(networks, overlay, NetworkRequest::to(&mode.to_string()))?;
    let mut requests: Vec<NetworkRequest> = Vec::new();
    for request in given {
        let request = resolve(networks, overlay, request)?;
        requests.retain(|known| known.network != request.network);
        requests.insert(if request.network == first.network { 0 } else { requests.len() }, request);
    }
    // A client that specifies networks but no network mode does not want the default bridge in
    // addition.
    if requests
        .first()
        .is_none_or(|request| request.network != first.network && !first.is_default_bridge())
    {
        requests.insert(0, first);
    }
    let on_default = requests.iter().any(NetworkRequest::is_default_bridge);
    let main = &mut requests[0];
    if let Some(mac) = config.mac.take() {
        if *main.mac.get_or_insert(mac) != mac {
            return Err(EngineError::invalid(
                "MacAddress",
                "the container-wide MAC address must match the endpoint-specific MAC address for the main network, or be left empty",
            ));
        }
        *main = resolve(networks, overlay, main.clone())?;
    }
    if !on_default && main.links.is_empty() && !config.host.links.is_empty() {
        main.links =
            config.host.links.iter().map(|link| format!("{}:{}", link.name, link.alias)).collect();
        *main = resolve(networks, overlay, main.clone())?;
    }
    config.host.links.retain(|_| on_default);
    config.set_network_requests(requests);
    Ok(())
}

/// Finds the request's network, and checks that the network supports the requested settings.
pub(crate) fn resolve(
    networks: &Networks,
    overlay: &Overlay,
    mut request: NetworkRequest,
) -> Result<NetworkRequest> {
    if request.network == "default" {
        DEFAULT_NETWORK.clone_into(&mut request.network);
    }
    // A missing network is accepted here, and looked up again when the container starts. Clients
    // would interpret "not found" from `create` as a missing image, and try to pull the image.
    let missing = || Some(Network { name: request.network.clone(), ..Network::default() }.into());
    let network = match find_local(networks, overlay, &request.network) {
        Err(EngineError::NoNetwork { .. }) => missing(),
        Ok(None) if request.is_default_bridge() => missing(),
        found => found?,
    };
    let objection = match &network {
        Some(network) if network.config_only => {
            return Err(EngineError::refused(
                ErrorKind::Forbidden,
                format!("cannot create endpoint on configuration-only network {}", network.name),
            ));
        }
        Some(network) => {
            request.network.clone_from(&network.name);
            request.local_id =
                Some(if network.is_predefined() { String::new() } else { network.id.clone() });
            local_objection(network, &request)
        }
        None => cluster_objection(&request),
    };
    match objection {
        Some(reason) => Err(invalid_endpoint(&request.network, &reason)),
        None => Ok(request),
    }
}

fn invalid_endpoint(network: &str, reason: &str) -> EngineError {
    EngineError::invalid(
        format!("config for network {network}"),
        format!("invalid endpoint settings: {reason}"),
    )
}

/// Returns an error text if the request has settings that only a user-defined network supports.
fn predefined_objection(request: &NetworkRequest) -> Option<&'static str> {
    if request.ipv4.is_some() || request.ipv6.is_some() {
        Some("user specified IP address is supported on user defined networks only")
    } else if !request.aliases.is_empty() {
        Some("network-scoped aliases are only supported for user-defined networks")
    } else {
        None
    }
}

/// Finds a local network. `None` means that the name may refer to a cluster network.
pub(crate) fn find_local(
    networks: &Networks,
    overlay: &Overlay,
    text: &str,
) -> Result<Option<std::sync::Arc<Network>>> {
    let found = networks.find(text);
    if overlay.is_absent() {
        return found.map(Some);
    }
    Ok(found.ok().filter(|network| network.name == text || text.len() >= ID_PREFIX_MIN))
}

fn local_objection(network: &Network, request: &NetworkRequest) -> Option<String> {
    let mut fixed = request.ipv4.map(IpAddr::V4).into_iter().chain(request.ipv6.map(IpAddr::V6));
    Some(if matches!(network.driver, Driver::Host | Driver::Null) {
        format!(
            "cannot connect container to {0} network: the container must be created with \
             `--network {0}` as its only network",
            network.name
        )
    } else if let Some(reason) = predefined_objection(request).filter(|_| network.is_predefined()) {
        reason.to_owned()
    } else if let Some(address) = fixed.find(|address| {
        !network.id.is_empty() && !network.pools.iter().any(|pool| pool.subnet.contains(address))
    }) {
        format!("no configured subnet contains IP address {address}")
    } else if let Some(address) =
        request.link_local.iter().find(|address| !is_link_local(**address))
    {
        format!("invalid link-local IP address: {address}")
    } else if request.mac.is_some() && network.driver == Driver::Ipvlan {
        "ipvlan interfaces do not support custom mac address assignment".to_owned()
    } else if let Some(mac) = request.mac.filter(|mac| mac.0[0] & 1 == 1 || mac.0 == [0; 6]) {
        format!("invalid MAC address {mac}: it is not a unicast address")
    } else if let Some(name) =
        request.driver_options.get(ENDPOINT_INTERFACE_NAME).filter(|name| !is_link_name(name))
    {
        format!("`{name}` is not an interface name")
    } else {
        let entry = request.sysctls("").err()?.entry;
        format!(
            "unrecognised network interface sysctl '{entry}'; represent 'net.X.Y.ethN.Z=V' as 'net.X.Y.IFNAME.Z=V', 'X' must be 'ipv4', 'ipv6' or 'mpls'"
        )
    })
}

fn cluster_objection(request: &NetworkRequest) -> Option<String> {
    let fields = [
        ("IPv6Address", request.ipv6.is_some()),
        ("LinkLocalIPs", !request.link_local.is_empty()),
        ("MacAddress", request.mac.is_some()),
        ("Links", !request.links.is_empty()),
        ("DriverOpts", !request.driver_options.is_empty()),
    ];
    let (field, _) = fields.into_iter().find(|(_, set)| *set)?;
    Some(format!(
        "`{field}` is not supported in overlay networks, and no local network has this name"
    ))
}

/// Checks for conflicting settings in a container that has no networks of its own.
fn check_conflicts(config: &ContainerConfig, others: &[NetworkRequest]) -> Result<()> {
    let host = &config.host;
    let shared = matches!(host.network_mode, NetworkMode::Container(_));
    let conflicts = [
        (!others.is_empty(), "this network mode and other networks"),
        (shared && !host.links.is_empty(), "container type network can't be used with links"),
        (
            host.network_mode == NetworkMode::Host && !host.links.is_empty(),
            "host type networking can't be used with links",
        ),
        (shared && !host.dns.is_empty(), "dns and the network mode"),
        (shared && !host.extra_hosts.is_empty(), "custom host-to-IP mapping and the network mode"),
        (shared && host.publish_all_ports, "port publishing and the container type network mode"),
        (config.mac.is_some(), "mac-address and the network mode"),
    ];
    match conflicts.into_iter().find(|(conflicts, _)| *conflicts) {
        Some((_, what)) => Err(EngineError::invalid(
            format!("network mode `{}`", host.network_mode),
            format!("conflicting options: {what}"),
        )),
        None => Ok(()),
    }
}
