//! Asks the machine's resolvers for records of one type, which the C library's lookup of addresses
//! can't do.

use super::error::ProviderError;
use super::message::{Answer, NO_ERROR, NO_SUCH_NAME, question};
use shoal_model::dns_record::Record;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::timeout;

const RESOLVERS_MAX: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(4);
const RECURSION_DESIRED: u16 = 1 << 8;

/// What the world sees at `name`.
pub(super) async fn lookup(name: &str, kind: u16) -> Result<Vec<Record>, ProviderError> {
    let read = shoal_spawn::spawn_blocking(|| std::fs::read_to_string("/etc/resolv.conf")).await;
    let resolvers = resolvers_in(&read.ok().and_then(Result::ok).unwrap_or_default());
    // A packet may be lost, so each resolver is asked twice.
    for resolver in [resolvers.as_slice(); 2].concat() {
        if let Ok(Ok(answer)) = timeout(TIMEOUT, ask(resolver, name, kind)).await
            && matches!(answer.code, NO_ERROR | NO_SUCH_NAME)
        {
            return Ok(answer.records);
        }
    }
    Err(ProviderError::Unavailable {
        provider: "the leader's resolver".to_owned(),
        cause: format!("it gives no answer about `{name}`"),
    })
}

/// The addresses in a `resolv.conf`. Without any, resolvers are expected on this machine.
fn resolvers_in(text: &str) -> Vec<IpAddr> {
    let address = |line: &str| -> Option<IpAddr> {
        line.trim().strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok()
    };
    let found: Vec<_> = text.lines().filter_map(address).take(RESOLVERS_MAX).collect();
    if found.is_empty() { vec![Ipv4Addr::LOCALHOST.into()] } else { found }
}

async fn ask(resolver: IpAddr, name: &str, kind: u16) -> io::Result<Answer> {
    let any: IpAddr = if resolver.is_ipv4() {
        Ipv4Addr::UNSPECIFIED.into()
    } else {
        Ipv6Addr::UNSPECIFIED.into()
    };
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect((resolver, 53)).await?;
    let id: u16 = rand::random();
    socket.send(&question(id, RECURSION_DESIRED, name, kind)?).await?;
    let mut buffer = vec![0; 4096];
    loop {
        let length = socket.recv(&mut buffer).await?;
        if buffer[..length].starts_with(&id.to_be_bytes()) {
            return Answer::parse(&buffer[..length], name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resolvers_are_read_from_their_lines() {
        let text = "# nameserver 10.0.0.9\nsearch a\nnameserver 10.0.0.1 # b\nnameserver\t::1\n";
        let found: Vec<_> = resolvers_in(text).iter().map(IpAddr::to_string).collect();
        assert_eq!(found, ["10.0.0.1", "::1"]);
    }
}
