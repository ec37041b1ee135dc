//! Requests that the proxy and a task could read differently: lengths, upgrades, paths and headers.

use crate::frames::Frames;
use crate::site::{Site, Tasks, echo, get, request, tcp};
use crate::wire::Wire;

const UPGRADE: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\n";

/// Returns a site on which `/admin` is restricted to another network, but is served by the same
/// tasks as all other paths.
fn guarded(tasks: &Tasks) -> Site {
    let mut site = Site::new(tasks.port);
    site.route("shop.test/admin", tasks.port, |route| {
        route.options.allow = vec!["10.0.0.0/8".parse().unwrap()];
    });
    site
}

#[track_caller]
fn assert_nothing_was_smuggled(site: &Site, tasks: &Tasks) {
    site.assert_serves_others();
    let targets = tasks.targets();
    assert!(!targets.iter().any(|target| target.contains("admin")), "{targets:?}");
}

/// Pingora's CVE-2026-2835.
#[test]
fn a_body_whose_length_is_in_doubt_is_refused() {
    let tasks = Tasks::start(echo);
    let site = guarded(&tasks);
    let post = |headers: &str| request("POST", "/", headers);
    for head in [
        post("Content-Length: 5\r\nContent-Length: 60\r\n"),
        post("Content-Length: 5, 60\r\n"),
        post("Content-Length: +5\r\n"),
        post("Content-Length: 0x5\r\n"),
        post("Content-Length: 18446744073709551621\r\n"),
        post("Content-Length : 5\r\n"),
        post("Transfer-Encoding: chunked\r\nTransfer-Encoding: identity\r\n"),
        post("Transfer-Encoding: chunked, identity\r\n"),
        post("Transfer-Encoding: identity, chunked\r\n"),
        post("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n"),
        post("Transfer-Encoding: xchunked\r\n"),
        post("Transfer-Encoding:\r\n chunked\r\n"),
        post("Transfer-Encoding: \x0bchunked\r\n"),
        post("A: b\rTransfer-Encoding: chunked\r\n"),
        post("Transfer-Encoding: chunked\r\n").replace("1.1", "1.0"),
    ] {
        let status = site.ask(format!("{head}0\r\n\r\n{}", get("/admin"))).status();
        assert!(matches!(status, 400 | 431 | 501), "{status} for {head:?}");
    }
    assert_eq!(tasks.targets(), [""; 0]);
    assert_nothing_was_smuggled(&site, &tasks);
}

#[test]
fn a_task_is_told_one_length_and_gets_the_body_written_anew() {
    let tasks = Tasks::start(echo);
    let site = guarded(&tasks);
    let hidden = get("/admin");
    let length = hidden.len();
    let chunks = format!("{:x};a=b\r\n{hidden}\r\n0\r\n\r\n", hidden.len());
    for (method, headers, body) in [
        ("POST", "Content-Length: 4\r\nTransfer-Encoding: chunked\r\n".to_owned(), &chunks),
        ("POST", "Transfer-Encoding: chunked\r\nContent-Length: 4\r\n".to_owned(), &chunks),
        ("GET", "Transfer-Encoding: chunked\r\n".to_owned(), &chunks),
        ("POST", "Connection: transfer-encoding\r\nTransfer-Encoding: chunked\r\n".into(), &chunks),
        ("GET", format!("Connection: content-length\r\nContent-Length: {length}\r\n"), &hidden),
    ] {
        let answer = site.ask(request(method, "/", &headers) + body);
        let is_whole = answer.body == format!("/{hidden}");
        assert!(is_whole || answer.status() == 400, "{answer:?} for {method} with {headers:?}");
    }
    for head in tasks.heads() {
        assert!(
            head.get("content-length").and(head.get("transfer-encoding")).is_none(),
            "{head:?}"
        );
    }
    for broken in ["1\nA\r\n", "1;\nA\r\n", "1\r\nAAA", "-1\r\n", "10000000000000001\r\nA\r\n"] {
        let mut wire = site.connect();
        wire.send(request("POST", "/", "Transfer-Encoding: chunked\r\n") + broken + "0\r\n\r\n");
        assert!(!wire.rest().starts_with("HTTP/1.1 200"), "{broken:?}");
    }
    assert_nothing_was_smuggled(&site, &tasks);
}

/// Pingora's CVE-2025-4366.
#[test]
fn a_body_that_nobody_has_read_is_no_request() {
    let (site, tasks) = {
        let tasks = Tasks::start(echo);
        (guarded(&tasks), tasks)
    };
    let hidden = get("/hidden");
    let mut wire = site.connect();
    let length = format!("Content-Length: {}\r\n", hidden.len());
    assert_eq!(wire.ask(request("POST", "/admin", &length)).status(), 403);
    wire.send(hidden + &request("GET", "/next", "Connection: close\r\n"));
    assert!(!wire.rest().contains("/hidden"));
    assert!(!tasks.targets().contains(&"/hidden".to_owned()));
}

#[test]
fn half_a_body_does_not_swallow_the_next_clients_request() {
    let tasks = Tasks::start(|head, wire| match head.target() {
        "/early" => {
            wire.answer(200, "", "");
            wire.body(head).map(drop)
        }
        _ => echo(head, wire),
    });
    let site = Site::new(tasks.port);
    site.ask(request("POST", "/early", "Content-Length: 20\r\n") + "half");
    site.assert_serves_others();
}

#[test]
fn a_body_that_the_task_refuses_unread_answers_no_other_client() {
    let tasks = Tasks::start(|head, wire| {
        match head.target() {
            "/refused" => wire.answer(403, "", ""),
            // The response to `/admin` is delayed until the next request arrives on this
            // connection.
            "/admin" => wire.head().map(|_| wire.answer(200, "", "secret"))?,
            _ => echo(head, wire)?,
        }
        Some(())
    });
    let site = guarded(&tasks);
    let hidden = get("/admin");
    let length = format!("Content-Length: {}\r\n", hidden.len());
    assert_eq!(site.ask(request("POST", "/refused", &length) + &hidden).status(), 403);
    site.assert_serves_others();
}

#[test]
fn a_second_answer_of_a_task_reaches_no_other_client() {
    let tasks = Tasks::start(|head, wire| match head.target() {
        "/twice" => {
            wire.send("HTTP/1.1 200 X\r\nContent-Length: 1\r\n\r\n1".repeat(2)).then_some(())
        }
        _ => echo(head, wire),
    });
    let site = Site::new(tasks.port);
    assert_eq!(site.ask(get("/twice")).body, "1");
    site.assert_serves_others();
}

/// Pingora's CVE-2026-2833.
#[test]
fn bytes_after_an_upgrade_that_the_task_declines_are_routed_like_any_request() {
    let tasks = Tasks::start(echo);
    let site = guarded(&tasks);
    let mut wire = site.connect();
    assert_eq!(wire.ask(request("GET", "/", UPGRADE) + &get("/admin")).status(), 200);
    assert!(wire.message().is_none_or(|answer| answer.status() == 403));
    assert_nothing_was_smuggled(&site, &tasks);
}

#[test]
fn no_tunnel_opens_to_http2_or_without_being_asked_for() {
    let tasks = Tasks::start(|head, wire| match head.target() {
        "/switch" => {
            let protocol = head.get("upgrade").unwrap_or("websocket");
            let head =
                format!("HTTP/1.1 101 X\r\nConnection: Upgrade\r\nUpgrade: {protocol}\r\n\r\n");
            wire.send(head).then_some(())
        }
        _ => echo(head, wire),
    });
    let site = guarded(&tasks);
    let h2c = |name| format!("Connection: Upgrade, HTTP2-Settings\r\nUpgrade: {name}\r\n");
    for headers in [String::new(), h2c("h2c"), h2c("H2C"), h2c("websocket, h2c")] {
        let answer = site.ask(request("GET", "/switch", &headers) + &get("/admin"));
        assert!(matches!(answer.status(), 400 | 502), "{answer:?} for {headers:?}");
    }
    assert_nothing_was_smuggled(&site, &tasks);
}

/// Traefik's CVE-2026-71324.
#[test]
fn connect_reaches_no_task() {
    let (site, tasks) = Site::echoing();
    for target in ["shop.test:443", "/"] {
        let mut wire = site.connect();
        wire.send(request("CONNECT", target, ""));
        assert!(wire.head().unwrap().status() >= 400);
    }
    let mut frames = Frames::open(&site, 1);
    frames.headers(1, &[(":method", "CONNECT"), (":authority", "shop.test:443")], false);
    frames.outcome(1);
    assert_eq!(tasks.targets(), [""; 0]);
}

/// Traefik's CVE-2025-66490 and CVE-2026-48020.
#[test]
fn no_spelling_of_a_path_passes_by_its_route() {
    let tasks = Tasks::start(echo);
    let mut site = guarded(&tasks);
    site.route("shop.test/open", tasks.port, |route| route.options.strip_prefix = true);
    let spellings = "/admin /admin/ /admin?a //admin /./admin /a/../admin /../admin /%61dmin /a/%2e%2e/admin \
        /a/.%2E/admin /admin%2fa /%2fadmin /a/..%2fadmin /a%2f..%2fadmin /a/..\\admin /a/..%5cadmin /admin;a \
        /a/..;/admin /admin%00 /admin#a /open/../admin /open/%2e%2e/admin https://shop.test/admin";
    let mut passed = Vec::new();
    for target in spellings.split(' ') {
        if !matches!(site.ask(get(target)).status(), 400 | 403) {
            passed.push((target, tasks.last().line));
        }
    }
    assert!(passed.is_empty(), "{passed:#?}");
    // `open..` is not a `..` segment, and stripping the prefix `/open` must not turn it into one.
    assert_eq!(site.ask(get("/open../x")).body, "/open../x");
    for target in ["/administrator", "/a%20b?c=/../%2f&d", "/caf%C3%A9/", "/a/b.c/..d"] {
        assert_eq!(site.ask(get(target)).body, target);
    }
}

#[test]
fn the_task_is_told_the_host_that_was_routed() {
    let (mut site, tasks) = Site::echoing();
    site.route("other.test", tasks.port, |route| {
        route.options.allow = vec!["10.0.0.0/8".parse().unwrap()];
    });
    for text in [
        request("GET", "/", "Host: other.test\r\n"),
        "GET https://shop.test/ HTTP/1.1\r\nHost: other.test\r\n\r\n".to_owned(),
        "GET / HTTP/1.1\r\nHost: other.test@shop.test\r\n\r\n".to_owned(),
        "GET / HTTP/1.1\r\nHost: shop.test:@other.test\r\n\r\n".to_owned(),
        "GET / HTTP/1.1\r\nHost: shop.test:1,other.test\r\n\r\n".to_owned(),
        "GET / HTTP/1.1\r\nHost: OTHER.test.:443\r\n\r\n".to_owned(),
        request("GET", "/", "Connection: host\r\n"),
    ] {
        site.ask(text);
    }
    let mut frames = Frames::open(&site, 1);
    frames.request(1, "GET", "/", &[("host", "other.test")], true);
    frames.outcome(1);
    site.assert_serves_others();
    for head in tasks.heads() {
        assert_eq!(head.get("host"), Some("shop.test"), "{head:?}");
        assert!(head.target().starts_with('/'), "{head:?}");
    }
}

/// Traefik's CVE-2026-29054 and CVE-2026-54763.
#[test]
fn a_client_neither_forges_nor_removes_forwarded_headers() {
    let (site, tasks) = Site::echoing();
    let names = "X-Forwarded-For X-Forwarded-Host X-Forwarded-Proto X-Forwarded-Port X-Forwarded-Prefix \
        X-Real-IP Forwarded X_Forwarded_For X-Forwarded_Host x_real_ip X.Forwarded.For X_Request_Id";
    let forged: String = names.split(' ').map(|name| format!("{name}: forged\r\n")).collect();
    let hops = "Connection: x-forwarded-for, X-Forwarded-Proto\r\nConnection: X-Real-IP, Own\r\n\
        Own: forged\r\nKeep-Alive: forged\r\nProxy-Connection: forged\r\nProxy-Authorization: forged\r\n";
    for headers in [forged.as_str(), hops] {
        assert_eq!(site.connect_from(7).ask(request("GET", "/", headers)).status(), 200);
        let head = tasks.last();
        assert!(!format!("{head:?}").contains("forged"), "{head:?}");
        assert_eq!(head.get("x-forwarded-for"), Some("127.0.0.7"));
        assert_eq!(head.get("x-forwarded-proto"), Some("https"));
        assert_eq!(head.get("x-forwarded-host"), Some("shop.test"));
    }
}

#[test]
fn http2_hides_no_request_in_a_header_or_a_body() {
    let tasks = Tasks::start(echo);
    let site = guarded(&tasks);
    let hidden = get("/admin");
    let split = format!("b\r\n\r\n{hidden}");
    for (method, path, header) in [
        ("POST", "/", ("content-length", "0")),
        ("POST", "/", ("content-length", "1")),
        ("POST", "/", ("transfer-encoding", "chunked")),
        ("POST", "/", ("a", split.as_str())),
        ("POST", "/", ("a: b\r\nc", "d")),
        ("GET /admin HTTP/1.1\r\na:", "/", ("a", "b")),
        ("POST", "/ HTTP/1.1\r\n\r\nGET /admin", ("a", "b")),
    ] {
        let mut frames = Frames::open(&site, 1);
        frames.request(1, method, path, &[header], false);
        frames.data(1, hidden.as_bytes());
        frames.outcome(1);
    }
    let mut frames = Frames::open(&site, 1);
    frames.request(1, "GET", "/", &[("cookie", "a=1"), ("cookie", "b=2")], false);
    frames.data(1, hidden.as_bytes());
    assert_eq!(frames.outcome(1), Some(format!("/{hidden}")));
    assert_eq!(tasks.last().get("cookie"), Some("a=1; b=2"));
    assert_nothing_was_smuggled(&site, &tasks);
}

#[test]
fn a_head_has_a_limit() {
    let (site, tasks) = Site::echoing();
    let cookie = |bytes| format!("Cookie: {}\r\n", "a".repeat(bytes));
    assert_eq!(site.ask(request("GET", "/", &cookie(12_000))).status(), 200);
    for headers in [cookie(300_000), "A: b\r\n".repeat(5_000)] {
        let mut wire = Wire::new(tcp(1, site.http));
        wire.send(request("GET", "/", &headers));
        assert!(wire.head().is_none_or(|answer| answer.status() == 431));
    }
    assert_eq!(tasks.heads().len(), 1);
}
