//! Published ports.

use super::{HOST, play};
use crate::harness::spaces::Space;
use crate::harness::{SOON, with_hosts};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};

#[test]
fn root_ports_answer_where_they_are_published_and_nowhere_else() {
    play(
        r#"
        neighbour; docker network create --ipv6 --subnet fd05::/64 dual
        serve four -p 8004:80; serve six --network dual -p 8006:80
        is '0.0.0.0:8004 [::]:8004' shoal port four 80
        for way in 'host 127.0.0.1' 'host [::1]' 'wan 192.0.2.1' 'wan [fd02::1]' 'four 192.0.2.1' 'six 192.0.2.1' 'six [fd02::1]'; do
            is four get $way:8004; is six get $way:8006
        done
        has 192.0.2.2 get wan 192.0.2.1:8006/cgi-bin/who; has fd02::2 get wan [fd02::1]:8006/cgi-bin/who
        serve near -p 127.0.0.1:8001:80 -p [::1]:8002:80 -p 0.0.0.0:8004-8006:80
        for place in 127.0.0.1:8001 [::1]:8002 192.0.2.1:8005; do is near get host $place; done
        for place in 192.0.2.1:8001 [fd02::1]:8002 [fd02::1]:8005; do silent wan $place; done
        at wan sh -ec 'ip addr flush dev lo; busybox sysctl -qw net.ipv4.conf.eth0.route_localnet=1'
        silent wan 127.0.0.1:8001
        fails 'already allocated by container near' inside true -p 8000:1 -p 8002:2
        docker rm -f four; serve next -p 8000:80 -p 8004:80; is next get host [::1]:8004
        has 'not published' post /v1.41/containers/create '{"Image": "busybox", "Cmd": ["true"],
            "HostConfig": {"PortBindings": {"80/tcp": [{}]}}}'
        "#,
    );
}

#[test]
fn root_port_holds_ten_thousand_connections_and_passes_datagrams() {
    with_hosts(1, 0, &[], async |test| {
        let (_, files_max) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
        setrlimit(Resource::RLIMIT_NOFILE, files_max, files_max).unwrap();
        let id = test.shoal(HOST, "run -d -p 8000:80 -p 8000:80/udp busybox sleep 1000").await;
        let bind =
            || (TcpListener::bind("0.0.0.0:80").unwrap(), UdpSocket::bind("0.0.0.0:80").unwrap());
        let (listener, server) = Space::of_container(test, HOST, id.trim()).run(bind);
        Space::of_host(test, HOST).run(|| {
            // The server's ends are closed after their answer, so that this process needs half as many descriptors.
            let connect = |number: u32| {
                let client = TcpStream::connect((
                    if number.is_multiple_of(10) { "::1" } else { "127.0.0.1" },
                    8000,
                ))
                .unwrap();
                listener.accept().unwrap().0.write_all(&number.to_be_bytes()).unwrap();
                (number, client)
            };
            for (number, mut client) in (0..10_000).map(connect).collect::<Vec<_>>() {
                let mut answer = [0; 4];
                client.read_exact(&mut answer).unwrap();
                assert_eq!(answer, number.to_be_bytes());
            }
            // More clients than the proxy remembers.
            for address in ["127.0.0.1", "::1"].repeat(400) {
                let client = UdpSocket::bind((address, 0)).unwrap();
                for socket in [&client, &server] {
                    socket.set_read_timeout(Some(SOON)).unwrap();
                }
                client.send_to(b"?", (address, 8000)).unwrap();
                server.send_to(b"yes", server.recv_from(&mut [0]).unwrap().1).unwrap();
                assert_eq!(client.recv(&mut [0; 9]).unwrap(), 3);
            }
        });
    });
}

#[test]
fn root_packets_without_a_tracked_connection_reach_no_unpublished_port() {
    play(
        r#"
        neighbour; serve web
        # Like the packets that conntrack calls invalid, which any neighbour can send.
        nft 'add table ip t; add chain ip t c { type filter hook prerouting priority raw; }; add rule ip t c notrack'
        before=$(resets web); silent wan $(end web bridge):81; is $before resets web
        "#,
    );
}
