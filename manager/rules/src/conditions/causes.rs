//! Links conditions to their causes in other conditions, which a single rule can't see.
//!
//! A wrong link would give one problem the suggested next step of another. So each link needs
//! evidence in the state, and a problem that began before a cause is never treated as its effect.

use super::inputs::{Finding, GRACE, HOUR, Inputs};
use crate::problems::needs;
use crate::task::crashes::Crashes;
use shoal_model::monitoring::condition::{
    Cause, Condition, ConditionKind as Kind, Severity, Subject,
};
use shoal_model::service::UpdateState;
use shoal_model::task::ExitCause;
use shoal_model::task::priority::Shortage;
use shoal_model::{NodeId, Service, Task, TaskState, Timestamp, Volume};
use shoal_store::slot_of;

/// The condition kinds that report that replicas are not serving.
pub(super) const OUTAGES: [Kind; 2] = [Kind::ReplicasMissing, Kind::CrashLoop];

/// Whether the condition says that no replica of its service serves.
pub(super) fn is_outage(condition: &Condition) -> bool {
    OUTAGES.contains(&condition.kind) && condition.severity == Severity::Critical
}

/// Fills in the missing causes of all findings of one subject.
pub(super) fn link(inputs: &Inputs<'_>, subject: Subject, findings: &mut [Finding]) {
    let mut all = Vec::from_iter(findings.iter_mut().map(|finding| &mut finding.condition));
    for condition in &mut all {
        let cause = condition.cause.or_else(|| outer_cause(inputs, condition));
        condition.cause = cause.filter(|cause| !predates_node_trouble(inputs, condition, *cause));
    }
    if let Subject::Service(id) = subject
        && !all.is_empty()
        && let Some(service) = inputs.state.service(id)
    {
        link_within(inputs, service, &mut all);
    }
}

/// Finds a dependency of `service` whose outage can explain `symptom`, and returns it with the
/// outage's cause.
pub(super) fn dead_dependency<'a>(
    inputs: &Inputs<'a>,
    service: &Service,
    symptom: &Condition,
) -> Option<(&'a Service, Option<Cause>)> {
    let state = inputs.state;
    let stack = service.stack()?;
    state.services_of_stack(stack).into_iter().find_map(|other| {
        let stored = OUTAGES.map(|kind| state.condition(kind, Subject::Service(other.id)));
        let outage = stored.into_iter().flatten().find(|condition| is_outage(condition))?;
        let is_needed = needs(state, service, other);
        (is_needed && !predates(inputs, symptom, outage)).then_some((other, outage.cause))
    })
}

/// Returns the condition's cause, if it has one that does not depend on the subject's other
/// findings.
fn outer_cause(inputs: &Inputs<'_>, condition: &Condition) -> Option<Cause> {
    let state = inputs.state;
    match (condition.subject, condition.kind) {
        (Subject::Node(id), Kind::DiskLow | Kind::DiskFilled) => Some(Cause::DiskLow(id)),
        (Subject::Node(id), Kind::MemoryLow) => Some(Cause::MemoryLow(id)),
        (Subject::Volume(id), kind) => of_volume(inputs, state.volume(id)?, kind),
        (Subject::Service(id), _) => of_service(inputs, state.service(id)?, condition),
        // This inherits the cause of `RoutePortsClosed`, which only has a cause if every ingress
        // node is down.
        (Subject::Cluster, Kind::FloatingAddressFailing) => {
            state.condition(Kind::RoutePortsClosed, Subject::Cluster)?.cause
        }
        _ => None,
    }
}

fn of_volume(inputs: &Inputs<'_>, volume: &Volume, kind: Kind) -> Option<Cause> {
    match kind {
        Kind::VolumeDataMissing | Kind::VolumeInDoubt => Some(Cause::DataUnusable(volume.id)),
        Kind::BackupLate | Kind::CopyLate | Kind::FailoverNotArmed => {
            volume.status.is_data_missing.then_some(Cause::DataUnusable(volume.id))
        }
        Kind::RehearsalFailed | Kind::RepositoryUnchecked => inputs.dead_node([volume.node_id]),
        _ => None,
    }
}

fn of_service(inputs: &Inputs<'_>, service: &Service, condition: &Condition) -> Option<Cause> {
    let state = inputs.state;
    let tasks = || {
        let all = state.tasks_by_service(service.id).map(|task| &**task);
        all.filter(|task| task.spec_version == service.spec_version)
    };
    match condition.kind {
        Kind::OutOfMemory => {
            let kills = tasks().filter_map(|task| Some((task.node_id?, task.memory_kill()?)));
            let (node_id, kill) = kills.max_by_key(|(_, kill)| kill.at)?;
            state.condition(Kind::MemoryLow, Subject::Node(node_id))?;
            (kill.shortage == Shortage::Server).then_some(Cause::MemoryLow(node_id))
        }
        Kind::CrashLoop => {
            let task = crashing(inputs, service).filter(|task| !was_killed_for_memory(task))?;
            filled_disk(inputs, service, task.node_id?, condition)
        }
        Kind::ReplicasMissing | Kind::RouteUnanswered | Kind::JobHanging => {
            let wanted = || tasks().filter(|task| task.desired <= TaskState::Running);
            if let Some(cause) = wanted().find_map(|task| unusable_data(inputs, task)) {
                return Some(cause);
            }
            // A dependency can't prevent a task from being scheduled or pulling its image. So a
            // dependency is blamed only if no desired task was refused a node, and some task has
            // had a container.
            let has_run = wanted().all(|task| task.status.refusals.is_empty())
                && tasks().any(|task| task.status.container.is_some());
            dead_dependency(inputs, service, condition).filter(|_| has_run)?.1
        }
        Kind::JobFailed => {
            let reversal = state.stack_by_name(service.stack()?)?.deployment.reversal.as_ref()?;
            let is_culprit = reversal.cause.as_ref() == Some(&service.spec.name);
            is_culprit.then_some(Cause::UpdateFailed(service.id))
        }
        _ => None,
    }
}

/// Returns a full disk as the cause, but only for crashes of a service with data that begin soon
/// after the disk shortage, and only if the service was not changed in between. The rule is strict
/// because a disk can be nearly full for weeks.
fn filled_disk(
    inputs: &Inputs<'_>,
    service: &Service,
    node_id: NodeId,
    crashes: &Condition,
) -> Option<Cause> {
    let shortage = inputs.state.condition(Kind::DiskLow, Subject::Node(node_id))?;
    let explains = service.spec.task.writes_data()
        && began(inputs, crashes).since(shortage.since) < HOUR
        && service.history.changed_at.unwrap_or(service.meta.created_at) < shortage.since;
    explains.then_some(Cause::DiskLow(node_id))
}

fn unusable_data(inputs: &Inputs<'_>, task: &Task) -> Option<Cause> {
    let bound = inputs.state.volumes_bound_to(slot_of(task));
    let mut awaited =
        bound.filter(|it| !task.status.ready && task.spec.mount_of(&it.name).is_some());
    awaited.find_map(|volume| {
        if volume.status.is_data_missing || volume.status.doubt.is_some() {
            return Some(Cause::DataUnusable(volume.id));
        }
        inputs.dead_node([volume.node_id]).filter(|_| volume.has_local_data())
    })
}

/// Links a service's conditions about its release, its tasks and its routes to each other.
fn link_within(inputs: &Inputs<'_>, service: &Service, all: &mut [&mut Condition]) {
    let failed_update = Cause::UpdateFailed(service.id);
    let status = service.update_status.as_ref();
    // Once a failed version has been rolled back, it can't explain any current problem.
    let is_undone = status.is_some_and(|status| status.state == UpdateState::RollbackCompleted);
    let crashing = crashing(inputs, service);
    let crashes_without_it = crashing.is_some_and(|task| task.spec_version < service.spec_version);
    let mut has_failed_update = false;
    for condition in all.iter_mut() {
        if condition.kind == Kind::UpdateStuck && condition.severity > Severity::Notice {
            condition.cause.get_or_insert(failed_update);
        }
        has_failed_update |= condition.cause == Some(failed_update);
    }
    has_failed_update &= !is_undone && !crashes_without_it;
    let own = if has_failed_update { failed_update } else { Cause::ServiceDown(service.id) };
    let is_killed = crashing.is_some_and(was_killed_for_memory);
    let kill = all.iter().find(|it| is_killed && it.kind == Kind::OutOfMemory);
    let own = kill.and_then(|kill| kill.cause).unwrap_or(own);
    let mut outage = None;
    for condition in all.iter_mut() {
        if is_outage(condition) || condition.kind == Kind::CrashLoop {
            condition.cause.get_or_insert(own);
            outage = Some(Condition::clone(condition));
        } else if (condition.kind == Kind::OutOfMemory && is_killed)
            || (condition.kind == Kind::ReplicasMissing && has_failed_update)
        {
            condition.cause.get_or_insert(own);
        }
    }
    let outage = outage.or_else(|| {
        let unanswered = all.iter_mut().find(|it| it.kind == Kind::RouteUnanswered)?;
        // If old tasks remain, the update is not the cause: they would respond unless something
        // else were wrong.
        let has_old_task = inputs.state.tasks_by_service(service.id).any(|task| {
            task.spec_version < service.spec_version && task.desired == TaskState::Running
        });
        unanswered.cause.get_or_insert(if has_old_task {
            Cause::ServiceDown(service.id)
        } else {
            own
        });
        Some(Condition::clone(unanswered))
    });
    let Some(outage) = outage else { return };
    for condition in all {
        // If no task responds, no route works, regardless of which was noticed first. A single
        // failing path has a separate cause, because an outage would affect every path.
        let follows = matches!(condition.kind, Kind::RouteFailing | Kind::RouteUnanswered)
            && (outage.severity == Severity::Critical || !predates(inputs, condition, &outage));
        if follows {
            condition.cause = condition.cause.or(outage.cause);
        }
    }
}

fn crashing<'a>(inputs: &Inputs<'a>, service: &Service) -> Option<&'a Task> {
    let crashes = Crashes::of(inputs.state, service, inputs.now);
    let mut tasks = inputs.state.tasks_by_service(service.id).map(|task| &**task);
    tasks.find(|task| crashes.is_looping(task))
}

fn was_killed_for_memory(task: &Task) -> bool {
    task.status.exits.last().is_some_and(|exit| exit.cause == ExitCause::OutOfMemory)
}

/// Whether `effect` began before its supposed `cause`, a node that is down or low on disk. Only
/// conditions of services and volumes are checked: those of the cluster and of nodes name their
/// cause themselves.
fn predates_node_trouble(inputs: &Inputs<'_>, effect: &Condition, cause: Cause) -> bool {
    let kind = match cause {
        Cause::NodeDown(_) => Kind::NodeDown,
        Cause::DiskLow(_) => Kind::DiskLow,
        _ => return false,
    };
    let root = inputs.state.condition(kind, cause.subject());
    matches!(effect.subject, Subject::Service(_) | Subject::Volume(_))
        && root.is_some_and(|root| predates(inputs, effect, root))
}

/// Whether `effect` began clearly before `cause`. An effect may be noticed a little before its
/// cause, because a node is not declared down at once, and a crash loop takes three crashes.
fn predates(inputs: &Inputs<'_>, effect: &Condition, cause: &Condition) -> bool {
    let down_limit = inputs.state.cluster().map(|cluster| cluster.heartbeats().down_limit);
    let lead = if cause.kind == Kind::CrashLoop { 3 * GRACE } else { GRACE };
    let lead_max = lead.saturating_add(down_limit.unwrap_or_default());
    began(inputs, cause).since(began(inputs, effect)) > lead_max
}

fn began(inputs: &Inputs<'_>, condition: &Condition) -> Timestamp {
    let stored = inputs.state.condition(condition.kind, condition.subject);
    stored.map_or(inputs.now, |stored| stored.since)
}
