//! Request headers, CORS, compression, rate limits, HTTPS to the task and pages for errors.

use crate::process;
use crate::site::{Site, Tasks, echo, get, request};
use crate::wire::{Message, Wire};
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject};
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use shoal_model::cluster::Redacted;
use shoal_model::route::options::{
    Compression, Cors, CountedBy, ErrorPages, PageService, PageSource, RateLimit, RequestHeader,
    Stage,
};
use shoal_model::route::proxy::ProxyRoute;
use std::io::{Read, Write};
use std::net::TcpListener;
use std::sync::Arc;

/// The login of the user in [`demand_login`].
pub(crate) const ANN: &str = "Authorization: Basic YW5uOnNlY3JldA==\r\n";
const GZIP: &str = "Accept-Encoding: gzip\r\n";

fn demand_login(route: &mut ProxyRoute) {
    route.htpasswd = Some(Redacted("ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=".to_owned()));
}

/// Reads one chunk of a chunked body. The last chunk is empty.
fn raw_chunk(wire: &mut Wire) -> Vec<u8> {
    let size = usize::from_str_radix(&wire.line().unwrap(), 16).unwrap();
    let chunk = wire.bytes(size).unwrap();
    wire.line().unwrap();
    chunk
}

/// Sends a request, and decodes the body of the answer as its head says.
pub(crate) fn fetch(wire: &mut Wire, request: &str) -> Message {
    wire.send(request);
    let mut answer = wire.head().unwrap();
    let raw: Vec<u8> = match answer.get("content-length") {
        _ if request.starts_with("HEAD") || answer.status() == 304 => return answer,
        Some(length) => wire.bytes(length.parse().unwrap()).unwrap(),
        None => {
            let chunks = std::iter::repeat_with(|| raw_chunk(wire));
            chunks.take_while(|chunk| !chunk.is_empty()).flatten().collect()
        }
    };
    let mut decoder: Box<dyn Read + '_> = match answer.get("content-encoding") {
        Some("gzip") => Box::new(flate2::read::GzDecoder::new(&raw[..])),
        Some("zstd") => Box::new(zstd::Decoder::new(&raw[..]).unwrap()),
        _ => Box::new(&raw[..]),
    };
    decoder.read_to_string(&mut answer.body).unwrap();
    answer
}

/// The server name (SNI) in the TLS hello of each connection.
type Hellos = Arc<Mutex<Vec<Option<String>>>>;

/// A task that speaks only HTTPS, with a certificate for another name. It ends the body of
/// `/unframed` by closing, and echoes a line after an upgrade.
pub(crate) fn secure_task() -> (u16, Hellos) {
    let dir = tempfile::tempdir().unwrap();
    let site = process::certificate(dir.path(), "task", &["localhost"]);
    let chain = vec![CertificateDer::from_pem_slice(site.chain.as_bytes()).unwrap()];
    let key = PrivateKeyDer::from_pem_slice(site.key.0.as_bytes()).unwrap();
    #[expect(deprecated, reason = "it is the only provider that we link")]
    let builder =
        ServerConfig::builder_with_provider(rustls::crypto::ring::default_provider().into());
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(builder.with_single_cert(chain, key).unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    let hellos = Hellos::default();
    let noted = Arc::clone(&hellos);
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let mut session = ServerConnection::new(Arc::clone(&config)).unwrap();
            let noted = Arc::clone(&noted);
            std::thread::spawn(move || -> Option<()> {
                session.complete_io(&mut stream).ok()?;
                noted.lock().push(session.server_name().map(str::to_owned));
                let mut wire = Wire::new(StreamOwned::new(session, stream));
                loop {
                    answer_securely(&mut wire)?;
                }
            });
        }
    });
    (port, hellos)
}

fn answer_securely(wire: &mut Wire) -> Option<()> {
    let head = wire.head()?;
    let body = wire.body(&head)?;
    if head.get("upgrade").is_some() {
        wire.send("HTTP/1.1 101 X\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n");
        let line = wire.line()?;
        wire.send(format!("{line}\r\n"));
        return None;
    }
    if head.target() == "/unframed" {
        wire.send("HTTP/1.0 200 X\r\n\r\nall of it");
        return None;
    }
    wire.answer(200, "Task: secure\r\n", &format!("{}{body}", head.target()));
    Some(())
}

#[test]
fn request_headers_replace_the_clients_in_every_spelling() {
    let (mut site, tasks) = Site::echoing();
    let with = |pairs: &[(&str, &str)]| {
        let header = |(name, value): &(&str, &str)| RequestHeader {
            name: (*name).to_owned(),
            value: (*value).to_owned(),
            stage: Stage::AfterLogin,
        };
        Vec::from_iter(pairs.iter().map(header))
    };
    site.route("shop.test", tasks.port, |route| {
        demand_login(route);
        route.options.request_headers =
            with(&[("X-Role", "guest"), ("Authorization", ""), ("Host", "inner:81")]);
    });
    let forged = format!("{ANN}X-Role: a\r\nX-Role: b\r\nX_Role: c\r\nConnection: X-Role\r\n");
    assert_eq!(site.ask(request("GET", "/", &forged)).status(), 200);
    let seen = tasks.last();
    let names = ["x-role", "x_role", "authorization", "host", "x-forwarded-host"];
    let expected = [Some("guest"), None, None, Some("inner:81"), Some("shop.test")];
    assert_eq!(names.map(|name| seen.get(name)), expected);

    // The leader rejects a route that sets `Transfer-Encoding`. If a proxy receives such a route
    // anyway, it must deny all requests to it.
    site.route("shop.test", tasks.port, |route| {
        route.options.request_headers = with(&[("Transfer-Encoding", "chunked")]);
    });
    assert_eq!(site.ask(get("/")).status(), 503);
}

#[test]
fn cors_answers_preflights_before_the_login_and_grants_only_its_origins() {
    let tasks = Tasks::start(|_, wire| {
        wire.answer(200, "Access-Control-Allow-Origin: *\r\nVary: Cookie\r\n", "");
        Some(())
    });
    let mut site = Site::new(tasks.port);
    site.route("shop.test", tasks.port, |route| {
        demand_login(route);
        let origins = vec!["https://app.test".to_owned()];
        route.options.cors = Some(Cors { origins, allows_credentials: true, ..Cors::default() });
    });
    let ask = |method: &str, origin: &str, more: &str| {
        site.ask(request(method, "/", &format!("Origin: {origin}\r\n{more}")))
    };
    let granted = |answer: &Message| {
        ["origin", "credentials"]
            .map(|what| answer.all(&format!("access-control-allow-{what}")).concat())
    };
    let asks = "Access-Control-Request-Method: PUT\r\nAccess-Control-Request-Headers: x-a\r\n";
    let preflight = ask("OPTIONS", "https://app.test", asks);
    assert_eq!(preflight.status(), 200);
    assert_eq!(granted(&preflight), ["https://app.test", "true"]);
    assert_eq!(preflight.get("access-control-allow-methods"), Some("PUT"));
    assert_eq!(preflight.get("access-control-allow-headers"), Some("x-a"));
    // Only a preflight bypasses authentication. Other requests are refused, with CORS headers so
    // that a page can read the refusal.
    for (method, more) in [("OPTIONS", ""), ("GET", asks)] {
        let refusal = ask(method, "https://app.test", more);
        assert_eq!(refusal.status(), 401);
        assert_eq!(granted(&refusal), ["https://app.test", "true"]);
    }
    assert!(tasks.heads().is_empty());
    for origin in ["https://app.test.evil.test", "http://app.test", "null"] {
        assert_eq!(granted(&ask("OPTIONS", origin, asks)), ["", ""]);
        let answer = ask("GET", origin, ANN);
        assert_eq!(granted(&answer), ["", ""]);
        assert_eq!(answer.all("vary"), ["Cookie", "Origin"]);
    }
}

#[test]
fn compression_changes_only_whole_texts_that_may_be_changed() {
    let long = Vec::from_iter((0..60_000).map(|number: u32| number.to_string())).join(" ");
    let body = long.clone();
    let tasks = Tasks::start(move |head, wire| {
        let (status, more, body) = match head.target() {
            "/short" => (200, "Content-Type: text/html", "short"),
            "/range" => (206, "Content-Type: text/html\r\nContent-Range: bytes 0-9/99", &*body),
            "/fixed" => (200, "Content-Type: text/html\r\nCache-Control: a, no-transform", &*body),
            "/events" => (200, "Content-Type: Text/Event-Stream; charset=utf-8", &*body),
            "/grpc" => (200, "Content-Type: application/grpc+json", &*body),
            "/image" => (200, "Content-Type: image/png", &*body),
            "/encoded" => (200, "Content-Type: text/html\r\nContent-Encoding: other", &*body),
            _ => (200, "Content-Type: application/json; charset=utf-8", &*body),
        };
        let body = if head.line.starts_with("HEAD") { "" } else { body };
        wire.answer(status, &format!("{more}\r\nETag: \"1\"\r\nAccept-Ranges: bytes\r\n"), body);
        Some(())
    });
    let mut site = Site::new(tasks.port);
    let mut wire = site.connect();
    assert_eq!(fetch(&mut wire, &request("GET", "/", GZIP)).get("content-encoding"), None);
    site.route("shop.test", tasks.port, |route| {
        route.options.compression = Some(Compression::default())
    });
    for encoding in ["gzip", "zstd"] {
        let answer =
            fetch(&mut wire, &request("GET", "/", &format!("Accept-Encoding: br, {encoding}\r\n")));
        let names = ["content-encoding", "etag", "vary", "accept-ranges"];
        let expected = [Some(encoding), Some("W/\"1\""), Some("Accept-Encoding"), None];
        assert_eq!(names.map(|name| answer.get(name)), expected);
        assert!(answer.body == long);
    }
    for unchanged in [get("/"), request("HEAD", "/", GZIP)] {
        let answer = fetch(&mut wire, &unchanged);
        let found = ["content-encoding", "etag", "vary"].map(|name| answer.get(name));
        assert_eq!(found, [None, Some("\"1\""), Some("Accept-Encoding")]);
    }
    for path in ["/short", "/range", "/fixed", "/events", "/grpc", "/image", "/encoded"] {
        let answer = fetch(&mut wire, &request("GET", path, GZIP));
        assert_ne!(answer.get("content-encoding"), Some("gzip"), "{path}");
        assert_eq!(answer.get("etag"), Some("\"1\""), "{path}");
    }
}

#[test]
fn a_compressed_stream_arrives_as_it_is_sent_and_a_broken_one_does_not_end() {
    let (proceed, awaited) = std::sync::mpsc::channel::<()>();
    let awaited = Arc::new(Mutex::new(awaited));
    let tasks = Tasks::start(move |_, wire| {
        wire.send(
            "HTTP/1.1 200 X\r\nContent-Type: text/plain\r\nTransfer-Encoding: chunked\r\n\r\n",
        );
        for piece in ["one ", "two "] {
            wire.send_chunk(piece);
            awaited.lock().recv().ok()?;
        }
        None
    });
    let mut site = Site::new(tasks.port);
    site.route("shop.test", tasks.port, |route| {
        route.options.compression = Some(Compression::default())
    });
    let mut wire = site.connect();
    wire.send(request("GET", "/", GZIP));
    assert_eq!(wire.head().unwrap().get("content-encoding"), Some("gzip"));
    let mut decoder = flate2::write::GzDecoder::new(Vec::new());
    for expected in ["one ", "one two "] {
        while decoder.get_ref().as_slice() != expected.as_bytes() {
            decoder.write_all(&raw_chunk(&mut wire)).unwrap();
            decoder.flush().unwrap();
        }
        proceed.send(()).unwrap();
    }
    assert!(!wire.rest().ends_with("0\r\n\r\n"));
}

#[test]
fn a_rate_limit_counts_each_real_client_before_its_login_and_outlives_other_changes() {
    let (mut site, tasks) = Site::echoing();
    let limited = |route: &mut ProxyRoute| {
        demand_login(route);
        route.options.rate_limits = vec![RateLimit {
            requests: 2,
            period_ms: 7_200_000,
            burst: None,
            counted_by: CountedBy::Address,
            stage: Stage::BeforeLogin,
        }];
    };
    site.route("shop.test", tasks.port, limited);
    site.change(|state| state.settings.trusted_proxies = vec!["127.0.0.9/32".parse().unwrap()]);
    let ask = |site: &Site, peer: u8, claimed: &str, login: &str| {
        let headers = format!("X-Forwarded-For: {claimed}\r\nX-Forwarded-Proto: https\r\n{login}");
        site.connect_from(peer).ask(request("GET", "/", &headers))
    };
    assert_eq!(ask(&site, 1, "192.0.2.1", "").status(), 401);
    assert_eq!(ask(&site, 1, "192.0.2.2", ANN).status(), 200);
    let refusal = ask(&site, 1, "192.0.2.3", ANN);
    assert_eq!(refusal.status(), 429);
    assert!((3_000..=3_600).contains(&refusal.get("retry-after").unwrap().parse::<u32>().unwrap()));
    assert_eq!(ask(&site, 2, "192.0.2.3", ANN).status(), 200);
    let clients = ["2001:db8::1", "2001:db8::2", "2001:db8::3", "192.0.2.1"];
    assert_eq!(clients.map(|client| ask(&site, 9, client, ANN).status()), [200, 200, 429, 200]);

    site.route("shop.test/other", tasks.port, limited);
    site.route("shop.test", tasks.port, |route| {
        limited(route);
        route.options.body_bytes_max = Some(1);
    });
    assert_eq!(ask(&site, 1, "192.0.2.3", ANN).status(), 429);
    assert_eq!(site.ask(request("GET", "/other", ANN)).status(), 200);
}

#[test]
fn a_task_that_speaks_only_https_gets_requests_and_web_sockets() {
    let (port, hellos) = secure_task();
    let mut site = Site::new(port);
    for key in ["shop.test", "*.any.test"] {
        site.route(key, port, |route| route.options.task_tls = true);
    }
    let mut wire = site.connect();
    let upload = "x".repeat(300_000);
    let head = request("POST", "/up", "Content-Length: 300000\r\n");
    assert!(wire.ask(head + &upload).body == format!("/up{upload}"));
    (0..20).for_each(|_| assert_eq!(wire.ask(get("/a")).body, "/a"));
    assert!(hellos.lock().len() < 10, "connections are not used again");
    assert!(hellos.lock().iter().all(|name| name.as_deref() == Some("shop.test")));
    assert_eq!(site.ask_host("a.any.test", "/b").body, "/b");
    assert!(hellos.lock().contains(&None), "a connection for another name was used");
    assert_eq!(wire.ask(get("/unframed")).body, "all of it");

    wire.send(request("GET", "/", "Connection: upgrade\r\nUpgrade: websocket\r\n"));
    assert_eq!(wire.head().unwrap().status(), 101);
    wire.send("ping\r\n");
    assert_eq!(wire.line().as_deref(), Some("ping"));
}

#[test]
fn a_task_without_tls_gets_no_request_of_a_route_for_https() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            Wire::new(stream).answer(200, "", "plain");
        }
    });
    let mut site = Site::new(port);
    site.route("shop.test", port, |route| route.options.task_tls = true);
    assert_eq!(site.ask(get("/")).status(), 502);
}

#[test]
fn a_page_replaces_the_body_of_an_error_and_keeps_its_status() {
    let tasks = Tasks::start(|head, wire| {
        let status = head.target()[1..].parse().ok()?;
        wire.answer(
            status,
            "Retry-After: 7\r\nContent-Encoding: other\r\nETag: \"1\"\r\n",
            "trace",
        );
        Some(())
    });
    let mut site = Site::new(tasks.port);
    let with_page = |statuses: &'static [&'static str]| {
        move |route: &mut ProxyRoute| {
            let statuses = statuses.iter().map(|text| text.parse().unwrap()).collect();
            let source = PageSource::Config("oops".to_owned());
            route.options.error_pages = Some(ErrorPages { statuses, source });
            route.error_page = Some(b"<h1>Oops".to_vec());
        }
    };
    site.route("shop.test", tasks.port, with_page(&[]));
    let mut wire = site.connect();
    for (path, status, body) in
        [("/503", 503, "<h1>Oops"), ("/crash", 502, "<h1>Oops"), ("/500", 500, "trace")]
    {
        let answer = wire.ask(get(path));
        assert_eq!((answer.status(), answer.body.as_str()), (status, body));
    }
    let answer = wire.ask(get("/504"));
    let found =
        ["retry-after", "cache-control", "content-encoding", "etag"].map(|name| answer.get(name));
    assert_eq!(found, [Some("7"), Some("no-store"), None, None]);
    site.route("shop.test", tasks.port, |route| {
        with_page(&["401-404"])(route);
        demand_login(route);
    });
    let refusal = wire.ask(get("/200"));
    assert_eq!((refusal.status(), refusal.body.as_str()), (401, "<h1>Oops"));
    assert!(refusal.get("www-authenticate").is_some());
}

#[test]
fn a_service_of_pages_gets_no_credentials_and_is_not_needed() {
    let tasks = Tasks::start(|_, wire| {
        wire.answer(500, "Set-Cookie: session=1\r\n", "trace");
        Some(())
    });
    let pages = Tasks::start(echo);
    let mut site = Site::new(tasks.port);
    site.route("shop.test", tasks.port, |route| {
        let source = PageSource::Service(PageService {
            service_id: process::service(pages.port),
            port: pages.port,
            path: "/{status}?from={url}".to_owned(),
            rewrites: Vec::new(),
            stage: Stage::BeforeLogin,
            skips_strangers: false,
        });
        route.options.error_pages =
            Some(ErrorPages { statuses: vec!["500".parse().unwrap()], source });
    });
    let secrets = format!("{ANN}Cookie: a=1\r\nRemote-User: root\r\nIf-None-Match: *\r\n");
    let ask = |site: &Site| site.ask(request("GET", "/a?b=c&d", &secrets));
    assert_eq!(ask(&site).body, "trace");
    site.ready(pages.port, &[1]);
    let answer = ask(&site);
    assert_eq!(answer.status(), 500);
    assert_eq!(answer.body, "/500?from=https%3A%2F%2Fshop.test%2Fa%3Fb%3Dc%26d");
    let kept = ["set-cookie", "cache-control"].map(|name| answer.get(name));
    assert_eq!(kept, [Some("session=1"), Some("private")]);
    let seen = pages.last();
    for name in ["authorization", "cookie", "remote-user", "if-none-match"] {
        assert_eq!(seen.get(name), None, "{name}");
    }
    site.ready(pages.port, &[4]);
    assert_eq!(ask(&site).body, "trace");
}
