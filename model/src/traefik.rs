//! Reads Traefik's labels as routes. See docs/reference/traefik.md.
//!
//! *Invariant:* no request reaches a service with less protection than its labels ask for. A router that can't be
//! honoured is left out. If it may have guarded something, the service gets no route at all, since another of its
//! routes could serve the same requests.

mod middleware;
mod rule;
mod section;
#[cfg(test)]
mod tests;

use crate::ServiceSpec;
use crate::route::{BackendProtocol, ROUTES_PER_SERVICE_MAX, RouteKey, RouteSpec, RouteTls};
use section::{Label, Section, local_name};
use std::collections::{BTreeMap, BTreeSet};

/// Middlewares of one router, with those of its chains. This also ends a chain that contains itself.
const MIDDLEWARES_MAX: usize = 16;
/// Bytes of all of a service's labels for Traefik. Each route may repeat most of them.
const LABELS_BYTES_MAX: usize = 16 << 10;
/// The usual names of ports 80 and 443. An entry point of another name may be one that the internet can't reach.
const PLAIN_ENTRY_POINTS: [&str; 3] = ["web", "http", "insecure"];
const TLS_ENTRY_POINTS: [&str; 5] = ["websecure", "web-secure", "web-secured", "https", "secure"];
/// Labels that tell Traefik how to find the tasks, which the cluster knows.
const NEEDLESS: [&str; 4] = ["enable", "docker.", "swarm.", "constraint"];

/// What a service's labels come to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Translation {
    /// Sorted by key. Their options are as the user wrote them, and still have to be validated.
    pub routes: Vec<RouteSpec>,
    /// A sentence for each label that is not honoured.
    pub notes: Vec<String>,
}

#[derive(Default)]
struct Sections<'a> {
    routers: BTreeMap<String, Section<'a>>,
    services: BTreeMap<String, Section<'a>>,
    middlewares: BTreeMap<String, Section<'a>>,
}

/// The routes of the labels of a service and of its containers. Those of the service win.
pub fn routes(spec: &ServiceSpec) -> Translation {
    let labels = spec.task.container.labels.iter().chain(&spec.labels);
    let labels: Section<'_> = labels
        .filter_map(|(name, value)| {
            let key = name.strip_prefix("traefik.")?.to_ascii_lowercase();
            Some((key, Label { name, value: value.trim() }))
        })
        .collect();
    if labels.get("enable").is_some_and(|it| !it.is_on()) {
        return Translation::default();
    }
    let mut notes = Vec::new();
    let routes = translate(labels, &mut notes).unwrap_or_else(|why| {
        notes.push(format!("{why}; no route of this service's labels is opened"));
        Vec::new()
    });
    Translation { routes, notes: BTreeSet::from_iter(notes).into_iter().collect() }
}

fn translate(labels: Section<'_>, notes: &mut Vec<String>) -> Result<Vec<RouteSpec>, String> {
    if labels.values().map(|it| it.name.len() + it.value.len()).sum::<usize>() > LABELS_BYTES_MAX {
        return Err(format!("the labels `traefik.*` have more than {LABELS_BYTES_MAX} bytes"));
    }
    let sections = Sections::of(labels, notes);
    let mut routers = Vec::from_iter(&sections.routers);
    // Routers with TLS come first. Their twins for plain HTTP only redirect, which every route does by itself.
    routers.sort_by_key(|(_, router)| !has_tls(router));
    let (mut routes, mut with_tls) = (BTreeMap::<RouteKey, RouteSpec>::new(), BTreeSet::new());
    for (name, router) in routers {
        let rule = router.get("rule").ok_or_else(|| format!("router `{name}` has no `rule`"));
        let keys = rule.and_then(|rule| rule::keys(rule.value).map_err(|why| rule.says(why)));
        let made = keys.and_then(|mut keys| {
            match has_tls(router) {
                true => with_tls.extend(keys.iter().map(|(key, _)| key.clone())),
                false => keys.retain(|(key, _)| !with_tls.contains(key)),
            }
            let each = keys.into_iter().map(|key| sections.route(router, key, notes));
            each.collect::<Result<Vec<_>, _>>()
        });
        let may_guard = router.keys().any(|key| key == "middlewares" || key == "tls.options")
            || entry_points(router).is_err();
        let made = match made {
            Err(why) if !may_guard => {
                notes.push(format!("{why}; router `{name}` is left out"));
                continue;
            }
            made => made?,
        };
        for route in made {
            let key = route.key.clone();
            if routes.insert(key.clone(), route.clone()).is_some_and(|other| other != route) {
                return Err(format!("router `{name}` and another one both claim `{key}`"));
            }
        }
        if routes.len() > ROUTES_PER_SERVICE_MAX {
            return Err(format!("the labels make more than {ROUTES_PER_SERVICE_MAX} routes"));
        }
    }
    Ok(routes.into_values().collect())
}

impl<'a> Sections<'a> {
    fn of(labels: Section<'a>, notes: &mut Vec<String>) -> Self {
        let mut sections = Self::default();
        for (key, label) in labels {
            let (kind, name, rest) = match key.splitn(4, '.').collect::<Vec<_>>()[..] {
                ["http", "routers", name, rest] => (&mut sections.routers, name, rest),
                ["http", "services", name, rest] => (&mut sections.services, name, rest),
                ["http", "middlewares", name, rest] => (&mut sections.middlewares, name, rest),
                _ if NEEDLESS.iter().any(|start| key.starts_with(start)) => continue,
                _ => {
                    notes.push(label.says("only the HTTP labels of Traefik 2 and 3 are read"));
                    continue;
                }
            };
            kind.entry(name.to_owned()).or_default().insert(rest.to_owned(), label);
        }
        sections
    }

    fn route(
        &self,
        router: &Section<'a>,
        (key, partial_segment): (RouteKey, bool),
        notes: &mut Vec<String>,
    ) -> Result<RouteSpec, String> {
        let mut route = RouteSpec::new(key, 0);
        route.options.partial_segment = partial_segment;
        if entry_points(router)? == Some(RouteTls::Off) && !has_tls(router) {
            route.options.tls = RouteTls::Off;
        }
        for middleware in self.middlewares_of(router)? {
            middleware::apply(middleware, &mut route, notes)?;
        }
        for (key, label) in router {
            match key.as_str() {
                "rule" | "service" | "middlewares" | "entrypoints" | "tls" | "tls.certresolver" => {
                }
                // The options of TLS may ask for certificates of clients.
                "tls.options" if label.value != "default" => {
                    return Err(label.says("it is not supported"));
                }
                "priority" if self.is_outranked(router, &route) => {
                    return Err(
                        label.says("the longest prefix wins, and would go around this guard")
                    );
                }
                _ => notes.push(label.says("it has no effect")),
            }
        }
        if route.options.redirect.is_none() {
            self.lead_to_service(router, &mut route, notes)?;
        }
        Ok(route)
    }

    /// Whether a guarded route would lose requests to a longer prefix, which Traefik ranks below it.
    fn is_outranked(&self, router: &Section<'a>, route: &RouteSpec) -> bool {
        let priority = |router: &Section<'_>| {
            let given = router.get("priority").and_then(|it| it.value.parse::<i64>().ok());
            given.filter(|it| *it != 0).or_else(|| router.get("rule")?.value.len().try_into().ok())
        };
        let is_below = |key: &RouteKey| {
            key.host == route.key.host
                && key.path != route.key.path
                && key.path.as_str().starts_with(route.key.path.as_str())
        };
        let lower = self.routers.values().filter(|other| priority(other) < priority(router));
        let keys = lower.filter_map(|other| rule::keys(other.get("rule")?.value).ok());
        middleware::is_guarded(&route.options) && keys.flatten().any(|(key, _)| is_below(&key))
    }

    fn middlewares_of(&self, router: &Section<'a>) -> Result<Vec<&Section<'a>>, String> {
        let (mut lists, mut found) = (Vec::from_iter(router.get("middlewares")), Vec::new());
        while let Some(list) = lists.pop() {
            for name in list.items() {
                let way = "is not defined by this service's labels: copy its labels here";
                let middleware = self.middlewares.get(&local_name(name));
                let middleware = middleware.ok_or_else(|| list.says(format!("`{name}` {way}")))?;
                lists.extend(middleware.get("chain.middlewares"));
                found.push(middleware);
                if found.len() > MIDDLEWARES_MAX {
                    return Err(list.says(format!("more than {MIDDLEWARES_MAX} middlewares")));
                }
            }
        }
        Ok(found)
    }

    fn lead_to_service(
        &self,
        router: &Section<'a>,
        route: &mut RouteSpec,
        notes: &mut Vec<String>,
    ) -> Result<(), String> {
        let service = match router.get("service") {
            Some(name) => self.services.get(&local_name(name.value)),
            None => self.services.values().next().filter(|_| self.services.len() == 1),
        };
        let no_port = "the label `traefik.http.services.NAME.loadbalancer.server.port` is missing, \
                       or the router does not name its service";
        for (key, label) in service.ok_or(no_port)? {
            let options = &mut route.options;
            match (key.strip_prefix("loadbalancer.").unwrap_or_default(), label.value) {
                ("server.port", port) => {
                    route.port = port.parse().map_err(|_| label.says("expected a port"))?;
                }
                ("server.scheme", "h2c") => options.protocol = BackendProtocol::H2c,
                ("server.scheme", "http") | ("passhostheader", "true") => {}
                ("server.scheme" | "server.url", _) => {
                    return Err(
                        label.says("tasks are reached by plain HTTP, inside the encrypted mesh")
                    );
                }
                ("sticky.cookie.name", name) => options.sticky_cookie = Some(name.to_owned()),
                (key, _) if key.starts_with("sticky") => {
                    if label.is_on() {
                        options.sticky_cookie.get_or_insert_with(|| "shoal_task".to_owned());
                    }
                }
                _ => notes.push(label.says("it has no effect")),
            }
        }
        if route.port == 0 { Err(no_port.to_owned()) } else { Ok(()) }
    }
}

fn has_tls(router: &Section<'_>) -> bool {
    let asks = router.iter().any(|(key, it)| key.starts_with("tls.") || key == "tls" && it.is_on());
    asks || entry_points(router) == Ok(Some(RouteTls::Required))
}

/// Whether the router listens on port 443, or only on port 80. `None`: it does not say.
fn entry_points(router: &Section<'_>) -> Result<Option<RouteTls>, String> {
    let Some(label) = router.get("entrypoints") else { return Ok(None) };
    let has = |names: &[&str]| label.items().any(|it| names.contains(&local_name(it).as_str()));
    match (has(&TLS_ENTRY_POINTS), has(&PLAIN_ENTRY_POINTS)) {
        (true, _) => Ok(Some(RouteTls::Required)),
        (false, true) => Ok(Some(RouteTls::Off)),
        _ => Err(label.says("write `websecure` or `web` if the whole internet may use the router")),
    }
}
