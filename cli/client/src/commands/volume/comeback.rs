//! After a volume was restored or moved to another node: waits until the services that use it are
//! ready again.
//!
//! Only the tasks on the volume's node count, because a service's other replicas may have troubles
//! of their own.

use super::follow::{find, interruptible};
use crate::client::Client;
use crate::commands::reasons::describe_failure;
use crate::commands::tasks;
use crate::error::{CliError, Result};
use crate::wait::{Changes, Look, retry, wait_until};
use shoal_wire::docker::task::{Task, TaskState};
use shoal_wire::v1::progress::{PROGRESS, Phase, Progress};
use std::collections::{BTreeSet, HashMap};
use std::time::{Duration, Instant};

/// A task that is still unscheduled after this time is blocked by something else, such as a paused
/// node or another volume.
const PLACEMENT_MAX: Duration = Duration::from_secs(5);
/// Timeout for a task's start. A database that replays a long log can take minutes to start.
const START_MAX: Duration = Duration::from_secs(600);

/// A service's state on one node.
#[derive(Debug, PartialEq, Eq)]
enum ServiceOnNode {
    Serving,
    /// The service needs no task on that node, as with a job between its runs.
    Idle,
    Starting,
    Unplaced,
}

/// Waits for the services of the volumes with these ids, and fails if one of their tasks does. A
/// task that can't be placed is only a warning, because a recovery restores the volumes first and
/// lets tasks start afterwards.
pub(super) async fn await_services(client: &Client, volume_ids: Vec<String>) -> Result<()> {
    let waiting = async {
        let mut users = BTreeSet::new();
        for id in &volume_ids {
            let volume = find(client, id).await?;
            for slot in &volume.used_by {
                let service = slot.split_once('.').map_or(slot.as_str(), |(service, _)| service);
                users.insert((service.to_owned(), volume.node_id.clone()));
            }
        }
        let began = Instant::now();
        for (service, node_id) in &users {
            await_service(client, service, node_id, began).await?;
        }
        Ok(())
    };
    interruptible(waiting, "The data is in place, and its tasks are starting.").await
}

async fn await_service(
    client: &Client,
    service: &str,
    node_id: &str,
    began: Instant,
) -> Result<()> {
    let explain = format!("see `shoal svc explain {service}`");
    // Remember the task failure that the first poll finds, so that it does not count: it may be the
    // very reason for a restore.
    let mut earlier_failure = None;
    let mut is_announced = false;
    let mut was_serving = false;
    wait_until(Changes::watch(client, "service,task", Some(service)).await, async || {
        let (progress, mut own) = match retry(client, || look(client, service)).await {
            // The service was removed, or the daemon is version 0.1.0 and can't report progress.
            Err(error) if error.is_not_found() => return Ok(Look::Done(())),
            answer => answer?,
        };
        own.retain(|task| task.node_id == node_id);
        let failed_at = progress.last_failure.as_ref().map(|failure| failure.at.clone());
        let is_new = *earlier_failure.get_or_insert_with(|| failed_at.clone()) != failed_at
            || own.iter().any(|task| is_wanted(task) && !task.shoal.exits.is_empty());
        if let Some(failure) = &progress.last_failure
            && (is_new || progress.phase == Phase::Failed)
            && own.iter().any(|task| task.name == failure.name)
        {
            let how = describe_failure(client, failure).await;
            return Err(CliError::NotConverged(format!(
                "the data is in place, but task `{}` {how}Next: `shoal svc logs {service}` has the whole log.",
                failure.name
            )));
        }
        let standing = standing(&progress, &own);
        // A task may crash between the two requests of one poll, so confirm the result with a
        // second poll.
        let is_confirmed = std::mem::replace(&mut was_serving, standing == ServiceOnNode::Serving);
        match standing {
            ServiceOnNode::Idle => {}
            ServiceOnNode::Serving if !is_confirmed => return Ok(Look::Soon),
            ServiceOnNode::Serving => eprintln!("Service `{service}` serves again."),
            ServiceOnNode::Unplaced if began.elapsed() > PLACEMENT_MAX => {
                eprintln!("WARNING: the data is in place, but service `{service}` can't start yet: {explain}");
            }
            ServiceOnNode::Starting if began.elapsed() > START_MAX => {
                return Err(CliError::NotConverged(format!(
                    "the data is in place, but service `{service}` is still not ready: {explain}"
                )));
            }
            ServiceOnNode::Starting | ServiceOnNode::Unplaced => {
                if !std::mem::replace(&mut is_announced, true) {
                    eprintln!("{service}: waiting until it is ready");
                }
                return Ok(if progress.phase == Phase::Settling { Look::Soon } else { Look::Pending });
            }
        }
        Ok(Look::Done(()))
    })
    .await
}

/// Reads the tasks before the progress, so that the progress reflects every task that has just
/// started or has crashed since.
async fn look(client: &Client, service: &str) -> Result<(Progress, Vec<Task>)> {
    let filters = HashMap::from([("service".to_owned(), vec![service.to_owned()])]);
    let tasks = tasks::fetch(client, &filters).await?;
    Ok((client.v1(&PROGRESS, &[service]).send().await?, tasks))
}

const fn is_wanted(task: &Task) -> bool {
    matches!(task.desired_state, TaskState::Ready | TaskState::Running) && !tasks::has_ended(task)
}

/// Determines a service's state on the volume's node, from `own`, its tasks on that node. The API
/// shows a task as running only while it is ready.
fn standing(progress: &Progress, own: &[Task]) -> ServiceOnNode {
    let wanted = Vec::from_iter(own.iter().filter(|task| is_wanted(task)));
    let all_run = wanted.iter().all(|task| task.status.state == TaskState::Running);
    match progress.phase {
        Phase::Converged if wanted.is_empty() => ServiceOnNode::Idle,
        Phase::Settling => ServiceOnNode::Starting,
        _ if wanted.is_empty() => ServiceOnNode::Unplaced,
        _ if all_run => ServiceOnNode::Serving,
        _ => ServiceOnNode::Starting,
    }
}
