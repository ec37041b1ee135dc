//! Which traffic gets through, and which does not.

use super::Test;
use super::flows::Flow;
use super::hosts::{Fixture, WAIT_MAX, eventually, in_namespace, ip, ip_says, on_kernel};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::{AsRawFd, OwnedFd};

pub(crate) const TESTS: &[Test] = &[
    ("tcp_and_udp_of_all_sizes_get_through_in_both_families", sizes),
    ("a_removed_peer_is_cut_off_at_once", removed),
    ("a_peer_loses_only_the_address_that_is_taken_from_it", withdrawn),
    ("replayed_and_foreign_packets_are_dropped_and_counted", hostile),
    ("the_device_has_the_mtu_that_it_was_given", mtu),
];

fn sizes() {
    let mut fixture = Fixture::new(2);
    fixture.introduce();
    fixture.reach(0, 1);
    let [a, b] = &fixture.hosts[..] else { panic!() };
    let addresses: [IpAddr; 2] = [b.mesh_ipv4().into(), b.mesh_ipv6().into()];
    for address in addresses {
        let flow = Flow::start(a, b, address);
        flow.advance(64 << 20);
        flow.finish();
        udp(&fixture, address);
    }
    // Check that traffic also flows in the other direction.
    let flow = Flow::start(b, a, a.mesh_ipv4().into());
    flow.advance(16 << 20);
    flow.finish();
}

/// Checks that datagrams with sizes around each size limit are echoed unchanged.
fn udp(fixture: &Fixture, address: IpAddr) {
    let (ready, port) = std::sync::mpsc::channel();
    let server = in_namespace(&fixture.hosts[1].namespace, move || {
        let socket = UdpSocket::bind(SocketAddr::new(address, 0)).unwrap();
        ready.send(socket.local_addr().unwrap().port()).unwrap();
        let mut buffer = vec![0; 65_535];
        loop {
            let (bytes, from) = socket.recv_from(&mut buffer).unwrap();
            socket.send_to(&buffer[..bytes], from).unwrap();
            if bytes == 0 {
                return;
            }
        }
    });
    let target = SocketAddr::new(address, port.recv().unwrap());
    let client = in_namespace(&fixture.hosts[0].namespace, move || {
        let any: IpAddr =
            if target.is_ipv4() { "0.0.0.0".parse().unwrap() } else { "::".parse().unwrap() };
        let socket = UdpSocket::bind(SocketAddr::new(any, 0)).unwrap();
        socket.connect(target).unwrap();
        socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
        let mut buffer = vec![0; 65_535];
        // Payloads of 1,392 bytes (IPv4) and 1,372 bytes (IPv6) exactly fill one packet. Larger
        // ones are fragmented.
        for bytes in [1, 2, 1_371, 1_372, 1_373, 1_391, 1_392, 1_393, 4_000, 60_000, 0] {
            let sent: Vec<u8> = (0..bytes).map(|at| (at * 7) as u8).collect();
            socket.send(&sent).unwrap();
            let got = socket.recv(&mut buffer).unwrap();
            assert_eq!(buffer[..got], sent, "{bytes} bytes");
        }
    });
    client.join().unwrap();
    server.join().unwrap();
}

fn removed() {
    let mut fixture = Fixture::new(2);
    fixture.introduce();
    fixture.reach(0, 1);
    fixture.reach(1, 0);
    let mut plan = fixture.plan(1);
    plan.peers.clear();
    fixture.send_plan(1, plan);
    // The first host does not know that the second has dropped it as a peer, and still has a live
    // session.
    assert!(!fixture.pings(0, fixture.hosts[1].mesh_ipv4().into()));
    // Traffic flows again once the peer is added back.
    fixture.introduce();
    fixture.reach(0, 1);
}

fn withdrawn() {
    let mut fixture = Fixture::new(2);
    fixture.introduce();
    let addresses = [fixture.hosts[1].mesh_ipv4().into(), fixture.hosts[1].mesh_ipv6().into()];
    for restart in [false, true] {
        fixture.send_plan(0, fixture.plan(0));
        fixture.reach(0, 1);
        assert!(fixture.pings(0, addresses[1]));
        let mut plan = fixture.plan(0);
        plan.peers.values_mut().next().unwrap().allowed.retain(|net| net.addr().is_ipv4());
        if restart {
            fixture.hosts[0].restart_daemon();
        }
        fixture.send_plan(0, plan);
        assert_eq!(addresses.map(|address| fixture.pings(0, address)), [true, false]);
    }
}

fn hostile() {
    let mut fixture = Fixture::new(2);
    fixture.introduce();
    fixture.reach(0, 1);
    replay(&fixture);
    foreign(&fixture);
}

/// Replays an encrypted frame, and checks that its payload is delivered only once.
fn replay(fixture: &Fixture) {
    let [a, b] = &fixture.hosts[..] else { panic!() };
    let port = b.outside().port();
    let (ready, begun) = std::sync::mpsc::channel();
    let wire = in_namespace(&fixture.switch, move || {
        let from = packet_socket("h1");
        let to = packet_socket("h2");
        ready.send(()).unwrap();
        let mut frame = vec![0; 2_000];
        loop {
            let bytes = nix::unistd::read(&from, &mut frame).unwrap();
            let frame = &mut frame[..bytes];
            // The headers take 14 bytes for Ethernet, 20 for IPv4 and 8 for UDP. This looks for a
            // data message to the second host that has more than 32 bytes, and so is not a
            // keepalive.
            let data = bytes > 74 && frame[12..14] == [8, 0] && frame[23] == 17 && frame[42] == 4;
            if data && frame[36..38] == port.to_be_bytes() {
                // The UDP checksum was offloaded to hardware that is not there, so it is cleared: a
                // datagram without a checksum is accepted as it is.
                frame[40..42].fill(0);
                nix::unistd::write(&to, frame).unwrap();
                return;
            }
        }
    });
    begun.recv().unwrap();
    let before = b.drops();
    let address: IpAddr = b.mesh_ipv4().into();
    let bound = in_namespace(&b.namespace, move || UdpSocket::bind((address, 0)));
    let receiver = bound.join().unwrap().unwrap();
    receiver.set_read_timeout(Some(WAIT_MAX)).unwrap();
    let target = receiver.local_addr().unwrap();
    let bound = in_namespace(&a.namespace, || UdpSocket::bind("0.0.0.0:0"));
    let sender = bound.join().unwrap().unwrap();
    let received = || {
        let mut buffer = [0; 16];
        let bytes = receiver.recv(&mut buffer).unwrap();
        buffer[..bytes].to_vec()
    };
    sender.send_to(b"first", target).unwrap();
    assert_eq!(received(), b"first");
    wire.join().unwrap();
    sender.send_to(b"second", target).unwrap();
    assert_eq!(received(), b"second", "the first one arrived twice");
    if on_kernel() {
        // The kernel's WireGuard drops replayed packets without counting them.
        return;
    }
    eventually("the replayed packet is counted", WAIT_MAX, || {
        b.drops()["replay"] == before["replay"] + 1
    });
}

fn packet_socket(link: &str) -> OwnedFd {
    use nix::sys::socket::{
        AddressFamily, LinkAddr, SockFlag, SockType, SockaddrLike, bind, socket,
    };
    let index = nix::net::if_::if_nametoindex(link).unwrap();
    let fd = socket(
        AddressFamily::Packet,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        nix::sys::socket::SockProtocol::EthAll,
    )
    .unwrap();
    // SAFETY: a sockaddr_ll is plain data for which all zeroes is valid.
    let mut address: libc::sockaddr_ll = unsafe { std::mem::zeroed() };
    address.sll_family = libc::AF_PACKET as u16;
    address.sll_protocol = (libc::ETH_P_ALL as u16).to_be();
    address.sll_ifindex = index as i32;
    // SAFETY: pointer and length are those of `address`.
    let address = unsafe {
        LinkAddr::from_raw((&raw const address).cast(), Some(size_of::<libc::sockaddr_ll>() as u32))
    }
    .unwrap();
    bind(fd.as_raw_fd(), &address).unwrap();
    fd
}

/// Checks that the receiving device drops a packet whose source address does not belong to the
/// sending peer.
fn foreign(fixture: &Fixture) {
    let [a, b] = &fixture.hosts[..] else { panic!() };
    ip(&format!("-n {} addr add 10.99.0.9/32 dev lo", a.namespace));
    ip(&format!("-n {} route add 10.99.0.9/32 dev {}", b.namespace, b.mesh.device()));
    let target = SocketAddr::new(b.mesh_ipv4().into(), 9);
    let before = b.drops()["foreign-source"];
    let sent = in_namespace(&a.namespace, move || {
        let socket = UdpSocket::bind("10.99.0.9:0").unwrap();
        for _ in 0..7 {
            socket.send_to(b"spoofed", target).unwrap();
        }
    });
    sent.join().unwrap();
    eventually("the spoofed packets are counted", WAIT_MAX, || {
        b.drops()["foreign-source"] == before + 7
    });
}

fn mtu() {
    let fixture = Fixture::new(1);
    let host = &fixture.hosts[0];
    let shown = ip_says(&format!("-n {} link show {}", host.namespace, host.mesh.device()));
    assert!(shown.contains("mtu 1420") && shown.contains("UP"), "{shown}");
}
