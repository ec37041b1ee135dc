//! The options of a route that change its requests or its responses. See
//! docs/reference/route-options.md.

use crate::ServiceId;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The headers that control message framing or connection handling. Only the proxy may set them.
const FRAMING_HEADERS: [&str; 10] = [
    "connection",
    "content-length",
    "expect",
    "http2-settings",
    "keep-alive",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// The point in request processing at which an option applies. With Traefik labels, the order of
/// the middlewares determines it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum Stage {
    /// Before basic and forward authentication, so the option also applies to requests that
    /// authentication rejects.
    #[default]
    BeforeLogin,
    AfterLogin,
}

/// A header that the proxy sets in every request, replacing any value that the client sent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestHeader {
    pub name: String,
    /// An empty value removes the header. The value may be a token, so it is hidden from read-only
    /// users.
    pub value: String,
    pub stage: Stage,
}

/// CORS settings: which other origins a browser allows to read the route's responses.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Cors {
    /// Each is `SCHEME://HOST[:PORT]`, or `*` for all.
    pub origins: Vec<String>,
    /// Regular expressions that are matched against the request's origin. Only Traefik labels set
    /// them.
    pub origin_patterns: Vec<String>,
    /// The methods that a page may use. An empty list allows whichever method the browser requests.
    pub methods: Vec<String>,
    /// The headers that a page may send. An empty list allows whichever headers the browser
    /// requests.
    pub headers: Vec<String>,
    /// The headers of a response that a page may read.
    pub exposed_headers: Vec<String>,
    /// A page may send cookies and passwords.
    pub allows_credentials: bool,
    /// How long a browser may cache the response to a preflight request, in seconds.
    pub max_age_s: Option<u32>,
    /// The processing stage at which the proxy responds to preflight requests.
    pub stage: Stage,
    /// Whether the settings come from Traefik labels. If so, as in Traefik, an empty list allows
    /// nothing, and the task's own CORS headers are kept unless they are replaced.
    pub is_from_labels: bool,
}

/// Which responses are compressed, and how.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Compression {
    /// The supported encodings. If a client prefers several of them equally, the first in this list
    /// is used.
    pub encodings: Vec<Encoding>,
    /// A response that is known to be shorter than this is not compressed.
    pub bytes_min: u64,
    /// The media types to compress, in lower case. An empty list means the common text types.
    pub included_types: Vec<String>,
    pub excluded_types: Vec<String>,
}

/// A content coding of HTTP.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Encoding {
    Gzip,
    Zstd,
}

/// How many requests one client may send to one route, on each ingress node.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct RateLimit {
    /// The average number of requests that are allowed in each period. At least 1.
    pub requests: u32,
    /// From 1 to [`Self::PERIOD_MS_MAX`].
    pub period_ms: u64,
    /// The maximum number of requests in a burst. `None` means the number allowed per period.
    pub burst: Option<u32>,
    pub counted_by: CountedBy,
    pub stage: Stage,
}

/// How requests are attributed to one client for rate limiting. Only Traefik labels choose anything
/// other than `Address`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub enum CountedBy {
    /// By the client's IPv4 address, or by its IPv6 /64 prefix.
    #[default]
    Address,
    /// The value of this header.
    Header(String),
    Host,
}

/// A page that replaces the body of some responses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorPages {
    /// The statuses that get the error page. An empty list means [`StatusRange::GATEWAY`]. A status
    /// below 400 never gets the page.
    pub statuses: Vec<StatusRange>,
    pub source: PageSource,
}

/// Where a page for errors comes from.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PageSource {
    /// The name of a config that contains the HTML page. Proxies receive the config's newest
    /// version as [`crate::route::proxy::ProxyRoute::error_page`].
    Config(String),
    /// The page is fetched from a service. Only Traefik labels select this source.
    Service(PageService),
}

/// The service of Traefik's `errors` middleware, from which the proxy fetches each error page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageService {
    pub service_id: ServiceId,
    pub port: u16,
    /// The path and the query. `{status}`, `{originalStatus}` and `{url}` are filled in.
    pub path: String,
    /// Status rewrites. A response status within a pair's range is replaced by that pair's status
    /// before the response is sent to the client.
    pub rewrites: Vec<(StatusRange, u16)>,
    /// If this stage is after authentication, no error page is fetched for requests that
    /// authentication rejects.
    pub stage: Stage,
    /// No error page is fetched for clients outside the route's allowed addresses.
    pub skips_strangers: bool,
}

/// The statuses from `first` to `last`, inclusive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusRange {
    pub first: u16,
    pub last: u16,
}

/// The error for a string that is not a valid [`StatusRange`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{0}`: expected a status such as 404, or a range such as 500-599")]
pub struct NoStatusRange(String);

/// Whether this is a framing or connection header, which routes are not allowed to set in a
/// request.
pub fn is_framing_header(name: &str) -> bool {
    FRAMING_HEADERS.iter().any(|framing| framing.eq_ignore_ascii_case(name))
}

/// Whether the text can be the name of a header, a method or a cookie (RFC 9110, section 5.6.2).
pub fn is_token(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
    !text.is_empty() && text.bytes().all(is_allowed)
}

/// Whether the text is `HOST[:PORT]`, with a name or an address.
pub fn is_authority(text: &str) -> bool {
    let is_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
    let with_port = text.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let host = with_port.map_or(text, |(host, _)| host);
    match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
        Some(address) => address.parse::<std::net::Ipv6Addr>().is_ok(),
        None => !host.is_empty() && host.bytes().all(is_name),
    }
}

impl RequestHeader {
    /// Whether this is the `Host` header, which a route can change but not remove.
    pub fn is_host(&self) -> bool {
        self.name.eq_ignore_ascii_case("host")
    }
}

impl Default for Compression {
    fn default() -> Self {
        Self {
            encodings: vec![Encoding::Zstd, Encoding::Gzip],
            bytes_min: 1_024,
            included_types: Vec::new(),
            excluded_types: Vec::new(),
        }
    }
}

impl Encoding {
    /// The word in `Accept-Encoding` and `Content-Encoding`.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
        }
    }
}

impl RateLimit {
    /// The longest period: 30 days.
    pub const PERIOD_MS_MAX: u64 = 30 * 24 * 3_600_000;
}

impl ErrorPages {
    /// Whether a response with this status gets the page.
    pub fn covers(&self, status: u16) -> bool {
        let by_default = self.statuses.is_empty() && StatusRange::GATEWAY.contains(status);
        status >= 400 && (by_default || self.statuses.iter().any(|range| range.contains(status)))
    }

    /// Returns the config's name, if the error page comes from a config.
    pub fn config(&self) -> Option<&str> {
        match &self.source {
            PageSource::Config(name) => Some(name),
            PageSource::Service(_) => None,
        }
    }

    /// Returns the service, if the error page is fetched from a service.
    pub const fn service(&self) -> Option<&PageService> {
        match &self.source {
            PageSource::Config(_) => None,
            PageSource::Service(service) => Some(service),
        }
    }
}

impl StatusRange {
    /// The statuses that a proxy returns when no task responds.
    pub const GATEWAY: Self = Self { first: 502, last: 504 };

    /// Whether the status is in the range.
    pub const fn contains(self, status: u16) -> bool {
        self.first <= status && status <= self.last
    }
}

impl FromStr for StatusRange {
    type Err = NoStatusRange;

    fn from_str(text: &str) -> Result<Self, NoStatusRange> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let ends = first.parse().ok().zip(last.parse().ok());
        let range = ends.map(|(first, last)| Self { first, last });
        range
            .filter(|range| range.first <= range.last)
            .ok_or_else(|| NoStatusRange(text.escape_debug().to_string()))
    }
}

impl fmt::Display for StatusRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}
