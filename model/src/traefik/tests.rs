//! Labels as people write them, and the routes that they come to.

use super::*;
use crate::route::RouteOptions;

/// Each line is a label. `r.`, `s.` and `m.` stand for the beginnings of routers, services and middlewares.
fn translated(lines: &str) -> Translation {
    let label = |line: &str| {
        let (name, value) = line.trim().split_once('=').unwrap();
        let name = match name.split_once('.') {
            Some(("r", rest)) => format!("traefik.http.routers.{rest}"),
            Some(("s", rest)) => format!("traefik.http.services.{rest}"),
            Some(("m", rest)) => format!("traefik.http.middlewares.{rest}"),
            _ => format!("traefik.{name}"),
        };
        (name, value.to_owned())
    };
    let lines = format!("s.app.loadbalancer.server.port=80\n{lines}");
    routes(&ServiceSpec { labels: lines.lines().map(label).collect(), ..ServiceSpec::default() })
}

/// `note` is a part of the notes, or empty if there must be none.
#[track_caller]
fn check(lines: &str, keys: &str, note: &str) {
    let Translation { routes, notes } = translated(lines);
    assert_eq!(
        Vec::from_iter(routes.iter().map(|it| it.key.to_string())).join(" "),
        keys,
        "{notes:?}"
    );
    assert!(notes.join("\n").contains(note) && notes.is_empty() == note.is_empty(), "{notes:?}");
}

fn options(middleware: &str) -> RouteOptions {
    let router = "r.a.rule=Host(`www.a.io`) && PathPrefix(`/api`)\nr.a.middlewares=x@swarm";
    let Translation { mut routes, notes } = translated(&format!("{router}\n{middleware}"));
    assert_eq!(notes, Vec::<String>::new());
    routes.remove(0).options
}

#[test]
fn rules_become_keys() {
    check("r.a.rule=Host(`A.io`)", "a.io", "");
    check("r.a.rule=Host(`a.io`,\"b.io\")", "a.io b.io", "");
    check("r.a.rule=(Host(`a.io`) || Host(`b.io`)) && PathPrefix(`/x/`)", "a.io/x b.io/x", "");
    check("r.a.rule=Host(`a.io`) || Host(`b.io`) && PathPrefix(`/x`)", "a.io b.io/x", "");
    check("r.a.rule=Host(`a.io`)\nenable=false", "", "");
    check("r.a.rule=Host(`a.io`) && !PathPrefix(`/x`)", "", "routers.a.rule");
    check("r.a.rule=PathPrefix(`/x`)", "", "needs a `Host`");
    check(&format!("r.a.rule={}", "(".repeat(9_000)), "", "expected a rule");
    check("r.a.rule=Host(`a.io`)\ntcp.routers.b.rule=HostSNI(`*`)", "a.io", "tcp.routers.b.rule");
}

#[test]
fn twin_for_plain_http_needs_no_middleware_of_the_deleted_traefik() {
    let lines = "r.a.rule=Host(`a.io`)
        r.a.entrypoints=http
        r.a.middlewares=https-redirect
        r.b.rule=Host(`a.io`)
        r.b.tls.certresolver=le
        docker.network=public";
    check(lines, "a.io", "");
    assert_eq!(translated(lines).routes[0].options.tls, RouteTls::Required);
    let plain = translated("r.a.rule=Host(`a.io`)\nr.a.entrypoints=web");
    assert_eq!(plain.routes[0].options.tls, RouteTls::Off);
}

#[test]
fn guard_that_is_not_honoured_closes_every_route_of_the_service() {
    let site = "r.all.rule=Host(`a.io`)\nr.admin.rule=Host(`a.io`) && PathPrefix(`/admin`)";
    for (guard, named) in [
        ("r.admin.middlewares=sso@file", "`sso@file` is not defined"),
        ("r.admin.middlewares=x\nm.x.basicauth.usersfile=/users", "usersfile"),
        ("r.admin.middlewares=x\nm.x.basicauth.users=", "no user"),
        ("r.admin.middlewares=x\nm.x.basicauth.realm=r", "no user"),
        ("r.admin.middlewares=x\nm.x.digestauth.users=a:b:c", "digestauth"),
        ("r.admin.middlewares=x\nm.x.plugin.oidc.on=true", "plugin"),
        (
            "r.admin.middlewares=x\nm.x.forwardauth.address=https://sso.io",
            "a service of the cluster",
        ),
        ("r.admin.middlewares=x,y\nm.x.basicauth.users=a:b\nm.y.basicauth.users=c:d", "repeats"),
        ("r.admin.middlewares=x\nm.x.chain.middlewares=x", "more than 16"),
        ("r.admin.tls.options=clients@file", "tls.options"),
        ("r.admin.entrypoints=lan", "entrypoints"),
        ("r.all.middlewares=x\nm.x.basicauth.users=a:b\nr.all.priority=999", "priority"),
    ] {
        check(&format!("{site}\n{guard}"), "", named);
    }
    check(&format!("{site}\nr.admin.service=api@internal"), "a.io", "`admin` is left out");
    check(
        &format!("{site}\nr.all.middlewares=x\nm.x.compress=true"),
        "a.io a.io/admin",
        "compress",
    );
}

#[test]
fn middlewares_become_options() {
    assert!(options("m.x.stripPrefix.prefixes=/b,/api").strip_prefix);
    let chained = options("m.x.chain.middlewares=y\nm.y.basicauth.users=a:1, b:2");
    assert_eq!((chained.users, chained.partial_segment), (vec!["a:1".into(), "b:2".into()], true));
    assert_eq!(options("m.x.ipwhitelist.sourcerange=10.0.0.0/8, ::1").allow.len(), 2);
    assert_eq!(options("m.x.buffering.maxRequestBodyBytes=9").body_bytes_max, Some(9));
    let auth = options("m.x.forwardauth.address=http://sso:9091?rd=1").forward_auth.unwrap();
    assert_eq!((&*auth.service, auth.port, &*auth.path), ("sso", 9091, "/?rd=1"));
    let headers = options("m.x.headers.stsSeconds=5\nm.x.headers.stsPreload=true").response_headers;
    assert_eq!(headers, [("strict-transport-security".into(), "max-age=5; preload".into())]);
    let redirect = |from, to| {
        let lines = format!("m.x.redirectregex.regex={from}\nm.x.redirectregex.replacement={to}");
        options(&lines).redirect.map(|host| host.to_string())
    };
    assert_eq!(redirect(r"^https?://www\.(.+)", "https://${1}").unwrap(), "a.io");
    assert_eq!(redirect(r"^https://www\.a\.io/(.*)", "https://b.io/$1").unwrap(), "b.io");
    assert_eq!(redirect(r"^https://c\.io/(.*)", "https://b.io/$1"), None);
}
