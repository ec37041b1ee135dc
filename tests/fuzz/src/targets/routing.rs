//! The proxy's choice of a route. An input is a host and a path.

use super::target::{Target, first_parts, joined};
use shoal_proxy::path::{normalize, without_prefix};
use shoal_proxy::request_line::Escaper;
use shoal_proxy::router::{Found, Matching, Router, host_name};

pub(super) const TARGET: Target = Target {
    name: "routing",
    run,
    seeds,
    words: "\n~~~\n shop.test :443 /admin /api /open /.. /. // %2e %2F %5c %25 %3b %61 ; \\",
};

fn run(input: &[u8]) {
    escape(input);
    let [authority, path] = first_parts(input).map(String::from_utf8_lossy);
    let (Some(host), Some(path)) = (host_name(&authority), normalize(&path)) else { return };
    assert_eq!(host_name(&host).as_ref(), Some(&host), "a second proxy reads the same host");
    assert_eq!(normalize(&path).as_ref(), Some(&path), "a second proxy reads the same path");

    let mut router = Router::default();
    for (host, prefix) in [("shop.test", "/"), ("shop.test", "/open"), ("*.test", "/")] {
        router.insert(host, prefix, Matching::default(), (host, prefix));
    }
    let guarded = Matching { is_guarded: true, ..Matching::default() };
    let stripped = Matching { is_partial: true, is_stripped: true, ..Matching::default() };
    router.insert("shop.test", "/api", stripped, ("shop.test", "/api"));
    router.insert("shop.test", "/api/admin", guarded, ("shop.test", "/api/admin"));
    router.insert("shop.test", "/admin", guarded, ("shop.test", "/admin"));
    let Found::Route((pattern, prefix)) = router.find(&host, &path) else { return };
    let labels: Vec<_> = host.split('.').collect();
    assert!(matches!(
        (*pattern, &labels[..]),
        ("shop.test", ["shop", "test"]) | ("*.test", [_, "test"])
    ));
    assert!(path.starts_with(prefix));
    if host == "shop.test" && !prefix.ends_with("/admin") {
        let sent =
            if *prefix == "/api" { without_prefix(&path, prefix) } else { Some(path.to_string()) };
        let Some(sent) = sent else { return };
        for habits in 0..32 {
            let read = as_a_task_reads(&sent, habits);
            assert_ne!(
                read.first().map(String::as_str),
                Some("admin"),
                "`{path}` passes the guard"
            );
        }
    }
}

/// The segments of a path as a task's server might read them. Each bit of `habits` turns on one
/// normalisation, such as dropping parameters or percent-decoding.
fn as_a_task_reads(path: &str, habits: u8) -> Vec<String> {
    let has = |bit: u8| habits & (1 << bit) != 0;
    let without_parameters = |path: &str| {
        path.split('/').filter_map(|part| part.split(';').next()).collect::<Vec<_>>().join("/")
    };
    let mut path = if has(0) { without_parameters(path) } else { path.to_owned() };
    if has(1) {
        path = percent_encoding::percent_decode_str(&path).decode_utf8_lossy().into_owned();
    }
    if has(2) {
        path = path.replace('\\', "/");
    }
    if has(3) {
        path = without_parameters(&path);
    }
    if has(4) {
        path.make_ascii_lowercase();
    }
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            name => segments.push(name.to_owned()),
        }
    }
    segments
}

/// Fuzzes the escaping of request targets, using the input as everything that follows `GET /`.
fn escape(input: &[u8]) {
    let head = [b"GET /".as_slice(), input].concat();
    let Some(escaped) = Escaper::default().begin(&head) else { return };
    let rest = |bytes: &[u8]| Vec::from_iter(bytes[4..].iter().copied().skip_while(|b| *b > b' '));
    assert_eq!(rest(&escaped), rest(&head), "nothing changes behind the target");
}

fn seeds() -> Vec<Vec<u8>> {
    let paths = [
        "/",
        "/admin/a",
        "/open/%2e%2e/admin",
        "/a/..;/admin",
        "//Admin%2Fa",
        "/open;a/b%20c",
        "/;%2Fx/admin",
        "/%3B\\x/admin",
        "/apiadmin",
        "/api../admin",
    ];
    let hosts = ["Shop.test.:443", "a.test", "[::1]:80"];
    hosts.iter().flat_map(|host| paths.map(|path| joined(&[*host, path]))).collect()
}
