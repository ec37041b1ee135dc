//! Tests with slow clients and tasks. Inactivity has a timeout, but the total duration has none.

use crate::frames::{CONTINUATION, Frames, HEADERS, PING, SETTINGS, block, frame, pseudo};
use crate::site::{SHORT, Site, Tasks, echo, get, request, tcp};
use crate::streams::{CHUNKED, HI, open_web_socket, web_socket};
use crate::wire::{WAIT_MAX, Wire};
use std::sync::mpsc::{Receiver, channel};
use std::time::Instant;

/// Sends `start`, and then sends `piece` repeatedly, well within every inactivity timeout, until
/// the proxy closes the connection.
fn drip(what: &str, mut wire: Wire, start: &[u8], piece: &[u8]) {
    let begun = Instant::now();
    wire.send(start);
    while wire.send(piece) {
        assert!(begun.elapsed() < WAIT_MAX, "{what} keeps its connection");
        std::thread::sleep(SHORT / 10);
    }
}

/// Traefik's CVE-2026-22045, and Slowloris.
#[test]
fn a_hello_or_a_head_that_never_ends_loses_its_connection() {
    let site = Site::impatient(Tasks::start(echo).port);
    let site = &site;
    let head = b"GET / HTTP/1.1\r\nHost: shop.test\r\nA: ";
    let raw = |port| Wire::new(tcp(1, port));
    std::thread::scope(|scope| {
        scope.spawn(|| raw(site.http).rest());
        scope.spawn(|| raw(site.https).rest());
        scope.spawn(|| Frames::open(site, 1).0.rest());
        scope
            .spawn(|| drip("a hello", raw(site.https), b"\x16\x03\x01\x20\0\x01\0\x1f\0", b"\x03"));
        scope.spawn(|| drip("a head", site.connect(), head, b"a"));
        scope.spawn(|| drip("an empty line", raw(site.http), b"", b"\r\n"));
        scope.spawn(|| {
            drip("a second head", site.connect(), &[get("/").as_bytes(), head].concat(), b"a")
        });
        scope.spawn(|| drip("a ping", Frames::open(site, 1).0, b"", &frame(PING, 0, 0, &[0; 8])));
        scope.spawn(|| {
            let start =
                [frame(HEADERS, 0, 1, &[]), frame(CONTINUATION, 0, 1, &[0; 9_000])[..9].to_vec()];
            drip("a frame", Frames::open(site, 1).0, &start.concat(), b"\0");
        });
    });
}

/// Traefik's CVE-2026-32305.
#[test]
fn a_hello_in_many_records_is_read_like_any_other() {
    let (site, _tasks) = Site::echoing();
    let mut config = rustls::ClientConfig::clone(&site.tls("http/1.1"));
    config.max_fragment_size = Some(32);
    let session = rustls::ClientConnection::new(config.into(), "shop.test".try_into().unwrap());
    let mut wire = Wire::new(rustls::StreamOwned::new(session.unwrap(), tcp(1, site.https)));
    assert_eq!(wire.ask(get("/a")).body, "/a");
}

/// Starts tasks that never finish their response, and that report when the proxy disconnects from
/// them.
fn endless() -> (Tasks, Receiver<()>) {
    let (sender, released) = channel();
    let tasks = Tasks::start(move |head, wire| {
        match head.target() {
            "/flood" => {
                let piece = "a".repeat(1 << 16);
                wire.send(CHUNKED);
                while wire.send_chunk(&piece) {}
            }
            "/begun" => drop((wire.send(CHUNKED), wire.rest())),
            "/socket" => drop(web_socket(head, wire)),
            _ => drop(wire.rest()),
        }
        sender.send(()).ok().and(None)
    });
    (tasks, released)
}

#[test]
fn silence_of_either_end_frees_the_other() {
    let (tasks, released) = endless();
    let site = Site::impatient(tasks.port);
    let before = site.process.mebibytes("VmHWM");
    let requests = [
        get("/mute"),
        get("/begun"),
        get("/flood"),
        request("PUT", "/", "Content-Length: 9\r\n") + "a",
    ];
    let mut wires = requests.map(|text| {
        let mut wire = site.connect();
        wire.send(text);
        wire
    });
    let _socket = open_web_socket(&site);
    // This HTTP/2 client sets its flow-control window to zero, and never opens it.
    let mut frames = Frames::open(&site, 1);
    frames.0.send(frame(SETTINGS, 0, 0, &[0, 4, 0, 0, 0, 0]));
    frames.headers(1, &pseudo("GET", "/flood"), true);
    for number in 0..6 {
        assert!(released.recv_timeout(WAIT_MAX).is_ok(), "only {number} tasks were released");
    }
    assert_eq!(wires[0].message().unwrap().status(), 504);
    assert!(wires[1].message().is_none());
    let growth = site.process.mebibytes("VmHWM") - before;
    assert!(growth < 32.0, "{growth} MiB");
}

#[test]
fn a_client_that_leaves_frees_its_task_at_once() {
    let (tasks, released) = endless();
    let site = Site::new(tasks.port);
    let mut wire = site.connect();
    let mut frames = Frames::open(&site, 1);
    wire.send(get("/begun"));
    frames.0.send(frame(HEADERS, 5, 1, &block(&pseudo("GET", "/mute"))));
    let socket = open_web_socket(&site);
    crate::wire::until("all have arrived", || tasks.heads().len() == 3);
    drop((wire, frames, socket));
    (0..3).for_each(|_| released.recv_timeout(WAIT_MAX).unwrap());
}

/// traefik#11943.
#[test]
fn what_keeps_moving_outlasts_every_limit() {
    const STEPS: usize = 20;
    let steps = || (0..STEPS).inspect(|_| std::thread::sleep(SHORT / 10));
    let tasks = Tasks::start(move |head, wire| match head.target() {
        "/socket" => web_socket(head, wire),
        "/events" => {
            (wire.send(CHUNKED) && steps().all(|_| wire.send_chunk("a")) && wire.send_chunk(""))
                .then_some(())
        }
        _ => echo(head, wire),
    });
    let site = Site::impatient(tasks.port);
    let whole = "a".repeat(STEPS);
    std::thread::scope(|scope| {
        scope.spawn(|| assert_eq!(site.ask(get("/events")).body, whole));
        scope.spawn(|| {
            let mut frames = Frames::open(&site, 1);
            frames.request(1, "GET", "/events", &[], true);
            assert_eq!(frames.outcome(1).unwrap(), whole);
        });
        scope.spawn(|| {
            let mut wire = site.connect();
            wire.send(request("PUT", "/", &format!("Content-Length: {STEPS}\r\n")));
            assert!(steps().all(|_| wire.send("a")));
            assert_eq!(wire.message().unwrap().body, format!("/{whole}"));
        });
        let mut socket = open_web_socket(&site);
        assert!(steps().all(|_| socket.send(HI.0) && socket.bytes(4).unwrap() == HI.1));
    });
}
