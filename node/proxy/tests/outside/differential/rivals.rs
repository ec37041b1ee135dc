//! Traefik and Caddy with their defaults, in front of one task.

use crate::process::{Process, ReservedPort};
use crate::wire::Wire;
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const TRAEFIK: &str = "
http:
  routers: { shop: { rule: Host(`shop.test`), service: shop } }
  services: { shop: { loadBalancer: { servers: [{ url: 'http://127.0.0.1:TASK' }] } } }";

const CADDY: &str = "{
    admin off
    persist_config off
    auto_https off
    servers {
        protocols h1 h2c
    }
}
http://shop.test:PORT {
    bind 127.0.0.1
    reverse_proxy 127.0.0.1:TASK
}";

pub(super) struct Rival {
    _process: Process,
    /// The port on which this proxy accepts HTTP/1 and HTTP/2, without TLS.
    pub(super) port: u16,
}

/// Starts Traefik and Caddy, and waits until both forward to the task. The task responds with 200
/// to a request without the header `Case`.
pub(super) fn start(dir: &Path, task: u16) -> [Rival; 2] {
    let traefik = "traefik --global.checknewversion=false --entrypoints.web.address=127.0.0.1:PORT \
        --providers.file.filename=FILE";
    let caddy = "caddy run --adapter caddyfile --config FILE";
    [(traefik, TRAEFIK), (caddy, CADDY)].map(|(line, settings)| run(dir, line, settings, task))
}

fn run(dir: &Path, line: &str, settings: &str, task: u16) -> Rival {
    let reserved = ReservedPort::new();
    let port = reserved.number();
    let file = format!("{port}.yml");
    let fill = |text: &str| {
        let text = text.replace("PORT", &port.to_string());
        text.replace("TASK", &task.to_string()).replace("FILE", &file)
    };
    std::fs::write(dir.join(&file), fill(settings)).unwrap();
    let line = fill(line);
    let (program, args) = line.split_once(' ').unwrap();
    let mut command = Command::new(program);
    command.args(args.split_whitespace()).current_dir(dir).env("HOME", dir);
    let child = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    let mut process =
        Process(child.expect("the rival is on the PATH, or `cargo xtask test` has installed it"));
    let status = || {
        let mut wire = Wire::new(TcpStream::connect(("127.0.0.1", port)).ok()?);
        wire.send(crate::site::get("/"));
        wire.head().map(|head| head.status())
    };
    let deadline = Instant::now() + Duration::from_secs(120);
    while status() != Some(200) {
        assert_eq!(process.0.try_wait().unwrap(), None, "`{line}` has ended");
        assert!(Instant::now() < deadline, "`{line}` does not serve the task");
        std::thread::sleep(Duration::from_millis(20));
    }
    Rival { _process: process, port }
}
