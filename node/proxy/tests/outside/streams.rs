//! Tests of long-lived transfers: WebSockets, event streams, and large bodies.

use crate::frames::Frames;
use crate::site::{Site, Tasks, echo, get, request, tcp};
use crate::wire::{Message, Wire};
use base64::prelude::{BASE64_STANDARD, Engine};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use shoal_model::route::RouteTls;
use std::io::Read;
use std::sync::{Arc, Barrier};

pub(crate) const CHUNKED: &str =
    "HTTP/1.1 200 X\r\nContent-Type: text/event-stream\r\nTransfer-Encoding: chunked\r\n\r\n";
/// Two WebSocket frames with the text `hi`: a client's, with a mask of zeros, and a server's.
pub(crate) const HI: (&[u8], &[u8]) = (b"\x81\x82\0\0\0\0hi", b"\x81\x02hi");

/// The server of a WebSocket (RFC 6455) that sends short messages back.
pub(crate) fn web_socket(head: &Message, wire: &mut Wire) -> Option<()> {
    assert_eq!(head.get("upgrade"), Some("websocket"));
    assert_eq!(head.get("connection")?.to_ascii_lowercase(), "upgrade");
    let key = format!("{}258EAFA5-E914-47DA-95CA-C5AB0DC85B11", head.get("sec-websocket-key")?);
    let accept = BASE64_STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, key.as_bytes()));
    wire.send(format!(
        "HTTP/1.1 101 X\r\nConnection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Accept: {accept}\r\n\r\n"
    ));
    loop {
        let start = wire.bytes(6)?;
        let kind = start[0];
        let length = start[1] & 0x7f;
        let mask = &start[2..];
        let text = wire.bytes(length.into())?.into_iter().zip(mask.iter().cycle());
        wire.send([kind, length].into_iter().chain(text.map(|(a, b)| a ^ b)).collect::<Vec<_>>());
    }
}

pub(crate) fn open_web_socket(site: &Site) -> Wire {
    let headers = "Connection: keep-alive, Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\n\
        Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
    let mut wire = site.connect();
    let answer = wire.ask(request("GET", "/socket", headers));
    assert_eq!(answer.get("sec-websocket-accept"), Some("s3pPLMBiTxaQ9kYGzzhZRbK+xOo="));
    assert_eq!((answer.status(), answer.get("upgrade")), (101, Some("websocket")));
    wire
}

#[test]
fn a_change_of_routes_and_certificates_closes_no_connection() {
    let tasks = Tasks::start(|head, wire| match head.target() {
        "/socket" => web_socket(head, wire),
        _ => echo(head, wire),
    });
    let mut site = Site::new(tasks.port);
    let mut socket = open_web_socket(&site);
    let mut first = site.connect();
    let mut second = Frames::open(&site, 1);
    first.ask(get("/"));
    let renewed = crate::process::certificate(site.dir.path(), "site", &["shop.test"]);
    site.state.certificates.insert("shop.test".parse().unwrap(), renewed);
    site.route("shop.test/new", tasks.port, |route| route.options.strip_prefix = true);

    socket.send(HI.0);
    assert_eq!(socket.bytes(4).unwrap(), HI.1);
    assert_eq!(first.ask(get("/new/a")).body, "/a");
    second.request(1, "GET", "/new/b", &[], true);
    assert_eq!(second.outcome(1).unwrap(), "/b");
    // This client trusts only the new certificate, so its success shows that the proxy serves that
    // certificate.
    site.assert_serves_others();
}

#[test]
fn each_piece_of_a_body_is_passed_on_before_the_next_exists() {
    let tasks = Tasks::start(|_, wire| {
        wire.send(CHUNKED);
        loop {
            let chunk = wire.chunk()?;
            wire.send_chunk(&chunk);
        }
    });
    let site = Site::new(tasks.port);
    let mut wire = site.connect();
    wire.send(request("POST", "/", "Transfer-Encoding: chunked\r\n"));
    assert_eq!(wire.head().unwrap().status(), 200);
    for event in ["data: 1\n\n", "data: 2\n\n", ""] {
        wire.send_chunk(event);
        assert_eq!(wire.chunk().unwrap(), event);
    }
}

#[test]
fn a_body_that_is_cut_off_does_not_look_whole() {
    let (sender, uploads) = std::sync::mpsc::channel();
    let tasks = Tasks::start(move |head, wire| {
        match head.target() {
            "/up" => sender.send(wire.body(head)).unwrap(),
            _ => assert!(wire.send(CHUNKED) && wire.send_chunk("half")),
        }
        None
    });
    let site = Site::new(tasks.port);
    let mut wire = site.connect();
    let mut frames = Frames::open(&site, 1);
    wire.send(get("/"));
    assert!(wire.message().is_none_or(|answer| answer.status() == 502));
    frames.request(1, "GET", "/", &[], true);
    assert_ne!(frames.outcome(1).as_deref(), Some("half"));

    let arrived = |count| {
        let uploads = || tasks.targets().iter().filter(|target| *target == "/up").count();
        crate::wire::until("the upload has begun", || uploads() == count);
    };
    let mut wire = site.connect();
    wire.send(request("POST", "/up", "Transfer-Encoding: chunked\r\n") + "4\r\nhalf\r\n");
    arrived(1);
    drop(wire);
    assert_eq!(uploads.recv_timeout(crate::wire::WAIT_MAX), Ok(None));
    // Reset one stream with the code `NO_ERROR` (0), and another with `CANCEL` (8).
    for (stream, code, count) in [(3, 0, 2), (5, 8, 3)] {
        use crate::frames::{DATA, RESET, frame};
        frames.request(stream, "POST", "/up", &[], false);
        frames.0.send(frame(DATA, 0, stream, b"half"));
        arrived(count);
        frames.0.send(frame(RESET, 0, stream, &[0, 0, 0, code]));
        assert_eq!(uploads.recv_timeout(crate::wire::WAIT_MAX), Ok(None), "code {code}");
    }
}

#[test]
fn a_large_body_takes_no_memory() {
    const MEBIBYTES: u64 = 48;
    fn pour(wire: &mut Wire) {
        let piece = vec![b'a'; 1 << 20];
        assert!((0..MEBIBYTES).all(|_| wire.send(&piece)));
    }
    fn drain(wire: &mut Wire) {
        let count = std::io::copy(&mut (&mut wire.0).take(MEBIBYTES << 20), &mut std::io::sink());
        assert_eq!(count.unwrap(), MEBIBYTES << 20);
    }
    let tasks = Tasks::start(|_, wire| {
        drain(wire);
        wire.send(format!("HTTP/1.1 200 X\r\nContent-Length: {}\r\n\r\n", MEBIBYTES << 20));
        pour(wire);
        Some(())
    });
    let site = Site::new(tasks.port);
    let before = site.process.mebibytes("VmHWM");
    let mut wire = site.connect();
    wire.send(request("PUT", "/", &format!("Content-Length: {}\r\n", MEBIBYTES << 20)));
    pour(&mut wire);
    assert_eq!(wire.head().unwrap().status(), 200);
    drain(&mut wire);
    let growth = site.process.mebibytes("VmHWM") - before;
    assert!(growth < 24.0, "{growth} MiB");
}

#[test]
fn head_expect_and_old_clients_work() {
    let tasks = Tasks::start(|head, wire| match head.target() {
        "/head" => wire.send("HTTP/1.1 200 X\r\nContent-Length: 7\r\n\r\n").then_some(()),
        "/old" => (!wire.send("HTTP/1.0 200 X\r\n\r\nuntil the end")).then_some(()),
        _ => echo(head, wire),
    });
    let site = Site::new(tasks.port);
    let mut wire = site.connect();
    wire.send(request("HEAD", "/head", ""));
    assert_eq!(wire.head().unwrap().get("content-length"), Some("7"));
    let expect = request("PUT", "/", "Expect: 100-continue\r\nContent-Length: 1\r\n");
    assert_eq!(wire.ask(expect).status(), 100);
    assert_eq!(wire.ask("a").body, "/a");
    assert_eq!(wire.ask(get("/old")).body, "until the end");
    wire.send(get("/last").replace("1.1", "1.0"));
    assert!(wire.rest().ends_with("\r\n\r\n/last"));
}

/// This matters because nginx uses HTTP/1.0 for upstream requests by default, and would cache a
/// truncated response.
#[test]
fn a_client_without_chunks_can_tell_a_broken_answer_from_a_whole_one() {
    const LARGE_BYTES: usize = 4 << 20;
    let has_begun = Arc::new(Barrier::new(2));
    let for_task = Arc::clone(&has_begun);
    let tasks = Tasks::start(move |head, wire| {
        if !["/whole", "/broken"].contains(&head.target()) {
            return echo(head, wire);
        }
        wire.send(format!("{CHUNKED}5\r\npart\n\r\n"));
        for_task.wait();
        if head.target() == "/whole" {
            wire.send(format!("{LARGE_BYTES:X}\r\n{}\r\n0\r\n\r\n", "a".repeat(LARGE_BYTES)));
        }
        None
    });
    let mut site = Site::new(tasks.port);
    site.route("shop.test", tasks.port, |route| route.options.tls = RouteTls::Off);
    let body_bytes = |target| {
        let mut wire = Wire::new(tcp(1, site.http));
        wire.send(get(target).replace("1.1", "1.0"));
        assert_eq!(wire.head().unwrap().status(), 200);
        has_begun.wait();
        wire.body_until_close().map(|body| body.len())
    };
    assert_eq!(body_bytes("/whole"), Some(5 + LARGE_BYTES));
    assert_eq!(body_bytes("/broken"), None);
}
