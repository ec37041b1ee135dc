//! Tests of request ids and of the records of failed requests. The proxy runs inside the test's
//! process here, so that the test can collect the records.

use crate::process;
use crate::site::{SHORT, Tasks, echo, get, request, tcp};
use crate::wire::{Message, Wire, until};
use shoal_model::route::RouteTls;
use shoal_model::route::failed_requests::{Cause, FailedRequest, SLOW_AFTER};
use shoal_model::route::proxy::{IngressState, ProxyRoute};
use shoal_proxy::{Limits, Proxy, Scheme};
use std::thread::sleep;
use tokio::runtime::Runtime;

struct Recorded {
    proxy: Proxy,
    port: u16,
    tasks: Tasks,
    state: IngressState,
    runtime: Runtime,
}

impl Recorded {
    /// Starts the proxy with one route. `ready` lists the numbers of the route's tasks. Tasks with
    /// a number above 3 don't listen.
    fn start(ready: &[u8], adjust: impl FnOnce(&mut ProxyRoute)) -> Self {
        Self::with_limits(ready, Limits { hold: SHORT, ..Limits::default() }, adjust)
    }

    fn with_limits(ready: &[u8], limits: Limits, adjust: impl FnOnce(&mut ProxyRoute)) -> Self {
        let tasks = Tasks::start(misbehave);
        let mut route = process::route(tasks.port);
        route.options.tls = RouteTls::Off;
        adjust(&mut route);
        let mut state = IngressState::default();
        state.services.insert(route.service_id, process::backends(tasks.port, ready));
        state.routes.insert("shop.test".parse().unwrap(), route);
        let proxy = Proxy::new(limits, None);
        let runtime = Runtime::new().unwrap();
        let port = runtime.block_on(async {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let port = listener.local_addr().unwrap().port();
            proxy.apply(&state);
            proxy.serve(listener, Scheme::Http);
            port
        });
        Self { proxy, port, tasks, state, runtime }
    }

    fn send(&self, request: &str) -> Wire {
        let mut wire = Wire::new(tcp(1, self.port));
        wire.send(request);
        wire
    }

    /// Waits for exactly `N` records, and sorts them by path.
    fn records<const N: usize>(&self) -> [FailedRequest; N] {
        let mut records = Vec::new();
        until("the requests are recorded", || {
            records.extend(self.proxy.take_failed_requests());
            records.len() >= N
        });
        records.sort_by_key(|record| record.path.clone());
        records.try_into().unwrap()
    }
}

fn misbehave(head: &Message, wire: &mut Wire) -> Option<()> {
    let half = "HTTP/1.1 200 X\r\nContent-Length: 2\r\n\r\na";
    match head.target().split('?').next()? {
        "/500" => wire.answer(500, "Connection: close\r\n", "trace"),
        "/400" => wire.answer(400, "Connection: close\r\n", ""),
        "/closes" => {}
        "/babbles" => drop(wire.send("no HTTP\r\n\r\n")),
        "/breaks" => drop(wire.send(half)),
        "/hangs" => drop(wire.rest()),
        "/stalls" => {
            wire.send(half);
            wire.rest();
        }
        "/download" => {
            wire.send(half);
            sleep(SLOW_AFTER);
            wire.send("b");
        }
        "/events" => {
            sleep(SLOW_AFTER);
            wire.answer(200, "Content-Type: text/event-stream\r\n", "");
        }
        "/slow" => {
            sleep(SLOW_AFTER);
            wire.answer(200, "", "");
        }
        _ => return echo(head, wire),
    }
    None
}

#[test]
fn a_record_has_the_cause_the_task_and_the_id_that_the_task_got() {
    let site = Recorded::start(&[1], |_| {});
    assert_eq!(site.send(&get("/")).message().unwrap().get("x-request-id"), None);
    let first = site.tasks.last();
    for (path, status, cause) in [
        ("/500", 500, Cause::TaskAnswered),
        ("/400", 400, Cause::TaskAnswered),
        ("/closes", 502, Cause::ConnectionClosed),
        ("/babbles", 502, Cause::InvalidAnswer),
        ("/breaks", 200, Cause::BrokenBody),
    ] {
        let forged = "X-Request-Id: mine\r\nX_Shoal_Request_Id: mine\r\n";
        let answer = site.send(&request("GET", &format!("{path}?token=a"), forged)).message();
        let [record] = site.records();
        assert_eq!((record.path.as_deref(), record.status), (Some(path), Some(status)));
        assert_eq!((record.cause, record.task_id.is_some()), (cause, true));
        let (id, head) = (record.id.to_string(), site.tasks.last());
        assert_ne!(first.get("x-request-id").unwrap(), id);
        let seen =
            ["x-shoal-request-id", "x_shoal_request_id", "x-request-id"].map(|it| head.get(it));
        assert_eq!(seen, [Some(id.as_str()), None, Some("mine")]);
        if let Some(answer) = answer {
            assert_eq!(answer.get("x-request-id"), Some(id.as_str()));
            assert_eq!(answer.body.contains(&id), status == 502);
        }
    }
}

#[test]
fn the_proxys_own_answers_show_their_id_and_a_route_can_hide_its_paths() {
    let check = |ready: &[u8], cause: Cause, adjust: fn(&mut ProxyRoute)| {
        let site = Recorded::start(ready, |route| {
            route.options.hides_paths = true;
            adjust(route);
        });
        let post = request("POST", "/token", "Content-Length: 2\r\n") + "ab";
        let answer = site.send(&post).message().unwrap();
        let [record] = site.records();
        assert!(answer.body.contains(&record.id.to_string()), "{answer:?}");
        assert_eq!((record.cause, record.path), (cause, None));
    };
    check(&[], Cause::NoTask, |_| {});
    check(&[4], Cause::ConnectionRefused, |_| {});
    check(&[], Cause::Stopped, |route| route.stopped = Some(b"<p>{request_id}".to_vec()));
    check(&[1], Cause::BodyTooLarge, |route| route.options.body_bytes_max = Some(1));
    check(&[1], Cause::NotAllowed, |route| route.port = 0);
}

#[test]
fn a_task_is_not_blamed_for_the_time_in_which_none_was_ready() {
    let limits = Limits { hold: 100 * SLOW_AFTER, ..Limits::default() };
    let site = Recorded::with_limits(&[], limits, |_| {});
    let mut wire = site.send(&get("/"));
    // Wait long enough for the request to count as slow.
    sleep(SLOW_AFTER + SLOW_AFTER / 2);
    let mut state = site.state.clone();
    state.services.values_mut().for_each(|it| *it = process::backends(site.tasks.port, &[1]));
    site.runtime.block_on(async { site.proxy.apply(&state) });
    assert_eq!(wire.message().unwrap().status(), 200);
    let [record] = site.records();
    assert_eq!(record.cause, Cause::Held);
}

#[test]
fn only_waiting_for_the_task_makes_a_request_slow_or_given_up() {
    let site = Recorded::start(&[1], |_| {});
    let post = |path: &str| request("POST", path, "Content-Length: 2\r\n") + "a";
    let mut upload = site.send(&post("/upload"));
    let impatient = [site.send(&(post("/hangs") + "b")), site.send(&get("/stalls"))];
    until("the task has them", || site.tasks.heads().len() == 3);
    for mut wire in ["/download", "/events", "/slow"].map(|path| site.send(&get(path))) {
        assert_eq!(wire.message().unwrap().status(), 200);
    }
    assert_eq!(upload.ask("b").status(), 200);
    drop(impatient);
    let records: [FailedRequest; 3] = site.records();
    assert_eq!(
        records.each_ref().map(|it| (it.path.as_deref().unwrap(), it.status, it.cause)),
        [
            ("/hangs", None, Cause::GaveUp),
            ("/slow", Some(200), Cause::Slow),
            ("/stalls", Some(200), Cause::GaveUp)
        ]
    );
}
