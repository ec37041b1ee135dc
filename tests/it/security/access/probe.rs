//! Real connections and datagrams from a network namespace, many at a time.

use super::layout::PORTS;
use crate::harness::spaces::Space;
use futures_util::future::join_all;
use nix::sys::socket::{setsockopt, sockopt::Mark};
use nix::unistd::{Uid, setfsuid};
use shoal_model::spec::Protocol;
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;
use tokio::net::TcpSocket;

/// How long a probe waits: far longer than an answer takes, because a dropped packet gets no reply.
const PROBE_TIME: Duration = Duration::from_millis(500);
/// The most sockets that probes have open at a time, which keeps the test below the usual limit of
/// 1,024 open files.
const SOCKETS_MAX: usize = 400;

/// One attempt to reach a task.
#[derive(Debug, Clone)]
pub(super) struct Probe {
    /// Unique in a run, so that a datagram that comes late is not taken for another.
    pub(super) id: usize,
    pub(super) protocol: Protocol,
    /// `None` leaves the choice to the kernel.
    pub(super) from: Option<IpAddr>,
    pub(super) to: SocketAddr,
    /// The packets' mark, which chooses their route; zero for none.
    pub(super) mark: u32,
    pub(super) is_of_proxy: bool,
    pub(super) is_allowed: bool,
    /// The client, the task and the way, for the message of a failure.
    pub(super) description: String,
}

/// The sockets at all [`PORTS`] of all tasks.
#[derive(Default)]
pub(super) struct Servers {
    tcp: Vec<TcpListener>,
    udp: Vec<UdpSocket>,
}

impl Servers {
    pub(super) fn listen_in(&mut self, space: &Space) {
        for port in PORTS {
            let tcp = space.listen(port);
            let udp = space.run(|| UdpSocket::bind((Ipv6Addr::UNSPECIFIED, port)).unwrap());
            tcp.set_nonblocking(true).unwrap();
            udp.set_nonblocking(true).unwrap();
            self.tcp.push(tcp);
            self.udp.push(udp);
        }
    }

    /// Sends the probes, and returns the ids of all that have reached a task since the last call.
    pub(super) async fn reached_from(&self, space: &Space, probes: &[&Probe]) -> BTreeSet<usize> {
        let (tcp, udp): (Vec<&Probe>, Vec<&Probe>) =
            probes.iter().partition(|probe| probe.protocol == Protocol::Tcp);
        space.run(|| udp.iter().for_each(|probe| send(probe)));
        let mut reached = BTreeSet::new();
        for some in tcp.chunks(SOCKETS_MAX) {
            let sockets: Vec<_> = space.run(|| some.iter().map(|probe| socket(probe)).collect());
            let attempts = sockets.into_iter().zip(some).map(async |(socket, probe)| {
                let connected = tokio::time::timeout(PROBE_TIME, socket.connect(probe.to)).await;
                matches!(connected, Ok(Ok(_))).then_some(probe.id)
            });
            reached.extend(join_all(attempts).await.into_iter().flatten());
            for listener in &self.tcp {
                while listener.accept().is_ok() {}
            }
        }
        let mut id = [0; size_of::<usize>()];
        for socket in &self.udp {
            while socket.recv(&mut id).is_ok() {
                reached.insert(usize::from_ne_bytes(id));
            }
        }
        reached
    }
}

fn source(probe: &Probe) -> SocketAddr {
    let any = if probe.to.is_ipv4() { IpAddr::from([0; 4]) } else { Ipv6Addr::UNSPECIFIED.into() };
    SocketAddr::new(probe.from.unwrap_or(any), 0)
}

/// Creates a socket that is owned by the probe's user. The kernel takes the owner from the calling
/// thread's file system user id.
fn as_user<T>(probe: &Probe, make: impl FnOnce() -> T) -> T {
    const NOBODY: u32 = 65_534;
    let own = setfsuid(Uid::from_raw(if probe.is_of_proxy { NOBODY } else { 0 }));
    let made = make();
    setfsuid(own);
    made
}

fn socket(probe: &Probe) -> TcpSocket {
    let make = if probe.to.is_ipv4() { TcpSocket::new_v4 } else { TcpSocket::new_v6 };
    let socket = as_user(probe, make).unwrap();
    setsockopt(&socket, Mark, &probe.mark).unwrap();
    socket.bind(source(probe)).unwrap();
    socket
}

fn send(probe: &Probe) {
    let socket = as_user(probe, || UdpSocket::bind(source(probe))).unwrap();
    setsockopt(&socket, Mark, &probe.mark).unwrap();
    // Ignore send errors: a missing route, or a rule on the sender's own host, just means that the
    // probe does not arrive.
    drop(socket.send_to(&probe.id.to_ne_bytes(), probe.to));
}
