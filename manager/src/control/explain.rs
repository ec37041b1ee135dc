//! `svc explain`: why tasks are not where the user wants them, and what would help.

use super::handler::{Call, Handler};
use crate::loops::scheduler::{cluster_of, request_of};
use shoal_model::control::request::ExplainService;
use shoal_model::control::{Explanation, TaskExplanation};
use shoal_model::primitives::time::human_duration;
use shoal_model::route::traffic_poll::Score;
use shoal_model::service::UpdateState;
use shoal_model::spec::RestartCondition;
use shoal_model::stack::DeploymentState;
use shoal_model::task::priority::MemoryKill;
use shoal_model::task::{ExitCause, ExitRecord, RefusalKind};
use shoal_model::{
    NodeState, Service, ServiceMode, Task, TaskId, TaskState, TaskStatus, Timestamp,
};
use shoal_rules::cluster::platforms;
use shoal_rules::data::volumes::{failover, stranded};
use shoal_rules::orchestrator::group_waits;
use shoal_rules::orchestrator::{self, Obstacle, obstacle};
use shoal_rules::release_analysis::{REQUESTS_FOR_PROMOTION, Release, unconfirmed_failures};
use shoal_rules::service::progress;
use shoal_rules::task::crashes::{self, Account, Crashes};
use shoal_rules::task::memory_kills;
use shoal_rules::task::{broken_path, serves};
use shoal_rules::{Failure, access};
use shoal_scheduler::TaskRequest;
use shoal_store::{State, slot_of};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Maximum number of tasks that one answer explains; the summary counts them all.
const TASKS_EXPLAINED_MAX: usize = 50;

impl Handler for ExplainService {
    async fn handle(self, call: Call<'_>) -> Result<Explanation, Failure> {
        let Self(id) = self;
        let Call { context, state, .. } = call;
        let service = state.service(id).ok_or_else(|| Failure::not_found("service", id))?;
        let mut explanation = explain(state, service, call.access.is_admin(), context.clock.now());
        let placement =
            super::rebalance::explain(&context.gauge.attach(state), service, context.clock.now());
        let routes = super::route::explain(state, service, &context.netfeeds.traffic());
        let score = context.analysis_results.scores.borrow().get(&id).copied();
        let requests = explain_requests(state, service, score, context.clock.now());
        let platforms = platforms::explain(state, &service.spec);
        // Report only the waits of drains and moves here, because an update's wait already has its
        // own line.
        let wait = group_waits::wait_of(state, service, context.clock.now().into());
        let wait = wait.filter(|it| !it.is_of_update()).map(|it| it.describe(state).to_string());
        for line in wait.into_iter().chain(placement).chain(platforms).chain(requests).chain(routes)
        {
            explanation.summary = format!("{}\n{line}", explanation.summary);
        }
        Ok(explanation)
    }
}

/// Explains the result of release analysis. `score` has the counts so far, while the proxies are
/// being polled.
fn explain_requests(
    state: &State,
    service: &Service,
    score: Option<Score>,
    now: Timestamp,
) -> Option<String> {
    if let Some(warning) = unconfirmed_failures(service) {
        return Some(warning);
    }
    let Some(release) = Release::of(state, service) else {
        let status = service.update_status.as_ref()?;
        let failed = status.state.is_rollback() || status.state.is_paused();
        let outcome = if failed { "release was stopped" } else { "canary was promoted" };
        return Some(format!("the last {outcome} based on its request metrics: {}", status.score?));
    };
    let score = score.unwrap_or_default();
    if !release.is_canary && score == Score::default() {
        return None;
    }
    let promotion = service.spec.promote_after_ms.map(Duration::from_millis);
    let outlook = match (release.rules(service, now), promotion) {
        (None, _) if service.spec.ignores_requests => {
            "release analysis is off (--judge off)".to_owned()
        }
        (None, _) => "release analysis has ended, because the release is too old".to_owned(),
        _ if !release.is_canary => {
            "the update is rolled back if most requests to the new version fail".to_owned()
        }
        (_, None) => {
            "the canary is aborted if significantly more of its requests fail than those of the \
             stable version"
                .to_owned()
        }
        (_, Some(wait)) => format!(
            "the canary is aborted if significantly more of its requests fail than those of the \
             stable version; it is promoted if it is no worse after {wait:?} and \
             {REQUESTS_FOR_PROMOTION} successful requests"
        ),
    };
    if score == Score::default() {
        return Some(format!("so far there were no requests; {outlook}"));
    }
    Some(format!("so far {score}; {outlook}"))
}

fn explain(state: &State, service: &Service, is_admin: bool, now: Timestamp) -> Explanation {
    let crashes = Crashes::of(state, service, now);
    let (mut crashed, mut misplaced): (Vec<_>, Vec<_>) =
        newest_of_slots(state, service).into_iter().partition(|task| is_fine(state, task));
    crashed.retain(|task| {
        serves(state, task)
            && (crashes.account(task).is_some() || crashes.survived_kill(task).is_some())
    });
    misplaced.append(&mut crashed);
    let placement = misplaced
        .iter()
        .any(|task| task.status.state < TaskState::Assigned)
        .then(|| cluster_of(state));
    let mut tasks: Vec<_> = misplaced
        .iter()
        .take(TASKS_EXPLAINED_MAX)
        .map(|task| {
            let mut explanation = explain_task(state, task, placement.as_ref(), &crashes);
            explanation.fix.extend(best_copies(state, task, now));
            explanation
        })
        .collect();
    if !service.pending_delete && !service.is_idle() {
        tasks.extend(explain_absence(state, service));
    }
    let mut summary = summary(state, service, misplaced.len(), now);
    let update = explain_canary(state, service, &tasks)
        .or_else(|| explain_update(state, service, &tasks, placement.as_ref(), &crashes, now));
    if let Some(update) = update {
        summary = format!("{summary}\n{update}");
    }
    let shortage =
        shoal_rules::task::capacity::note_since(service, progress::changed_at(state, service));
    for note in service.automation.notes().chain(shortage) {
        summary = format!("{summary}\n{} ({})", note.text, note.at.format("%Y-%m-%d %H:%M:%S UTC"));
    }
    let hosts: BTreeSet<_> =
        state.routes_of(service.id).map(|it| it.spec.key.host.as_str()).collect();
    for problem in
        hosts.iter().filter_map(|host| shoal_rules::ingress::dns_records::problem(state, host))
    {
        summary = format!("{summary}\n{problem}");
    }
    let certificates = hosts.iter().filter_map(|host| {
        let whole = state.certificate_by_name(host)?.without_keys();
        Some(if is_admin { whole } else { access::certificate(whole) })
    });
    for problem in certificates.filter_map(|certificate| certificate.problem(now)) {
        summary = format!("{summary}\n{problem}");
    }
    if let Some(found) = shoal_rules::data::volumes::nested::of(state, service) {
        summary = format!("{summary}\n{}\n{}", found.reason(), found.way_out(state));
    } else if let Some(found) =
        shoal_rules::data::volumes::anonymous::with_data(state, service).first()
    {
        summary = format!("{summary}\n{}\n{}", found.reason(), found.way_out(state));
    }
    for found in shoal_rules::data::uploaded_mounts::report::of_service(state, service) {
        summary = format!("{summary}\n{}\n{}", found.reason(), found.way_out());
    }
    Explanation { summary, tasks }
}

/// Describes what a failover would lose, for each of the task's volumes whose primary node is
/// unreachable. This changes with time, so it can't be part of a stored refusal.
fn best_copies(state: &State, task: &Task, now: Timestamp) -> Vec<String> {
    let bound = state
        .volumes_bound_to(slot_of(task))
        .filter(|volume| task.spec.mount_of(&volume.name).is_some());
    let lost = bound.filter(|volume| state.ready_node(volume.node_id).is_none());
    let notes = lost.filter_map(|volume| {
        let reachable = volume.whole_copies().filter(|(id, _)| state.ready_node(*id).is_some());
        let (node_id, as_of) = reachable.max_by_key(|(id, _)| volume.copy_rank(*id))?;
        let node = state.node_name(node_id);
        let age = now.since(as_of);
        let obstacle =
            volume.failover_within().and_then(|_| failover::automatic(state, volume, now).err());
        let automatic = obstacle
            .map(|why| format!(", and there is no automatic failover: {why}"))
            .unwrap_or_default();
        let name = &volume.name;
        let age = human_duration(age).to_lowercase();
        let damage = if volume.status.damaged_copies.contains(&node_id) {
            format!(" and damaged ({})", failover::way_around_damage(state, volume))
        } else {
            String::new()
        };
        Some(format!(
            "; the best standby copy of `{name}`, on node `{node}`, is {age} \
             old{damage}{automatic}"
        ))
    });
    notes.collect()
}

/// Returns the suggested fix for the first explained task that has the service's newest spec. An
/// update's own advice starts with the same text, so that clients can show it only once.
fn fix_of_new_task<'a>(
    state: &State,
    service: &Service,
    tasks: &'a [TaskExplanation],
) -> Option<&'a str> {
    let is_new = |id| state.task(id).is_some_and(|task| task.spec_version == service.spec_version);
    let found = tasks.iter().find(|task| !task.fix.is_empty() && is_new(task.task_id))?;
    Some(&found.fix)
}

/// Explains the canary's status, if there is a canary. A promotion is suggested only while its
/// tasks are healthy.
fn explain_canary(state: &State, service: &Service, tasks: &[TaskExplanation]) -> Option<String> {
    let status = service.update_status.as_ref().filter(|_| !service.pending_delete)?;
    let versions = progress::versions(state, service, &BTreeMap::new());
    let [stable, canary] = &versions[..] else { return None };
    let share = match (stable.ready, canary.ready) {
        (_, 0) => "the canary has no ready task, and gets no requests",
        (0, _) => "the stable version has no ready task, so the canary gets all requests",
        _ => &status.message,
    };
    let stack = service.stack().and_then(|name| state.stack_by_name(name));
    let (noun, name) = match stack.filter(|stack| stack.undecided_canary().is_some()) {
        Some(stack) => ("stack", &stack.name),
        None => ("svc rollout", &service.spec.name),
    };
    let abort = format!("abort the canary with `shoal {noun} abort {name}`");
    let advice = match fix_of_new_task(state, service, tasks) {
        Some(fix) => format!("to fix: {fix}; or {abort}"),
        None if canary.ready == 0 => format!("to fix: wait until it is ready, or {abort}"),
        None => format!("to decide: use `shoal {noun} promote {name}`, or {abort}"),
    };
    Some(format!("{share}\n  {advice}"))
}

/// Why an unfinished update is not advancing, and what to do.
fn explain_update(
    state: &State,
    service: &Service,
    tasks: &[TaskExplanation],
    placement: Option<&shoal_scheduler::Cluster>,
    crashes: &Crashes<'_>,
    now: Timestamp,
) -> Option<String> {
    let status = service.update_status.as_ref().filter(|_| !service.pending_delete)?;
    let name = &service.spec.name;
    let undo = if service.previous_spec.is_some() && !status.state.is_rollback() {
        format!("; or undo the update with `{}`", undo_command(state, service))
    } else {
        String::new()
    };
    if status.state.is_paused() {
        let fix = match status.held {
            true => format!("continue with `shoal svc rollout resume {name}`"),
            false if status.awaits_start => format!("wait, and watch `shoal svc logs -f {name}`"),
            false => fix_of_new_task(state, service, tasks).map_or_else(
                || format!("correct the service, or try again with `shoal svc update {name}`"),
                str::to_owned,
            ),
        };
        return Some(format!("{}\n  to fix: {fix}{undo}", status.message));
    }
    // A rollback that release analysis caused has its own line, with the request counts.
    if status.state == UpdateState::RollbackCompleted && status.score.is_none() {
        return Some(format!("it runs its previous version again ({})", status.message));
    }
    if !status.state.is_moving() {
        return None;
    }
    let outlook = orchestrator::outlook(state, service);
    Some(match obstacle(state, service, now.into()) {
        Some(Obstacle::Stuck(task)) => {
            let TaskExplanation { name: task, reason, mut fix, .. } =
                explain_task(state, task, placement, crashes);
            if fix.is_empty() {
                fix = crashes::see_logs(name);
            }
            format!("the update is stuck on `{task}`: {reason}\n  to fix: {fix}{undo}\n{outlook}")
        }
        Some(Obstacle::Starting(task)) => {
            format!("the update is waiting for `{}` to start serving\n{outlook}", task.name())
        }
        Some(Obstacle::Unproven(task)) => broken_path(state, task).unwrap_or_else(|| {
            format!(
                "the update is waiting until `{}` has served for {:?} (--update-monitor)",
                task.name(),
                Duration::from_nanos(service.rollout().min_healthy_ns())
            )
        }),
        None => match crashed_since(state, service, status.started_at) {
            Some(task) => format!(
                "`{}` has crashed during the update\n  to fix: {}{undo}",
                task.name(),
                fix_of_new_task(state, service, tasks)
                    .map_or_else(|| crashes::see_logs(name), str::to_owned)
            ),
            None => group_waits::wait_of(state, service, now.into()).map_or_else(
                || {
                    "the update is waiting before its next step (--update-monitor, --update-delay)"
                        .to_owned()
                },
                |wait| wait.describe(state).to_string(),
            ),
        },
    })
}

/// Returns the rollback command. The services of a failed deployment are rolled back together, as
/// the deployment's own report advises.
fn undo_command(state: &State, service: &Service) -> String {
    let stack = service.stack().and_then(|name| state.stack_by_name(name));
    match stack.filter(|stack| stack.current.state == DeploymentState::Failed) {
        Some(stack) if stack.current.number > 1 && service.spec.task.writes_data() => {
            format!("shoal stack rollback --include {} {}", service.spec.name, stack.name)
        }
        Some(stack) if stack.current.number > 1 => format!("shoal stack rollback {}", stack.name),
        _ => format!("shoal svc rollback {}", service.spec.name),
    }
}

/// Returns a task that was created at or after `since` and has crashed, even if its node has
/// restarted it.
fn crashed_since<'a>(state: &'a State, service: &Service, since: Timestamp) -> Option<&'a Task> {
    newest_of_slots(state, service).into_iter().find(|task| {
        let has_crashed = task.status.state == TaskState::Failed
            || task.status.exits.iter().any(|exit| exit.cause != ExitCause::Interrupted);
        has_crashed && task.status.state != TaskState::Complete && task.meta.created_at >= since
    })
}

fn summary(state: &State, service: &Service, misplaced: usize, now: Timestamp) -> String {
    let name = &service.spec.name;
    let running = state
        .tasks_by_service(service.id)
        .filter(|task| task.desired == TaskState::Running && is_known_to_serve(state, task))
        .filter(|task| !service.is_canary(task))
        .count();
    let wanted = match service.spec.mode {
        _ if service.is_idle() => format!("between two runs, see `shoal svc runs {name}`"),
        _ if service.spec.job.is_some() => {
            let completed = super::service::view(state, service, now).completed_tasks;
            format!("{running} tasks running, {completed} completed")
        }
        ServiceMode::Replicated { replicas } if running as u64 > replicas => {
            format!("{running} tasks running, of which {replicas} will stay")
        }
        ServiceMode::Replicated { replicas } => format!("{running} of {replicas} tasks running"),
        ServiceMode::Global => format!("{running} tasks running, one per eligible node"),
    };
    let state = if service.pending_delete {
        ": the service is being removed and is waiting for its tasks to stop".to_owned()
    } else if misplaced > TASKS_EXPLAINED_MAX {
        format!("; only the first {TASKS_EXPLAINED_MAX} of {misplaced} other tasks are explained")
    } else {
        String::new()
    };
    format!("service `{name}`: {wanted}{state}")
}

/// Returns the representative task of each slot: the newest wanted task, or else the newest task.
fn newest_of_slots<'a>(state: &'a State, service: &Service) -> Vec<&'a Task> {
    let mut slots: BTreeMap<_, &Task> = BTreeMap::new();
    for task in state.tasks_by_service(service.id) {
        let place = (task.slot, (task.slot == 0).then_some(task.node_id), service.is_canary(task));
        let rank = |task: &Task| {
            let wanted = task.desired <= TaskState::Running;
            (wanted, task.meta.created_at, task.id)
        };
        let newest = slots.entry(place).or_insert(task);
        if rank(task) > rank(newest) {
            *newest = task;
        }
    }
    slots.into_values().collect()
}

/// Whether the task is in its desired state: it is serving, or has ended as intended.
fn is_fine(state: &State, task: &Task) -> bool {
    let unwanted = task.desired > TaskState::Running;
    let is_done = task.of_job && task.status.state == TaskState::Complete;
    is_done
        || (!unwanted && is_known_to_serve(state, task))
        || (unwanted && task.status.state.is_terminal())
}

/// Whether the task is serving on a reachable node. The last report from an unreachable node proves
/// nothing.
fn is_known_to_serve(state: &State, task: &Task) -> bool {
    serves(state, task) && unreachable_node(state, task).is_none()
}

/// Explains why a global service has no task at all: no node is eligible, so there is no task to
/// explain.
fn explain_absence(state: &State, service: &Service) -> Option<TaskExplanation> {
    let is_wanted = |task: &std::sync::Arc<Task>| task.desired <= TaskState::Running;
    let has_task = state.tasks_by_service(service.id).any(is_wanted);
    if service.spec.mode != ServiceMode::Global || has_task {
        return None;
    }
    let request = TaskRequest {
        task_id: TaskId::MIN,
        service_id: service.id,
        service_name: service.spec.name.clone(),
        slot: 0,
        spec_version: service.spec_version,
        spec: std::sync::Arc::new(service.spec.task.clone()),
        host_ports: Vec::new(),
        networked: false,
        node_id: None,
        last_node: None,
        is_followed: false,
        tie: None,
        relations: Vec::new(),
    };
    let nodes = shoal_scheduler::explain(&cluster_of(state), &request);
    let refusal = nodes.iter().find_map(|node| node.refusals.first())?;
    Some(TaskExplanation {
        task_id: request.task_id,
        name: request.service_name,
        state: "no task".to_owned(),
        reason: format!("no eligible node: {}", refusal.reason),
        fix: refusal.fix.clone(),
        nodes,
        recovered: false,
    })
}

fn explain_task(
    state: &State,
    task: &Task,
    placement: Option<&shoal_scheduler::Cluster>,
    crashes: &Crashes<'_>,
) -> TaskExplanation {
    let status = &task.status;
    let (word, reason) = activity(task);
    let mut explanation = TaskExplanation {
        task_id: task.id,
        name: task.name(),
        state: word.to_owned(),
        reason,
        fix: String::new(),
        nodes: Vec::new(),
        recovered: false,
    };
    let name = &task.service_name;
    if status.state < TaskState::Assigned {
        if let Some(placement) = placement {
            explanation.nodes = shoal_scheduler::explain(placement, &request_of(state, task));
        }
        explain_waiting(state, task, &mut explanation);
        // If the task's data ties it to an unusable node, report only that. The other nodes'
        // reasons for refusing it are irrelevant.
        if let Some((_, reason)) = stranded::describe(state, task) {
            explanation.reason = reason.to_string();
            explanation.nodes.clear();
        }
    } else if status.state.is_terminal() && task.desired <= TaskState::Running {
        explain_end(state, task, crashes.account(task), &mut explanation);
    } else if let Some(text) = unreachable_node(state, task) {
        explanation.reason = text;
        if word == "running" {
            "unknown".clone_into(&mut explanation.state);
        }
        // Suggest a fix only for a job that may still be running, or for a task that should be
        // running.
        if task.runs_at_most_once() && task.occupies_node() {
            "bring the node back; the job may still be running on it, so no other run starts for \
             10 minutes, or until you run `shoal node rm`"
                .clone_into(&mut explanation.fix);
        } else if task.desired <= TaskState::Running {
            "bring the node back; otherwise the task moves to another node, unless its volume \
             ties it to this node"
                .clone_into(&mut explanation.fix);
        }
    } else if task.desired > TaskState::Running {
        // The task is being stopped on purpose, so it needs no suggested fix, whatever happened
        // before.
    } else if status.state < TaskState::Running && !status.err.is_empty() {
        // The task never ran, so show its error instead of pointing to its logs.
        explanation.reason.clone_from(&status.err);
        explanation.fix =
            "fix the service with `shoal svc update`, or provide what is missing on the \
                           node; the task is retried automatically"
                .to_owned();
    } else if let Some(kill) = crashes.survived_kill(task).filter(|_| !crashes.is_looping(task)) {
        explain_kill(task, kill, &mut explanation);
    } else if let Some(account) = crashes.account(task) {
        explain_crashes(task, account, &mut explanation);
    } else if status.has_flapped() || status.exits.last().is_some_and(ExitRecord::is_success) {
        explanation.fix = crashes::see_logs(name);
    }
    explanation
}

/// Adds the out-of-memory kill of a child process to the task's explanation.
fn explain_kill(task: &Task, kill: MemoryKill, explanation: &mut TaskExplanation) {
    let reason = memory_kills::lost_process(task, kill);
    explanation.recovered = task.status.ready;
    explanation.fix = memory_kills::advice(task, kill.shortage);
    explanation.reason =
        if task.status.ready { reason } else { format!("{reason}; now {}", explanation.reason) };
}

/// Adds the crashes of a task that is still wanted to its explanation.
fn explain_crashes(task: &Task, account: Account, explanation: &mut TaskExplanation) {
    let Account { reason, fix, is_loop, last_at } = account;
    explanation.recovered = task.status.ready && !is_loop;
    explanation.fix = fix;
    explanation.reason = if explanation.recovered {
        format!("{reason} ({}); it runs again", last_at.format("%Y-%m-%d %H:%M:%S UTC"))
    } else if is_loop || is_between_containers(task) {
        reason
    } else {
        format!("{reason}; now {}", explanation.reason)
    };
}

/// Explains a task that has ended and will not be replaced.
fn explain_end(
    state: &State,
    task: &Task,
    account: Option<Account>,
    explanation: &mut TaskExplanation,
) {
    let policy = &task.spec.restart;
    let setting = match (policy.condition, policy.attempts_max()) {
        (RestartCondition::None, _) => "--restart-condition none".to_owned(),
        (_, Some(most)) if task.status.state != TaskState::Complete => {
            format!("--restart-max-attempts {most}")
        }
        (RestartCondition::OnFailure, _) => "--restart-condition on-failure".to_owned(),
        (RestartCondition::Any, _) => "--restart-condition any".to_owned(),
    };
    let how = match task.status.state {
        TaskState::Complete => "it has completed".to_owned(),
        _ => format!("it has ended ({})", explanation.reason),
    };
    explanation.reason = format!("{how}, and its restart policy (`{setting}`) does not restart it");
    let is_scheduled = state.service(task.service_id).is_some_and(|it| it.spec.schedule.is_some());
    let command = if is_scheduled { "run-now" } else { "update --force" };
    explanation.fix = format!("run it again with `shoal svc {command} {}`", task.service_name);
    if let Some(account) = account.filter(|_| task.status.state == TaskState::Failed) {
        explanation.fix = format!("{}; after that, {}", account.fix, explanation.fix);
    }
}

/// Returns the task's current activity, as a single word and as a sentence.
fn activity(task: &Task) -> (&'static str, String) {
    let status = &task.status;
    let with_error = |text: &str| match status.err.as_str() {
        "" => text.to_owned(),
        err => format!("{text} ({err})"),
    };
    let (word, text) = match status.state {
        state if state.is_terminal() && status.err.is_empty() => {
            (state.as_str(), "no error was reported")
        }
        state if state.is_terminal() => (state.as_str(), status.err.as_str()),
        _ if task.desired > TaskState::Running => ("stopping", "it is being stopped"),
        TaskState::New | TaskState::Pending => ("pending", "it is waiting for a node"),
        _ if status.message == TaskStatus::AWAITING_FILES => {
            ("starting", "it is waiting for its secrets and configs")
        }
        TaskState::Assigned | TaskState::Accepted => ("preparing", "it is being sent to its node"),
        TaskState::Preparing => ("preparing", "its node is getting the image"),
        TaskState::Ready if task.desired == TaskState::Ready => (
            "waiting",
            "its node has the image, and it starts when it can take over from the old task",
        ),
        TaskState::Running if status.ready => ("running", "it is running"),
        TaskState::Running if is_between_containers(task) => {
            return (
                "restarting",
                with_error("its container has exited and will be started again"),
            );
        }
        TaskState::Running if status.has_flapped() => {
            return (
                "running",
                with_error("it was ready earlier, but receives no connections now"),
            );
        }
        TaskState::Running if status.err.is_empty() => {
            ("starting", "it is running, but is not ready yet")
        }
        TaskState::Running => return ("starting", with_error("it is still starting")),
        _ => ("starting", "its container is being started"),
    };
    (word, text.to_owned())
}

/// Whether the task's container has ended, and its node has not started the next one yet.
fn is_between_containers(task: &Task) -> bool {
    task.status.container.as_ref().is_some_and(|container| container.pid == 0)
}

/// Explains a task without a node: either no node is eligible, or the task has only just been
/// created.
fn explain_waiting(state: &State, task: &Task, explanation: &mut TaskExplanation) {
    let fitting = explanation.nodes.iter().any(|node| node.refusals.is_empty());
    let mut refusals: Vec<_> = task.status.refusals.iter().collect();
    // The reason that excludes the most nodes comes first. Ties go to the one checked last, which
    // is more specific to the service than node readiness.
    refusals.reverse();
    refusals.sort_by_key(|refusal| std::cmp::Reverse(refusal.nodes));
    // List a volume refusal first, because adding a node never helps a task that is waiting for its
    // data.
    refusals.sort_by_key(|refusal| refusal.filter != RefusalKind::Volume);
    // These refusals apply to every node, so the scheduler's filters don't show them. Read them
    // from the task's status.
    let everywhere = task.status.refusals.iter().find(|refusal| {
        refusal.filter == RefusalKind::Address
            || (refusal.filter == RefusalKind::Volume && refusal.nodes == 0)
    });
    if let Some(refusal) = everywhere.filter(|_| fitting) {
        // A node fits, but the task is refused everywhere, for example because its network has no
        // free address.
        explanation.reason.clone_from(&refusal.reason);
        explanation.fix.clone_from(&refusal.fix);
    } else if let Some(refusal) = refusals.first().filter(|_| !fitting) {
        let all = refusals.iter().map(|r| r.reason.as_str());
        explanation.reason = all.collect::<Vec<_>>().join("; ");
        explanation.fix.clone_from(&refusal.fix);
    } else if explanation.nodes.is_empty() {
        explanation.reason = "there is no node that it could run on".to_owned();
        explanation.fix = "add a node (`shoal join-token worker`)".to_owned();
    } else if let Some(failed) = failed_before(state, task).filter(|_| fitting) {
        explanation.reason = format!(
            "the previous task failed{}: {}; retrying with backoff",
            on_node(state, failed),
            failed.status.err
        );
        explanation.fix =
            "fix the service with `shoal svc update`, or provide what is missing".to_owned();
    } else if fitting {
        explanation.reason = "it is waiting for the scheduler; a node is available".to_owned();
    } else if let Some(refusal) = explanation.nodes.iter().find_map(|n| n.refusals.first()) {
        explanation.reason = format!("no node can run it: {}", refusal.reason);
        explanation.fix.clone_from(&refusal.fix);
    }
}

/// Returns the previous task in the same slot, if it failed with a reason.
fn failed_before<'a>(state: &'a State, task: &Task) -> Option<&'a Task> {
    let place = |task: &Task| (task.slot, (task.slot == 0).then_some(task.node_id));
    state
        .tasks_by_service(task.service_id)
        .filter(|other| other.id != task.id && place(other) == place(task))
        .max_by_key(|other| (other.meta.created_at, other.id))
        .filter(|other| matches!(other.status.state, TaskState::Failed | TaskState::Rejected))
        .filter(|other| !other.status.err.is_empty())
        .map(|other| &**other)
}

fn on_node(state: &State, task: &Task) -> String {
    let node = task.node_id.and_then(|id| state.node(id));
    node.map_or_else(String::new, |node| format!(" on `{}`", node.display_name()))
}

fn unreachable_node(state: &State, task: &Task) -> Option<String> {
    let node = state.node(task.node_id?)?;
    match node.status.state {
        NodeState::Ready => None,
        NodeState::Unknown | NodeState::Down | NodeState::Disconnected => Some(format!(
            "its node `{}` is {}: {}",
            node.display_name(),
            node.status.state.as_str(),
            node.status.message
        )),
    }
}
