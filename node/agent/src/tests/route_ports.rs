//! Tests that a task with routes is ready only once the routes' ports accept connections.

use super::{Fixture, ID, task};
use shoal_model::Task;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn a_task_waits_for_its_port_and_is_not_tried_again_once_that_is_open() {
    let mut fixture = Fixture::new().await;
    *fixture.runtime.fails_probes.lock() = true;
    let mut manager = fixture.session(vec![Task { route_ports: vec![80], ..task() }]).await;
    let why = "not ready: port 80 does not accept connections";
    manager.until("closed", |all| all.get(&ID).is_some_and(|status| status.err == why)).await;
    assert!(manager.statuses[&ID].awaits_port && !manager.statuses[&ID].ready);

    *fixture.runtime.fails_probes.lock() = false;
    manager.until("ready", |all| all[&ID].ready).await;
    assert!(!manager.statuses[&ID].awaits_port && manager.statuses[&ID].err.is_empty());

    *fixture.runtime.fails_probes.lock() = true;
    let unready = manager.until("not ready", |all| !all[&ID].ready);
    assert!(tokio::time::timeout(Duration::from_secs(5), unready).await.is_err());
}
