//! Routes: which requests from the internet go to which service. See docs/reference/routes.md.
//!
//! This module contains the types that users declare. [`crate::route::proxy`] contains the types
//! that are sent to the proxies.

pub mod failed_requests;
pub mod options;
pub mod path_pattern;
pub mod probe;
pub mod proxy;
pub mod reachability;
pub mod request_counts;
pub mod traefik;
pub mod traffic_poll;

use crate::codec::{Added, Setting};
use crate::route::options::{Compression, Cors, ErrorPages, PageService, RateLimit, RequestHeader};
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

/// Maximum number of routes of one service.
pub const ROUTES_PER_SERVICE_MAX: usize = 100;
/// The maximum size of a config that a route uses as a [page](RouteOptions::page_configs).
pub const PAGE_BYTES_MAX: usize = 64 << 10;
/// The longest name in DNS (RFC 1035).
const HOST_BYTES_MAX: usize = 253;
const LABEL_BYTES_MAX: usize = 63;
const PATH_BYTES_MAX: usize = 1_024;

/// A host name in lower case without a final dot. It may begin with `*.`, which stands for exactly
/// one label.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Host(String);

/// A path that matches itself and everything below it, by whole segments: `/api` matches `/api/a`
/// but not `/apis`. It begins with a slash, and only `/` ends with one.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PathPrefix(String);

/// The requests that a route matches. No two routes in a cluster have the same key.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct RouteKey {
    pub host: Host,
    pub path: PathPrefix,
    #[serde(default, with = "Added::<9, 140>")]
    pub only: Narrowing,
}

/// Restricts which requests for a host and path a route matches. The default matches all. Only
/// Traefik labels set this, and only once every proxy can decode it.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
pub struct Narrowing {
    /// The path ends with a slash: `/api/` does not match `/api`.
    pub has_final_slash: bool,
    /// Whether only the exact path matches, and no path below it.
    pub is_exact: bool,
    /// Only these clients match. Other clients fall through to the next route.
    pub clients: Option<IpNet>,
    /// These clients don't match.
    pub except_clients: Vec<IpNet>,
    /// Distinguishes a plain HTTP route from its HTTPS counterpart, if both exist.
    pub is_plain_twin: bool,
}

/// The priority of a route from Traefik labels. Among the matching routes, the one with the highest
/// priority gets the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename = "Rank")]
pub struct Priority {
    /// The route applies only to connections without TLS, for which it takes precedence over HTTPS
    /// routes.
    pub is_plain: bool,
    /// The priority of the router.
    pub priority: i64,
    /// Breaks ties between equal priorities: the stricter route comes first. Traefik leaves that
    /// order undefined.
    pub strictness: u8,
}

/// The options of a route that only Traefik's labels can set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LabelOptions {
    /// The route's priority. If `None`, the route with the longest matching prefix wins.
    pub rank: Option<Priority>,
    /// The header `Authorization` is removed after basic authentication.
    pub removes_authorization: bool,
    /// The stack that is searched first for the service of [`RouteOptions::forward_auth`], instead
    /// of the route's own stack. An empty name means that no stack is searched.
    pub auth_stack: Option<String>,
    /// The first of these redirects that changes the request's URL is used as the response.
    pub redirects: Vec<RegexRedirect>,
}

/// Traefik's middleware `redirectregex`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegexRedirect {
    /// The regular expression, which is searched for in the request's whole URL.
    pub regex: String,
    /// The text that replaces the match. It may name the capture groups of `regex`, as in `${1}`.
    pub replacement: String,
    pub is_permanent: bool,
}

impl RegexRedirect {
    /// The maximum memory of a compiled regular expression, in bytes.
    pub const COMPILED_BYTES_MAX: usize = 256 << 10;
}

/// One route of a service, as the user declares it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteSpec {
    pub key: RouteKey,
    /// The task port that requests are forwarded to. Unused if the route
    /// [redirects](RouteOptions::redirect). If 0, no request is forwarded to a task.
    pub port: u16,
    pub options: RouteOptions,
    /// The name of a secret in the format of `htpasswd`. Requests need the name and the password of
    /// one of the users in its newest version.
    pub basic_auth: Option<String>,
}

/// The cluster-wide settings that are sent to the proxies.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ProxySettings {
    /// Peers whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<IpNet>,
    /// Connections of [`Self::trusted_proxies`] begin with a header of the PROXY protocol, version
    /// 1 or 2.
    pub proxy_protocol: bool,
    /// Each request is written to the access log.
    pub access_log: bool,
}

/// The route settings that are passed to a proxy unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RouteOptions {
    /// The task sees the path without the prefix, and the prefix in `X-Forwarded-Prefix`.
    pub strip_prefix: bool,
    /// The prefix may end within a segment, as in Traefik: `/admin` also matches `/admin.php`. Only
    /// Traefik labels set this, so that access control covers the same requests in Shoal as it did
    /// in Traefik.
    pub partial_segment: bool,
    pub protocol: BackendProtocol,
    pub tls: RouteTls,
    /// The clients that may use the route; empty: all.
    pub allow: Vec<IpNet>,
    /// Inline `htpasswd` lines, as Traefik labels provide them. They are treated like the lines of
    /// [`RouteSpec::basic_auth`].
    pub users: Vec<String>,
    pub forward_auth: Option<ForwardAuth>,
    /// Names and values that are set in every response. An empty value removes the header.
    pub response_headers: Vec<(String, String)>,
    /// The name of a cookie that keeps a client with one task.
    pub sticky_cookie: Option<String>,
    /// A larger request body is refused with status 413.
    pub body_bytes_max: Option<u64>,
    /// Every request is redirected to the same path on this host, over HTTPS, with status 308.
    pub redirect: Option<Host>,
    #[serde(default, with = "Added::<9, 141>")]
    pub labels: LabelOptions,
    /// The name of a config that contains HTML. Its newest version is the body of the 503 response
    /// while the service is scaled to zero. Proxies receive the page instead of the name.
    #[serde(default, with = "Setting::<9, 281>")]
    pub stopped_page: Option<String>,
    #[serde(default, with = "Setting::<9, 450>")]
    pub request_headers: Vec<RequestHeader>,
    #[serde(default, with = "Setting::<9, 451>")]
    pub cors: Option<Cors>,
    #[serde(default, with = "Setting::<9, 452>")]
    pub compression: Option<Compression>,
    /// A request has to be within all of these rate limits. Only Traefik's labels give more than
    /// one.
    #[serde(default, with = "Setting::<9, 453>")]
    pub rate_limits: Vec<RateLimit>,
    /// The proxy uses TLS for its [`Self::protocol`] connections to the tasks.
    #[serde(default, with = "Setting::<9, 454>")]
    pub task_tls: bool,
    #[serde(default, with = "Setting::<9, 455>")]
    pub error_pages: Option<ErrorPages>,
    /// Request paths may contain tokens, so they are omitted from all records, logs and conditions.
    #[serde(default, with = "Setting::<10, 840>")]
    pub hides_paths: bool,
}

impl RouteOptions {
    /// The names of the configs that the route shows as pages.
    pub fn page_configs(&self) -> impl Iterator<Item = &str> {
        let for_errors = self.error_pages.as_ref().and_then(ErrorPages::config);
        self.stopped_page.as_deref().into_iter().chain(for_errors)
    }

    /// The service that generates the route's error pages.
    pub fn page_service(&self) -> Option<&PageService> {
        self.error_pages.as_ref()?.service()
    }
}

/// How the proxy speaks to the tasks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum BackendProtocol {
    /// HTTP/1.1, and HTTP/2 for requests whose content type is gRPC's.
    #[default]
    Http,
    /// HTTP/2 for all requests.
    H2c,
}

/// How a route handles HTTP on port 80 and HTTPS on port 443.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum RouteTls {
    /// HTTPS is served, and HTTP is redirected to it.
    #[default]
    Required,
    /// Only HTTP is served and no certificate is ordered. This is for use behind a load balancer
    /// that terminates TLS.
    Off,
}

/// A server that authenticates each request. A 2xx response admits the request, and any other
/// response is returned to the client.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForwardAuth {
    /// The name of a service of the cluster. It is reached by plain HTTP, through the mesh.
    pub service: String,
    pub port: u16,
    /// The path and the query of the request to the authentication service.
    pub path: String,
    /// Headers of the answer that are passed on to the task. The client's own headers of these
    /// names are dropped.
    pub copy_headers: Vec<String>,
}

/// The error for a host or a path that is not valid in a route.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    #[error(
        "`{0}` is not a host name: use letters, digits, `-` and `.`, as in `shop.example.com` or \
         `*.example.com`, and write an international name with `xn--`"
    )]
    Host(String),
    #[error(
        "`{0}` is not a path prefix: begin with `/`, and use no empty, `.` or `..` segment, and \
         only letters, digits and `-._~@+`"
    )]
    Path(String),
}

impl Host {
    /// The name, with the `*.` of a wildcard.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the name begins with `*.`.
    pub fn is_wildcard(&self) -> bool {
        self.0.starts_with("*.")
    }
}

impl FromStr for Host {
    type Err = RouteError;

    fn from_str(text: &str) -> Result<Self, RouteError> {
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        let rest = name.strip_prefix("*.").unwrap_or(&name);
        let is_label = |label: &str| {
            (1..=LABEL_BYTES_MAX).contains(&label.len())
                && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
                && !label.starts_with('-')
                && !label.ends_with('-')
        };
        // A name whose last label is all digits is an IP address, which TLS clients don't send as a
        // server name.
        let is_address = rest.rsplit('.').next().is_some_and(|top| top.parse::<u64>().is_ok());
        let is_valid = name.len() <= HOST_BYTES_MAX && rest.split('.').all(is_label) && !is_address;
        if is_valid { Ok(Self(name)) } else { Err(RouteError::Host(text.to_owned())) }
    }
}

impl PathPrefix {
    /// The path, with its first slash.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the prefix matches every path.
    pub fn is_root(&self) -> bool {
        self.0 == "/"
    }
}

impl Default for PathPrefix {
    fn default() -> Self {
        Self("/".to_owned())
    }
}

impl FromStr for PathPrefix {
    type Err = RouteError;

    fn from_str(text: &str) -> Result<Self, RouteError> {
        if text.is_empty() || text == "/" {
            return Ok(Self::default());
        }
        let path = text.strip_suffix('/').unwrap_or(text);
        let is_segment = |segment: &str| {
            !matches!(segment, "" | "." | "..")
                && segment
                    .bytes()
                    .all(|byte| byte.is_ascii_alphanumeric() || b"-._~@+".contains(&byte))
        };
        let is_valid = path.len() <= PATH_BYTES_MAX
            && path.strip_prefix('/').is_some_and(|rest| rest.split('/').all(is_segment));
        if is_valid { Ok(Self(path.to_owned())) } else { Err(RouteError::Path(text.to_owned())) }
    }
}

impl RouteKey {
    /// Creates the key that matches all requests for the host and the path. It sorts before the
    /// keys with further restrictions.
    pub fn new(host: Host, path: PathPrefix) -> Self {
        Self { host, path, only: Narrowing::default() }
    }
}

impl FromStr for RouteKey {
    type Err = RouteError;

    /// Reads `HOST[/PATH]`.
    fn from_str(text: &str) -> Result<Self, RouteError> {
        let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
        Ok(Self::new(host.parse()?, path.parse()?))
    }
}

impl RouteSpec {
    /// A route without options.
    pub fn new(key: RouteKey, port: u16) -> Self {
        Self { key, port, options: RouteOptions::default(), basic_auth: None }
    }

    /// The port at which tasks get the route's requests. `None` if the proxy answers all of them
    /// itself.
    pub fn task_port(&self) -> Option<u16> {
        (self.port != 0 && self.options.redirect.is_none()).then_some(self.port)
    }

    /// A route that refuses every request, so that no other route serves them. It allows only an
    /// address that no client has, which the proxies of every version understand.
    pub fn closed(key: RouteKey) -> Self {
        let nobody = IpNet::from(IpAddr::from(Ipv4Addr::BROADCAST));
        let options = RouteOptions { allow: vec![nobody], ..RouteOptions::default() };
        Self { options, ..Self::new(key, 0) }
    }

    /// Whether tasks answer the route's requests.
    pub const fn leads_to_tasks(&self) -> bool {
        self.port != 0 && self.options.redirect.is_none()
    }

    /// Whether the route neither leads to a task nor redirects.
    pub fn is_closed(&self) -> bool {
        let options = &self.options;
        self.port == 0 && options.redirect.is_none() && options.labels.redirects.is_empty()
    }
}

impl fmt::Display for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

/// Formats as `HOST[/PATH]`. A key with further restrictions looks like
/// `http://HOST/PATH$[from BLOCK][not from BLOCK]`.
impl fmt::Display for RouteKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let only = &self.only;
        let scheme = if only.is_plain_twin { "http://" } else { "" };
        let path = if self.path.is_root() { "" } else { self.path.as_str() };
        let slash = if only.has_final_slash { "/" } else { "" };
        let end = if only.is_exact { "$" } else { "" };
        write!(f, "{scheme}{}{path}{slash}{end}", self.host)?;
        only.clients.iter().try_for_each(|block| write!(f, "[from {block}]"))?;
        only.except_clients.iter().try_for_each(|block| write!(f, "[not from {block}]"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_one_form() {
        let key = |text: &str| text.parse::<RouteKey>().map(|key| key.to_string()).ok();
        assert_eq!(key("Shop.Example.com./").as_deref(), Some("shop.example.com"));
        assert_eq!(key("*.a.test/api/v1/").as_deref(), Some("*.a.test/api/v1"));
        for bad in ["", "*", "a.*.b", "a..b", "-a.b", "a_b.c", "1.2.3.4", "a//", "a/../b", "a/%2f"]
        {
            assert_eq!(key(bad), None, "{bad}");
        }
    }
}
