//! The names whose DNS records the leader keeps. See "DNS records" in `docs/reference/ingress.md`.
//!
//! The store, and not the zone, says which records are the cluster's: an address is
//! [claimed](DnsName::claimed) before the provider is asked to add it. So a leader may die at any
//! moment, the zone needs no records that mark others, and whatever a second cluster has written is
//! as foreign as a user's record.

use crate::ingress::certificate::covers;
use crate::primitives::id::DnsNameId;
use crate::primitives::quote::Quote;
use crate::route::Host;
use crate::{Meta, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

/// The user's settings for the records of the routes' names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordSettings {
    /// While this is off, the provider is not asked, and all records stay as they are.
    pub is_enabled: bool,
    /// How long resolvers keep a record, unless the provider demands more.
    pub ttl: Duration,
    /// How long a name keeps its records after its last route.
    pub keep: Duration,
    /// Floating IPs take the place of the nodes' addresses of their family.
    pub uses_floating: bool,
    /// Names that are left to the user. A wildcard stands for itself, and for the names that it
    /// covers.
    pub ignored: BTreeSet<Host>,
}

impl Default for RecordSettings {
    fn default() -> Self {
        Self {
            is_enabled: false,
            ttl: Duration::from_secs(60),
            keep: Duration::from_secs(3_600),
            uses_floating: true,
            ignored: BTreeSet::new(),
        }
    }
}

impl RecordSettings {
    /// Whether the leader sees to the records of this name, if a route has it.
    pub fn manages(&self, name: &str) -> bool {
        self.is_enabled && can_have_records(name) && !self.ignores(name)
    }

    /// Whether the user has taken this name for themselves.
    pub fn ignores(&self, name: &str) -> bool {
        self.ignored.iter().any(|ignored| covers(ignored.as_str(), name))
    }
}

/// Whether a zone could hold the name. Resolvers answer for `localhost` themselves.
pub fn can_have_records(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, top)| top != "localhost")
}

/// A user's change of the [`RecordSettings`]. What it does not name stays.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RecordChange {
    pub is_enabled: Option<bool>,
    pub ttl: Option<Duration>,
    pub keep: Option<Duration>,
    pub uses_floating: Option<bool>,
    pub ignore_add: BTreeSet<Host>,
    pub ignore_remove: BTreeSet<Host>,
}

/// One name of the routes, and what the leader knows of its records.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DnsName {
    pub id: DnsNameId,
    pub meta: Meta,
    /// As routes have it: `shop.example.com` or `*.example.com`.
    pub name: String,
    /// The addresses whose records at this name are the cluster's, whether or not they exist now.
    /// No others are touched.
    pub claimed: BTreeSet<IpAddr>,
    /// The addresses in `claimed` that the name had when the leader last read or changed its
    /// records.
    pub published: BTreeSet<IpAddr>,
    /// The target that applied when the leader last read or changed the name's records. `None`
    /// before the first time, and while a change is under way, so that a new leader knows which
    /// names to check.
    pub followed: Option<Target>,
    /// Until when resolvers may have cached a record that has been removed, or given another TTL.
    pub cached_until: BTreeMap<IpAddr, Timestamp>,
    /// When a name that did not resolve got its records.
    pub appeared_at: Timestamp,
    pub obstacle: Option<Obstacle>,
    /// The user has asked for the obstacle to be replaced, and that is not done yet.
    pub is_adopting: bool,
    /// Why the last attempt has failed. It quotes the provider.
    pub failure: Option<Quote>,
    /// Since when no route has the name.
    pub unused_since: Option<Timestamp>,
}

/// The records that each name should have.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Target {
    /// If there is none, the records stay as they are.
    pub addresses: BTreeSet<IpAddr>,
    /// No node with an IPv4 address is in service, so the `A` records stay as they are.
    pub keeps_ipv4: bool,
    pub ttl: Duration,
}

/// What keeps a name from being the cluster's alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// None of the provider's zones holds the name.
    NoZone,
    /// The first of the name's addresses that are not claimed.
    Addresses(Vec<IpAddr>),
    /// The name is an alias (`CNAME`) of this one.
    Alias(String),
    /// The name has no records, and this wildcard leads its clients elsewhere.
    Wildcard(String),
}

/// Words that follow the name, such as `has the CNAME cdn.example.net`.
impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoZone => f.write_str("is in none of the provider's zones"),
            Self::Addresses(addresses) => {
                let texts: Vec<_> = addresses.iter().map(IpAddr::to_string).collect();
                write!(f, "has records that this cluster does not own ({})", texts.join(", "))
            }
            Self::Alias(target) => write!(f, "is an alias (CNAME) of `{target}`"),
            Self::Wildcard(wildcard) => write!(f, "is served elsewhere, through `{wildcard}`"),
        }
    }
}

/// How a name stands with its records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameState {
    /// The leader is about to look at its records, or to change them.
    Pending,
    Published,
    /// It has no records, because there is no address to publish.
    Waiting,
    /// It has other records, or a wildcard serves it.
    Taken,
    /// It is an alias of another name of the routes.
    Alias,
    /// No route has it, and its records are still kept.
    Unused,
    /// None of the provider's zones holds it.
    Outside,
    Ignored,
    Failing,
}

/// The records of the routes' names, as users see them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordsView {
    /// The user's settings, with the TTL that the provider allows.
    pub settings: RecordSettings,
    /// The addresses that the names should have now.
    pub addresses: BTreeSet<IpAddr>,
    /// Sentences on what keeps the records from doing their job.
    pub warnings: Vec<String>,
    /// By name. It is empty while the records are not enabled.
    pub names: Vec<NameView>,
}

/// One name of a [`RecordsView`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameView {
    pub name: String,
    pub state: NameState,
    pub published: BTreeSet<IpAddr>,
    /// Shoal's own words on the state, which follow the name. It may be empty.
    pub note: String,
    /// See [`DnsName::failure`].
    pub failure: Option<Quote>,
}
