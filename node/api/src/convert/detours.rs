//! The ways by which a service's own spec leads around the guard of one of its routes. Pure.

use shoal_model::route::{ROUTES_PER_SERVICE_MAX, RouteSpec};
use shoal_model::spec::{PortConfig, Protocol};

/// A warning for each published port and each open route that reaches what a guarded route is meant to keep back.
pub(crate) fn warnings(routes: &[RouteSpec], ports: &[PortConfig]) -> Vec<String> {
    // The leader refuses a spec that has more.
    let routes = &routes[..routes.len().min(ROUTES_PER_SERVICE_MAX)];
    let serving = || routes.iter().filter(|route| route.options.redirect.is_none());
    let mut warnings = Vec::new();
    for guarded in serving().filter(|route| is_guarded(route)) {
        let (key, port) = (&guarded.key, guarded.port);
        if ports.iter().any(|published| opens(published, port)) {
            warnings.push(format!(
                "port {port} is also published, so clients reach it without the guard of route \
                 `{key}`: a route needs no published port"
            ));
        }
        let open = serving().filter(|route| !is_guarded(route) && route.port == port);
        if let Some((open, path)) =
            open.filter_map(|open| Some((open, detour(routes, open, guarded)?))).next()
        {
            let host = &open.key.host;
            let way = if path == open.key.path.as_str() {
                "guard that route too"
            } else {
                "add a guarded route for that path"
            };
            warnings.push(format!(
                "the open route `{}` leads around the guard of `{key}`: the tasks take \
                 `{host}{path}` for the same path; {way}",
                open.key
            ));
        }
    }
    warnings
}

fn is_guarded(route: &RouteSpec) -> bool {
    let options = &route.options;
    route.basic_auth.is_some()
        || options.forward_auth.is_some()
        || !options.users.is_empty()
        || !options.allow.is_empty()
}

/// Whether other machines reach the port `target` of the tasks by this one.
fn opens(published: &PortConfig, target: u16) -> bool {
    let addrs = &published.addrs;
    let is_local = !addrs.is_empty() && addrs.iter().all(|addr| addr.addr().is_loopback());
    published.protocol == Protocol::Tcp && published.target == target && !is_local
}

/// The path of a request to `open` that the tasks get as the one that `guarded` protects.
fn detour(routes: &[RouteSpec], open: &RouteSpec, guarded: &RouteSpec) -> Option<String> {
    let strips = |route: &RouteSpec| route.options.strip_prefix && !route.key.path.is_root();
    let seen = if strips(guarded) { "" } else { guarded.key.path.as_str().trim_end_matches('/') };
    let path = match strips(open) {
        true => format!("{}{seen}", open.key.path.as_str()),
        // An application that has a guarded and an open host tells them apart by their names.
        false if seen.is_empty() => return None,
        false => seen.to_owned(),
    };
    let covers = |route: &&RouteSpec| {
        let rest = path.strip_prefix(route.key.path.as_str().trim_end_matches('/'));
        route.key.host == open.key.host
            && rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let chosen = routes.iter().filter(covers).max_by_key(|route| route.key.path.as_str().len())?;
    (chosen.key == open.key).then_some(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::spec::PublishMode;

    /// Each word is a route. `!` guards it, `-` strips its prefix, and `+` gives it another port.
    fn routes(text: &str) -> Vec<RouteSpec> {
        let route = |word: &str| {
            let key = word.trim_end_matches(['!', '-', '+']).parse().unwrap();
            let mut route = RouteSpec::new(key, if word.contains('+') { 81 } else { 80 });
            route.basic_auth = word.contains('!').then(|| "users".to_owned());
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
        ] {
            let found = warnings(&routes(text), &[]);
            assert_eq!(found.len(), usize::from(way.is_some()), "{text}: {found:?}");
            assert!(way.is_none_or(|way| found[0].contains(&format!("take `{way}`"))), "{found:?}");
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
            warnings(&routes(text), &[port]).len()
        };
        assert_eq!(count("a.test!", 80, &[]), 1);
        assert_eq!(count("a.test!", 80, &["127.0.0.1/32", "192.0.2.1/32"]), 1);
        assert_eq!(count("a.test!", 80, &["127.0.0.1/32"]), 0);
        assert_eq!(count("a.test!", 81, &[]), 0);
        assert_eq!(count("a.test", 80, &[]), 0);
    }
}
