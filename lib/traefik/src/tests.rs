//! Tests that translate realistic labels and check the resulting routes.
//! node/proxy/tests/outside/traefik.rs tests against Traefik itself.

use super::*;
use shoal_model::route::options::{CountedBy, Stage};
use shoal_model::route::traefik::{EntryPoint, LabelRouteState, TraefikSettings};
use shoal_model::route::{RouteOptions, RouteSpec, RouteTls};
use shoal_model::{Labels, ServiceId, ServiceSpec};

const SITE: &str = "r.all.rule=Host(`a.io`)";
const ADMIN: &str = "r.admin.rule=Host(`a.io`) && PathPrefix(`/admin`)";

#[derive(Default)]
struct Cluster {
    settings: TraefikSettings,
    file: &'static str,
    own_routes: Vec<RouteSpec>,
}

fn reviewed() -> Cluster {
    let settings = TraefikSettings { is_reviewed: true, ..TraefikSettings::default() };
    Cluster { settings, ..Cluster::default() }
}

/// Builds a service spec with Traefik enabled and a port. Each line is a label, and `-NAME` removes
/// one. `r.`, `s.` and `m.` abbreviate the label prefixes of routers, services and middlewares.
fn spec(number: usize, lines: &str) -> ServiceSpec {
    let name = format!("s{number}");
    let mut labels = Labels::new();
    for line in
        format!("enable=true\ns.{name}.loadbalancer.server.port=80\n{}", lines.trim()).lines()
    {
        let Some((key, value)) = line.trim().split_once('=') else {
            labels.remove(&format!("traefik.{}", line.trim().trim_start_matches('-')));
            continue;
        };
        let key = match key.split_once('.') {
            Some(("r", rest)) => format!("http.routers.{rest}"),
            Some(("s", rest)) => format!("http.services.{rest}"),
            Some(("m", rest)) => format!("http.middlewares.{rest}"),
            _ => key.to_owned(),
        };
        labels.insert(format!("traefik.{key}"), value.to_owned());
    }
    ServiceSpec { name, labels, ..ServiceSpec::default() }
}

impl Cluster {
    /// Translates the labels of several services, separated by `---`. The services are named `s0`,
    /// `s1` and so on.
    fn translate(&self, services: &str) -> Translation {
        let source = |(number, lines)| {
            Definitions::of_service(ServiceId::from_bits(number as u128), &spec(number, lines))
        };
        let mut sources = Vec::from_iter(services.split("---").enumerate().filter_map(source));
        sources.push(Definitions::of_file("file", &Labels::new(), self.file.as_bytes()).unwrap());
        let service_id = ServiceId::from_bits(99);
        let own =
            self.own_routes.iter().map(|spec| OwnRoute { service_id, service_name: "own", spec });
        let sources = sources.iter().collect();
        translate(&Input { settings: &self.settings, sources, own_routes: own.collect() })
    }

    /// Checks the translation of `services`. In `routes`, `!` marks a closed route and `+` one with
    /// access control. `expected_reports` must appear in the reports to the user.
    #[track_caller]
    fn check(&self, services: &str, routes: &str, expected_reports: &str) {
        let translation = self.translate(services);
        let name = |made: &MadeRoute| match &made.spec {
            spec if spec.is_closed() => format!("!{}", spec.key),
            spec if middleware::is_guarded(&spec.options) => format!("+{}", spec.key),
            spec => spec.key.to_string(),
        };
        let reports = translation.all_reports().map(ToString::to_string);
        let reports =
            Vec::from_iter(reports.chain(translation.notes.values().flatten().cloned())).join("\n");
        assert_eq!(
            Vec::from_iter(translation.routes.values().map(name)).join(" "),
            routes,
            "{reports}"
        );
        assert!(reports.contains(expected_reports), "{reports}");
    }
}

#[track_caller]
fn check(services: &str, routes: &str, expected_reports: &str) {
    reviewed().check(services, routes, expected_reports);
}

fn options(middleware: &str) -> RouteOptions {
    let router = "r.a.rule=Host(`www.a.io`) && PathPrefix(`/api`)\nr.a.middlewares=x@swarm";
    let mut translation = reviewed().translate(&format!("{router}\n{middleware}"));
    translation.routes.pop_first().unwrap().1.spec.options
}

#[test]
fn rules_become_keys() {
    for (rule, routes) in [
        ("Host(`A.io`)", "a.io"),
        ("Host(`a.io`,\"b.io\")", "a.io b.io"),
        ("(Host(`a.io`) || Host(`b.io`)) && PathPrefix(`/x/`)", "a.io/x/ b.io/x/"),
        ("Host(`a.io`) || Host(`b.io`) && PathPrefix(`/x`)", "a.io b.io/x"),
        ("Host(`a.io`) && (Path(`/x`) || Path(`/`))", "a.io/$ a.io/x$"),
        ("Host(`a.io`) && ClientIP(`10.0.0.1/8`)", "a.io[from 10.0.0.0/8]"),
        (
            "Host(`a.io`) && !(ClientIP(`::1`) || ClientIP(`::2`))",
            "a.io[not from ::1/128][not from ::2/128]",
        ),
        ("Host(`a.io`) || HostRegexp(`.+[.]b[.]io`)", "a.io"),
        ("Host(`a.io`) && !PathPrefix(`/x`)", ""),
        ("PathPrefix(`/x`)", ""),
        (&"(".repeat(9_000), ""),
        (&"!".repeat(9_000), ""),
    ] {
        check(&format!("r.a.rule={rule}"), routes, "");
    }
    check("r.a.rule=Host(`a.io`)\nenable=false", "", "");
    check("r.a.rule=Host(`a.io`)\ntcp.routers.b.rule=HostSNI(`*`)", "a.io", "tcp.routers.b.rule");
}

#[test]
fn router_that_is_not_honoured_closes_its_host_and_path_for_all_services() {
    for (labels, expected_reports) in [
        ("r.admin.service=noop@internal", "noop@internal"),
        ("r.admin.middlewares=sso@file", "`sso@file` is not defined"),
        ("r.admin.middlewares=X\nm.y.compress=true", "`X` is not defined"),
        ("r.admin.middlewares=x,\nm.x.compress=true", "`` is not defined"),
        ("r.admin.middlewares=x\nm.x.basicauth.usersfile=/users", "usersfile"),
        ("r.admin.middlewares=x\nm.x.basicauth.users=", "lacks `users`"),
        ("r.admin.middlewares=x\nm.x.basicauth.realm=r", "lacks `users`"),
        ("r.admin.middlewares=x\nm.x.digestauth.users=a:b:c", "digestauth"),
        ("r.admin.middlewares=x\nm.x.plugin.oidc.on=true", "plugin"),
        (
            "r.admin.middlewares=x\nm.x.forwardauth.address=https://sso.io",
            "a service of the cluster",
        ),
        ("r.admin.middlewares=x,y\nm.x.basicauth.users=a:b\nm.y.basicauth.users=c:d", "only one"),
        ("r.admin.middlewares=x\nm.x.chain.middlewares=x", "more than 16"),
        ("r.admin.entrypoints=lan", "--traefik-entrypoint"),
    ] {
        for between in ["\n", "---"] {
            check(
                &format!("{SITE}{between}{ADMIN}\n{labels}"),
                "a.io !a.io/admin",
                expected_reports,
            );
        }
    }
    check(&format!("{SITE}---{ADMIN}\nr.admin.tls.options=clients@file"), "", "tls.options");
    let own =
        Cluster { own_routes: vec![RouteSpec::new("a.io".parse().unwrap(), 80)], ..reviewed() };
    own.check(&format!("{ADMIN}\nr.admin.service=noop@internal"), "!a.io/admin", "");
    own.check("r.a.rule=PathPrefix(`/admin`)", "", "needs a `Host`");
    own.check(SITE, "", "this route already belongs to service `own`");
}

#[test]
fn rule_that_is_not_understood_closes_all_that_it_may_match() {
    for (rule, routes) in [
        ("Host(`a.io`) && PathRegexp(`^/admins?/.*`)", "a.io !a.io/admin"),
        ("Host(`a.io`) && PathPrefix(`/u/{id:[0-9]+}`)", "a.io !a.io/u/"),
        ("Host(`a.io`) && Method(`POST`)", ""),
        ("Host(`a.io`) && PathPrefix(`/x`", ""),
        ("Host(`aa.io`) && PathPrefix(`/x`", "a.io"),
        ("PathPrefix(`/metrics`)", "a.io !a.io/metrics"),
        ("HostRegexp(`^.+\\.io$`)", ""),
        ("HostRegexp(`{name:[a-z]+}.io`)", ""),
        ("HostRegexp(`^.+\\.b\\.io$`)", "a.io"),
        ("HostRegexp(`{name:[a-z]+}.b.io`)", "a.io"),
        ("HostRegexp(`.+`) && !Host(`a.io`)", "a.io"),
        ("Host(`192.0.2.100`)", "a.io"),
    ] {
        check(&format!("{SITE}---r.b.rule={rule}"), routes, "");
    }
    // An unsupported router closes no route if it has no access control and leads to the same
    // tasks.
    check(&format!("{SITE}\nr.b.rule=Host(`a.io`) && Method(`POST`)"), "a.io", "not supported");
    check(&format!("{SITE}---r.b.rule=HostRegexp(`.+`)\nr.b.priority=1"), "a.io", "");
}

#[test]
fn service_is_closed_until_the_cluster_says_that_it_was_public() {
    let with = |change: fn(&mut TraefikSettings)| {
        let mut cluster = reviewed();
        change(&mut cluster.settings);
        cluster
    };
    let exposed = with(|settings| settings.exposed_by_default = true);
    for label in ["-enable", "enable="] {
        check(&format!("{SITE}\n{label}"), "", "--traefik-exposed-by-default");
        exposed.check(&format!("{SITE}\n{label}"), "a.io", "");
    }
    exposed.check(&format!("{SITE}\nenable=no"), "", "traefik.enable");
    for label in ["constraint-label=inner", "tags=x", "r.all.middleware=x", "r.all.priority=high"] {
        check(&format!("{SITE}\n{label}"), "", "--traefik-harmless-label");
    }
    let public =
        with(|settings| settings.public_labels = vec!["traefik.constraint-label=public".into()]);
    public.check(&format!("{SITE}\nconstraint-label=public"), "a.io", "");
    public.check(&format!("{SITE}\nconstraint-label=inner"), "", "--traefik-public-label");
    public.check(SITE, "", "--traefik-public-label");
    let harmless = with(|settings| settings.harmless_labels = vec!["traefik.*".into()]);
    harmless.check(&format!("{SITE}\nfrontend.rule=x"), "a.io", "");
    harmless.check(&format!("{SITE}\nr.all.middleware=x"), "", "routers.all.middleware");
    let lan = with(|settings| settings.entry_points = [("lan".into(), EntryPoint::Private)].into());
    lan.check(&format!("{SITE}---{ADMIN}\nr.admin.entrypoints=lan"), "a.io", "it is private");
}

#[test]
fn priorities_order_the_routers_of_all_services() {
    let guard = "r.all.middlewares=x\nm.x.basicauth.users=a:b";
    check(&format!("{SITE}\n{guard}---{ADMIN}"), "+a.io a.io/admin", "");
    check(
        &format!("{SITE}\n{guard}---{ADMIN}\nr.admin.priority=1"),
        "+a.io",
        "`all` of `s0` comes first",
    );
    check(&format!("{SITE}\n{guard}\nr.all.priority=999\n{ADMIN}"), "+a.io", "comes first");
    check(&format!("{SITE}\n{guard}\nr.b.rule=Host(`a.io`)"), "+a.io", "comes first");
    check(&format!("{SITE}---r.b.rule=Host(`a.io`)"), "", "the same priority");
    check(&format!("{SITE}---r.all.rule=Host(`b.io`)"), "", "a router of the same name");
}

#[test]
fn guard_of_a_wildcard_holds_for_a_host_even_if_the_wildcard_is_closed() {
    let guard =
        "r.w.rule=Host(`*.io`) && PathPrefix(`/admin`)\nr.w.middlewares=x\nm.x.basicauth.users=a:b";
    let other = "r.b.rule=HostRegexp(`^b`)\nr.b.priority=99";
    check(&format!("{SITE}---{guard}---{other}"), "a.io +a.io/admin", "");
}

#[test]
fn middleware_is_taken_from_its_one_definition() {
    let user = format!("{SITE}\nr.all.middlewares=x");
    let login = "m.x.basicauth.users=a:b";
    check(&format!("{user}---{login}"), "+a.io", "basic-auth of 1 user");
    check(&format!("{user}\n{login}---{login}"), "+a.io", "");
    check(&format!("{user}\n{login}---m.x.compress=true"), "", "define middleware `x` differently");
    check(&format!("{user}---{login}\n-enable"), "", "whose routes are closed");
    for file in [
        "http:\n  middlewares:\n    x: {chain: {middlewares: [y, z]}}\n    y: {compress: {}}\n    z:\n      \
         ipAllowList:\n        sourceRange:\n          - 10.0.0.0/8\n          - ::1\n  routers:\n    \
         r: {rule: 'Host(`a.io`) && Path(`/x`)'}",
        "[http.middlewares.x.ipAllowList]\nsourceRange = ['10.0.0.0/8', '::1']\n\
         [http.routers.r]\nrule = 'Host(`a.io`) && Path(`/x`)'",
    ] {
        let cluster = Cluster { file, ..reviewed() };
        cluster.check(&format!("{user}@file"), "+a.io !a.io/x$", "allow 10.0.0.0/8 ::1/128");
        cluster.check(&user, "", "`x` is not defined");
    }
    let certificates =
        Cluster { file: "tls: {options: {default: {clientAuth: {caFiles: [a]}}}}", ..reviewed() };
    certificates.check(SITE, "", "client certificates");
    for wrong in ["a: b", "[", "http: {a: &a 1, b: *a}", "http: {a: '{{ env }}'}", "text"] {
        assert!(Definitions::of_file("file", &Labels::new(), wrong.as_bytes()).is_err(), "{wrong}");
    }
}

#[test]
fn plain_http_has_its_own_routers() {
    let plain = "r.p.rule=Host(`a.io`)\nr.p.entrypoints=http";
    let twins =
        format!("{plain}\nr.p.middlewares=deleted-redirect\n{SITE}\nr.all.tls.certresolver=le");
    let tls = |labels: &str| {
        Vec::from_iter(
            reviewed().translate(labels).routes.values().map(|made| made.spec.options.tls),
        )
    };
    assert_eq!(tls(&twins), [RouteTls::Required]);
    assert_eq!(tls(plain), [RouteTls::Off]);
    check(
        &format!("{plain}\nr.p.middlewares=x\nm.x.redirectscheme.scheme=https"),
        "",
        "only redirects",
    );
    check(&format!("{plain}\n{ADMIN}\nr.admin.tls=true"), "a.io a.io/admin http://a.io/admin", "");
}

#[test]
fn upgrade_keeps_doubtful_routes_and_opens_no_new_one() {
    let upgraded = Cluster::default();
    for label in ["-enable", "constraint-label=inner", "r.all.middleware=x"] {
        let labels = format!("{SITE}\n{label}");
        upgraded.check(&labels, "a.io", "until the labels are reviewed");
        let translation = upgraded.translate(&labels);
        assert!(
            translation.all_reports().all(|report| report.state == LabelRouteState::Unreviewed)
        );
    }
    upgraded.check(
        &format!("{SITE}---{ADMIN}\nr.admin.service=noop@internal"),
        "a.io !a.io/admin",
        "",
    );
    upgraded.check(
        &format!("{SITE}---r.b.rule=Host(`a.io`) && Path(`/x`)"),
        "a.io !a.io/x",
        "0.1.0 did not",
    );
    upgraded.check(&format!("{SITE}\nr.b.rule=Host(`a.io`) && Path(`/`)"), "a.io", "0.1.0 did not");
    upgraded.check(
        &format!("{SITE}\nr.all.middlewares=x---m.x.compress=true"),
        "",
        "0.1.0 did not",
    );
    upgraded.check(&format!("{SITE}\n{ADMIN}\nr.admin.middlewares=sso@file"), "", "0.1.0 did not");
    upgraded.check(
        &format!("{SITE}\n{ADMIN}\nr.admin.entrypoints=lan\nr.admin.tls=true"),
        "",
        "0.1.0 did not",
    );
    // The generated route uses no option that a 0.1.0 proxy lacks.
    let translation = upgraded.translate("r.a.rule=Host(`a.io`) && PathPrefix(`/x/`)");
    let spec = &translation.routes[&"a.io/x".parse().unwrap()].spec;
    assert_eq!(spec.options, RouteOptions::default());
}

#[test]
fn middlewares_become_options() {
    assert!(options("m.x.stripPrefix.prefixes=/b,/api").strip_prefix);
    let chained = options("m.x.chain.middlewares=y\nm.y.basicauth.users=a:0, a:1, b:2");
    assert_eq!(chained.users, ["a:1", "b:2"]);
    assert!(chained.partial_segment);
    assert!(
        options("m.x.basicauth.users=a:1\nm.x.basicauth.removeHeader=true")
            .labels
            .removes_authorization
    );
    assert_eq!(options("m.x.ipwhitelist.sourcerange=10.0.0.0/8, ::1").allow.len(), 2);
    assert_eq!(options("m.x.buffering.maxRequestBodyBytes=9").body_bytes_max, Some(9));
    let auth = options("m.x.forwardauth.address=http://sso:9091?rd=1").forward_auth.unwrap();
    assert_eq!((&*auth.service, auth.port, &*auth.path), ("sso", 9091, "/?rd=1"));
    let renewing =
        "m.x.forwardauth.address=http://sso:1\nm.x.forwardauth.addAuthCookiesToResponse=a";
    assert!(options(renewing).forward_auth.is_some());
    let headers = options("m.x.headers.stsSeconds=5\nm.x.headers.stsPreload=true").response_headers;
    assert_eq!(headers, [("strict-transport-security".into(), "max-age=5; preload".into())]);
    let redirect = |from, to| {
        options(&format!("m.x.redirectregex.regex={from}\nm.x.redirectregex.replacement={to}"))
    };
    assert_eq!(redirect(r"^https?://www\.(.+)", "https://${1}").redirect.unwrap().as_str(), "a.io");
    assert_eq!(
        redirect(r"^https://www\.a\.io/(.*)", "https://b.io/$1").redirect.unwrap().as_str(),
        "b.io"
    );
    assert_eq!(redirect(r"^(.*)/api$", "${1}/api/").labels.redirects.len(), 1);
}

#[test]
fn guard_holds_however_its_router_is_spelt() {
    let site = format!("{SITE}\nr.all.priority=10");
    let guard = "r.admin.middlewares=x\nm.x.basicauth.users=a:b";
    for (labels, routes) in [
        (format!("{ADMIN}\nr.admin.entrypoints=web,ssl"), "a.io !a.io/admin"),
        (format!("{ADMIN}\nEnable=false"), "a.io !a.io/admin"),
        (r#"r.admin.rule=PathRegexp("^/ghost/a\\.php")"#.to_owned(), "a.io !a.io/ghost/a"),
        (r#"r.admin.rule=!Host(`b.io`) && PathRegexp("\x2e")"#.to_owned(), ""),
        (
            r"r.admin.rule=HostRegexp(`^\p{L}{1,63}\.io$`) && PathPrefix(`/u`)".to_owned(),
            "a.io !a.io/u",
        ),
    ] {
        check(&format!("{site}---{labels}\n{guard}"), routes, "");
    }
    let first = format!("{SITE}\nr.all.priority=100");
    check(&format!("{first}---{ADMIN}\n{guard}\nr.admin.priority=0200"), "a.io !a.io/admin", "");
    assert!(
        Definitions::of_file("file", &Labels::new(), b"http: {routers: {a: {<<: {rule: x}}}}")
            .is_err()
    );
}

#[test]
fn own_route_for_the_whole_host_cancels_no_guard_in_silence() {
    let own =
        Cluster { own_routes: vec![RouteSpec::new("a.io".parse().unwrap(), 80)], ..reviewed() };
    own.check(&format!("{ADMIN}\nr.admin.tls.options=clients@file"), "!a.io/admin", "");
    let rule = "r.a.rule=Host(`a.io`) && PathRegexp(`(?i)^/admin`)\nr.a.service=noop@internal";
    own.check(rule, "", "WITHOUT this router's access control");
}

#[test]
fn an_upgrade_opens_nothing_that_was_switched_off() {
    for labels in ["enable=fAlse", "r.b.middlewares=x"] {
        Cluster::default().check(&format!("{SITE}\n{labels}"), "", "");
    }
}

#[test]
fn options_take_their_stage_from_the_order_of_the_middlewares() {
    let definitions = "m.login.basicauth.users=a:b\nm.h.headers.customRequestHeaders.X-A=1\n\
        m.h.headers.accessControlAllowOriginList=*\nm.r.ratelimit.average=5\nm.r.ratelimit.period=1m\n\
        m.r.ratelimit.sourceCriterion.requestHeaderName=Key\nm.e.errors.status=500-599\nm.e.errors.service=s0";
    for (order, stage) in [("h,r,e,login", Stage::BeforeLogin), ("login,h,r,e", Stage::AfterLogin)]
    {
        let options = options(&format!("m.x.chain.middlewares={order}\n{definitions}"));
        let limit = &options.rate_limits[0];
        assert_eq!((limit.requests, limit.period_ms, limit.burst), (5, 60_000, Some(1)));
        assert_eq!(limit.counted_by, CountedBy::Header("key".into()));
        let stages = [
            options.request_headers[0].stage,
            options.cors.as_ref().unwrap().stage,
            limit.stage,
            options.page_service().unwrap().stage,
        ];
        assert_eq!(stages, [stage; 4]);
    }
}

#[test]
fn request_header_that_is_not_honoured_closes_its_route() {
    let router = format!("{SITE}\nr.all.middlewares=x,y\nm.y.forwardauth.address=http://sso");
    for (header, routes, expected_reports) in [
        ("X-A=1", "+a.io", "sets x-a"),
        ("Connection=Upgrade", "+a.io", "only the proxy sets"),
        ("X A=1", "", "does not allow"),
        ("Host=inner", "", "before `customrequestheaders`"),
    ] {
        check(
            &format!("{router}\nm.x.headers.customrequestheaders.{header}"),
            routes,
            expected_reports,
        );
    }
    let narrow = "r.b.rule=Host(`a.io`) && Method(`POST`)\nr.b.middlewares=x";
    check(&format!("{SITE}\n{narrow}\nm.x.headers.customrequestheaders.Role=guest"), "", "");
}

#[test]
fn labels_give_proxies_of_an_older_version_no_new_option() {
    let upgraded = Cluster::default();
    let router = format!("{SITE}\nr.all.middlewares=x");
    for label in [
        "compress=true",
        "ratelimit.average=1",
        "headers.accesscontrolalloworiginlist=*",
        "headers.customrequestheaders.X-Forwarded-Proto=https",
    ] {
        let mut translation = upgraded.translate(&format!("{router}\nm.x.{label}"));
        let options = translation.routes.pop_first().unwrap().1.spec.options;
        assert_eq!(RouteOptions { partial_segment: false, ..options }, RouteOptions::default());
    }
    upgraded.check(&format!("{router}\nm.x.headers.customrequestheaders.Role=guest"), "", "");
    upgraded.check(&format!("{router}\nm.x.errors.status=500\nm.x.errors.service=s0"), "", "");
    let https = format!("{SITE}\ns.s0.loadbalancer.server.scheme=https");
    upgraded.check(&https, "", "0.1.0 did not");
    check(&https, "a.io", "HTTPS to the task");
}
