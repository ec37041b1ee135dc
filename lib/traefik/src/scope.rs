//! Collects the names defined by all services and files in a cluster, and resolves the names that
//! routers refer to.

use crate::section::{Label, Section, content};
use crate::source::Definitions;
use shoal_model::ServiceId;
use shoal_model::route::RouteSpec;
use shoal_model::route::traefik::{EntryPoint, TraefikSettings};
use std::collections::BTreeMap;

/// The conventional entry point names. An entry point with any other name may be unreachable from
/// the internet.
const ENTRY_POINTS: [(&[&str], EntryPoint); 3] = [
    (&["web", "http", "insecure"], EntryPoint::Http),
    (&["websecure", "web-secure", "web-secured", "https", "secure"], EntryPoint::Https),
    (&["traefik"], EntryPoint::Private),
];

/// All the input that determines which routes are generated from labels.
#[derive(Debug)]
pub struct Input<'a> {
    pub settings: &'a TraefikSettings,
    /// The services with labels, and the files.
    pub sources: Vec<&'a Definitions>,
    pub own_routes: Vec<OwnRoute<'a>>,
}

/// A route defined directly in a service spec. It replaces any routers for the same host and path.
#[derive(Debug, Clone, Copy)]
pub struct OwnRoute<'a> {
    pub service_id: ServiceId,
    pub service_name: &'a str,
    pub spec: &'a RouteSpec,
}

/// Why a router opens no route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) kind: RefusalKind,
    pub(crate) text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RefusalKind {
    /// Traefik probably did not serve the router either.
    KeptBack,
    Unsupported,
    /// The router conflicts with other routers, or with definitions in other services.
    Conflict,
}

impl Refusal {
    /// Creates a refusal for a label that requires something that routes don't support.
    pub(crate) fn of_label(label: &Label, why: impl std::fmt::Display) -> Self {
        label.says(why).into()
    }

    pub(crate) fn kept_back(text: impl Into<String>) -> Self {
        Self { kind: RefusalKind::KeptBack, text: text.into() }
    }

    pub(crate) fn conflict(text: impl Into<String>) -> Self {
        Self { kind: RefusalKind::Conflict, text: text.into() }
    }
}

impl From<String> for Refusal {
    fn from(text: String) -> Self {
        Self { kind: RefusalKind::Unsupported, text }
    }
}

/// One definition of a name.
#[derive(Clone, Copy)]
pub(crate) struct Definition<'a> {
    pub(crate) source: &'a Definitions,
    pub(crate) section: &'a Section,
}

/// The definitions of each name. Files and labels have separate namespaces: the key's flag is true
/// for names from files.
type Names<'a> = BTreeMap<(bool, &'a str), Vec<Definition<'a>>>;

pub(crate) struct Scope<'a> {
    pub(crate) settings: &'a TraefikSettings,
    routers: Names<'a>,
    services: Names<'a>,
    middlewares: Names<'a>,
    tls_options: Names<'a>,
}

impl<'a> Scope<'a> {
    pub(crate) fn new(input: &Input<'a>) -> Self {
        let names = |objects: fn(&'a Definitions) -> &'a BTreeMap<String, Section>| {
            let mut names = Names::new();
            for &source in &input.sources {
                for (name, section) in objects(source) {
                    let key = (source.id.is_none(), name.as_str());
                    names.entry(key).or_default().push(Definition { source, section });
                }
            }
            names
        };
        Self {
            settings: input.settings,
            routers: names(|source| &source.routers),
            services: names(|source| &source.services),
            middlewares: names(|source| &source.middlewares),
            tls_options: names(|source| &source.tls_options),
        }
    }

    pub(crate) fn entry_point(&self, name: &str) -> Option<EntryPoint> {
        let lower = name.to_ascii_lowercase();
        let usual = ENTRY_POINTS.iter().find(|(names, _)| names.contains(&lower.as_str()));
        self.settings.entry_points.get(name).copied().or(usual.map(|(_, kind)| *kind))
    }

    /// Returns another service that also defines a router with this name.
    pub(crate) fn namesake(
        &self,
        source: &Definitions,
        router: &'a str,
    ) -> Option<&'a Definitions> {
        let all = self.routers.get(&(false, router)).filter(|_| source.id.is_some())?;
        all.iter().map(|found| found.source).find(|other| other.id != source.id)
    }

    /// Resolves a middleware name in the label `list` of `user` to a single definition.
    pub(crate) fn middleware(
        &self,
        user: &Definitions,
        list: &Label,
        name: &'a str,
    ) -> Result<Definition<'a>, Refusal> {
        let all = definitions(&self.middlewares, user, name);
        let Some(chosen) = self.choose(all, user, list, name)? else {
            let way = "define it on a service, or in a config of `--traefik-config`";
            return Err(list.says(format!("middleware `{name}` is not defined: {way}")).into());
        };
        match all.iter().find(|other| !content(other.section).eq(content(chosen.section))) {
            None => Ok(chosen),
            Some(other) => Err(Refusal::conflict(format!(
                "`{}` and `{}` define middleware `{name}` differently: make both the same, or rename one",
                chosen.source.name, other.source.name
            ))),
        }
    }

    /// Returns the definitions of the Traefik service that `user` refers to as `name`.
    pub(crate) fn services(&self, user: &Definitions, name: &'a str) -> &[Definition<'a>] {
        definitions(&self.services, user, name)
    }

    /// Chooses among several definitions of a name. Prefers the one in `user`, the source that
    /// refers to the name, and otherwise one from a service whose labels Traefik is known to have
    /// read.
    pub(crate) fn choose(
        &self,
        all: &[Definition<'a>],
        user: &Definitions,
        label: &Label,
        name: &str,
    ) -> Result<Option<Definition<'a>>, Refusal> {
        let own = all.iter().find(|found| std::ptr::eq(found.source, user));
        let read = || all.iter().find(|found| found.source.doubt(self.settings).is_none());
        match (own.or_else(read), all.first()) {
            (None, Some(first)) => {
                let owner = &first.source.name;
                Err(label
                    .says(format!(
                        "`{name}` is defined by service `{owner}`, whose routes are closed"
                    ))
                    .into())
            }
            (chosen, _) => Ok(chosen.copied()),
        }
    }

    /// Whether the TLS options with this name are known not to request a client certificate.
    pub(crate) fn is_open_tls(&self, user: &Definitions, name: &'a str) -> bool {
        let is_default = matches!(name, "" | "default" | "default@file");
        let all =
            definitions(&self.tls_options, user, if is_default { "default@file" } else { name });
        let mut keys = all.iter().flat_map(|found| found.section.keys());
        (is_default || !all.is_empty()) && !keys.any(|key| key.starts_with("clientauth"))
    }
}

/// Looks up a name. A name without a provider suffix is resolved in the provider of the source that
/// uses it.
fn definitions<'n, 'a>(
    names: &'n Names<'a>,
    user: &Definitions,
    name: &'a str,
) -> &'n [Definition<'a>] {
    let key = match name.split_once('@') {
        None => (user.id.is_none(), name),
        Some((name, "docker" | "swarm")) => (false, name),
        Some((name, "file")) => (true, name),
        Some(_) => return &[],
    };
    names.get(&key).map_or(&[], Vec::as_slice)
}
