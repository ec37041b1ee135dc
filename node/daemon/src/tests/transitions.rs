//! Tests of transitions that succeed, fail, overlap, or whose caller is cancelled.

use super::host::Host;
use futures_util::FutureExt as _;
use shoal_api::{InitOptions, JoinOptions, LocalState};
use shoal_model::NodeRole::{Manager, Worker};
use shoal_model::rpc::ErrorCode;
use std::net::UdpSocket;

#[tokio::test]
async fn a_node_keeps_its_identity_until_it_leaves() {
    let manager = Host::founded().await;
    let host = Host::joined(&manager).await;
    let id = host.id();
    let host = host.restart(&["node.json"]).await;
    assert_eq!(host.id(), id);
    host.node.leave(false).await.unwrap();
    host.assert_alone();
    host.node.join(manager.invitation(Worker)).await.unwrap();
    assert_ne!(host.id(), id);
}

#[tokio::test]
async fn a_node_that_leaves_before_its_first_session_notifies_the_managers() {
    let manager = Host::founded().await;
    let host = Host::joined(&manager).await;
    let id = host.id();
    let agent = host.node.agent().unwrap();
    agent.shutdown().await;
    assert_eq!(agent.managers(), []);
    host.node.leave(false).await.unwrap();
    assert_eq!(manager.store().node(id).unwrap().status.message, "left the cluster");
}

#[tokio::test]
async fn a_node_can_call_and_name_its_managers_before_its_first_session() {
    let manager = Host::founded().await;
    let host = Host::joined(&manager).await;
    let agent = host.node.agent().unwrap();
    agent.shutdown().await;
    assert_eq!(agent.managers(), []);
    for managers in [host.machine.managers_of_overlay(), host.node.local().managers] {
        let ids: Vec<_> = managers.iter().map(|peer| peer.node_id).collect();
        assert_eq!(ids, [manager.id()]);
    }
}

#[tokio::test]
async fn a_manager_may_leave_as_soon_as_it_has_heard_of_its_demotion() {
    let manager = Host::founded().await;
    let host = Host::joined(&manager).await;
    let id = host.id();
    manager.set_role(id, Manager).await;
    host.wait_managing().await;
    assert_eq!(host.node.leave(false).await.unwrap_err().code, ErrorCode::FailedPrecondition);
    let mut told = host.node.agent().unwrap().wanted_role();
    manager.set_role(id, Worker).await;
    told.wait_for(|role| *role == Some(Worker)).await.unwrap();
    host.node.leave(false).await.unwrap();
    host.assert_alone();
    assert!(manager.store().node(id).unwrap().manager.is_none());
}

#[tokio::test]
async fn the_manager_follows_the_role_even_if_an_outdated_certificate_arrives() {
    let manager = Host::founded().await;
    let host = Host::joined(&manager).await;
    let identity = host.node.state().require_member().unwrap().ports.identity().clone();
    manager.set_role(host.id(), Manager).await;
    host.wait_managing().await;
    let promoted = identity.current();
    manager.set_role(host.id(), Worker).await;
    host.wait("the log's removal", || !host.path("raft/member").exists()).await;
    assert!(host.node.manager().is_none());
    identity.swap(promoted);
    host.wait("a worker's certificate", || host.node.local().role == Worker).await;
}

#[tokio::test]
async fn only_one_of_several_concurrent_requests_takes_effect() {
    let manager = Host::founded().await;
    let host = Host::new();
    let init = || host.node.init(InitOptions::default());
    let (first, second, join) =
        tokio::join!(init(), init(), host.node.join(manager.invitation(Worker)));
    assert_eq!(first.unwrap(), host.id());
    assert_eq!(second.unwrap_err().code, ErrorCode::FailedPrecondition);
    assert_eq!(join.unwrap_err().code, ErrorCode::FailedPrecondition);
    let (first, second, ()) =
        tokio::join!(host.node.leave(true), host.node.leave(true), host.node.resume());
    first.unwrap();
    assert_eq!(second.unwrap_err().code, ErrorCode::Unavailable);
    host.assert_alone();
}

#[tokio::test]
async fn a_transition_finishes_although_its_caller_hangs_up() {
    let manager = Host::founded().await;
    let host = Host::new();
    assert!(host.node.join(manager.invitation(Worker)).now_or_never().is_none());
    host.wait("the join", || host.state() == LocalState::Active).await;
    assert!(host.node.leave(false).now_or_never().is_none());
    host.wait("the leave", || host.state() == LocalState::Inactive).await;
    host.assert_alone();
}

#[tokio::test]
async fn shutdown_interrupts_a_join_and_refuses_later_requests() {
    let manager = Host::founded().await;
    let host = Host::new();
    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let remote_addrs = vec![silent.local_addr().unwrap().to_string(); 30];
    let join = shoal_spawn::spawn(
        host.node.join(JoinOptions { remote_addrs, ..manager.invitation(Worker) }),
    );
    host.wait("the join to begin", || host.state() == LocalState::Pending).await;
    host.node.shutdown().await;
    let later = host.node.init(InitOptions::default()).await;
    for error in [join.await.unwrap().unwrap_err(), later.unwrap_err()] {
        assert!(error.message.contains("the daemon is stopping"), "{error}");
    }
    host.restart(&[]).await.init().await;
}

#[tokio::test]
async fn a_failed_init_or_join_frees_its_ports_and_leaves_no_membership() {
    let manager = Host::founded().await;
    let host = Host::new();
    // Make the agent fail to start, by creating a directory where its assignments file belongs. The
    // agent is the last component to start.
    std::fs::create_dir_all(host.path("agent/assignments")).unwrap();
    let init = host.node.init(InitOptions::default()).await.unwrap_err();
    host.assert_alone();
    let join = host.node.join(manager.invitation(Worker)).await.unwrap_err();
    host.assert_alone();
    for error in [init, join] {
        assert!(error.message.contains("failed to start the agent"), "{error}");
    }
    std::fs::remove_dir(host.path("agent/assignments")).unwrap();
    host.init().await;
}

#[tokio::test]
async fn a_node_resumes_once_its_port_is_free() {
    let host = Host::founded().await;
    host.node.shutdown().await;
    let taken = UdpSocket::bind(host.addr).unwrap();
    let host = Host::open(host.root, host.addr);
    assert_eq!(host.state(), LocalState::Pending);
    tokio::join!(host.resume(), async {
        host.wait("the failure", || matches!(host.state(), LocalState::Error(_))).await;
        drop(taken);
    });
    host.wait_managing().await;
}

#[tokio::test]
async fn requests_wait_for_a_restarted_manager() {
    let host = Host::founded().await;
    host.node.shutdown().await;
    let host = Host::open(host.root, host.addr);
    assert!(host.node.resumed().now_or_never().is_none());
    let request = async {
        host.node.resumed().await;
        host.node.local()
    };
    let (local, ()) = tokio::join!(request, host.resume());
    assert!(local.control_available, "{local:?}");
}

#[tokio::test]
async fn a_stranded_manager_keeps_its_log_until_it_leaves_by_force() {
    let host = Host::founded().await;
    let nowhere = JoinOptions { remote_addrs: Vec::new(), ..host.invitation(Manager) };
    let host = host.restart(&["certs/node.crt"]).await;
    let stranded = host.state();
    assert!(matches!(&stranded, LocalState::Error(why) if why.contains("node.crt")));
    host.node.join(nowhere).await.unwrap_err();
    host.node.init(InitOptions::default()).await.unwrap_err();
    host.node.leave(false).await.unwrap_err();
    assert_eq!(host.state(), stranded);
    assert!(host.path("raft/member").exists());
    host.node.leave(true).await.unwrap();
    host.assert_alone();
}

#[tokio::test]
async fn a_stranded_manager_does_not_take_its_log_into_another_cluster() {
    let other = Host::founded().await;
    let host = Host::founded().await.restart(&["certs/node.crt"]).await;
    host.node.join(other.invitation(Manager)).await.unwrap();
    host.wait_managing().await;
}

#[tokio::test]
async fn a_manager_that_does_not_start_stays_active_and_needs_force_to_leave() {
    let host = Host::founded().await.restart(&["raft/member"]).await;
    let local = host.node.local();
    assert_eq!((local.state, local.control_available), (LocalState::Active, false));
    assert!(local.manager_fault.unwrap().contains("raft/member"));
    assert_eq!(host.node.leave(false).await.unwrap_err().code, ErrorCode::FailedPrecondition);
}
