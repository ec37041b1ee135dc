//! Converts the flags of `network create`, and the network options of services and containers, to
//! the API's objects.

use super::parse;
use crate::args::network::{ConnectArgs, CreateArgs, EndpointFlags};
use crate::error::{CliError, Result};
use shoal_wire::docker::network::{
    ConfigReference, EndpointSettings, Ipam, IpamConfig, NetworkConnect, NetworkCreate,
};
use shoal_wire::docker::task_spec::NetworkAttachmentConfig;
use shoal_wire::go::non_empty;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// Builds the body of the request that creates a network.
pub(crate) fn create(args: &CreateArgs) -> Result<NetworkCreate> {
    let options = non_empty(parse::pairs(&args.ipam_opt));
    Ok(NetworkCreate {
        name: args.name.clone(),
        driver: args.driver.clone(),
        attachable: args.attachable,
        internal: args.internal,
        enable_ipv4: args.ipv4,
        enable_ipv6: args.ipv6,
        ipam: Ipam { driver: args.ipam_driver.clone(), config: ipam(args)?, options },
        labels: parse::pairs(&args.labels),
        options: parse::pairs(&args.opts),
        scope: args.scope.clone().unwrap_or_default(),
        ingress: args.ingress,
        config_only: args.config_only,
        config_from: ConfigReference { network: args.config_from.clone().unwrap_or_default() },
        check_duplicate: false,
    })
}

/// A block of addresses.
struct Block {
    first: u128,
    bits: u32,
    prefix: u32,
}

impl Block {
    fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/')?;
        let (bits, first) = number(address.parse().ok()?);
        let prefix = prefix.parse().ok().filter(|prefix| *prefix <= bits)?;
        Some(Self { first, bits, prefix })
    }

    fn holds(&self, bits: u32, address: u128) -> bool {
        let free = self.bits - self.prefix;
        let of_block = |number: u128| number.checked_shr(free).unwrap_or(0);
        self.bits == bits && of_block(self.first) == of_block(address)
    }
}

fn number(address: IpAddr) -> (u32, u128) {
    match address {
        IpAddr::V4(v4) => (Ipv4Addr::BITS, u128::from(v4.to_bits())),
        IpAddr::V6(v6) => (Ipv6Addr::BITS, v6.to_bits()),
    }
}

/// Assigns each gateway and IP range to the subnet that contains it.
fn ipam(args: &CreateArgs) -> Result<Vec<IpamConfig>> {
    let mut found = Vec::new();
    for text in &args.subnets {
        let block = Block::parse(text).ok_or_else(|| {
            parse::invalid("--subnet", text, "expected a subnet such as 10.5.0.0/24")
        })?;
        let config = IpamConfig { subnet: text.clone(), ..IpamConfig::default() };
        found.push((block, config));
    }
    for text in &args.gateways {
        let address: IpAddr =
            text.parse().map_err(|_| parse::invalid("--gateway", text, "expected an address"))?;
        let config = subnet_of(&mut found, "--gateway", text, number(address))?;
        config.gateway = text.clone();
    }
    for text in &args.ip_ranges {
        let range = Block::parse(text).ok_or_else(|| {
            parse::invalid("--ip-range", text, "expected a range such as 10.5.0.128/25")
        })?;
        let config = subnet_of(&mut found, "--ip-range", text, (range.bits, range.first))?;
        config.ip_range = text.clone();
    }
    for (name, text) in parse::pairs(&args.aux_address) {
        let address = parse::value("--aux-address", &text, "NAME=ADDRESS")?;
        let config = subnet_of(&mut found, "--aux-address", &text, number(address))?;
        config.auxiliary_addresses.insert(name, text);
    }
    Ok(found.into_iter().map(|(_, config)| config).collect())
}

fn subnet_of<'a>(
    found: &'a mut [(Block, IpamConfig)],
    flag: &str,
    text: &str,
    (bits, address): (u32, u128),
) -> Result<&'a mut IpamConfig> {
    found
        .iter_mut()
        .find(|(block, _)| block.holds(bits, address))
        .map(|(_, config)| config)
        .ok_or_else(|| parse::invalid(flag, text, "not within any --subnet"))
}

/// Parses a service's network attachment: `NETWORK`, or `name=NETWORK,alias=NAME,…`.
pub(crate) fn attachment(flag: &str, text: &str) -> Result<NetworkAttachmentConfig> {
    let (name, mut settings) = named_network(flag, text)?;
    let aliases = settings.aliases.take();
    let driver_opts = settings.driver_opts.take();
    if settings != EndpointSettings::default() {
        let reason = "a service has no fixed addresses: give only `name`, `alias` and `driver-opt`";
        return Err(parse::invalid(flag, text, reason));
    }
    Ok(NetworkAttachmentConfig {
        target: name,
        aliases: aliases.unwrap_or_default(),
        driver_opts: driver_opts.unwrap_or_default(),
    })
}

/// Parses a network flag of `run` or of a service into the network's name and its endpoint
/// settings.
fn named_network(flag: &str, text: &str) -> Result<(String, EndpointSettings)> {
    let mut name = None;
    let mut settings = EndpointSettings::default();
    if text.is_empty() {
        return Err(parse::invalid(flag, text, "no network specified"));
    }
    if !text.contains('=') {
        return Ok((text.to_owned(), settings));
    }
    for field in parse::fields(text) {
        match field.split_once('=').unwrap_or((&field, "")) {
            ("name", value) => name = Some(value.to_owned()),
            (key, value) => set(&mut settings, flag, key, value)?,
        }
    }
    Ok((name.ok_or_else(|| parse::invalid(flag, text, "name is required"))?, settings))
}

fn set(settings: &mut EndpointSettings, flag: &str, key: &str, value: &str) -> Result<()> {
    let own = value.to_owned();
    let ipam = &mut settings.ipam_config;
    match key {
        "alias" => settings.aliases.get_or_insert_default().push(own),
        "ip" => {
            parse::value::<Ipv4Addr>(flag, value, "an IPv4 address")?;
            ipam.get_or_insert_default().ipv4_address = own;
        }
        "ip6" => {
            parse::value::<Ipv6Addr>(flag, value, "an IPv6 address")?;
            ipam.get_or_insert_default().ipv6_address = own;
        }
        "link-local-ip" => ipam.get_or_insert_default().link_local_ips.push(own),
        "mac-address" => settings.mac_address = own,
        "driver-opt" => settings.driver_opts.get_or_insert_default().extend(parse::pairs(&[own])),
        "gw-priority" => settings.gw_priority = parse::value(flag, value, "a number")?,
        _ => return Err(parse::invalid(flag, value, &format!("unknown field `{key}`"))),
    }
    Ok(())
}

/// Applies the flags, such as `--ip`, that can also be given as fields of `--network`.
fn set_flags(
    settings: &mut EndpointSettings,
    flags: &EndpointFlags,
    aliases: &[String],
) -> Result<()> {
    let given = [
        ("alias", aliases),
        ("ip", flags.ip.as_slice()),
        ("ip6", flags.ip6.as_slice()),
        ("link-local-ip", &flags.link_local_ip),
    ];
    for (key, values) in given {
        values.iter().try_for_each(|value| set(settings, &format!("--{key}"), key, value))?;
    }
    Ok(())
}

/// A container's networks: the network mode, which is the first network, and the user's settings
/// for each network.
pub(crate) struct ContainerNetworks {
    pub(crate) mode: String,
    pub(crate) endpoints: Vec<(String, EndpointSettings)>,
}

/// Reads `--network` of a container, and the flags that apply to its first network.
pub(crate) fn of_container(
    networks: &[String],
    flags: &EndpointFlags,
    aliases: &[String],
    mac_address: Option<&str>,
) -> Result<ContainerNetworks> {
    let mut endpoints = non_empty(parse::each(networks, |text| named_network("--network", text))?)
        .unwrap_or_else(|| vec![("bridge".to_owned(), EndpointSettings::default())]);
    let is_own = |name: &str| {
        matches!(name, "bridge" | "default" | "host" | "none") || name.starts_with("container:")
    };
    let (mode, first) = &mut endpoints[0];
    let mode = mode.clone();
    set_flags(first, flags, aliases)?;
    if let Some(address) = mac_address {
        first.mac_address = address.to_owned();
    }
    first.links = non_empty(flags.link.clone()).filter(|_| !is_own(&mode));
    if endpoints.len() > 1
        && let Some((own, _)) = endpoints.iter().find(|(name, _)| is_own(name))
    {
        return Err(CliError::Usage(format!(
            "conflicting options: cannot attach both user-defined and non-user-defined network-modes (`{own}`)"
        )));
    }
    endpoints.retain(|(name, settings)| !is_own(name) || *settings != EndpointSettings::default());
    Ok(ContainerNetworks { mode, endpoints })
}

/// Builds the body of the request that connects a container to a network.
pub(crate) fn connection(args: &ConnectArgs) -> Result<NetworkConnect> {
    let mut settings = EndpointSettings {
        links: non_empty(args.endpoint.link.clone()),
        driver_opts: non_empty(parse::pairs(&args.driver_opt)),
        gw_priority: args.gw_priority.unwrap_or(0),
        ..EndpointSettings::default()
    };
    set_flags(&mut settings, &args.endpoint, &args.aliases)?;
    Ok(NetworkConnect { container: args.container.clone(), endpoint_config: settings })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn args(subnets: &[&str], gateways: &[&str], ip_ranges: &[&str]) -> CreateArgs {
        let own = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        CreateArgs {
            subnets: own(subnets),
            gateways: own(gateways),
            ip_ranges: own(ip_ranges),
            ..CreateArgs::default()
        }
    }

    #[test]
    fn gateways_and_ranges_go_to_the_subnet_that_holds_them() {
        let found = ipam(&args(
            &["10.5.0.0/24", "fd00:5::/64"],
            &["fd00:5::9", "10.5.0.9"],
            &["10.5.0.128/25"],
        ))
        .unwrap();
        assert_eq!(found[0].gateway, "10.5.0.9");
        assert_eq!(found[0].ip_range, "10.5.0.128/25");
        assert_eq!(found[1].gateway, "fd00:5::9");
        assert_eq!(found[1].ip_range, "");
        for (wrong, expected) in [
            (args(&["10.5.0.0"], &[], &[]), "expected a subnet"),
            (args(&["10.5.0.0/33"], &[], &[]), "expected a subnet"),
            (args(&[], &["10.5.0.1"], &[]), "not within any --subnet"),
            (args(&["10.5.0.0/24"], &["10.6.0.1"], &[]), "not within any --subnet"),
            (args(&["10.5.0.0/24"], &["x"], &[]), "expected an address"),
            (args(&["10.5.0.0/24"], &[], &["10.5.0.5"]), "expected a range"),
        ] {
            let error = ipam(&wrong).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn networks_of_services_in_both_forms() {
        let short = attachment("--network", "back").unwrap();
        assert_eq!(short.target, "back");
        assert!(short.aliases.is_empty());
        let long = attachment("--network", "name=back,alias=db,alias=main").unwrap();
        assert_eq!(long.target, "back");
        assert_eq!(long.aliases, ["db", "main"]);
        for (wrong, expected) in [
            ("", "no network specified"),
            ("alias=db", "name is required"),
            ("name=a,gw-priority=1", "give only `name`, `alias` and `driver-opt`"),
            ("name=a,colour=x", "unknown field `colour`"),
            ("name=a,ip=10.0.0.1", "no fixed addresses"),
        ] {
            let error = attachment("--network", wrong).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn a_container_has_a_mode_and_settings_in_the_networks_of_users() {
        let own =
            |texts: &[&str]| -> Vec<String> { texts.iter().map(|t| (*t).to_owned()).collect() };
        let of_container = |networks: &[String], ip: Option<&str>, aliases: &[String]| {
            let flags = EndpointFlags { ip: ip.map(str::to_owned), ..EndpointFlags::default() };
            of_container(networks, &flags, aliases, None)
        };
        let none = of_container(&[], None, &[]).unwrap();
        assert_eq!((none.mode.as_str(), none.endpoints.len()), ("bridge", 0));
        let host = of_container(&own(&["host"]), None, &[]).unwrap();
        assert_eq!((host.mode.as_str(), host.endpoints.len()), ("host", 0));

        let networks = own(&["back", "name=front,alias=f,ip=10.6.0.9"]);
        let two = of_container(&networks, Some("10.5.0.9"), &own(&["db"])).unwrap();
        assert_eq!(two.mode, "back");
        let ip = |index: usize| {
            let settings: &EndpointSettings = &two.endpoints[index].1;
            settings.ipam_config.clone().unwrap().ipv4_address
        };
        assert_eq!(ip(0), "10.5.0.9");
        assert_eq!(ip(1), "10.6.0.9");
        assert_eq!(two.endpoints[0].1.aliases.clone().unwrap(), ["db"]);
        // Invalid combinations are left for the daemon to reject, because users know its error
        // messages.
        let parsed = of_container(&own(&["bridge"]), None, &own(&["db"])).unwrap();
        assert_eq!(parsed.endpoints[0].0, "bridge");

        let both = of_container(&own(&["back", "bridge"]), None, &[]);
        assert!(both.err().unwrap().to_string().contains("cannot attach both"));
        assert!(of_container(&own(&["back"]), Some("fd00::1"), &[]).is_err());
    }
}
