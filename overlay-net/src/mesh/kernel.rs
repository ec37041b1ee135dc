//! The kernel's WireGuard device.

use super::wireguard::{
    Change, KeyPeer, ReadDevice, ReadPeer, read_device, set_identity, write_peers,
};
use crate::netd::{DevicePeer, DevicePeerStatus, DeviceSpec, DeviceStatus, PeerUpdate};
use futures_util::TryStreamExt;
use ipnet::IpNet;
use rtnetlink::packet_route::link::LinkAttribute;
use rtnetlink::{LinkMessageBuilder, LinkUnspec, LinkWireguard};
use shoal_model::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::{Duration, Instant, SystemTime};

/// The public key of a temporary peer. Addresses are deleted by moving them to this peer and then
/// removing it. Nobody has its private key.
const BIN_KEY: [u8; 32] = [0x53; 32];

/// Why an operation on the kernel's device failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum KernelError {
    #[error("failed to {action} link `{name}`")]
    Link {
        action: &'static str,
        name: String,
        #[source]
        err: rtnetlink::Error,
    },
    #[error("failed to open a netlink socket")]
    Socket(#[source] io::Error),
    #[error("WireGuard refused")]
    Refused(#[source] io::Error),
    #[error("the worker thread was stopped")]
    Stopped,
}

impl KernelError {
    fn errno(&self) -> Option<i32> {
        match self {
            Self::Link { err, .. } => match err {
                rtnetlink::Error::NetlinkError(message) => Some(-message.code),
                _ => None,
            },
            Self::Socket(err) | Self::Refused(err) => err.raw_os_error(),
            Self::Stopped => None,
        }
    }

    /// Whether the error means that the kernel has no WireGuard.
    pub(super) fn is_absent(&self) -> bool {
        self.errno() == Some(libc::EOPNOTSUPP)
    }

    pub(super) fn is_address_in_use(&self) -> bool {
        self.errno() == Some(libc::EADDRINUSE)
    }
}

/// The WireGuard device in the kernel.
#[derive(Debug)]
pub(super) struct KernelDevice {
    name: String,
    configured: BTreeMap<NodeId, DevicePeer>,
    /// The nodes that already use their next key.
    moved: BTreeSet<NodeId>,
    handshakes: Handshakes,
}

/// The ages of the peers' last handshakes. The kernel timestamps handshakes with the wall clock, so
/// after a clock jump every session would seem to have expired.
#[derive(Debug, Default)]
struct Handshakes {
    /// For each peer's key, the kernel's timestamp of the last handshake, and that handshake's age
    /// when the device was last read.
    known: BTreeMap<[u8; 32], (SystemTime, Duration)>,
    looked_at: Option<Instant>,
}

impl Handshakes {
    fn follow(
        &mut self,
        dates: impl Iterator<Item = ([u8; 32], SystemTime)>,
        wall: SystemTime,
        now: Instant,
    ) {
        let passed = self.looked_at.replace(now).map_or(Duration::MAX, |last| now - last);
        let aged = dates.map(|(key, date)| match self.known.get(&key) {
            Some((known, age)) if *known == date => (key, (date, age.saturating_add(passed))),
            _ => (key, (date, wall.duration_since(date).unwrap_or_default().min(passed))),
        });
        self.known = aged.collect();
    }

    fn age(&self, key: &[u8; 32]) -> Option<Duration> {
        self.known.get(key).map(|(_, age)| *age)
    }
}

impl KernelDevice {
    /// Whether a link with this name exists but is not a kernel WireGuard device, which means that
    /// it is the userspace device.
    pub(super) async fn is_of_another_kind(name: &str) -> Result<bool, KernelError> {
        let netlink = crate::local::connect().map_err(KernelError::Socket)?;
        let found = crate::local::links::index_of(&netlink, name).await;
        let there = matches!(found, Ok(Some(_)));
        Ok(there && wireguard_call(name.to_owned(), read_device).await.is_err())
    }

    /// Creates the link if it does not exist. If the kernel has no WireGuard, the error's
    /// `is_absent` returns true.
    pub(super) async fn open(name: &str) -> Result<Self, KernelError> {
        let failed = |err| KernelError::Link { action: "create", name: name.to_owned(), err };
        let netlink = crate::local::connect().map_err(KernelError::Socket)?;
        let message = LinkMessageBuilder::<LinkWireguard>::new(name).build();
        match netlink.link().add(message).execute().await {
            Ok(()) => {}
            Err(err) if errno_of(&err) == Some(libc::EEXIST) => {
                // A link of that name that can't be read as WireGuard is a TUN device left by the
                // userspace backend, and is replaced.
                if wireguard_call(name.to_owned(), read_device).await.is_err() {
                    delete_link(&netlink, name).await?;
                    let message = LinkMessageBuilder::<LinkWireguard>::new(name).build();
                    netlink.link().add(message).execute().await.map_err(failed)?;
                }
            }
            Err(err) => return Err(failed(err)),
        }
        Ok(Self {
            name: name.to_owned(),
            configured: BTreeMap::new(),
            moved: BTreeSet::new(),
            handshakes: Handshakes::default(),
        })
    }

    pub(super) async fn make(&mut self, spec: DeviceSpec) -> Result<u16, KernelError> {
        let failed = |err| KernelError::Link { action: "set up", name: spec.name.clone(), err };
        // The device is recreated if it was removed.
        Self::open(&self.name).await?;
        let name = self.name.clone();
        let key = spec.private_key.clone();
        let port = spec.port;
        wireguard_call(name, move |name| set_identity(name, &key, port)).await?;
        let netlink = crate::local::connect().map_err(KernelError::Socket)?;
        let found = netlink.link().dump().match_name(spec.name.clone()).execute();
        let links = found.try_collect::<Vec<_>>().await.map_err(failed)?;
        let index = links.first().map_or(0, |link| link.header.index);
        let up = LinkUnspec::new_with_ifindex(index).mtu(spec.mtu).up().build();
        netlink.link().set(up).execute().await.map_err(failed)?;
        Ok(self.read().await?.port)
    }

    pub(super) async fn set_peers(&mut self, update: PeerUpdate) -> Result<(), KernelError> {
        let mut wanted = if update.complete { BTreeMap::new() } else { self.configured.clone() };
        for node in &update.remove {
            wanted.remove(node);
        }
        wanted.extend(update.set);
        // The device may have been configured by an earlier daemon. Its state for the desired
        // peers, especially their sessions, is kept.
        let found = if update.complete { Some(self.read().await?.peers) } else { None };
        let changes = self.changes_to(&wanted, found.as_ref());
        self.write(changes).await?;
        self.configured = wanted;
        Ok(())
    }

    /// Returns the changes that configure the device with the `wanted` peers. Also updates `moved`.
    /// If `found` is `None`, the device is assumed to have the peers that were last configured.
    fn changes_to(
        &mut self,
        wanted: &BTreeMap<NodeId, DevicePeer>,
        found: Option<&BTreeMap<[u8; 32], ReadPeer>>,
    ) -> Vec<([u8; 32], Change)> {
        let before = by_key(&self.configured, &self.moved);
        // A node is removed from `moved` when its keys change, for example when its next key has
        // become its current key.
        let configured = &self.configured;
        self.moved.retain(|node| {
            let keys = |peer: &DevicePeer| (peer.public_key, peer.next_key);
            wanted.get(node).map(keys) == configured.get(node).map(keys)
        });
        if let Some(found) = found {
            self.moved.extend(moved_to_next_key(wanted, found));
            changes_of_unknown(found, by_key(wanted, &self.moved))
        } else {
            changes_of_known(&before, by_key(wanted, &self.moved))
        }
    }

    async fn write(&self, changes: Vec<([u8; 32], Change)>) -> Result<(), KernelError> {
        if changes.is_empty() {
            return Ok(());
        }
        wireguard_call(self.name.clone(), move |name| write_peers(name, &changes)).await
    }

    pub(super) async fn status(&mut self) -> Result<DeviceStatus, KernelError> {
        let read = self.read().await?;
        self.follow_keys(&read.peers).await?;
        let dates = read.peers.iter().filter_map(|(key, peer)| Some((*key, peer.handshake?)));
        self.handshakes.follow(dates, SystemTime::now(), Instant::now());
        let peers = self.configured.iter().map(|(node, peer)| {
            let next = peer.next_key.filter(|_| self.moved.contains(node));
            let key = next.unwrap_or(peer.public_key);
            let Some(found) = read.peers.get(&key) else {
                return (*node, DevicePeerStatus::default());
            };
            let age = self.handshakes.age(&key).map(|age| age.as_millis());
            let status = DevicePeerStatus {
                public_key: key,
                endpoint: found.endpoint,
                handshake_age_ms: age.map(|age| u64::try_from(age).unwrap_or(u64::MAX)),
                rx_bytes: found.rx_bytes,
                tx_bytes: found.tx_bytes,
            };
            (*node, status)
        });
        Ok(DeviceStatus { peers: peers.collect(), drops: self.drops().await? })
    }

    /// Moves a node's allowed IPs to its next key once a handshake with that key has succeeded.
    async fn follow_keys(
        &mut self,
        read: &BTreeMap<[u8; 32], ReadPeer>,
    ) -> Result<(), KernelError> {
        let mut moved = self.moved.clone();
        moved.extend(moved_to_next_key(&self.configured, read));
        if self.moved == moved {
            return Ok(());
        }
        let before = by_key(&self.configured, &self.moved);
        let changes = changes_of_known(&before, by_key(&self.configured, &moved));
        self.write(changes).await?;
        self.moved = moved;
        Ok(())
    }

    /// Returns the drop counters that the kernel provides. It counts packets whose source address
    /// does not belong to the sending peer, but not replayed packets.
    async fn drops(&self) -> Result<BTreeMap<String, u64>, KernelError> {
        let netlink = crate::local::connect().map_err(KernelError::Socket)?;
        let found = netlink.link().dump().match_name(self.name.clone()).execute();
        let links = found.try_collect::<Vec<_>>().await;
        let links = links.map_err(|err| KernelError::Link {
            action: "read",
            name: self.name.clone(),
            err,
        })?;
        let attributes = links.iter().flat_map(|link| &link.attributes);
        let foreign = attributes.filter_map(|attribute| match attribute {
            LinkAttribute::Stats64(stats) => Some(stats.rx_frame_errors),
            _ => None,
        });
        Ok(BTreeMap::from([("foreign-source".to_owned(), foreign.sum())]))
    }

    async fn read(&self) -> Result<ReadDevice, KernelError> {
        wireguard_call(self.name.clone(), read_device).await
    }

    pub(super) async fn remove(&mut self) -> Result<(), KernelError> {
        self.configured.clear();
        self.moved.clear();
        let netlink = crate::local::connect().map_err(KernelError::Socket)?;
        delete_link(&netlink, &self.name).await
    }
}

/// Returns the nodes that have responded using their next key.
fn moved_to_next_key(
    peers: &BTreeMap<NodeId, DevicePeer>,
    found: &BTreeMap<[u8; 32], ReadPeer>,
) -> impl Iterator<Item = NodeId> {
    peers.iter().filter_map(|(node, peer)| {
        let next = found.get(&peer.next_key?)?;
        next.handshake.map(|_| *node)
    })
}

/// Returns the changes that take a device from the known configuration `before` to `after`.
fn changes_of_known(
    before: &BTreeMap<[u8; 32], KeyPeer>,
    after: BTreeMap<[u8; 32], KeyPeer>,
) -> Vec<([u8; 32], Change)> {
    let last = removals(before.iter().map(|(key, peer)| (key, &peer.allowed)), &after);
    let mut changes = Vec::new();
    for (key, peer) in after {
        let known = before.get(&key);
        if known != Some(&peer) {
            let endpoint = known.is_none_or(|known| known.endpoint != peer.endpoint);
            changes.push((key, Change::Set { peer, endpoint }));
        }
    }
    changes.extend(last);
    changes
}

/// Returns the changes that take a device to `after` if another process configured it. `found` has
/// the peers that were read from the device.
fn changes_of_unknown(
    found: &BTreeMap<[u8; 32], ReadPeer>,
    after: BTreeMap<[u8; 32], KeyPeer>,
) -> Vec<([u8; 32], Change)> {
    let last = removals(found.iter().map(|(key, peer)| (key, &peer.allowed)), &after);
    let mut changes = Vec::new();
    for (key, peer) in after {
        let found = found.get(&key);
        // A peer that has completed a handshake keeps its endpoint, because the address that it
        // responded from is better than the first address in the plan.
        let endpoint =
            found.is_none_or(|found| found.handshake.is_none() && found.endpoint != peer.endpoint);
        let same = found.is_some_and(|found| {
            found.allowed == peer.allowed && found.keepalive_s == peer.keepalive_s
        });
        if endpoint || !same {
            changes.push((key, Change::Set { peer, endpoint }));
        }
    }
    changes.extend(last);
    changes
}

/// Removes the peers and addresses that `after` lacks. These changes are applied last, so that an
/// address that moves to another peer is never without a peer.
fn removals<'a>(
    before: impl Iterator<Item = (&'a [u8; 32], &'a BTreeSet<IpNet>)>,
    after: &BTreeMap<[u8; 32], KeyPeer>,
) -> Vec<([u8; 32], Change)> {
    let wanted: BTreeSet<_> = after.values().flat_map(|peer| &peer.allowed).collect();
    let mut changes = Vec::new();
    let mut bin = KeyPeer::default();
    for (key, allowed) in before {
        if after.contains_key(key) {
            bin.allowed.extend(allowed.iter().filter(|network| !wanted.contains(network)));
        } else {
            changes.push((*key, Change::Remove));
        }
    }
    // Before Linux 6.16 a single address can only be removed by moving it to a peer that is then
    // removed.
    if !bin.allowed.is_empty() {
        changes.push((BIN_KEY, Change::Set { peer: bin, endpoint: false }));
        changes.push((BIN_KEY, Change::Remove));
    }
    changes
}

/// Returns the peers as the kernel sees them: one entry per key, with a node's addresses assigned
/// to the key in use.
fn by_key(
    peers: &BTreeMap<NodeId, DevicePeer>,
    moved: &BTreeSet<NodeId>,
) -> BTreeMap<[u8; 32], KeyPeer> {
    let mut keys = BTreeMap::new();
    for (node, peer) in peers {
        let active = peer.next_key.filter(|_| moved.contains(node));
        let active = active.unwrap_or(peer.public_key);
        for key in std::iter::once(peer.public_key).chain(peer.next_key) {
            let in_use = key == active;
            let entry = KeyPeer {
                endpoint: peer.endpoint,
                // Both keys get keepalives, because if both ends change keys at the same time,
                // neither responds to its old key.
                keepalive_s: peer.keepalive_s.unwrap_or(0),
                allowed: if in_use { peer.allowed.clone() } else { BTreeSet::new() },
            };
            keys.insert(key, entry);
        }
    }
    keys
}

fn errno_of(err: &rtnetlink::Error) -> Option<i32> {
    match err {
        rtnetlink::Error::NetlinkError(message) => Some(-message.code),
        _ => None,
    }
}

async fn delete_link(netlink: &rtnetlink::Handle, name: &str) -> Result<(), KernelError> {
    let failed = |err| KernelError::Link { action: "remove", name: name.to_owned(), err };
    let mut found = netlink.link().dump().match_name(name.to_owned()).execute();
    let link = match found.try_next().await {
        Ok(Some(link)) => link,
        Ok(None) => return Ok(()),
        Err(err) if errno_of(&err) == Some(libc::ENODEV) => return Ok(()),
        Err(err) => return Err(failed(err)),
    };
    netlink.link().del_ifindex(link.header.index).execute().await.map_err(failed)
}

/// Runs a netlink exchange with the kernel on a thread that may block.
async fn wireguard_call<T: Send + 'static>(
    name: String,
    work: impl FnOnce(&str) -> io::Result<T> + Send + 'static,
) -> Result<T, KernelError> {
    match shoal_spawn::spawn_blocking(move || work(&name)).await {
        Ok(result) => result.map_err(KernelError::Refused),
        Err(_) => Err(KernelError::Stopped),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_of_the_wall_clock_does_not_age_a_handshake() {
        let (mut handshakes, began) = (Handshakes::default(), Instant::now());
        let at = |seconds| SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        let mut age = |date, wall, elapsed| {
            let dates = [([1; 32], at(date))].into_iter();
            handshakes.follow(dates, at(wall), began + Duration::from_secs(elapsed));
            handshakes.age(&[1; 32]).unwrap().as_secs()
        };
        assert_eq!(age(1_000, 1_030, 0), 30);
        assert_eq!(age(1_000, 90_000, 1), 31);
        assert_eq!(age(1_000, 500, 200), 230);
        assert_eq!(age(501, 90_000, 202), 2);
    }

    #[test]
    fn a_block_is_withdrawn_in_the_update_that_ends_a_key_change() {
        let node = NodeId::from_bits(1);
        let block: IpNet = "10.0.1.16/28".parse().unwrap();
        let peers = |public_key, next_key, allowed| {
            let peer =
                DevicePeer { public_key, next_key, endpoint: None, allowed, keepalive_s: None };
            BTreeMap::from([(node, peer)])
        };
        let configured = peers([1; 32], Some([2; 32]), BTreeSet::from([block]));
        let mut device = KernelDevice {
            name: String::new(),
            configured,
            moved: BTreeSet::from([node]),
            handshakes: Handshakes::default(),
        };
        let changes = device.changes_to(&peers([2; 32], None, BTreeSet::new()), None);
        let binned = changes.into_iter().find_map(|(key, change)| match change {
            Change::Set { peer, .. } if key == BIN_KEY => Some(peer.allowed),
            Change::Set { .. } | Change::Remove => None,
        });
        assert_eq!(binned, Some(BTreeSet::from([block])));
    }
}
