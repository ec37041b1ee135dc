//! Tasks that are not ready until they open the ports of their routes: which ports these are, and
//! how long the tasks may take.

use super::inputs::is_live;
use crate::Moment;
use crate::task::defaults::{moved_port, route_ports};
use crate::task::slow_start::{self, start_period};
use shoal_model::store::command::{Object, StoreAction};
use shoal_model::{Service, ServiceSpec, Task, TaskState, TaskStatus};
use shoal_store::State;
use std::time::Duration;

/// The time that a program has to open its port, unless the spec has a deadline. It is enough for a
/// slow runtime and a short migration, and the old task serves meanwhile.
const DEADLINE_DEFAULT: Duration = Duration::from_secs(120);

/// Updates tasks that are not ready with the routes' current ports. Most route changes replace no
/// task, so such a task may be waiting for a port that no route uses any more. A serving task is
/// never updated, because below feature level 11 that would restart its monitor window.
pub(super) fn corrections(state: &State, service: &Service) -> Vec<StoreAction> {
    let ports = route_ports(state, service);
    let tasks = state.tasks_by_service(service.id).filter(|task| {
        is_live(task)
            && task.status.state == TaskState::Running
            && !task.status.ready
            && task.route_ports != ports
            // Leave an outdated task alone if its route has moved to another port: its requests
            // still go to its old port.
            && (task.spec_version >= service.spec_version || moved_port(task, &ports).is_none())
    });
    let corrected = tasks.map(|task| Task { route_ports: ports.clone(), ..Task::clone(task) });
    corrected.map(|task| StoreAction::Update(Object::Task(Box::new(task)))).collect()
}

/// Returns how long a task may take to open its port. `None` means no limit.
pub(super) fn deadline(spec: &ServiceSpec) -> Option<Duration> {
    match spec.update_deadline_ms {
        Some(ms) => (ms > 0).then(|| Duration::from_millis(ms)),
        // A task that writes data gets more time: its first start may initialize a database, and no
        // old task is serving meanwhile.
        None if spec.task.writes_data() => Some(slow_start::DEADLINE_DEFAULT + start_period(spec)),
        None => Some(DEADLINE_DEFAULT + start_period(spec)),
    }
}

/// Returns how long the task has been waiting for nothing but a closed port. The task's record has
/// not changed since that wait began.
pub(super) fn waited(state: &State, task: &Task, now: Moment) -> Option<Duration> {
    let node = state.node(task.node_id?)?;
    let waits = is_live(task) && task.status.awaits_port && !task.status.ready && !node.is_down();
    waits.then(|| now.age(task.meta.updated_at))
}

/// If the task has not opened its port in time, returns a message that says so and suggests a fix.
pub fn missed_port(state: &State, service: &Service, task: &Task, now: Moment) -> Option<String> {
    let deadline = deadline(&service.spec)?;
    let why = task.status.err.trim_start_matches(TaskStatus::UNREADY_BECAUSE);
    (waited(state, task, now)? >= deadline).then(|| {
        format!(
            "`{}` is not serving after {deadline:?}: {why}. Check the route's port or the \
             published port; if the program needs longer to start, raise `--update-deadline` \
             (`x-update-deadline` in a file)",
            task.name()
        )
    })
}
