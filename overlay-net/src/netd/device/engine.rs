//! The thread that carries packets between the TUN device and the UDP sockets.

use super::error::UserDeviceError;
use super::merge::Merger;
use super::packet::{VNET_BYTES, VnetHeader, complete_checksum};
use super::peers::{End, OwnKey, Peers};
use super::split::Split;
use super::train::{Destination, Load, Train};
use super::tun::Tun;
use super::udp::{Received, Udp};
use crate::netd::{DeviceInfo, DeviceSpec, DeviceStatus, PeerUpdate};
use boringtun::noise::errors::WireGuardError;
use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::{Packet, Tunn, TunnResult};
use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};
use nix::sys::eventfd::EventFd;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;

/// The maximum number of batches read from one side of the device before the other side is served.
const BATCHES_PER_TURN: usize = 32;
/// How often the sessions' timers are checked.
const TIMER_PERIOD: Duration = Duration::from_millis(250);
/// How long a peer without a session is given to answer a handshake.
const HANDSHAKE_GRACE: Duration = Duration::from_secs(1);
/// The maximum number of handshakes started per timer period for peers without a session. The
/// remaining peers wait for a later period.
const HANDSHAKES_PER_PERIOD: usize = 25;
/// Bytes that WireGuard adds to a packet.
const DATA_OVERHEAD: usize = 32;
/// Buffer space for any non-data message.
const MESSAGE_SPACE: usize = 256;
/// The maximum number of bytes that one read from a socket or the TUN device can return.
const BATCH_BYTES_MAX: usize = 65_536 + VNET_BYTES;
const DATA_MESSAGE: u8 = 4;

/// A command for the packet thread.
pub(super) enum Command {
    Change(DeviceSpec, oneshot::Sender<Result<DeviceInfo, UserDeviceError>>),
    Peers(PeerUpdate, oneshot::Sender<()>),
    Status(oneshot::Sender<DeviceStatus>),
    Remove(oneshot::Sender<()>),
}

/// Why packets were dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum DropReason {
    /// No peer has the destination address.
    NoPeer,
    /// The peer's address is not known.
    NoEndpoint,
    /// The packet's source address does not belong to the peer that sent it.
    ForeignSource,
    /// The packet was already received, or is far too old.
    Replay,
    /// The packet belongs to no known key or session.
    Unauthentic,
    /// Not an IP packet.
    Malformed,
    /// The kernel did not accept the packet.
    Kernel,
}

impl DropReason {
    const ALL: [Self; 7] = [
        Self::NoPeer,
        Self::NoEndpoint,
        Self::ForeignSource,
        Self::Replay,
        Self::Unauthentic,
        Self::Malformed,
        Self::Kernel,
    ];

    const fn word(self) -> &'static str {
        match self {
            Self::NoPeer => "no-peer",
            Self::NoEndpoint => "no-endpoint",
            Self::ForeignSource => "foreign-source",
            Self::Replay => "replay",
            Self::Unauthentic => "unauthentic",
            Self::Malformed => "malformed",
            Self::Kernel => "kernel",
        }
    }
}

#[derive(Debug, Default)]
struct Drops([u64; DropReason::ALL.len()]);

impl Drops {
    fn count(&mut self, reason: DropReason) {
        self.0[reason as usize] += 1;
    }

    fn words(&self) -> BTreeMap<String, u64> {
        let each = DropReason::ALL.iter().map(|drop| drop.word().to_owned());
        each.zip(self.0).collect()
    }
}

/// The source of a poll event.
#[derive(Clone, Copy)]
enum PollToken {
    Wake,
    Tun,
    UdpIpv4,
    UdpIpv6,
}

pub(super) struct Engine {
    tun: Tun,
    udp: Udp,
    own: OwnKey,
    peers: Peers,
    drops: Drops,
    train: Train,
    merger: Merger,
    from_tun: Box<[u8]>,
    from_udp: Box<[u8]>,
    message: Box<[u8]>,
    epoll: Epoll,
    wake: Arc<EventFd>,
    commands: Receiver<Command>,
    timers_at: Instant,
}

impl Engine {
    pub(super) fn open(
        spec: &DeviceSpec,
        commands: Receiver<Command>,
        wake: Arc<EventFd>,
    ) -> Result<Self, UserDeviceError> {
        let udp = open_port(spec.port)?;
        let tun = Tun::open(&spec.name)
            .map_err(|err| UserDeviceError::Tun { name: spec.name.clone(), err })?;
        let merger = Merger::new(tun.udp_offload());
        let buffer = || vec![0; BATCH_BYTES_MAX].into_boxed_slice();
        let engine = Self {
            udp,
            own: OwnKey::new(spec.private_key.0),
            peers: Peers::new(),
            drops: Drops::default(),
            train: Train::new(),
            merger,
            from_tun: buffer(),
            from_udp: buffer(),
            message: buffer(),
            epoll: Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC)
                .map_err(|errno| UserDeviceError::Thread(errno.into()))?,
            wake,
            commands,
            timers_at: Instant::now() + TIMER_PERIOD,
            tun,
        };
        let watched = engine.watch_all();
        watched.map_err(|errno| UserDeviceError::Thread(errno.into()))?;
        Ok(engine)
    }

    pub(super) fn info(&self) -> DeviceInfo {
        DeviceInfo { port: self.udp.port() }
    }

    fn watch_all(&self) -> nix::Result<()> {
        let event = |source: PollToken| EpollEvent::new(EpollFlags::EPOLLIN, source as u64);
        self.epoll.add(&self.wake, event(PollToken::Wake))?;
        self.epoll.add(&self.tun, event(PollToken::Tun))?;
        self.watch_udp()
    }

    fn watch_udp(&self) -> nix::Result<()> {
        for (end, source) in self.udp.ends().zip([PollToken::UdpIpv4, PollToken::UdpIpv6]) {
            let event = EpollEvent::new(EpollFlags::EPOLLIN, source as u64);
            self.epoll.add(end, event)?;
        }
        Ok(())
    }

    /// Carries packets until a command removes the device.
    pub(super) fn run(mut self) {
        let mut events = [EpollEvent::empty(); 8];
        loop {
            let wait = self.timers_at.saturating_duration_since(Instant::now());
            let wait = wait + Duration::from_millis(1);
            let timeout = match self.peers.is_empty() {
                true => EpollTimeout::NONE,
                false => EpollTimeout::try_from(wait).unwrap_or(EpollTimeout::ZERO),
            };
            let count = match self.epoll.wait(&mut events, timeout) {
                Ok(count) => count,
                Err(Errno::EINTR) => 0,
                Err(errno) => {
                    tracing::error!(%errno, "the packet thread failed to poll for packets");
                    return;
                }
            };
            for event in &events[..count] {
                match event.data() {
                    source if source == PollToken::Tun as u64 => self.drain_tun(),
                    source if source == PollToken::UdpIpv4 as u64 => self.drain_udp(false),
                    source if source == PollToken::UdpIpv6 as u64 => self.drain_udp(true),
                    _ => {
                        if self.obey() {
                            return;
                        }
                    }
                }
            }
            if Instant::now() >= self.timers_at {
                self.timers_at = Instant::now() + TIMER_PERIOD;
                self.on_timer();
            }
        }
    }

    /// Executes pending commands; returns whether one of them was to exit.
    fn obey(&mut self) -> bool {
        // Reset the wake-up counter. A failure is harmless: the counter only signals that the queue
        // is not empty, and it may have been read already.
        if let Err(errno) = self.wake.read() {
            tracing::trace!(%errno, "woken twice");
        }
        while let Ok(command) = self.commands.try_recv() {
            // If the receiver is gone, the answer is no longer needed.
            match command {
                Command::Change(spec, answer) => drop(answer.send(self.change(&spec))),
                Command::Peers(update, answer) => {
                    for group in self.peers.update(update, &self.own, Instant::now()) {
                        self.begin_handshake(group);
                    }
                    done(answer);
                }
                Command::Status(answer) => {
                    drop(answer.send(DeviceStatus {
                        peers: self.peers.status(),
                        drops: self.drops.words(),
                    }))
                }
                Command::Remove(answer) => {
                    if let Err(err) = self.tun.forget() {
                        tracing::error!(%err, "failed to remove the TUN device");
                    }
                    done(answer);
                    return true;
                }
            }
        }
        false
    }

    fn change(&mut self, spec: &DeviceSpec) -> Result<DeviceInfo, UserDeviceError> {
        if spec.port != 0 && spec.port != self.udp.port() {
            let udp = open_port(spec.port)?;
            // The old sockets need not be deregistered: closing them removes them from the poll
            // set.
            self.udp = udp;
            let watched = self.watch_udp();
            watched.map_err(|errno| UserDeviceError::Thread(errno.into()))?;
        }
        let own = OwnKey::new(spec.private_key.0);
        if own.public != self.own.public {
            self.own = own;
            for group in self.peers.set_own(&self.own, Instant::now()) {
                self.begin_handshake(group);
            }
        }
        Ok(self.info())
    }

    fn drain_tun(&mut self) {
        for _ in 0..BATCHES_PER_TURN {
            match self.tun.read(&mut self.from_tun) {
                Ok(bytes) => self.outbound(bytes),
                Err(Errno::EAGAIN) => break,
                Err(Errno::EINTR) => {}
                Err(errno) => {
                    tracing::debug!(%errno, "failed to read a packet");
                    break;
                }
            }
        }
        let Self { train, .. } = self;
        let mut out = Sender { udp: &self.udp, peers: &mut self.peers, drops: &mut self.drops };
        train.send(&mut |load| out.send(load));
    }

    /// Sends the packet that was read from the kernel into `from_tun`. It may be one large packet
    /// that must be split into many segments.
    fn outbound(&mut self, bytes: usize) {
        let Some((vnet, packet)) = self.from_tun[..bytes].split_first_chunk_mut::<VNET_BYTES>()
        else {
            return self.drops.count(DropReason::Malformed);
        };
        let vnet = VnetHeader::parse(vnet);
        let Some(group) =
            Tunn::dst_address(packet).and_then(|to| self.peers.behind(to, End::Destination))
        else {
            return self.drops.count(DropReason::NoPeer);
        };
        let mut out = Outbound {
            group,
            udp: &self.udp,
            peers: &mut self.peers,
            drops: &mut self.drops,
            train: &mut self.train,
        };
        if !vnet.is_segmented() {
            if vnet.needs_checksum() && !complete_checksum(&vnet, packet) {
                return self.drops.count(DropReason::Malformed);
            }
            return out.encrypt(packet);
        }
        let Some(mut split) = Split::of(&vnet, packet) else {
            return self.drops.count(DropReason::Malformed);
        };
        while let Some(segment) = split.next(packet) {
            out.encrypt(segment);
        }
    }

    fn drain_udp(&mut self, ipv6: bool) {
        for _ in 0..BATCHES_PER_TURN {
            let Some(end) = self.udp.end(ipv6) else {
                return;
            };
            match end.receive(&mut self.from_udp) {
                Ok(received) => self.inbound(received),
                Err(Errno::EAGAIN) => break,
                Err(Errno::EINTR) => {}
                Err(errno) => {
                    // The error is only traced, because at worst it reports an ICMP error for an
                    // earlier datagram.
                    tracing::trace!(%errno, "failed to receive a datagram");
                    break;
                }
            }
        }
    }

    fn inbound(&mut self, received: Received) {
        let mut begin = 0;
        while begin < received.bytes {
            let end = (begin + received.datagram_bytes).min(received.bytes);
            if self.from_udp[begin] == DATA_MESSAGE {
                self.data(begin..end, received.from, received.bytes > end || begin > 0);
            } else {
                self.handshake(begin..end, received.from);
            }
            begin = end;
        }
        let tun = &self.tun;
        let drops = &mut self.drops;
        self.merger.flush(&mut |packet| deliver(tun, drops, packet));
    }

    /// Handles the data message in the byte range `place` of `from_udp`.
    fn data(&mut self, place: std::ops::Range<usize>, from: SocketAddr, more: bool) {
        let datagram = &self.from_udp[place];
        let Some(index) = datagram.get(4..8).and_then(|index| index.try_into().ok()) else {
            return self.drops.count(DropReason::Malformed);
        };
        let number = (u32::from_le_bytes(index) >> 8) as usize;
        let Some(tunnel) = self.peers.tunnel(number) else {
            return self.drops.count(DropReason::Unauthentic);
        };
        let tun = &self.tun;
        let drops = &mut self.drops;
        let emit = &mut |packet: &[u8]| deliver(tun, drops, packet);
        let space = self.merger.slot(datagram.len(), emit);
        let opened = tunnel.tunn.decapsulate(Some(from.ip()), datagram, space);
        let (bytes, source) = match opened {
            TunnResult::WriteToTunnelV4(packet, source) => (packet.len(), source.into()),
            TunnResult::WriteToTunnelV6(packet, source) => (packet.len(), source.into()),
            TunnResult::Done | TunnResult::WriteToNetwork(_) => {
                // A packet without payload only keeps the session alive.
                self.merger.cancel();
                return self.peers.heard(number, from, datagram.len());
            }
            TunnResult::Err(err) => {
                self.merger.cancel();
                return self.drops.count(reason_of(&err));
            }
        };
        let group = tunnel.group;
        let length = datagram.len();
        self.peers.heard(number, from, length);
        if self.peers.behind(source, End::Source) == Some(group) {
            let emit = &mut |packet: &[u8]| deliver(tun, drops, packet);
            self.merger.accept(bytes, more, emit);
        } else {
            self.merger.cancel();
            drops.count(DropReason::ForeignSource);
        }
    }

    /// Handles any message other than data.
    fn handshake(&mut self, place: std::ops::Range<usize>, from: SocketAddr) {
        let datagram = &self.from_udp[place];
        let mut cookie = [0; MESSAGE_SPACE];
        let limiter = &self.own.limiter;
        let parsed = match limiter.verify_packet(Some(from.ip()), datagram, &mut cookie) {
            Ok(parsed) => parsed,
            Err(TunnResult::WriteToNetwork(answer)) => {
                return answer_to(&self.udp, &mut self.drops, from, answer);
            }
            Err(_) => return self.drops.count(DropReason::Unauthentic),
        };
        let number = match &parsed {
            Packet::HandshakeInit(init) => {
                let half = parse_handshake_anon(&self.own.secret, &self.own.public, init).ok();
                half.and_then(|half| self.peers.with_key(&half.peer_static_public))
            }
            Packet::HandshakeResponse(response) => Some((response.receiver_idx >> 8) as usize),
            Packet::PacketCookieReply(reply) => Some((reply.receiver_idx >> 8) as usize),
            Packet::PacketData(_) => None,
        };
        let answers = matches!(parsed, Packet::HandshakeResponse(_));
        let Some((number, tunnel)) =
            number.and_then(|number| Some((number, self.peers.tunnel(number)?)))
        else {
            return self.drops.count(DropReason::Unauthentic);
        };
        let opened = tunnel.tunn.decapsulate(Some(from.ip()), datagram, &mut self.message);
        match opened {
            TunnResult::WriteToNetwork(answer) => {
                answer_to(&self.udp, &mut self.drops, from, answer);
            }
            TunnResult::Err(err) => return self.drops.count(reason_of(&err)),
            // A cookie reply does not update the peer's endpoint: it does not prove contact with
            // the peer, and could come from any address.
            _ => return,
        }
        let length = datagram.len();
        if answers {
            self.peers.heard(number, from, length);
            self.send_waiting(number, from);
        } else if let Some((_, group)) = self.peers.both(number) {
            // The initiator has authenticated its key, but its address is confirmed only by its
            // first data packet. Until then, use this address only if no other is known.
            group.endpoint.get_or_insert(from);
        }
    }

    /// Sends the packets that were waiting for a session.
    fn send_waiting(&mut self, number: usize, to: SocketAddr) {
        let Some((tunnel, group)) = self.peers.both(number) else {
            return;
        };
        while let TunnResult::WriteToNetwork(datagram) =
            tunnel.tunn.decapsulate(None, &[], &mut self.message)
        {
            group.tx_bytes += datagram.len() as u64;
            answer_to(&self.udp, &mut self.drops, to, datagram);
        }
    }

    fn on_timer(&mut self) {
        self.own.limiter.reset_count();
        for number in self.peers.tunnel_numbers() {
            let Some((tunnel, group)) = self.peers.both(number) else {
                continue;
            };
            if let TunnResult::WriteToNetwork(message) =
                tunnel.tunn.update_timers(&mut self.message)
                && group.active == number
                && let Some(endpoint) = group.endpoint
            {
                group.tx_bytes += message.len() as u64;
                answer_to(&self.udp, &mut self.drops, endpoint, message);
            }
        }
        let now = Instant::now();
        self.peers.end_retired(now);
        let mut due = self.peers.without_session();
        due.retain(|group| {
            let tried = self.peers.group(*group).and_then(|group| group.tried);
            tried.is_none_or(|tried| now.duration_since(tried) >= HANDSHAKE_GRACE)
        });
        // The peers whose last handshake attempt is oldest come first.
        due.sort_by_key(|group| self.peers.group(*group).and_then(|group| group.tried));
        for group in due.into_iter().take(HANDSHAKES_PER_PERIOD) {
            self.begin_handshake(group);
        }
    }

    /// Starts handshakes with every key that a node may currently use. When both ends change their
    /// keys at the same time, neither responds to its old key.
    fn begin_handshake(&mut self, group: usize) {
        for number in self.peers.tunnels_of(group) {
            let Some((tunnel, group)) = self.peers.both(number) else {
                continue;
            };
            let Some(endpoint) = group.endpoint else {
                return;
            };
            group.tried = Some(Instant::now());
            if let TunnResult::WriteToNetwork(message) =
                tunnel.tunn.format_handshake_initiation(&mut self.message, true)
            {
                group.tx_bytes += message.len() as u64;
                answer_to(&self.udp, &mut self.drops, endpoint, message);
            }
        }
    }
}

fn done(answer: oneshot::Sender<()>) {
    if answer.send(()).is_err() {
        tracing::debug!("the caller stopped waiting for the response");
    }
}

fn open_port(port: u16) -> Result<Udp, UserDeviceError> {
    Udp::open(port).map_err(|err| UserDeviceError::Port { port, err })
}

fn reason_of(err: &WireGuardError) -> DropReason {
    match err {
        WireGuardError::DuplicateCounter | WireGuardError::InvalidCounter => DropReason::Replay,
        WireGuardError::InvalidPacket | WireGuardError::IncorrectPacketLength => {
            DropReason::Malformed
        }
        _ => DropReason::Unauthentic,
    }
}

fn deliver(tun: &Tun, drops: &mut Drops, packet: &[u8]) {
    if let Err(errno) = tun.write(packet) {
        tracing::trace!(%errno, "the kernel rejected a packet");
        drops.count(DropReason::Kernel);
    }
}

fn answer_to(udp: &Udp, drops: &mut Drops, to: SocketAddr, message: &[u8]) {
    if let Err(errno) = udp.send(to, message, message.len(), &mut false) {
        tracing::trace!(%errno, %to, "a message could not be sent");
        drops.count(DropReason::Kernel);
    }
}

/// Sends batches of datagrams through the socket.
struct Sender<'a> {
    udp: &'a Udp,
    peers: &'a mut Peers,
    drops: &'a mut Drops,
}

impl Sender<'_> {
    fn send(&mut self, load: Load<'_>) {
        let Some(group) = self.peers.group(load.to.group) else {
            return;
        };
        group.tx_bytes += load.bytes.len() as u64;
        let to = load.to.endpoint;
        let size = load.datagram_bytes;
        if let Err(errno) = self.udp.send(to, load.bytes, size, &mut group.segmented) {
            tracing::trace!(%errno, %to, "datagrams could not be sent");
            self.drops.count(DropReason::Kernel);
        }
    }
}

/// Encrypts the segments of one packet.
struct Outbound<'a> {
    group: usize,
    udp: &'a Udp,
    peers: &'a mut Peers,
    drops: &'a mut Drops,
    train: &'a mut Train,
}

impl Outbound<'_> {
    fn encrypt(&mut self, packet: &[u8]) {
        let endpoint = self.peers.group(self.group).and_then(|group| group.endpoint);
        let Some(endpoint) = endpoint else {
            return self.drops.count(DropReason::NoEndpoint);
        };
        let to = Destination { group: self.group, endpoint };
        let space = (packet.len() + DATA_OVERHEAD).max(MESSAGE_SPACE);
        let mut sender = Sender { udp: self.udp, peers: self.peers, drops: self.drops };
        let slot = self.train.slot(to, space, &mut |load| sender.send(load));
        let Some((tunnel, _)) = sender.peers.active(self.group) else {
            return self.drops.count(DropReason::NoPeer);
        };
        match tunnel.tunn.encapsulate(packet, slot) {
            TunnResult::WriteToNetwork(message) if message[0] == DATA_MESSAGE => {
                let bytes = message.len();
                self.train.push(bytes, &mut |load| sender.send(load));
            }
            // The packet waits in the tunnel, and a handshake begins.
            TunnResult::WriteToNetwork(message) => {
                answer_to(self.udp, sender.drops, endpoint, message);
            }
            TunnResult::Err(err) => sender.drops.count(reason_of(&err)),
            // The packet waits for the handshake that is under way.
            _ => {}
        }
    }
}

impl From<Errno> for UserDeviceError {
    fn from(errno: Errno) -> Self {
        Self::Thread(io::Error::from(errno))
    }
}
