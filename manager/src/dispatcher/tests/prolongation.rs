//! Tests of lease renewals that a node requests outside its session's stream.

use super::{Fixture, NODE, heartbeat, hello, next};
use shoal_model::messages::session::{LeaseProlonged, ManagerMessage, ProlongLease};
use shoal_model::rpc::RpcError;
use shoal_model::{NodeState, SessionId};
use std::sync::atomic::Ordering;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn a_lease_is_prolonged_only_in_the_current_session_of_a_live_node_and_with_a_quorum() {
    let fixture = Fixture::new(1).await;
    let mut stream = fixture.connect(NODE);
    hello(&mut stream).await;
    let ManagerMessage::Welcome { session_id, .. } = next(&mut stream).await else { panic!() };
    for _ in 0..10 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert!(is_prolonged(&fixture, session_id).await);
    }
    assert!(!is_prolonged(&fixture, SessionId::MAX).await);
    fixture.wait_for_state(NODE, NodeState::Down).await;
    assert!(!is_prolonged(&fixture, session_id).await);
    fixture.wait_for_state(NODE, NodeState::Ready).await;
    fixture.consensus.has_quorum.store(false, Ordering::SeqCst);
    assert!(!is_prolonged(&fixture, session_id).await);
}

#[tokio::test(start_paused = true)]
async fn a_node_gets_no_lease_while_the_outcome_that_it_is_down_waits_for_its_commit() {
    let fixture = Fixture::new(1).await;
    let mut stream = fixture.connect(NODE);
    hello(&mut stream).await;
    let ManagerMessage::Welcome { session_id, .. } = next(&mut stream).await else { panic!() };
    fixture.wait_for_state(NODE, NodeState::Ready).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    let stall = fixture.consensus.disk.lock().await;
    // A stalled disk alone must not cost the node its lease: this heartbeat is still answered.
    heartbeat(&mut stream, 1).await;

    tokio::time::sleep(fixture.store.view().heartbeats().down_limit * 2).await;
    assert_eq!(fixture.node_state(NODE), NodeState::Ready);
    assert!(tokio::time::timeout(Duration::from_secs(1), heartbeat(&mut stream, 2)).await.is_err());
    assert!(!is_prolonged(&fixture, session_id).await);

    drop(stall);
    tokio::time::sleep(Duration::from_secs(1)).await;
    heartbeat(&mut stream, 3).await;
}

async fn is_prolonged(fixture: &Fixture, session_id: SessionId) -> bool {
    let dispatcher = fixture.dispatcher.clone();
    let mut call = fixture.serve(NODE, |_, stream| async move {
        drop(dispatcher.prolong_lease(NODE, stream).await);
    });
    call.send(&ProlongLease { session_id }).await.unwrap();
    let answer = call.recv::<Result<LeaseProlonged, RpcError>>();
    matches!(tokio::time::timeout(Duration::from_secs(1), answer).await, Ok(Ok(Some(Ok(_)))))
}
