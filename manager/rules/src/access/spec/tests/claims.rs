//! Tests that a stack can't intercept the clients of another stack.

use super::fixture::{Fixture, has, labels, of_bank, of_stack, web};
use shoal_model::ServiceSpec;
use shoal_model::access::allowance::Allowed;
use shoal_model::route::options::{ErrorPages, PageSource};
use shoal_model::route::{ForwardAuth, RouteSpec};
use shoal_model::spec::{PortConfig, Protocol, PublishMode};

fn routed(key: &str) -> impl FnOnce(&mut ServiceSpec) + use<> {
    let route = RouteSpec::new(key.parse().unwrap(), 8080);
    move |spec| spec.routes = vec![route]
}

fn guarded(change: impl FnOnce(&mut RouteSpec)) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| {
        routed("shop.example.com")(spec);
        change(&mut spec.routes[0]);
    }
}

fn port(published: u16) -> PortConfig {
    PortConfig { target: 80, published, mode: PublishMode::Host, ..PortConfig::default() }
}

fn publishing(port: PortConfig) -> impl FnOnce(&mut ServiceSpec) {
    move |spec| spec.endpoint.ports.push(port)
}

#[test]
fn a_route_needs_a_granted_host_that_no_other_stack_uses() {
    let mut fixture = Fixture::new();
    fixture.passes(routed("shop.example.com/a"));
    fixture.passes(routed("*.shop.example.com"));
    for key in ["bank.test", "example.com", "*.com"] {
        fixture
            .refuses("shoal user grant anna --role deployer --stack shop --hostname", routed(key));
    }
    let mut site = of_bank("site");
    routed("bank.example.com")(&mut site);
    fixture.add_service(&site);
    fixture.refuses("another stack uses its host name", routed("bank.example.com/login"));
}

#[test]
fn a_stack_keeps_exactly_the_routes_and_ports_that_an_admin_has_given_it() {
    let mut fixture = Fixture::new();
    let given = |spec: &mut ServiceSpec| {
        routed("company.test/shop")(spec);
        spec.endpoint.ports = vec![port(9000), port(0)];
    };
    fixture.refuses("company.test", given);
    fixture.add_service(&web(given));
    fixture.passes(given);
    fixture.refuses("--hostname company.test", routed("company.test"));
    fixture.refuses(
        "--port 9000",
        publishing(PortConfig { mode: PublishMode::Ingress, ..port(9000) }),
    );
    fixture.refuses("no published port", |spec| spec.endpoint.ports = vec![port(0), port(0)]);
}

#[test]
fn a_route_uses_nothing_of_another_stack() {
    let mut fixture = Fixture::new();
    let name = || "bank_key".to_owned();
    fixture.passes(guarded(|route| route.basic_auth = Some("shop_key".to_owned())));
    fixture.refuses("--secret bank_key", guarded(|route| route.basic_auth = Some(name())));
    fixture
        .refuses("--config bank_key", guarded(|route| route.options.stopped_page = Some(name())));
    let pages = ErrorPages { statuses: Vec::new(), source: PageSource::Config(name()) };
    fixture.refuses("--config bank_key", guarded(|route| route.options.error_pages = Some(pages)));
    fixture.refuses(
        "Traefik",
        guarded(|route| route.options.labels.auth_stack = Some("bank".to_owned())),
    );

    let asking = |service: &str| {
        let (service, path) = (service.to_owned(), "/".to_owned());
        let auth = ForwardAuth { service, port: 80, path, copy_headers: Vec::new() };
        guarded(move |route| route.options.forward_auth = Some(auth))
    };
    fixture.refuses("use the full name", asking("auth"));
    fixture.passes(asking("shop_auth"));
    // The short name `bank_db` is refused even if `shop_bank_db` exists, because the proxy would
    // fall back to the bank's service once `shop_bank_db` is removed.
    fixture.add_service(&web(|spec| spec.name = "shop_bank_db".to_owned()));
    fixture.refuses("--forward-auth bank_db", asking("bank_db"));
    fixture.refuses("--forward-auth bank_later", asking("bank_later"));
    fixture.add_service(&ServiceSpec {
        name: "auth".to_owned(),
        labels: labels(&[]),
        ..of_bank("x")
    });
    fixture.refuses("--forward-auth auth", asking("auth"));
    fixture.allow(Allowed::ForwardAuth("auth".to_owned()));
    fixture.passes(asking("auth"));
}

#[test]
fn no_other_stack_takes_a_name_that_forward_auth_waits_for() {
    let mut fixture = Fixture::new();
    let (service, path) = ("shop_eu_web".to_owned(), "/".to_owned());
    let auth = ForwardAuth { service, port: 80, path, copy_headers: Vec::new() };
    fixture.add_service(&web(guarded(|route| route.options.forward_auth = Some(auth))));
    let in_stack =
        |stack| web(|spec| (spec.name, spec.labels) = ("shop_eu_web".to_owned(), of_stack(stack)));
    assert_eq!(fixture.refusal_of_admin(&in_stack("shop")), "");
    has(&fixture.refusal_of_admin(&in_stack("shop_eu")), "allow shop --forward-auth shop_eu_web");
    fixture.allow(Allowed::ForwardAuth("shop_eu_web".to_owned()));
    assert_eq!(fixture.refusal_of_admin(&in_stack("shop_eu")), "");
}

#[test]
fn traefiks_labels_can_only_be_kept_or_removed() {
    let mut fixture = Fixture::new();
    let rule = |host: &str| labels(&[("Traefik.http.routers.a.rule", &format!("Host(`{host}`)"))]);
    fixture.passes(|spec| spec.labels.extend(labels(&[("traefik.enable", "false")])));
    fixture.refuses("Traefik's labels", |spec| spec.labels.extend(rule("shop.test")));
    fixture
        .refuses("Traefik's labels", |spec| spec.task.container.labels.extend(rule("shop.test")));
    fixture.add_service(&web(|spec| spec.labels.extend(rule("shop.test"))));
    fixture.passes(|spec| spec.labels.extend(rule("shop.test")));
    fixture.passes(|_| {});
    fixture.refuses("Traefik's labels", |spec| spec.labels.extend(rule("bank.test")));
}

#[test]
fn a_port_needs_a_grant_in_every_mode() {
    let mut fixture = Fixture::new();
    let mut site = of_bank("site");
    publishing(port(5432))(&mut site);
    fixture.add_service(&site);
    for mode in [PublishMode::Host, PublishMode::Ingress] {
        let number = |number| publishing(PortConfig { mode, ..port(number) });
        fixture.passes(number(8080));
        fixture.refuses("--port 9000", number(9000));
        fixture.refuses("no published port", number(0));
        fixture.refuses("serves all routes", number(443));
        fixture.refuses("the nodes use port 2377", number(2377));
        fixture.refuses("another stack publishes port 5432", number(5432));
    }
    fixture.refuses(
        "--port 8080/udp",
        publishing(PortConfig { protocol: Protocol::Udp, ..port(8080) }),
    );
}

#[test]
fn a_locked_stack_of_the_same_deployer_shares_no_host_name_and_no_port() {
    let mut fixture = Fixture::new();
    fixture.allow(Allowed::Network("shop_default".to_owned()));
    let mut agent = web(routed("ops.example.com"));
    (agent.name, agent.labels) = ("shopops_agent".to_owned(), of_stack("shopops"));
    agent.task.networks[0].aliases = vec!["api".to_owned()];
    publishing(port(7000))(&mut agent);
    let named_api = |spec: &mut ServiceSpec| {
        spec.name = "shop_api".to_owned();
        spec.task.networks[0].aliases = vec!["api".to_owned()];
    };
    fixture.add_service(&agent);
    fixture.passes(routed("ops.example.com/login"));
    fixture.passes(publishing(port(7000)));
    fixture.passes(named_api);

    agent.task.container.privileged = true;
    fixture.add_service(&agent);
    fixture.refuses("another stack uses its host name", routed("ops.example.com/login"));
    fixture.refuses("another stack publishes port 7000", publishing(port(7000)));
    fixture.refuses("another stack already uses the name `api`", named_api);
}

#[test]
fn a_name_that_a_wildcard_serves_is_that_stacks() {
    let mut fixture = Fixture::new();
    fixture.add_service(&web(routed("first.example.com")));
    let mut site = of_bank("site");
    routed("*.example.com")(&mut site);
    fixture.add_service(&site);
    for key in ["pay.example.com", "pay.example.com/login"] {
        fixture.refuses("another stack serves `pay.example.com` through a wildcard", routed(key));
    }
    // These routes are allowed: the bank's wildcard route receives no requests for the first three,
    // and an admin has granted the last host name explicitly.
    for key in [
        "pr-7.preview.example.com",
        "*.preview.example.com",
        "first.example.com/api",
        "given.example.com",
    ] {
        fixture.passes(routed(key));
    }
}

#[test]
fn a_wildcard_gets_no_path_of_another_stacks_host_name() {
    let mut fixture = Fixture::new();
    let mut site = of_bank("site");
    routed("bank.example.com")(&mut site);
    fixture.add_service(&site);
    fixture.passes(routed("*.example.com"));
    routed("bank.example.com/api")(&mut site);
    fixture.add_service(&site);
    fixture.refuses("the remaining paths of a host name", routed("*.example.com"));
    fixture.passes(routed("*.bank.example.com"));
}
