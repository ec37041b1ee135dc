//! Orders a deployment: decides which service may be released next, and which services must restart
//! because a dependency changed.

use super::{new_volumes, standing};
use crate::Moment;
use crate::data::database::is_database;
use crate::orchestrator::group_waits;
use crate::service::progress;
use crate::task::crashes::Crashes;
use crate::task::slow_start;
use crate::validate::implied_job;
use crate::validate::implied_job::is_one_off;
use shoal_model::control::{MemberView, Phase, ServiceProgress};
use shoal_model::spec::FailureAction;
use shoal_model::stack::{
    CanaryStage, Condition, Dependency, Fate, Member, Role, Stack, StackService, Stage,
};
use shoal_model::{Service, ServiceId, Timestamp};
use shoal_store::State;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long a deployment waits for a job that keeps failing, or for a canary that does not become
/// ready, unless the service has its own deadline. In neither case is there a rolling update whose
/// deadline would apply.
const DEADLINE: Duration = Duration::from_secs(600);

/// The observed status of a deployment's members at one point in time.
pub struct Order<'a> {
    /// The declared services, in the order of the deployment's members.
    pub services: Vec<&'a StackService>,
    /// For each member that is released and exists, its progress and whether its tasks have
    /// started.
    observed: Vec<Option<(ServiceProgress, bool)>>,
    positions: BTreeMap<&'a str, usize>,
    /// For each member, the services that it does not wait for, because they are waiting for that
    /// member.
    bypassed: Vec<BTreeSet<&'a str>>,
    /// A new volume that is being restored. No member is released in the meantime, because any
    /// member may fail without the service that needs the volume.
    pub awaited_volume: Option<String>,
}

impl<'a> Order<'a> {
    /// Observes the services of the stack's current deployment.
    pub fn new(state: &'a State, stack: &Stack, now: Moment) -> Self {
        let parts = state.parts_of(stack.current.deployment_id);
        let services: Vec<_> = parts.filter_map(|part| part.item.service()).collect();
        let observed = stack.deployment.members.iter().map(|member| {
            let is_released = matches!(member.stage, Stage::Released | Stage::Failed(_));
            let service = live(state, member.id.filter(|_| is_released)?)?;
            let mut progress = progress::of(state, service, now);
            if progress.phase == Phase::Converging
                && let Some(why) = overdue(state, stack, service, now)
                    .or_else(|| slow_start::overdue(state, stack, service, now))
            {
                progress.phase = Phase::Failed(why);
            }
            let has_started = has_started(service, &progress);
            Some((progress, has_started))
        });
        let names = services.iter().map(|service| service.spec.name.as_str());
        let awaited_volume = new_volumes::awaited(state, stack, &services);
        let positions = names.zip(0..).collect();
        let members = stack.deployment.members.iter();
        let bypassed = members.map(|it| bypassed(state, &services, it, now)).collect();
        Self { positions, bypassed, observed: observed.collect(), services, awaited_volume }
    }

    /// Lets the leader add information from its memory to each observed member's progress.
    pub fn amend(
        &mut self,
        state: &State,
        stack: &Stack,
        amend: impl Fn(&Service, &mut ServiceProgress),
    ) {
        for (member, observed) in stack.deployment.members.iter().zip(&mut self.observed) {
            let service = member.id.and_then(|id| live(state, id));
            if let (Some(service), Some((progress, _))) = (service, observed) {
                amend(service, progress);
            }
        }
    }

    /// The progress of the member at `index`, if it is observed.
    pub fn progress(&self, index: usize) -> Option<&ServiceProgress> {
        self.observed.get(index)?.as_ref().map(|(progress, _)| progress)
    }

    fn dependencies(&self, index: usize) -> impl Iterator<Item = &'a Dependency> + use<'a> {
        self.services.get(index).copied().into_iter().flat_map(|service| &service.dependencies)
    }

    /// Returns a member's dependencies that are not ready, each with a flag that is set if it never
    /// will be.
    pub fn obstacles(&self, stack: &Stack, index: usize) -> Vec<(&'a Dependency, bool)> {
        let obstacles = self.dependencies(index).filter_map(|dependency| {
            let other = *self.positions.get(dependency.service.as_str())?;
            let member = stack.deployment.members.get(other)?;
            match member.stage {
                _ if self.bypassed.get(index)?.contains(dependency.service.as_str()) => None,
                // If a dependency waits for the canary's promotion, the canary uses that
                // dependency's old version.
                _ if is_deferred(stack, member) => None,
                Stage::Converged => None,
                Stage::Released if self.is_ready(stack, other, dependency.condition) => None,
                Stage::Waiting | Stage::Released => Some((dependency, false)),
                Stage::Failed(_) | Stage::Skipped(_) => Some((dependency, true)),
            }
        });
        obstacles.collect()
    }

    fn is_ready(&self, stack: &Stack, index: usize, condition: Condition) -> bool {
        let observed = self.observed.get(index).and_then(Option::as_ref);
        let serves = observed.is_some_and(|(progress, _)| {
            matches!(progress.phase, Phase::Settling | Phase::Converged)
        });
        let has_started = observed.is_some_and(|(_, has_started)| *has_started);
        serves
            || (condition == Condition::Started && (stack.deployment.options.eager || has_started))
    }

    fn awaited(&self, stack: &Stack, index: usize) -> Vec<String> {
        if let Some(name) = &self.awaited_volume {
            return vec![format!("the data of volume `{name}`")];
        }
        let members = &stack.deployment.members;
        if members.get(index).is_some_and(|member| is_deferred(stack, member)) {
            let canaries = members.iter().filter(|member| member.role == Role::Canary);
            return canaries.map(|member| member.name.clone()).collect();
        }
        let open = self.obstacles(stack, index).into_iter().filter(|(_, never)| !never);
        open.map(|(dependency, _)| dependency.service.clone()).collect()
    }

    /// Describes a member's status in one line for the user.
    pub fn status(&self, stack: &Stack, index: usize, stage: &Stage) -> String {
        let member = stack.deployment.members.get(index);
        let returns = member.is_some_and(|member| member.fate == Some(Fate::Returns));
        let progress = || self.progress(index).map(ToString::to_string).unwrap_or_default();
        match stage {
            Stage::Waiting if member.is_some_and(|member| is_deferred(stack, member)) => {
                "waiting for the promotion of the canary".to_owned()
            }
            Stage::Waiting => {
                let names = self.awaited(stack, index);
                if names.is_empty() {
                    return "waiting".to_owned();
                }
                format!("waiting for {}", names.join(", "))
            }
            Stage::Released if returns => format!("rolling back: {}", progress()),
            Stage::Released => progress(),
            Stage::Converged => "converged".to_owned(),
            Stage::Failed(why) | Stage::Skipped(why) => why.clone(),
        }
    }

    /// Returns the user-facing view of each member of the deployment.
    pub fn views(&self, state: &State, stack: &Stack, now: Timestamp) -> Vec<MemberView> {
        let members = stack.deployment.members.iter().enumerate();
        let views = members.map(|(index, member)| MemberView {
            member: member.clone(),
            status: self.status(stack, index, &member.stage),
            waits_for: self.awaited(stack, index),
            progress: self.progress(index).cloned(),
            standing: standing::of(state, stack, member, now),
            became_job: implied_job::is_news(state, stack, member),
            depends_on: self.dependencies(index).map(|it| it.service.clone()).collect(),
        });
        views.collect()
    }
}

/// Returns the services in a replica group whose updates are waiting for the member, and the
/// services that depend on them. The member is broken, so its fix must not wait for any of these.
fn bypassed<'a>(
    state: &'a State,
    services: &[&'a StackService],
    member: &Member,
    now: Moment,
) -> BTreeSet<&'a str> {
    let id = member.id.filter(|_| member.stage == Stage::Waiting);
    let Some(service) = id.and_then(|id| live(state, id)) else { return BTreeSet::new() };
    let peers = group_waits::waiting_for(state, service, now).into_iter();
    let names = peers.map(|peer| peer.spec.name.as_str());
    names.flat_map(|name| dependents(services, name).into_iter().chain([name])).collect()
}

/// Whether the member waits for the promotion of the deployment's canary.
pub fn is_deferred(stack: &Stack, member: &Member) -> bool {
    member.role == Role::Deferred && stack.undecided_canary().is_some()
}

/// Returns why the deployment gives up on a job or a canary that has not converged, if it does. The
/// deployment keeps waiting for a job that is merely slow.
fn overdue(state: &State, stack: &Stack, service: &Service, now: Moment) -> Option<String> {
    let deadline = service.spec.update_deadline_ms.map_or(DEADLINE, Duration::from_millis);
    let is_late = |began: Timestamp| !deadline.is_zero() && now.age(began) >= deadline;
    if is_one_off(&service.spec) {
        if !is_late(service.rerun_at.unwrap_or(service.meta.created_at)) {
            return None;
        }
        let crashes = Crashes::of(state, service, now.wall);
        let is_looping = state.tasks_by_service(service.id).any(|task| crashes.is_looping(task));
        return is_looping.then(|| format!("the job still keeps failing after {deadline:?}"));
    }
    let is_starting = stack.undecided_canary().is_some()
        && stack.deployment.canary_stage == CanaryStage::Starting;
    let began = [service.update_status.as_ref()?.started_at, stack.deployment.started_at];
    (is_starting && service.canary().is_some() && began.into_iter().all(is_late))
        .then(|| format!("the canary has not become ready within {deadline:?}"))
}

/// Whether the service's tasks have started and no update is in progress. Always false for a job,
/// because a job must complete before it counts.
fn has_started(service: &Service, progress: &ServiceProgress) -> bool {
    let is_updating = service.update_status.as_ref().is_some_and(|status| status.state.is_moving());
    service.spec.job.is_none() && !is_updating && progress.started >= progress.desired.max(1)
}

/// The service, unless it is gone or being removed.
pub fn live(state: &State, id: ServiceId) -> Option<&Service> {
    state.service(id).map(|service| &**service).filter(|service| !service.pending_delete)
}

/// Whether the service `name` has to restart because a dependency got new tasks.
pub fn is_restart_due(stack: &Stack, state: &State, name: &str) -> bool {
    state.service_by_name(name).is_some_and(|service| {
        stack.due_restarts.get(&service.id) >= Some(&service.spec.task.force_update)
    })
}

/// Records that the service `name` was released, which has turned the state `before` into `after`.
pub fn note_restarts(
    stack: &mut Stack,
    services: &[&StackService],
    name: &str,
    before: &State,
    after: &State,
) {
    let Some(new) = after.service_by_name(name) else { return };
    stack.due_restarts.remove(&new.id);
    if before.service_by_name(name).is_some_and(|old| old.spec.task == new.spec.task) {
        return;
    }
    let follows = |dependency: &Dependency| dependency.restart && dependency.service == name;
    let followers = services.iter().filter(|service| service.dependencies.iter().any(follows));
    let followers = followers.filter_map(|follower| after.service_by_name(&follower.spec.name));
    stack
        .due_restarts
        .extend(followers.map(|service| (service.id, service.spec.task.force_update)));
}

/// Warns about each database that is restarted while services that may roll back don't wait for it.
/// A program that needs its database at startup would crash meanwhile, and cause a good deployment
/// to be rolled back.
///
/// The deployment turns the state `before` into `after`. Each of the `services` comes after those
/// that it depends on.
pub(crate) fn race_warnings(
    services: &[&StackService],
    before: &State,
    after: &State,
) -> Vec<String> {
    let with_new_tasks = services.iter().filter_map(|service| {
        let old = before.service_by_name(&service.spec.name)?;
        after.service_by_name(&service.spec.name).filter(|new| new.spec.task != old.spec.task)
    });
    let (with_data, others): (Vec<_>, Vec<_>) = with_new_tasks
        .filter(|service| service.spec.job.is_none())
        .partition(|service| is_database(&service.spec));
    let warnings = with_data.iter().filter_map(|database| {
        let name = database.spec.name.as_str();
        let waiting = dependents(services, name);
        let racing = others.iter().find(|other| {
            other.update_config().failure_action == FailureAction::Rollback
                && !waiting.contains(other.spec.name.as_str())
        })?;
        Some(format!(
            "the database `{name}` restarts while `{}` is updated. If that service can't start \
             without the database, the deployment is rolled back: to make it wait, use \
             `depends_on` with `condition: service_healthy`",
            racing.spec.name
        ))
    });
    warnings.collect()
}

/// The names of the services that wait for the service `name`, directly or not.
fn dependents<'a>(services: &[&'a StackService], name: &str) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::<&str>::new();
    for &service in services {
        let leads_there =
            |on: &Dependency| on.service == name || found.contains(on.service.as_str());
        if service.dependencies.iter().any(leads_there) {
            found.insert(service.spec.name.as_str());
        }
    }
    found
}
