//! Access control for connections and calls.

use crate::fixture::{Cluster, DEADLINE, LIFE, Manager, ask, client, loopback, now};
use shoal_model::rpc::{Access, Method, RpcError};
use shoal_model::{NodeId, NodeRole, Timestamp};
use shoal_transport::limits::WORKER_FRAME_BYTES_MAX;
use shoal_transport::stream::Refused;
use shoal_transport::{
    CallError, Connector, Endpoint, EndpointOptions, Expect, Identity, IdentityHandle, NodeKey,
    StreamError, TransportError, call,
};
use std::net::UdpSocket;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;

fn check_refused(result: Result<u64, CallError>) {
    match result {
        Err(CallError::Stream { err: StreamError::Refused(Refused::Access), .. }) => {}
        other => panic!("expected a refusal, got {other:?}"),
    }
}

fn check_no_connection(result: Result<u64, CallError>) {
    match result {
        Err(CallError::Transport(TransportError::Handshake { .. })) => {}
        other => panic!("expected a failed handshake, got {other:?}"),
    }
}

#[tokio::test]
async fn a_manager_may_call_everything() {
    let manager = Manager::start();
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Manager)));
    assert_eq!(ask(&caller, manager.addr, Method::Control).await.unwrap(), 1040);
    assert_eq!(ask(&caller, manager.addr, Method::Leave).await.unwrap(), 1012);
}

#[tokio::test]
async fn a_worker_may_call_what_nodes_may() {
    let manager = Manager::start();
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Worker)));
    assert_eq!(ask(&caller, manager.addr, Method::Leave).await.unwrap(), 1012);
    for method in [Method::Control, Method::RaftAppend, Method::RaftJoin] {
        check_refused(ask(&caller, manager.addr, method).await);
    }
    assert_eq!(manager.served(), 1);
}

#[tokio::test]
async fn a_node_that_the_store_no_longer_admits_is_refused() {
    let manager = Manager::start();
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Manager)));
    ask(&caller, manager.addr, Method::Control).await.unwrap();
    manager.handler.rights.send_replace(Access::Certificate);
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Manager)));
    check_refused(ask(&caller, manager.addr, Method::Control).await);
}

#[tokio::test]
async fn a_request_is_evaluated_when_it_arrives_and_lost_rights_end_the_connection() {
    let manager = Manager::start();
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Manager)));
    let open = |method| caller.open(manager.addr, Expect::AnyManager, method);
    let mut early = open(Method::Control).await.unwrap();
    let mut session = open(Method::Session).await.unwrap();
    // Polling `recv` sends the call's header without any frame.
    assert!(futures_util::poll!(Box::pin(early.recv::<u64>())).is_pending());
    while manager.served() < 2 {
        session.send("ping").await.unwrap();
        session.recv::<String>().await.unwrap();
    }
    manager.handler.rights.send_replace(Access::Node);
    early.send(&1u64).await.unwrap();
    assert!(!matches!(early.recv::<Result<u64, RpcError>>().await, Ok(Some(_))));
    assert!(matches!(session.recv::<String>().await, Err(StreamError::Lost(_))));
}

#[tokio::test]
async fn a_worker_has_one_budget_for_all_of_its_connections() {
    let manager = Manager::start();
    let identity = manager.cluster.identity(20, NodeRole::Worker);
    let callers = [(); 4].map(|()| client(Some(identity.clone())));
    let length = u32::try_from(WORKER_FRAME_BYTES_MAX).unwrap().to_le_bytes();
    let mut unfinished = Vec::new();
    for caller in &callers {
        let stream = caller.open(manager.addr, Expect::AnyManager, Method::Leave).await.unwrap();
        let (read, mut write) = stream.into_bytes().await.unwrap();
        write.write_all(&length).await.unwrap();
        // Write more than a flow control window, so that the manager must have read the length by
        // the time the write completes.
        let is_taken = write.write_all(&vec![0; 2 << 20]).await.is_ok();
        unfinished.push((is_taken, read, write));
    }
    assert_eq!(unfinished.iter().map(|it| it.0).collect::<Vec<_>>(), [true, true, true, false]);
    assert_eq!(ask(&callers[3], manager.addr, Method::Leave).await.unwrap(), 1012);
}

#[tokio::test]
async fn a_heartbeat_passes_the_long_messages_of_its_worker() {
    let manager = Manager::start();
    manager.handler.stalls_feeds.store(true, std::sync::atomic::Ordering::SeqCst);
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Worker)));
    let message = vec![0; WORKER_FRAME_BYTES_MAX];
    let mut uploads = Vec::new();
    for _ in 0..3 {
        ask(&caller, manager.addr, Method::ProlongLease).await.unwrap();
        let stream = caller.open(manager.addr, Expect::AnyManager, Method::VolumeFeed).await;
        let (read, mut write) = stream.unwrap().into_bytes().await.unwrap();
        // One write uses up the flow control windows.
        assert!(write.write(&message).await.unwrap() < message.len());
        uploads.push((read, write));
    }
    ask(&caller, manager.addr, Method::ProlongLease).await.unwrap();
}

#[tokio::test]
async fn certificates_of_another_cluster_are_refused() {
    let manager = Manager::start();
    let outsider = Cluster::new(2).identity(20, NodeRole::Manager);
    check_no_connection(ask(&client(Some(outsider)), manager.addr, Method::Control).await);
    assert_eq!(manager.served(), 0);
}

#[tokio::test]
async fn another_cluster_with_the_same_root_is_refused() {
    let manager = Manager::start();
    let root = manager.cluster.root.clone();
    let authority = shoal_transport::ca::Authority::load(&root).unwrap();
    let twin = Cluster { root, authority, ..Cluster::new(2) };
    let outsider = client(Some(twin.identity(20, NodeRole::Manager)));
    check_no_connection(ask(&outsider, manager.addr, Method::Control).await);
    assert_eq!(manager.served(), 0);
}

#[tokio::test]
async fn a_certificate_that_the_root_did_not_sign_is_no_identity() {
    let manager = Manager::start();
    let outsider = Cluster::new(1);
    let key = NodeKey::generate().unwrap();
    let forged = outsider.identity_at(key.clone(), 20, NodeRole::Manager, now());
    let result = shoal_transport::Identity::new(
        key,
        forged.certificate_der().to_vec(),
        manager.cluster.root.certificate_der.clone(),
    );
    assert!(result.is_err());
}

#[tokio::test]
async fn expired_certificates_are_refused_on_both_sides() {
    let manager = Manager::start();
    let long_ago = Timestamp(now().0 - 2 * i64::try_from(LIFE.as_nanos()).unwrap());
    let key = NodeKey::generate().unwrap();
    let expired = manager.cluster.identity_at(key, 20, NodeRole::Manager, long_ago);
    assert!(expired.is_expired(now()));
    check_no_connection(ask(&client(Some(expired.clone())), manager.addr, Method::Control).await);
    assert_eq!(manager.served(), 0);

    let server = Manager::start_at(manager.cluster.clone(), expired, loopback());
    let caller = client(Some(manager.cluster.identity(21, NodeRole::Manager)));
    check_no_connection(ask(&caller, server.addr, Method::Control).await);
}

#[tokio::test]
async fn a_certificate_of_the_future_is_accepted_on_both_sides_if_it_is_the_clusters() {
    let manager = Manager::start();
    let of_tomorrow = |cluster: &Cluster| {
        cluster.identity_at(NodeKey::generate().unwrap(), 20, NodeRole::Manager, now().plus(LIFE))
    };
    let early = of_tomorrow(&manager.cluster);
    ask(&client(Some(early.clone())), manager.addr, Method::Control).await.unwrap();
    let server = Manager::start_at(manager.cluster.clone(), early, loopback());
    let caller = client(Some(manager.cluster.identity(21, NodeRole::Manager)));
    ask(&caller, server.addr, Method::Control).await.unwrap();

    // The forged identity has the cluster's name, and trusts the cluster's root, but another key
    // has signed its certificate.
    let forged = of_tomorrow(&Cluster::new(1));
    let trust = shoal_model::cluster::Trust {
        root_der: forged.root_der().to_vec(),
        other_root_der: Some(manager.cluster.root.certificate_der.clone()),
    };
    let forged =
        Identity::trusting(forged.key().clone(), forged.certificate_der().to_vec(), trust).unwrap();
    check_no_connection(ask(&client(Some(forged.clone())), manager.addr, Method::Control).await);
    let impostor = Manager::start_at(manager.cluster.clone(), forged, loopback());
    check_no_connection(ask(&caller, impostor.addr, Method::Control).await);
}

#[tokio::test]
async fn the_expected_peer_must_answer() {
    let manager = Manager::start();
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Worker)));
    let id = manager.identity.node_id();
    let key = manager.identity.peer().public_key_digest;
    for other in [Expect::Node(NodeId::from_bits(99), None), Expect::Node(id, Some([0; 32]))] {
        let err = caller.open(manager.addr, other, Method::Leave).await.unwrap_err();
        assert!(matches!(err, TransportError::WrongPeer { .. }), "{err}");
    }
    let stream = caller.open(manager.addr, Expect::AnyManager, Method::Leave).await.unwrap();
    assert_eq!(stream.callee(), Some((id, key)));
    let right = Expect::Node(id, Some(key));
    let answer: u64 =
        call(&caller, manager.addr, right, Method::Leave, &1u64, DEADLINE).await.unwrap();
    assert_eq!(answer, 13);
}

#[tokio::test]
async fn a_node_without_identity_neither_calls_nor_answers() {
    let manager = Manager::start();
    let lonely = client(None);
    let err = ask(&lonely, manager.addr, Method::Leave).await.unwrap_err();
    assert!(matches!(err, CallError::Transport(TransportError::NoIdentity)));

    let options =
        EndpointOptions { dial_timeout: Duration::from_millis(300), ..EndpointOptions::control() };
    let handle = IdentityHandle::new(Some(manager.cluster.identity(20, NodeRole::Manager)));
    let caller = Endpoint::bind(loopback(), handle, options).unwrap();
    let err = ask(&caller, lonely.local_addr(), Method::Leave).await.unwrap_err();
    assert!(matches!(err, CallError::Transport(TransportError::TimedOut { .. })), "{err}");
}

#[tokio::test]
async fn garbage_datagrams_are_harmless() {
    let manager = Manager::start();
    let socket = UdpSocket::bind(loopback()).unwrap();
    let mut state = 0x9e37_79b9_7f4a_7c15u64;
    for length in 0..1400usize {
        let bytes: Vec<u8> = (0..length)
            .map(|_| {
                state ^= state << 13;
                state ^= state >> 7;
                state ^= state << 17;
                (state & 0xff) as u8
            })
            .collect();
        socket.send_to(&bytes, manager.addr).unwrap();
        let mut long_header = bytes;
        if let Some(first) = long_header.first_mut() {
            *first |= 0xc0;
        }
        socket.send_to(&long_header, manager.addr).unwrap();
    }
    let caller = client(Some(manager.cluster.identity(20, NodeRole::Manager)));
    assert_eq!(ask(&caller, manager.addr, Method::Control).await.unwrap(), 1040);
}
