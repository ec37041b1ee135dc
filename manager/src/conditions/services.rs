//! The rules for services: replicas, crashes and updates.

use super::inputs::{About, Cause, DAY, Finding, GRACE, HOUR, Inputs};
use super::jobs;
use super::replicas::{ReplicaTasks, Replicas, count, places};
use shoal_model::condition::{ConditionKind as Kind, Severity, Subject};
use shoal_model::history::{Rollout, SpecVersion};
use shoal_model::netstate::STACK_LABEL;
use shoal_model::stack::{Fate, Role, StayReason};
use shoal_model::task::ExitCause;
use shoal_model::{Service, Task, TaskState};
use shoal_rules::arguments::is_plain;
use shoal_rules::crashes::Crashes;
use shoal_rules::orchestrator::{Obstacle, obstacle};
use shoal_rules::rollback::outdated_secret;
use shoal_rules::volumes::{nested, writers};
use std::sync::Arc;

pub(super) fn of(inputs: &Inputs<'_>, service: &Service) -> Vec<Option<Finding>> {
    if service.pending_delete {
        return Vec::new();
    }
    let spec = &service.spec;
    let about = inputs.about(Subject::Service(service.id), &spec.name, service.stack());
    let places = places(inputs.state, service);
    let crashes = Crashes::of(inputs.state, service, inputs.now);
    // These are also what happens to an application whose database is down.
    let symptoms = |about: &About| {
        let mut found = vec![
            crash_loop(inputs, about, service, &places, &crashes),
            super::requests::failing(inputs, about, service),
        ];
        if spec.job.is_some() {
            found.extend(jobs::of(inputs, about, service, &places));
        }
        found
    };
    let mut found = symptoms(&about);
    if found.iter().any(Option::is_some)
        && let Some(database) = dead_database(inputs, service)
    {
        found = symptoms(&about.suspecting(&database.spec.name));
    }
    found.extend([
        out_of_memory(inputs, &about, service),
        stuck_update(inputs, &about, service),
        rollback(inputs, &about, service).or_else(|| left_behind(inputs, &about, service)),
        stalled_automation(&about, service),
        second_writer(inputs, &about, service),
        super::routes::closed(inputs, &about, service),
        nested::of(inputs.state, service)
            .map(|found| about.warning(Kind::AnonymousVolume, &found.reason(), &explain(&about))),
    ]);
    if spec.job.is_none() {
        found.push(missing_replicas(inputs, &about, service, &places, &crashes));
    }
    let is_reported = found.iter().flatten().map(|finding| &finding.condition).any(|condition| {
        matches!(condition.kind, Kind::ReplicasMissing | Kind::CrashLoop)
            && condition.severity == Severity::Critical
    });
    found.push(super::outages::unanswered(inputs, &about, service, is_reported));
    found
}

/// A service with data in the same stack that is reported as down. Two services with data never suspect each other.
fn dead_database<'a>(inputs: &Inputs<'a>, service: &Service) -> Option<&'a Service> {
    let state = inputs.state;
    let stack = service.stack().filter(|_| !service.spec.task.writes_data())?;
    let is_down = |other: &Service| {
        [Kind::ReplicasMissing, Kind::CrashLoop].into_iter().any(|kind| {
            let condition = state.condition(kind, Subject::Service(other.id));
            condition.is_some_and(|condition| condition.severity == Severity::Critical)
        })
    };
    let mut others = state.services_of_stack(stack).into_iter();
    others.find(|other| other.spec.task.writes_data() && is_down(other))
}

fn explain(about: &About) -> String {
    format!("shoal svc explain {}", about.argument())
}

/// `--tail` counts for each task, so tasks that ended before this crash loop are left out by their time.
fn logs(about: &About) -> String {
    format!("shoal svc logs --since 1h --tail 20 {}", about.argument())
}

fn missing_replicas(
    inputs: &Inputs<'_>,
    about: &About,
    service: &Service,
    places: &[ReplicaTasks<'_>],
    crashes: &Crashes<'_>,
) -> Option<Finding> {
    let Replicas { ready, desired } = count(service, places);
    // A replica that is starting again does not count as recovered. Once the condition has begun, only a replica that
    // serves ends it.
    let has_begun =
        inputs.state.condition(Kind::ReplicasMissing, Subject::Service(service.id)).is_some();
    let is_excused = |place: &&ReplicaTasks<'_>| {
        place.wanted().any(|task| crashes.is_looping(task))
            || (!has_begun && place.is_under_way(inputs.now))
    };
    let (excused, missing): (Vec<_>, Vec<_>) =
        places.iter().filter(|place| !place.serves() && !place.is_done()).partition(is_excused);
    if ready + excused.len() as u64 >= desired {
        return None;
    }
    let cause = missing.first().and_then(|place| place.cause());
    let reason = format!("service `{}` has {ready} of {desired} replicas", about.name);
    let finding = about.caused(Kind::ReplicasMissing, &reason, cause, &explain(about));
    Some(finding.graded(Severity::Critical, ready == 0).after(GRACE))
}

fn crash_loop(
    inputs: &Inputs<'_>,
    about: &About,
    service: &Service,
    places: &[ReplicaTasks<'_>],
    crashes: &Crashes<'_>,
) -> Option<Finding> {
    let task = inputs.state.tasks_by_service(service.id).find(|task| crashes.is_looping(task))?;
    let reason = format!("service `{}` keeps crashing", about.name);
    let cause = crashes.last_cause(task);
    let cause = cause.map(if crashes.has_own_words(task) { Cause::Own } else { Cause::Quoted });
    // A program that is killed for lack of memory logs nothing about it.
    let command = if task.status.exits.last().is_some_and(|it| it.cause == ExitCause::OutOfMemory) {
        explain(about)
    } else {
        logs(about)
    };
    let is_out = service.spec.job.is_none()
        && places.iter().all(|place| place.wanted().any(|task| crashes.is_looping(task)));
    Some(about.caused(Kind::CrashLoop, &reason, cause, &command).graded(Severity::Critical, is_out))
}

/// A change of the tasks' spec, such as a higher limit, ends it at once.
fn out_of_memory(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let was_killed = |task: &Task| {
        let mut kills =
            task.status.exits.iter().filter(|exit| exit.cause == ExitCause::OutOfMemory);
        // The node's clock may be ahead.
        kills.any(|exit| inputs.now.since(exit.at.min(task.meta.updated_at)) < HOUR)
    };
    let tasks = inputs.state.tasks_by_service(service.id);
    let task = tasks
        .filter(|task| {
            task.spec_version == service.spec_version && task.desired != TaskState::Remove
        })
        .find(|task| was_killed(task))?;
    let why = match task.spec.resources.limits.memory_bytes >> 20 {
        0 => "because its node ran out of memory".to_owned(),
        limit => format!("for lack of memory; its limit is {limit} MiB"),
    };
    let reason = format!("a task of service `{}` was killed {why}", about.name);
    Some(about.warning(Kind::OutOfMemory, &reason, &explain(about)))
}

fn stuck_update(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let status = service.update_status.as_ref().filter(|status| status.canary.is_none())?;
    let stuck = |how: &str, cause: Cause| {
        let reason = format!("the update of service `{}` {how}", about.name);
        about.caused(Kind::UpdateStuck, &reason, Some(cause), &explain(about))
    };
    if status.state.is_paused() {
        let cause = Cause::Quoted(status.message.trim_start_matches("update paused: ").to_owned());
        return Some(stuck("has paused", cause).graded(Severity::Notice, status.held));
    }
    let found =
        status.state.is_moving().then(|| obstacle(inputs.state, service, inputs.now.into()));
    let Obstacle::Stuck(task) = found.flatten()? else { return None };
    let refusal = task.status.refusals.iter().max_by_key(|refusal| refusal.nodes);
    let cause = refusal.map_or_else(|| Cause::Quoted(task.status.err.clone()), Cause::from);
    Some(stuck("is stuck", cause).after(GRACE))
}

/// `docker stack deploy` prints no warning about a service that it creates. Sharing is often meant, so this is a notice.
fn second_writer(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    if inputs.now.since(service.meta.created_at) >= DAY {
        return None;
    }
    let (volume, other) = writers::older_writer(inputs.state, service)?;
    let reason = format!(
        "service `{}` is a second writer of volume `{volume}`, beside `{other}`",
        about.name
    );
    let finding = about.warning(Kind::SecondWriter, &reason, "shoal volume ls --cluster");
    Some(finding.graded(Severity::Notice, true))
}

/// The note is itself written only after a grace period.
fn stalled_automation(about: &About, service: &Service) -> Option<Finding> {
    let problem = service.automation.notes().find(|note| note.is_problem)?;
    let reason = format!("the automation of service `{}` has stalled", about.name);
    Some(about.warning(Kind::AutomationStalled, &reason, &explain(about)).quoting(&problem.text))
}

/// Only a rollback that the cluster chose counts. The next change of the service forgets it.
fn rollback(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let status = service.update_status.as_ref().filter(|status| status.state.is_rollback())?;
    let failed = service.history.earlier.last().filter(|it| it.rollout == Rollout::Failed)?;
    (inputs.now.since(status.started_at) < DAY).then(|| {
        // A stack counts its versions by itself, and the condition names that one. A second number would only confuse.
        let reason = if service.spec.labels.contains_key(STACK_LABEL) {
            let what = if was_canary(inputs, service, failed) { "canary" } else { "update" };
            format!("the {what} of service `{}` was rolled back", about.name)
        } else {
            format!("version {} of service `{}` was rolled back", failed.number, about.name)
        };
        let reason = match outdated_secret(inputs.state, service) {
            Some(name) => format!("{reason}, with the previous data of secret `{name}`"),
            None => reason,
        };
        let cause = status.message.trim_start_matches("update rolled back: ");
        let command = failure_command(inputs, about, service, failed);
        // Numbers are nobody's words, so alerts may have them.
        let cause = status
            .score
            .map_or_else(|| Cause::Quoted(cause.to_owned()), |score| Cause::Own(score.to_string()));
        about.caused(Kind::UpdateRolledBack, &reason, Some(cause), &command)
    })
}

/// Only a stack remembers that, until its next deployment.
fn was_canary(inputs: &Inputs<'_>, service: &Service, failed: &SpecVersion) -> bool {
    let stack = service.stack().and_then(|name| inputs.state.stack_by_name(name));
    stack.into_iter().flat_map(|stack| &stack.deployment.members).any(|member| {
        member.id == Some(service.id)
            && member.role == Role::Canary
            && member.change.is_some_and(|change| change.version == failed.number)
    })
}

/// The command that shows why a version has failed. That is the log of one of its tasks, which the lines of the tasks that
/// serve would bury. A task that never had a container has no log, but an error.
fn failure_command(
    inputs: &Inputs<'_>,
    about: &About,
    service: &Service,
    failed: &SpecVersion,
) -> String {
    let is_of_version = |task: &&Arc<Task>| {
        task.meta.created_at >= failed.created_at && task.spec_version < service.spec_version
    };
    let has_crashed = |task: &Task| task.status.exits.iter().any(|exit| exit.is_crash());
    let tasks = inputs.state.tasks_by_service(service.id).filter(is_of_version);
    let telling = tasks.max_by_key(|task| {
        (has_crashed(task) || task.status.state == TaskState::Failed, task.meta.created_at)
    });
    match telling {
        Some(task) if task.status.container.is_some() || has_crashed(task) => {
            format!("shoal svc logs --tail 50 {}", task.id)
        }
        Some(_) => format!("shoal svc ps --no-trunc {}", about.argument()),
        None => format!("shoal svc logs {}", about.argument()),
    }
}

/// A service that keeps the version from which the rest of its stack has gone back. Nobody may have watched that
/// deployment, so it is named here too. The next deployment, or change of the service, forgets it.
fn left_behind(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let stack = inputs.state.stack_by_name(service.spec.labels.get(STACK_LABEL)?)?;
    let reversal = stack.deployment.reversal.as_ref()?;
    let member = stack.deployment.members.iter().find(|member| member.id == Some(service.id))?;
    let Some(Fate::Stays(why)) = &member.fate else { return None };
    let failed = reversal.cause.as_deref()?;
    let is_news = inputs.now.since(reversal.started_at) < DAY
        && member.change?.version == service.history.replaced + 1;
    let cause = match why {
        StayReason::IsJob | StayReason::WasChanged => return None,
        StayReason::Refused(_) => Cause::Quoted(why.to_string()),
        StayReason::AfterJob(job) => Cause::Own(format!(
            "job `{job}` has already run, and the previous version may not work with its changes"
        )),
        StayReason::HasData | StayReason::IsNew => Cause::Own(why.to_string()),
    };
    let reason = format!(
        "service `{}` keeps version {} of stack `{}`, although that deployment was rolled back",
        about.name, stack.current.number, stack.name
    );
    // The service that has failed has the warning, and comes first.
    let is_bystander = failed != service.spec.name && !matches!(why, StayReason::Refused(_));
    let command = if is_bystander && is_plain(failed) {
        format!("shoal svc explain {failed}")
    } else {
        explain(about)
    };
    let finding = about.caused(Kind::UpdateRolledBack, &reason, Some(cause), &command);
    is_news.then(|| finding.graded(Severity::Notice, is_bystander))
}
