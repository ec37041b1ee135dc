//! `--plan`: applies changes to a copy of the store, with the same code as a real change, and
//! reports the outcome.

use super::handler::{Call, Handler};
use crate::loops::forecast::Forecast;
use shoal_model::control::request::{CreateService, PlanChanges, UpdateSecret};
use shoal_model::control::{PlannedTask, ServicePlan, TaskStep};
use shoal_model::rpc::ErrorCode;
use shoal_model::service::UpdateState;
use shoal_model::store::command::{Object, Rejection, StoreAction};
use shoal_model::{Service, ServiceId, ServiceMode, ServiceSpec, Task, TaskState};
use shoal_rules::data::replica_group;
use shoal_rules::data::volumes::review;
use shoal_rules::ingress::{access_bypass, traefik_labels};
use shoal_rules::orchestrator::group_waits;
use shoal_rules::requests::{self, steer};
use shoal_rules::service::{self, network, secret};
use shoal_rules::task::expansion::{OWN_SPECS_BYTES_MAX, own_bytes, task_count};
use shoal_rules::task::is_lost;
use shoal_rules::validate::REPLICAS_MAX;
use shoal_rules::{Failure, rpc_error};
use shoal_store::State;
use shoal_store::consensus::ProposeError;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The longest time for computing a plan. That can be slow, because an update takes a few rounds
/// for each batch, and each round looks at all tasks of the service.
const FORECAST_TIME_MAX: Duration = Duration::from_secs(10);

/// Maximum number of tasks of one service that a plan lists.
const TASKS_LISTED_MAX: usize = 1_000;

impl Handler for PlanChanges {
    async fn handle(self, call: Call<'_>) -> Result<Vec<ServicePlan>, Failure> {
        with_forecast(call, move |call, mut forecast, goes_on| {
            let mut warnings = make_changes(self, call, &mut forecast, goes_on)?;
            call.context.check_footprint(call.state, &forecast.state)?;
            let mut plans = outcome(call.state, &mut forecast, goes_on)?;
            for plan in &mut plans {
                let own = plan.after.as_ref().and_then(|spec| warnings.remove(&spec.name));
                plan.warnings = own.unwrap_or_default();
            }
            Ok(plans)
        })
        .await
    }
}

/// Calls `work` with a copy of the store, and a function that says whether it may continue.
pub(super) async fn with_forecast<T: Send + 'static>(
    call: Call<'_>,
    work: impl FnOnce(Call<'_>, Forecast, &dyn Fn() -> bool) -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    let context = call.context.clone();
    let before = call.state.clone();
    let Call { caller, credential, .. } = call;
    let access = call.access.clone();
    let cancel = context.cancel.child_token();
    let _cancel_on_drop = cancel.clone().drop_guard();
    compute_aside(move || {
        let forecast = Forecast::new(before.clone(), context.clock.now(), Arc::clone(&context.ids));
        let call = Call {
            context: &context,
            state: &before,
            caller,
            access: &access,
            credential,
            repeated: false,
        };
        work(call, forecast, &time_limit(&cancel))
    })
    .await
}

/// Runs a long computation on a thread of its own, because the threads of this runtime also answer
/// heartbeats.
///
/// On a single-threaded runtime the computation runs inline. The simulation uses such a runtime,
/// and a second thread would make it nondeterministic.
pub(super) async fn compute_aside<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        return work();
    }
    let outcome = shoal_spawn::spawn_blocking(work).await;
    outcome.map_err(|err| Failure::from(rpc_error(ErrorCode::Internal, &err)))?
}

/// Returns a function that says whether a plan that starts now may continue.
pub(super) fn time_limit(cancel: &CancellationToken) -> impl Fn() -> bool {
    let end = Instant::now() + FORECAST_TIME_MAX;
    move || Instant::now() < end && !cancel.is_cancelled()
}

/// Runs the control loops on `forecast`, which is `before` with the changes applied, and reports on
/// each service that was written.
pub(super) fn outcome(
    before: &State,
    forecast: &mut Forecast,
    goes_on: &dyn Fn() -> bool,
) -> Result<Vec<ServicePlan>, Failure> {
    let declared = forecast.state.clone();
    let mut unfinished = true;
    let fits = fits_in_memory(forecast);
    while fits && unfinished && goes_on() {
        unfinished = forecast.step().map_err(refusal)?;
    }
    let mut label_routes = traefik_labels::changes(before, &declared);
    let plans = forecast.serving_min.iter().map(|(&id, &serving_min)| {
        let after = declared.service(id).filter(|service| !service.pending_delete);
        let mut plan = ServicePlan {
            before: before.service(id).map(|service| service.spec.clone()),
            after: after.map(|service| service.spec.clone()),
            next_run: after
                .and_then(|service| service.runs.next_due(service.spec.schedule.as_ref()?)),
            starts_run: after.is_some_and(|after| starts_run(before.service(id), after)),
            rules: after.and_then(|service| service.rules()),
            replica_group: after.and_then(|service| replica_group::describe(&declared, service)),
            serving_min,
            unfinished,
            ..ServicePlan::default()
        };
        let spec = plan.after.as_ref().or(plan.before.as_ref());
        plan.label_routes =
            spec.and_then(|spec| label_routes.remove(&spec.name)).unwrap_or_default();
        if !fits {
            plan.serving_min = 0;
        }
        compare_tasks(before, &forecast.state, id, &mut plan);
        if let Some((declared, at_end)) = after.zip(forecast.state.service(id)) {
            evaluate(&forecast.state, declared, at_end, &mut plan);
        }
        plan.unlisted = plan.tasks.len().saturating_sub(TASKS_LISTED_MAX) as u64;
        plan.tasks.truncate(TASKS_LISTED_MAX);
        plan
    });
    let mut plans: Vec<_> = plans.collect();
    if let Some(first) = plans.first_mut() {
        first.label_routes.extend(label_routes.into_values().flatten());
    }
    Ok(plans)
}

/// Keeps only the effects on tasks that are running now. A task that was already pending is not
/// pending because of the drain or move.
pub(super) fn moves_only(mut plans: Vec<ServicePlan>) -> Vec<ServicePlan> {
    for plan in &mut plans {
        plan.tasks.retain(|task| task.step != TaskStep::Wait || task.from.is_some());
        if plan.unlisted == 0 && plan.tasks.iter().all(|task| task.step != TaskStep::Wait) {
            plan.obstacle = None;
        }
    }
    plans.retain(|plan| plan.unfinished || !plan.tasks.is_empty());
    plans
}

/// Whether the tasks of all changed services together are within the size limits for a single
/// service.
fn fits_in_memory(forecast: &Forecast) -> bool {
    let state = &forecast.state;
    let specs = || forecast.serving_min.keys().filter_map(|id| Some(&state.service(*id)?.spec));
    specs().map(|spec| task_count(state, spec)).sum::<u64>() <= REPLICAS_MAX
        && specs().flat_map(|spec| own_bytes(state, spec)).sum::<u64>() <= OWN_SPECS_BYTES_MAX
}

/// Returns the warnings about the changes, by the name of the service.
fn make_changes(
    request: PlanChanges,
    call: Call<'_>,
    copy: &mut Forecast,
    goes_on: &dyn Fn() -> bool,
) -> Result<BTreeMap<String, Vec<String>>, Failure> {
    let mut warnings = BTreeMap::new();
    let mut make = |decide: &dyn Fn(&State) -> Result<Vec<StoreAction>, Failure>| {
        if !goes_on() {
            let text = "computing the plan takes too long: request fewer changes at once";
            return Err(Failure::new(ErrorCode::Unavailable, text));
        }
        let actions = decide(&copy.state)?;
        requests::service::check_data(&copy.state, &actions, true)?;
        for spec in actions.iter().filter_map(written_spec) {
            let mut own = review::warnings(&copy.state, spec, false);
            own.extend(access_bypass::warnings(&copy.state, spec));
            warnings.insert(spec.name.clone(), own);
        }
        copy.apply(actions).map_err(refusal)
    };
    let now = call.context.clock.now();
    for id in request.remove {
        make(&|state| Ok(vec![service::removal(service::live_service(state, id)?)]))?;
    }
    for id in request.roll_back {
        make(&|state| {
            let stored = service::live_service(state, id)?;
            match request.roll_back_to {
                Some(number) => steer::roll_back_to(state, stored, number, call.repeated, now),
                None => requests::service::roll_back(state, stored, true, now),
            }
        })?;
    }
    for new in &request.networks {
        make(&|state| network::creation(state, new.id, &new.spec))?;
    }
    for new in &request.secrets {
        make(&|state| match state.secret(new.id) {
            None => secret::creation(state, new),
            Some(stored) => {
                let spec = new.spec.clone();
                let data = Some(new.data.clone());
                let version = stored.meta.version;
                let update = UpdateSecret { id: new.id, version, spec, data, new_revision: true };
                requests::secret::update(state, &update, call.repeated, now)
            }
        })?;
    }
    for CreateService { id, spec, .. } in &request.services {
        let made = make(&|state| match state.service_by_name(&spec.name) {
            None => service::creation(state, *id, spec, now),
            Some(stored) => {
                let mut spec = service::pinned(state, spec, Some(&stored.spec));
                spec.registry_auth = stored.login_for(&spec.task.container.image);
                service::update(state, stored, spec, false, now)
            }
        });
        made.map_err(|Failure { error, .. }| {
            Failure::new(error.code, format!("service `{}`: {}", spec.name, error.message))
        })?;
    }
    Ok(warnings)
}

/// Returns the service spec that the action writes, if any.
fn written_spec(action: &StoreAction) -> Option<&ServiceSpec> {
    match action {
        StoreAction::Create(Object::Service(service))
        | StoreAction::Update(Object::Service(service)) => {
            (!service.pending_delete).then_some(&service.spec)
        }
        _ => None,
    }
}

fn starts_run(before: Option<&Arc<Service>>, after: &Service) -> bool {
    match (&after.spec.schedule, before) {
        (Some(_), before) => before.is_some_and(|before| before.runs.log != after.runs.log),
        (None, before) => {
            after.spec.job.is_some()
                && before.is_none_or(|before| before.spec_version < after.spec_version)
        }
    }
}

pub(super) fn refusal(rejection: Rejection) -> Failure {
    ProposeError::Rejected(rejection).into()
}

/// Lists what happens in each slot of the service.
fn compare_tasks(before: &State, after: &State, id: ServiceId, plan: &mut ServicePlan) {
    let is_wanted = |task: &Task| task.desired <= TaskState::Running;
    let is_placed = |task: &Task| task.status.state >= TaskState::Assigned;
    let place = |task: &Task| (task.slot, task.node_id.filter(|_| task.slot == 0));
    let dies = |node_id| is_lost(after, node_id) && !is_lost(before, node_id);
    // For each slot: its current task, and the new task that starts or stays pending.
    let mut places: BTreeMap<_, (Option<&Task>, Option<&Task>)> = BTreeMap::new();
    for task in before.tasks_by_service(id).filter(|task| is_wanted(task) && task.occupies_node()) {
        if is_placed(task) {
            let old = &mut places.entry(place(task)).or_default().0;
            *old = old.filter(|old| old.meta.created_at < task.meta.created_at).or(Some(&**task));
        }
    }
    for task in after.tasks_by_service(id).filter(|task| is_wanted(task)) {
        let (old, new) = places.entry(place(task)).or_default();
        let takes_over = old.is_some_and(|old| old.id != task.id);
        if takes_over || before.task(task.id).is_none_or(|then| !is_placed(then)) {
            *new = Some(&**task);
        }
    }
    for (old, new) in places.into_values() {
        let stays = old.and_then(|old| after.task(old.id)).is_some_and(|old| is_wanted(old))
            && !old.and_then(|old| old.node_id).is_some_and(dies);
        plan.kept += u64::from(stays);
        let (step, task) = match (old, new) {
            (_, Some(new)) if !is_placed(new) => (TaskStep::Wait, new),
            (Some(_), _) if stays => continue,
            (Some(old), Some(new)) if old.node_id == new.node_id => (TaskStep::Replace, new),
            (Some(_), Some(new)) => (TaskStep::Move, new),
            (None, Some(new)) => (TaskStep::Start, new),
            (Some(old), None) => (TaskStep::Stop, old),
            (None, None) => continue,
        };
        let node = |task: &Task| Some(before.node_name(task.node_id.filter(|_| is_placed(task))?));
        plan.tasks.push(PlannedTask {
            name: task.name(),
            step,
            from: old.filter(|_| !stays).and_then(node),
            to: new.and_then(node),
            refusals: task.status.refusals.clone(),
        });
    }
}

/// Adds to the plan why the service will not converge, or how long it will take.
fn evaluate(state: &State, declared: &Service, at_end: &Service, plan: &mut ServicePlan) {
    let waiting = plan.tasks.iter().filter(|task| task.step == TaskStep::Wait).count();
    let was_moving = declared.update_status.as_ref().is_some_and(|status| status.state.is_moving());
    let update = at_end.update_status.as_ref().filter(|_| was_moving);
    let mut tasks = state.tasks_by_service(at_end.id);
    let is_nowhere = at_end.spec.mode == ServiceMode::Global
        && at_end.spec.schedule.is_none()
        && !tasks.any(|task| task.desired <= TaskState::Running);
    let note = at_end
        .automation
        .room
        .as_ref()
        .filter(|_| at_end.automation.room != declared.automation.room);
    plan.shortage = note.map(|note| note.text.clone());
    plan.waits_s =
        update.and_then(|update| Some(update.completed_at?.since(update.started_at).as_secs()));
    plan.obstacle =
        match update {
            _ if plan.unfinished => None,
            Some(update) if update.state.is_moving() => {
                let wait = group_waits::wait_of(state, at_end, update.started_at.into());
                let wait = wait.filter(|wait| !wait.is_routine(state));
                Some(wait.map_or("the update gets stuck".to_owned(), |it| {
                    it.describe(state).to_string()
                }))
            }
            Some(update) if update.state != UpdateState::Completed && !is_rollback(declared) => {
                Some(update.message.clone())
            }
            _ if waiting > 0 => Some(format!("no node can run {waiting} of its tasks")),
            _ if is_nowhere => Some("no node is eligible".to_owned()),
            _ => None,
        };
}

fn is_rollback(service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| status.state.is_rollback())
}
