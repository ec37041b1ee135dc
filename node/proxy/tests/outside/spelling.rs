//! How targets and the names of headers are spelled when they arrive.

use crate::frames::Frames;
use crate::site::{Site, Tasks, get, request};
use crate::wire::Wire;
use std::net::TcpListener;

/// The lines of a head, as they were sent.
fn lines(wire: &mut Wire) -> Vec<String> {
    std::iter::from_fn(|| wire.line().filter(|line| !line.is_empty())).collect()
}

#[track_caller]
fn assert_has(lines: &[String], starts: &[&str]) {
    for start in starts {
        assert!(lines.iter().any(|line| line.starts_with(start)), "no `{start}` in {lines:?}");
    }
}

#[test]
fn a_name_keeps_its_case_or_gets_the_usual_one() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let site = Site::new(listener.local_addr().unwrap().port());
    let accept = || Wire::new(listener.accept().unwrap().0);
    let mut client = site.connect();
    client.send(request("GET", "/", "SOAPAction: a\r\nx-amz-meta-b: c\r\n"));
    // The first connection fails, so the request is repeated.
    let first = lines(&mut accept());
    let mut task = accept();
    assert_eq!(lines(&mut task), first);
    assert_has(&first, &["SOAPAction: a", "x-amz-meta-b: c", "Host: ", "X-Forwarded-For: "]);
    task.answer(200, "ETag: d\r\nx-amz-meta-e: f\r\nConnection: close\r\n", "");
    assert_has(&lines(&mut client), &["ETag: d", "x-amz-meta-e: f", "Content-Length: ", "Date: "]);

    let mut frames = Frames::open(&site, 1);
    frames.request(1, "POST", "/", &[("content-type", "a/b")], true);
    assert_has(&lines(&mut accept()), &["Content-Type: a/b", "Content-Length: 0"]);
}

#[test]
fn each_target_of_a_connection_is_escaped_and_no_body_is() {
    let (site, _tasks) = Site::echoing();
    let mut wire = site.connect();
    let body = get("/<b>");
    let post = request("POST", "/q?a=b>1", &format!("Content-Length: {}\r\n", body.len()));
    for _ in 0..2 {
        assert_eq!(wire.ask(get("/q?query=up{job=\"a\"}")).body, "/q?query=up{job=%22a%22}");
        // The head and the body are sent as separate TLS records, so the proxy reads them
        // separately.
        wire.send(&post);
        assert_eq!(wire.ask(&body).body, format!("/q?a=b%3E1{body}"));
    }
    // Once escaped, this target is larger than what hyper reads at once.
    let long = format!("/?{}", "<".repeat(15_000));
    assert_eq!(wire.ask(get(&long)).body, long.replace('<', "%3C"));
}

#[test]
fn nothing_in_a_tunnel_is_escaped() {
    let tasks = Tasks::start(|_, wire| {
        wire.send("HTTP/1.1 101 X\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n\r\n");
        let line = wire.line()?;
        wire.send(line + "\r\n").then_some(())
    });
    let site = Site::new(tasks.port);
    let mut wire = site.connect();
    assert_eq!(
        wire.ask(request("GET", "/", "Connection: Upgrade\r\nUpgrade: tcp\r\n")).status(),
        101
    );
    wire.send("GET /<a> HTTP/1.1\r\n");
    assert_eq!(wire.line().unwrap(), "GET /<a> HTTP/1.1");
}

/// The documentation names this limitation. If the HTTP library learns to accept such a quote, that
/// note can go.
#[test]
fn a_quote_in_a_query_of_http2_resets_the_stream() {
    let (site, _tasks) = Site::echoing();
    let mut frames = Frames::open(&site, 1);
    frames.request(1, "GET", "/q?a=\"b\"", &[], true);
    assert_eq!(frames.outcome(1), None);
}
