//! Published ports and the host's own processes: a port is reserved, is never taken from a process
//! that uses it, and answers at both loopback addresses.

use crate::harness::spaces::{Space, wire};
use crate::harness::{TestCluster, eventually, with_cluster};
use crate::networks::overlay::{container_on, create_who};
use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::time::Duration;

const V4: IpAddr = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
const V6: IpAddr = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
const LOCAL: [IpAddr; 2] = [IpAddr::V4(Ipv4Addr::LOCALHOST), IpAddr::V6(Ipv6Addr::LOCALHOST)];

/// Whether a process on the host could bind the TCP port.
fn is_free(space: &Space, address: IpAddr, port: u16) -> bool {
    match space.run(|| TcpListener::bind((address, port))) {
        Ok(_) => true,
        Err(err) => {
            assert_eq!(err.kind(), ErrorKind::AddrInUse, "{address}:{port}: {err}");
            false
        }
    }
}

async fn becomes(space: &Space, address: IpAddr, port: u16, free: bool) {
    let what = format!("{address}:{port} is free: {free}");
    eventually(&what, async || {
        if is_free(space, address, port) == free { Ok(()) } else { Err("the other way".to_owned()) }
    })
    .await;
}

/// Waits until `net check` reports a port as taken, or stops doing so if `expected` is false.
async fn told(test: &TestCluster, text: &str, expected: bool) {
    eventually(&format!("`{text}` is told: {expected}"), async || {
        let output = test.cluster().host("manager1").unwrap();
        let output = output.client(["net", "check"]).output().await.unwrap();
        let shown = String::from_utf8_lossy(&output.stdout).into_owned();
        if shown.contains(text) == expected && (!expected || !output.status.success()) {
            Ok(())
        } else {
            Err(shown)
        }
    })
    .await;
}

#[test]
fn root_published_port_is_kept_from_processes_of_the_host() {
    with_cluster(1, 1, async |test| {
        let only_here = format!("published=83,target=8080,addr={}/32", wire(test, "manager1").v4);
        let words = [
            "--publish",
            "8000-8002:8080",
            "--publish",
            "81:9000/udp",
            "--publish",
            &only_here,
            "--constraint",
            "node.hostname==worker1",
        ];
        create_who(test, "web", 1, &words).await;
        let backend = container_on(test, "worker1", "web").await;
        let backend = Space::of_container(test, "worker1", &backend);
        let echo = backend.run(|| UdpSocket::bind((V4, 9_000)).unwrap());
        let echoing = std::thread::spawn(move || {
            let mut buffer = [0; 100];
            for _ in 0..4 {
                let (length, from) = echo.recv_from(&mut buffer).unwrap();
                echo.send_to(&buffer[..length], from).unwrap();
            }
        });
        for node in ["manager1", "worker1"] {
            let host = Space::of_host(test, node);
            for place in LOCAL.map(|address| SocketAddr::new(address, 8_001)) {
                let what = format!("{place} answers on {node}");
                eventually(&what, async || host.ask(place)).await;
            }
            for place in LOCAL.map(|address| SocketAddr::new(address, 81)) {
                let heard = host.run(|| echoed(place));
                assert!(heard.is_ok(), "{place} on {node}: {heard:?}");
            }
        }
        echoing.join().unwrap();
        let host = Space::of_host(test, "manager1");
        for port in 8_000..=8_002 {
            for address in [V4, V6, LOCAL[0]] {
                becomes(&host, address, port, false).await;
            }
        }
        assert!(is_free(&host, V6, 8_003));
        let udp = host.run(|| UdpSocket::bind((V4, 81)));
        assert_eq!(udp.unwrap_err().kind(), ErrorKind::AddrInUse);
        // A port that is published at one address of the machine stays free at its other addresses.
        becomes(&host, IpAddr::V4(wire(test, "manager1").v4), 83, false).await;
        assert!(is_free(&host, LOCAL[0], 83));
        // The port stays reserved and served while the daemon is gone.
        let manager = test.cluster_mut().host_mut("manager1").unwrap();
        manager.kill_daemon().await.unwrap();
        assert!(!is_free(&host, V4, 8_001));
        host.ask(SocketAddr::new(LOCAL[1], 8_001)).unwrap();
        test.cluster_mut().restart_daemon("manager1").await.unwrap();
        eventually("the port is withdrawn", async || {
            let line = "svc update -d --publish-rm 8080 web";
            let updated = test.try_shoal("manager1", line).await;
            updated.map_err(|error| error.to_string())
        })
        .await;
        becomes(&host, V4, 8_001, true).await;
        becomes(&host, IpAddr::V4(wire(test, "manager1").v4), 83, true).await;
    });
}

/// Sends one datagram and waits for its echo.
fn echoed(place: SocketAddr) -> std::io::Result<()> {
    let any = if place.is_ipv4() { V4 } else { V6 };
    let socket = UdpSocket::bind((any, 0))?;
    socket.set_read_timeout(Some(Duration::from_secs(3)))?;
    socket.connect(place)?;
    socket.send(b"hello")?;
    let mut buffer = [0; 10];
    let length = socket.recv(&mut buffer)?;
    assert_eq!(&buffer[..length], b"hello");
    Ok(())
}

#[test]
fn root_port_of_a_process_is_left_to_it_and_reported_until_it_is_free() {
    with_cluster(1, 1, async |test| {
        let host = Space::of_host(test, "manager1");
        let own = host.run(|| TcpListener::bind((V4, 90)).unwrap());
        own.set_nonblocking(true).unwrap();
        create_who(test, "web", 1, &["--publish", "90:8080"]).await;
        let other = Space::of_host(test, "worker1");
        let [there, here] = ["worker1", "manager1"].map(|node| wire(test, node).at(90)[0]);
        eventually("the other node serves the port", async || other.ask(there)).await;
        told(test, "port 90/tcp is in use", true).await;
        assert_eq!(other.reached(&[here]), [here]);
        own.accept().expect("its own process got the connection");
        let metrics = crate::harness::spaces::metrics(test, "manager1").await;
        assert!(metrics.contains("shoal_network_port_taken{port=\"90/tcp\"} 1"), "{metrics}");
        drop(own);
        eventually("the port is served once it is free", async || other.ask(here)).await;
        told(test, "port 90/tcp is in use", false).await;
        assert!(!is_free(&host, V4, 90));
    });
}
