//! The settings of the Traefik instance that the cluster replaces, and the reports that users get
//! about its labels.
//!
//! The crate `shoal-traefik` reads the labels. See docs/reference/traefik.md.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// The Traefik settings that determine which routes its labels open.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct TraefikSettings {
    /// Whether the operator has reviewed the list of routes that the labels expose. This is false
    /// in a cluster that has been reading labels since 0.1.0. Until the review, such a cluster
    /// exposes only the routes that 0.1.0 exposed.
    pub is_reviewed: bool,
    /// Whether a service is exposed even without the label `traefik.enable`.
    pub exposed_by_default: bool,
    /// Each is `NAME=VALUE`. If this list is not empty, only services that have one of these labels
    /// are public.
    pub public_labels: Vec<String>,
    /// Unknown labels that are safe to ignore, because they don't restrict access. Each is `NAME`,
    /// `NAME=VALUE` or `PREFIX*`.
    pub harmless_labels: Vec<String>,
    /// Traefik entry points by name. They extend or override the default entry points.
    pub entry_points: BTreeMap<String, EntryPoint>,
    /// The names of the configs that hold the files of Traefik's file provider.
    pub configs: Vec<String>,
}

/// From where a Traefik entry point was reachable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryPoint {
    /// The internet, on port 80.
    Http,
    /// The internet, on port 443.
    Https,
    /// Not reachable from the internet.
    Private,
}

/// The result of translating one alternative of a router's rule.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LabelRoute {
    /// The route as `HOST[/PATH]`. The host is `*` if the rule contains no host that is valid for a
    /// route.
    pub name: String,
    /// The name of the service whose labels define the router, or of the config that defines it.
    pub source: String,
    pub router: String,
    pub state: LabelRouteState,
    /// The target and access controls of an open route, or the reason why the route is closed. It
    /// never contains a password hash.
    pub detail: String,
}

/// Whether a [`LabelRoute`] is served.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LabelRouteState {
    Open,
    /// Open only because version 0.1.0 opened it. It closes once [`TraefikSettings::is_reviewed`]
    /// is set.
    Unreviewed,
    /// Closed, and Traefik probably did not serve it to the internet either.
    KeptBack,
    /// Not served, because Shoal can't implement what the labels specify.
    Closed,
}

impl EntryPoint {
    /// Every kind.
    pub const ALL: [Self; 3] = [Self::Http, Self::Https, Self::Private];

    /// Returns the name used in the API.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
            Self::Private => "private",
        }
    }
}

impl LabelRouteState {
    /// Whether requests are served.
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Open | Self::Unreviewed)
    }
}

impl fmt::Display for LabelRoute {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, source, router, detail, .. } = self;
        let state = if self.state.is_open() { "open" } else { "closed" };
        write!(f, "route `{name}` of router `{router}` in `{source}` is {state}: {detail}")
    }
}

/// The part of a label name after `traefik.`. The prefix is matched case-insensitively, as in
/// Traefik.
pub fn label_key(name: &str) -> Option<&str> {
    let (root, key) = name.split_once('.')?;
    root.eq_ignore_ascii_case("traefik").then_some(key)
}
