//! Tests in which a client connects from one address and port, through several hosts, to a service
//! with a single task. The task could not otherwise tell these connections apart.

use crate::fixture::{
    Container, Host, Space, WAIT_MAX, Wire, endpoint, inside, port, service, state_of, task,
    three_hosts, view,
};
use nix::sys::socket::{
    AddressFamily, SockFlag, SockType, SockaddrStorage, bind, connect, setsockopt, socket, sockopt,
};
use nix::sys::time::TimeVal;
use shoal_model::messages::netstate::NetRecord;
use shoal_model::spec::Protocol;
use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::mpsc;

/// A published port on which the task listens.
const OPEN: u16 = 80;
/// A published port on which the task does not listen.
const CLOSED: u16 = 81;
/// The task's last message before it closes a connection.
const END: &str = "end";

/// Three hosts; the first one has the only task.
struct EntryNodes {
    _wire: Wire,
    _router: Space,
    hosts: [Host; 3],
    _backend: Container,
    client: Space,
}

impl EntryNodes {
    fn new() -> Self {
        let (wire, hosts, router) = three_hosts();
        let mut state = state_of(&[1, 2, 3]);
        let ports = vec![
            port(Protocol::Tcp, OPEN, 8080),
            port(Protocol::Udp, OPEN, 8080),
            port(Protocol::Udp, CLOSED, 8081),
        ];
        let web = service(1, 1, ports);
        state.put(NetRecord::Endpoint(task(1, &web, 1, &[endpoint(1, 1, 2)])));
        state.put(NetRecord::Service(web));
        let backend = hosts[0].attach(1, &[endpoint(1, 1, 2)], &state);
        echo(&backend.space, 8080);
        for host in &hosts {
            host.apply(&view(&state));
        }
        let client = Space::new();
        wire.plug(&client, 9);
        Self { _wire: wire, _router: router, hosts, _backend: backend, client }
    }

    /// Returns, for IPv4 and for IPv6, the client's own address and the addresses of the published
    /// port on `hosts`.
    fn at(&self, hosts: &[usize], port: u16) -> [(IpAddr, Vec<SocketAddr>); 2] {
        let hosts = || hosts.iter().map(|index| &self.hosts[*index]);
        let v4 = hosts().map(|host| SocketAddr::from((host.wire(), port)));
        let v6 = hosts().map(|host| SocketAddr::from((host.wire6(), port)));
        [
            ("192.168.77.9".parse().unwrap(), v4.collect()),
            ("fd77::9".parse().unwrap(), v6.collect()),
        ]
    }
}

/// Sends each client its observed address, then echoes its input. Input after [`END`] is never
/// read: the server closes first.
fn echo(space: &Space, port: u16) {
    let any = SocketAddr::from((Ipv6Addr::UNSPECIFIED, port));
    let (ready, bound) = mpsc::channel();
    let by_tcp = ready.clone();
    inside(space.enter(), move || {
        let listener = TcpListener::bind(any).unwrap();
        by_tcp.send(()).unwrap();
        for stream in listener.incoming() {
            let stream = stream.unwrap();
            std::thread::spawn(move || repeat(&stream));
        }
    });
    inside(space.enter(), move || {
        let socket = UdpSocket::bind(any).unwrap();
        ready.send(()).unwrap();
        let mut buffer = [0; 100];
        loop {
            let (length, peer) = socket.recv_from(&mut buffer).unwrap();
            let said = String::from_utf8_lossy(&buffer[..length]).into_owned();
            let answer = format!("{} {said}", seen(peer));
            if socket.send_to(answer.as_bytes(), peer).is_err() {
                continue;
            }
        }
    });
    bound.recv().unwrap();
    bound.recv().unwrap();
}

fn repeat(mut stream: &TcpStream) -> io::Result<()> {
    let mut lines = BufReader::new(stream);
    let peer = stream.peer_addr()?;
    loop {
        let mut line = String::new();
        if lines.read_line(&mut line)? == 0 {
            return Ok(());
        }
        stream.write_all(format!("{} {line}", seen(peer)).as_bytes())?;
        if line.trim() == END {
            return Ok(());
        }
    }
}

/// Returns the client address that a server saw, with an IPv4-mapped address converted to IPv4.
fn seen(peer: SocketAddr) -> SocketAddr {
    SocketAddr::new(peer.ip().to_canonical(), peer.port())
}

/// Connects a socket to `to` from `own_port`, which the client's other sockets may share.
fn dial(kind: SockType, own_port: u16, to: SocketAddr) -> io::Result<OwnedFd> {
    let (family, any): (_, IpAddr) = match to {
        SocketAddr::V4(_) => (AddressFamily::Inet, Ipv4Addr::UNSPECIFIED.into()),
        SocketAddr::V6(_) => (AddressFamily::Inet6, Ipv6Addr::UNSPECIFIED.into()),
    };
    let fd = socket(family, kind, SockFlag::SOCK_CLOEXEC, None)?;
    let wait_max = TimeVal::new(WAIT_MAX.as_secs().try_into().unwrap(), 0);
    setsockopt(&fd, sockopt::ReuseAddr, &true)?;
    setsockopt(&fd, sockopt::SendTimeout, &wait_max)?;
    setsockopt(&fd, sockopt::ReceiveTimeout, &wait_max)?;
    let own = SockaddrStorage::from(SocketAddr::new(any, own_port));
    bind(fd.as_raw_fd(), &own)?;
    connect(fd.as_raw_fd(), &SockaddrStorage::from(to))?;
    Ok(fd)
}

/// Sends a message, and returns the client address that the task saw.
fn exchange(by: &mut dyn Talk, what: &str) -> SocketAddr {
    let answer = by.say(what);
    let (seen, said) = answer.split_once(' ').unwrap();
    assert_eq!(said.trim(), what, "somebody else's answer");
    seen.parse().unwrap()
}

trait Talk {
    fn say(&mut self, what: &str) -> String;
}

/// A connection, and the host that it enters through.
struct Stream(BufReader<TcpStream>, SocketAddr);

impl Stream {
    fn open(own_port: u16, entry: SocketAddr) -> Self {
        let fd = dial(SockType::Stream, own_port, entry)
            .unwrap_or_else(|err| panic!("no connection through {entry}: {err}"));
        Self(BufReader::new(TcpStream::from(fd)), entry)
    }
}

impl Talk for Stream {
    fn say(&mut self, what: &str) -> String {
        let line = format!("{what}\n");
        self.0.get_mut().write_all(line.as_bytes()).unwrap();
        let mut answer = String::new();
        let received = self.0.read_line(&mut answer);
        assert!(received.is_ok(), "no answer through {}: {received:?}", self.1);
        answer
    }
}

/// A connected UDP socket, and the host that its datagrams enter through.
struct Datagrams(UdpSocket, SocketAddr);

impl Datagrams {
    fn open(own_port: u16, entry: SocketAddr) -> Self {
        let fd = dial(SockType::Datagram, own_port, entry).unwrap();
        Self(UdpSocket::from(fd), entry)
    }
}

impl Talk for Datagrams {
    fn say(&mut self, what: &str) -> String {
        self.0.send(what.as_bytes()).unwrap();
        let mut buffer = [0; 200];
        let received = self.0.recv(&mut buffer);
        let length = received.unwrap_or_else(|err| panic!("no answer through {}: {err}", self.1));
        String::from_utf8_lossy(&buffer[..length]).into_owned()
    }
}

/// Exchanges messages on each connection in turn. Each must get its own answers, and the task must
/// see the client's address, with a different port for each connection.
fn all_talk(mut all: Vec<Box<dyn Talk>>, own: SocketAddr) {
    let mut ports = Vec::new();
    for round in 0..3 {
        let mut now = Vec::new();
        for (number, one) in all.iter_mut().enumerate() {
            let seen = exchange(one.as_mut(), &format!("{round}-{number}"));
            assert_eq!(seen.ip(), own.ip());
            now.push(seen.port());
        }
        if round > 0 {
            assert_eq!(now, ports, "a connection keeps its port");
        }
        ports = now;
    }
    assert_eq!(ports[0], own.port(), "the first one comes as it is");
    let different: BTreeSet<u16> = ports.iter().copied().collect();
    assert_eq!(different.len(), all.len(), "{ports:?}");
}

/// The orders in which the client connects through the hosts. Host 0 runs the task.
const ORDERS: [&[usize]; 4] = [&[1, 2], &[1, 2, 0], &[0, 1, 2], &[2, 0, 1]];

#[test]
fn one_port_of_a_client_enters_by_several_nodes_at_once() {
    let entries = EntryNodes::new();
    for (number, order) in (0..).zip(ORDERS) {
        for (own, addresses) in entries.at(order, OPEN) {
            let own = SocketAddr::new(own, 5_000 + number);
            let client = entries.client.enter();
            let work = move || {
                let streams = addresses.iter().map(|entry| {
                    let one: Box<dyn Talk> = Box::new(Stream::open(own.port(), *entry));
                    one
                });
                all_talk(streams.collect(), own);
                let datagrams = addresses.iter().map(|entry| {
                    let one: Box<dyn Talk> = Box::new(Datagrams::open(own.port(), *entry));
                    one
                });
                all_talk(datagrams.collect(), own);
            };
            inside(client, work).join().unwrap();
        }
    }
}

#[test]
fn one_port_of_a_client_enters_by_another_node_soon_after() {
    let entries = EntryNodes::new();
    for (own, addresses) in entries.at(&[1, 2, 0], OPEN) {
        let client = entries.client.enter();
        let work = move || {
            for entry in addresses {
                let mut stream = Stream::open(6_000, entry);
                // The server closes first, so its end of the connection stays in `TIME_WAIT`.
                assert_eq!(exchange(&mut stream, END).ip(), own);
                let mut rest = String::new();
                assert_eq!(stream.0.read_line(&mut rest).unwrap(), 0);
                assert_eq!(repeated_syns(), 0, "through {entry}");
            }
        };
        inside(client, work).join().unwrap();
    }
}

/// Returns the number of SYN retransmissions in this thread's network namespace.
fn repeated_syns() -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/net/netstat").unwrap();
    // The first line has the names of TCP's counters, and the second their values.
    let mut lines = text.lines().map(str::split_whitespace);
    let mut counters = lines.next().unwrap().zip(lines.next().unwrap());
    counters.find(|(name, _)| *name == "TCPSynRetrans").unwrap().1.parse().unwrap()
}

#[test]
fn errors_come_back_through_the_entry_node_of_each_client() {
    let entries = EntryNodes::new();
    for order in [[1, 2, 0], [0, 2, 1]] {
        let own_port = 7_000 + order[0] as u16;
        for (_, addresses) in entries.at(&order, CLOSED) {
            let client = entries.client.enter();
            let work = move || {
                let sockets: Vec<UdpSocket> =
                    addresses.iter().map(|entry| Datagrams::open(own_port, *entry).0).collect();
                for socket in &sockets {
                    socket.send(b"?").unwrap();
                }
                for (socket, entry) in sockets.iter().zip(&addresses) {
                    let err = socket.recv(&mut [0; 10]).unwrap_err();
                    let refused = err.kind() == io::ErrorKind::ConnectionRefused;
                    assert!(refused, "through {entry}: {err}");
                }
            };
            inside(client, work).join().unwrap();
        }
    }
}
