//! Parses the addresses that users give, and chooses this machine's advertised address.

use crate::options::NodeOptions;
use nix::ifaddrs::InterfaceAddress;
use nix::net::if_::InterfaceFlags;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;

/// The default port of the control channel.
pub(super) const CONTROL_PORT: u16 = 2377;

/// Why an address can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("`{text}` is neither an IP address nor a network interface")]
    Unknown { text: String },
    #[error("invalid data path address `{text}`: specify one address or interface, without a port")]
    DataPath { text: String },
    #[error("network interface `{name}` has no address that other machines can reach")]
    NoAddress { name: String },
    #[error("`{ip}` is a link-local address: advertise a global or unique local address")]
    LinkLocal { ip: Ipv6Addr },
    #[error(
        "could not choose an IP address to advertise: this machine has no default route and {found}: set \
         --advertise-addr"
    )]
    NoDefaultRoute { found: String },
    #[error("failed to look up `{text}`")]
    LookUp {
        text: String,
        #[source]
        err: std::io::Error,
    },
    #[error("failed to list the network interfaces")]
    Interfaces(#[source] nix::errno::Errno),
}

/// Chooses the listen and advertise addresses. In order of preference, it uses the address in the
/// request, the daemon's configured address, the source address of a route, and the machine's only
/// address. `managers` are the addresses that the node joins through.
pub(super) fn choose(
    options: &NodeOptions,
    listen: &str,
    advertise: &str,
    managers: &[SocketAddr],
) -> Result<(SocketAddr, SocketAddr), AddressError> {
    let mut listen = match listen {
        "" => options.listen,
        text => parse(text, CONTROL_PORT)?,
    };
    let advertise = match (advertise, options.advertise) {
        ("", Some(ip)) => SocketAddr::new(ip, listen.port()),
        ("", None) if !listen.ip().is_unspecified() => listen,
        ("", None) => {
            SocketAddr::new(routed_address(managers).map_or_else(only_address, Ok)?, listen.port())
        }
        (text, _) => parse(text, listen.port())?,
    };
    if let IpAddr::V6(ip) = advertise.ip()
        && ip.is_unicast_link_local()
    {
        return Err(AddressError::LinkLocal { ip });
    }
    // Docker's client sends 0.0.0.0 to mean any address. Even so, an IPv4 cluster does not listen
    // on IPv6, because the user may have no IPv6 firewall.
    if listen.ip().is_unspecified() && (advertise.is_ipv6() || are_ipv6(managers)) {
        listen.set_ip(Ipv6Addr::UNSPECIFIED.into());
    }
    Ok((listen, advertise))
}

fn are_ipv6(managers: &[SocketAddr]) -> bool {
    !managers.is_empty() && managers.iter().all(SocketAddr::is_ipv6)
}

/// Parses the address for traffic between containers. Returns `None` if the user has not specified
/// one.
pub(super) fn data_path(text: &str) -> Result<Option<IpAddr>, AddressError> {
    match (!text.is_empty()).then(|| parse(text, 0)).transpose()? {
        Some(addr)
            if addr.port() != 0 || addr.ip().is_unspecified() || addr.ip().is_multicast() =>
        {
            Err(AddressError::DataPath { text: text.to_owned() })
        }
        addr => Ok(addr.map(|addr| addr.ip())),
    }
}

/// Parses `IP[:PORT]`. Brackets around an IPv6 address are optional, unless a port follows.
fn literal(text: &str, default_port: u16) -> Option<SocketAddr> {
    let bare = || Some(SocketAddr::new(text.parse().ok()?, default_port));
    let with_port = || format!("{text}:{default_port}").parse().ok();
    let mut address: SocketAddr = text.parse().ok().or_else(bare).or_else(with_port)?;
    address.set_ip(address.ip().to_canonical());
    Some(address)
}

/// Parses `IP[:PORT]` or `INTERFACE[:PORT]`. An interface name resolves to the interface's IPv4
/// address, or to an IPv6 address if it has no IPv4 address.
pub(crate) fn parse(text: &str, default_port: u16) -> Result<SocketAddr, AddressError> {
    if let Some(address) = literal(text, default_port) {
        return Ok(address);
    }
    let unknown = || AddressError::Unknown { text: text.to_owned() };
    let (name, port) = match text.rsplit_once(':') {
        Some((name, port)) => (name, port.parse().map_err(|_| unknown())?),
        None => (text, default_port),
    };
    let all = nix::ifaddrs::getifaddrs().map_err(AddressError::Interfaces)?;
    let named: Vec<_> = all.filter(|interface| interface.interface_name == name).collect();
    let usable = named.iter().filter_map(|found| Some((ip_of(found)?, is_single(found))));
    match usable.min_by_key(|(ip, is_single)| (ip.is_ipv6(), *is_single)) {
        Some((ip, _)) => Ok(SocketAddr::new(ip, port)),
        None if named.is_empty() => Err(unknown()),
        None => Err(AddressError::NoAddress { name: name.to_owned() }),
    }
}

/// Returns whether an IPv6 address has a /128 prefix, as a floating IP does. An interface's main
/// address can't be found by list order alone, because the kernel lists the newest address first.
fn is_single(interface: &InterfaceAddress) -> bool {
    let mask = interface.netmask.as_ref().and_then(|mask| mask.as_sockaddr_in6());
    mask.is_some_and(|mask| mask.ip().to_bits() == u128::MAX)
}

/// Returns the interface's IP address, except for the link-local IPv6 address that every interface
/// has.
fn ip_of(interface: &InterfaceAddress) -> Option<IpAddr> {
    let address = interface.address.as_ref()?;
    let ipv6 = address.as_sockaddr_in6().map(|it| it.ip()).filter(|ip| !ip.is_unicast_link_local());
    address.as_sockaddr_in().map(|it| IpAddr::V4(it.ip())).or(ipv6.map(IpAddr::V6))
}

/// Resolves `HOST[:PORT]` to socket addresses.
pub(crate) async fn look_up(
    text: &str,
    default_port: u16,
) -> Result<Vec<SocketAddr>, AddressError> {
    if let Some(address) = literal(text, default_port) {
        return Ok(vec![address]);
    }
    let full = if text.contains(':') { text.to_owned() } else { format!("{text}:{default_port}") };
    let failed = |err| AddressError::LookUp { text: text.to_owned(), err };
    let found = shoal_spawn::spawn_blocking(move || full.to_socket_addrs())
        .await
        .map_err(|err| failed(std::io::Error::other(err)))?
        .map_err(failed)?;
    Ok(found.collect())
}

/// Returns this machine's source address on the route to the managers if they have only IPv6, or
/// else on a default route.
fn routed_address(managers: &[SocketAddr]) -> Option<IpAddr> {
    let anywhere: [IpAddr; 2] =
        [Ipv4Addr::new(192, 0, 2, 1).into(), Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into()];
    let [ipv4, ipv6] = anywhere.map(|ip| SocketAddr::new(ip, 9));
    let first = (!are_ipv6(managers)).then_some(ipv4);
    let others = managers.iter().copied().filter(SocketAddr::is_ipv6).chain([ipv6]);
    first.into_iter().chain(others).find_map(source_towards)
}

/// See [`crate::Ports::local_address`].
pub(crate) fn local_address(advertised: SocketAddr) -> Option<IpAddr> {
    let ip = advertised.ip();
    let source = source_towards(advertised);
    // The interfaces are listed last, because that is slow on a machine with many containers.
    let is_own = ip.is_loopback()
        || source == Some(ip)
        || nix::ifaddrs::getifaddrs().into_iter().flatten().any(|it| ip_of(&it) == Some(ip));
    if is_own { Some(ip) } else { source.or_else(|| routed_address(&[])) }
}

/// Whether a port that was bound to `old` alone may be bound to `new` without the user's consent. A
/// port on a private address must not move to a public one.
pub(super) fn may_replace(old: IpAddr, new: IpAddr) -> bool {
    let is_private = |ip: IpAddr| match ip {
        // VPNs use the shared range 100.64.0.0/10.
        IpAddr::V4(ip) => ip.is_private() || matches!(ip.octets(), [100, 64..=127, ..]),
        IpAddr::V6(ip) => ip.is_unique_local(),
    };
    is_private(new) || !is_private(old)
}

/// Returns this machine's source address on the route to `peer`. It connects a UDP socket, which
/// only selects the route and sends no packet.
fn source_towards(peer: SocketAddr) -> Option<IpAddr> {
    let socket = UdpSocket::bind(if peer.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" }).ok()?;
    let ip = socket.connect(peer).and_then(|()| socket.local_addr()).ok()?.ip();
    let is_usable = match ip {
        IpAddr::V4(ip) => !ip.is_unspecified(),
        IpAddr::V6(ip) => !ip.is_unicast_link_local(),
    };
    is_usable.then_some(ip)
}

/// Returns the machine's only IPv4 address, or else its only IPv6 address. Bridge addresses are
/// considered only if there is no other address, because bridges mostly serve containers.
fn only_address() -> Result<IpAddr, AddressError> {
    let interfaces = nix::ifaddrs::getifaddrs().map_err(AddressError::Interfaces)?;
    let found = interfaces.filter_map(|interface| {
        let ip = ip_of(&interface)?;
        let usable = interface.flags.contains(InterfaceFlags::IFF_RUNNING);
        let is_link_local = matches!(ip, IpAddr::V4(ip) if ip.is_link_local());
        (usable && !ip.is_loopback() && !is_link_local).then_some((interface.interface_name, ip))
    });
    let is_bridge = |name: &str| Path::new("/sys/class/net").join(name).join("bridge").exists();
    only_of(found.collect(), is_bridge)
}

fn only_of(
    mut found: Vec<(String, IpAddr)>,
    is_bridge: fn(&str) -> bool,
) -> Result<IpAddr, AddressError> {
    let rank = |(name, ip): &(String, IpAddr)| (is_bridge(name), ip.is_ipv6());
    let best = found.iter().map(rank).min();
    found.retain(|it| Some(rank(it)) == best);
    match &found[..] {
        [(_, ip)] => Ok(*ip),
        [] => Err(AddressError::NoDefaultRoute { found: "no address".to_owned() }),
        several => {
            let named: Vec<_> =
                several.iter().map(|(name, ip)| format!("{ip} on {name}")).collect();
            let found = format!("multiple addresses ({})", named.join(", "));
            Err(AddressError::NoDefaultRoute { found })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn without_a_default_route_only_a_single_address_is_chosen() {
        for (names, expected) in [
            ("br0 eth0 br1", "10.0.0.2"),
            ("six eth0", "10.0.0.2"),
            ("br0 six", "fd00::2"),
            ("br0", "10.0.0.1"),
            ("eth0 eth1", "multiple addresses (10.0.0.1 on eth0, 10.0.0.2 on eth1)"),
            ("", "no address"),
        ] {
            let found = names.split_whitespace().zip(1..);
            let found = found.map(|(name, last): (&str, u8)| {
                let start = if name == "six" { "fd00::" } else { "10.0.0." };
                (name.to_owned(), format!("{start}{last}").parse().unwrap())
            });
            match only_of(found.collect(), |name| name.starts_with("br")) {
                Ok(ip) => assert_eq!(ip.to_string(), expected),
                Err(err) => {
                    assert!(expected.contains(' ') && err.to_string().contains(expected), "{err}")
                }
            }
        }
    }

    #[test]
    fn a_private_port_does_not_move_to_a_public_address() {
        let may = |old: &str, new: &str| may_replace(old.parse().unwrap(), new.parse().unwrap());
        assert!(may("10.0.0.1", "10.1.0.1") && may("203.0.113.1", "203.0.113.2"));
        for old in ["10.0.0.1", "100.100.0.1", "fd00::1"] {
            assert!(!may(old, "203.0.113.2"), "{old}");
        }
    }

    #[test]
    fn addresses_in_every_form() {
        assert_eq!(parse("10.0.0.1", 2377).unwrap().to_string(), "10.0.0.1:2377");
        assert_eq!(parse("10.0.0.1:99", 2377).unwrap().port(), 99);
        assert_eq!(parse("lo:99", 2377).unwrap().to_string(), "127.0.0.1:99");
        for text in ["fd99::73", "[fd99::73]", "[fd99::73]:2377"] {
            assert_eq!(parse(text, 2377).unwrap().to_string(), "[fd99::73]:2377");
        }
        assert_eq!(parse("::ffff:10.0.0.1", 2377).unwrap().to_string(), "10.0.0.1:2377");
        let error = parse("nothing7", 2377).unwrap_err().to_string();
        assert_eq!(error, "`nothing7` is neither an IP address nor a network interface");
    }
}
