//! Configures and reads the kernel's WireGuard device (`linux/wireguard.h`).

use super::genetlink;
use ipnet::IpNet;
use netlink_packet_core::{NLM_F_ACK, NLM_F_DUMP};
use netlink_packet_wireguard::{
    WireguardAddressFamily, WireguardAllowedIp, WireguardAllowedIpAttr,
    WireguardAttribute as DeviceAttribute, WireguardCmd, WireguardMessage, WireguardPeer,
    WireguardPeerAttribute as PeerAttribute, WireguardPeerFlags,
};
use shoal_model::cluster::Redacted;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime};

/// The maximum number of addresses in one peer entry. An IPv6 address takes 40 bytes.
const ALLOWED_PER_ENTRY_MAX: usize = 100;
/// The maximum number of entries in one message. The attribute that contains them has a 16-bit
/// length.
const ENTRIES_PER_MESSAGE_MAX: usize = 15;

/// One key of a peer; the kernel identifies peers by key.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct KeyPeer {
    pub(super) endpoint: Option<SocketAddr>,
    pub(super) keepalive_s: u16,
    pub(super) allowed: BTreeSet<IpNet>,
}

/// A change to one peer, as part of an update.
pub(super) enum Change {
    Remove,
    /// Adds addresses to the peer, moving them from other peers if necessary, and keeps its
    /// existing addresses. The kernel could also replace all addresses at once, but it would drop
    /// the peer's packets meanwhile.
    Set {
        peer: KeyPeer,
        /// Whether to set the peer's endpoint. It is set only if it is new to the kernel, because
        /// otherwise the kernel's own endpoint is more current.
        endpoint: bool,
    },
}

/// Sets the device's private key and listen port. Port 0 means any free port. Changing the key ends
/// all WireGuard sessions.
pub(super) fn set_identity(name: &str, key: &Redacted<[u8; 32]>, port: u16) -> io::Result<()> {
    let before = read_device(name)?;
    // Set the port even if it is zero. Otherwise the kernel would retry the previous port, which is
    // in use by another process.
    set(name, vec![DeviceAttribute::PrivateKey(key.0), DeviceAttribute::ListenPort(port)])?;
    match before.private_key {
        Some(known) if known.0 == key.0 => Ok(()),
        _ => greet(name, &before.peers),
    }
}

/// Applies `changes` to the device's peers.
pub(super) fn write_peers(name: &str, changes: &[([u8; 32], Change)]) -> io::Result<()> {
    set_peers(name, changes.iter().flat_map(|(key, change)| entries_of(*key, change)).collect())
}

/// Starts a handshake with every peer that has a keepalive. Changing the key ends all WireGuard
/// sessions, and the kernel starts a new one only when it has something to send. Without this, it
/// would not reconnect to a peer that changed its key at the same time, and whose addresses are
/// still assigned to its old key.
fn greet(name: &str, peers: &BTreeMap<[u8; 32], ReadPeer>) -> io::Result<()> {
    // Turning the keepalive on sends a packet at once.
    for is_on in [false, true] {
        let kept = peers.iter().filter(|(_, peer)| peer.keepalive_s != 0);
        let entries = kept.map(|(key, peer)| {
            let seconds = if is_on { peer.keepalive_s } else { 0 };
            entry(*key, vec![PeerAttribute::PersistentKeepalive(seconds)])
        });
        set_peers(name, entries.collect())?;
    }
    Ok(())
}

fn set_peers(name: &str, entries: Vec<WireguardPeer>) -> io::Result<()> {
    let mut parts = entries.chunks(ENTRIES_PER_MESSAGE_MAX);
    parts.try_for_each(|part| set(name, vec![DeviceAttribute::Peers(part.to_vec())]))
}

fn set(name: &str, mut attributes: Vec<DeviceAttribute>) -> io::Result<()> {
    attributes.push(DeviceAttribute::IfName(name.to_owned()));
    let message = WireguardMessage { cmd: WireguardCmd::SetDevice, attributes };
    genetlink::request(message, NLM_F_ACK).map(drop)
}

fn entry(key: [u8; 32], mut attributes: Vec<PeerAttribute>) -> WireguardPeer {
    attributes.push(PeerAttribute::PublicKey(key));
    WireguardPeer(attributes)
}

/// Converts a change to one peer into netlink entries. A peer with very many addresses needs
/// several entries.
fn entries_of(key: [u8; 32], change: &Change) -> Vec<WireguardPeer> {
    let Change::Set { peer, endpoint } = change else {
        return vec![entry(key, vec![PeerAttribute::Flags(WireguardPeerFlags::RemoveMe)])];
    };
    let allowed: Vec<_> = peer.allowed.iter().map(allowed_ip).collect();
    let mut parts =
        allowed.chunks(ALLOWED_PER_ENTRY_MAX).map(|part| PeerAttribute::AllowedIps(part.to_vec()));
    let mut first = vec![PeerAttribute::PersistentKeepalive(peer.keepalive_s)];
    first.extend(peer.endpoint.filter(|_| *endpoint).map(PeerAttribute::Endpoint));
    first.extend(parts.next());
    std::iter::once(entry(key, first)).chain(parts.map(|part| entry(key, vec![part]))).collect()
}

fn allowed_ip(network: &IpNet) -> WireguardAllowedIp {
    let family = match network {
        IpNet::V4(_) => WireguardAddressFamily::Ipv4,
        IpNet::V6(_) => WireguardAddressFamily::Ipv6,
    };
    WireguardAllowedIp(vec![
        WireguardAllowedIpAttr::Family(family),
        WireguardAllowedIpAttr::IpAddr(network.network()),
        WireguardAllowedIpAttr::Cidr(network.prefix_len()),
    ])
}

/// The current state of a device.
#[derive(Debug, Default)]
pub(super) struct ReadDevice {
    private_key: Option<Redacted<[u8; 32]>>,
    pub(super) port: u16,
    pub(super) peers: BTreeMap<[u8; 32], ReadPeer>,
}

/// The current state of a peer.
#[derive(Debug, Default)]
pub(super) struct ReadPeer {
    pub(super) endpoint: Option<SocketAddr>,
    pub(super) keepalive_s: u16,
    pub(super) allowed: BTreeSet<IpNet>,
    pub(super) handshake: Option<SystemTime>,
    pub(super) rx_bytes: u64,
    pub(super) tx_bytes: u64,
}

/// Reads a device's state from the kernel.
pub(super) fn read_device(name: &str) -> io::Result<ReadDevice> {
    let attributes = vec![DeviceAttribute::IfName(name.to_owned())];
    let message = WireguardMessage { cmd: WireguardCmd::GetDevice, attributes };
    let replies = genetlink::request(message, NLM_F_DUMP)?;
    let mut device = ReadDevice::default();
    for attribute in replies.into_iter().flat_map(|reply| reply.attributes) {
        match attribute {
            DeviceAttribute::PrivateKey(key) => device.private_key = Some(Redacted(key)),
            DeviceAttribute::ListenPort(port) => device.port = port,
            DeviceAttribute::Peers(entries) => {
                // A peer with very many addresses comes in several parts; the later ones have only
                // key and addresses.
                for (key, mut peer) in entries.into_iter().filter_map(read_peer) {
                    let allowed = std::mem::take(&mut peer.allowed);
                    device.peers.entry(key).or_insert(peer).allowed.extend(allowed);
                }
            }
            _ => {}
        }
    }
    Ok(device)
}

fn read_peer(entry: WireguardPeer) -> Option<([u8; 32], ReadPeer)> {
    let mut key = None;
    let mut peer = ReadPeer::default();
    for attribute in entry.0 {
        match attribute {
            PeerAttribute::PublicKey(found) => key = Some(found),
            PeerAttribute::Endpoint(endpoint) => peer.endpoint = Some(endpoint),
            PeerAttribute::PersistentKeepalive(seconds) => peer.keepalive_s = seconds,
            PeerAttribute::AllowedIps(allowed) => {
                peer.allowed.extend(allowed.iter().filter_map(read_allowed_ip));
            }
            // A time of zero means that there has been no handshake.
            PeerAttribute::LastHandshake(at) if at.seconds > 0 => {
                let since_epoch = Duration::new(at.seconds as u64, at.nano_seconds as u32);
                peer.handshake = SystemTime::UNIX_EPOCH.checked_add(since_epoch);
            }
            PeerAttribute::RxBytes(bytes) => peer.rx_bytes = bytes,
            PeerAttribute::TxBytes(bytes) => peer.tx_bytes = bytes,
            _ => {}
        }
    }
    Some((key?, peer))
}

fn read_allowed_ip(allowed: &WireguardAllowedIp) -> Option<IpNet> {
    let mut address = None;
    let mut prefix_len = None;
    for attribute in &allowed.0 {
        match attribute {
            WireguardAllowedIpAttr::IpAddr(found) => address = Some(*found),
            WireguardAllowedIpAttr::Cidr(found) => prefix_len = Some(*found),
            _ => {}
        }
    }
    IpNet::new(address?, prefix_len?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use netlink_packet_core::Emitable;

    #[test]
    fn peer_with_very_many_addresses_is_told_in_several_entries() {
        let addresses = (0..250u8).map(|last| IpNet::from(std::net::IpAddr::from([last; 16])));
        let peer = KeyPeer { allowed: addresses.collect(), ..KeyPeer::default() };
        let change = Change::Set { peer: peer.clone(), endpoint: true };
        let entries = entries_of([7; 32], &change);
        assert_eq!(entries.len(), 3);
        let fullest = DeviceAttribute::Peers(vec![entries[0].clone(); ENTRIES_PER_MESSAGE_MAX]);
        assert!(fullest.buffer_len() < usize::from(u16::MAX));
        let sent = entries.into_iter().flat_map(|entry| entry.0).flat_map(|found| match found {
            PeerAttribute::AllowedIps(allowed) => allowed,
            _ => Vec::new(),
        });
        assert!(sent.eq(peer.allowed.iter().map(allowed_ip)));
    }
}
