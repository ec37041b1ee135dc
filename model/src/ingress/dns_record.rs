//! Records in the user's public DNS zones, as the managers read and write them. These types are
//! never persisted or sent between nodes.

use std::fmt;
use std::net::IpAddr;
use std::time::Duration;

/// One record of a name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Record {
    pub data: RecordData,
    /// The TTL: how long resolvers cache the record, in whole seconds.
    pub ttl: Duration,
    /// Whether Cloudflare proxies the name: it answers with its own addresses, and forwards the
    /// requests. Other providers ignore this.
    pub is_proxied: bool,
}

/// The type and the value of a record.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordData {
    /// `A` or `AAAA`.
    Address(IpAddr),
    /// `TXT`, without quotes or escapes. The strings of a long record are joined.
    Text(String),
    /// `CNAME`: a full name in lower case, without the last dot.
    Alias(String),
}

impl Record {
    /// A record that is not proxied.
    pub fn new(data: RecordData, ttl: Duration) -> Self {
        Self { data, ttl, is_proxied: false }
    }
}

impl RecordData {
    /// The name of the record's type in zone files.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Address(IpAddr::V4(_)) => "A",
            Self::Address(IpAddr::V6(_)) => "AAAA",
            Self::Text(_) => "TXT",
            Self::Alias(_) => "CNAME",
        }
    }
}

/// The type and the value, such as `A 192.0.2.1`.
impl fmt::Display for RecordData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind();
        match self {
            Self::Address(address) => write!(f, "{kind} {address}"),
            Self::Text(text) => write!(f, "{kind} {text:?}"),
            Self::Alias(name) => write!(f, "{kind} {name}"),
        }
    }
}
