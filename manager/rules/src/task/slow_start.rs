//! The time that a task with [`Lifecycle::Compose`] has to become ready.
//!
//! Compose never stops an unhealthy container, so the health checks in its files allow no time for
//! a first migration.

use crate::Moment;
use shoal_model::spec::lifecycle::{Lifecycle, StartGrace};
use shoal_model::stack::Stack;
use shoal_model::{Service, ServiceSpec, Task, TaskState};
use shoal_store::State;
use std::time::Duration;

/// The deadline of a service that sets none.
pub(crate) const DEADLINE_DEFAULT: Duration = Duration::from_secs(600);

/// Returns how long the node lets a new container of the service start undisturbed. The program may
/// be migrating or recovering its files, so only a deadline that the user has set stops it.
pub(crate) fn grace(state: &State, service: &Service) -> StartGrace {
    let spec = &service.spec;
    if spec.task.lifecycle != Lifecycle::Compose {
        return StartGrace::None;
    }
    let is_spared = spec.task.writes_data() && spec.update_deadline_ms.is_none();
    let stack = service.stack().and_then(|name| state.stack_by_name(name));
    let limit = limit(stack, spec).filter(|_| !is_spared);
    limit
        .and_then(|limit| limit.as_millis().try_into().ok())
        .map_or(StartGrace::Unlimited, StartGrace::Milliseconds)
}

/// Whether the service has data, and a running deployment updates others after it. Such a service
/// is nearly always a database or a queue, which takes a while to open its port.
pub(crate) fn is_awaited_server(state: &State, service: &Service) -> bool {
    let spec = &service.spec;
    let stack = service.stack().and_then(|name| state.stack_by_name(name));
    let running = stack.filter(|it| it.current.state.is_running());
    let parts = running.into_iter().flat_map(|it| state.parts_of(it.current.deployment_id));
    let mut dependencies = parts.filter_map(|it| it.item.service()).flat_map(|it| &it.dependencies);
    spec.job.is_none() && spec.task.writes_data() && dependencies.any(|it| it.service == spec.name)
}

/// Returns an error message if the service has missed its deadline to become ready in the
/// deployment of `stack`. `None` during an update, which has its own deadline.
pub(crate) fn overdue(
    state: &State,
    stack: &Stack,
    service: &Service,
    now: Moment,
) -> Option<String> {
    let spec = &service.spec;
    let is_updating = service.update_status.as_ref().is_some_and(|status| status.state.is_moving());
    if spec.task.lifecycle != Lifecycle::Compose || spec.job.is_some() || is_updating {
        return None;
    }
    let limit =
        limit(Some(stack), spec).filter(|it| now.age(stack.deployment.started_at) >= *it)?;
    let is_late = |task: &Task| {
        task.desired == TaskState::Running
            && task.status.state == TaskState::Running
            && !task.status.ready
            && task.advanced_at.is_some_and(|at| now.age(at) >= limit)
    };
    let task = state.tasks_by_service(service.id).find(|task| is_late(task))?;
    Some(format!(
        "`{}` is not ready after {limit:?}: see `shoal svc logs {}`; if the program needs longer to \
         start, raise the `start_period` of its health check",
        task.name(),
        spec.name
    ))
}

/// Returns the start period that the spec's health check or liveness probe allows.
pub(crate) fn start_period(spec: &ServiceSpec) -> Duration {
    let health_ns = spec.task.container.healthcheck.as_ref().map(|check| check.start_period_ns);
    let liveness_ms = spec.task.liveness.as_ref().map(|probe| probe.start_period_ms);
    let longest = health_ns.map(Duration::from_nanos).max(liveness_ms.map(Duration::from_millis));
    longest.unwrap_or_default()
}

/// The service's deadline. The default grows to the `--timeout` of a running deployment.
fn limit(stack: Option<&Stack>, spec: &ServiceSpec) -> Option<Duration> {
    if let Some(ms) = spec.update_deadline_ms {
        return (ms > 0).then(|| Duration::from_millis(ms));
    }
    let running = stack.filter(|stack| stack.current.state.is_running());
    let timeout_ms = running.and_then(|stack| stack.deployment.options.timeout_ms).unwrap_or(0);
    Some(Duration::from_millis(timeout_ms).max(DEADLINE_DEFAULT + start_period(spec)))
}
