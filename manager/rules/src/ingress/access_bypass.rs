//! Detects where a service's spec lets clients bypass the access control of one of its routes. Does
//! no I/O.

use shoal_model::ServiceSpec;
use shoal_model::route::RouteSpec;
use shoal_model::spec::{PortConfig, Protocol};
use shoal_store::State;
use std::collections::BTreeSet;

/// The maximum number of warnings about one spec.
const WARNINGS_MAX: usize = 16;

/// Warns about the bypasses that `spec` would add to the service. Routes from Traefik labels count
/// too.
pub fn warnings(state: &State, spec: &ServiceSpec) -> Vec<String> {
    let id = state.id_for(spec);
    let present: Vec<_> = state.routes_of(id).map(|route| route.spec).collect();
    let known = state.service(id).map(|stored| ways(&present, &stored.spec.endpoint.ports));
    let settings = state.traefik_settings().filter(|_| spec.has_traefik_labels());
    let translation = settings.map(|settings| state.translation_with(settings, Some(spec)));
    let labelled = translation.iter().flat_map(|translation| translation.routes_of(id));
    let labelled = labelled.filter(|made| made.closed_by.is_none()).map(|made| &made.spec);
    let routes: Vec<_> = spec.routes.iter().chain(labelled).collect();
    let all = ways(&routes, &spec.endpoint.ports);
    let new = all.iter().filter(|way| known.as_ref().is_none_or(|known| !known.contains(*way)));
    new.take(WARNINGS_MAX).map(|way| format!("in service `{}`, {way}", spec.name)).collect()
}

/// Returns a message for each published port and each route that exposes what a route with access
/// control is meant to protect.
fn ways(routes: &[&RouteSpec], ports: &[PortConfig]) -> BTreeSet<String> {
    let serving = || routes.iter().filter(|route| route.options.redirect.is_none());
    let mut ways = BTreeSet::new();
    for guarded in serving().filter(|route| is_guarded(route)) {
        let key = &guarded.key;
        let port = guarded.port;
        if ports.iter().any(|published| opens(published, port)) {
            ways.insert(format!(
                "port {port} is also published, so clients reach it without the access control of route \
                 `{key}`: a route needs no published port"
            ));
        }
        for other in serving().filter(|other| other.port == port && is_weaker(other, guarded)) {
            let Some(path) = detour(routes, other, guarded) else { continue };
            let advice = if strips(other) || path == other.key.path.as_str() {
                "give that route the same access control"
            } else {
                "add a route with the same access control for that path"
            };
            ways.insert(format!(
                "route `{}` bypasses the access control of `{key}`, because the tasks treat \
                 `{}{path}` as a protected path: {advice}",
                other.key, other.key.host
            ));
        }
    }
    ways
}

fn is_guarded(route: &RouteSpec) -> bool {
    is_weaker(&RouteSpec::new(route.key.clone(), route.port), route)
}

/// Whether `route` may admit a client that `guarded` refuses.
fn is_weaker(route: &RouteSpec, guarded: &RouteSpec) -> bool {
    let own = &route.options;
    let theirs = &guarded.options;
    let has_users = guarded.basic_auth.is_some() || !theirs.users.is_empty();
    let has_same_users = route.basic_auth == guarded.basic_auth && own.users == theirs.users;
    let is_allowed = |block| theirs.allow.iter().any(|allowed| allowed.contains(block));
    let has_same_clients = !own.allow.is_empty() && own.allow.iter().all(is_allowed);
    (has_users && !has_same_users)
        || (theirs.forward_auth.is_some() && own.forward_auth != theirs.forward_auth)
        || (!theirs.allow.is_empty() && !has_same_clients)
}

/// Whether other machines can reach the tasks' port `target` through this published port.
fn opens(published: &PortConfig, target: u16) -> bool {
    let addrs = &published.addrs;
    let is_local = !addrs.is_empty() && addrs.iter().all(|addr| addr.addr().is_loopback());
    published.protocol == Protocol::Tcp && published.target == target && !is_local
}

fn strips(route: &RouteSpec) -> bool {
    route.options.strip_prefix && !route.key.path.is_root()
}

fn is_below(path: &str, prefix: &str) -> bool {
    let rest = path.strip_prefix(prefix.trim_end_matches('/'));
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

/// Returns a request path on `other` that reaches the tasks as a path that `guarded` protects.
fn detour(routes: &[&RouteSpec], other: &RouteSpec, guarded: &RouteSpec) -> Option<String> {
    let seen = if strips(guarded) { "" } else { guarded.key.path.as_str().trim_end_matches('/') };
    let own = other.key.path.as_str();
    let path = match strips(other) {
        true => format!("{own}{seen}"),
        // This is not a bypass: an application with both a protected and an open host can tell them
        // apart by host name.
        false if seen.is_empty() => return None,
        // On the protected host itself, such a route is a deliberate exception.
        false if is_below(own, seen) && other.key.host != guarded.key.host => own.to_owned(),
        false => seen.to_owned(),
    };
    let covering = routes.iter().filter(|route| {
        route.key.host == other.key.host && is_below(&path, route.key.path.as_str())
    });
    let chosen = covering.max_by_key(|route| route.key.path.as_str().len())?;
    (chosen.key == other.key).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::spec::PublishMode;

    /// Parses one route from each word. `!` adds a login, `?` adds allowed addresses, `-` strips
    /// the route's prefix, and `+` uses another port.
    fn routes(text: &str) -> Vec<RouteSpec> {
        let route = |word: &str| {
            let key = word.trim_end_matches(['!', '?', '-', '+']).parse().unwrap();
            let mut route = RouteSpec::new(key, if word.contains('+') { 81 } else { 80 });
            route.basic_auth = word.contains('!').then(|| "users".to_owned());
            route
                .options
                .allow
                .extend(word.contains('?').then(|| "10.0.0.0/8".parse::<ipnet::IpNet>().unwrap()));
            route.options.strip_prefix = word.contains('-');
            route
        };
        text.split(' ').map(route).collect()
    }

    #[test]
    fn an_open_route_that_reaches_a_guarded_path_is_named_with_the_way() {
        for (text, way) in [
            ("a.test a.test/admin!", None),
            ("a.test/admin! a.test/admin/health", None),
            ("a.test/v1- a.test/admin!", Some("a.test/v1/admin")),
            ("a.test/v1-+ a.test/admin!", None),
            ("a.test/v1- a.test/admin! a.test/v1/admin!-+", None),
            ("a.test/v1- a.test/admin!-", Some("a.test/v1")),
            ("a.test! b.test/v1-", Some("b.test/v1")),
            ("a.test a.test/admin! www.a.test", Some("www.a.test/admin")),
            ("a.test admin.a.test!", None),
            ("a.test/admin! b.test/admin/users", Some("b.test/admin/users")),
            ("a.test/admin! a.test/v1!-", None),
            ("a.test/admin! a.test/v1?-", Some("a.test/v1/admin")),
        ] {
            let found = Vec::from_iter(ways(&Vec::from_iter(&routes(text)), &[]));
            assert_eq!(found.len(), usize::from(way.is_some()), "{text}: {found:?}");
            assert!(
                way.is_none_or(|way| found[0].contains(&format!("treat `{way}`"))),
                "{found:?}"
            );
        }
    }

    #[test]
    fn a_port_that_others_reach_beside_a_guarded_route_is_named() {
        let count = |text, target, addrs: &[&str]| {
            let port = PortConfig {
                name: String::new(),
                protocol: Protocol::Tcp,
                target,
                published: 8080,
                mode: PublishMode::Ingress,
                addrs: addrs.iter().map(|addr| addr.parse().unwrap()).collect(),
                allow: Vec::new(),
            };
            ways(&Vec::from_iter(&routes(text)), &[port]).len()
        };
        assert_eq!(count("a.test!", 80, &[]), 1);
        assert_eq!(count("a.test!", 80, &["127.0.0.1/32", "192.0.2.1/32"]), 1);
        assert_eq!(count("a.test!", 80, &["127.0.0.1/32"]), 0);
        assert_eq!(count("a.test!", 81, &[]), 0);
        assert_eq!(count("a.test", 80, &[]), 0);
    }
}
