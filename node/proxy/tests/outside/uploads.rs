//! Tests of uploads that are refused before they end, and of uploads that wait for `100 Continue`.

use crate::frames::{DATA, Frames, frame};
use crate::site::{Site, Tasks, echo, get, request, tcp};
use crate::wire::{Wire, until};
use shoal_model::cluster::Redacted;
use shoal_model::route::RouteTls;
use std::process::Command;

/// The size of an upload, which is more than the kernel's socket buffers can hold.
const MEBIBYTES: usize = 12;
/// How often each upload is repeated, because the loss of a refusal's status depended on timing.
const ROUNDS: usize = 4;
/// The paths of [`refusing`], with their status.
const REFUSALS: [(&str, u16); 6] = [
    ("/login", 401),
    ("/small", 413),
    ("/closes", 403),
    ("/closes/without-length", 403),
    ("/stays", 403),
    ("/crashes", 502),
];

/// A site at which the proxy or the task refuses every upload without reading it.
fn refusing() -> Site {
    let tasks = Tasks::start(|head, wire| {
        match head.target() {
            "/closes" => wire.answer(403, "Connection: close\r\n", "no"),
            "/closes/without-length" => drop(wire.send("HTTP/1.0 403 X\r\n\r\nno")),
            "/stays" => {
                wire.answer(403, "", "no");
                wire.rest();
            }
            "/small" => drop(wire.rest()),
            _ => {}
        }
        None
    });
    let mut site = Site::new(tasks.port);
    site.route("shop.test/login", tasks.port, |route| {
        route.htpasswd = Some(Redacted(String::new()));
    });
    site.route("shop.test/small", tasks.port, |route| route.options.body_bytes_max = Some(1000));
    site
}

/// Python's clients read the response only after they have sent the whole body.
#[test]
fn a_client_that_reads_only_after_its_upload_sees_the_refusal() {
    let mut site = refusing();
    site.change(|state| {
        state.routes.values_mut().for_each(|route| route.options.tls = RouteTls::Off);
    });
    let piece = "a".repeat(1 << 20);
    let length = format!("Content-Length: {}\r\n", MEBIBYTES << 20);
    for (path, status) in REFUSALS {
        for is_chunked in [false, true].repeat(ROUNDS) {
            let mut wire = Wire::new(tcp(1, site.http));
            let framing = if is_chunked { "Transfer-Encoding: chunked\r\n" } else { &length };
            wire.send(request("PUT", path, framing));
            for _ in 0..MEBIBYTES {
                assert!(
                    if is_chunked { wire.send_chunk(&piece) } else { wire.send(&piece) },
                    "{path}"
                );
            }
            let answer = wire.head().unwrap_or_else(|| panic!("no status for {path}"));
            assert_eq!(
                (answer.status(), answer.get("connection")),
                (status, Some("close")),
                "{path}"
            );
        }
    }
}

#[test]
fn curl_sees_the_refusal_of_its_upload() {
    let site = refusing();
    std::fs::write(site.dir.path().join("file"), vec![b'a'; MEBIBYTES << 20]).unwrap();
    let port = site.https;
    for (path, status) in REFUSALS {
        for version in ["--http1.1", "--http2"].repeat(ROUNDS) {
            let words = format!(
                "-sS {version} --noproxy * --cacert site.crt --resolve shop.test:{port}:127.0.0.1 \
                 -H Expect: -T file -m 30 -o /dev/null -w %{{http_code}} https://shop.test:{port}{path}"
            );
            let mut curl = Command::new("curl");
            let output = curl.args(words.split(' ')).current_dir(site.dir.path()).output().unwrap();
            let seen = String::from_utf8_lossy(&output.stdout);
            assert_eq!(seen, status.to_string(), "{version} {path}: {output:?}");
        }
    }
}

#[test]
fn a_refused_upload_is_not_read_for_ever() {
    let tasks = Tasks::start(echo);
    let mut site = Site::impatient(tasks.port);
    site.route("shop.test", tasks.port, |route| route.htpasswd = Some(Redacted(String::new())));
    let mut wire = site.connect();
    assert_eq!(wire.ask(request("PUT", "/", "Transfer-Encoding: chunked\r\n")).status(), 401);
    until("the connection is closed", || !wire.send_chunk("a"));
}

#[test]
fn the_task_decides_whether_a_client_continues() {
    let tasks = Tasks::start(|head, wire| {
        assert_eq!(head.get("expect"), Some("100-continue"));
        if head.target() == "/no" {
            wire.answer(403, "", "");
            return None;
        }
        wire.send("HTTP/1.1 100 Continue\r\n\r\n");
        echo(head, wire)
    });
    let site = Site::with_args(tasks.port, &["continuation-ms=600000"]);
    let asking = "Expect: 100-continue\r\nContent-Length: 1\r\n";
    let mut wire = site.connect();
    assert_eq!(wire.ask(request("PUT", "/yes", asking)).status(), 100);
    assert_eq!(wire.ask("a").body, "/yesa");
    assert_eq!(wire.ask(request("PUT", "/no", asking)).status(), 403);
    assert_eq!(site.ask(request("PUT", "/", "Expect: wonders\r\n")).status(), 417);
}

#[test]
fn a_get_that_ends_with_an_empty_frame_has_no_body() {
    let tasks = Tasks::start(echo);
    let site = Site::with_args(tasks.port, &["continuation-ms=600000"]);
    let mut frames = Frames::open(&site, 1);
    for (stream, body, framing) in [(1, "", None), (3, "b", Some("chunked"))] {
        frames.request(stream, "GET", "/a", &[], false);
        frames.0.send(frame(DATA, 0, stream, b""));
        frames.data(stream, body.as_bytes());
        assert_eq!(frames.outcome(stream), Some(format!("/a{body}")));
        assert_eq!(tasks.last().get("transfer-encoding"), framing);
    }
}

#[test]
fn no_tunnel_opens_before_the_body_has_passed() {
    let tasks = Tasks::start(|_, wire| {
        wire.send("HTTP/1.1 101 X\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n");
        wire.rest();
        None
    });
    let site = Site::new(tasks.port);
    let head =
        request("POST", "/", "Connection: Upgrade\r\nUpgrade: tcp\r\nContent-Length: 999\r\n");
    assert_eq!(site.ask(head + &get("/hidden")).status(), 502);
}
