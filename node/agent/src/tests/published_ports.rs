//! A task reports the published ports that it listens on, and waits for those of its predecessor.

use super::{Fixture, ID, Manager, task};
use shoal_model::Task;
use shoal_model::spec::{PortConfig, PublishMode};
use shoal_model::task::AwaitedPorts;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Starts a task that publishes the targets 80, 81 and 9229.
async fn start(awaited_ports: Option<AwaitedPorts>) -> (Fixture, Manager) {
    let port = |target| PortConfig { target, mode: PublishMode::Ingress, ..PortConfig::default() };
    let task = Task { ports: [80, 81, 9229].map(port).into(), awaited_ports, ..task() };
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(vec![task]).await;
    manager.until("run", |all| all.get(&ID).is_some_and(|it| it.ready || it.awaits_port)).await;
    (fixture, manager)
}

fn awaited(needs_all: bool, limit_ms: Option<u64>) -> Option<AwaitedPorts> {
    Some(AwaitedPorts { ports: vec![80, 81], needs_all, limit_ms })
}

/// Below feature level 11 the store drops the ports. The rest of the status must stay the same, or
/// the report would restart an update's monitor window.
#[tokio::test(start_paused = true)]
async fn a_report_of_listening_ports_changes_nothing_else_in_the_status() {
    let (fixture, mut manager) = start(None).await;
    let before = manager.statuses[&ID].clone();
    assert!(before.ready);
    *fixture.runtime.listens_on.lock() = [22, 80].into();
    manager.until("reported", |all| all[&ID].listening_ports == [80]).await;
    fixture.runtime.listens_on.lock().clear();
    manager.until("closed", |all| all[&ID].listening_ports.is_empty()).await;
    assert_eq!(manager.statuses[&ID], before);
}

#[tokio::test(start_paused = true)]
async fn a_replacement_waits_for_all_of_its_ports_but_not_again_after_a_restart() {
    let (fixture, mut manager) = start(awaited(true, None)).await;
    *fixture.runtime.listens_on.lock() = [80].into();
    let why = "not ready: it does not listen on port 81 yet";
    manager.until("one open", |all| all[&ID].err == why).await;
    let ready = manager.until("ready", |all| all[&ID].ready);
    assert!(timeout(Duration::from_secs(30), ready).await.is_err());

    *fixture.runtime.listens_on.lock() = [80, 81].into();
    manager.until("ready", |all| all[&ID].ready).await;
    assert_eq!(manager.statuses[&ID].listening_ports, [80, 81]);

    fixture.runtime.listens_on.lock().clear();
    fixture.runtime.crash(ID, 1);
    manager.until("restarted", |all| all[&ID].restarts == 1 && all[&ID].ready).await;
}

#[tokio::test(start_paused = true)]
async fn a_lenient_wait_ends_with_one_port_or_with_its_limit() {
    let (fixture, mut manager) = start(awaited(false, None)).await;
    assert!(!manager.statuses[&ID].ready);
    *fixture.runtime.listens_on.lock() = [81].into();
    manager.until("ready", |all| all[&ID].ready).await;

    let began = Instant::now();
    let (_fixture, mut manager) = start(awaited(true, Some(20_000))).await;
    manager.until("ready", |all| all[&ID].ready).await;
    assert_eq!(began.elapsed().as_secs(), 20);
}
