//! Tests of the heartbeats that are sent outside a session while that session's messages are
//! delayed.

use super::{Fixture, Manager};
use shoal_model::cluster::node::NodeDescription;
use shoal_model::messages::session::{LeaseProlonged, ManagerMessage, NodeMessage, ProlongLease};
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn a_lease_is_prolonged_beside_the_session_but_never_begins_again_there() {
    let mut fixture = Fixture::new().await;
    let mut first = fixture.session(Vec::new()).await;
    loop {
        if let Some(NodeMessage::Heartbeat { sequence }) = first.stream.recv().await.unwrap() {
            break first.stream.send(&ManagerMessage::HeartbeatAck { sequence }).await.unwrap();
        }
    }
    first.stream.finish().await.unwrap();
    let _second = Manager::greet(fixture.sessions.recv().await.unwrap(), 1).await;
    let granted = fixture.agent.lease().unwrap();
    answer(&mut fixture, 20).await;
    // Wait long enough for the lease to expire.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let prolonged = fixture.agent.lease().unwrap();
    assert!(Duration::from_nanos(prolonged.kill_at_ns - granted.kill_at_ns).as_secs() >= 10);
    answer(&mut fixture, 5).await;
    assert_eq!(fixture.agent.lease(), Some(prolonged));
}

#[tokio::test(start_paused = true)]
async fn heartbeats_go_on_while_the_node_sends_more_than_its_stream_holds() {
    let mut fixture = Fixture::new().await;
    let _unread = fixture.session(Vec::new()).await;
    let hostname = "x".repeat(2 << 20);
    fixture.agent.describe(NodeDescription { hostname, ..NodeDescription::default() });
    tokio::time::timeout(Duration::from_secs(15), answer(&mut fixture, 20)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn heartbeats_go_on_while_the_engine_is_busy_with_a_volume() {
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(Vec::new()).await;
    let mut busy = Some(fixture.runtime.volumes.lock().await);
    for _ in 0..100 {
        let next = tokio::time::timeout(Duration::from_secs(2), manager.stream.recv()).await;
        match next.expect("the node is silent").unwrap() {
            Some(NodeMessage::Heartbeat { sequence }) => {
                manager.stream.send(&ManagerMessage::HeartbeatAck { sequence }).await.unwrap();
                if let Some(mut volumes) = busy.take_if(|_| sequence == 60) {
                    volumes.push("data".to_owned());
                }
            }
            Some(NodeMessage::Describe { volumes, .. }) if volumes.present == ["data"] => return,
            _ => {}
        }
    }
    panic!("the new volume was never reported");
}

async fn answer(fixture: &mut Fixture, heartbeats: u32) {
    for _ in 0..heartbeats {
        let mut call = fixture.prolongations.recv().await.unwrap();
        call.recv::<ProlongLease>().await.unwrap();
        call.reply(&Ok(LeaseProlonged { fence_timeout_ms: 2_000 })).await.unwrap();
    }
}
