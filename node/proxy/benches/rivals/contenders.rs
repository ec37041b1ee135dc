//! Starts the proxies and their backend. Each competing proxy is configured to reuse its backend
//! connections, and to write no log.

use crate::process::{self, Process, ReservedPort};
use shoal_model::ServiceId;
use shoal_model::route::proxy::{IngressState, ProxyRoute, SiteCertificate};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

pub(crate) struct Contender {
    pub(crate) name: &'static str,
    pub(crate) process: Process,
    pub(crate) port: u16,
}

const NGINX: &str = "daemon off; master_process off; pid nginx.pid; events { worker_connections 4096; }
http { access_log off; keepalive_requests 100000000; server { listen 127.0.0.1:PORT; return 200 'Hello, world'; } }";

const CADDY: &str = "{
    admin off
    persist_config off
    auto_https off
    servers {
        protocols h1 h2
    }
}
https://shop.test:PORT {
    bind 127.0.0.1
    tls site.crt site.key
    reverse_proxy 127.0.0.1:BACKEND
}";

const TRAEFIK: &str = "
tls: { certificates: [{ certFile: site.crt, keyFile: site.key }] }
http:
  routers: { shop: { rule: Host(`shop.test`), service: shop, tls: {} } }
  services: { shop: { loadBalancer: { servers: [{ url: 'http://127.0.0.1:BACKEND' }] } } }";

const HAPROXY: &str = "global
    maxconn 10100
    no strict-limits
defaults
    mode http
    timeout connect 5s
    timeout client 10m
    timeout server 10m
frontend front
    bind 127.0.0.1:PORT ssl crt site.pem alpn h2,http/1.1
    option forwardfor
    use_backend shop if { hdr(host),field(1,:) shop.test }
backend shop
    http-reuse always
    server one 127.0.0.1:BACKEND
";

pub(crate) fn backend(dir: &Path) -> Contender {
    program(dir, "nginx", "nginx -p . -e stderr -c FILE", NGINX, 0)
}

/// Returns the path of the example `serve`, as built from this commit.
fn own_build() -> PathBuf {
    std::env::current_exe().unwrap().with_file_name("serve")
}

/// Starts this commit's proxy, and `other`, which is the example `serve` of another commit.
pub(crate) fn builds(dir: &Path, other: &Path, backend: &Contender) -> [Contender; 2] {
    let certificate = process::certificate(dir, "site", &["shop.test"]);
    [("this build", &*own_build()), ("the other build", other)]
        .map(|(name, program)| shoal(name, program, 1, &certificate, backend.port))
}

/// Starts this commit's proxy and its rivals.
pub(crate) fn all(dir: &Path, backend: &Contender) -> Vec<Contender> {
    let certificate = process::certificate(dir, "site", &["shop.test"]);
    std::fs::write(dir.join("site.pem"), certificate.chain.clone() + &certificate.key.0).unwrap();
    let rival = |name, line, settings| program(dir, name, line, settings, backend.port);
    let traefik = "traefik --global.checknewversion=false --entrypoints.web.address=127.0.0.1:PORT \
        --providers.file.filename=FILE";
    let own = own_build();
    vec![
        shoal("Shoal", &own, 1, &certificate, backend.port),
        shoal("Shoal, 5,000 routes", &own, 5_000, &certificate, backend.port),
        rival("Traefik", traefik, TRAEFIK),
        rival("Caddy", "caddy run --adapter caddyfile --config FILE", CADDY),
        rival("HAProxy", "haproxy -f FILE", HAPROXY),
    ]
}

/// Starts Shoal's proxy with `routes` routes, each with its own host, service and certificate.
fn shoal(
    name: &'static str,
    program: &Path,
    routes: u128,
    certificate: &SiteCertificate,
    backend: u16,
) -> Contender {
    let mut state = IngressState::default();
    for number in 0..routes {
        let host =
            if number == routes / 2 { "shop.test".into() } else { format!("shop{number}.test") };
        let service_id = ServiceId::from_bits(number);
        state
            .routes
            .insert(host.parse().unwrap(), ProxyRoute { service_id, ..process::route(backend) });
        let mut backends = process::backends(backend, &[1]);
        backends.tasks[0].task_id = shoal_model::TaskId::from_bits(number);
        state.services.insert(service_id, backends);
        state.certificates.insert(host.parse().unwrap(), certificate.clone());
    }
    let (mut process, _, port) = Process::proxy(program, &["timeout-ms=600000"]);
    process.serve(&state);
    Contender { name, process, port }
}

/// Runs the command `line` in `dir`, and waits until the program responds to requests for
/// `shop.test`.
fn program(dir: &Path, name: &'static str, line: &str, settings: &str, backend: u16) -> Contender {
    let reserved = ReservedPort::new();
    let port = reserved.number();
    let file = format!("{name}.yml");
    let fill = |text: &str| {
        let text = text.replace("PORT", &port.to_string()).replace("BACKEND", &backend.to_string());
        text.replace("FILE", &file)
    };
    std::fs::write(dir.join(&file), fill(settings)).unwrap();
    let log = std::fs::File::create(dir.join("log")).unwrap();
    let mut command = Command::new("sh");
    command.args(["-c", &format!("exec {}", fill(line))]).current_dir(dir).env("HOME", dir);
    let process = Process(command.stdout(Stdio::null()).stderr(log).spawn().unwrap());
    let probe = format!(
        "-sf --noproxy * --cacert site.crt --resolve shop.test:{port}:127.0.0.1 https://shop.test:{port}"
    );
    let answers = || match backend {
        0 => TcpStream::connect(("127.0.0.1", port)).is_ok(),
        _ => Command::new("curl")
            .args(probe.split(' '))
            .current_dir(dir)
            .output()
            .unwrap()
            .status
            .success(),
    };
    let start = Instant::now();
    while !answers() {
        let log = std::fs::read_to_string(dir.join("log")).unwrap();
        assert!(start.elapsed() < Duration::from_secs(60), "{name} does not answer: {log}");
        std::thread::sleep(Duration::from_millis(200));
    }
    Contender { name, process, port }
}
