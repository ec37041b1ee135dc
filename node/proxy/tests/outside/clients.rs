//! Tests with third-party clients and conformance checkers. `cargo xtask long` installs them.

use crate::process::Process;
use crate::site::{Site, Tasks, echo};
use crate::streams::{CHUNKED, web_socket};
use crate::wire::until;
use std::process::{Command, Stdio};

/// Runs a shell command, and returns its output. It runs in the directory of `site.crt`, with
/// `PORT` set to the proxy's HTTPS port.
fn output(site: &Site, line: &str) -> String {
    let mut command = Command::new("sh");
    command.args(["-c", line]).env("PORT", site.https.to_string()).current_dir(site.dir.path());
    let output = command.stdin(Stdio::null()).output().unwrap();
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

#[test]
fn curl_speaks_both_versions_of_http_and_of_tls() {
    let (site, _tasks) = Site::echoing();
    for (flags, version) in [("--http1.1 --tls-max 1.2", "1.1"), ("--tlsv1.3", "2")] {
        let line = format!(
            "curl -sS {flags} --noproxy '*' --cacert site.crt --resolve shop.test:$PORT:127.0.0.1 -d b \
             -w ' %{{http_version}}' https://shop.test:$PORT/a"
        );
        assert_eq!(output(&site, &line), format!("/ab {version}"));
    }
}

#[test]
fn a_client_that_also_knows_a_larger_curve_is_not_asked_for_it() {
    let (site, _tasks) = Site::echoing();
    let line = "openssl s_client -connect 127.0.0.1:$PORT -servername shop.test -groups X25519:P-384 \
                </dev/null 2>&1 | grep -o 'Temp Key: [^,]*'";
    assert_eq!(output(&site, line).trim(), "Temp Key: X25519");
}

const PAGE: &str = "<script type=module>
    const first = (source) => new Promise((done) => source.onmessage = (event) => done(event.data));
    const socket = new WebSocket(`wss://${location.host}/socket`);
    socket.onopen = () => socket.send('hi');
    const words = await Promise.all([
        performance.getEntriesByType('navigation')[0].nextHopProtocol,
        first(socket),
        first(new EventSource('/events')),
        fetch('/up-', { method: 'POST', body: 'load' }).then((answer) => answer.text()),
    ]);
    fetch(`/report?${words}`);
</script>";

mod long {
    use super::*;

    #[test]
    fn h2spec_passes_at_least_as_many_cases_as_with_caddy() {
        let (mut site, tasks) = Site::echoing();
        // h2spec sends the name that it connects to, so `localhost` needs a certificate and a
        // route.
        let certificate = crate::process::certificate(site.dir.path(), "local", &["localhost"]);
        site.state.certificates.insert("localhost".parse().unwrap(), certificate);
        site.route("localhost", tasks.port, |_| {});
        let text = output(
            &site,
            "h2spec --tls --insecure --timeout 5 --host localhost --port $PORT --path /hello",
        );
        println!("{}", text.rsplit("Failures:").next().unwrap());
        let summary = text.lines().find_map(|line| line.strip_prefix("145 tests, ")).expect(&text);
        assert!(summary.split(' ').next().unwrap().parse::<u32>().unwrap() >= 141, "{summary}");
        assert!(!tasks.heads().is_empty());
    }

    #[test]
    fn testssl_finds_nothing_above_low() {
        let (mut site, tasks) = Site::echoing();
        // Set these headers on the route, because testssl reports their absence as a finding. The
        // proxy leaves them to the route's owner.
        site.route("shop.test", tasks.port, |route| {
            let pairs =
                [("Strict-Transport-Security", "max-age=31536000"), ("X-Frame-Options", "DENY")];
            route.options.response_headers =
                pairs.map(|(name, value)| (name.into(), value.into())).into();
        });
        let line = "testssl --quiet --color 0 --warnings off --nodns none --ip 127.0.0.1 --csvfile found.csv \
        --protocols --std --pfs --server-preference --headers --vulnerable shop.test:$PORT";
        let text = output(&site, line);
        let found = std::fs::read_to_string(site.dir.path().join("found.csv")).expect(&text);
        assert!(found.contains("\"TLS1_3\"") && found.contains("\"RC4\""), "{text}");
        let is_at = |line: &str, levels: &[&str]| {
            levels.iter().any(|it| line.contains(&format!(",\"{it}\",")))
        };
        found
            .lines()
            .filter(|line| is_at(line, &["LOW", "WARN"]))
            .for_each(|line| println!("{line}"));
        let is_grave = |line: &&str| is_at(line, &["MEDIUM", "HIGH", "CRITICAL", "FATAL"]);
        assert_eq!(found.lines().filter(is_grave).collect::<Vec<_>>(), [""; 0]);
    }

    #[test]
    fn grpcurl_gets_its_messages_and_trailers() {
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let site = Site::new(runtime.block_on(crate::grpc::start_task()));
        let proto = "syntax = 'proto3'; message Word { string text = 1; } \
        service Echo { rpc Say(stream Word) returns (stream Word); }";
        std::fs::write(site.dir.path().join("echo.proto"), proto).unwrap();
        let line = r#"grpcurl -v -max-time 30 -cacert site.crt -authority shop.test -proto echo.proto \
        -d '{"text": "one"} {"text": "two"}' 127.0.0.1:$PORT Echo/Say && echo ended well"#;
        let text = output(&site, line);
        for part in ["\"one\"", "\"two\"", "last-word: bye", "ended well"] {
            assert!(text.contains(part), "{text}");
        }
    }

    #[test]
    fn a_browser_gets_http2_a_web_socket_and_events() {
        let tasks = Tasks::start(|head, wire| match head.target() {
            "/" => Some(()).inspect(|()| wire.answer(200, "Content-Type: text/html\r\n", PAGE)),
            "/socket" => web_socket(head, wire),
            "/events" => (wire.send(CHUNKED) && wire.send_chunk("data: event\n\n")).then_some(()),
            _ => echo(head, wire),
        });
        let site = Site::new(tasks.port);
        let mut browser = Command::new("chromium");
        browser.args([
            "--headless",
            "--no-sandbox",
            "--no-zygote",
            "--disable-gpu",
            "--no-proxy-server",
        ]);
        // The debugging port keeps the browser open. The resolver rules let it find no host but
        // `shop.test`.
        browser.args(["--remote-debugging-port=0", "--ignore-certificate-errors"]);
        browser.arg("--host-resolver-rules=MAP shop.test 127.0.0.1, MAP * ~NOTFOUND");
        browser.arg(format!("--user-data-dir={}", site.dir.path().join("profile").display()));
        browser.arg(format!("https://shop.test:{}/", site.https)).stderr(Stdio::null());
        let _browser = Process(browser.spawn().unwrap());
        let report = || tasks.targets().into_iter().find(|target| target.starts_with("/report"));
        until("the browser asks for the page", || !tasks.heads().is_empty());
        until("the page reports", || report().is_some());
        assert_eq!(report().unwrap(), "/report?h2,hi,event,/up-load");
    }
}
