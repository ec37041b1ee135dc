//! Fenced tasks, which run only while their node has a lease.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_stop_task_waits_for_a_lease_and_its_deadline_is_renewed() {
    let mut fixture = Fixture::new().await;
    let fenced = Task { on_partition: OnPartition::Stop, ..task() };
    let mut manager = fixture.session(vec![fenced]).await;
    manager.until_state(ID, TaskState::Running).await;
    let runtime = Arc::clone(&fixture.runtime);
    let deadline = move || {
        let all = runtime.containers.borrow();
        all.values().next().and_then(|one| one.deadline)
    };
    let first = deadline().expect("a deadline from the start");
    manager.until("renewed", |_| deadline() > Some(first)).await;
}

/// Sets up a fenced task with the restart policy `none`, whose container exits with `exit` while
/// the daemon is down.
async fn ending_between_agents(exit: Exit) -> (Fixture, Manager) {
    let mut job = Task { on_partition: OnPartition::Stop, ..task() };
    Arc::make_mut(&mut job.spec).restart.condition = RestartCondition::None;
    let mut fixture = Fixture::new().await;
    fixture.session(vec![job.clone()]).await.until_state(ID, TaskState::Running).await;
    fixture.agent.shutdown().await;
    fixture.runtime.end(ID, &exit);
    let mut fixture = start(fixture.runtime, fixture.disk).await;
    let manager = fixture.session(vec![job]).await;
    (fixture, manager)
}

#[tokio::test(start_paused = true)]
async fn a_stop_task_that_ends_during_a_restart_does_not_run_again() {
    for (code, state) in [(0, TaskState::Complete), (255, TaskState::Failed)] {
        let (fixture, mut manager) = ending_between_agents(exit(code)).await;
        manager.until_state(ID, state).await;
        assert_eq!(fixture.runtime.running(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stop_task_that_is_fenced_during_a_restart_runs_again() {
    let (fixture, mut manager) =
        ending_between_agents(Exit { interrupted: true, ..exit(137) }).await;
    manager.until("it runs again", |_| fixture.runtime.running() == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_fenced_task_that_drains_does_not_run_again() {
    let mut fenced = Task { on_partition: OnPartition::Stop, ..task() };
    let mut fixture = Fixture::new().await;
    fixture.session(vec![fenced.clone()]).await.until_state(ID, TaskState::Running).await;
    fixture.agent.shutdown().await;
    fixture.runtime.end(ID, &Exit { interrupted: true, ..exit(137) });
    let mut fixture = start(fixture.runtime, fixture.disk).await;
    fenced.status.state = TaskState::Running;
    let mut manager = fixture.session(vec![fenced.as_draining()]).await;
    manager.until_state(ID, TaskState::Shutdown).await;
    assert_eq!(fixture.runtime.running(), 0);
    assert_eq!(fixture.agent.statuses()[0].1.restarts, 0);
}

#[tokio::test(start_paused = true)]
async fn a_stop_task_that_loses_its_lease_during_a_start_does_not_fail() {
    let mut fenced = Task { on_partition: OnPartition::Stop, ..task() };
    Arc::make_mut(&mut fenced.spec).restart.max_attempts = Some(1);
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(vec![fenced]).await;
    manager.until_state(ID, TaskState::Running).await;
    // Make the next start fail after a delay that outlasts the lease, which the manager has stopped
    // renewing.
    *fixture.runtime.start_fails_after.lock() = Some(Duration::from_secs(3));
    fixture.runtime.crash(ID, 1);
    let failed = ContainerPhase::Exited(exit(128));
    let mut containers = fixture.runtime.containers.subscribe();
    let ended = containers.wait_for(|all| all.values().any(|one| one.phase == failed));
    assert!(tokio::time::timeout(Duration::from_secs(60), ended).await.is_ok(), "no second start");
    let (_, status) = fixture.agent.statuses().remove(0);
    assert_eq!(status.state, TaskState::Running, "{status:?}");
    assert!(status.err.contains("lost contact"), "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn a_stop_task_that_is_stopped_has_its_whole_grace() {
    let mut fixture = Fixture::new().await;
    let fenced = |desired| Task { on_partition: OnPartition::Stop, desired, ..task() };
    let mut manager = fixture.session(vec![fenced(TaskState::Running)]).await;
    manager.until_state(ID, TaskState::Running).await;
    *fixture.runtime.stop_takes.lock() = Duration::from_secs(10);
    let stop = vec![fenced(TaskState::Shutdown)];
    manager.assign(AssignmentsKind::Incremental, stop).await;
    manager.until_state(ID, TaskState::Shutdown).await;
    let all = fixture.runtime.containers.borrow();
    let phases: Vec<_> = all.values().map(|one| one.phase.clone()).collect();
    assert_eq!(phases, [ContainerPhase::Exited(exit(143))]);
}
