//! Reads from the kernel whether and where a program listens, without connecting to it.

use crate::runtime::{Listeners, Running, TaskRuntime};
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The state codes of listening sockets in the kernel's socket tables (proc_net(5)).
const TCP: &str = "0A";
const UDP: &str = "07";
/// A UDP socket with this port or a higher one is assumed to be a client socket, such as a DNS
/// resolver's.
const EPHEMERAL_PORT_MIN: u16 = 32_768;
/// The maximum number of bytes read from the kernel's UDP socket table. The limit is needed because
/// the container controls the table's length.
const TABLE_BYTES_MAX: u64 = 16 << 10;
/// The maximum number of TCP listeners read from a socket table. It is high because a container may
/// listen on a range of ports, with several sockets for each port.
const LISTENERS_MAX: usize = 16_384;
const FIRST_PAUSE: Duration = Duration::from_millis(5);

/// Waits until the container listens on a non-loopback socket, until it exits, or until `limit` has
/// elapsed.
pub(crate) async fn wait(runtime: &dyn TaskRuntime, running: &Running, limit: Duration) {
    let start = Instant::now();
    while runtime.listeners(running).await.is_some_and(|listeners| listeners.is_empty) {
        let left = limit.saturating_sub(start.elapsed());
        if left.is_zero() {
            return;
        }
        sleep((start.elapsed() / 4).max(FIRST_PAUSE).min(left)).await;
    }
}

/// Whether the process runs, but nothing listens in its network namespace. Blocks.
pub fn is_deaf(pid: u32) -> bool {
    read(pid).is_some_and(|listeners| listeners.is_empty)
}

/// The listeners in the network namespace of `pid`. `None` if the process has ended. Blocks.
pub(crate) fn read(pid: u32) -> Option<Listeners> {
    let open = |name: &str| File::open(format!("/proc/{pid}/net/{name}"));
    let tcp = |name| listeners(BufReader::new(open(name)?));
    // A kernel without IPv6 has no IPv6 socket tables, so a failure to read them is ignored.
    let tcp_ports = &tcp("tcp").ok()? | &tcp("tcp6").unwrap_or_default();
    let has_udp = |name| {
        let mut table = String::new();
        let read = open(name).and_then(|it| it.take(TABLE_BYTES_MAX).read_to_string(&mut table));
        read.is_ok() && has_udp_server(&table)
    };
    let is_empty = tcp_ports.is_empty() && !has_udp("udp") && !has_udp("udp6");
    Some(Listeners { tcp_ports, is_empty })
}

/// Returns the ports of the non-loopback listening sockets, which are listed at the beginning of a
/// TCP socket table.
fn listeners(table: impl BufRead) -> io::Result<BTreeSet<u16>> {
    let mut ports = BTreeSet::new();
    for line in table.lines().skip(1).take(LISTENERS_MAX) {
        let line = line?;
        let [_, local, _, TCP] = line.split_whitespace().take(4).collect::<Vec<_>>()[..] else {
            break;
        };
        ports.extend(address(local).filter(|(ip, _)| !ip.is_loopback()).map(|(_, port)| port));
    }
    Ok(ports)
}

/// Whether a UDP table contains a server socket. Loopback sockets are ignored, because no client
/// can reach them, and the container's DNS resolver listens there.
fn has_udp_server(table: &str) -> bool {
    table.lines().any(|line| match line.split_whitespace().take(4).collect::<Vec<_>>()[..] {
        [_, local, _, UDP] => {
            address(local).is_some_and(|(ip, port)| !ip.is_loopback() && port < EPHEMERAL_PORT_MIN)
        }
        _ => false,
    })
}

/// Parses an address and port from a socket table. The kernel writes the address as 32-bit words in
/// native byte order.
fn address(socket: &str) -> Option<(IpAddr, u16)> {
    let (ip, port) = socket.split_once(':')?;
    let bytes = hex::decode(ip).ok()?;
    let words = bytes.as_chunks().0.iter();
    let octets: Vec<_> = words.flat_map(|word| u32::from_be_bytes(*word).to_ne_bytes()).collect();
    let ip = match <[u8; 4]>::try_from(octets) {
        Ok(octets) => Ipv4Addr::from(octets).into(),
        Err(octets) => Ipv6Addr::from(<[u8; 16]>::try_from(octets).ok()?).to_canonical(),
    };
    Some((ip, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(all(test, target_endian = "little"))]
mod tests {
    use super::{has_udp_server, listeners};

    #[test]
    fn the_listening_ports_are_those_of_listeners_outside_of_loopback() {
        let table = "sl local_address rem_address st\n 0: 0100007F:0050 0:0 0A\n \
                     1: 00000000:1F90 0:0 0A\n 2: 0201000A:0051 0:0 0A\n 3: 0201000A:C350 0:0 01";
        assert_eq!(listeners(table.as_bytes()).unwrap(), [81, 8080].into());
    }

    #[test]
    fn only_a_listener_outside_of_loopback_counts() {
        for (local, state, counts) in [
            ("00000000", "0A", true),
            ("0201000A", "0A", true),
            ("0201000A", "01", false),
            ("0B00007F", "0A", false),
            ("00000000000000000000000000000000", "0A", true),
            ("00000000000000000000000001000000", "0A", false),
            ("0000000000000000FFFF00000100007F", "0A", false),
        ] {
            let table = format!("sl local_address rem_address st\n 0: {local}:1F90 0:0 {state} 0");
            assert_eq!(
                listeners(table.as_bytes()).unwrap().contains(&8080),
                counts,
                "{local} {state}"
            );
        }
        assert!(has_udp_server("0: 00000000:0035 0:0 07"));
        assert!(!has_udp_server("0: 00000000:C350 0:0 07"));
    }
}
