//! The host names whose DNS records the leader manages. See "DNS records" in
//! `docs/reference/ingress.md`.
//!
//! Record ownership is tracked in the store, not in the zone: an address is
//! [claimed](DnsName::claimed) before the provider is asked to add it. As a result, a leader can
//! safely die at any moment, and the zone needs no ownership marker records. Records written by a
//! second cluster are treated as foreign, just like a user's records.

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
    /// While this is off, the provider is not contacted, and all records stay as they are.
    pub is_enabled: bool,
    /// How long resolvers keep a record, unless the provider demands more.
    pub ttl: Duration,
    /// How long a name's records are kept after its last route is removed.
    pub keep: Duration,
    /// Publish floating IPs instead of the node addresses of the same IP family.
    pub uses_floating: bool,
    /// Names whose records the user manages. A wildcard entry matches itself and the names that it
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
    /// Whether the leader manages this name's records when a route uses the name.
    pub fn manages(&self, name: &str) -> bool {
        self.is_enabled && can_have_records(name) && !self.ignores(name)
    }

    /// Whether the user has excluded this name from automatic management.
    pub fn ignores(&self, name: &str) -> bool {
        self.ignored.iter().any(|ignored| covers(ignored.as_str(), name))
    }
}

/// Whether a DNS zone could contain the name. Resolvers answer for `localhost` themselves.
pub fn can_have_records(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, top)| top != "localhost")
}

/// A user's change to the [`RecordSettings`]. Settings that it omits are unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RecordChange {
    pub is_enabled: Option<bool>,
    pub ttl: Option<Duration>,
    pub keep: Option<Duration>,
    pub uses_floating: Option<bool>,
    pub ignore_add: BTreeSet<Host>,
    pub ignore_remove: BTreeSet<Host>,
}

/// One route host name, and the known state of its DNS records.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DnsName {
    pub id: DnsNameId,
    pub meta: Meta,
    /// The host name as written in routes: `shop.example.com` or `*.example.com`.
    pub name: String,
    /// The addresses whose records at this name the cluster owns, whether or not those records
    /// exist now. Other records are never touched.
    pub claimed: BTreeSet<IpAddr>,
    /// The addresses in `claimed` that the name had when the leader last read or changed its
    /// records.
    pub published: BTreeSet<IpAddr>,
    /// The target that applied when the leader last read or changed the name's records. `None`
    /// before the first time, and while a change is under way, so that a new leader knows which
    /// names to check.
    pub followed: Option<Target>,
    /// For each record that was removed or given another TTL, the time until which resolvers may
    /// still cache the old record.
    pub cached_until: BTreeMap<IpAddr, Timestamp>,
    /// When the name's records were created, if the name did not resolve before.
    pub appeared_at: Timestamp,
    pub obstacle: Option<Obstacle>,
    /// The user has asked to replace the conflicting records, and that is not done yet.
    pub is_adopting: bool,
    /// Why the last attempt has failed. It quotes the provider.
    pub failure: Option<Quote>,
    /// When the last route stopped using the name.
    pub unused_since: Option<Timestamp>,
}

/// The records that each name should have.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Target {
    /// The addresses to publish. If this is empty, the existing records are left unchanged.
    pub addresses: BTreeSet<IpAddr>,
    /// No node with an IPv4 address is in service, so the `A` records stay as they are.
    pub keeps_ipv4: bool,
    pub ttl: Duration,
}

/// The reason why the cluster can't be the sole owner of a name's records.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Obstacle {
    /// None of the provider's zones holds the name.
    NoZone,
    /// The name has address records that the cluster does not own. Lists the first few of those
    /// addresses.
    Addresses(Vec<IpAddr>),
    /// The name is an alias (`CNAME`) for the given name.
    Alias(String),
    /// The name has no records of its own, and this wildcard record sends its clients elsewhere.
    Wildcard(String),
}

/// Formats a phrase that follows the name in a message, such as `has the CNAME cdn.example.net`.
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

/// The status of a name's DNS records.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NameState {
    /// The leader is about to read or change the name's records.
    Pending,
    Published,
    /// The name has no records, because there is no address to publish.
    Waiting,
    /// The name has records that the cluster does not own, or a wildcard record serves it.
    Taken,
    /// The name is an alias for another route host name.
    Alias,
    /// No route uses the name, but its records are still kept.
    Unused,
    /// None of the provider's zones contains the name.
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
    /// User-facing descriptions of what prevents the records from working.
    pub warnings: Vec<String>,
    /// Sorted by name. Empty while record management is disabled.
    pub names: Vec<NameView>,
}

/// One name of a [`RecordsView`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameView {
    pub name: String,
    pub state: NameState,
    pub published: BTreeSet<IpAddr>,
    /// Shoal's own description of the state, as a phrase that follows the name. It may be empty.
    pub note: String,
    /// See [`DnsName::failure`].
    pub failure: Option<Quote>,
}
