//! The autoscaler of one service: queries its tasks' nodes, computes the replica count, and stores
//! it.

use super::decision::{Report, Round, Scale, Scaler};
use super::notes::{self, Field, News};
use super::sources::Sources;
use crate::context::Context;
use futures_util::{StreamExt as _, stream};
use shoal_model::service::automation::{Autoscale, Note, ReadTaskLoads, TaskLoad};
use shoal_model::spec::MountKind;
use shoal_model::{
    NodeId, NodeRole, Service, ServiceId, ServiceMode, TaskId, TaskState, Timestamp,
};
use shoal_rules::Failure;
use shoal_rules::service::written;
use shoal_rules::task::capacity;
use shoal_rules::task::serves;
use shoal_store::State;
use shoal_transport::query::Nodes;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The time between two rounds. Nodes take a sample every 10 s, so none is missed.
const PERIOD: Duration = Duration::from_secs(5);
/// How long measurements may be missing after the warm-up before the user is told.
const SILENCE_MAX: Duration = Duration::from_secs(60);

const IMAGE_VOLUME_PROBLEM: &str = "autoscaling does not remove replicas, because that would \
     delete the data in the image's `VOLUME`: if the data is disposable, mount an anonymous volume \
     or a tmpfs at that path";

const LOW_TARGET_PROBLEM: &str = "autoscaling does not add replicas, because each task exceeds the \
     memory target even while idle: raise the target, or the memory limit or reservation that it \
     is based on";

const NO_ROOM_PROBLEM: &str = "autoscaling does not add replicas, because no node has enough free \
     memory: add memory or a node";

/// The tasks of one node, each with the time since the end of its warm-up.
type WarmTasks = BTreeMap<TaskId, Duration>;

const NOTE: Field = |it| &mut it.scaling;

/// Runs the autoscaler of one service. Never returns.
pub(super) async fn run(
    context: Context,
    sources: Arc<Sources>,
    id: ServiceId,
    settings: Autoscale,
) {
    let started = Instant::now();
    let mut scaler = Scaler::new(settings);
    let mut measured_at = started;
    loop {
        tokio::time::sleep(PERIOD).await;
        let state = context.store.view();
        let Some(service) = state.service(id) else { continue };
        let Some(replicas) = service.spec.autoscaled_replicas() else { continue };
        let status = service.update_status.as_ref();
        // No task is measured during a paused update, because new tasks would get the version that
        // has failed, or that the user has stopped. That does not apply while the service has a
        // canary.
        let is_paused =
            status.is_some_and(|status| status.state.is_paused() && status.canary.is_none());
        let mut tasks = measurable(&state, service, settings.warm_up(), context.clock.now());
        tasks.retain(|_, _| !is_paused);
        let reports = ask(&sources.nodes, &state, tasks).await;
        let round = Round {
            at: started.elapsed(),
            replicas,
            spec_version: service.spec_version,
            resources: &service.spec.task.resources,
            reports: &reports,
            is_updating: status
                .is_some_and(|status| status.state.is_moving() || status.state.is_paused()),
        };
        let is_measured = reports.iter().any(|report| !report.loads.is_empty());
        if is_measured || reports.iter().any(|report| report.has_early_load) {
            measured_at = Instant::now();
        }
        let is_overdue = measured_at.elapsed() >= settings.warm_up() + SILENCE_MAX;
        let outcome = match scaler.decide(&round) {
            Some(scale) if scale.replicas < replicas && has_image_volume(&state, service) => {
                notes::tell(&context, id, NOTE, News::Problem(IMAGE_VOLUME_PROBLEM.to_owned()))
                    .await
            }
            Some(scale) if scale.replicas > replicas && replicas >= settings.min => {
                grow(&context, service, replicas, scale).await
            }
            Some(scale) => write(&context, service, &scale).await,
            None if scaler.is_memory_target_too_low() => {
                notes::tell(&context, id, NOTE, News::Problem(LOW_TARGET_PROBLEM.to_owned())).await
            }
            None if is_measured => {
                notes::tell(&context, id, NOTE, News::Fine("autoscaling goes on".to_owned())).await
            }
            None if is_overdue => {
                notes::tell(&context, id, NOTE, unmeasured(replicas, is_paused)).await
            }
            None => Ok(()),
        };
        if let Err(failure) = outcome {
            tracing::debug!(service_id = %id, err = %failure.error, "the autoscaler failed to \
                 write to the cluster state");
        }
    }
}

/// Adds as many of the wanted replicas to the `present` ones as fit in free memory.
async fn grow(
    context: &Context,
    service: &Service,
    present: u64,
    wanted: Scale,
) -> Result<(), Failure> {
    let state = context.gauge.measure(&context.store.view()).await;
    let scale = match capacity::further_replicas(&state, service) {
        Some(0) => {
            let news = News::Problem(NO_ROOM_PROBLEM.to_owned());
            return notes::tell(context, service.id, NOTE, news).await;
        }
        Some(further) if further < wanted.replicas - present => {
            let replicas = present + further;
            let reason = format!(
                "scaled from {present} to {replicas}: the load requires {}, but no node has \
                 enough free memory for more",
                wanted.replicas
            );
            Scale { replicas, reason }
        }
        Some(_) | None => wanted,
    };
    write(context, service, &scale).await
}

fn unmeasured(replicas: u64, is_paused: bool) -> News {
    let why = if is_paused {
        "its update is paused"
    } else {
        "no metrics are available from any serving task"
    };
    News::Problem(format!("autoscaling holds at {replicas} replicas: {why}"))
}

/// Whether a task has a volume although the spec mounts none. The user may not know that its data
/// ends with the task.
fn has_image_volume(state: &State, service: &Service) -> bool {
    let mounts = &service.spec.task.container.mounts;
    let mut wanted =
        state.tasks_by_service(service.id).filter(|task| task.desired <= TaskState::Running);
    !mounts.iter().any(|mount| matches!(mount.kind, MountKind::Volume { .. }))
        && wanted.any(|task| {
            task.status.container.as_ref().is_some_and(|container| container.has_volumes)
        })
}

/// Returns the tasks whose resource usage counts for autoscaling, grouped by node.
fn measurable(
    state: &State,
    service: &Service,
    warm_up: Duration,
    now: Timestamp,
) -> BTreeMap<NodeId, WarmTasks> {
    let mut by_node = BTreeMap::<_, WarmTasks>::new();
    for task in state.tasks_by_service(service.id) {
        // The warm-up counts from when the task started serving, and begins again when its
        // container is restarted.
        let Some(warm_for) = now.since(task.serving_since()).checked_sub(warm_up) else { continue };
        let counts = task.desired == TaskState::Running && serves(state, task);
        if let Some(node_id) = task.node_id.filter(|_| counts) {
            by_node.entry(node_id).or_default().insert(task.id, warm_for);
        }
    }
    by_node
}

async fn ask(nodes: &Nodes, state: &State, tasks: BTreeMap<NodeId, WarmTasks>) -> Vec<Report> {
    let report = |(node_id, tasks): (NodeId, WarmTasks)| async move {
        let Some(node) = state.node(node_id) else { return Report::default() };
        let question = ReadTaskLoads(tasks.keys().copied().collect());
        let answered = nodes.ask(Some(node_id), &question).await.unwrap_or_else(|err| {
            tracing::debug!(%node_id, %err, "a node did not report the loads of its tasks");
            Vec::new()
        });
        // A sample is the mean over a period, so ignore samples whose period began during the
        // warm-up.
        let is_after_warm_up = |(id, load): &&(TaskId, TaskLoad)| {
            tasks
                .get(id)
                .is_some_and(|warm_for| Duration::from_millis(load.began_ms_ago) <= *warm_for)
        };
        let loads = Vec::from_iter(answered.iter().filter(is_after_warm_up).map(|(_, load)| *load));
        let has_early_load = loads.len() < answered.len();
        Report { is_manager: node.role == NodeRole::Manager, loads, has_early_load }
    };
    stream::iter(tasks)
        .map(report)
        .buffer_unordered(crate::poller::QUERIES_AT_ONCE_MAX)
        .collect()
        .await
}

/// Stores the replica count, unless the service has changed since it was `measured`.
///
/// This is not an update: it creates no version, resumes nothing, and keeps the spec for a
/// rollback.
async fn write(context: &Context, measured: &Service, scale: &Scale) -> Result<(), Failure> {
    let decide = |state: &State| {
        let same = state
            .service(measured.id)
            .filter(|service| service.spec == measured.spec && !service.pending_delete);
        let action = same.map(|stored| written(scaled(stored, scale, context.clock.now())));
        Ok((Vec::from_iter(action), ()))
    };
    context.propose_decided(&context.store.view(), decide).await
}

fn scaled(stored: &Service, scale: &Scale, now: Timestamp) -> Service {
    let mut service = stored.clone();
    service.spec.mode = ServiceMode::Replicated { replicas: scale.replicas };
    // The load does not go away with a rollback, so the previous spec gets the new count too. Only
    // a spec with local data keeps its own count.
    if let Some(previous) =
        service.previous_spec.as_mut().filter(|spec| spec.local_data().is_none())
    {
        previous.mode = service.spec.mode.clone();
    }
    service.automation.scaling = Some(Note::new(now, &scale.reason, false));
    service
}
