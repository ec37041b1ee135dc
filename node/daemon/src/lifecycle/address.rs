//! Addresses that users write, and the one that others reach this machine at.

use crate::options::NodeOptions;
use nix::net::if_::InterfaceFlags;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs, UdpSocket};
use std::path::Path;

/// Port of the control channel when none is given.
pub(super) const CONTROL_PORT: u16 = 2377;

/// Why an address can't be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AddressError {
    #[error("`{text}` is neither an IP address nor a network interface")]
    Unknown { text: String },
    #[error(
        "`{text}` can't be the data path's address: name one address or interface, without a port"
    )]
    DataPath { text: String },
    #[error("network interface `{name}` has no IPv4 address")]
    NoAddress { name: String },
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

/// Listen and advertise addresses: the request's, else the daemon's, else the default route's, else the only one.
pub(super) fn choose(
    options: &NodeOptions,
    listen: &str,
    advertise: &str,
) -> Result<(SocketAddr, SocketAddr), AddressError> {
    let listen = match listen {
        "" => options.listen,
        text => parse(text, CONTROL_PORT)?,
    };
    let advertise = match (advertise, options.advertise) {
        ("", Some(ip)) => SocketAddr::new(ip, listen.port()),
        ("", None) if !listen.ip().is_unspecified() => listen,
        ("", None) => {
            SocketAddr::new(default_route().map_or_else(only_address, Ok)?, listen.port())
        }
        (text, _) => parse(text, listen.port())?,
    };
    Ok((listen, advertise))
}

/// The address for traffic between containers, if the user has named one.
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

/// `IP[:PORT]` or `INTERFACE[:PORT]`.
pub(crate) fn parse(text: &str, default_port: u16) -> Result<SocketAddr, AddressError> {
    if let Ok(address) = text.parse::<SocketAddr>() {
        return Ok(address);
    }
    if let Ok(ip) = text.parse::<IpAddr>() {
        return Ok(SocketAddr::new(ip, default_port));
    }
    let unknown = || AddressError::Unknown { text: text.to_owned() };
    let (name, port) = match text.rsplit_once(':') {
        Some((name, port)) => (name, port.parse().map_err(|_| unknown())?),
        None => (text, default_port),
    };
    let mut known = false;
    for interface in nix::ifaddrs::getifaddrs().map_err(AddressError::Interfaces)? {
        if interface.interface_name != name {
            continue;
        }
        known = true;
        if let Some(address) = interface.address.as_ref().and_then(|a| a.as_sockaddr_in()) {
            return Ok(SocketAddr::new(IpAddr::V4(address.ip()), port));
        }
    }
    Err(if known { AddressError::NoAddress { name: name.to_owned() } } else { unknown() })
}

/// `HOST[:PORT]`, looked up.
pub(crate) async fn look_up(
    text: &str,
    default_port: u16,
) -> Result<Vec<SocketAddr>, AddressError> {
    let has_port = text.parse::<SocketAddr>().is_ok()
        || text
            .rsplit_once(':')
            .is_some_and(|(host, port)| !host.contains(':') && port.parse::<u16>().is_ok());
    let full = match (has_port, text.parse::<IpAddr>()) {
        (true, _) => text.to_owned(),
        (false, Ok(ip)) => SocketAddr::new(ip, default_port).to_string(),
        (false, Err(_)) => format!("{text}:{default_port}"),
    };
    if let Ok(address) = full.parse() {
        return Ok(vec![address]);
    }
    let failed = |err| AddressError::LookUp { text: text.to_owned(), err };
    let found = shoal_spawn::spawn_blocking(move || full.to_socket_addrs())
        .await
        .map_err(|err| failed(std::io::Error::other(err)))?
        .map_err(failed)?;
    Ok(found.collect())
}

/// The address of this machine on the default route: that of a socket that is connected outwards. Nothing is sent.
fn default_route() -> Option<IpAddr> {
    const ANYWHERE: (Ipv4Addr, u16) = (Ipv4Addr::new(192, 0, 2, 1), 9);
    let found = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0))
        .and_then(|socket| socket.connect(ANYWHERE).and_then(|()| socket.local_addr()));
    found.map(|address| address.ip()).ok()
}

/// The machine's one IPv4 address. Those of bridges count only if there is no other: they mostly serve containers.
fn only_address() -> Result<IpAddr, AddressError> {
    let interfaces = nix::ifaddrs::getifaddrs().map_err(AddressError::Interfaces)?;
    let found = interfaces.filter_map(|interface| {
        let ip = interface.address?.as_sockaddr_in()?.ip();
        let usable = interface.flags.contains(InterfaceFlags::IFF_RUNNING);
        (usable && !ip.is_loopback() && !ip.is_link_local())
            .then_some((interface.interface_name, ip))
    });
    let is_bridge = |name: &str| Path::new("/sys/class/net").join(name).join("bridge").exists();
    only_of(found.collect(), is_bridge)
}

fn only_of(
    found: Vec<(String, Ipv4Addr)>,
    is_bridge: fn(&str) -> bool,
) -> Result<IpAddr, AddressError> {
    let (bridges, others): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|(name, _)| is_bridge(name));
    match if others.is_empty() { &bridges[..] } else { &others[..] } {
        [(_, ip)] => Ok(IpAddr::V4(*ip)),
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
            ("br0", "10.0.0.1"),
            ("eth0 eth1", "multiple addresses (10.0.0.1 on eth0, 10.0.0.2 on eth1)"),
            ("", "no address"),
        ] {
            let found = names.split_whitespace().zip(1..);
            let found = found.map(|(name, last)| (name.to_owned(), Ipv4Addr::new(10, 0, 0, last)));
            match only_of(found.collect(), |name| name.starts_with("br")) {
                Ok(ip) => assert_eq!(ip.to_string(), expected),
                Err(err) => {
                    assert!(expected.contains(' ') && err.to_string().contains(expected), "{err}")
                }
            }
        }
    }

    #[test]
    fn addresses_in_every_form() {
        assert_eq!(parse("10.0.0.1", 2377).unwrap().to_string(), "10.0.0.1:2377");
        assert_eq!(parse("10.0.0.1:99", 2377).unwrap().port(), 99);
        assert_eq!(parse("lo:99", 2377).unwrap().to_string(), "127.0.0.1:99");
        let error = parse("nothing7", 2377).unwrap_err().to_string();
        assert_eq!(error, "`nothing7` is neither an IP address nor a network interface");
    }
}
