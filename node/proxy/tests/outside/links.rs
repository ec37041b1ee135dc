//! The proxy's connections to tasks: when they are kept, how they end, and when a machine counts as
//! dead.

use crate::process::{backends, service};
use crate::site::{SHORT, Site, Tasks, echo, get, request};
use crate::wire::{WAIT_MAX, Wire, until};
use shoal_model::NodeId;
use shoal_model::route::ForwardAuth;
use shoal_model::route::proxy::Silence;
use socket2::{SockFilter, SockRef};
use std::io::{ErrorKind, Read};
use std::net::{TcpListener, TcpStream};

/// Returns a listener and its port, so that the test itself can act as the task.
fn listen() -> (TcpListener, u16) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    SockRef::from(&listener).set_read_timeout(Some(WAIT_MAX)).unwrap();
    let port = listener.local_addr().unwrap().port();
    (listener, port)
}

/// Accepts the next connection, and reads the head of its request.
fn accept(listener: &TcpListener) -> (TcpStream, Wire) {
    let stream = listener.accept().unwrap().0;
    let mut wire = Wire::new(stream.try_clone().unwrap());
    wire.head().unwrap();
    (stream, wire)
}

/// The reset matters because a graceful close would keep one of the proxy's ports in `TIME_WAIT`.
#[test]
fn a_connection_that_a_client_spoils_is_reset_and_an_idle_one_is_not() {
    let (listener, port) = listen();
    let mut site = Site::new(port);
    let end = |mut stream: TcpStream| stream.read(&mut [0]).map_err(|error| error.kind());
    let upgrade = request("GET", "/", "Connection: upgrade\r\nUpgrade: other\r\n");
    for (text, answer) in [
        (get("/"), ""),
        (get("/"), "HTTP/1.1 200 X\r\nContent-Length: 9\r\n\r\na"),
        (upgrade, "HTTP/1.1 200 X\r\nContent-Length: 0\r\n\r\n"),
    ] {
        let mut client = site.connect();
        client.send(&text);
        let (stream, mut task) = accept(&listener);
        if !answer.is_empty() {
            task.send(answer);
            client.head().unwrap();
        }
        drop(client);
        assert_eq!(end(stream), Err(ErrorKind::ConnectionReset), "{text}{answer}");
    }
    let mut client = site.connect();
    client.send(get("/"));
    let (stream, mut task) = accept(&listener);
    task.answer(200, "", "a");
    client.message().unwrap();
    site.ready(port, &[]);
    assert_eq!(end(stream), Ok(0));
}

#[test]
fn a_post_to_a_dead_machine_fails_soon() {
    let (listener, port) = listen();
    let site = Site::with_args(port, &["unacknowledged-ms=500"]);
    std::thread::spawn(move || {
        let mut dead = Vec::new();
        for stream in listener.incoming().map_while(Result::ok) {
            let mut wire = Wire::new(stream.try_clone().unwrap());
            wire.head().unwrap();
            // This program is `ret #0`: the kernel drops all further packets of the connection.
            SockRef::from(&stream).attach_filter(&[SockFilter::new(6, 0, 0, 0)]).unwrap();
            wire.answer(200, "", "");
            dead.push(stream);
        }
    });
    let mut client = site.connect();
    until("a connection is used again", || client.ask(request("POST", "/", "")).status() == 502);
}

/// Tells the proxy that the task at `port` runs on a node that is down.
fn report_down(site: &mut Site, port: u16) {
    site.state.silent_nodes.insert(NodeId::from_bits(port.into()), Silence::Down);
    site.ready(port, &[]);
}

#[test]
fn an_upload_fails_once_its_machine_is_dead_and_not_while_that_still_answers() {
    let (listener, port) = listen();
    let mut site = Site::new(port);
    let mut client = site.connect();
    client.send(request("POST", "/", "Content-Length: 1000000\r\n") + &"a".repeat(100_000));
    let (stream, _task) = accept(&listener);
    report_down(&mut site, port);
    // Accept the connections with which the proxy checks the task. Together, these checks take
    // longer than the timeout of a single check.
    for _ in 0..6 {
        drop(listener.accept().unwrap());
    }
    assert!(stream.take_error().unwrap().is_none(), "the upload was cut");
    for socket in [SockRef::from(&listener), SockRef::from(&stream)] {
        socket.attach_filter(&[SockFilter::new(6, 0, 0, 0)]).unwrap();
    }
    assert_eq!(client.message().unwrap().status(), 502);
}

#[test]
fn a_task_that_is_slow_to_read_is_not_taken_for_dead() {
    let tasks = Tasks::start(|head, wire| {
        // This sleep simulates the slow task under test.
        std::thread::sleep(SHORT);
        echo(head, wire)
    });
    let site = Site::with_args(tasks.port, &["unacknowledged-ms=500"]);
    for length in [1, 1 << 20] {
        let head = request("POST", "/", &format!("Content-Length: {length}\r\n"));
        assert_eq!(site.ask(head + &"a".repeat(length)).body.len(), 1 + length);
    }
}

#[test]
fn an_authority_that_answers_with_a_body_keeps_its_connection() {
    let (listener, port) = listen();
    let (mut site, tasks) = Site::echoing();
    site.state.services.insert(service(port), backends(port, &[1]));
    site.route("shop.test", tasks.port, |route| {
        let path = "/".into();
        let copy_headers = Vec::new();
        route.options.forward_auth =
            Some(ForwardAuth { service: "guard".into(), port, path, copy_headers });
        route.auth_service_id = Some(service(port));
    });
    let mut client = site.connect();
    client.send(get("/"));
    let (_stream, mut guard) = accept(&listener);
    guard.answer(200, "", &"a".repeat(50_000));
    assert_eq!(client.message().unwrap().status(), 200);
    client.send(get("/"));
    assert!(guard.head().is_some(), "the proxy has closed the connection");
}

#[test]
fn a_request_that_a_starting_version_turns_away_goes_to_the_old_one() {
    let tasks = Tasks::start(|head, wire| {
        if head.get("task")? == "1" {
            return echo(head, wire);
        }
        wire.answer(503, "", "loading");
        Some(())
    });
    let mut site = Site::new(tasks.port);
    let mut both = backends(tasks.port, &[1, 2]);
    both.tasks[0].is_outdated = true;
    both.tasks[1].version = 2;
    site.change(|state| drop(state.services.insert(service(tasks.port), both)));
    assert!((0..30).all(|_| site.ask(get("/")).status() == 200));
    assert!(tasks.heads().iter().any(|head| head.get("task") == Some("2")));

    // The 503 of a task that is not part of a release reaches the client, and is not taken as a
    // sign that the task is starting.
    site.ready(tasks.port, &[1]);
    site.ready(tasks.port, &[1, 3]);
    assert!((0..10).any(|_| site.ask(get("/")).status() == 503));
}
