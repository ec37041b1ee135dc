//! Queries the machine's resolvers directly. The C library can look up only addresses, and prefers
//! `/etc/hosts`, whose entries other machines don't see.

use super::error::ProviderError;
use super::message::{Answer, NO_ERROR, NO_SUCH_NAME, TYPE_A, TYPE_AAAA, question};
use futures_util::future::join;
use shoal_model::ingress::dns_record::Record;
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::timeout;

const RESOLVERS_MAX: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(4);
const RECURSION_DESIRED: u16 = 1 << 8;
/// The local resolver of systemd, which also answers from `/etc/hosts`.
const SYSTEMD_STUB: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 53));

/// Looks up the records of `name` as the public sees them.
pub(super) async fn lookup(name: &str, kind: u16) -> Result<Vec<Record>, ProviderError> {
    let answer = first_answer(&read_resolvers("/etc/resolv.conf").await, name, kind).await;
    answer.map(|answer| answer.records).ok_or_else(|| ProviderError::Unavailable {
        provider: "the leader's resolver".to_owned(),
        cause: format!("it returned no response for `{name}`"),
    })
}

/// Returns the addresses that `name` resolves to for clients, or none if no resolver responds.
pub(crate) async fn addresses_in_dns(name: &str) -> BTreeSet<IpAddr> {
    let mut resolvers = read_resolvers("/etc/resolv.conf").await;
    if resolvers.contains(&SYSTEMD_STUB) {
        resolvers = [read_resolvers("/run/systemd/resolve/resolv.conf").await, resolvers].concat();
    }
    let (v4, v6) =
        join(first_answer(&resolvers, name, TYPE_A), first_answer(&resolvers, name, TYPE_AAAA))
            .await;
    v4.into_iter().chain(v6).flat_map(|answer| answer.addresses).collect()
}

async fn first_answer(resolvers: &[IpAddr], name: &str, kind: u16) -> Option<Answer> {
    // A packet may be lost, so each resolver is asked twice.
    for resolver in [resolvers; 2].concat() {
        if let Ok(Ok(answer)) = timeout(TIMEOUT, ask(resolver, name, kind)).await
            && matches!(answer.code, NO_ERROR | NO_SUCH_NAME)
        {
            return Some(answer);
        }
    }
    None
}

async fn read_resolvers(path: &'static str) -> Vec<IpAddr> {
    let read = shoal_spawn::spawn_blocking(move || std::fs::read_to_string(path)).await;
    resolvers_in(&read.ok().and_then(Result::ok).unwrap_or_default())
}

/// Returns the name server addresses in a `resolv.conf`. If it lists none, the resolver is assumed
/// to run on this machine.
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
