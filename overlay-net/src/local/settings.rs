//! Settings below /proc/sys/net that routed containers and the mesh need.
//!
//! Host-wide settings are changed only in such a way that other interfaces and programs behave as
//! before.

use crate::local::LocalNetError;
use crate::local::links::write_setting;
use std::fs;
use std::io;
use std::path::PathBuf;

const CONF: &str = "/proc/sys/net/ipv4/conf";
const CONF_IPV6: &str = "/proc/sys/net/ipv6/conf";
const RESERVED_PORTS: &str = "/proc/sys/net/ipv4/ip_local_reserved_ports";

/// Prevents the kernel from assigning these ports as ephemeral ports. Ports that are already
/// reserved stay reserved.
///
/// The daemon calls this before it opens its first socket. The mesh binds its ports only after the
/// managers have responded, and by then the daemon's long-lived sockets could have been assigned
/// those ports.
///
/// # Errors
/// When `net.ipv4.ip_local_reserved_ports` can't be read or written.
pub fn reserve_ports(ports: impl IntoIterator<Item = u16>) -> Result<(), LocalNetError> {
    // A write replaces the list, so the ports that are reserved already are written too. The kernel
    // sorts the list and drops duplicates.
    let others = Some(read(RESERVED_PORTS)?).filter(|list| !list.is_empty());
    let all = others.into_iter().chain(ports.into_iter().map(|port| port.to_string()));
    write_setting(RESERVED_PORTS, &Vec::from_iter(all).join(","))
}

/// Turns on forwarding, and replaces the host-wide reverse path filtering setting with
/// per-interface settings.
pub(crate) fn prepare_host(ipv6: bool) -> Result<(), LocalNetError> {
    write_setting("/proc/sys/net/ipv4/ip_forward", "1")?;
    move_source_filter()?;
    if ipv6 {
        forward_ipv6()?;
    }
    Ok(())
}

/// Turns off reverse path filtering on the tunnel, because the tunnel delivers packets from clients
/// that have no return route through it.
pub(crate) fn prepare_tunnel(name: &str) -> Result<(), LocalNetError> {
    write_setting(&format!("{CONF}/{name}/rp_filter"), "0")?;
    accept_loopback_answers(name)
}

/// Lets replies to local clients at 127.0.0.1 pass through the device. The packet filter blocks all
/// other traffic to 127.0.0.0/8.
pub(crate) fn accept_loopback_answers(name: &str) -> Result<(), LocalNetError> {
    write_setting(&format!("{CONF}/{name}/route_localnet"), "1")
}

fn read(path: &str) -> Result<String, LocalNetError> {
    match fs::read_to_string(path) {
        Ok(text) => Ok(text.trim().to_owned()),
        Err(err) => Err(LocalNetError::Setting { path: PathBuf::from(path), err }),
    }
}

fn interfaces(conf: &str) -> Result<Vec<String>, LocalNetError> {
    let failed = |err: io::Error| LocalNetError::Setting { path: PathBuf::from(conf), err };
    let mut names = Vec::new();
    for entry in fs::read_dir(conf).map_err(failed)? {
        let name = entry.map_err(failed)?.file_name();
        if let Some(name) = name.to_str().filter(|name| *name != "all") {
            names.push(name.to_owned());
        }
    }
    Ok(names)
}

/// Moves the `rp_filter` setting from `all` to each interface, and to `default` for future
/// interfaces. The kernel uses the stricter of an interface's value and that of `all`, so filtering
/// can be off for the tunnel only if it is off for `all`.
fn move_source_filter() -> Result<(), LocalNetError> {
    let all = format!("{CONF}/all/rp_filter");
    let strict = read(&all)?;
    if strict == "0" {
        return Ok(());
    }
    for name in interfaces(CONF)? {
        let path = format!("{CONF}/{name}/rp_filter");
        match read(&path) {
            Ok(own) if own < strict => write_setting(&path, &strict)?,
            // The interface's setting is already as strict, or the interface has just been removed.
            Ok(_) | Err(_) => {}
        }
    }
    write_setting(&all, "0")
}

/// Turns on IPv6 forwarding. With forwarding on, an interface ignores router advertisements unless
/// its `accept_ra` is `2`. So that value is set on the interfaces that currently accept them.
pub(crate) fn forward_ipv6() -> Result<(), LocalNetError> {
    let all = format!("{CONF_IPV6}/all/forwarding");
    if read(&all)? == "1" {
        return Ok(());
    }
    for name in interfaces(CONF_IPV6)? {
        let path = format!("{CONF_IPV6}/{name}/accept_ra");
        if read(&path).is_ok_and(|own| own == "1") {
            write_setting(&path, "2")?;
        }
    }
    write_setting(&all, "1")
}
