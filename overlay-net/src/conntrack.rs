//! Deletes conntrack entries. NAT picks a destination only once per connection, so entries with an
//! outdated destination must be deleted.
//!
//! An open TCP connection to a backend that is gone is reset first, because otherwise its client
//! may wait for a response forever. The entry is marked as dead, and the client is nudged: it
//! receives a packet that provokes a reply. The packet filter responds to that reply with a reset.
//! A backend that was restarted sends the reset itself.

use crate::host_addresses::host_addresses;
use crate::nft::{Attrs, attributes, request};
use crate::nudge;
use crate::plan::{DEAD, FlowTargets, StaleFlows};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// `NFNL_SUBSYS_CTNETLINK`.
const SUBSYSTEM: u16 = 1 << 8;
const UPDATE: u16 = SUBSYSTEM;
const GET: u16 = SUBSYSTEM | 1;
const DELETE: u16 = SUBSYSTEM | 2;
const TUPLE_ORIGINAL: u16 = 1;
const TUPLE_REPLY: u16 = 2;
const TUPLE_ZONE: u16 = 3;
const PROTOCOL_INFO: u16 = 4;
const MARK: u16 = 8;
const ZONE: u16 = 18;
const NLA_F_NESTED: u16 = 0x8000;

const TCP: u8 = 6;
const UDP: u8 = 17;

/// How many times a client is nudged, since packets can get lost.
const NUDGES: u32 = 3;
/// The pause between two nudges of a client. Linux answers only one nudge in half a second.
const NUDGE_PERIOD: Duration = Duration::from_millis(700);

/// One direction of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Tuple {
    source: IpAddr,
    destination: IpAddr,
    protocol: u8,
    source_port: u16,
    destination_port: u16,
}

impl Tuple {
    fn parse(bytes: &[u8]) -> Option<Self> {
        let mut source = None;
        let mut destination = None;
        let mut protocol = None;
        let mut source_port = 0;
        let mut destination_port = 0;
        for (kind, value) in attributes(bytes) {
            for (field, value) in attributes(value) {
                match (kind, field) {
                    (1, 1 | 3) => source = address(value),
                    (1, 2 | 4) => destination = address(value),
                    (2, 1) => protocol = value.first().copied(),
                    (2, 2) => source_port = u16::from_be_bytes(value.try_into().ok()?),
                    (2, 3) => destination_port = u16::from_be_bytes(value.try_into().ok()?),
                    _ => {}
                }
            }
        }
        Some(Self {
            source: source?,
            destination: destination?,
            protocol: protocol?,
            source_port,
            destination_port,
        })
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => Some(IpAddr::from(<[u8; 4]>::try_from(bytes).ok()?)),
        16 => Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?)),
        _ => None,
    }
}

/// Whether a tracked connection is one of the stale flows in `what`. `host` contains this machine's
/// addresses.
fn to_forget(
    what: &StaleFlows,
    host: &BTreeSet<IpAddr>,
    [original, reply]: [Tuple; 2],
    mark: u32,
) -> bool {
    let balanced = original.destination != reply.source;
    // A new published port concerns only flows to this host. A forwarded flow may have the same
    // port number, and its replies need its conntrack entry.
    let is_to_host = original.destination.is_loopback() || host.contains(&original.destination);
    let is_to_new_target = what.new_vips.contains(&original.destination)
        || (is_to_host && what.new_udp_ports.contains(&original.destination_port));
    match original.protocol {
        TCP => balanced && what.gone.contains(&reply.source),
        UDP if balanced => {
            let is_stray = |flow_targets: &FlowTargets| {
                is_to_new_target && flow_targets.is_stray(original.destination, mark, reply.source)
            };
            what.gone.contains(&reply.source)
                || what.resting.contains(&reply.source)
                || what.first.as_ref().is_some_and(is_stray)
        }
        // A UDP flow that began before its virtual IP or published port existed reaches no backend,
        // so its entry is deleted.
        UDP => is_to_new_target,
        _ => false,
    }
}

/// Whether this is an established TCP connection. A connection that arrived through the tunnel, and
/// so has a conntrack zone, is handled by the node where it entered the cluster.
fn is_open(connection: &[u8]) -> bool {
    const INFO_TCP: u16 = 1;
    const STATE: u16 = 1;
    const ESTABLISHED: u8 = 3;
    matches!(nested(connection, &[PROTOCOL_INFO, INFO_TCP, STATE]), Some([ESTABLISHED]))
        && nested(connection, &[TUPLE_ORIGINAL, TUPLE_ZONE]).is_none()
}

fn nested<'a>(bytes: &'a [u8], path: &[u16]) -> Option<&'a [u8]> {
    path.iter().try_fold(bytes, |outer, kind| Some(attributes(outer).find(|it| it.0 == *kind)?.1))
}

/// A tracked connection whose destination may be outdated.
#[derive(Debug)]
struct Stale {
    family: i32,
    attrs: Attrs,
    reply: Tuple,
    cure: Cure,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Cure {
    Forget,
    /// The client is sent a reset, and then the conntrack entry is deleted.
    Reset,
    /// The client is nudged into sending a packet. If the backend does not recognize the
    /// connection, it resets it.
    Verify,
}

impl Stale {
    /// Sends a request about this entry. Returns false if it has already expired.
    fn change(&self, kind: u16, attrs: &Attrs) -> io::Result<bool> {
        match request(kind, self.family as u8, attrs, false) {
            Err(err) if err.raw_os_error() == Some(libc::ENOENT) => Ok(false),
            other => other.map(|_| true),
        }
    }
}

/// The outcome of a walk over all connections.
#[derive(Debug, Default)]
pub(crate) struct Walk {
    pub(crate) forgotten: usize,
    /// Whether the walk saw a UDP flow whose destination was rewritten.
    pub(crate) has_udp_flows: bool,
    /// The destinations of the UDP flows whose destination was not rewritten.
    pub(crate) direct_udp: BTreeSet<IpAddr>,
}

/// Deletes the conntrack entries that `what` selects. This call blocks.
pub(crate) fn forget(what: &StaleFlows) -> io::Result<Walk> {
    let (stale, walk) = stale(what)?;
    let (closed, open): (Vec<_>, Vec<_>) =
        stale.into_iter().partition(|it| it.cure == Cure::Forget);
    let mut forgotten = remove(closed)?;
    for dead in open.iter().filter(|it| it.cure == Cure::Reset) {
        forgotten += usize::from(dead.change(UPDATE, &dead.attrs.clone().be32(MARK, DEAD))?);
    }
    if !open.is_empty() {
        // Clients are nudged on a detached thread, so that the next change of the network does not
        // wait for that. The thread exits when it is done.
        std::thread::Builder::new().name("resets".to_owned()).spawn(move || wake_clients(open))?;
    }
    Ok(Walk { forgotten, ..walk })
}

fn wake_clients(mut open: Vec<Stale>) {
    for _ in 0..NUDGES {
        for Stale { reply, .. } in &open {
            let server = SocketAddr::new(reply.source, reply.source_port);
            let client = SocketAddr::new(reply.destination, reply.destination_port);
            if let Err(err) = nudge::send(server, client) {
                tracing::debug!(%client, %err, "the client of a stale connection is unreachable");
            }
        }
        std::thread::sleep(NUDGE_PERIOD);
    }
    open.retain(|it| it.cure == Cure::Reset);
    if let Err(err) = remove(open) {
        tracing::warn!(%err, "failed to remove reset connections from the conntrack table");
    }
}

/// Finds the stale connections, and reports which UDP flows there are.
fn stale(what: &StaleFlows) -> io::Result<(Vec<Stale>, Walk)> {
    let host = if what.new_udp_ports.is_empty() { BTreeSet::new() } else { host_addresses()? };
    let mut found = Vec::new();
    let mut walk = Walk::default();
    for connection in request(GET, 0, &Attrs::default(), true)? {
        let part = |kind| attributes(&connection).find(|(k, _)| *k == kind);
        let (Some((_, original)), Some((_, reply))) = (part(TUPLE_ORIGINAL), part(TUPLE_REPLY))
        else {
            continue;
        };
        let (Some(first), Some(second)) = (Tuple::parse(original), Tuple::parse(reply)) else {
            continue;
        };
        if first.protocol == UDP && first.destination == second.source {
            walk.direct_udp.insert(first.destination);
        }
        walk.has_udp_flows |= first.protocol == UDP && first.destination != second.source;
        let mark =
            part(MARK).and_then(|(_, mark)| mark.try_into().ok()).map_or(0, u32::from_be_bytes);
        let cure = if what.gone.contains(&second.source) && is_open(&connection) {
            Cure::Reset
        } else if to_forget(what, &host, [first, second], mark) {
            Cure::Forget
        } else if what.restarted.contains(&second.source) && is_open(&connection) {
            Cure::Verify
        } else {
            continue;
        };
        // The entry is identified by its reply tuple. Since the scan, the client may have opened a
        // connection to another backend from the same port. That connection's original tuple, and
        // even its id, can equal those of the old connection.
        let mut attrs = Attrs::default().bytes(TUPLE_REPLY | NLA_F_NESTED, reply);
        if let Some((_, zone)) = part(ZONE) {
            attrs = attrs.bytes(ZONE, zone);
        }
        let family = if first.source.is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
        found.push(Stale { family, attrs, reply: second, cure });
    }
    Ok((found, walk))
}

fn remove(stale: Vec<Stale>) -> io::Result<usize> {
    let mut removed = 0;
    for connection in stale {
        removed += usize::from(connection.change(DELETE, &connection.attrs)?);
    }
    Ok(removed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use nix::sched::{CloneFlags, unshare};
    use std::process::Command;

    fn conntrack(line: &str) -> String {
        let output = Command::new("conntrack").args(line.split_whitespace()).output().unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "conntrack {line}: {stderr}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Adds a conntrack entry for a connection from a fixed client port to the virtual IP,
    /// load-balanced to `backend`.
    fn begin(backend: &str) {
        begin_with("", backend);
    }

    fn begin_with(options: &str, backend: &str) {
        conntrack(&format!(
            "-I {options} -p tcp -s 10.1.0.2 -d 10.1.0.250 --sport 4000 --dport 80 --state TIME_WAIT --timeout 60 \
             --reply-src {backend} --reply-dst 10.1.0.2 --reply-port-src 80 --reply-port-dst 4000"
        ));
    }

    #[test]
    fn root_connection_from_a_port_that_is_used_again_outlives_the_old_ones_backend() {
        let work = || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            let what = StaleFlows {
                gone: BTreeSet::from(["10.1.0.5".parse().unwrap()]),
                ..StaleFlows::default()
            };
            begin("10.1.0.5");
            let (walked, _) = stale(&what).unwrap();
            assert_eq!(walked.len(), 1);
            conntrack("-D -p tcp");
            begin("10.1.0.6");
            assert_eq!(remove(walked).unwrap(), 0);
            assert!(conntrack("-L").contains("10.1.0.6"));
            conntrack("-D -p tcp");
            begin("10.1.0.5");
            assert_eq!(forget(&what).unwrap().forgotten, 1);
            assert_eq!(conntrack("-L"), "");
        };
        std::thread::spawn(work).join().unwrap();
    }

    #[test]
    fn root_a_new_udp_port_only_concerns_flows_to_this_host() {
        let work = || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            let add = ["address", "add", "192.0.2.1/32", "dev", "lo"];
            assert!(Command::new("ip").args(add).status().unwrap().success());
            // The last two destinations stand for a container on this host and for a remote server.
            for to in ["192.0.2.1", "127.0.0.53", "10.1.0.5", "198.51.100.8"] {
                conntrack(&format!("-I -p udp -s 10.1.0.2 -d {to} --sport 4000 --dport 53 -t 60"));
            }
            let what = StaleFlows { new_udp_ports: BTreeSet::from([53]), ..StaleFlows::default() };
            assert_eq!(forget(&what).unwrap().forgotten, 2);
            let left = conntrack("-L");
            assert!(left.contains("10.1.0.5") && left.contains("198.51.100.8"), "{left}");
        };
        std::thread::spawn(work).join().unwrap();
    }

    #[test]
    fn root_connection_with_a_zone_for_its_first_direction_is_forgotten_too() {
        let work = || {
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            let what = StaleFlows {
                gone: BTreeSet::from(["10.1.0.5".parse().unwrap()]),
                ..StaleFlows::default()
            };
            begin_with("--orig-zone 7", "10.1.0.5");
            begin_with("--orig-zone 8", "10.1.0.6");
            assert_eq!(forget(&what).unwrap().forgotten, 1);
            let left = conntrack("-L");
            assert!(left.contains("10.1.0.6") && !left.contains("10.1.0.5"), "{left}");
        };
        std::thread::spawn(work).join().unwrap();
    }
}
