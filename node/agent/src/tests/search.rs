//! How an agent finds the next leader, in paused time.

use super::{Fixture, ID, Manager, peer, task};
use crate::clock::AgentClock as _;
use shoal_model::cluster::SLOWDOWN_MAX;
use shoal_model::messages::session::{AssignmentsKind, ManagerMessage, NodeMessage};
use shoal_model::spec::OnPartition;
use shoal_model::{Task, TaskState, Version};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

#[tokio::test(start_paused = true)]
async fn the_managers_are_known_before_the_rule_for_the_clouds_metadata_and_tasks_start_after_it() {
    let takes = Duration::from_secs(1);
    let mut fixture = Fixture::new().await;
    *fixture.runtime.metadata_rule_takes.lock() = takes;
    let mut leader = Manager::greet(fixture.sessions.recv().await.unwrap(), 1).await;
    let begun = Instant::now();
    let known = fixture.agent.managers_changed();
    leader.stream.send(&ManagerMessage::Managers(vec![peer(1)], Version(1))).await.unwrap();
    leader.assign(AssignmentsKind::Complete, vec![task()]).await;
    known.await;
    assert!(begun.elapsed() < takes);
    let mut containers = fixture.runtime.containers.subscribe();
    containers.wait_for(|all| !all.is_empty()).await.unwrap();
    assert!(begun.elapsed() >= takes);
}

#[tokio::test(start_paused = true)]
async fn a_stop_task_outlives_its_leader_also_when_more_managers_are_dead() {
    let mut fixture = Fixture::new().await;
    let fenced = Task { on_partition: OnPartition::Stop, ..task() };
    let mut leader = fixture.session(vec![fenced.clone()]).await;
    let managers = ManagerMessage::Managers((1..=5).map(peer).collect(), Version(1));
    leader.stream.send(&managers).await.unwrap();
    leader.until_state(ID, TaskState::Running).await;
    let dead = [1, 2, 3].map(|number| peer(number).addr);
    fixture.dead.lock().extend(dead);

    let mut next = fixture.session(vec![fenced]).await;
    let runtime = Arc::clone(&fixture.runtime);
    let id = *runtime.containers.borrow().keys().next().unwrap();
    let deadline = || runtime.containers.borrow()[&id].deadline;
    let from_leader = deadline();
    next.until("renewed", |_| deadline() > from_leader).await;
    let now_ns = runtime.clock.boottime_ns();
    assert!(from_leader > Some(now_ns), "{from_leader:?} at {now_ns}");
    drop(leader);
}

#[tokio::test(start_paused = true)]
async fn unanswered_heartbeats_end_the_session_and_statuses_are_repeated() {
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(vec![task()]).await;
    manager.until_state(ID, TaskState::Running).await;
    manager.answers = false;
    let mut next = fixture.session(vec![task()]).await;
    next.until_state(ID, TaskState::Running).await;
    drop(manager);
}

#[tokio::test(start_paused = true)]
async fn only_a_far_or_congested_node_waits_longer_before_it_ends_its_session() {
    // The first heartbeat without a response is sent 125 ms after a session's first heartbeat, or
    // 500 ms after a later one.
    let cases: [(&[u64], u128); 5] =
        [(&[0], 16), (&[150], 19), (&[300], 21), (&[900], 21), (&[0, 900], 25)];
    for (round_trips_ms, tenths) in cases {
        let mut fixture = Fixture::new().await;
        let mut leader = fixture.session(Vec::new()).await;
        let mut start = Instant::now();
        for round_trip_ms in round_trips_ms {
            let sequence = next_heartbeat(&mut leader).await;
            start = Instant::now();
            tokio::time::sleep(Duration::from_millis(*round_trip_ms)).await;
            leader.stream.send(&ManagerMessage::HeartbeatAck { sequence }).await.unwrap();
        }
        while let Ok(Some(_)) = leader.stream.recv::<NodeMessage>().await {}
        assert_eq!(start.elapsed().as_millis() / 100, tenths, "at {round_trips_ms:?} ms");
    }
}

/// Sets up the leader of a two-manager cluster whose heartbeat period is 8 s. On return, the leader
/// has answered one heartbeat.
async fn leader_of_a_large_cluster(fixture: &mut Fixture) -> Manager {
    let stream = fixture.sessions.recv().await.unwrap();
    let mut leader = Manager::welcome(stream, SLOWDOWN_MAX, Vec::new()).await;
    let managers = ManagerMessage::Managers(vec![peer(1), peer(2)], Version(1));
    leader.stream.send(&managers).await.unwrap();
    let sequence = next_heartbeat(&mut leader).await;
    leader.stream.send(&ManagerMessage::HeartbeatAck { sequence }).await.unwrap();
    leader
}

async fn next_heartbeat(manager: &mut Manager) -> u64 {
    loop {
        if let NodeMessage::Heartbeat { sequence } = manager.stream.recv().await.unwrap().unwrap() {
            return sequence;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_heartbeats_do_not_slow_the_wait_for_their_answer() {
    let mut fixture = Fixture::new().await;
    let mut leader = leader_of_a_large_cluster(&mut fixture).await;
    next_heartbeat(&mut leader).await;
    let unanswered_since = Instant::now();
    fixture.sessions.recv().await.unwrap();
    assert_eq!(unanswered_since.elapsed().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_node_keeps_its_place_at_a_busy_manager_when_its_session_ends() {
    let mut fixture = Fixture::new().await;
    let leader = leader_of_a_large_cluster(&mut fixture).await;
    let waiting = fixture.sessions.recv().await.unwrap();
    fixture.dead.lock().insert(peer(1).addr);
    drop(leader);
    let second_call = timeout(Duration::from_secs(20), fixture.sessions.recv()).await;
    assert!(second_call.is_err(), "the node has asked the busy manager once more");
    let mut next = Manager::welcome(waiting, SLOWDOWN_MAX, vec![task()]).await;
    next.until_state(ID, TaskState::Running).await;
}

#[tokio::test(start_paused = true)]
async fn a_search_asks_the_doubted_manager_as_soon_as_its_session_ends() {
    let mut fixture = Fixture::new().await;
    fixture.dead.lock().insert(peer(2).addr);
    let leader = leader_of_a_large_cluster(&mut fixture).await;
    let early_call = timeout(Duration::from_secs(20), fixture.sessions.recv()).await;
    assert!(early_call.is_err(), "the node has asked for a second session with one manager");
    drop(leader);
    let ended_at = Instant::now();
    fixture.sessions.recv().await.unwrap();
    assert_eq!(ended_at.elapsed(), Duration::ZERO);
}
