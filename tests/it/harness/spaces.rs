//! Network namespaces of hosts and containers, entered by the tests themselves: a probe needs no
//! new process.

use crate::harness::{TestCluster, eventually};
use crate::networks::overlay::{Answer, parsed};
use nix::sched::{CloneFlags, setns};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

/// How long a probe waits: far longer than an answer takes, because a dropped packet gets no reply.
const PROBE_TIME: Duration = Duration::from_millis(700);

/// A network namespace.
pub(crate) struct Space(File);

impl Space {
    pub(crate) fn of_host(test: &TestCluster, host: &str) -> Self {
        Self(File::open(&test.cluster().host(host).unwrap().netns).unwrap())
    }

    /// Opens a running container's namespace, which is pinned in its host's mount namespace.
    pub(crate) fn of_container(test: &TestCluster, host: &str, id: &str) -> Self {
        let host = test.cluster().host(host).unwrap();
        let root = format!("/proc/{}/root", host.init_pid.unwrap());
        let pin = format!("{root}{}/run/netns/{id}", host.dir.display());
        Self(File::open(pin).unwrap())
    }

    /// Runs `work` inside the namespace, on a temporary thread.
    pub(crate) fn run<T: Send>(&self, work: impl FnOnce() -> T + Send) -> T {
        std::thread::scope(|threads| {
            let thread = threads.spawn(|| {
                setns(&self.0, CloneFlags::CLONE_NEWNET).unwrap();
                work()
            });
            thread.join().unwrap()
        })
    }

    /// Returns those of `places` that accept a TCP connection.
    pub(crate) fn reached(&self, places: &[SocketAddr]) -> Vec<SocketAddr> {
        let tried = std::thread::scope(|threads| {
            let threads: Vec<_> = places
                .iter()
                .map(|place| threads.spawn(|| self.run(|| connected(*place))))
                .collect();
            let joined = threads.into_iter().map(|thread| thread.join().unwrap());
            joined.collect::<Vec<_>>()
        });
        let tried = places.iter().zip(tried);
        tried.filter_map(|(place, reached)| reached.then_some(*place)).collect()
    }

    /// Sends a request to `place`. Returns which server answered, and the client address that it
    /// saw.
    pub(crate) fn ask(&self, place: SocketAddr) -> Result<Answer, String> {
        self.run(|| asked(place))
    }

    /// Sends this many datagrams from an address of the namespace.
    pub(crate) fn send(&self, from: IpAddr, to: SocketAddr, count: usize) {
        self.run(|| {
            let socket = UdpSocket::bind((from, 0)).unwrap();
            for _ in 0..count {
                // An ICMP error for the previous datagram is not a failure of this one.
                drop(socket.send_to(b"probe", to));
            }
        });
    }

    /// Listens on `port` at all of the namespace's addresses until the result is dropped. The
    /// kernel completes connections without any call to `accept`.
    pub(crate) fn listen(&self, port: u16) -> TcpListener {
        self.run(|| TcpListener::bind((Ipv6Addr::UNSPECIFIED, port)).unwrap())
    }
}

fn connected(place: SocketAddr) -> bool {
    TcpStream::connect_timeout(&place, PROBE_TIME).is_ok()
}

fn asked(place: SocketAddr) -> Result<Answer, String> {
    let failed = |err: std::io::Error| format!("{place}: {err}");
    let mut stream = TcpStream::connect_timeout(&place, PROBE_TIME).map_err(failed)?;
    stream.set_read_timeout(Some(PROBE_TIME * 4)).unwrap();
    let request = b"GET /cgi-bin/who HTTP/1.0\r\n\r\n";
    stream.write_all(request).map_err(failed)?;
    let mut text = String::new();
    stream.read_to_string(&mut text).map_err(failed)?;
    parsed(text.rsplit("\n\n").next().unwrap_or_default())
        .or_else(|_| parsed(text.rsplit("\r\n\r\n").next().unwrap_or_default()))
}

/// A pair of an IPv4 and an IPv6 address in one network.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Both {
    pub(crate) v4: Ipv4Addr,
    pub(crate) v6: Ipv6Addr,
}

impl Both {
    pub(crate) fn all(self) -> [IpAddr; 2] {
        [IpAddr::V4(self.v4), IpAddr::V6(self.v6)]
    }

    pub(crate) fn at(self, port: u16) -> [SocketAddr; 2] {
        self.all().map(|address| SocketAddr::new(address, port))
    }

    /// The first address of each family in a text.
    fn found_in(text: &str) -> Self {
        let words = text.split_whitespace();
        let addresses = words.filter_map(|word| word.split('/').next()?.parse::<IpAddr>().ok());
        let mut v4 = None;
        let mut v6 = None;
        for address in addresses {
            match address {
                IpAddr::V4(address) => v4 = v4.or(Some(address)),
                IpAddr::V6(address) => v6 = v6.or(Some(address)),
            }
        }
        Self {
            v4: v4.unwrap_or_else(|| panic!("no IPv4 address: {text}")),
            v6: v6.unwrap_or_else(|| panic!("no IPv6 address: {text}")),
        }
    }
}

/// The addresses of a container in a network.
pub(crate) async fn ends(test: &TestCluster, host: &str, container: &str, network: &str) -> Both {
    let format = format!(
        "{{{{with index .NetworkSettings.Networks \"{network}\"}}}}{{{{.IPAddress}}}} {{{{.GlobalIPv6Address}}}}{{{{end}}}}"
    );
    let host = test.cluster().host(host).unwrap();
    let text = host.shoal(["inspect", "--format", &format, container]);
    Both::found_in(&text.await.unwrap())
}

/// The virtual IPs of a service with one network.
pub(crate) async fn vips(test: &TestCluster, service: &str) -> Both {
    let format = "{{range .Endpoint.VirtualIPs}}{{.Addr}} {{end}}";
    let host = test.cluster().host("manager1").unwrap();
    let text = host.shoal(["svc", "inspect", "--format", format, service]);
    Both::found_in(&text.await.unwrap())
}

/// Adds an IPv6 address to every host's `eth0`, with the same host number as its IPv4 address.
pub(crate) async fn add_ipv6(test: &TestCluster) {
    for host in &test.cluster().state.hosts {
        let address = format!("{}/64", wire(test, &host.name).v6);
        let words = ["ip", "-6", "addr", "add", &address, "dev", "eth0", "nodad"];
        host.run(words).await.unwrap();
    }
}

/// Returns the default routes in a container's main routing table. Uses the host's `ip`, because
/// the container's busybox lists the other tables too.
pub(crate) async fn default_routes(
    test: &TestCluster,
    host: &str,
    container: &str,
    family: &str,
) -> String {
    let host = test.cluster().host(host).unwrap();
    let netns = format!("--net={}/run/netns/{container}", host.dir.display());
    let words = ["nsenter", &netns, "ip", family, "route", "show", "default"];
    host.run(words).await.unwrap()
}

/// Returns the addresses of a host's `eth0`.
pub(crate) fn wire(test: &TestCluster, host: &str) -> Both {
    let v4 = test.cluster().host(host).unwrap().address;
    let number = u16::from(v4.octets()[3]);
    Both { v4, v6: Ipv6Addr::new(0xfd99, 0, 0, 0, 0, 0, 0, number) }
}

/// The hosts' addresses in the mesh, by name.
pub(crate) async fn mesh(test: &TestCluster) -> BTreeMap<String, Both> {
    // `net check` fails while a node is one version of the network state behind, so it is retried.
    let shown = eventually("every node is up to date", async || {
        let shown = test.try_shoal("manager1", "net check --json").await;
        shown.map_err(|error| error.to_string())
    })
    .await;
    let value: Value = serde_json::from_str(&shown).unwrap();
    let nodes = value["Nodes"].as_array().unwrap();
    nodes
        .iter()
        .map(|node| {
            let text = format!("{} {}", node["IPv4"], node["IPv6"]).replace('"', "");
            let name = node["Name"].as_str().unwrap().to_owned();
            (name, Both::found_in(&text))
        })
        .collect()
}

/// The metrics that a host exposes.
pub(crate) async fn metrics(test: &TestCluster, host: &str) -> String {
    let socket = test.cluster().host(host).unwrap().socket();
    let asked = tokio::process::Command::new("curl")
        .args(["-sf", "-m", "10", "--unix-socket"])
        .arg(&socket)
        .arg("http://shoal/metrics")
        .output();
    String::from_utf8(asked.await.unwrap().stdout).unwrap()
}

/// Packets that a host has dropped, by reason.
pub(crate) async fn drops(test: &TestCluster, host: &str) -> BTreeMap<String, u64> {
    let text = metrics(test, host).await;
    let lines = text.lines().filter_map(|line| {
        let rest = line.strip_prefix("shoal_network_dropped_packets_total{reason=\"")?;
        let (reason, count) = rest.split_once("\"} ")?;
        Some((reason.to_owned(), count.parse().ok()?))
    });
    lines.collect()
}
