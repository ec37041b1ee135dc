//! Detects a new service that is really a job, and converts it.
//!
//! A Compose file does not say whether a service without `restart` is a server or a setup step. So
//! such a service is on trial during its first deployment: if its program exits with 0, it becomes
//! a job. After the trial it counts as a server, and is restarted whatever its exit code.

use crate::{Moment, validate};
use shoal_model::spec::Job;
use shoal_model::spec::lifecycle::TaskTerms;
use shoal_model::stack::{DeploymentState, Member, Stack};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Service, ServiceMode, ServiceSpec, Task, TaskState};
use shoal_store::State;
use std::time::Duration;

/// Whether the service is a job that runs whenever it is created or changed.
pub(crate) const fn is_one_off(spec: &ServiceSpec) -> bool {
    spec.job.is_some() && spec.schedule.is_none()
}

/// The maximum length of the trial: a program that has run for this long is a server. The limit is
/// needed because a deployment may wait for another service for weeks.
const TRIAL_MAX: Duration = Duration::from_secs(3_600);

/// Whether an exit with 0 would make the service a job now.
pub(crate) fn is_on_trial(state: &State, service: &Service, now: Moment) -> bool {
    let spec = &service.spec;
    spec.may_be_job
        && spec.job.is_none()
        && spec.mode == (ServiceMode::Replicated { replicas: 1 })
        && !service.defaults.is_routed(spec)
        && now.age(service.history.changed_at.unwrap_or(service.meta.created_at)) < TRIAL_MAX
        && is_in_first_deployment(state, service)
        && validate::service(&as_job(spec), 0).is_ok()
}

/// Whether the service's stack is deploying it, and has never completed a deployment with it.
pub(crate) fn is_in_first_deployment(state: &State, service: &Service) -> bool {
    service.stack().and_then(|name| state.stack_by_name(name)).is_some_and(|stack| {
        let mut members = stack.deployment.members.iter();
        stack.current.state.is_running()
            && members.any(|member| {
                member.id == Some(service.id) && is_new(state, stack, member, service)
            })
    })
}

/// Turns the service into a job if its task has completed during the trial. Otherwise records on
/// the task whether the trial is still running, so that after the trial its node restarts it
/// without the managers.
pub(crate) fn plan(state: &State, service: &Service, now: Moment) -> Vec<StoreAction> {
    let may_complete = is_on_trial(state, service, now);
    let written = |task| StoreAction::Update(Object::Task(Box::new(task)));
    let mut actions = Vec::new();
    for task in state.tasks_by_service(service.id).filter(|it| it.desired <= TaskState::Running) {
        let is_current = task.spec_version == service.spec_version;
        if may_complete && is_current && task.status.state == TaskState::Complete {
            let spec = as_job(&service.spec);
            let job = Service { spec, previous_spec: None, update_status: None, ..service.clone() };
            return vec![
                written(Task { of_job: true, ..Task::clone(task) }),
                StoreAction::Update(Object::Service(Box::new(job))),
            ];
        }
        if task.terms.may_complete != may_complete && !task.status.state.is_terminal() {
            let terms = TaskTerms { may_complete, ..task.terms.clone() };
            actions.push(written(Task { terms, ..Task::clone(task) }));
        }
    }
    actions
}

/// Returns the job settings of a service that has turned into a job. It stays a job for as long as
/// its Compose file doesn't say otherwise.
pub(crate) fn remembered(state: &State, spec: &ServiceSpec) -> Option<Job> {
    let stored = &state.service_by_name(&spec.name)?.spec;
    stored.job.filter(|_| spec.may_be_job && stored.may_be_job)
}

/// Whether the stack's current deployment should tell the user that the member has become a job.
pub(crate) fn is_news(state: &State, stack: &Stack, member: &Member) -> bool {
    member.id.and_then(|id| state.service(id)).is_some_and(|service| {
        service.spec.may_be_job
            && service.spec.job.is_some()
            && is_new(state, stack, member, service)
    })
}

/// Whether no deployment with this service has completed yet. A failed attempt doesn't count,
/// because the first one often fails on a wrong setting.
fn is_new(state: &State, stack: &Stack, member: &Member, service: &Service) -> bool {
    let completed = stack.earlier.iter().rfind(|it| it.state == DeploymentState::Completed);
    let parts = completed.into_iter().flat_map(|version| state.parts_of(version.deployment_id));
    let mut declared = parts.filter_map(|part| part.item.service());
    member.earlier_specs.is_none()
        || (service.meta.created_at >= stack.meta.created_at
            && declared.all(|it| it.spec.name != member.name))
}

fn as_job(spec: &ServiceSpec) -> ServiceSpec {
    ServiceSpec { job: Some(Job { max_concurrent: 1 }), ..spec.clone() }
}
