//! Tests of how a node reports the time for which a new task has been serving.

use super::{Fixture, ID, Manager, task};
use shoal_model::Task;
use shoal_model::task::proof::{Proof, ProofTimes};
use tokio::time::Instant;

/// Starts a replacement task for a drain, with a minimum healthy time of 2 s and a monitor window
/// of 5 s.
async fn start() -> (Fixture, Manager) {
    let times = ProofTimes { min_healthy_ns: 2_000_000_000, window_ns: 5_000_000_000 };
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(vec![Task { proof_times: Some(times), ..task() }]).await;
    manager.until("ready", |all| all.get(&ID).is_some_and(|it| it.ready)).await;
    (fixture, manager)
}

/// Returns the number of seconds that pass until the node reports `proof`.
async fn seconds_until(manager: &mut Manager, proof: Proof) -> f64 {
    let began = Instant::now();
    manager.until("proved", |all| all[&ID].proof == proof).await;
    began.elapsed().as_secs_f64().round()
}

#[tokio::test(start_paused = true)]
async fn a_task_proves_itself_in_two_steps_and_the_last_is_final() {
    let (fixture, mut manager) = start().await;
    assert_eq!(seconds_until(&mut manager, Proof::MinHealthy).await, 2.0);
    assert_eq!(seconds_until(&mut manager, Proof::Window).await, 3.0);
    fixture.runtime.crash(ID, 1);
    manager.until("restarted", |all| all[&ID].restarts == 1 && all[&ID].ready).await;
    assert_eq!(manager.statuses[&ID].proof, Proof::Window);
}

#[tokio::test(start_paused = true)]
async fn a_crash_within_the_monitor_window_begins_the_proof_again() {
    let (fixture, mut manager) = start().await;
    seconds_until(&mut manager, Proof::MinHealthy).await;
    fixture.runtime.crash(ID, 1);
    manager.until("restarted", |all| all[&ID].restarts == 1 && all[&ID].ready).await;
    assert_eq!(manager.statuses[&ID].proof, Proof::None);
    assert_eq!(seconds_until(&mut manager, Proof::Window).await, 5.0);
}
