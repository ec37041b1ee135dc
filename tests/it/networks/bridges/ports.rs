//! Published ports.

use super::{HOST, play};
use crate::harness::spaces::Space;
use crate::harness::{SOON, script, with_hosts};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream, UdpSocket};

#[test]
fn root_ports_answer_where_they_are_published_and_nowhere_else() {
    play(script!("ports.sh", "published_ports"));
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
            // The server's side of each connection is closed after its answer, so that this process
            // needs half as many descriptors.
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
            // Use more clients than the proxy can track.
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
