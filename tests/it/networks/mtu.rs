//! Large packets: a network's own MTU, TCP segments that are clamped to the path's MTU, and errors
//! that report a smaller MTU.

use crate::harness::spaces::{Space, add_ipv6, ends, wire};
use crate::harness::{eventually, with_cluster};
use crate::networks::overlay::{CLIENT_NUMBER, container_on, create_who, exec};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsRawFd;
use std::time::Duration;

const GLOBAL: [&str; 4] = ["--mode", "global", "--network", "plain"];
/// MTU of the mesh, and of the tunnel of published ports within it, in bytes.
const MESH_MTU: usize = 1_420;
const TUNNEL_MTU: usize = 1_370;
/// Headers of IPv4 and TCP in bytes.
const HEADERS: usize = 40;
const TIME: Duration = Duration::from_secs(5);

/// Sends a small datagram to begin a flow, then unfragmentable ones until the kernel has learned
/// the path's MTU, and returns that MTU.
fn path_mtu(space: &Space, to: SocketAddr, bytes: usize) -> Option<usize> {
    use libc::{
        IP_MTU, IP_MTU_DISCOVER, IP_PMTUDISC_DO, IPPROTO_IP, IPPROTO_IPV6, IPV6_MTU,
        IPV6_MTU_DISCOVER,
    };
    space.run(|| {
        let any: SocketAddr =
            if to.is_ipv4() { "0.0.0.0:0".parse().unwrap() } else { "[::]:0".parse().unwrap() };
        let socket = UdpSocket::bind(any).unwrap();
        socket.connect(to).unwrap();
        let (level, discover, mtu) = if to.is_ipv4() {
            (IPPROTO_IP, IP_MTU_DISCOVER, IP_MTU)
        } else {
            (IPPROTO_IPV6, IPV6_MTU_DISCOVER, IPV6_MTU)
        };
        let value: libc::c_int = IP_PMTUDISC_DO;
        let size = size_of_val(&value) as libc::socklen_t;
        // SAFETY: the value is an int that outlives the call, as the option wants.
        let set = unsafe {
            libc::setsockopt(socket.as_raw_fd(), level, discover, (&raw const value).cast(), size)
        };
        assert_eq!(set, 0);
        drop(socket.send(b"small"));
        let start = std::time::Instant::now();
        let refused = loop {
            match socket.send(&vec![0; bytes]) {
                Err(err) if err.raw_os_error() == Some(libc::EMSGSIZE) => break true,
                _ if start.elapsed() > TIME => break false,
                // The error that reports the MTU has not arrived yet.
                _ => std::thread::yield_now(),
            }
        };
        let mut known = 0_i32;
        let mut size = size_of::<i32>() as libc::socklen_t;
        // SAFETY: both pointers are to values that outlive the call, and the size is that of the
        // first.
        let got = unsafe {
            libc::getsockopt(socket.as_raw_fd(), level, mtu, (&raw mut known).cast(), &raw mut size)
        };
        assert_eq!(got, 0);
        refused.then(|| usize::try_from(known).unwrap())
    })
}

/// A raw socket that sees every TCP packet that comes into a namespace.
fn tcp_packets(space: &Space) -> std::net::UdpSocket {
    use std::os::fd::FromRawFd;
    space.run(|| {
        // SAFETY: a plain system call; its descriptor has no owner yet.
        let fd = unsafe { libc::socket(libc::AF_INET, libc::SOCK_RAW, libc::IPPROTO_TCP) };
        assert!(fd >= 0);
        // SAFETY: the descriptor was just created and has no other owner. Receiving and timeouts
        // work on it as on any other socket.
        let socket = unsafe { UdpSocket::from_raw_fd(fd) };
        socket.set_read_timeout(Some(TIME)).unwrap();
        socket
    })
}

/// The segment size that the first SYN to a port offers.
fn offered(packets: &UdpSocket, port: u16) -> usize {
    let mut packet = [0; 2_048];
    loop {
        let length = packets.recv(&mut packet).expect("a SYN comes in");
        let header = usize::from(packet[0] & 0xf) * 4;
        let tcp = &packet[header..length];
        let to = u16::from_be_bytes([tcp[2], tcp[3]]);
        let syn = tcp[13] & 2 != 0;
        let ack = tcp[13] & 16 != 0;
        if to != port || !syn || ack {
            continue;
        }
        let end = usize::from(tcp[12] >> 4) * 4;
        let mut options = &tcp[20..end];
        while let [kind, rest @ ..] = options {
            match (kind, rest) {
                (2, [4, high, low, ..]) => return usize::from(u16::from_be_bytes([*high, *low])),
                (1, _) => options = rest,
                (_, [length, ..]) => options = &options[usize::from(*length)..],
                (_, []) => break,
            }
        }
        panic!("a SYN without a segment size");
    }
}

/// Sends this many bytes through a connection, both ways.
fn echo(from: &Space, to: &Space, at: SocketAddr) {
    const BYTES: usize = 300_000;
    let server = to.run(|| TcpListener::bind(at).unwrap());
    let echoing = std::thread::spawn(move || {
        let (mut stream, _) = server.accept().unwrap();
        let mut bytes = vec![0; BYTES];
        stream.read_exact(&mut bytes).unwrap();
        stream.write_all(&bytes).unwrap();
    });
    let mut stream = from.run(|| TcpStream::connect_timeout(&at, TIME).unwrap());
    stream.set_read_timeout(Some(TIME)).unwrap();
    let mut bytes = vec![7; BYTES];
    stream.write_all(&bytes).unwrap();
    bytes.fill(0);
    stream.read_exact(&mut bytes).unwrap();
    assert!(bytes.iter().all(|byte| *byte == 7));
    echoing.join().unwrap();
}

#[test]
fn root_senders_hear_of_a_narrow_way_between_hosts() {
    with_cluster(1, 1, async |test| {
        let host = test.cluster().host("manager1").unwrap();
        let narrow = ["ip", "link", "set", "eth0", "mtu", "1400"];
        host.run(narrow).await.unwrap();
        // The daemon reads the MTU of its devices when it starts, and later only now and then, so
        // it is restarted.
        let host = test.cluster_mut().host_mut("manager1").unwrap();
        host.kill_daemon().await.unwrap();
        test.cluster_mut().restart_daemon("manager1").await.unwrap();
        eventually("the manager is back", async || {
            let made = test.try_shoal("manager1", "network create -d overlay --ipv6 plain").await;
            made.map_err(|error| error.to_string())
        })
        .await;
        crate::networks::overlay::create(test, "box", 2, &GLOBAL, "exec sleep 100000").await;
        let here = container_on(test, "manager1", "box").await;
        let there = container_on(test, "worker1", "box").await;
        let far = ends(test, "worker1", &there, "plain").await;
        let here = Space::of_container(test, "manager1", &here);
        let to = SocketAddr::new(far.v4.into(), 9);
        eventually("a sender hears of it", async || match path_mtu(&here, to, MESH_MTU - 30) {
            Some(1_320) => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
        eventually("it is shown", async || match test.try_shoal("manager1", "net check").await {
            Ok(table) if table.contains(" 1320 ") => Ok(()),
            other => Err(format!("{other:?}")),
        })
        .await;
    });
}

#[test]
fn root_clients_of_published_ports_are_told_of_the_tunnels_mtu() {
    with_cluster(1, 1, async |test| {
        let cluster = test.cluster_mut();
        cluster.add_host("client", CLIENT_NUMBER).await.unwrap();
        add_ipv6(test).await;
        test.shoal("manager1", "network create -d overlay --ipv6 plain").await;
        let words = [
            "--network",
            "plain",
            "--publish",
            "80:8080",
            "--publish",
            "80:8080/udp",
            "--constraint",
            "node.hostname==worker1",
        ];
        create_who(test, "web", 1, &words).await;
        let id = container_on(test, "worker1", "web").await;
        let backend = Space::of_container(test, "worker1", &id);
        let outside = Space::of_host(test, "client");
        let door = wire(test, "manager1");
        eventually("the port answers", async || outside.ask(door.at(80)[0])).await;
        for place in door.at(80) {
            eventually("the port answers", async || outside.ask(place)).await;
        }
        let packets = tcp_packets(&backend);
        outside.ask(door.at(80)[0]).unwrap();
        assert_eq!(offered(&packets, 8080), TUNNEL_MTU - HEADERS);
        for place in door.at(80) {
            let known = path_mtu(&outside, place, 1_420);
            assert_eq!(known, Some(TUNNEL_MTU), "{place}");
        }
    });
}

mod ci {
    use super::*;

    #[test]
    fn root_large_packets_get_through_or_their_sender_hears_of_the_path() {
        with_cluster(1, 1, async |test| {
            let cluster = test.cluster_mut();
            cluster.add_host("client", CLIENT_NUMBER).await.unwrap();
            add_ipv6(test).await;
            for line in [
                "network create -d overlay --ipv6 plain",
                "network create -d overlay --ipv6 --opt mtu=1300 small",
                "network create -d overlay --ipv6 --opt mtu=9000 large",
            ] {
                test.shoal("manager1", line).await;
            }
            let words = ["--network", "small", "--network", "large"];
            let words = [&GLOBAL[..], &words].concat();
            crate::networks::overlay::create(test, "box", 2, &words, "exec sleep 100000").await;
            let ids = [
                container_on(test, "manager1", "box").await,
                container_on(test, "worker1", "box").await,
            ];
            let [here, there] = [("manager1", &ids[0]), ("worker1", &ids[1])]
                .map(|(node, id)| Space::of_container(test, node, id));
            for (index, network, mtu) in
                [(0, "plain", MESH_MTU), (1, "small", 1_300), (2, "large", 9_000)]
            {
                let link = format!("eth{index}");
                let shown = exec(test, "manager1", &ids[0], &["ip", "link", "show", &link]).await;
                assert!(shown.unwrap().contains(&format!("mtu {mtu} ")), "{network}");
                let far = ends(test, "worker1", &ids[1], network).await;
                for (address, port) in far.all().into_iter().zip([9_000, 9_001]) {
                    let to = address.to_string();
                    let ping = ["ping", "-c", "1", "-W", "3", "-s", "3000", &to];
                    eventually(&format!("large pings in {network}"), async || {
                        exec(test, "manager1", &ids[0], &ping).await
                    })
                    .await;
                    echo(&here, &there, SocketAddr::new(address, port));
                }
            }
            // The sender's own host reports the MTU, because it is the first hop whose next link
            // has a smaller one.
            for address in ends(test, "worker1", &ids[1], "large").await.all() {
                let known = path_mtu(&here, SocketAddr::new(address, 9), 2_000);
                assert_eq!(known, Some(MESH_MTU), "{address}");
            }
        });
    }
}
