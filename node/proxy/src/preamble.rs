//! The PROXY protocol, versions 1 and 2, with which a load balancer in front of the proxy passes on
//! the client's address.

use std::net::IpAddr;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
const LONGEST_LINE: usize = 107;
const LONGEST: usize = 4096;

/// The result of parsing the first bytes of a connection.
#[derive(Debug, PartialEq, Eq)]
pub enum Preamble {
    /// More bytes are needed to decide.
    Incomplete,
    Invalid,
    /// A header of `length` bytes. It has no client address if the connection is the load
    /// balancer's own, as for a health check.
    Complete {
        length: usize,
        client: Option<IpAddr>,
    },
}

/// Parses the PROXY header at the start of `bytes`.
pub fn parse(bytes: &[u8]) -> Preamble {
    let agrees = |start: &[u8]| std::iter::zip(bytes, start).all(|(a, b)| a == b);
    if agrees(SIGNATURE) {
        binary(bytes)
    } else if agrees(b"PROXY ") {
        match bytes.iter().take(LONGEST_LINE).position(|byte| *byte == b'\n') {
            Some(end) => line(&bytes[..=end]).unwrap_or(Preamble::Invalid),
            None if bytes.len() < LONGEST_LINE => Preamble::Incomplete,
            None => Preamble::Invalid,
        }
    } else {
        Preamble::Invalid
    }
}

fn line(bytes: &[u8]) -> Option<Preamble> {
    let words: Vec<_> = str::from_utf8(bytes).ok()?.strip_suffix("\r\n")?.split(' ').collect();
    let client = match words[1..] {
        ["UNKNOWN", ..] => None,
        ["TCP4", source, _, _, _] => Some(IpAddr::V4(source.parse().ok()?)),
        ["TCP6", source, _, _, _] => Some(IpAddr::V6(source.parse().ok()?)),
        _ => return None,
    };
    Some(Preamble::Complete { length: bytes.len(), client })
}

fn binary(bytes: &[u8]) -> Preamble {
    let Some(&[command, family, high, low]) = bytes.get(12..16) else {
        return Preamble::Incomplete;
    };
    let length = 16 + usize::from(u16::from_be_bytes([high, low]));
    if length > LONGEST {
        return Preamble::Invalid;
    }
    let Some(addresses) = bytes.get(16..length) else { return Preamble::Incomplete };
    let client = match (command, family, addresses.len()) {
        (0x20, ..) | (0x21, 0x00, _) => None,
        (0x21, 0x11, 12..) => addresses.first_chunk::<4>().copied().map(IpAddr::from),
        (0x21, 0x21, 36..) => addresses.first_chunk::<16>().copied().map(IpAddr::from),
        _ => return Preamble::Invalid,
    };
    Preamble::Complete { length, client }
}

/// Whether the first byte of `stream` already shows that there is no PROXY header. Returns `None`
/// if the stream has ended.
pub(crate) async fn is_missing(stream: &TcpStream) -> Option<bool> {
    let mut first = [0];
    stream.peek(&mut first).await.ok().filter(|count| *count > 0)?;
    Some(parse(&first) == Preamble::Invalid)
}

/// Reads exactly the header from `stream`. Returns the client's address, which is `peer` if the
/// header contains none.
pub(crate) async fn read(stream: &mut TcpStream, peer: IpAddr) -> Option<IpAddr> {
    let (mut bytes, mut taken) = (vec![0; LONGEST], 0);
    loop {
        let seen =
            taken + stream.peek(&mut bytes[taken..]).await.ok().filter(|count| *count > 0)?;
        match parse(&bytes[..seen]) {
            Preamble::Invalid => return None,
            Preamble::Incomplete => {
                taken += stream.read_exact(&mut bytes[taken..seen]).await.ok()?
            }
            Preamble::Complete { length, client } => {
                stream.read_exact(&mut bytes[taken..length]).await.ok()?;
                return Some(client.unwrap_or(peer));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_versions_name_the_client_however_they_are_split() {
        let binary =
            [SIGNATURE, b"\x21\x11\0\x0f\xc0\0\x02\x01\x0a\0\0\x01\0\x01\x01\xbb\x04\0\0"].concat();
        for header in [&b"PROXY TCP4 192.0.2.1 10.0.0.1 1 443\r\n"[..], &binary] {
            let length = header.len();
            let client = "192.0.2.1".parse().ok();
            assert_eq!(
                parse(&[header, b"GET /\r\n"].concat()),
                Preamble::Complete { length, client }
            );
            assert!((0..length).all(|end| parse(&header[..end]) == Preamble::Incomplete));
        }
        assert_eq!(parse(b"PROXY UNKNOWN\r\n"), Preamble::Complete { length: 15, client: None });
        for wrong in [&b"GET / HTTP/1.1\r\n"[..], b"PROXY TCP4 ::1 ::1 1 1\r\n", b"PROXY \n"] {
            assert_eq!(parse(wrong), Preamble::Invalid);
        }
    }
}
