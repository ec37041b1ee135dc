//! When a deployment is rolled back, and which of its services are rolled back with it. See
//! docs/reference/stacks.md.
//!
//! Each member records what the deployment has done to it, so a rollback needs only the store. A
//! rollback never removes a service, runs a job or touches a service with data.

use super::order::{Order, is_deferred, live};
use super::steps::Decision;
use crate::Failure;
use crate::access::Later;
use crate::orchestrator::rollback;
use crate::service::{self, progress};
use crate::task::crashes::Crashes;
use crate::validate::implied_job::is_one_off;
use shoal_model::control::Phase;
use shoal_model::primitives::schedule::RunState;
use shoal_model::service::UpdateStatus;
use shoal_model::service::history::{self, Rollout, SpecVersion};
use shoal_model::spec::FailureAction;
use shoal_model::stack::{
    Deployment, DeploymentState, Fate, Member, MemberChange, Reversal, Role, Stack, Stage,
    StayReason,
};
use shoal_model::{Service, ServiceSpec, Timestamp};
use shoal_store::State;

/// Records the effect of releasing a member, which changed the state from `before` to `after`.
pub fn note_change(member: &mut Member, before: &State, after: &State) {
    let Some(new) = after.service_by_name(&member.name) else { return };
    let version = current_number(new);
    let Some(old) = before.service_by_name(&member.name) else {
        member.change = Some(MemberChange { version, returns_to: None });
        return;
    };
    let is_changed = version != current_number(old) || new.spec_version != old.spec_version;
    // Also record an update that the deployment merely resumed, because it can still fail.
    let is_updating = new.update_status.as_ref().is_some_and(|status| !status.state.is_rollback())
        && is_unfinished(new);
    if !is_changed && !is_updating {
        return;
    }
    let last_good = old.history.last_completed().filter(|_| is_unfinished(old));
    let own = last_good.map_or(current_number(old), |good| good.number);
    let inherited = member.change.filter(|change| change.version == current_number(old));
    let returns_to = inherited.map_or(Some(own), |change| change.returns_to);
    member.change = Some(MemberChange { version, returns_to });
}

/// A deployment that supersedes an unfinished one also takes responsibility for that one's changes.
/// Otherwise a rollback would take a service that was still updating back two versions, and the
/// others only one.
pub(crate) fn inherit(state: &State, before: &Stack, deployment: &mut Deployment) {
    let unfinished = &before.deployment;
    // A deployment that is only waiting for a new service is complete for all other services, and
    // may have been for weeks.
    let is_midway =
        |member: &Member| member.earlier_specs.is_some() && member.stage != Stage::Converged;
    if !before.current.state.is_running()
        || unfinished.reversal.is_some()
        || !unfinished.members.iter().any(is_midway)
    {
        return;
    }
    deployment.completed_job.clone_from(&unfinished.completed_job);
    for member in &mut deployment.members {
        let Some(service) = service_of(state, member) else { continue };
        let earlier = unfinished.members.iter().find(|earlier| earlier.id == member.id);
        let change = earlier.and_then(|earlier| earlier.change);
        member.change = change.filter(|change| change.version == current_number(service));
    }
}

/// Records the first one-off job that the deployment has run to completion.
pub fn note_completed_job(state: &State, deployment: &mut Deployment, order: &Order<'_>) {
    if deployment.completed_job.is_some() {
        return;
    }
    let has_completed = |(index, member): &(usize, &Member)| {
        let is_done = member.stage == Stage::Converged
            || order
                .progress(*index)
                .is_some_and(|job| job.desired > 0 && job.ready >= job.desired);
        is_done && has_run_job(state, member)
    };
    let job = deployment.members.iter().enumerate().find(has_completed);
    deployment.completed_job = job.map(|(_, member)| member.name.clone());
}

/// Returns the member that has automatically rolled back from the deployment's version, unless the
/// other members have already been rolled back too. That can happen after the deployment has ended.
pub fn leading_member<'a>(state: &State, stack: &'a Stack) -> Option<&'a Member> {
    let leads = |member: &&Member| {
        let found = service_of(state, member).zip(member.change);
        found.is_some_and(|(service, change)| {
            has_rolled_itself_back(service) && has_left(service, change)
        })
    };
    stack.deployment.reversal.is_none().then(|| stack.deployment.members.iter().find(leads))?
}

/// Returns the name of the member whose failure triggers a rollback of the deployment now. An
/// update that only pauses triggers none, because its spec says to wait for the user.
pub fn cause(state: &State, stack: &Stack, order: &Order<'_>) -> Option<String> {
    let members = &stack.deployment.members;
    if stack.deployment.reversal.is_some() {
        return None;
    }
    let is_fatal = |(index, member): &(usize, &Member)| match member.stage {
        Stage::Failed(_) | Stage::Skipped(_) if stack.undecided_canary().is_some() => {
            !is_deferred(stack, member)
        }
        Stage::Failed(_) => {
            is_failed_job(state, order, *index, member) && has_old_version(state, members)
        }
        Stage::Waiting | Stage::Released | Stage::Converged | Stage::Skipped(_) => false,
    };
    let failed = || members.iter().enumerate().find(is_fatal).map(|(_, member)| member);
    leading_member(state, stack).or_else(failed).map(|member| member.name.clone())
}

/// Whether the member is a failed job that the stack's files don't allow to fail.
fn is_failed_job(state: &State, order: &Order<'_>, index: usize, member: &Member) -> bool {
    let has_failed = order.progress(index).is_some_and(|job| matches!(job.phase, Phase::Failed(_)));
    let dependencies = order.services.iter().flat_map(|service| &service.dependencies);
    let on_it = dependencies.filter(|dependency| dependency.service == member.name);
    let is_required = on_it.map(|dependency| dependency.required).max().unwrap_or(true);
    has_failed && is_required && has_run_job(state, member)
}

/// Whether any service has an old version to roll back to, or to keep. This is false in a first
/// deployment.
fn has_old_version(state: &State, members: &[Member]) -> bool {
    members.iter().any(|member| {
        let has_one = member.stage == Stage::Waiting
            || member.change.is_some_and(|change| change.returns_to.is_some());
        has_one && service_of(state, member).is_some_and(|service| !is_one_off(&service.spec))
    })
}

/// Whether the member may still fail in a way that rolls the deployment back.
pub fn may_lead_back(state: &State, member: &Member) -> bool {
    let is_open = member.stage == Stage::Released && member.change.is_some();
    service_of(state, member).filter(|_| is_open).is_some_and(|service| {
        let rolls_back =
            is_unfinished(service) && service.rollout().failure_action == FailureAction::Rollback;
        rolls_back || service.canary().is_some() || is_one_off(&service.spec)
    })
}

/// Returns the spec that the service gets if its stack's deployment is rolled back. Returns `None`
/// if that can no longer happen, or would not change the service.
pub(crate) fn possible_target<'a>(state: &State, service: &'a Service) -> Option<&'a ServiceSpec> {
    let stack = state.stack_by_name(service.stack()?)?;
    let members = &stack.deployment.members;
    let member = members.iter().find(|it| it.id == Some(service.id) && it.fate.is_none())?;
    let change = member.change.filter(|change| change.version == current_number(service))?;
    // An update that is still running after the deployment has ended can still trigger its
    // rollback.
    let may_still_fail = |member: &Member| {
        service_of(state, member).zip(member.change).is_some_and(|(other, change)| {
            is_unfinished(other) && change.version == current_number(other)
        })
    };
    let is_open = stack.current.state.is_running() || members.iter().any(may_still_fail);
    let returns = is_open && !is_one_off(&service.spec) && !has_data(service, change);
    Some(&numbered(service, change.returns_to.filter(|_| returns)?)?.spec)
}

/// Starts rolling back the deployment, even if it has ended. `cause` is as in [`Reversal`].
pub fn begin(stack: &mut Stack, cause: Option<String>, now: Timestamp) {
    stack.deployment.reversal = Some(Reversal { cause, started_at: now });
    stack.current.is_rolled_back = true;
    stack.current.state = DeploymentState::Releasing;
}

/// Stops releasing services, for the reason `why`. A canary is aborted if promoting it would now
/// deploy only part of the version.
pub fn stop(stack: &mut Stack, why: &str, now: Timestamp) {
    let mut is_partial = false;
    for member in
        stack.deployment.members.iter_mut().filter(|member| member.stage == Stage::Waiting)
    {
        member.stage = Stage::Skipped(why.to_owned());
        is_partial = true;
    }
    if is_partial && stack.undecided_canary().is_some() {
        begin(stack, None, now);
    }
}

/// Skips the members that are still waiting to be released, so that they stay unchanged.
pub fn skip_waiting(stack: &mut Stack, order: &Order<'_>) {
    let cause = stack.deployment.reversal.as_ref().and_then(|reversal| reversal.cause.clone());
    for (member, service) in stack.deployment.members.iter_mut().zip(&order.services) {
        if member.stage != Stage::Waiting {
            continue;
        }
        let needs = |name: &&String| {
            service.dependencies.iter().any(|dependency| dependency.service == **name)
        };
        member.stage = Stage::Skipped(match cause.as_ref().filter(needs) {
            Some(name) => format!("not deployed: it depends on {name}"),
            None => "not deployed: the deployment was rolled back".to_owned(),
        });
    }
}

/// Decides what the rollback does with a member that has no decision yet. Returns `None` if the
/// deployment has not changed it, or its update must finish first.
pub fn decide(
    state: &State,
    deployment: &Deployment,
    member: &Member,
    now: Timestamp,
) -> Option<Fate> {
    let change = member.change.filter(|_| member.fate.is_none())?;
    let service = service_of(state, member)?;
    if has_own_canary(member, service) || has_left(service, change) {
        return Some(Fate::Returns);
    }
    let reasons = [
        (is_one_off(&service.spec), StayReason::IsJob),
        (change.version != current_number(service), StayReason::WasChanged),
        (change.returns_to.is_none(), StayReason::IsNew),
        (has_data(service, change), StayReason::HasData),
    ];
    if let Some((_, reason)) = reasons.into_iter().find(|(applies, _)| *applies) {
        return Some(Fate::Stays(reason));
    }
    let Some(job) = &deployment.completed_job else { return Some(Fate::Returns) };
    let is_aborted = deployment.reversal.as_ref().is_some_and(|it| it.cause.is_none());
    if is_failing(state, service, now) || (is_aborted && serves_nobody_yet(state, service)) {
        return Some(Fate::Returns);
    }
    (member.stage != Stage::Released).then(|| Fate::Stays(StayReason::AfterJob(job.clone())))
}

/// Returns the writes that roll back a member marked [`Fate::Returns`].
pub fn way_back(
    state: &State,
    deployment: &Deployment,
    member: &Member,
    later: &Later<'_>,
    now: Timestamp,
) -> Decision {
    let Some((service, change)) = service_of(state, member).zip(member.change) else {
        return Ok(Vec::new());
    };
    let last_good = service.history.last_completed().map(|version| version.number);
    let number = if has_own_canary(member, service) { last_good } else { change.returns_to };
    // The service's own rollback may have gone back only as far as the version from a deployment
    // that this one superseded.
    let goes_further = || {
        has_rolled_itself_back(service)
            && number != last_good
            && deployment.completed_job.is_none()
            && !has_data(service, change)
    };
    let is_back =
        number == Some(current_number(service)) || (has_left(service, change) && !goes_further());
    let Some(number) = number.filter(|_| !is_back) else { return Ok(Vec::new()) };
    let version = numbered(service, number)
        .ok_or_else(|| Failure::precondition("its earlier version is no longer kept"))?;
    // Prefer the previous spec if it matches that version, because only it has the replica count
    // from before the deployment.
    let previous = service.previous_spec.as_deref();
    let previous =
        previous.filter(|previous| history::restored(&version.spec, previous) == **previous);
    let old = previous.cloned().unwrap_or_else(|| history::restored(&version.spec, &service.spec));
    let (rollout, message) =
        match deployment.reversal.as_ref().and_then(|reversal| reversal.cause.as_ref()) {
            Some(cause) if *cause == member.name => {
                (Rollout::Failed, format!("{}{}", UpdateStatus::ROLLED_BACK, failure(member)))
            }
            Some(cause) => (
                Rollout::Failed,
                format!("{}`{cause}` of its stack has failed", UpdateStatus::ROLLED_BACK),
            ),
            None => (Rollout::Unfinished, "the deployment of its stack was aborted".to_owned()),
        };
    let target = rollback::target(state, service, old, number);
    let actions = service::take_back(state, service, target, rollout, message, now)?;
    service::written_specs(&actions).try_for_each(|spec| later.rollback(service, spec, number))?;
    Ok(actions)
}

fn failure(member: &Member) -> &str {
    match &member.stage {
        Stage::Failed(why) | Stage::Skipped(why) => why,
        Stage::Waiting | Stage::Released | Stage::Converged => "it has failed",
    }
}

/// Whether a deployment's rollback waits for the member. A job or a new service may never converge.
pub fn is_awaited(member: &Member) -> bool {
    let is_left_alone =
        matches!(member.fate, Some(Fate::Stays(StayReason::IsJob | StayReason::IsNew)));
    member.stage == Stage::Released && member.change.is_some() && !is_left_alone
}

/// Whether the service's spec comes from an automatic rollback. A rollback requested by a user has
/// an author.
pub fn has_rolled_itself_back(service: &Service) -> bool {
    is_rollback(service) && service.history.author.is_none()
}

/// Whether a rollback has moved the service from the version of `change`, or a later one, to a
/// version before `change`.
fn has_left(service: &Service, change: MemberChange) -> bool {
    let returned_to = service.history.last_completed().map(|version| version.number);
    is_rollback(service)
        && current_number(service) > change.version
        && returned_to.is_some_and(|number| number < change.version)
}

/// Whether the new version has proved to be broken. A lost node is no evidence of that.
fn is_failing(state: &State, service: &Service, now: Timestamp) -> bool {
    if service.spec.schedule.is_some() {
        let mut ended = service
            .runs
            .log
            .iter()
            .filter(|run| matches!(run.state, RunState::Completed | RunState::Failed));
        return ended.next_back().is_some_and(|run| {
            run.state == RunState::Failed && run.ended_at > service.history.changed_at
        });
    }
    let status = service.update_status.as_ref();
    let crashes = Crashes::of(state, service, now);
    status.is_some_and(|status| status.state.is_paused() && !status.held)
        || matches!(progress::of(state, service, now.into()).phase, Phase::Failed(_))
        || state.tasks_by_service(service.id).any(|task| crashes.is_looping(task))
}

/// Whether the service's update has produced no ready task yet. An abort must not wait for that
/// update's deadline.
fn serves_nobody_yet(state: &State, service: &Service) -> bool {
    let mut tasks = state.tasks_by_service(service.id);
    is_unfinished(service)
        && !tasks.any(|task| task.spec_version >= service.spec_version && task.status.ready)
}

fn has_data(service: &Service, change: MemberChange) -> bool {
    let old = change.returns_to.and_then(|number| numbered(service, number));
    service.spec.task.writes_data() || old.is_some_and(|old| old.spec.task.writes_data())
}

fn has_own_canary(member: &Member, service: &Service) -> bool {
    member.role == Role::Canary && service.canary().is_some()
}

fn has_run_job(state: &State, member: &Member) -> bool {
    member.change.is_some()
        && service_of(state, member).is_some_and(|service| is_one_off(&service.spec))
}

fn is_rollback(service: &Service) -> bool {
    service.update_status.as_ref().is_some_and(|status| status.state.is_rollback())
}

fn is_unfinished(service: &Service) -> bool {
    service
        .update_status
        .as_ref()
        .is_some_and(|status| status.state.is_moving() || status.state.is_paused())
}

fn numbered(service: &Service, number: u64) -> Option<&SpecVersion> {
    service.history.earlier.iter().find(|version| version.number == number)
}

const fn current_number(service: &Service) -> u64 {
    service.history.replaced + 1
}

fn service_of<'a>(state: &'a State, member: &Member) -> Option<&'a Service> {
    live(state, member.id?)
}
