//! The assignments of a cluster that was restored from a backup.

use super::{Fixture, ID, Manager, task};
use shoal_model::messages::session::AssignmentsKind::{Complete, Incremental};
use shoal_model::spec::OnPartition;
use shoal_model::task::VolumeAttachment;
use shoal_model::volume::found::Standstill;
use shoal_model::{Task, TaskId, TaskState, VolumeId};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const OLD: TaskId = TaskId::from_bits(9);

fn with_volume(id: TaskId) -> Task {
    let volume = VolumeAttachment {
        volume_id: VolumeId::from_bits(1),
        name: "data".to_owned(),
        must_exist: false,
        epoch: None,
    };
    Task { id, volumes: vec![volume], ..task() }
}

async fn serve_for_a_while(manager: &mut Manager) {
    let end = Instant::now() + Duration::from_secs(20);
    manager.until("time has passed", |_| Instant::now() >= end).await;
}

#[tokio::test(start_paused = true)]
async fn a_standstill_keeps_the_running_task_and_its_end_never_runs_two() {
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(vec![with_volume(ID)]).await;
    manager.until_state(ID, TaskState::Running).await;

    manager.standstill = Standstill { volumes: ["data".to_owned()].into(), keeps_unlisted: false };
    manager.assign(Complete, vec![with_volume(OLD)]).await;
    manager
        .assign(Incremental, vec![Task { desired: TaskState::Shutdown, ..with_volume(ID) }])
        .await;
    serve_for_a_while(&mut manager).await;
    assert_eq!((fixture.runtime.running(), fixture.runtime.len()), (1, 1));
    assert_eq!(manager.statuses[&ID].state, TaskState::Running);

    manager.standstill = Standstill::default();
    manager.assign(Complete, vec![with_volume(OLD)]).await;
    let runtime = Arc::clone(&fixture.runtime);
    let has_taken_over =
        |statuses: &std::collections::BTreeMap<TaskId, shoal_model::TaskStatus>| {
            assert!(runtime.len() <= 1, "two containers have the volume");
            statuses.get(&OLD).is_some_and(|status| status.state == TaskState::Running)
        };
    manager.until("the listed task runs", has_taken_over).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_owes_its_report_keeps_only_the_unlisted_tasks_that_have_volumes() {
    let mut fixture = Fixture::new().await;
    let mut manager = fixture.session(vec![task(), with_volume(OLD)]).await;
    manager.until_state(ID, TaskState::Running).await;
    manager.until_state(OLD, TaskState::Running).await;
    manager.standstill.keeps_unlisted = true;
    manager.assign(Complete, Vec::new()).await;
    serve_for_a_while(&mut manager).await;
    assert_eq!((fixture.runtime.running(), fixture.runtime.len()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_task_that_waits_is_not_ready_even_if_the_managers_know_a_later_state_than_its_node() {
    let mut fixture = Fixture::new().await;
    // The task is fenced and the manager answers no heartbeats, so the task waits for a lease.
    let mut waiting = Task { on_partition: OnPartition::Stop, ..task() };
    let mut manager = fixture.session(vec![waiting.clone()]).await;
    manager.answers = false;
    manager.until_state(ID, TaskState::Ready).await;
    waiting.status.state = TaskState::Running;
    waiting.status.ready = true;
    manager.assign(Complete, vec![waiting]).await;
    manager.until_state(ID, TaskState::Running).await;
    assert!(!manager.statuses[&ID].ready);
}
