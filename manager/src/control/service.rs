//! Services: create, update, roll back, remove, list.

use super::handler::{Call, Handler};
use shoal_model::control::request::{
    CreateService, GetService, ListServices, RemoveService, ReviewNewVolumes, ReviewService,
    UpdateService,
};
use shoal_model::control::{Deployed, ServiceView};
use shoal_model::store::command::{ACTIONS_PER_COMMAND_MAX, ObjectKey};
use shoal_model::{Service, ServiceId, ServiceMode, Task, TaskState, Timestamp};
use shoal_rules::Failure;
use shoal_rules::cluster::old_images;
use shoal_rules::deployment::new_volumes;
use shoal_rules::requests::service::{change, check_data, is_writer, warnings};
use shoal_rules::service::{creation, live_service, removal};
use shoal_rules::task::crashes::Crashes;
use shoal_rules::task::serves;
use shoal_store::State;

impl Handler for ListServices {
    async fn handle(self, call: Call<'_>) -> Result<Vec<ServiceView>, Failure> {
        let state = call.state;
        let now = call.context.clock.now();
        let live = state.services().filter(|service| !service.pending_delete);
        Ok(live.map(|service| listed(state, service, now)).collect())
    }
}

/// Returns the view for lists and watches. It omits the history, and all runs except the newest
/// that has started.
pub(super) fn listed(state: &State, service: &Service, now: Timestamp) -> ServiceView {
    let mut view = view(state, service, now);
    view.service.history = Default::default();
    let last_run = service.runs.log.iter().rfind(|run| run.started_at.is_some());
    view.service.runs.log = last_run.into_iter().copied().collect();
    view
}

impl Handler for GetService {
    async fn handle(self, call: Call<'_>) -> Result<ServiceView, Failure> {
        let Self(id) = self;
        let Call { state, .. } = call;
        let service = live_service(state, id)?;
        Ok(view(state, service, call.context.clock.now()))
    }
}

impl Handler for CreateService {
    async fn handle(self, call: Call<'_>) -> Result<ServiceId, Failure> {
        let Self { id, spec, is_strict } = self;
        let Call { context, state, .. } = call;
        context
            .propose_specs(state, is_writer(&spec), |state| {
                let actions = creation(state, id, &spec, context.clock.now())?;
                check_data(state, &actions, is_strict)?;
                Ok((actions, id))
            })
            .await
    }
}

impl Handler for UpdateService {
    /// Changes the spec. A repeated request does not apply the change twice.
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Call { context, state, repeated, .. } = call;
        old_images::check_rollback(state, &self, &|image| context.lost_images.has(state, image))?;
        let is_current =
            |stored| context.store.same_spec(ObjectKey::Service(self.id), self.version, stored);
        context
            .propose_specs(state, self.rollback || is_writer(&self.spec), |state| {
                Ok((change(state, &self, repeated, &is_current, context.clock.now())?, ()))
            })
            .await
    }
}

impl Handler for ReviewService {
    async fn handle(self, call: Call<'_>) -> Result<Vec<String>, Failure> {
        Ok(warnings(call.state, &self))
    }
}

impl Handler for ReviewNewVolumes {
    async fn handle(self, call: Call<'_>) -> Result<Deployed, Failure> {
        Ok(new_volumes::review_service(call.state, &self, call.context.clock.now()))
    }
}

impl Handler for RemoveService {
    async fn handle(self, call: Call<'_>) -> Result<(), Failure> {
        let Self(id) = self;
        let Call { context, state, repeated, .. } = call;
        let stored = match live_service(state, id) {
            Ok(stored) => stored,
            Err(_) if repeated => return Ok(()),
            Err(failure) => return Err(failure),
        };
        let mark = removal(stored);
        let mut tasks: Vec<_> = state
            .tasks_by_service(id)
            .filter_map(|task| shoal_rules::orchestrator::remove(task))
            .collect();
        let first = tasks.len().min(ACTIONS_PER_COMMAND_MAX - 1);
        let rest = tasks.split_off(first);
        context.propose([mark].into_iter().chain(tasks).collect()).await?;
        // From here on the user sees the service as gone; the orchestrator finishes any step that
        // fails.
        if let Err(failure) = context.propose_chunks(rest).await {
            tracing::debug!(service_id = %id, err = %failure.error, "failed to remove some of the \
                 service's tasks; the orchestrator will remove them");
        }
        Ok(())
    }
}

pub(super) fn view(state: &State, service: &Service, now: Timestamp) -> ServiceView {
    let tasks: Vec<&Task> = state.tasks_by_service(service.id).map(|task| &**task).collect();
    let crashes = Crashes::among(tasks.iter().copied(), now);
    let mut crash_looping_tasks = 0;
    let mut running_tasks = 0;
    let mut wanted_tasks = 0;
    let mut completed_tasks = 0;
    for task in tasks {
        if task.desired == TaskState::Running && !service.is_canary(task) {
            // A global job's task that has completed successfully doesn't count as missing.
            wanted_tasks += u64::from(task.status.state <= TaskState::Running);
            running_tasks += u64::from(serves(state, task));
            crash_looping_tasks += u64::from(crashes.is_looping(task));
            let of_run = task.of_job && task.spec_version == service.spec_version;
            completed_tasks += u64::from(of_run && task.status.state == TaskState::Complete);
        }
    }
    ServiceView {
        service: service.clone(),
        running_tasks,
        completed_tasks,
        crash_looping_tasks,
        desired_tasks: match service.spec.mode {
            _ if service.is_idle() => 0,
            ServiceMode::Replicated { replicas } => service.spec.job.map_or(replicas, |job| {
                job.max_concurrent.min(replicas.saturating_sub(completed_tasks))
            }),
            ServiceMode::Global => wanted_tasks,
        },
    }
}
