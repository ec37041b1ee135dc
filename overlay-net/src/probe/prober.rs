//! Sends probes, receives answers, and reports suspects.

use super::detector::{Detector, DetectorOptions, PeerProbe, Ping};
use super::packet::{self, PACKET_BYTES_MAX, PROBE_PORT, Stamp};
use crate::nft::{FAMILY_INET, Session};
use crate::socket::set_number;
use futures_util::FutureExt as _;
use nix::sys::socket::{setsockopt, sockopt};
use parking_lot::{Mutex, MutexGuard};
use shoal_model::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The nodes that this node suspects.
pub type Suspects = Arc<BTreeSet<NodeId>>;
/// The largest IP packet size, in bytes, for each peer whose path MTU is below `SIZE_MAX`.
pub type Narrow = Arc<BTreeMap<NodeId, u32>>;

/// Settings for starting a prober.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProberOptions {
    /// The node's own address in the mesh. It need not be assigned yet.
    pub address: Ipv4Addr,
    /// The mesh device, which is the only one that probes may leave by. It need not exist yet.
    pub device: String,
    pub detector: DetectorOptions,
    /// The nftables table and counter that count traffic into the mesh. Without them, the prober
    /// always probes at the full rate.
    pub traffic: Option<(String, &'static str)>,
}

/// A running prober. It ends when the last clone is dropped.
#[derive(Debug, Clone)]
pub struct Prober {
    shared: Arc<Shared>,
    suspects: watch::Receiver<Suspects>,
    narrow: watch::Receiver<Narrow>,
    /// The task that runs the prober's loop. Dropping the set aborts it.
    _loop: Arc<JoinSet<()>>,
}

#[derive(Debug)]
struct Shared {
    detector: Mutex<Detector>,
    /// Signals that the peers or the probe rate have changed.
    changed: Notify,
    started: Instant,
}

impl Shared {
    fn now(&self) -> Duration {
        self.started.elapsed()
    }

    fn detector(&self) -> MutexGuard<'_, Detector> {
        self.detector.lock()
    }
}

impl Prober {
    /// Starts a prober without peers. Must be called within a tokio runtime.
    pub fn start(options: ProberOptions) -> Self {
        Self::resume(options, &BTreeMap::new(), &BTreeSet::new(), &BTreeMap::new())
    }

    /// Starts with `peers`, and with what an earlier prober found out about them.
    pub fn resume(
        options: ProberOptions,
        peers: &BTreeMap<NodeId, Ipv4Addr>,
        suspects: &BTreeSet<NodeId>,
        narrow: &BTreeMap<NodeId, u32>,
    ) -> Self {
        let mut detector = Detector::new(options.detector);
        detector.set_peers(Duration::ZERO, peers);
        detector.resume(suspects, narrow);
        let (publish, suspects) = watch::channel(Arc::new(detector.suspects()));
        let (publish_narrow, narrow) = watch::channel(Arc::new(detector.narrow()));
        let shared = Arc::new(Shared {
            detector: Mutex::new(detector),
            changed: Notify::new(),
            started: Instant::now(),
        });
        let rounds = Rounds {
            options,
            shared: Arc::clone(&shared),
            publish,
            publish_narrow,
            nonce: rand::random(),
            socket: None,
            reported: false,
            counters: Session::default(),
            counted_at: Duration::ZERO,
        };
        let mut task = JoinSet::new();
        task.spawn(rounds.run().boxed());
        Self { shared, suspects, narrow, _loop: Arc::new(task) }
    }

    /// Replaces the set of peers to probe. `peers` contains their mesh addresses.
    pub fn set_peers(&self, peers: &BTreeMap<NodeId, Ipv4Addr>) {
        let now = self.shared.now();
        self.shared.detector().set_peers(now, peers);
        self.shared.changed.notify_one();
    }

    /// Records whether the node knows of any task or container in an overlay network. Without one,
    /// the peers are probed less often.
    pub fn set_has_endpoints(&self, has_endpoints: bool) {
        let now = self.shared.now();
        if self.shared.detector().set_has_endpoints(now, has_endpoints) {
            self.shared.changed.notify_one();
        }
    }

    /// Watches the set of suspected peers.
    pub fn suspects(&self) -> watch::Receiver<Suspects> {
        self.suspects.clone()
    }

    /// Watches the path MTUs that are smaller than the maximum.
    pub fn narrow(&self) -> watch::Receiver<Narrow> {
        self.narrow.clone()
    }

    /// The probe state of each peer.
    pub fn peers(&self) -> BTreeMap<NodeId, PeerProbe> {
        self.shared.detector().peers()
    }
}

/// Pause before a socket that could not be opened is tried again.
const REOPEN_AFTER: Duration = Duration::from_secs(1);
/// Maximum number of answers that are read in one go.
const ANSWERS_PER_TURN_MAX: usize = 256;

struct Rounds {
    options: ProberOptions,
    shared: Arc<Shared>,
    publish: watch::Sender<Suspects>,
    publish_narrow: watch::Sender<Narrow>,
    nonce: [u8; 16],
    socket: Option<UdpSocket>,
    /// Whether the failure to open the socket has already been logged.
    reported: bool,
    counters: Session,
    counted_at: Duration,
}

impl Rounds {
    async fn run(mut self) {
        let mut reopen_at = Instant::now();
        loop {
            if self.socket.is_none() && Instant::now() >= reopen_at {
                self.socket = self.opened();
                reopen_at = Instant::now() + REOPEN_AFTER;
            }
            let next = self.shared.detector().next_at(self.shared.now());
            let wake_at = match (next, &self.socket) {
                (Some(next), Some(_)) => Some(self.shared.started + next),
                (Some(next), None) => Some(reopen_at.min(self.shared.started + next)),
                (None, _) => None,
            };
            tokio::select! {
                biased;
                () = readable(self.socket.as_ref()) => {}
                () = self.shared.changed.notified() => {}
                () = sleep_until(wake_at) => {}
            }
            self.turn();
        }
    }

    /// Runs one round. Responses are read first, so that a delayed round does not overlook
    /// responses that are waiting in the socket.
    fn turn(&mut self) {
        self.hear();
        self.count_traffic();
        let (pings, suspects, narrow) = {
            let mut detector = self.shared.detector();
            let pings = detector.tick(self.shared.now());
            (pings, detector.suspects(), detector.narrow())
        };
        self.publish_narrow.send_if_modified(|published| {
            let differ = **published != narrow;
            if differ {
                tracing::info!(?narrow, "reduced path MTUs to peers");
                *published = Arc::new(narrow);
            }
            differ
        });
        for ping in pings {
            self.send(ping);
        }
        self.publish.send_if_modified(|published| {
            let differ = **published != suspects;
            if differ {
                report(published, &suspects);
                *published = Arc::new(suspects);
            }
            differ
        });
    }

    fn count_traffic(&mut self) {
        let Some((table, counter)) = &self.options.traffic else { return };
        let now = self.shared.now();
        // A resting prober wakes once per period, and must read the traffic counter each time. Its
        // timer is not exact, so a reading is already due after half a period.
        let is_due = now >= self.counted_at + self.options.detector.period / 2;
        if is_due && self.shared.detector().can_rest() {
            self.counted_at = now;
            let packets = self.counters.packets(FAMILY_INET, table, counter);
            self.shared.detector().observe_traffic(now, packets);
        }
    }

    fn opened(&mut self) -> Option<UdpSocket> {
        let address = self.options.address;
        let device = &self.options.device;
        match open(address, device) {
            Ok(socket) => {
                self.reported = false;
                Some(socket)
            }
            Err(err) => {
                if !self.reported {
                    tracing::warn!(%address, device, %err, "peers can't be probed");
                    self.reported = true;
                }
                None
            }
        }
    }

    fn hear(&mut self) {
        let Some(socket) = &self.socket else { return };
        let mut buffer = [0; PACKET_BYTES_MAX + 1];
        for _ in 0..ANSWERS_PER_TURN_MAX {
            match socket.try_recv_from(&mut buffer) {
                Ok((length, from)) => {
                    let stamp = packet::stamp_of_answer(&buffer[..length]);
                    if let (Some(stamp), IpAddr::V4(from)) = (stamp, from.ip())
                        && stamp.nonce == self.nonce
                    {
                        let now = self.shared.now();
                        self.shared.detector().answer(now, from, stamp.sequence);
                    }
                }
                Err(err) if err.kind() == io::ErrorKind::WouldBlock => return,
                // An ICMP error means that a peer's responder is not running.
                Err(err) => tracing::trace!(%err, "a probe was refused"),
            }
        }
    }

    fn send(&mut self, ping: Ping) {
        let Some(socket) = &self.socket else { return };
        let stamp = Stamp { sequence: ping.sequence, nonce: self.nonce };
        let packet = packet::probe(stamp, ping.size);
        let to = SocketAddr::from((ping.address, PROBE_PORT));
        match socket.try_send_to(&packet, to) {
            Ok(_) => {}
            Err(err) if gone(&err) => {
                // The device was recreated, and the socket is still bound to the old device. Drop
                // the socket, so that it is reopened.
                self.socket = None;
            }
            Err(err) => tracing::trace!(node_id = %ping.node_id, %err, "a probe was not sent"),
        }
    }
}

fn gone(err: &io::Error) -> bool {
    matches!(err.raw_os_error(), Some(libc::ENODEV | libc::ENXIO))
}

fn report(before: &BTreeSet<NodeId>, now: &BTreeSet<NodeId>) {
    for node_id in now.difference(before) {
        tracing::info!(%node_id, "peer is not responding: this node sends no new connections to \
             the peer's tasks");
    }
    for node_id in before.difference(now) {
        tracing::info!(%node_id, "peer is no longer considered unresponsive");
    }
}

fn open(address: Ipv4Addr, device: &str) -> io::Result<UdpSocket> {
    let socket = bound(address, 0)?;
    setsockopt(&socket, sockopt::BindToDevice, &OsString::from(device))?;
    // A large probe must never be fragmented, whatever the route's MTU is. It must arrive whole or
    // not at all.
    let level = libc::IPPROTO_IP;
    let option = libc::IP_MTU_DISCOVER;
    set_number(&socket, level, option, libc::IP_PMTUDISC_PROBE)?;
    UdpSocket::from_std(socket)
}

/// Binds a socket to an address that need not be assigned to the host yet.
pub(super) fn bound(address: Ipv4Addr, port: u16) -> io::Result<std::net::UdpSocket> {
    use nix::sys::socket::{AddressFamily, SockFlag, SockType, SockaddrIn, bind, socket};
    use std::os::fd::AsRawFd;
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let fd = socket(AddressFamily::Inet, SockType::Datagram, flags, None)?;
    setsockopt(&fd, sockopt::IpFreebind, &true)?;
    let address = SockaddrIn::from(std::net::SocketAddrV4::new(address, port));
    bind(fd.as_raw_fd(), &address)?;
    Ok(fd.into())
}

async fn readable(socket: Option<&UdpSocket>) {
    match socket {
        Some(socket) => {
            if let Err(err) = socket.readable().await {
                tracing::debug!(%err, "the prober's socket failed");
            }
        }
        None => std::future::pending().await,
    }
}

async fn sleep_until(at: Option<Instant>) {
    match at {
        Some(at) => tokio::time::sleep_until(at).await,
        None => std::future::pending().await,
    }
}
