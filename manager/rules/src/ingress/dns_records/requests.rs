//! Validates and applies users' requests about managed DNS records.

use super::names::write;
use super::target::{settings, target};
use crate::failure::Failure;
use shoal_model::Timestamp;
use shoal_model::ingress::dns_name::{DnsName, RecordChange, RecordSettings};
use shoal_model::route::Host;
use shoal_model::store::command::StoreAction;
use shoal_store::State;
use std::net::IpAddr;
use std::time::Duration;

const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_secs(3_600);
const KEEP_MAX: Duration = Duration::from_secs(365 * 24 * 3_600);
const IGNORED_MAX: usize = 200;

/// Checks a user's change, and applies it to `settings`.
pub(crate) fn change(
    state: &State,
    settings: &mut RecordSettings,
    change: &RecordChange,
) -> Result<(), Failure> {
    let dns = state.issuers().and_then(|issuers| issuers.settings.dns.as_ref());
    if change.is_enabled == Some(true) && !dns.is_some_and(|dns| dns.provider.keeps_records()) {
        let lack = if dns.is_some() { "that can change them (a hook can't)" } else { "of DNS" };
        return Err(Failure::precondition(format!(
            "the records need a provider {lack}: run `shoal cert config` with `--dns-cloudflare`, \
             `--dns-hetzner` or `--dns-server` first"
        )));
    }
    settings.is_enabled = change.is_enabled.unwrap_or(settings.is_enabled);
    settings.ttl = change.ttl.unwrap_or(settings.ttl);
    settings.keep = change.keep.unwrap_or(settings.keep);
    settings.uses_floating = change.uses_floating.unwrap_or(settings.uses_floating);
    settings.ignored = &(&settings.ignored - &change.ignore_remove) | &change.ignore_add;
    if !(TTL_MIN..=TTL_MAX).contains(&settings.ttl) {
        return Err(Failure::invalid("the TTL of DNS records must be from 1s to 1h"));
    }
    if settings.keep > KEEP_MAX {
        return Err(Failure::invalid(
            "the records of a removed route can be kept for at most a year",
        ));
    }
    if settings.ignored.len() > IGNORED_MAX {
        return Err(Failure::invalid(format!(
            "at most {IGNORED_MAX} names can be ignored: cover several with a wildcard such as \
             `*.example.com`"
        )));
    }
    Ok(())
}

/// Refuses to remove a floating IP that records point to, or that resolvers may still have cached.
pub fn check_unnamed(state: &State, address: IpAddr, now: Timestamp) -> Result<(), Failure> {
    if settings(state).is_none() {
        return Ok(());
    }
    let used = || state.dns_names().filter(|name| name.unused_since.is_none());
    if used().any(|name| name.published.contains(&address)) {
        return Err(Failure::precondition(format!(
            "DNS records point to `{address}`: confirm the nodes' addresses, run \
             `shoal ingress dns update --floating=false`, and wait for the records' TTL to expire first"
        )));
    }
    let until = used().filter_map(|name| name.cached_until.get(&address).copied()).max();
    match until.filter(|until| now < *until) {
        None => Ok(()),
        Some(until) => Err(Failure::precondition(format!(
            "resolvers may still send clients to `{address}`: try again in {} s",
            until.since(now).as_secs() + 1
        ))),
    }
}

/// Returns the write that tells the leader to replace any records that conflict with its own
/// records for a name.
pub fn adopt(state: &State, host: &Host) -> Result<StoreAction, Failure> {
    let settings = settings(state).ok_or_else(|| {
        Failure::precondition("DNS records are not enabled: run `shoal ingress dns enable` first")
    })?;
    if settings.ignores(host.as_str()) {
        return Err(Failure::precondition(format!(
            "`{host}` is ignored: take it off the list with `shoal ingress dns update --ignore-rm`"
        )));
    }
    let stored = state.dns_name_by_name(host.as_str());
    let stored = stored.ok_or_else(|| Failure::not_found("name of a route", host))?;
    if target(state).addresses.is_empty() {
        return Err(Failure::precondition(format!(
            "`{host}` would have no address, because no node in service has a confirmed one: see \
             `shoal ingress ls`"
        )));
    }
    Ok(write(DnsName { is_adopting: true, failure: None, ..stored.clone() }))
}
