//! Makes the client of a TCP connection send a packet, so that it can be answered with a reset.
//!
//! A client accepts a reset only with the exact sequence number that it expects, and only the dead
//! server knew that number. But the client responds to a stray SYN-ACK with an acknowledgement that
//! reveals the number (RFC 5961, section 4). This does no harm to a live connection.

use socket2::{Domain, Protocol, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr};

const TCP: u8 = 6;
const SEGMENT_BYTES: u8 = 20;
const SYN_ACK: u8 = 0x12;
const HOPS: u8 = 64;

/// Sends a SYN-ACK with `server` as its source. NAT treats it like any other reply.
pub(crate) fn send(server: SocketAddr, client: SocketAddr) -> io::Result<()> {
    let with_own_header = Protocol::from(libc::IPPROTO_RAW);
    let socket = Socket::new(Domain::for_address(client), Type::RAW, Some(with_own_header))?;
    socket.send_to(&packet(server, client), &SocketAddr::new(client.ip(), 0).into()).map(drop)
}

fn packet(from: SocketAddr, to: SocketAddr) -> Vec<u8> {
    let addresses = [from, to].map(|end| crate::nft::keys::octets(end.ip())).concat();
    let mut segment = [from.port().to_be_bytes(), to.port().to_be_bytes()].concat();
    // The sequence and acknowledgement numbers, the length in words, the flags and the window.
    segment.extend([0, 0, 0, 0, 0, 0, 0, 0, (SEGMENT_BYTES / 4) << 4, SYN_ACK, 0xff, 0xff]);
    let sum = checksum(&[&addresses[..], &[0, TCP, 0, SEGMENT_BYTES], &segment[..]].concat());
    segment.extend(sum.to_be_bytes());
    segment.resize(SEGMENT_BYTES.into(), 0);
    let header = match to.ip() {
        // The kernel fills in the length, the id and the checksum.
        IpAddr::V4(_) => vec![0x45, 0, 0, 0, 0, 0, 0, 0, HOPS, TCP, 0, 0],
        IpAddr::V6(_) => vec![0x60, 0, 0, 0, 0, SEGMENT_BYTES, TCP, HOPS],
    };
    [header, addresses, segment].concat()
}

/// The internet checksum of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    !bytes.as_chunks().0.iter().fold(0, |sum: u16, pair| {
        let (sum, carry) = sum.overflowing_add(u16::from_be_bytes(*pair));
        sum + u16::from(carry)
    })
}
