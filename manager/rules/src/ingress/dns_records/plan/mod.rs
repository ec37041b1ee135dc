//! Plans the edits that reconcile the DNS records of one name, and what is stored before and after
//! them.
//!
//! The leader stores [`Plan::announce`], has the provider apply the edits, and stores
//! [`Plan::conclude`]. It may crash at any point in between: every record that the cluster created
//! is then already stored as claimed, so the next plan recognises it.

use super::names::ancestors;
use shoal_model::Timestamp;
use shoal_model::ingress::dns_name::{DnsName, Obstacle, Target};
use shoal_model::ingress::dns_record::{Record, RecordData};
use shoal_model::primitives::error::printable;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

const FOREIGN_ADDRESSES_MAX: usize = 4;
const NAME_CHARS_MAX: usize = 253;
/// How long an expired entry in [`DnsName::cached_until`] is kept. This covers the time that a
/// change needs to propagate.
const CACHED_MEMORY: Duration = Duration::from_secs(60);

/// The records that the DNS provider has for a name.
#[derive(Debug, Clone, Default)]
pub struct Found {
    pub records: Vec<Record>,
    /// If the name has no records: the nearest wildcard above it that has some, with those records.
    pub wildcard: Option<(String, Vec<Record>)>,
}

/// The desired state of a name.
#[derive(Debug, Clone)]
pub struct Goal {
    /// The desired records, or `None` if the cluster's records are to be removed.
    pub target: Option<Target>,
    /// The target's TTL, or the provider's minimum TTL.
    pub ttl: Duration,
    /// All addresses of the cluster.
    pub own: BTreeSet<IpAddr>,
    /// The wildcard, if one was found, already points to this cluster, so adding records for the
    /// name redirects no clients.
    pub wildcard_leads_here: bool,
}

/// The planned record edits for one name. Additions come first.
#[derive(Debug, Clone, Default)]
pub struct Plan {
    pub add: Vec<Record>,
    pub remove: Vec<RecordData>,
    claimed_before: BTreeSet<IpAddr>,
    claimed_after: BTreeSet<IpAddr>,
    published: BTreeSet<IpAddr>,
    /// The TTLs of the records that are removed, or get another TTL.
    replaced: BTreeMap<IpAddr, Duration>,
    obstacle: Option<Obstacle>,
    target: Option<Target>,
    adopts: bool,
    appears: bool,
}

/// The wildcards that could answer for a name without records, the nearest first.
pub fn wildcards_above(name: &str, zone: &str) -> Vec<String> {
    let inside = ancestors(name).take_while(|ancestor| ancestor.len() >= zone.len());
    inside.map(|ancestor| format!("*.{ancestor}")).filter(|wildcard| wildcard != name).collect()
}

/// Plans the edits of a name. They remove only claimed addresses, unless the user adopts the name.
pub fn plan(name: &DnsName, goal: &Goal, found: &Found) -> Plan {
    let can_publish = goal.target.as_ref().is_some_and(|target| !target.addresses.is_empty());
    let adopts = name.is_adopting && can_publish;
    let is_ours = |record: &&Record| {
        adopts || address_of(record).is_some_and(|address| name.claimed.contains(&address))
    };
    let leading = found.records.iter().filter(|record| !matches!(record.data, RecordData::Text(_)));
    let (ours, foreign): (Vec<&Record>, Vec<&Record>) = leading.partition(is_ours);
    let wildcard = found.wildcard.as_ref().filter(|_| !adopts && !goal.wildcard_leads_here);
    let covered = wildcard.map(|(wildcard, _)| Obstacle::Wildcard(wildcard.clone()));
    let obstacle = obstacle_of(&foreign).or(covered);
    let target = goal.target.clone();
    if ours.is_empty() && obstacle.is_some() {
        return Plan { obstacle, target, ..Plan::default() };
    }
    let present = addresses_of(&ours);
    let published = &wanted(goal, &present) - &addresses_of(&foreign);
    let inherited = found.wildcard.iter().flat_map(|(_, records)| records);
    let is_proxied = found.records.iter().chain(inherited).any(|record| record.is_proxied);
    // All records of a type share one TTL, so the cluster does not correct it if the name has
    // foreign records too.
    let corrects_ttl = can_publish && foreign.is_empty() && !is_proxied;
    let is_kept = |record: &&Record| address_of(record).is_some_and(|at| published.contains(&at));
    let is_right = |record: &&Record| is_kept(record) && (!corrects_ttl || record.ttl == goal.ttl);
    let (right, wrong): (Vec<&Record>, Vec<&Record>) = ours.iter().copied().partition(is_right);
    let missing = &published - &addresses_of(&right);
    let record_of =
        |address| Record { data: RecordData::Address(address), ttl: goal.ttl, is_proxied };
    // Keep the claim on any of the cluster's own addresses, because a request that timed out may
    // still add its record.
    let lasting = if target.is_some() { &name.claimed & &goal.own } else { BTreeSet::new() };
    let claimed_after = &lasting | &published;
    Plan {
        add: missing.into_iter().map(record_of).collect(),
        remove: wrong.iter().filter(|old| !is_kept(old)).map(|old| old.data.clone()).collect(),
        claimed_before: &claimed_after | &present,
        claimed_after,
        replaced: lives(&(&name.published - &present), &wrong, goal.ttl),
        appears: ours.is_empty() && found.wildcard.is_none() && can_publish,
        published,
        obstacle,
        target,
        adopts,
    }
}

/// Returns the addresses that a name should have, given that it currently has the `present`
/// addresses.
fn wanted(goal: &Goal, present: &BTreeSet<IpAddr>) -> BTreeSet<IpAddr> {
    let Some(target) = &goal.target else { return BTreeSet::new() };
    let stays =
        |address: &&IpAddr| target.addresses.is_empty() || (target.keeps_ipv4 && address.is_ipv4());
    present.iter().filter(stays).chain(&target.addresses).copied().collect()
}

/// Returns how long resolvers may cache the addresses that have already `vanished`, and the records
/// that are being `replaced`.
fn lives(
    vanished: &BTreeSet<IpAddr>,
    replaced: &[&Record],
    ttl: Duration,
) -> BTreeMap<IpAddr, Duration> {
    // Resolvers never see the address of a proxied record.
    let life = |record: &Record| if record.is_proxied { ttl } else { record.ttl };
    let replaced = replaced.iter().filter_map(|record| Some((address_of(record)?, life(record))));
    vanished.iter().map(|address| (*address, ttl)).chain(replaced).collect()
}

fn obstacle_of(foreign: &[&Record]) -> Option<Obstacle> {
    let alias = foreign.iter().find_map(|record| match &record.data {
        RecordData::Alias(end) => Some(Obstacle::Alias(printable(end, NAME_CHARS_MAX))),
        RecordData::Address(_) | RecordData::Text(_) => None,
    });
    let addresses = Vec::from_iter(addresses_of(foreign).into_iter().take(FOREIGN_ADDRESSES_MAX));
    alias.or((!addresses.is_empty()).then_some(Obstacle::Addresses(addresses)))
}

fn addresses_of(records: &[&Record]) -> BTreeSet<IpAddr> {
    records.iter().copied().filter_map(address_of).collect()
}

fn address_of(record: &Record) -> Option<IpAddr> {
    if let RecordData::Address(address) = record.data { Some(address) } else { None }
}

impl Plan {
    /// Returns the plan for a name that is in none of the provider's zones.
    pub fn outside(target: Option<Target>) -> Self {
        Self { obstacle: Some(Obstacle::NoZone), target, adopts: true, ..Self::default() }
    }

    /// Whether the plan has any edits to send to the provider.
    pub fn has_edits(&self) -> bool {
        !self.add.is_empty() || !self.remove.is_empty()
    }

    /// Records what must be stored before the provider gets the edits.
    pub fn announce(&self, name: &mut DnsName) {
        name.claimed.clone_from(&self.claimed_before);
        name.followed = None;
    }

    /// Records that the edits are made.
    pub fn conclude(&self, name: &mut DnsName, now: Timestamp) {
        if !self.replaced.is_empty() {
            name.cached_until.retain(|_, until| now < until.plus(CACHED_MEMORY));
        }
        for (address, life) in &self.replaced {
            let until = name.cached_until.entry(*address).or_default();
            *until = now.plus(*life).max(*until);
        }
        if self.appears {
            name.appeared_at = now;
        }
        name.claimed.clone_from(&self.claimed_after);
        name.published.clone_from(&self.published);
        name.followed.clone_from(&self.target);
        name.obstacle.clone_from(&self.obstacle);
        name.is_adopting &= !self.adopts;
        name.failure = None;
    }
}

#[cfg(test)]
mod tests;
