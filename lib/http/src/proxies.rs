//! The proxies through which servers are reached.

use crate::address::mask_credentials;
use hyper_util::client::proxy::matcher::Matcher;

/// Overrides for `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY`. An empty value overrides nothing.
#[derive(Clone, Default)]
pub struct Proxies {
    pub http: String,
    pub https: String,
    pub except: String,
}

impl Proxies {
    /// Each value with the name of its environment variable.
    pub fn variables(&self) -> [(&'static str, &str); 3] {
        [("HTTP_PROXY", &self.http), ("HTTPS_PROXY", &self.https), ("NO_PROXY", &self.except)]
    }

    /// Returns the three effective proxy settings, with credentials masked.
    pub fn shown(&self) -> [String; 3] {
        self.effective().map(|url| mask_credentials(&url))
    }

    fn effective(&self) -> [String; 3] {
        self.variables().map(|(name, own)| if own.is_empty() { variable(name) } else { own.into() })
    }

    pub(crate) fn matcher(&self) -> Matcher {
        let [http, https, except] = self.effective();
        Matcher::builder()
            .all(variable("ALL_PROXY"))
            .http(http)
            .https(https)
            .no(except)
            .build_lossy()
    }
}

impl std::fmt::Debug for Proxies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.shown().fmt(f)
    }
}

fn variable(name: &str) -> String {
    let set = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    set(name).or_else(|| set(&name.to_lowercase())).unwrap_or_default()
}
