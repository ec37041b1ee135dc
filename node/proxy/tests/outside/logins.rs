//! Tests that one client's login never applies to another, whether through a shared connection to a
//! task or through a forged header.

use crate::process::service;
use crate::site::{Site, Tasks, echo, get, request};
use crate::wire::Wire;
use shoal_model::route::ForwardAuth;

/// Tasks that log a connection in with two steps, as NTLM does, and then answer every request on it
/// with the user's name.
fn binding_tasks() -> Tasks {
    Tasks::start(|head, wire| {
        let mut head = head.clone();
        let mut is_challenged = false;
        let mut user = None;
        loop {
            match head.get("authorization").and_then(|value| value.rsplit_once(' ')) {
                Some((_, "hello")) => is_challenged = true,
                Some((scheme, name)) if is_challenged || scheme != "NTLM" => {
                    user = Some(name.to_owned());
                }
                _ => {}
            }
            match &user {
                Some(user) => wire.answer(200, "", user),
                None => wire.answer(401, "", "nobody"),
            }
            head = wire.head()?;
        }
    })
}

fn log_in(client: &mut Wire, credentials: &str) -> String {
    client.ask(request("GET", "/", &format!("Authorization: {credentials}\r\n"))).body
}

#[test]
fn a_connection_with_a_login_serves_its_own_client_and_no_outsider() {
    let tasks = binding_tasks();
    let mut site = Site::new(tasks.port);
    site.ready(tasks.port, &[1, 2, 3]);
    let assert_strangers_are_nobody = || {
        for _ in 0..6 {
            assert_eq!(site.ask(get("/")).body, "nobody");
        }
    };
    let mut ann = site.connect();
    assert_eq!(log_in(&mut ann, "NTLM hello"), "nobody");
    assert_eq!(log_in(&mut ann, "NTLM ann"), "ann");
    assert_eq!(ann.ask(get("/")).body, "ann");
    assert_strangers_are_nobody();
    for credentials in ["Negotiate bob", "nEGOTIATE bob", "Basic a, Negotiate bob", "Kerberos bob"]
    {
        assert_eq!(log_in(&mut site.connect(), credentials), "bob");
        assert_strangers_are_nobody();
    }
}

#[test]
fn a_login_through_a_trusted_proxy_lasts_for_one_request() {
    let tasks = binding_tasks();
    let mut site = Site::new(tasks.port);
    site.change(|state| state.settings.trusted_proxies = vec!["127.0.0.1/32".parse().unwrap()]);
    let mut balancer = site.connect();
    assert_eq!(log_in(&mut balancer, "Negotiate ann"), "ann");
    assert_eq!(balancer.ask(get("/")).body, "nobody");
}

#[test]
fn the_headers_of_a_login_are_removed_on_all_routes_of_its_service() {
    let (mut site, tasks) = Site::echoing();
    let others = Tasks::start(echo);
    site.route("other.test", others.port, |_| {});
    site.route("shop.test/admin", tasks.port, |route| {
        let copied = ["Remote-User", "Authorization", "Cookie", "X-Forwarded-For"];
        let path = "/".into();
        let copy_headers = copied.map(String::from).into();
        route.options.forward_auth =
            Some(ForwardAuth { service: "guard".into(), port: others.port, path, copy_headers });
        route.auth_service_id = Some(service(others.port));
    });
    let forged = "Remote-User: root\r\nRemote_User: root\r\nAuthorization: own\r\nCookie: own\r\n";
    site.ask(request("GET", "/open", forged));
    let head = tasks.last();
    assert_eq!(
        ["remote-user", "remote_user", "authorization", "cookie", "x-forwarded-for"]
            .map(|name| head.get(name)),
        [None, None, Some("own"), Some("own"), Some("127.0.0.1")]
    );
    site.ask(request("GET", "/", forged).replace("shop.test", "other.test"));
    assert_eq!(others.last().get("remote-user"), Some("root"));
}
