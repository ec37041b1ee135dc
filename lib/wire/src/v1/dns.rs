//! The DNS records of the routes' names. See docs/reference/ingress.md.

use super::endpoint::{Endpoint, Method};
use crate::define::with_schema::{objects, words};

pub const RECORDS: Endpoint<DnsRecords> = Endpoint::new(
    Method::Get,
    "/ingress/dns",
    "Lists the host names of the routes with their DNS records, and shows the DNS settings.",
);

pub const UPDATE: Endpoint<(), (), DnsRecordsUpdate> = Endpoint::new(
    Method::Post,
    "/ingress/dns/update",
    "Turns managed DNS records for the routes' host names on or off, or changes their settings.",
);

pub const ADOPT: Endpoint = Endpoint::new(
    Method::Post,
    "/ingress/dns/names/{name}/adopt",
    "Makes the leader replace the A, AAAA and CNAME records of a host name with the cluster's \
     records. The name is `pending` until then.",
);

words! {
    /// A name is `pending` until the leader has checked or changed its records, and `waiting` while
    /// there is no address to publish. A `taken` name has other records, an `alias` points to
    /// another name of the routes, an `unused` one has no route any more, and one that is `outside`
    /// is in none of the provider's zones.
    pub enum DnsNameState {
        Pending = "pending",
        Published = "published",
        Waiting = "waiting",
        Taken = "taken",
        Alias = "alias",
        Unused = "unused",
        Outside = "outside",
        Ignored = "ignored",
        Failing = "failing",
    }
}

objects! {
    /// The DNS records of the routes' names.
    pub struct DnsRecords {
        /// Whether the leader manages the records.
        enabled: bool,
        /// How long resolvers keep a record. It is never less than the provider allows.
        #[serde(rename = "TTLSeconds")]
        ttl_seconds: u64,
        /// How long a name's records are kept after its last route is removed.
        keep_seconds: u64,
        /// Whether floating IPs are published instead of the nodes' addresses.
        floating: bool,
        /// The names whose records the user manages, and the leader does not touch.
        ignored: Vec<String>,
        /// The addresses that the names should have now.
        addresses: Vec<String>,
        /// Problems that keep the records from working, and which of your own records to change.
        warnings: Vec<String>,
        /// It is empty unless the records are enabled.
        names: Vec<DnsName>,
    }

    /// One name of the routes.
    pub struct DnsName {
        name: String,
        state: DnsNameState,
        /// The addresses in the records that the cluster manages.
        addresses: Vec<String>,
        /// Why it has that state, as a phrase that follows the name.
        note: String,
        /// Why the last attempt has failed. It quotes the provider.
        error: Option<String>,
    }

    /// The settings to change. The others stay as they are.
    pub struct DnsRecordsUpdate {
        enabled: Option<bool>,
        /// From 1 to 3600. The default is 60.
        #[serde(rename = "TTLSeconds")]
        ttl_seconds: Option<u64>,
        /// At most a year. The default is 3600.
        keep_seconds: Option<u64>,
        /// Whether floating IPs are published instead of the nodes' addresses. The default is true.
        floating: Option<bool>,
        /// Names that the leader should stop managing. Their existing records are kept.
        /// `*.example.com` also stands for the names that it covers.
        ignore_add: Vec<String>,
        ignore_remove: Vec<String>,
    }
}
