//! Canary deployments of a stack, in which a new version first receives only a fraction of the
//! requests. See docs/reference/stacks.md.
//!
//! Each service that supports a canary gets an ordinary per-service canary. All other services keep
//! their old spec until the promotion, except for the jobs and new services that a canary depends
//! on. The canaries are promoted together, or aborted together.

use super::order::{Order, is_deferred, live};
use super::reversal;
use super::steps::{Decision, Steps};
use crate::Failure;
use crate::service::{self, canary};
use crate::validate::implied_job::is_one_off;
use shoal_model::control::request::DeployStack;
use shoal_model::control::{CanaryView, Phase};
use shoal_model::service::UpdateStatus;
use shoal_model::stack::{CanaryStage, Deployment, Member, Role, Stack, StackService, Stage};
use shoal_model::store::command::StoreAction;
use shoal_model::{Service, Timestamp};
use shoal_store::State;
use std::collections::BTreeSet;

/// Validates the request's canary options, and checks that the request would not roll an existing
/// canary out to all tasks.
pub(crate) fn check_options(before: Option<&Stack>, request: &DeployStack) -> Result<(), Failure> {
    let name = &request.name;
    match request.options.canary {
        None if before.is_some_and(|stack| stack.undecided_canary().is_some()) => {
            Err(Failure::precondition(format!(
                "stack `{name}` has a canary: first use `shoal stack promote {name}` or `shoal stack abort {name}`, or change \
             the canary by deploying with `--canary`"
            )))
        }
        Some(percent) if !(1..=100).contains(&percent) => {
            Err(Failure::invalid(format!("`--canary`: `{percent}%`: expected 1% to 100%")))
        }
        Some(_) if request.restores.is_some() => {
            Err(Failure::invalid("a rollback can't have a canary"))
        }
        Some(_) if request.plan => Err(Failure::invalid(
            "a canary deployment can't be planned: plan without `--canary` to see what the \
             promotion will do",
        )),
        Some(_) | None => Ok(()),
    }
}

/// Assigns a role to each member of a canary deployment. `state` contains the version's networks
/// and secrets. Returns a warning for each changed service with a route that can't have a canary,
/// and for each job that runs before the canary.
///
/// # Errors
/// No service can have a canary.
pub fn assign_roles(
    state: &State,
    steps: &Steps<'_>,
    deployment: &mut Deployment,
) -> Result<Vec<String>, Failure> {
    let Some(percent) = deployment.options.canary else { return Ok(Vec::new()) };
    let mut refusals = Vec::new();
    let mut warnings = Vec::new();
    let mut needed = BTreeSet::new();
    // Services are sorted after their dependencies, so in reverse order each service's dependants
    // are handled before it.
    for (member, wanted) in deployment.members.iter_mut().zip(steps.services()).rev() {
        let name = &wanted.spec.name;
        let stored = state.service_by_name(name);
        let spec = steps.next_spec(state, wanted);
        let changed =
            stored.filter(|stored| stored.canary().is_some() || stored.spec.task != spec.task);
        let routed = changed.filter(|stored| state.routes_of(stored.id).next().is_some());
        member.role =
            match routed.map(|stored| canary::status(state, stored, &spec, percent, steps.now)) {
                Some(Ok(_)) => Role::Canary,
                Some(Err(refusal)) => {
                    refusals.push(refusal.error.message);
                    Role::Deferred
                }
                None if needed.contains(name) && (stored.is_none() || is_one_off(&spec)) => {
                    Role::Ordinary
                }
                None => Role::Deferred,
            };
        if member.role == Role::Ordinary
            && is_one_off(&spec)
            && (stored.is_none() || changed.is_some())
        {
            warnings.push(format!(
                "job `{name}` runs before the canary, and an abort does not undo what it does"
            ));
        }
        if member.role != Role::Deferred {
            needed.extend(wanted.dependencies.iter().map(|dependency| &dependency.service));
        }
    }
    if deployment.members.iter().all(|member| member.role != Role::Canary) {
        refusals.push(format!(
            "stack `{}` can't have a canary: this version must change the tasks of a running \
             service that has a route",
            steps.name
        ));
        return Err(Failure::precondition(refusals.join("\n")));
    }
    warnings.extend(
        refusals
            .iter()
            .map(|why| format!("{why}; it gets its new version when the canary is promoted")),
    );
    Ok(warnings)
}

/// Gives a member its new spec: as a canary if that is its role, and otherwise for all its tasks.
pub fn release(
    state: &State,
    steps: &Steps<'_>,
    stack: &Stack,
    wanted: &StackService,
    restart: bool,
) -> Decision {
    let is_tried = |member: &Member| member.role == Role::Canary && member.name == wanted.spec.name;
    let percent =
        stack.undecided_canary().filter(|_| stack.deployment.members.iter().any(is_tried));
    let mut actions = match percent {
        Some(percent) => steps.canary(state, wanted, restart, percent),
        None => steps.service(state, wanted, restart),
    }?;
    crate::service::number_new_specs(state, &mut actions, stack.current.number);
    Ok(actions)
}

/// Ends the stack's canary once any member's canary has been promoted or aborted, with the same
/// outcome. An abort takes precedence.
pub fn follow_members(state: &State, stack: &mut Stack, now: Timestamp) {
    if stack.undecided_canary().is_none() {
        return;
    }
    let tried = stack.deployment.members.iter().filter_map(|member| tried_service(state, member));
    let ended: Vec<_> = tried.filter(|service| service.canary().is_none()).collect();
    let is_aborted = |service: &&&Service| {
        service.update_status.as_ref().is_some_and(|status| status.state.is_rollback())
    };
    if let Some(aborted) = ended.iter().find(is_aborted) {
        let cause = reversal::has_rolled_itself_back(aborted).then(|| aborted.spec.name.clone());
        reversal::begin(stack, cause, now);
    } else if !ended.is_empty() {
        stack.deployment.canary_stage = CanaryStage::Promoting;
    }
}

/// Records that all canaries and their dependencies have become ready.
pub fn note_readiness(stack: &mut Stack, order: &Order<'_>) {
    let is_ready = |(index, member): (usize, &Member)| {
        let serves =
            order.progress(index).is_some_and(|progress| progress.phase == Phase::Converged);
        is_deferred(stack, member)
            || member.stage == Stage::Converged
            || (member.stage == Stage::Released && serves)
    };
    if stack.undecided_canary().is_some()
        && stack.deployment.members.iter().enumerate().all(is_ready)
    {
        stack.deployment.canary_stage = CanaryStage::Ready;
    }
}

/// The writes that promote the canary of a member, if it still has one.
pub fn promotion(state: &State, member: &Member, now: Timestamp) -> Vec<StoreAction> {
    let tried = state
        .service_by_name(&member.name)
        .filter(|service| member.role == Role::Canary && service.canary().is_some());
    let released = tried.filter(|_| member.stage == Stage::Released);
    let update_status = Some(UpdateStatus::updating(now));
    Vec::from_iter(
        released
            .map(|stored| service::written(Service { update_status, ..Service::clone(stored) })),
    )
}

/// Records that the canaries are promoted. Any changes that a user made to them become part of the
/// deployment.
pub fn note_promotion(state: &State, deployment: &mut Deployment, now: Timestamp) {
    deployment.canary_stage = CanaryStage::Promoted(now);
    for member in &mut deployment.members {
        let promoted = tried_service(state, member)
            .filter(|service| !reversal::has_rolled_itself_back(service));
        if let Some((service, change)) = promoted.zip(member.change.as_mut()) {
            change.version = service.history.replaced + 1;
        }
    }
}

/// Returns a view of the stack's canary, or `None` once it has been promoted or aborted.
pub fn view(stack: &Stack) -> Option<CanaryView> {
    let is_ready = stack.deployment.canary_stage == CanaryStage::Ready;
    stack.undecided_canary().map(|percent| CanaryView { percent, is_ready })
}

/// The member's service, if the deployment has given it a canary.
fn tried_service<'a>(state: &'a State, member: &Member) -> Option<&'a Service> {
    live(
        state,
        member.id.filter(|_| member.role == Role::Canary && member.stage == Stage::Released)?,
    )
}
