//! Which addresses a client may connect to.
//!
//! The check applies to the address that is actually connected to, so neither a redirect nor DNS
//! rebinding can bypass it.

use futures_util::future::BoxFuture;
use hyper_util::client::legacy::connect::dns::Name;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::task::{Context, Poll};
use tower_service::Service;

/// The cloud metadata addresses outside of the link-local ranges: Alibaba, Azure, and in IPv6
/// Scaleway, Amazon, Google, Oracle and Akamai.
const METADATA: [IpAddr; 7] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1)),
];

/// The servers that a client may talk to.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Reach {
    #[default]
    Anywhere,
    /// The server with this name, and any server that it refers the client to, except for loopback
    /// and cloud metadata addresses.
    From(String),
    /// Any server that is not on loopback, and does not serve a cloud's metadata. This is for a
    /// build without the host's network.
    NotLocal,
    /// Only servers on the internet, and not this machine.
    Public,
}

#[derive(Debug, thiserror::Error)]
enum OutOfReach {
    #[error(
        "`{0}` has no public address, and this request is not allowed to reach this machine or a \
         private network"
    )]
    NotPublic(String),
    #[error(
        "`{0}` is a loopback, link-local or metadata address: if you trust the Dockerfile, build with `--network host`"
    )]
    Local(String),
}

impl Reach {
    fn admits(&self, host: &str, address: IpAddr) -> bool {
        let address = address.to_canonical();
        match self {
            Self::Anywhere => true,
            Self::From(first) => first.eq_ignore_ascii_case(host) || !is_local(address),
            Self::NotLocal => !is_local(address),
            Self::Public => is_public(address) && !is_own(address),
        }
    }

    fn refusal(&self, host: &str) -> io::Error {
        let reason = match self {
            Self::NotLocal => OutOfReach::Local(host.to_owned()),
            Self::Anywhere | Self::From(_) | Self::Public => OutOfReach::NotPublic(host.to_owned()),
        };
        io::Error::new(io::ErrorKind::PermissionDenied, reason)
    }

    /// Checks a host that is a literal IP address, because such a host bypasses the resolver's
    /// check.
    pub(crate) fn check_literal(&self, host: &str) -> io::Result<()> {
        match host.parse() {
            Ok(address) if !self.admits(host, address) => Err(self.refusal(host)),
            _ => Ok(()),
        }
    }

    /// Checks a host that will be reached through a proxy. The proxy resolves the name itself, so
    /// this can only refuse names that resolve locally to a forbidden address.
    pub(crate) async fn check_proxied(&self, host: &str) -> io::Result<()> {
        if *self != Self::Public {
            return self.check_literal(host);
        }
        let mut found = tokio::net::lookup_host((host, 0)).await.into_iter().flatten();
        if found.all(|place| self.admits(host, place.ip())) {
            Ok(())
        } else {
            Err(self.refusal(host))
        }
    }
}

/// Resolves a name, and returns only the allowed addresses.
impl Service<Name> for Reach {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        let reach = self.clone();
        Box::pin(async move {
            let host = name.as_str();
            let found = tokio::net::lookup_host((host, 0)).await?;
            let admitted: Vec<_> = found.filter(|place| reach.admits(host, place.ip())).collect();
            if admitted.is_empty() { Err(reach.refusal(host)) } else { Ok(admitted.into_iter()) }
        })
    }
}

/// Whether only the programs of this machine are meant to reach the address.
fn is_local(address: IpAddr) -> bool {
    let is_on_link = match address {
        IpAddr::V4(address) => address.is_link_local(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    is_on_link || address.is_loopback() || address.is_unspecified() || METADATA.contains(&address)
}

fn is_public(address: IpAddr) -> bool {
    let last_four = |[.., a, b, c, d]: [u8; 16]| IpAddr::from([a, b, c, d]);
    !is_local(address)
        && match address {
            IpAddr::V4(address) => match address.octets() {
                // "This network", carrier-grade NAT, IETF assignments, benchmarking, multicast and
                // the remaining reserved range.
                [0 | 224..=255, ..] | [100, 64..=127, ..] | [192, 0, 0, _] | [198, 18 | 19, ..] => {
                    false
                }
                _ => !address.is_private(),
            },
            IpAddr::V6(address) => match address.segments() {
                // A NAT64 address maps to the IPv4 address in its last four bytes.
                [0x64, 0xff9b, 0, 0, 0, 0, ..] => is_public(last_four(address.octets())),
                // Teredo and 6to4 carry an IPv4 address too.
                [0x2001, 0, ..] | [0x2002, ..] => false,
                [first, ..] => (0x2000..0x4000).contains(&first),
            },
        }
}

/// Whether the address belongs to this machine. The check connects a UDP socket, which only looks
/// up a route and sends nothing.
fn is_own(address: IpAddr) -> bool {
    let any: IpAddr =
        if address.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let source = || {
        let socket = UdpSocket::bind((any, 0))?;
        socket.connect((address, 9))?;
        socket.local_addr()
    };
    source().is_ok_and(|source| source.ip() == address)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Client, Payload, Request, Trust, parse_url};
    use hyper::Method;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    #[test]
    fn only_addresses_on_the_internet_are_public() {
        let closed = "127.0.0.1 127.9.9.9 0.0.0.0 0.1.2.3 10.0.0.1 172.31.0.1 192.168.1.1 169.254.169.254 100.64.0.1 \
                      100.100.100.200 168.63.129.16 192.0.0.192 198.18.0.1 224.0.0.1 255.255.255.255 :: ::1 fe80::1 \
                      fd00:ec2::254 fc00::1 ff02::1 ::ffff:127.0.0.1 ::ffff:10.0.0.1 ::10.0.0.1 64:ff9b::a9fe:a9fe \
                      2002:7f00:1::";
        for text in closed.split(' ') {
            assert!(!Reach::Public.admits("host", text.parse().unwrap()), "{text}");
        }
        for text in ["1.1.1.1", "172.32.0.1", "100.128.0.1", "2606:4700::1", "64:ff9b::101:101"] {
            assert!(is_public(text.parse().unwrap()), "{text}");
        }
        assert!(is_own(Ipv4Addr::LOCALHOST.into()));
    }

    /// Sends a request to `localhost`, which redirects to 127.0.0.1. Returns the client's error,
    /// and the number of requests that the server received.
    async fn redirected(reach: Reach) -> (Option<String>, usize) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let mut requests = 0;
        let serve = async {
            let redirect = format!("302 Found\r\nLocation: http://127.0.0.1:{port}/");
            for head in [redirect.as_str(), "200 OK"] {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                requests += 1;
                let answer = format!("HTTP/1.1 {head}\r\nContent-Length: 0\r\n\r\n");
                stream.write_all(answer.as_bytes()).await.unwrap();
            }
            std::future::pending().await
        };
        let client = Client::within(reach, Trust::Anyone, None, None);
        let url = parse_url(&format!("http://localhost:{port}/")).unwrap();
        let request = Request { method: &Method::GET, headers: &[], payload: &Payload::EMPTY };
        let outcome = tokio::select! {
            outcome = client.follow(&url, request, None) => outcome,
            never = serve => never,
        };
        (outcome.err().map(|err| format!("{err:?}")), requests)
    }

    #[tokio::test]
    async fn neither_a_name_nor_a_redirect_leads_out_of_reach() {
        assert_eq!(redirected(Reach::Anywhere).await, (None, 2));
        for (reach, expected) in
            [(Reach::From("localhost".to_owned()), 1), (Reach::NotLocal, 0), (Reach::Public, 0)]
        {
            let (error, requests) = redirected(reach).await;
            assert!(
                error.as_ref().is_some_and(|text| text.contains("PermissionDenied")),
                "{error:?}"
            );
            assert_eq!(requests, expected);
        }
    }
}
