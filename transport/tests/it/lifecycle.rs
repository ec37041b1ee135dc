//! Renewal under open streams, restarts, lost peers, shutdown.

use crate::fixture::{DEADLINE, Manager, ask, client, loopback, now};
use shoal_model::rpc::Method;
use shoal_model::{NodeRole, Timestamp};
use shoal_transport::files::IdentityFiles;
use shoal_transport::renewal::{RenewalContext, RenewalHandle, due, run};
use shoal_transport::{
    CallError, Connector, Endpoint, EndpointOptions, Expect, Identity, IdentityHandle, RpcStream,
    TransportError, call,
};
use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

#[tokio::test]
async fn streams_live_on_while_the_certificate_is_renewed() {
    let manager = Manager::start();
    let old = manager.cluster.identity(20, NodeRole::Worker);
    let caller = client(Some(old.clone()));
    let mut stream = caller.open(manager.addr, Expect::AnyManager, Method::Session).await.unwrap();
    stream.send("before").await.unwrap();
    assert_eq!(stream.recv::<String>().await.unwrap().unwrap(), "before");
    // Promoted: same node, same key, new role.
    let promoted = manager.cluster.identity_at(old.key().clone(), 20, NodeRole::Manager, now());
    assert!(ask(&caller, manager.addr, Method::Control).await.is_err());
    caller.identity().swap(Some(promoted));
    assert_eq!(ask(&caller, manager.addr, Method::Control).await.unwrap(), 1040);
    stream.send("after").await.unwrap();
    assert_eq!(stream.recv::<String>().await.unwrap().unwrap(), "after");
}

#[tokio::test]
async fn a_stream_ends_when_the_root_of_its_caller_is_retired() {
    let manager = Manager::start();
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Manager)));
    let mut stream = caller.open(manager.addr, Expect::AnyManager, Method::Session).await.unwrap();
    stream.send("before").await.unwrap();
    assert_eq!(stream.recv::<String>().await.unwrap().unwrap(), "before");
    let other_root = crate::fixture::Cluster::new(2);
    manager.endpoint.identity().swap(Some(other_root.identity(10, NodeRole::Manager)));
    let ended = tokio::time::timeout(DEADLINE, stream.recv::<String>()).await;
    assert!(ended.expect("the connection is closed").is_err());
}

#[tokio::test]
async fn a_connection_stays_while_a_silent_call_lasts_and_is_closed_after_its_last_one() {
    let manager = Manager::start();
    // The server watches the rights once for each connection, so the number of watchers is the
    // number of connections.
    let rights = &manager.handler.rights;
    let unused_max = Duration::from_millis(20);
    let options = EndpointOptions { unused_max, ..EndpointOptions::outgoing() };
    let handle = IdentityHandle::new(Some(manager.cluster.identity(20, NodeRole::Manager)));
    let caller = Endpoint::bind(loopback(), handle, options).unwrap();
    let mut stream = caller.open(manager.addr, Expect::AnyManager, Method::Session).await.unwrap();
    stream.send("first").await.unwrap();
    assert_eq!(stream.recv::<String>().await.unwrap().unwrap(), "first");
    tokio::time::timeout(unused_max * 10, rights.closed()).await.unwrap_err();
    ask(&caller, manager.addr, Method::Control).await.unwrap();
    assert_eq!(rights.receiver_count(), 1, "both calls share one connection");
    drop(stream);
    tokio::time::timeout(DEADLINE, rights.closed()).await.expect("the connection is closed");
    ask(&caller, manager.addr, Method::Control).await.unwrap();
}

#[tokio::test]
async fn a_server_presents_its_renewed_certificate() {
    let manager = Manager::start();
    let worker_now =
        manager.cluster.identity_at(manager.identity.key().clone(), 10, NodeRole::Worker, now());
    manager.endpoint.identity().swap(Some(worker_now));
    let deadline = Instant::now() + DEADLINE;
    loop {
        let caller = client(Some(manager.cluster.identity(20, NodeRole::Manager)));
        let refused = ask(&caller, manager.addr, Method::Control).await.is_err();
        if refused {
            return;
        }
        assert!(Instant::now() < deadline, "still answers as a manager");
    }
}

#[tokio::test]
async fn a_promoted_peer_is_found_in_its_new_role_while_an_old_connection_lives() {
    let manager = Manager::start();
    let key = || manager.identity.key().clone();
    let demoted = manager.cluster.identity_at(key(), 10, NodeRole::Worker, now());
    manager.endpoint.identity().swap(Some(demoted));
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Manager)));
    let deadline = Instant::now() + DEADLINE;
    while ask(&caller, manager.addr, Method::Control).await.is_ok() {
        assert!(Instant::now() < deadline, "still answers as a manager");
    }
    manager.endpoint.identity().swap(Some(manager.identity.clone()));
    while let Err(err) = ask(&caller, manager.addr, Method::Control).await {
        assert!(Instant::now() < deadline, "{err}");
        // Leave time for keep-alives between attempts, because the old connection would time out
        // without them.
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn a_restarted_peer_is_noticed_at_once() {
    let manager = Manager::start();
    let relay = Relay::start(manager.addr).await;
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Manager)));
    let mut waiting = caller.open(relay.addr, Expect::AnyManager, Method::Session).await.unwrap();
    waiting.send("hello").await.unwrap();
    waiting.recv::<String>().await.unwrap().unwrap();
    // Simulate a restart: the same node starts again, with no knowledge of the connection.
    let cluster = Arc::clone(&manager.cluster);
    let reborn = Manager::start_at(cluster, manager.identity.clone(), loopback());
    relay.target.send_replace(reborn.addr);
    waiting.send("anyone?").await.unwrap();
    // A stateless reset has ended the connection, and not the idle timeout.
    let error = format!("{:?}", waiting.recv::<String>().await.unwrap_err());
    assert!(error.contains("ConnectionLost(Reset)"), "{error}");
    assert_eq!(ask(&caller, relay.addr, Method::Control).await.unwrap(), 1040);
    assert_eq!(reborn.served(), 1);
}

/// Relays datagrams between one client and a server, which can be replaced without the client's
/// knowledge.
struct Relay {
    addr: std::net::SocketAddr,
    target: tokio::sync::watch::Sender<std::net::SocketAddr>,
}

impl Relay {
    async fn start(target: std::net::SocketAddr) -> Self {
        let socket = tokio::net::UdpSocket::bind(loopback()).await.unwrap();
        let addr = socket.local_addr().unwrap();
        let (target, now) = tokio::sync::watch::channel(target);
        shoal_spawn::spawn(async move {
            let mut servers = Vec::new();
            let mut client = None;
            let mut bytes = vec![0; 65_536];
            loop {
                let (length, from) = socket.recv_from(&mut bytes).await.unwrap();
                let server = *now.borrow();
                if !servers.contains(&server) {
                    servers.push(server);
                }
                let to = if servers.contains(&from) {
                    client
                } else {
                    client = Some(from);
                    Some(server)
                };
                // Drop late packets from a replaced server, as if it had been killed.
                if let Some(to) = to.filter(|_| from == server || !servers.contains(&from)) {
                    socket.send_to(&bytes[..length], to).await.unwrap();
                }
            }
        });
        Self { addr, target }
    }
}

#[tokio::test]
async fn only_a_worker_of_a_large_cluster_waits_longer_for_a_silent_manager() {
    let manager = Manager::start();
    let hole = UdpSocket::bind(loopback()).unwrap();
    let mut open = Vec::new();
    for (slowdown, role) in [(1, NodeRole::Worker), (16, NodeRole::Manager), (16, NodeRole::Worker)]
    {
        manager.handler.slowdown.store(slowdown, std::sync::atomic::Ordering::SeqCst);
        let caller = client(Some(manager.cluster.identity(20, role)));
        let relay = Relay::start(manager.addr).await;
        let mut stream =
            caller.open(relay.addr, Expect::AnyManager, Method::Session).await.unwrap();
        stream.send("hello").await.unwrap();
        stream.recv::<String>().await.unwrap();
        open.push((stream, relay, caller));
    }
    for (_, relay, _) in &open {
        relay.target.send_replace(hole.local_addr().unwrap());
    }
    let (mut patient, relay, _caller) = open.pop().unwrap();
    for (stream, ..) in &mut open {
        let ended = tokio::time::timeout(DEADLINE, stream.recv::<String>()).await;
        assert!(ended.unwrap().is_err());
    }
    relay.target.send_replace(manager.addr);
    patient.send("still there").await.unwrap();
    assert_eq!(patient.recv::<String>().await.unwrap().unwrap(), "still there");
}

#[tokio::test]
async fn a_worker_has_to_connect_anew_once_the_slowdown_has_changed() {
    let manager = Manager::start();
    let session = async |role| {
        let caller = client(Some(manager.cluster.identity(20, role)));
        let mut stream =
            caller.open(manager.addr, Expect::AnyManager, Method::Session).await.unwrap();
        stream.send("hello").await.unwrap();
        stream.recv::<String>().await.unwrap();
        (stream, caller)
    };
    let mut worker = session(NodeRole::Worker).await;
    let mut peer = session(NodeRole::Manager).await;
    manager.handler.slowdown.store(2, std::sync::atomic::Ordering::SeqCst);
    let mut newer = session(NodeRole::Worker).await;
    let ended = tokio::time::timeout(DEADLINE + Duration::from_secs(20), worker.0.recv::<String>());
    assert!(ended.await.unwrap().is_err());
    for (stream, _) in [&mut peer, &mut newer] {
        stream.send("still there").await.unwrap();
        assert_eq!(stream.recv::<String>().await.unwrap().unwrap(), "still there");
    }
}

// The clock is simulated, so the time below counts timeouts and not the speed of the machine.
#[tokio::test(start_paused = true)]
async fn a_silent_address_costs_a_caller_its_dial_timeout_only() {
    let manager = Manager::start();
    let options =
        EndpointOptions { dial_timeout: Duration::from_millis(200), ..EndpointOptions::control() };
    let handle = IdentityHandle::new(Some(manager.cluster.identity(20, NodeRole::Manager)));
    let caller = Endpoint::bind(loopback(), handle, options).unwrap();
    let silent = UdpSocket::bind(loopback()).unwrap();
    let addr = silent.local_addr().unwrap();
    let started = Instant::now();
    let calls = (0..20).map(|_| ask(&caller, addr, Method::Control));
    for result in futures_util::future::join_all(calls).await {
        assert!(matches!(result, Err(CallError::Transport(_))));
    }
    assert!(
        started.elapsed() < Duration::from_millis(400),
        "callers waited one after the other: {:?}",
        started.elapsed()
    );
}

#[tokio::test]
async fn a_far_peer_is_reached_although_its_handshake_outlasts_the_dial_timeout() {
    let manager = Manager::start();
    // This is more than one round trip, and less than the two of a handshake.
    let dial_timeout = Duration::from_millis(1_500);
    let far = relay(manager.addr, Duration::from_millis(400)).await;
    let options = EndpointOptions { dial_timeout, ..EndpointOptions::control() };
    let handle = IdentityHandle::new(Some(manager.cluster.identity(20, NodeRole::Worker)));
    let caller = Endpoint::bind(loopback(), handle, options).unwrap();
    let started = Instant::now();
    caller.open(far, Expect::AnyManager, Method::Control).await.unwrap();
    assert!(started.elapsed() > dial_timeout);
}

#[tokio::test]
async fn a_handshake_continues_after_its_caller_has_given_up() {
    let manager = Manager::start();
    let delay = Duration::from_millis(100);
    let far = relay(manager.addr, delay).await;
    let handle = IdentityHandle::new(Some(manager.cluster.identity(20, NodeRole::Worker)));
    let caller = Endpoint::bind(loopback(), handle, EndpointOptions::outgoing()).unwrap();
    let impatient = async {
        // Each attempt lasts half a round trip.
        let open = || caller.open(far, Expect::AnyManager, Method::Control);
        while !matches!(tokio::time::timeout(delay, open()).await, Ok(Ok(_))) {}
    };
    tokio::time::timeout(DEADLINE, impatient).await.expect("no handshake has completed");
}

/// Returns an address that leads to `target` for one caller, with this delay in each direction.
async fn relay(target: SocketAddr, delay: Duration) -> SocketAddr {
    let socket = Arc::new(tokio::net::UdpSocket::bind(loopback()).await.unwrap());
    let addr = socket.local_addr().unwrap();
    shoal_spawn::spawn(async move {
        let mut buffer = vec![0; 1 << 16];
        let mut caller = None;
        while let Ok((bytes, from)) = socket.recv_from(&mut buffer).await {
            let caller = *caller.get_or_insert(from);
            let to = if from == target { caller } else { target };
            let (socket, packet) = (Arc::clone(&socket), buffer[..bytes].to_vec());
            shoal_spawn::spawn(async move {
                tokio::time::sleep(delay).await;
                socket.send_to(&packet, to).await.unwrap();
            });
        }
    });
    addr
}

#[tokio::test]
async fn a_call_without_answer_ends_at_its_deadline() {
    let (near, _far) = tokio::io::duplex(1024);
    let silent = Silent(parking_lot::Mutex::new(Some(near)));
    let limit = Duration::from_millis(100);
    let result: Result<u64, CallError> =
        call(&silent, loopback(), Expect::AnyManager, Method::Control, &1u64, limit).await;
    assert!(matches!(result, Err(CallError::TimedOut { .. })), "{result:?}");
}

/// A connector whose one stream never answers.
struct Silent(parking_lot::Mutex<Option<tokio::io::DuplexStream>>);

#[async_trait::async_trait]
impl Connector for Silent {
    async fn open(
        &self,
        _addr: std::net::SocketAddr,
        _expect: Expect,
        method: Method,
    ) -> Result<RpcStream, TransportError> {
        let stream = self.0.lock().take().unwrap();
        let (read, write) = tokio::io::split(stream);
        Ok(RpcStream::caller(Box::new(read), Box::new(write), method))
    }
}

#[tokio::test]
async fn shutdown_tells_the_peers() {
    let manager = Manager::start();
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Worker)));
    let mut stream = caller.open(manager.addr, Expect::AnyManager, Method::Session).await.unwrap();
    stream.send("hello").await.unwrap();
    stream.recv::<String>().await.unwrap().unwrap();
    manager.endpoint.shutdown().await;
    assert!(stream.recv::<String>().await.is_err());
}

#[test]
fn renewal_is_due_at_half_to_four_fifths_of_life() {
    let cluster = crate::fixture::Cluster::new(1);
    let identity = cluster.identity(20, NodeRole::Worker);
    let hours = |draw| due(&identity, draw).since(identity.issued_at()).as_secs() / 3600;
    assert_eq!(hours(0.0), 12);
    assert_eq!(hours(1.0), 19);
}

#[tokio::test]
async fn the_renewal_loop_swaps_and_stores_what_it_gets() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = Arc::new(crate::fixture::Cluster::new(1));
    let old = cluster.identity(20, NodeRole::Worker);
    let identity = IdentityHandle::new(Some(old.clone()));
    let files = IdentityFiles::new(directory.path());
    let handle = RenewalHandle::new();
    let context = RenewalContext {
        identity: identity.clone(),
        files: files.clone(),
        handle: handle.clone(),
        now,
        random: || 0.5,
    };
    let issuer = Arc::clone(&cluster);
    let renew = move |old: Identity| {
        let issuer = Arc::clone(&issuer);
        async move {
            let later = Timestamp(now().0 + 1_000_000_000);
            let key = old.key().clone();
            Ok::<_, std::io::Error>(issuer.identity_at(key, 20, NodeRole::Manager, later))
        }
    };
    let running = shoal_spawn::spawn(run(context, renew));
    let mut changes = identity.subscribe();
    changes.mark_unchanged();
    handle.renew_now();
    tokio::time::timeout(DEADLINE, changes.changed()).await.unwrap().unwrap();
    assert_eq!(identity.current().unwrap().role(), NodeRole::Manager);
    assert_eq!(files.load().unwrap().unwrap().role(), NodeRole::Manager);
    running.abort();
}

#[tokio::test(start_paused = true)]
async fn a_renewal_under_a_wrong_clock_does_not_put_off_the_next_one() {
    let directory = tempfile::tempdir().unwrap();
    let cluster = crate::fixture::Cluster::new(1);
    let right = now();
    let identity = IdentityHandle::new(Some(cluster.identity(20, NodeRole::Worker)));
    let (clock, wall) = tokio::sync::watch::channel(right.plus(DEADLINE * 1_000_000));
    let context = RenewalContext {
        identity: identity.clone(),
        files: IdentityFiles::new(directory.path()),
        handle: RenewalHandle::new(),
        now: move || *wall.borrow(),
        random: || 0.5,
    };
    let renew = move |old: Identity| {
        let new = cluster.identity_at(old.key().clone(), 20, NodeRole::Worker, right);
        std::future::ready(Ok::<_, std::io::Error>(new))
    };
    let mut changes = identity.subscribe();
    let running = shoal_spawn::spawn(run(context, renew));
    changes.changed().await.unwrap();
    clock.send_replace(due(&identity.current().unwrap(), 1.0));
    let renewed = tokio::time::timeout(Duration::from_secs(3600), changes.changed()).await;
    renewed.expect("the certificate is renewed when it is due").unwrap();
    running.abort();
}
