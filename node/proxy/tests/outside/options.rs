//! Routing, balancing, and each option of a route.

use crate::process::{backends, service};
use crate::site::{Site, Tasks, echo, get, request, tcp};
use crate::wire::{Message, Wire, until};
use base64::prelude::{BASE64_STANDARD, Engine};
use shoal_model::cluster::Redacted;
use shoal_model::route::{ForwardAuth, RouteTls};
use std::io::Write;

/// How many of these requests each of the three tasks answers, on one connection.
fn spread(site: &Site, count: usize, request: &str) -> [usize; 3] {
    let mut wire = site.connect();
    let mut counts = [0; 3];
    for _ in 0..count {
        let answer = wire.ask(request);
        assert_eq!(answer.status(), 200);
        counts[answer.get("task").unwrap().parse::<usize>().unwrap() - 1] += 1;
    }
    counts
}

fn plain(site: &Site, request: &str) -> Message {
    Wire::new(tcp(1, site.http)).ask(request)
}

#[test]
fn the_exact_host_and_the_longest_prefix_win() {
    let (mut site, tasks) = Site::echoing();
    for key in ["shop.test/api", "shop.test/api/v2", "*.any.test", "www.any.test"] {
        site.route(key, tasks.port, |route| {
            route.options.response_headers = vec![("Route".into(), key.into())];
        });
    }
    for (host, path, key) in [
        ("shop.test", "/apis", None),
        ("shop.test", "/api?a", Some("shop.test/api")),
        ("shop.test", "/api/v2/a", Some("shop.test/api/v2")),
        ("a.any.test", "/api", Some("*.any.test")),
        ("www.any.test", "/", Some("www.any.test")),
    ] {
        let answer = site.ask_host(host, path);
        assert_eq!((answer.get("route"), answer.body.as_str()), (key, path));
    }
    for host in ["other.test", "any.test", "a.b.any.test", "shop.test.example"] {
        assert_eq!(plain(&site, &get("/").replace("shop.test", host)).status(), 404, "{host}");
    }
}

#[test]
fn http_is_redirected_except_for_challenges_and_routes_without_tls() {
    let (mut site, tasks) = Site::echoing();
    site.change(|state| state.challenges = [("token".into(), "token.key".into())].into());
    let answer = plain(&site, &request("POST", "/a?b=c", ""));
    assert_eq!((answer.status(), answer.get("location")), (308, Some("https://shop.test/a?b=c")));
    assert_eq!(plain(&site, &request("GET", "/", "X-Forwarded-Proto: https\r\n")).status(), 308);
    assert_eq!(plain(&site, &get("/.well-known/acme-challenge/token")).body, "token.key");
    assert_eq!(tasks.targets(), [""; 0]);
    site.route("shop.test", tasks.port, |route| route.options.tls = RouteTls::Off);
    assert_eq!(plain(&site, &get("/a")).body, "/a");
    assert_eq!(tasks.last().get("x-forwarded-proto"), Some("http"));
}

#[test]
fn a_prefix_is_stripped() {
    let (mut site, tasks) = Site::echoing();
    site.route("shop.test/api", tasks.port, |route| route.options.strip_prefix = true);
    for (sent, seen) in [("/api", "/"), ("/api?a=b", "/?a=b"), ("/api/api/?a", "/api/?a")] {
        assert_eq!(site.ask(get(sent)).body, seen);
        assert_eq!(tasks.last().get("x-forwarded-prefix"), Some("/api"));
    }
}

#[test]
fn a_stripped_part_of_a_segment_passes_no_guard() {
    let (mut site, tasks) = Site::echoing();
    site.route("shop.test/api", tasks.port, |route| {
        (route.options.strip_prefix, route.options.partial_segment) = (true, true);
    });
    site.route("shop.test/api/admin", tasks.port, |route| {
        route.htpasswd = Some(Redacted(String::new()))
    });
    let paths = ["/api/admin", "/apiadmin", "/api/;%2Fx/admin", "/apiother"];
    assert_eq!(paths.map(|path| site.ask(get(path)).status()), [401, 400, 400, 200]);
    assert_eq!(tasks.targets(), ["/other"]);
}

#[test]
fn a_host_is_redirected_to_another() {
    let (mut site, tasks) = Site::echoing();
    site.route("other.test", tasks.port, |route| route.options.redirect = "shop.test".parse().ok());
    let answer = site.ask_host("other.test", "/a?b");
    assert_eq!((answer.status(), answer.get("location")), (308, Some("https://shop.test/a?b")));
    assert_eq!(tasks.targets(), [""; 0]);
}

#[test]
fn only_a_trusted_proxy_speaks_for_an_allowed_address() {
    let (mut site, tasks) = Site::echoing();
    site.state.settings.trusted_proxies = vec!["127.0.0.8/32".parse().unwrap()];
    site.route("shop.test", tasks.port, |route| {
        route.options.allow = ["127.0.0.7/32", "192.0.2.0/24"].map(|it| it.parse().unwrap()).into();
    });
    for (peer, chain, status) in [
        (7, "198.51.100.1", 200),
        (1, "192.0.2.1", 403),
        (8, "192.0.2.1, 198.51.100.1", 403),
        (8, "192.0.2.1\r\nX-Forwarded-For: 198.51.100.1", 403),
        (8, "192.0.2.1, nonsense", 403),
        (8, "198.51.100.1, 192.0.2.1, 127.0.0.8", 200),
    ] {
        let text = request("GET", "/", &format!("X-Forwarded-For: {chain}\r\n"));
        assert_eq!(site.connect_from(peer).ask(text).status(), status, "{chain} from {peer}");
    }
    assert_eq!(tasks.last().get("x-real-ip"), Some("192.0.2.1"));
}

#[test]
fn the_proxy_protocol_is_believed_only_from_trusted_proxies() {
    let (mut site, tasks) = Site::echoing();
    site.state.settings.trusted_proxies = vec!["127.0.0.8/32".parse().unwrap()];
    site.change(|state| state.settings.proxy_protocol = true);
    let ask = |peer, preamble: &[u8]| {
        let mut stream = tcp(peer, site.https);
        stream.write_all(preamble).unwrap();
        let mut wire = site.secure(stream, "shop.test", "http/1.1");
        wire.send(get("/"));
        wire.message().map(|_| tasks.last().get("x-forwarded-for").unwrap().to_owned())
    };
    let first = b"PROXY TCP4 192.0.2.1 192.0.2.9 5000 443\r\n";
    let second = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x10\xc0\0\x02\x02\xc0\0\x02\x09\x13\x88\x01\xbb\x04\0\x01\0";
    assert_eq!(ask(8, first).as_deref(), Some("192.0.2.1"));
    assert_eq!(ask(8, second).as_deref(), Some("192.0.2.2"));
    assert_eq!(ask(1, b"").as_deref(), Some("127.0.0.1"));
    assert_eq!((ask(1, first), ask(8, b"")), (None, None));
}

#[test]
fn basic_authentication_admits_only_its_users() {
    let (mut site, tasks) = Site::echoing();
    let users = "bcrypt:$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW\n\
        apr:$apr1$saltsalt$LrttParrLPdxvgutaSXWJ0\nsha:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n";
    site.route("shop.test", tasks.port, |route| route.htpasswd = Some(Redacted(users.into())));
    let login = |site: &Site, user: &str| {
        let header = format!("Authorization: Basic {}\r\n", BASE64_STANDARD.encode(user));
        site.ask(request("GET", "/", &header)).status()
    };
    assert!(site.ask(get("/")).get("www-authenticate").unwrap().starts_with("Basic "));
    for user in ["bcrypt:secret", "apr:secret", "sha:secret"] {
        assert_eq!([login(&site, user), login(&site, &format!("{user}!"))], [200, 401], "{user}");
    }
    for user in ["bcrypt:", "bcrypt", ":", "nobody:secret"] {
        assert_eq!(login(&site, user), 401, "{user}");
    }
    // A cached login must stop working once its user is removed.
    site.route("shop.test", tasks.port, |route| route.htpasswd = Some(Redacted(String::new())));
    assert_eq!(login(&site, "bcrypt:secret"), 401);
    assert_eq!(tasks.heads().len(), 3);
}

#[test]
fn a_stopped_service_answers_with_its_page_but_only_behind_its_guards() {
    let (mut site, tasks) = Site::echoing();
    let page = Some(b"<h1>Back soon</h1>".to_vec());
    site.route("shop.test", tasks.port, |route| route.stopped.clone_from(&page));
    site.route("shop.test/plain", tasks.port, |route| route.stopped = Some(Vec::new()));
    site.route("shop.test/admin", tasks.port, |route| {
        route.stopped.clone_from(&page);
        route.htpasswd = Some(Redacted(String::new()));
    });
    let answer = site.ask(get("/"));
    assert_eq!((answer.status(), answer.body.as_str()), (503, "<h1>Back soon</h1>"));
    assert_eq!(answer.get("content-type"), Some("text/html; charset=utf-8"));
    assert!(site.ask(get("/plain")).body.starts_with("503 Service Unavailable\nRequest id: "));
    assert_eq!(site.ask(get("/admin")).status(), 401);
    assert!(tasks.heads().is_empty());
}

#[test]
fn forward_authentication_decides_and_its_headers_cannot_be_forged() {
    let guard = Tasks::start(|head, wire| {
        match head.get("cookie") {
            Some("ann") => wire.answer(200, "Remote-User: ann\r\nOther: a\r\n", ""),
            Some("guest") => wire.answer(200, "", ""),
            Some("crash") => return None,
            _ => wire.answer(302, "Location: /login\r\n", "log in"),
        }
        Some(())
    });
    let (mut site, tasks) = Site::echoing();
    site.state.services.insert(service(guard.port), backends(guard.port, &[1]));
    site.route("shop.test", tasks.port, |route| {
        let path = "/verify?a".into();
        let copy_headers = vec!["Remote-User".into()];
        route.options.forward_auth =
            Some(ForwardAuth { service: "guard".into(), port: guard.port, path, copy_headers });
        route.auth_service_id = Some(service(guard.port));
    });
    let ask = |site: &Site, cookie: &str| {
        let forged = "Remote-User: forged\r\nRemote_User: forged\r\nX-Forwarded-Uri: /forged\r\n\
            X-Forwarded-Method: forged\r\nConnection: remote-user\r\nContent-Length: 4\r\n";
        site.ask(request("POST", "/a?b", &format!("Cookie: {cookie}\r\n{forged}")) + "body")
    };
    let refused = ask(&site, "none");
    assert_eq!((refused.status(), refused.get("location")), (302, Some("/login")));
    assert!(ask(&site, "crash").status() >= 500);
    assert_eq!(tasks.targets(), [""; 0]);
    for (cookie, user) in [("ann", Some("ann")), ("guest", None)] {
        assert_eq!(ask(&site, cookie).body, "/a?bbody");
        let head = tasks.last();
        assert_eq!(
            ["remote-user", "remote_user", "other"].map(|it| head.get(it)),
            [user, None, None]
        );
    }
    let question = guard.last();
    assert_eq!(question.line, "GET /verify?a HTTP/1.1");
    let asked = ["x-forwarded-method", "x-forwarded-host", "x-forwarded-uri"];
    assert_eq!(asked.map(|name| question.get(name).unwrap()), ["POST", "shop.test", "/a?b"]);
    site.ask(get("/").replace("shop.test", "SHOP.test.:8443"));
    let question = guard.last();
    let asked = ["x-forwarded-host", "x-forwarded-port"].map(|name| question.get(name).unwrap());
    assert_eq!(asked, ["shop.test", "443"]);
    site.change(|state| state.routes.values_mut().for_each(|route| route.auth_service_id = None));
    assert_eq!(ask(&site, "ann").status(), 503);
}

#[test]
fn a_cookie_that_forward_authentication_renews_reaches_the_client() {
    let guard = Tasks::start(|_, wire| {
        wire.answer(200, "Set-Cookie: session=new\r\nSet-Cookie: seen=1\r\n", "");
        Some(())
    });
    let tasks = Tasks::start(|head, wire| {
        let headers = "Set-Cookie: session=\r\nCache-Control: Public, max-age=9, s-maxage=99\r\n\
            CDN-Cache-Control: max-age=99\r\n";
        (head.target() == "/logout").then(|| wire.answer(200, headers, ""))
    });
    let mut site = Site::new(tasks.port);
    site.state.services.insert(service(guard.port), backends(guard.port, &[1]));
    site.route("shop.test", tasks.port, |route| {
        let path = "/".into();
        let copy_headers = Vec::new();
        route.options.forward_auth =
            Some(ForwardAuth { service: "guard".into(), port: guard.port, path, copy_headers });
        route.auth_service_id = Some(service(guard.port));
    });
    let answer = site.ask(get("/logout"));
    assert_eq!(answer.all("set-cookie"), ["session=new", "seen=1", "session="]);
    let caching = ["cache-control", "cdn-cache-control"].map(|name| answer.get(name));
    assert_eq!(caching, [Some("private, max-age=9"), None]);
    // The renewed session cookie is sent with an error response too, because the old session may
    // already be invalid.
    let failed = site.ask(request("POST", "/", ""));
    assert_eq!((failed.status(), failed.all("set-cookie")), (502, vec!["session=new", "seen=1"]));
}

#[test]
fn response_headers_are_set_and_removed() {
    let (mut site, tasks) = Site::echoing();
    site.route("shop.test", tasks.port, |route| {
        let pairs = [("Task", "replaced"), ("Server", ""), ("X-Frame-Options", "DENY")];
        route.options.response_headers =
            pairs.map(|(name, value)| (name.into(), value.into())).into();
    });
    let answer = site.ask(get("/"));
    let values = ["task", "server", "x-frame-options"].map(|name| answer.get(name));
    assert_eq!(values, [Some("replaced"), None, Some("DENY")]);
}

#[test]
fn a_body_has_its_limit_with_or_without_a_length() {
    let (mut site, tasks) = Site::echoing();
    site.route("shop.test", tasks.port, |route| route.options.body_bytes_max = Some(4));
    for (body, status) in [("1234", 200), ("12345", 413)] {
        let length = body.len();
        let sized = request("POST", "/", &format!("Content-Length: {length}\r\n")) + body;
        let chunked = request("POST", "/", "Transfer-Encoding: chunked\r\n")
            + &format!("{length}\r\n{body}\r\n0\r\n\r\n");
        assert_eq!([site.ask(sized).status(), site.ask(chunked).status()], [status; 2]);
    }
}

#[test]
fn a_sticky_cookie_holds_until_its_task_leaves() {
    let (mut site, tasks) = Site::echoing();
    site.route("shop.test", tasks.port, |route| route.options.sticky_cookie = Some("at".into()));
    site.ready(tasks.port, &[2]);
    let set = site.ask(get("/")).get("set-cookie").unwrap().to_owned();
    assert!(set.contains("HttpOnly") && set.contains("Secure") && !set.contains("127.0"), "{set}");
    let again =
        request("GET", "/", &format!("Cookie: a=b; {}\r\n", set.split(';').next().unwrap()));
    site.ready(tasks.port, &[1, 2, 3]);
    assert_eq!(spread(&site, 12, &again), [0, 12, 0]);
    site.ready(tasks.port, &[3]);
    let moved = site.ask(again);
    assert_eq!(moved.get("task"), Some("3"));
    assert_ne!(moved.get("set-cookie").unwrap(), set);
}

#[test]
fn each_request_is_balanced_and_a_canary_gets_its_share() {
    let (mut site, tasks) = Site::echoing();
    site.ready(tasks.port, &[1, 2, 3]);
    let counts = spread(&site, 150, &get("/"));
    assert!(counts.iter().all(|count| *count >= 20), "{counts:?}");
    site.change(|state| {
        let backends = state.services.get_mut(&service(tasks.port)).unwrap();
        (backends.tasks[2].is_canary, backends.canary_percent) = (true, 10);
    });
    let counts = spread(&site, 300, &get("/"));
    assert!((8..=60).contains(&counts[2]), "{counts:?}");
}

#[test]
fn a_request_that_reached_no_task_goes_to_another_with_its_body() {
    let (mut site, tasks) = Site::echoing();
    site.ready(tasks.port, &[4, 1, 5]);
    for _ in 0..6 {
        assert_eq!(site.ask(request("POST", "/", "Content-Length: 3\r\n") + "pay").body, "/pay");
    }
}

#[test]
fn a_task_that_dies_with_a_request_costs_a_post_but_no_get() {
    let tasks = Tasks::start(|head, wire| {
        let is_fatal = head.get("task") == Some("1") || head.target() == "/pay";
        if is_fatal { None } else { echo(head, wire) }
    });
    let mut site = Site::new(tasks.port);
    site.ready(tasks.port, &[1, 2]);
    assert_eq!(spread(&site, 8, &get("/")), [0, 8, 0]);
    assert_eq!(site.ask(request("POST", "/pay", "")).status(), 502);
    assert_eq!(tasks.targets().iter().filter(|target| *target == "/pay").count(), 1);
}

#[test]
fn a_request_is_held_until_a_task_is_ready_but_not_for_ever() {
    let tasks = Tasks::start(echo);
    let mut site = Site::impatient(tasks.port);
    site.ready(tasks.port, &[]);
    assert_eq!(site.ask(get("/")).status(), 503);
    site.route("shop.test/other", Tasks::start(echo).port, |_| {});
    let mut held = site.connect();
    held.send(request("POST", "/", "Content-Length: 3\r\n") + "pay");
    // Complete another request first, so that the proxy has time to read the pending one.
    assert_eq!(site.ask(get("/other")).status(), 200);
    site.ready(tasks.port, &[2]);
    until("the request has reached the task", || !tasks.heads().is_empty());
    assert_eq!(held.message().unwrap().body, "/pay");
}

#[test]
fn a_held_request_follows_its_route_unless_the_guards_change() {
    let old = Tasks::start(echo);
    let new = Tasks::start(echo);
    let mut site = Site::impatient(old.port);
    site.route("shop.test/closed", old.port, |_| {});
    site.route("shop.test/other", new.port, |_| {});
    site.ready(old.port, &[]);
    let held = ["/", "/closed"].map(|path| {
        let mut wire = site.connect();
        wire.send(request("POST", path, "Content-Length: 3\r\n") + "pay");
        wire
    });
    // Complete another request first, so that the proxy has time to read the pending ones.
    assert_eq!(site.ask(get("/other")).status(), 200);
    site.route("shop.test", new.port, |_| {});
    site.route("shop.test/closed", new.port, |route| {
        route.htpasswd = Some(Redacted(String::new()))
    });
    let [moved, closed] = held.map(|mut wire| wire.message().unwrap());
    assert_eq!(moved.body, "/pay");
    assert!([503, 401].contains(&closed.status()), "{closed:?}");
}
