//! Announces one address on its link, and detects other machines that claim it. Uses ARP (RFC 5227)
//! for IPv4, and neighbour discovery (RFC 4861) for IPv6.

use super::addresses::Link;
use super::error::FloatingError;
use shoal_model::ingress::floating_ip::Mac;
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use std::io::{self, Read as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6};
use std::os::fd::AsRawFd as _;
use std::time::Duration;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

const ETHERTYPE_ARP: u16 = 0x0806;
/// The bytes that follow the two Ethernet addresses in a frame: the ARP frame type, the hardware
/// and protocol types (Ethernet and IPv4), and their address lengths.
const ARP_START: [u8; 8] = [0x08, 0x06, 0, 1, 0x08, 0, 6, 4];
const ARP_REQUEST: [u8; 2] = [0, 1];

const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
const FLAG_SOLICITED: u8 = 0x40;
const FLAG_OVERRIDE: u8 = 0x20;
const OPTION_SOURCE_MAC: u8 = 1;
const OPTION_TARGET_MAC: u8 = 2;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// How many probes are sent to find the owner of an address, and how long to wait for a reply to
/// each.
const PROBES: usize = 3;
const PROBE_WAIT: Duration = Duration::from_millis(100);

/// A packet in which another machine claims the address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Claim {
    /// The other machine's hardware address, or all zeros if its message does not name it.
    pub(super) mac: Mac,
    /// Whether the claim was an unsolicited announcement to the whole link.
    pub(super) is_announcement: bool,
}

/// A raw socket for one address on one link.
pub(super) struct Wire {
    socket: AsyncFd<Socket>,
    address: IpAddr,
    link: String,
    index: u32,
    mac: Mac,
}

impl Wire {
    pub(super) fn open(address: IpAddr, link: &Link) -> Result<Self, FloatingError> {
        let socket = if address.is_ipv4() { arp_socket(link) } else { discovery_socket(link) };
        let socket = socket.and_then(|socket| {
            // SAFETY: a `Socket` owns its descriptor, which stays open under the same number until
            // it is dropped.
            let watched = unsafe {
                AsyncFd::register_with_interest(socket, Interest::READABLE | Interest::WRITABLE)
            };
            watched.map_err(|err| err.into_parts().1)
        });
        let socket =
            socket.map_err(|err| FloatingError::Socket { link: link.name.clone(), err })?;
        Ok(Self { socket, address, link: link.name.clone(), index: link.index, mac: link.mac })
    }

    /// Announces to all machines on the link that this machine has the address.
    pub(super) fn announce(&self) -> Result<(), FloatingError> {
        match self.address {
            IpAddr::V4(address) => self.broadcast(&arp_request(self.mac, address, address)),
            IpAddr::V6(address) => self.multicast(&advertisement(self.mac, address), ALL_NODES),
        }
    }

    /// Sends a probe for the owner of the address, without changing any machine's neighbour cache
    /// entry for it.
    pub(super) fn probe(&self) -> Result<(), FloatingError> {
        match self.address {
            IpAddr::V4(address) => {
                self.broadcast(&arp_request(self.mac, Ipv4Addr::UNSPECIFIED, address))
            }
            IpAddr::V6(address) => {
                self.multicast(&solicitation(self.mac, address), solicited_group(address))
            }
        }
    }

    /// The other machine that answers for the address, if there is one.
    pub(super) async fn find_owner(&self) -> Result<Option<Mac>, FloatingError> {
        for _ in 0..PROBES {
            self.probe()?;
            if let Ok(claim) = tokio::time::timeout(PROBE_WAIT, self.next_claim()).await {
                return Ok(Some(claim?.mac));
            }
        }
        Ok(None)
    }

    /// Waits for another machine to claim the address. Cancel-safe: no claim is lost if the future
    /// is dropped.
    pub(super) async fn next_claim(&self) -> Result<Claim, FloatingError> {
        let mut buffer = [0; 128];
        loop {
            let read = |mut socket: &Socket| socket.read(&mut buffer);
            let length = self.socket.async_io(Interest::READABLE, read).await;
            let packet = &buffer[..length.map_err(|err| self.error(err))?];
            let claim = match self.address {
                IpAddr::V4(address) => arp_claim(packet, address),
                IpAddr::V6(address) => discovery_claim(packet, address),
            };
            if let Some(claim) = claim.filter(|claim| claim.mac != self.mac) {
                return Ok(claim);
            }
            // Yields, so that a flood of unrelated packets can't starve the thread's other tasks.
            tokio::task::yield_now().await;
        }
    }

    fn broadcast(&self, frame: &[u8]) -> Result<(), FloatingError> {
        self.socket.get_ref().send(frame).map(drop).map_err(|err| self.error(err))
    }

    fn multicast(&self, message: &[u8], group: Ipv6Addr) -> Result<(), FloatingError> {
        let target = SockAddr::from(SocketAddrV6::new(group, 0, 0, self.index));
        self.socket.get_ref().send_to(message, &target).map(drop).map_err(|err| self.error(err))
    }

    fn error(&self, err: io::Error) -> FloatingError {
        FloatingError::Socket { link: self.link.clone(), err }
    }
}

fn arp_socket(link: &Link) -> io::Result<Socket> {
    // The socket is opened without a protocol, so that it receives nothing until it is bound to its
    // link.
    let socket = Socket::new(Domain::PACKET, Type::RAW.nonblocking(), None)?;
    let place = libc::sockaddr_ll {
        sll_family: libc::AF_PACKET as u16,
        sll_protocol: ETHERTYPE_ARP.to_be(),
        sll_ifindex: i32::try_from(link.index).map_err(io::Error::other)?,
        sll_hatype: 0,
        sll_pkttype: 0,
        sll_halen: 0,
        sll_addr: [0; 8],
    };
    let length = size_of::<libc::sockaddr_ll>() as libc::socklen_t;
    // SAFETY: the descriptor is open, and the pointer and the length both describe `place`.
    let result = unsafe { libc::bind(socket.as_raw_fd(), (&raw const place).cast(), length) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(socket) }
}

/// Opens a socket for IPv6 neighbour discovery on `link`. The kernel adds the IPv6 header and the
/// checksum.
fn discovery_socket(link: &Link) -> io::Result<Socket> {
    let socket = Socket::new(Domain::IPV6, Type::RAW.nonblocking(), Some(Protocol::ICMPV6))?;
    socket.bind_device(Some(link.name.as_bytes()))?;
    // Receivers drop a message with any other hop limit, since it may have crossed a router.
    socket.set_multicast_hops_v6(255)?;
    socket.set_multicast_loop_v6(false)?;
    Ok(socket)
}

/// Builds an ARP request as a complete Ethernet broadcast frame.
fn arp_request(mac: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let parts: [&[u8]; 8] = [
        &[0xff; 6],
        &mac.0,
        &ARP_START,
        &ARP_REQUEST,
        &mac.0,
        &sender.octets(),
        &[0; 6],
        &target.octets(),
    ];
    parts.concat()
}

fn arp_claim(frame: &[u8], address: Ipv4Addr) -> Option<Claim> {
    let mac = Mac(frame.get(22..28)?.try_into().ok()?);
    let is_claim = frame.get(12..20)? == ARP_START && frame.get(28..32)? == address.octets();
    let is_announcement = frame.get(38..42)? == address.octets();
    is_claim.then_some(Claim { mac, is_announcement })
}

fn advertisement(mac: Mac, address: Ipv6Addr) -> Vec<u8> {
    let head = [ADVERTISEMENT, 0, 0, 0, FLAG_OVERRIDE, 0, 0, 0];
    let parts: [&[u8]; 4] = [&head, &address.octets(), &[OPTION_TARGET_MAC, 1], &mac.0];
    parts.concat()
}

fn solicitation(mac: Mac, address: Ipv6Addr) -> Vec<u8> {
    let head = [SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
    let parts: [&[u8]; 4] = [&head, &address.octets(), &[OPTION_SOURCE_MAC, 1], &mac.0];
    parts.concat()
}

/// The multicast group that the owner of an address listens to.
fn solicited_group(address: Ipv6Addr) -> Ipv6Addr {
    let [.., high, low] = address.segments();
    Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00 | high, low)
}

fn discovery_claim(message: &[u8], address: Ipv6Addr) -> Option<Claim> {
    let is_claim = *message.first()? == ADVERTISEMENT && message.get(8..24)? == address.octets();
    let mac = match message.get(24..32) {
        Some([OPTION_TARGET_MAC, 1, mac @ ..]) => Mac(mac.try_into().ok()?),
        _ => Mac([0; 6]),
    };
    let is_announcement = message.get(4)? & FLAG_SOLICITED == 0;
    is_claim.then_some(Claim { mac, is_announcement })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: Mac = Mac([2, 0, 0, 0, 0, 7]);

    #[test]
    fn only_a_packet_from_the_address_claims_it() {
        let address = Ipv4Addr::new(192, 0, 2, 100);
        let other = Ipv4Addr::new(192, 0, 2, 1);
        let claim = |sender, target| arp_claim(&arp_request(MAC, sender, target), address);
        assert_eq!(claim(address, address), Some(Claim { mac: MAC, is_announcement: true }));
        assert_eq!(claim(address, other), Some(Claim { mac: MAC, is_announcement: false }));
        assert_eq!(claim(other, address), None);
        assert_eq!(claim(Ipv4Addr::UNSPECIFIED, address), None);
        let frame = arp_request(MAC, address, address);
        assert!((0..frame.len()).all(|length| arp_claim(&frame[..length], address).is_none()));
    }

    #[test]
    fn only_an_advertisement_of_the_address_claims_it() {
        let address: Ipv6Addr = "2001:db8::12:3456".parse().unwrap();
        let mut message = advertisement(MAC, address);
        let claim = |is_announcement| Some(Claim { mac: MAC, is_announcement });
        assert_eq!(discovery_claim(&message, address), claim(true));
        assert_eq!(discovery_claim(&message, Ipv6Addr::LOCALHOST), None);
        message[4] |= FLAG_SOLICITED;
        assert_eq!(discovery_claim(&message, address), claim(false));
        assert_eq!(discovery_claim(&message[..23], address), None);
        assert_eq!(discovery_claim(&solicitation(MAC, address), address), None);
        assert_eq!(solicited_group(address).to_string(), "ff02::1:ff12:3456");
    }
}
