//! Operations that must wait for DNS records to change or expire.

use super::target::{settings, target};
use shoal_model::ingress::dns_name::{DnsName, Obstacle};
use shoal_model::{NodeId, Timestamp};
use shoal_store::State;
use std::net::IpAddr;
use std::time::Duration;

/// Added to record expiry times, because resolvers count in whole seconds, and a client connects
/// shortly after the DNS response.
const EXPIRY_MARGIN: Duration = Duration::from_secs(2);
/// Maximum time that a departing node waits for a change to propagate to all of the zone's servers.
const SPREAD_MAX: Duration = Duration::from_secs(10);
/// Maximum wait for a name's first DNS records before its ACME order is placed. The user may have
/// created the records elsewhere.
const ORDER_WAIT_MAX: Duration = Duration::from_secs(600);
/// Maximum wait for a name's DNS records before its ACME order is placed, if the DNS provider is
/// failing and nothing is known about the name.
const ORDER_WAIT_UNKNOWN_MAX: Duration = Duration::from_secs(60);
const ORDER_RECHECK_PERIOD: Duration = Duration::from_secs(1);

/// Whether records that are about to be removed point to the node, or resolvers may still have such
/// records cached.
pub(crate) fn sends_clients_to(state: &State, node_id: NodeId, now: Timestamp) -> bool {
    let Some(ingress_nodes) = state.ingress_nodes().filter(|_| settings(state).is_some()) else {
        return false;
    };
    let target = target(state);
    let margin = EXPIRY_MARGIN + spread(state).min(SPREAD_MAX);
    let stays = |address: &IpAddr| {
        target.addresses.is_empty()
            || target.addresses.contains(address)
            || (target.keeps_ipv4 && address.is_ipv4())
    };
    let names = |name: &DnsName, address: IpAddr| {
        let possible = if name.followed.is_some() { &name.published } else { &name.claimed };
        possible.contains(&address)
            || name.cached_until.get(&address).is_some_and(|until| now < until.plus(margin))
    };
    let used = || state.dns_names().filter(|name| name.unused_since.is_none());
    let mut going = ingress_nodes.addresses_of(node_id).filter(|address| !stays(address));
    going.any(|address| used().any(|name| names(name, address)))
}

/// Returns how long a certificate order should wait before checking again.
///
/// Ordering for a name that has no records yet wastes a validation attempt, and resolvers may cache
/// the negative response for hours.
pub fn order_wait(state: &State, host: &str, now: Timestamp) -> Duration {
    let dns = state.issuers().and_then(|issuers| issuers.settings.dns.as_ref());
    let is_proved_by_http = !host.starts_with("*.") && dns.is_some_and(|dns| !dns.is_for_all);
    if !is_proved_by_http || !settings(state).is_some_and(|settings| settings.manages(host)) {
        return Duration::ZERO;
    }
    // The user manages the records for the access port's name, so there is nothing to wait for.
    if state.is_port_name(host) {
        return Duration::ZERO;
    }
    let Some(name) = state.dns_name_by_name(host) else { return ORDER_RECHECK_PERIOD };
    let name = match &name.obstacle {
        Some(Obstacle::Alias(end)) => state.dns_name_by_name(end).unwrap_or(name),
        _ => name,
    };
    if !name.published.is_empty() || name.obstacle.is_some() {
        let spread = spread(state);
        return name.appeared_at.plus(spread).since(now).min(spread);
    }
    let is_unknown = name.failure.is_some() && name.claimed.is_empty();
    let wait_max = if is_unknown { ORDER_WAIT_UNKNOWN_MAX } else { ORDER_WAIT_MAX };
    if now.since(name.meta.created_at) < wait_max { ORDER_RECHECK_PERIOD } else { Duration::ZERO }
}

/// The time that a record needs to reach all of the zone's servers.
fn spread(state: &State) -> Duration {
    let dns = state.issuers().and_then(|issuers| issuers.settings.dns.as_ref());
    dns.map(|dns| dns.wait).unwrap_or_default()
}
