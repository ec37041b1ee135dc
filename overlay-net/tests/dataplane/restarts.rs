//! Traffic while the packet filter is rewritten.

use crate::scene::{PATIENCE, Space, inside, port, service, view};
use crate::{Web, vip};
use shoal_model::netstate::NetRecord;
use shoal_model::spec::Protocol;
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;

/// Restarts of each host.
const RESTARTS: u32 = 20;

/// Sends the next datagram as soon as the last one is answered, until `done`. Returns the first failure.
fn flood(from: &Space, to: SocketAddr, done: Arc<AtomicBool>) -> JoinHandle<Result<(), String>> {
    inside(from.enter(), move || {
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.connect(to).unwrap();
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
    // As in `--publish 53:53/udp`: on the backend's node, the flow's destination has a published port's number.
    let ports = vec![port(Protocol::Udp, 8080, 8080)];
    web.state.put(NetRecord::Service(service(1, 1, ports)));
    web.set_rotation(1, false);
    let (outsider, client, done) = (web.outsider(), web.client(1, 1), Arc::default());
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
