//! Rolls out a changed spec: replaces the tasks of older versions, a few slots at a time.
//!
//! A successor is first prepared beside the old task: it gets a node and its image. Stop-first then
//! stops the old task, and start-first starts the new one. In either order the old task stops first
//! if the successor needs its capacity. The slot counts against the parallelism until the new task
//! has passed its health check, or has served for the minimum healthy time.
//!
//! While [release analysis](crate::release_analysis) has no result, both versions serve and the
//! update takes no step.

use super::budget::{self, UpdateWait};
use super::deadline;
use super::desired::{start, stop};
use super::inputs::{Inputs, is_live, is_serving, is_wanted};
use super::new_task::TaskFactory;
use super::overlap::{self, Overlap};
use super::progress::{IN_FLIGHT, Progress, Stage, Step};
use super::reason::Reason;
use super::restart::{RestartDecision, evaluate};
use super::turns::parallelism;
use super::version::{is_current, keeps_versions};
use crate::access::Later;
use crate::allocator::{self, AllocationError};
use crate::data::volumes::protection::for_rollback;
use crate::orchestrator::rollback;
use crate::task::capacity::Compromise;
use crate::task::proof::is_watched;
use crate::validate::{self, implied_job};
use crate::{Moment, Pass};
use shoal_model::route::traffic_poll::Score;
use shoal_model::service::{UpdateState, UpdateStatus};
use shoal_model::spec::FailureAction;
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::task::proof::Proof;
use shoal_model::{Service, ServiceSpec, Task, TaskState};
use shoal_store::holds_node;
use std::time::Duration;

/// The maximum number of blocked slots that an update skips. If more are blocked, the spec is the
/// likely cause, and further successors would only load the scheduler.
const BLOCKED_SKIPPED_MAX: usize = 32;

/// How long after an update completes crashes can still fail it, provided that its deployment is
/// still running. A deployment may wait for another service for weeks, and later crashes more
/// likely have another cause.
const WATCHED_AFTER_END: Duration = Duration::from_secs(300);

/// Stages in which a successor waits for its turn.
const QUEUED: [Stage; 3] = [Stage::Preparing, Stage::Prepared, Stage::Cramped];

/// Takes the next step of the update of a settled service, if there is one to take.
pub(super) fn plan(inputs: &Inputs<'_>, pass: &mut Pass) {
    let service = inputs.service;
    let status = service.update_status.as_ref();
    if let Some(status) = status
        && let Some(why) = why_failed_after_end(inputs, status)
    {
        let reopened = UpdateStatus { completed_at: None, ..status.clone() };
        pass.actions.extend(fail(inputs, &reopened, &why));
        return;
    }
    let mut tasks = inputs.state.tasks_by_service(service.id);
    let has_old = tasks.any(|task| is_wanted(task) && !is_current(inputs.state, service, task));
    if !has_old && !status.is_some_and(|status| status.state.is_moving() || status.awaits_start) {
        return;
    }
    let progress = Progress::of(inputs.state, service, inputs.now);
    for task in progress.steps.iter().flat_map(|step| step.tasks.live()) {
        progress.proofs.watch(task, pass);
    }
    match status {
        // An update identifies its own tasks, and so its failures, by a creation time after its
        // start. That fails if the start time is in the future.
        Some(status) if status.state.is_moving() && inputs.now.is_ahead(status.started_at) => {
            let status = UpdateStatus { started_at: inputs.now.wall, ..status.clone() };
            pass.actions.push(with_status(service, status));
        }
        Some(status) if status.state.is_moving() => advance(inputs, &progress, status, pass),
        Some(status)
            if status.awaits_start
                && !status.held
                && !progress.is_untried()
                && deadline::spared(inputs, &progress).is_none()
                && !matches!(
                    budget::update_wait(inputs, &progress, pass),
                    Some(UpdateWait::Member(_))
                ) =>
        {
            pass.actions.push(with_status(service, after_wait(inputs, status)));
        }
        // The update waits for one of its successors to get a node.
        Some(status) if status.awaits_start && progress.is_untried() => {}
        Some(status) if status.state.is_paused() => {
            // Finish the replacements that have begun, but start no new ones.
            finish_overlaps(inputs, &progress, pass);
            // Stop the waiting successors, except in slots where a task has to leave its node: the
            // planner may need the successor there.
            let has_to_leave = |task: &Task| Reason::of(inputs, task).is_some();
            let is_spare =
                |step: &&Step<'_>| !step.old.is_empty() && !step.tasks.live().any(has_to_leave);
            let successors = progress.steps.iter().filter(is_spare).filter_map(|step| step.new);
            let waiting = successors.filter(|task| task.desired == TaskState::Ready);
            pass.actions.extend(waiting.map(|task| stop(inputs, task)));
        }
        Some(_) | None => {
            // These slots were on unreachable nodes when the update ended. They are now replaced
            // with the update's parallelism and checks.
            let is_due = |step: &Step<'_>| {
                !step.old.is_empty()
                    && (step.new.is_none()
                        || !matches!(step.stage, Stage::Absent | Stage::Done | Stage::Failed))
                    && !step.old.iter().all(|old| inputs.is_on_down_node(old))
            };
            if progress.steps.iter().any(is_due) {
                let status = match status.filter(|status| status.state.is_rollback()) {
                    Some(it) => UpdateStatus::rolling_back(inputs.now.wall, it.message.clone()),
                    None => UpdateStatus::updating(inputs.now.wall),
                };
                pass.actions.push(with_status(service, status));
            }
        }
    }
}

fn advance(inputs: &Inputs<'_>, progress: &Progress<'_>, status: &UpdateStatus, pass: &mut Pass) {
    let config = inputs.service.rollout();
    if let Some(why) = why_it_fails(inputs, progress, status) {
        pass.actions.extend(fail(inputs, status, &why));
        return;
    }
    if let Some(score) = inputs.outcome.failure() {
        pass.actions.extend(fail_by_requests(inputs, status, score));
        return;
    }
    if let Some(noted) = with_unconfirmed_failures(inputs, status) {
        pass.actions.push(noted);
        return;
    }
    if inputs.outcome.keeps_old_tasks() {
        return;
    }
    finish_overlaps(inputs, progress, pass);
    if is_exhausted(progress) && !progress.is_untried() {
        finish(inputs, progress, status, pass);
        return;
    }
    match (deadline::left(inputs, progress, status), budget::update_wait(inputs, progress, pass)) {
        (None, _) | (_, Some(UpdateWait::Turn)) => {}
        (Some(Duration::ZERO), wait) if pass.actions.is_empty() => {
            pass.actions.extend(miss_deadline(inputs, progress, status, wait));
            return;
        }
        (Some(left), _) => pass.wake_after(left),
    }
    let at_once = parallelism(inputs);
    let mut capacity = at_once.saturating_sub(progress.in_flight());
    if config.delay_ns > 0 {
        // The slots of a batch don't become ready at the same moment. The delay applies only to the
        // next batch, not to the rest of this one.
        let in_batch = progress.begun() % at_once;
        capacity = capacity.min(at_once - in_batch);
        if let Some(wait) = delay_left(inputs, progress) {
            pass.wake_after(wait);
            capacity = if in_batch == 0 { 0 } else { capacity.min(progress.late()) };
        }
    }
    let last_good = progress.last_good();
    let queued = progress.at(&QUEUED).filter(|step| Some(step.place) != last_good).count()
        + progress.at(&[Stage::Blocked]).skip(BLOCKED_SKIPPED_MAX).count();
    // Stop-first pulls the images of the next batch early. With start-first that would take this
    // batch's spare capacity.
    let batch = if inputs.service.starts_first() { capacity } else { at_once };
    let ahead = batch.saturating_sub(queued);
    capacity = switch_over(inputs, progress, capacity, pass);
    prepare_successors(inputs, progress, (ahead, capacity), pass);
}

/// Creates successors for at most `ahead` slots whose old task is running, and replaces at most
/// `capacity` old tasks that are not running. An old task that no node can take is replaced at
/// once.
fn prepare_successors(
    inputs: &Inputs<'_>,
    progress: &Progress<'_>,
    (mut ahead, mut capacity): (usize, usize),
    pass: &mut Pass,
) {
    for step in progress.at(&[Stage::Outdated]) {
        let is_broken = budget::is_slot_broken(inputs, step);
        let is_restored = |old: &&Task| step.tasks.is_restored(old);
        let is_kept = keeps_versions(inputs.service) && step.old.iter().any(is_restored);
        let mut placed = progress.placed(step);
        if placed.any(|task| is_live(task) && task.status.state == TaskState::Running) || is_kept {
            // The queued slots wait for an empty slot to be filled, so the empty slot must not wait
            // for them in turn.
            let is_empty = step.tasks.gap(progress.proofs).is_some();
            if !is_getting_capacity(inputs, step) && (take(&mut ahead) || is_empty || is_broken) {
                pass.actions.extend(successor(inputs, step));
            }
        } else if step.old.iter().all(|old| progress.is_unplaceable(old))
            || take(&mut capacity)
            || is_broken
        {
            // Create the new task in the same log entry. Otherwise the slot would be refilled with
            // its old version.
            stop_old(inputs, step, pass);
            pass.actions.extend(successor(inputs, step));
        }
    }
}

/// Returns why the update's failure action applies now, if it does.
fn why_it_fails(
    inputs: &Inputs<'_>,
    progress: &Progress<'_>,
    status: &UpdateStatus,
) -> Option<String> {
    let config = inputs.service.rollout();
    if config.failure_action == FailureAction::Continue {
        return None;
    }
    let steps = progress.steps.iter();
    let failed =
        steps.filter(|step| !step.failures.is_empty() || progress.repaired_crash(step).is_some());
    let tolerated = progress.steps.len() as u64 * u64::from(config.max_failure_permille) / 1_000;
    if failed.count() as u64 > tolerated {
        return Some(why_failed(progress).unwrap_or_default());
    }
    let has_old = progress.steps.iter().any(|step| !step.old.is_empty());
    let peer = budget::failed_peer(inputs, status).filter(|_| has_old)?;
    Some(format!(
        "the update of `{}`, which is in the same replica group, has failed",
        peer.spec.name
    ))
}

/// Whether an old task has no node, and may get the capacity of a task that is stopping in its
/// slot.
fn is_getting_capacity(inputs: &Inputs<'_>, step: &Step<'_>) -> bool {
    let is_stopping =
        |task: &Task| holds_node(task) && !is_wanted(task) && !inputs.is_on_down_node(task);
    step.old.iter().any(|old| !holds_node(old)) && step.tasks.all().any(is_stopping)
}

/// Stops the old tasks whose successors have passed their checks while running beside them.
fn finish_overlaps(inputs: &Inputs<'_>, progress: &Progress<'_>, pass: &mut Pass) {
    let last_good = progress.last_good();
    for step in progress.at(&[Stage::Overlapping]).filter(|_| !inputs.outcome.keeps_old_tasks()) {
        if Some(step.place) != last_good {
            stop_old(inputs, step, pass);
        }
    }
}

/// Starts the replacement in at most `capacity` slots that have a waiting successor. Returns the
/// remaining capacity.
fn switch_over(
    inputs: &Inputs<'_>,
    progress: &Progress<'_>,
    mut capacity: usize,
    pass: &mut Pass,
) -> usize {
    let last_good = progress.last_good();
    // A start-first slot that has two placed tasks is about to stop one of them, which frees
    // capacity.
    let is_doubled = |step| progress.starts_first(step) && progress.placed(step).count() > 1;
    let capacity_comes =
        progress.steps.iter().filter(|step| step.stage != Stage::Failed).any(is_doubled);
    let is_empty = |step: &Step<'_>| {
        (step.stage == Stage::Outdated || QUEUED.contains(&step.stage))
            && step.tasks.gap(progress.proofs).is_some()
    };
    let empty = progress.steps.iter().filter(|step| is_empty(step)).count();
    // The slot of the last good task goes last, so a slot that does not serve must not wait for it.
    let spared = progress.steps.iter().filter(|it| is_empty(it) && Some(it.place) == last_good);
    let spared = spared.count();
    let mut note = None;
    for step in progress.at(&[Stage::Prepared, Stage::Cramped]) {
        if step.stage == Stage::Prepared && progress.starts_first(step) {
            let Some(new) = step.new.filter(|_| capacity > 0) else { continue };
            let overlap = overlap::of(inputs, new);
            match overlap {
                Overlap::Later => pass.wake_after(overlap::LOOK_PERIOD),
                Overlap::Lacks(Compromise::StopsFirst)
                    if Some(step.place) == last_good
                        || step.old.iter().any(|old| budget::holds(inputs, old, pass)) =>
                {
                    continue;
                }
                Overlap::Lacks(Compromise::StopsFirst) => stop_old(inputs, step, pass),
                Overlap::Fits | Overlap::Lacks(Compromise::StartsFirst | Compromise::Starts) => {
                    pass.actions.push(start(new));
                }
            }
            capacity -= usize::from(overlap != Overlap::Later);
            note = note.or_else(|| overlap::note(inputs, new, overlap));
            continue;
        }
        if budget::is_slot_broken(inputs, step) {
            capacity = capacity.saturating_sub(1);
            stop_old(inputs, step, pass);
            continue;
        }
        // The slots that a drain or an earlier update has emptied count against the parallelism
        // too.
        let empty = if step.old.iter().any(|old| is_serving(old)) { empty } else { empty - spared };
        let waits = Some(step.place) == last_good
            || (step.stage == Stage::Cramped && capacity_comes)
            || (capacity <= empty && !is_empty(step))
            || is_held_up(inputs, step, pass)
            || step.old.iter().any(|old| budget::holds(inputs, old, pass));
        if !waits && take(&mut capacity) {
            stop_old(inputs, step, pass);
        }
    }
    pass.actions.extend(note);
    capacity
}

/// Whether the successor would still have to wait for another task after the serving old task has
/// ended.
fn is_held_up(inputs: &Inputs<'_>, step: &Step<'_>, pass: &mut Pass) -> bool {
    step.old.iter().any(|old| is_serving(old)) && step.tasks.is_blocked(inputs, pass)
}

fn take(budget: &mut usize) -> bool {
    let has_some = *budget > 0;
    *budget -= usize::from(has_some);
    has_some
}

fn stop_old(inputs: &Inputs<'_>, step: &Step<'_>, pass: &mut Pass) {
    pass.actions.extend(step.old.iter().map(|task| stop(inputs, task)));
}

fn successor(inputs: &Inputs<'_>, step: &Step<'_>) -> Option<StoreAction> {
    let not_before =
        match step.failures.last().map(|task| evaluate(inputs, &step.tasks.tasks, task)) {
            Some(RestartDecision::Replace(at)) => at,
            Some(RestartDecision::Stay) | None => None,
        };
    TaskFactory::new(inputs).prepare(step.place, not_before)
}

/// Returns how much of `--update-delay` remains since the last batch.
fn delay_left(inputs: &Inputs<'_>, progress: &Progress<'_>) -> Option<Duration> {
    let delay = Duration::from_nanos(inputs.service.rollout().delay_ns);
    let started = progress.at(&[Stage::Moving, Stage::Overlapping, Stage::Done]);
    let started = started.filter_map(|step| {
        // A rollback keeps the tasks that the update had not reached. They don't count as a batch,
        // so no delay follows them.
        let new = step.new.filter(|task| task.spec_version >= inputs.service.spec_version)?;
        Some(since_takeover(step, new, inputs.now))
    });
    let failed = progress.steps.iter().filter_map(|step| step.failures.first());
    let passed = started.chain(failed.map(|task| inputs.now.age(task.meta.updated_at))).min()?;
    (passed < delay).then(|| delay - passed)
}

/// Returns how long ago `new` started serving in its slot.
///
/// A task's record changes each time the task crashes or flaps. That must neither restart the delay
/// nor end it, so for such a task the time is measured from the end of its predecessor.
fn since_takeover(step: &Step<'_>, new: &Task, now: Moment) -> Duration {
    if new.status.restarts == 0 && !new.status.has_flapped() {
        return now.age(new.serving_since());
    }
    let replaced = step.tasks.tasks.iter().filter(|task| !is_wanted(task));
    replaced.map(|task| now.age(task.meta.updated_at)).fold(now.age(new.meta.created_at), Ord::min)
}

/// Fails an update whose deadline has passed. The update is only paused instead while no node can
/// run the new version, a task with data is still starting, or a member of its replica group is
/// unavailable.
fn miss_deadline(
    inputs: &Inputs<'_>,
    progress: &Progress<'_>,
    status: &UpdateStatus,
    wait: Option<UpdateWait<'_>>,
) -> Vec<StoreAction> {
    let why = deadline::why_late(inputs, progress);
    let why = match (deadline::spared(inputs, progress), wait) {
        (_, Some(UpdateWait::Member(member))) => format!(
            "its replica group lacks {}, and the update continues once that member is available",
            member.describe(inputs.state)
        ),
        (Some(task), _) => format!(
            "{why}; `{}` may be recovering its data, so it is not stopped, and the update continues once it is ready",
            task.name()
        ),
        _ if progress.is_untried() => {
            format!("{why}; no node can run the service, and the update continues once one can")
        }
        _ => return fail(inputs, status, &why),
    };
    vec![paused(inputs.service, &UpdateStatus { awaits_start: true, ..status.clone() }, &why)]
}

/// Resumes an update that [`miss_deadline`] has paused. After a slow start the update keeps its
/// start time, so that a failure of the slow task still counts. After a wait for nodes, the
/// deadline restarts.
fn after_wait(inputs: &Inputs<'_>, status: &UpdateStatus) -> UpdateStatus {
    let has_begun = inputs.tasks().any(|task| {
        task.spec_version >= inputs.service.spec_version && task.status.state >= TaskState::Starting
    });
    let started_at = if has_begun { status.started_at } else { inputs.now.wall };
    if status.state.is_rollback() {
        UpdateStatus::rolling_back(started_at, "rollback resumed".to_owned())
    } else {
        UpdateStatus::updating(started_at)
    }
}

/// Whether the update has tried every slot, except perhaps the slot of the last good task, which is
/// never given to a failing version.
fn is_exhausted(progress: &Progress<'_>) -> bool {
    let only_failures = progress.at(&[Stage::Failed]).next().is_some()
        && !progress.at(&[Stage::Done]).any(|step| step.new.is_some_and(is_live));
    let kept = progress.last_good().filter(|_| only_failures);
    progress.steps.iter().all(|step| {
        matches!(step.stage, Stage::Done | Stage::Failed | Stage::Absent)
            || (Some(step.place) == kept && !IN_FLIGHT.contains(&step.stage))
    })
}

/// Ends the update once its tasks have served for their monitor windows.
fn finish(inputs: &Inputs<'_>, progress: &Progress<'_>, status: &UpdateStatus, pass: &mut Pass) {
    let now = inputs.now;
    // Tasks that a rollback has kept, because the update never reached them, have no monitor
    // window. They need only the minimum healthy time.
    let is_awaited = |task: &Task| {
        let needed = if is_watched(task) { Proof::Window } else { Proof::MinHealthy };
        is_live(task) && progress.proofs.of(task) < needed
    };
    // After a leader change, wait until dead nodes would have been detected. Until then, it is
    // unknown whether a task without a monitor window is still running.
    let unheard = progress.proofs.blind_time().saturating_sub(now.elapsed);
    let mut new = progress.at(&[Stage::Done]).filter_map(|step| step.new);
    if !unheard.is_zero() && new.any(|task| !is_watched(task)) {
        return pass.wake_after(unheard);
    }
    // Don't wait for a task whose crash the update tolerates: its outcome is already known.
    let mut done = progress.at(&[Stage::Done]).filter(|it| progress.repaired_crash(it).is_none());
    if done.any(|step| step.new.is_some_and(is_awaited)) || progress.awaits_drain() {
        return;
    }
    let keeps_old = |step: &&Step<'_>| step.stage != Stage::Absent && !step.old.is_empty();
    let kept = progress.steps.iter().filter(keeps_old).count();
    let (state, message) = match why_failed(progress) {
        Some(why) if kept > 0 => {
            let why = format!("{why}; kept {} of the old version", count(kept));
            pass.actions.push(paused(inputs.service, status, &why));
            return;
        }
        // A completed rollback keeps its status message, which says why it was started.
        _ if status.state.is_rollback() => (UpdateState::RollbackCompleted, status.message.clone()),
        Some(why) => (UpdateState::Completed, format!("update completed; {why}")),
        None => (UpdateState::Completed, "update completed".to_owned()),
    };
    let status = UpdateStatus { state, completed_at: Some(now.wall), message, ..*status };
    pass.actions.push(with_status(inputs.service, status));
}

fn why_failed(progress: &Progress<'_>) -> Option<String> {
    let mut failed = progress.steps.iter().filter_map(|step| {
        let task =
            step.failures.first().copied().or(step.new.filter(|_| step.stage == Stage::Failed));
        task.map(|task| &task.status.err).or_else(|| Some(&progress.repaired_crash(step)?.reason))
    });
    let err = failed.next()?;
    let colon = if err.is_empty() { "" } else { ": " };
    Some(format!("{} of the new version failed{colon}{err}", count(1 + failed.count())))
}

/// Returns why a completed update has failed after all: a new task keeps crashing while the
/// deployment that started the update is still running. One crash is not enough, because another
/// service's restart may cause it.
fn why_failed_after_end(inputs: &Inputs<'_>, status: &UpdateStatus) -> Option<String> {
    let service = inputs.service;
    let stack = inputs.state.stack_by_name(service.stack()?)?;
    let config = service.update_config();
    let is_watched = status.state == UpdateState::Completed
        && stack.current.state.is_running()
        && status.started_at >= stack.deployment.started_at
        && inputs.now.age(status.completed_at?) < WATCHED_AFTER_END
        && service.rolls_back_by_default()
        && config.failure_action == FailureAction::Rollback
        && config.max_failure_permille == 0
        && service.previous_spec.as_ref()?.task != service.spec.task
        && !is_being_set_up(inputs);
    if !is_watched {
        return None;
    }
    let tasks = inputs.state.tasks_by_service(service.id);
    tasks.filter(|task| task.spec_version >= service.spec_version).find_map(|task| {
        let second = task.status.exits.iter().filter(|exit| exit.is_crash()).nth(1)?;
        Some(format!("`{}` of the new version keeps crashing: {}", task.name(), second.reason))
    })
}

fn count(tasks: usize) -> String {
    if tasks == 1 { "1 task".to_owned() } else { format!("{tasks} tasks") }
}

/// Stores the request counts of an update that continues despite unconfirmed failures, so that the
/// user can be warned.
fn with_unconfirmed_failures(inputs: &Inputs<'_>, status: &UpdateStatus) -> Option<StoreAction> {
    let crate::release_analysis::AnalysisResult::Unconfirmed(score) = inputs.outcome else {
        return None;
    };
    let score = Some(score);
    (status.score != score)
        .then(|| with_status(inputs.service, UpdateStatus { score, ..status.clone() }))
}

/// Fails an update or a canary, and stores the request counts in its status.
pub(super) fn fail_by_requests(
    inputs: &Inputs<'_>,
    status: &UpdateStatus,
    score: Score,
) -> Vec<StoreAction> {
    let mut actions = fail(inputs, status, &score.to_string());
    for action in &mut actions {
        if let StoreAction::Update(Object::Service(service)) = action
            && let Some(status) = &mut service.update_status
        {
            status.score = Some(score);
        }
    }
    actions
}

fn fail(inputs: &Inputs<'_>, status: &UpdateStatus, why: &str) -> Vec<StoreAction> {
    let service = inputs.service;
    // Never roll back a rollback: it already targets the last spec that is known to work.
    let rolls_back = status.canary.is_some()
        || (service.rollout().failure_action == FailureAction::Rollback
            && !status.state.is_rollback()
            && !is_being_set_up(inputs));
    let fallback = rollback::fallback(inputs.state, service);
    let missing = fallback.as_ref().and_then(|spec| inputs.state.missing_secret(spec));
    if let Some(used) = missing.filter(|_| rolls_back) {
        let why = format!("{why}, and can't roll back: {} `{}` was removed", used.kind, used.name);
        return vec![paused(service, status, &why)];
    }
    let refused = fallback.as_ref().and_then(|spec| validate::routes(inputs.state, spec).err());
    if let Some(invalid) = refused.filter(|_| rolls_back) {
        let why = format!("{why}, and can't roll back: {}", invalid.problem);
        return vec![paused(service, status, &why)];
    }
    if let Some(refusal) =
        fallback.as_ref().filter(|_| rolls_back).and_then(|spec| denial(inputs, spec))
    {
        return vec![paused(service, status, &format!("{why}, and can't roll back: {refusal}"))];
    }
    match &fallback {
        Some(previous) if rolls_back => rolled_back(inputs, previous, why).unwrap_or_else(|err| {
            vec![paused(service, status, &format!("{why}, and can't roll back: {err}"))]
        }),
        Some(_) | None => vec![paused(service, status, why)],
    }
}

/// Whether the rollback comes only from the stack's default, and no version is known to work.
/// Rolling back to an earlier attempt would undo the fixes that this attempt has made in the other
/// services.
fn is_being_set_up(inputs: &Inputs<'_>) -> bool {
    let service = inputs.service;
    !service.has_route_defaults()
        && service.spec.update.stated_failure_action().is_none()
        && implied_job::is_in_first_deployment(inputs.state, service)
}

/// Returns why the service must no longer be rolled back to `previous`, with a suggested fix.
fn denial(inputs: &Inputs<'_>, previous: &ServiceSpec) -> Option<String> {
    let service = inputs.service;
    let number = service.history.last_completed().map_or(0, |version| version.number);
    let spec = for_rollback(inputs.state, previous);
    Later::new(inputs.state).rollback(service, &spec, number).err().map(|why| why.error.message)
}

fn paused(service: &Service, status: &UpdateStatus, why: &str) -> StoreAction {
    let (state, message) = if status.state.is_rollback() {
        (UpdateState::RollbackPaused, format!("{}; the rollback paused: {why}", status.message))
    } else {
        (UpdateState::Paused, format!("{}{why}", UpdateStatus::PAUSED))
    };
    with_status(service, UpdateStatus { state, message, ..*status })
}

/// The service with an earlier spec, and with the addresses and ports that this spec needs.
fn rolled_back(
    inputs: &Inputs<'_>,
    previous: &ServiceSpec,
    why: &str,
) -> Result<Vec<StoreAction>, AllocationError> {
    let mut service = inputs.service.clone();
    service.set_spec(for_rollback(inputs.state, previous), true, inputs.now.wall);
    let mut actions = allocator::service::fill(inputs.state, &mut service)?;
    service.previous_spec = None;
    service.spec_version += 1;
    let message = format!("{}{why}", UpdateStatus::ROLLED_BACK);
    service.update_status = Some(UpdateStatus::rolling_back(inputs.now.wall, message));
    actions.push(StoreAction::Update(Object::Service(Box::new(service))));
    Ok(actions)
}

pub(super) fn with_status(service: &Service, status: UpdateStatus) -> StoreAction {
    let mut service = service.clone();
    service.update_status = Some(status);
    StoreAction::Update(Object::Service(Box::new(service)))
}
