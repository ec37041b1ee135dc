//! Runs the example `serve`. The benchmark shares this file with the tests.

use shoal_model::cluster::Redacted;
use shoal_model::route::RouteOptions;
use shoal_model::route::proxy::{Backend, Backends, IngressState, ProxyRoute, SiteCertificate};
use shoal_model::{NodeId, ServiceId, TaskId};
use socket2::{Domain, Socket, Type};
use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// A program that ends when this is dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).unwrap();
    }
}

impl Process {
    /// Returns a field of `/proc/PID/status`, such as `VmRSS`, in MiB.
    pub(crate) fn mebibytes(&self, name: &str) -> f64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.0.id())).unwrap();
        let line = status.lines().find(|line| line.starts_with(name)).expect("the process runs");
        line.split_whitespace().nth(1).unwrap().parse::<f64>().unwrap() / 1024.0
    }

    /// Starts the proxy, and returns its ports for HTTP and HTTPS.
    pub(crate) fn proxy(program: &Path, args: &[&str]) -> (Self, u16, u16) {
        let mut command = Command::new(program);
        let child = command.args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
        let mut proxy = Self(child.expect("the example `serve` is built"));
        let line = proxy.line();
        let (http, https) = line.trim().split_once(' ').unwrap();
        (proxy, http.parse().unwrap(), https.parse().unwrap())
    }

    /// Sends `state` to the proxy, and waits until it is applied.
    pub(crate) fn serve(&mut self, state: &IngressState) {
        let bytes = shoal_model::codec::encode(state).unwrap();
        let input = self.0.stdin.as_mut().unwrap();
        input.write_all(&[&bytes.len().to_le_bytes()[..], &bytes].concat()).unwrap();
        assert_eq!(self.line(), "served\n");
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        BufReader::new(self.0.stdout.as_mut().unwrap()).read_line(&mut line).unwrap();
        line
    }
}

/// A port of loopback for another program to listen on.
///
/// A port that is merely found free may be given to any connection before that program has started.
/// This one stays bound, but never listens, so a program that sets `SO_REUSEADDR` can bind it too.
pub(crate) struct ReservedPort(Socket);

impl ReservedPort {
    pub(crate) fn new() -> Self {
        let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        socket.set_reuse_address(true).unwrap();
        socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
        Self(socket)
    }

    pub(crate) fn number(&self) -> u16 {
        self.0.local_addr().unwrap().as_socket().unwrap().port()
    }
}

/// Makes `NAME.crt` and `NAME.key` in `dir`, for these hosts. The certificate is self-signed.
pub(crate) fn certificate(dir: &Path, name: &str, hosts: &[&str]) -> SiteCertificate {
    let words = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 80 -subj /CN={} \
         -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:{} -out {name}.crt -keyout {name}.key",
        hosts[0],
        hosts.join(",DNS:"),
    );
    let output = Command::new("openssl").args(words.split(' ')).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let read = |suffix| std::fs::read_to_string(dir.join(format!("{name}.{suffix}"))).unwrap();
    SiteCertificate { chain: read("crt"), key: Redacted(read("key")) }
}

/// Returns a route to a service whose id and name are derived from `port`.
pub(crate) fn route(port: u16) -> ProxyRoute {
    ProxyRoute {
        service_id: service(port),
        service_name: format!("service{port}"),
        port,
        options: RouteOptions::default(),
        htpasswd: None,
        auth_service_id: None,
        stopped: None,
        error_page: None,
    }
}

pub(crate) fn service(port: u16) -> ServiceId {
    ServiceId::from_bits(u128::from(port))
}

/// Returns one task at 127.0.0.N for each N in `numbers`. The id of their node is derived from
/// `port`.
pub(crate) fn backends(port: u16, numbers: &[u8]) -> Backends {
    let task = |number: &u8| Backend {
        task_id: TaskId::from_bits(u128::from(port) << 8 | u128::from(*number)),
        addr: [127, 0, 0, *number].into(),
        is_canary: false,
        version: 1,
        moved_port: None,
        is_outdated: false,
        node_id: Some(NodeId::from_bits(port.into())),
        is_local: false,
    };
    Backends { tasks: numbers.iter().map(task).collect(), canary_percent: 0 }
}
