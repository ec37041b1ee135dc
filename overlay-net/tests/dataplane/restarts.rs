//! Traffic across a restart of the daemon, which rewrites the packet filter and does not know the
//! state before.

use crate::fixture::{Space, WAIT_MAX, ask, inside, port, service, view};
use crate::{Web, put_in_rotation, vip};
use shoal_model::TaskId;
use shoal_model::messages::netstate::{EndpointId, NetRecord};
use shoal_model::spec::Protocol;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// How many times each host's daemon is restarted.
const RESTARTS: u32 = 20;

fn connected(to: SocketAddr) -> UdpSocket {
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.set_read_timeout(Some(WAIT_MAX)).unwrap();
    socket.connect(to).unwrap();
    socket
}

/// Sends the next datagram as soon as the last one is answered, until `done`. Returns the first
/// failure.
fn flood(from: &Space, to: SocketAddr, done: Arc<AtomicBool>) -> JoinHandle<Result<(), String>> {
    inside(from.enter(), move || {
        let socket = connected(to);
        for number in (0..).take_while(|_| !done.load(Ordering::Relaxed)) {
            let answer = socket.send(b"?").and_then(|_| socket.recv(&mut [0; 100]));
            answer.map_err(|err| format!("datagram {number} to {to}: {err}"))?;
        }
        Ok(())
    })
}

#[test]
fn no_datagram_is_lost_while_daemons_restart() {
    let mut web = Web::new();
    // Use the same published and target port, as in `--publish 53:53/udp`. On the backend's node,
    // the flow's destination port then equals a published port.
    let ports = vec![port(Protocol::Udp, 8080, 8080)];
    web.state.put(NetRecord::Service(service(1, 1, ports)));
    web.set_rotation(1, false);
    let outsider = web.outsider();
    let client = web.client(1, 1);
    let done = Arc::default();
    let floods = [
        flood(&outsider, (web.hosts[0].wire(), 8080).into(), Arc::clone(&done)),
        flood(&client.space, (vip()[0], 8080).into(), Arc::clone(&done)),
    ];
    let view = view(&web.state);
    for _ in 0..RESTARTS {
        web.hosts[0].restart(&[&web.backends[0], &client], &view);
        web.hosts[1].restart(&[&web.backends[1]], &view);
    }
    done.store(true, Ordering::Relaxed);
    assert_eq!(floods.map(|flood| flood.join().unwrap()), [Ok(()), Ok(())]);
}

#[test]
fn sticky_clients_keep_their_backend_across_a_restart() {
    let mut web = Web::new();
    web.change_service(|service| service.sticky_s = Some(60));
    let client = web.client(1, 1);
    // The hash of the client's address selects one of the two backends. Both are tried, so that in
    // one round only the remembered choice keeps the client with `kept`.
    for (kept, other) in [(1, 2), (2, 1)] {
        let backends = || vip().map(|vip| ask(&client.space, vip, 8080).unwrap().0);
        web.set_rotation(other, false);
        let before = backends();
        assert_eq!(before[0], format!("web-{kept}"));
        web.set_rotation(other, true);
        web.hosts[0].restart(&[&web.backends[0], &client], &view(&web.state));
        assert_eq!(backends(), before);
    }
}

#[test]
fn datagrams_leave_a_backend_that_went_while_the_daemon_was_down() {
    let mut web = Web::new();
    web.set_rotation(2, false);
    let outsider = web.outsider();
    let client = web.client(1, 1);
    let entry = (web.hosts[0].wire(), 80).into();
    let sockets = [(&outsider, entry), (&client.space, (vip()[0], 8080).into())]
        .map(|(from, to)| inside(from.enter(), move || connected(to)).join().unwrap());
    let backends = || {
        sockets.each_ref().map(|socket| {
            let mut name = [0; 5];
            socket.send(b"?").and_then(|_| socket.recv(&mut name)).unwrap();
            name
        })
    };
    assert_eq!(backends(), [*b"web-1"; 2]);
    web.state.endpoints.remove(&EndpointId::Task(TaskId::from_bits(1)));
    put_in_rotation(&mut web.state, 2, true);
    web.hosts[0].restart(&[&web.backends[0], &client], &view(&web.state));
    assert_eq!(backends(), [*b"web-2"; 2]);
}

#[test]
fn datagrams_leave_a_backend_whose_network_the_restarted_node_does_not_know() {
    let mut web = Web::new();
    web.set_rotation(1, false);
    let outsider = web.outsider();
    let entry = (web.hosts[0].wire(), 80).into();
    let socket = inside(outsider.enter(), move || connected(entry)).join().unwrap();
    socket.send(b"?").and_then(|_| socket.recv(&mut [0; 100])).unwrap();
    // Reduce the state to what a node that only forwards the port receives while the service has no
    // task.
    web.state.endpoints = Default::default();
    web.state.leases.clear();
    web.state.networks.clear();
    web.change_service(|service| service.vips.clear());
    web.hosts[0].restart(&[], &view(&web.state));
    let answer = socket.send(b"?").and_then(|_| socket.recv(&mut [0; 100]));
    assert_eq!(answer.map_err(|err| err.kind()), Err(std::io::ErrorKind::ConnectionRefused));
}
