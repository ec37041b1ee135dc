//! The daemon's settings for registries: mirrors, insecure registries and proxies. They can change
//! while it runs.

use hyper::Uri;
use hyper::http::uri::{Authority, Scheme};
use ipnet::IpNet;
use shoal_http::Proxies;
use std::str::FromStr;
use tokio::sync::watch;

/// The current [`RegistrySettings`]. Clones share them.
pub type SharedRegistrySettings = watch::Sender<RegistrySettings>;

/// How registries are reached.
#[derive(Debug, Clone, Default)]
pub struct RegistrySettings {
    /// `host[:port]` of registries that need neither TLS nor a valid certificate.
    pub insecure_hosts: Vec<String>,
    /// Registries with an address in one of these subnets count as insecure too.
    pub insecure_subnets: Vec<IpNet>,
    /// The registry mirrors, which are tried in this order before `docker.io`.
    pub mirrors: Vec<Mirror>,
    pub proxies: Proxies,
    /// Maximum number of retries for an interrupted transfer. Defaults to [`crate::RETRIES_MAX`].
    pub retries_max: Option<u32>,
}

/// The text is not a valid registry address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAddress {
    #[error("expected HOST[:PORT] or a subnet such as 10.0.0.0/8")]
    Insecure,
    #[error(
        "invalid mirror: expected http(s)://HOST[:PORT][/PATH], without credentials or a query"
    )]
    Mirror,
}

impl RegistrySettings {
    /// Declares `HOST[:PORT]` or a subnet insecure.
    ///
    /// # Errors
    /// The text is neither.
    pub fn add_insecure(&mut self, text: &str) -> Result<(), InvalidAddress> {
        if let Ok(subnet) = text.parse::<IpNet>() {
            self.insecure_subnets.push(subnet.trunc());
            return Ok(());
        }
        let host = ["http://", "https://"].iter().find_map(|scheme| text.strip_prefix(scheme));
        let host = host.unwrap_or(text).trim_end_matches('/');
        let valid = |name: Authority| name.host() == host || name.port_u16().is_some();
        if host.contains('@') || !host.parse().is_ok_and(valid) {
            return Err(InvalidAddress::Insecure);
        }
        self.insecure_hosts.push(host.to_owned());
        Ok(())
    }

    pub(crate) async fn is_insecure(&self, host: &str) -> bool {
        if self.insecure_hosts.iter().any(|insecure| insecure == host) {
            return true;
        }
        let (false, Ok(host)) = (self.insecure_subnets.is_empty(), host.parse::<Authority>())
        else {
            return false;
        };
        let found = tokio::net::lookup_host((host.host().trim_matches(['[', ']']), 0)).await;
        let mut addresses = found.into_iter().flatten();
        addresses.any(|addr| self.insecure_subnets.iter().any(|net| net.contains(&addr.ip())))
    }
}

/// A registry that holds copies of the images of `docker.io`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mirror {
    pub(crate) scheme: Scheme,
    pub(crate) host: String,
    /// The path prefix before `/v2/`.
    pub(crate) path: String,
}

impl FromStr for Mirror {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let url: Uri = text.parse().map_err(|_| InvalidAddress::Mirror)?;
        let scheme = url.scheme().filter(|scheme| matches!(scheme.as_str(), "http" | "https"));
        match (scheme, url.authority()) {
            (Some(scheme), Some(host)) if !text.contains(['@', '?', '#']) => Ok(Self {
                scheme: scheme.clone(),
                host: host.to_string(),
                path: url.path().trim_end_matches('/').to_owned(),
            }),
            _ => Err(InvalidAddress::Mirror),
        }
    }
}

impl std::fmt::Display for Mirror {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}://{}{}/", self.scheme, self.host, self.path)
    }
}
