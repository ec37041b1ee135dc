//! Tests of the lifecycle settings that the leader assigns to make a task behave as it would under
//! Compose.

use super::{Fixture, ID, task};
use shoal_model::spec::lifecycle::{StartGrace, TaskTerms};
use shoal_model::{Task, TaskState};
use std::time::Duration;
use tokio::time::Instant;

#[tokio::test(start_paused = true)]
async fn a_container_that_was_never_healthy_is_stopped_only_after_its_grace() {
    let mut fixture = Fixture::new().await;
    *fixture.runtime.sick.lock() = true;
    let began = Instant::now();
    let terms = TaskTerms { start_grace: StartGrace::Milliseconds(50_000), ..TaskTerms::default() };
    let mut manager = fixture.session(vec![Task { terms, monitor_ns: Some(0), ..task() }]).await;
    manager.until_state(ID, TaskState::Running).await;
    manager.until("unhealthy", |all| all[&ID].err == "not ready: unhealthy").await;
    manager.until_state(ID, TaskState::Failed).await;
    assert!(began.elapsed() >= Duration::from_secs(50));
}

#[tokio::test(start_paused = true)]
async fn only_in_an_update_an_awaited_task_gets_a_minute_to_listen() {
    for (monitor_ns, waits) in [(Some(5_000_000_000), true), (None, false)] {
        let mut fixture = Fixture::new().await;
        let began = Instant::now();
        let terms = TaskTerms { is_awaited: true, ..TaskTerms::default() };
        let mut manager = fixture.session(vec![Task { terms, monitor_ns, ..task() }]).await;
        manager.until("later", |_| began.elapsed() >= Duration::from_secs(50)).await;
        assert_eq!(manager.statuses[&ID].ready, !waits);
        manager.until("ready", |all| all[&ID].ready).await;
        assert_eq!(manager.statuses[&ID].err, "");
    }
}

#[tokio::test(start_paused = true)]
async fn a_task_that_may_complete_is_restarted_only_after_a_failure() {
    let mut fixture = Fixture::new().await;
    let terms = TaskTerms { may_complete: true, ..TaskTerms::default() };
    let mut manager = fixture.session(vec![Task { terms, ..task() }]).await;
    manager.until_state(ID, TaskState::Running).await;
    fixture.runtime.crash(ID, 1);
    manager.until("restarted", |all| all[&ID].restarts == 1 && all[&ID].ready).await;
    fixture.runtime.crash(ID, 0);
    manager.until_state(ID, TaskState::Complete).await;
}
