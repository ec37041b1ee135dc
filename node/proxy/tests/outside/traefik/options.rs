//! Compares Shoal with the real Traefik on the labels for request headers, CORS, compression, rate
//! limits, HTTPS to the task and pages for errors.

use super::{CASES_PER_ROUND, Traefik, describe, serve, translate};
use crate::route_options::{ANN, fetch, secure_task};
use crate::site::{Site, Tasks, tcp};
use crate::traefik_labels::{self, Case};
use crate::wire::{Message, Wire};
use shoal_model::{Labels, ServiceSpec};

const LOGIN: &str = "basicauth.users=ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
const HEADERS: &str = "headers.customRequestHeaders.X-Role=guest headers.customRequestHeaders.Cookie= \
    headers.customRequestHeaders.X-Forwarded-Proto=wss headers.customRequestHeaders.Host=inner";
const CORS: &str = "headers.accessControlAllowOriginList=https://a.test,https://b.test \
    headers.accessControlAllowOriginListRegex=^https://r[0-9]\\.test$ headers.accessControlAllowMethods=GET,PUT \
    headers.accessControlAllowHeaders=x-a,x-b headers.accessControlMaxAge=60 headers.accessControlAllowCredentials=true";
const RATE: &str = "ratelimit.average=1 ratelimit.period=1h ratelimit.burst=3";
const ERRORS: &str = "errors.status=401,500-599 errors.service=PAGES errors.query=/page/{status}";

/// The middleware chain of each router. Each middleware is a string of space-separated settings.
const CHAINS: [&[&str]; 17] = [
    &[HEADERS],
    &["headers.customRequestHeaders.Authorization=", LOGIN],
    &[LOGIN, "headers.customRequestHeaders.Authorization="],
    &[CORS],
    &[CORS, LOGIN],
    &[LOGIN, CORS],
    &["headers.accessControlAllowOriginList=* headers.accessControlAllowCredentials=true"],
    &["compress=true"],
    &[
        "compress.encodings=zstd compress.minResponseBodyBytes=2 compress.excludedContentTypes=text/css",
    ],
    &[RATE, LOGIN],
    &[LOGIN, RATE],
    &[
        "ratelimit.average=1 ratelimit.period=3600 ratelimit.sourceCriterion.requestHeaderName=X-Role",
    ],
    &["ratelimit.burst=1"],
    &[ERRORS, LOGIN],
    &[LOGIN, ERRORS],
    &["errors.status=404 errors.service=PAGES errors.statusRewrites.404=410 \
       errors.query=/page/{status}/{originalStatus}?from={url}"],
    // This router's service speaks HTTPS.
    &["headers.frameDeny=true"],
];

/// The method, the path and the headers of each request.
const REQUESTS: [(&str, &str, &str); 12] = [
    ("GET", "/", "X-Role: root\r\nCookie: a=1\r\n"),
    ("GET", "/", "X-Role: other\r\n"),
    ("GET", "/", ANN),
    ("GET", "/500", ANN),
    ("GET", "/404?a=b", ANN),
    ("GET", "/long", "Accept-Encoding: gzip\r\nOrigin: https://b.test\r\n"),
    ("GET", "/long", "Accept-Encoding: zstd\r\nOrigin: https://r1.test\r\n"),
    ("GET", "/long.css", "Accept-Encoding: gzip;q=0.5, zstd\r\nOrigin: https://c.test\r\n"),
    ("OPTIONS", "/", "Origin: https://a.test\r\nAccess-Control-Request-Method: PUT\r\n"),
    ("OPTIONS", "/", "Origin: https://c.test\r\nAccess-Control-Request-Method: PUT\r\n"),
    ("OPTIONS", "/", "Origin: https://a.test\r\n"),
    ("GET", "/", ANN),
];

/// Responds as the task, echoing some of the request's headers in a response header.
fn answer(head: &Message, wire: &mut Wire) -> Option<()> {
    let path = head.target().split('?').next()?;
    let names = ["host", "x-role", "cookie", "authorization", "x-forwarded-proto"];
    let seen = names.map(|name| head.all(name).concat()).join("|");
    let seen = if path.starts_with("/page") { "" } else { &seen };
    let kind = if path.ends_with(".css") { "css" } else { "html" };
    let headers =
        format!("Task: {}\r\nSeen: {seen}\r\nContent-Type: text/{kind}\r\n", head.get("task")?);
    let body = head.target().repeat(if path.starts_with("/long") { 500 } else { 1 });
    wire.answer(path[1..].parse().unwrap_or(200), &headers, &body);
    Some(())
}

/// Returns the parts of a response on which Traefik and the proxy must agree. For a refusal that is
/// only the status, because each has its own message, and the proxy adds CORS headers to it.
fn facts(answer: &Message) -> Vec<String> {
    let mut facts = vec![answer.status().to_string()];
    if answer.get("task").is_some() {
        facts.push(format!("{} bytes: {:.80}", answer.body.len(), answer.body));
    } else if answer.status() != 200 {
        return facts;
    }
    let is_compared = |name: &str| {
        name.starts_with("access-control-") || ["task", "seen", "content-encoding"].contains(&name)
    };
    let headers = answer.headers.iter().filter(|(name, _)| is_compared(name));
    let mut headers = Vec::from_iter(headers.map(|(name, value)| format!("{name}: {value}")));
    headers.sort();
    facts.extend(headers);
    facts
}

/// Returns a case with two services: one has a router, and the other serves error pages.
fn case(name: &str, chain: &[&str], port: u16, secure_port: Option<u16>) -> Case {
    let host = format!("{name}.any.test");
    let pages = format!("{name}-2");
    let names = Vec::from_iter((0..chain.len()).map(|place| format!("{name}-m{place}")));
    let mut lines = vec![
        format!("routers.{name}.rule=Host(`{host}`)"),
        format!("routers.{name}.middlewares={}", names.join(",")),
        format!("services.{name}.loadbalancer.server.port={}", secure_port.unwrap_or(port)),
    ];
    lines.extend(secure_port.map(|_| format!("services.{name}.loadbalancer.server.scheme=https")));
    for (middleware, settings) in names.iter().zip(chain) {
        let settings = settings.replace("PAGES", &pages);
        lines.extend(
            settings.split(' ').map(|setting| format!("middlewares.{middleware}.{setting}")),
        );
    }
    let for_pages = [format!("services.{pages}.loadbalancer.server.port={port}")];
    Case {
        host,
        services: vec![service(&format!("{name}-1"), &lines), service(&pages, &for_pages)],
    }
}

fn service(name: &str, lines: &[String]) -> ServiceSpec {
    let pairs = lines.iter().filter_map(|line| line.split_once('='));
    let mut labels = Labels::from_iter(
        pairs.map(|(key, value)| (format!("traefik.http.{key}"), value.to_owned())),
    );
    labels.insert("traefik.enable".to_owned(), "true".to_owned());
    ServiceSpec { name: name.to_owned(), labels, ..ServiceSpec::default() }
}

mod ci {
    use super::*;

    #[test]
    fn options_of_labels_do_what_they_do_in_traefik() {
        let tasks = Tasks::start(answer);
        let (secure_port, _) = secure_task();
        let mut site = Site::new(tasks.port);
        let file = traefik_labels::file(site.dir.path().to_str().unwrap());
        let traefik = Traefik::start(site.dir.path(), &file);
        let cases = CHAINS.iter().enumerate().map(|(number, chain)| {
            let secure_port = (number == CHAINS.len() - 1).then_some(secure_port);
            case(&format!("o{number}"), chain, tasks.port, secure_port)
        });
        let cases = Vec::from_iter(cases);
        let mut differences = Vec::new();
        for (round, cases) in (0..).zip(cases.chunks(CASES_PER_ROUND)) {
            traefik.read(&site, cases, round);
            let translation = translate(cases, &file);
            serve(&mut site, &translation, tasks.port);
            for case in cases {
                for (method, path, headers) in REQUESTS {
                    let request =
                        format!("{method} {path} HTTP/1.1\r\nHost: {}\r\n{headers}\r\n", case.host);
                    let [theirs, ours] = [traefik.https, site.https].map(|port| {
                        facts(&fetch(
                            &mut site.secure(tcp(1, port), &case.host, "http/1.1"),
                            &request,
                        ))
                    });
                    assert!(
                        !ours[0].contains("404") || path.starts_with("/404"),
                        "{}",
                        describe(case, &translation)
                    );
                    if theirs != ours {
                        differences
                            .push(format!("{request}Traefik: {theirs:?}\nShoal:   {ours:?}\n"));
                    }
                }
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    }
}
