//! Tests that while two versions run, a client gets each file from the version that has it.

use crate::process::{backends, service};
use crate::site::{Site, Tasks, get, request};

/// Task 1 runs version 1, and task 2 version 2. Each has the front page and a script of its own,
/// and only the second knows `/broken`. The route is sticky.
fn two_versions(is_release: bool) -> (Site, Tasks) {
    let tasks = Tasks::start(|head, wire| {
        wire.body(head)?;
        let task = head.get("task")?;
        let status = match (head.target(), task) {
            ("/", _) | ("/1.js", "1") | ("/2.js", "2") => 200,
            ("/broken", "2") => 500,
            _ => 404,
        };
        wire.answer(status, "", if head.line.starts_with("HEAD") { "" } else { task });
        Some(())
    });
    let mut site = Site::new(tasks.port);
    site.route("shop.test", tasks.port, |route| route.options.sticky_cookie = Some("at".into()));
    let mut both = backends(tasks.port, &[1, 2]);
    both.tasks[0].is_outdated = is_release;
    both.tasks[1].version = 2;
    site.change(|state| drop(state.services.insert(service(tasks.port), both)));
    (site, tasks)
}

/// Returns the sticky `Cookie` header that routes requests to `task`.
fn cookie(site: &Site, task: &str) -> String {
    let page = (0..99).map(|_| site.ask(get("/"))).find(|page| page.body == task).unwrap();
    format!("Cookie: {}\r\n", page.get("set-cookie").unwrap().split(';').next().unwrap())
}

#[test]
fn a_file_comes_from_the_version_that_has_it_and_moves_no_session() {
    let (site, _tasks) = two_versions(true);
    for (own, other) in [("1", "2"), ("2", "1")] {
        let (script, cookie) = (format!("/{other}.js"), cookie(&site, own));
        let mut client = site.connect();
        assert!((0..20).all(|_| client.ask(get(&script)).body == other));
        for method in ["GET", "HEAD"] {
            let answer = client.ask(request(method, &script, &cookie));
            assert_eq!((answer.status(), answer.get("set-cookie")), (200, None));
        }
    }
}

#[test]
fn only_a_get_or_head_without_a_body_is_tried_again_once_and_gets_nothing_worse() {
    let (site, tasks) = two_versions(true);
    let cookie = cookie(&site, "1");
    for (asked, sendings) in [
        (request("GET", "/nowhere", &cookie), 2),
        (request("GET", "/broken", &cookie), 2),
        (request("POST", "/2.js", &cookie), 1),
        (request("OPTIONS", "/2.js", &cookie), 1),
        (request("GET", "/2.js", &format!("{cookie}Content-Length: 1\r\n")) + "a", 1),
    ] {
        let before = tasks.heads().len();
        let answer = site.ask(&asked);
        assert_eq!((answer.status(), answer.body.as_str()), (404, "1"), "{asked}");
        assert_eq!(tasks.heads().len() - before, sendings, "{asked}");
    }
}

#[test]
fn without_a_release_a_404_is_final() {
    let (site, tasks) = two_versions(false);
    assert_eq!(site.ask(get("/nowhere")).status(), 404);
    assert_eq!(tasks.heads().len(), 1);
}
