//! The rules for services: replicas, crashes and updates.

use super::causes::{OUTAGES, dead_dependency, is_outage};
use super::inputs::{About, DAY, Finding, GRACE, HOUR, Inputs, Why, listed_names};
use super::jobs;
use super::replicas::{ReplicaTasks, Replicas, count, full_disk, places};
use crate::arguments::is_plain;
use crate::data::task_data::is_abandoned;
use crate::data::uploaded_mounts::report;
use crate::data::volumes::{anonymous, nested, writers};
use crate::deployment::orphans;
use crate::orchestrator::rollback::outdated_secret;
use crate::orchestrator::{Obstacle, obstacle};
use crate::task::crashes::Crashes;
use crate::task::memory_kills;
use shoal_model::messages::netstate::STACK_LABEL;
use shoal_model::monitoring::condition::{
    Cause, ConditionKind as Kind, Involved, Severity, Subject,
};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::sentence;
use shoal_model::service::history::{Rollout, SpecVersion};
use shoal_model::spec::PublishMode;
use shoal_model::stack::{Fate, Role, StayReason};
use shoal_model::task::ExitCause;
use shoal_model::{Service, ServiceId, Task, TaskState};
use std::sync::Arc;

pub(super) fn of(inputs: &Inputs<'_>, service: &Service) -> Vec<Option<Finding>> {
    let spec = &service.spec;
    let about = inputs.about(Subject::Service(service.id), &spec.name, service.stack());
    if service.pending_delete {
        return vec![unkillable(inputs, &about, service)];
    }
    let places = places(inputs.state, service);
    let crashes = Crashes::of(inputs.state, service, inputs.now);
    // These symptoms may be the fault of another service: an application whose database is down
    // shows them too.
    let symptoms = |about: &About| {
        let mut found = vec![
            crash_loop(inputs, about, service, &places, &crashes),
            super::requests::failing(inputs, about, service),
            super::requests::failing_paths(inputs, about, service),
        ];
        if spec.job.is_some() {
            found.extend(jobs::of(inputs, about, service, &places));
        }
        found
    };
    let mut found = symptoms(&about);
    for (index, symptom) in found.iter_mut().enumerate() {
        let dead = symptom.as_ref().and_then(|it| dead_dependency(inputs, service, &it.condition));
        if let Some((other, cause)) = dead {
            *symptom = symptoms(&about.suspecting(other, cause)).swap_remove(index);
        }
    }
    found.extend([
        out_of_memory(inputs, &about, service),
        stuck_update(inputs, &about, service),
        rollback(inputs, &about, service).or_else(|| left_behind(inputs, &about, service)),
        stalled_automation(&about, service),
        second_writer(inputs, &about, service),
        super::routes::closed(inputs, &about, service),
        anonymous_volume(inputs, &about, service),
        written_files(inputs, &about, service),
        taken_port(inputs, &about, service),
        unkillable(inputs, &about, service),
        super::replica_groups::colocated(inputs, &about, service),
        orphaned(inputs, &about, service),
        super::replica_groups::waiting(inputs, &about, service),
    ]);
    if spec.job.is_none() {
        found.push(missing_replicas(inputs, &about, service, &places, &crashes));
        let says_more = |kind: Kind| kind == Kind::UpdateStuck || OUTAGES.contains(&kind);
        if !found.iter().flatten().any(|finding| says_more(finding.condition.kind)) {
            found.push(super::late_tasks::of(inputs, &about, service));
        }
    }
    let is_reported = found.iter().flatten().any(|finding| is_outage(&finding.condition));
    let unanswered = super::outages::unanswered(inputs, &about, service, is_reported);
    found.push(unanswered.or_else(|| super::outages::blocked(inputs, &about, service)));
    found
}

fn explain(about: &About) -> Sentence {
    sentence!("shoal svc explain {argument}", argument = about.argument())
}

/// Returns the command that shows the logs. `--since` excludes tasks that ended before this crash
/// loop.
fn logs(about: &About) -> Sentence {
    sentence!("shoal svc logs --since 1h --tail 20 {argument}", argument = about.argument())
}

/// Reports the nodes that do not serve a published port of the service, because another program
/// had the port first. The tasks run and the other nodes serve, so nothing else shows it.
fn taken_port(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let ports = service.ports.iter().filter(|port| port.mode == PublishMode::Ingress);
    let takers = ports.map(|port| {
        (port, Vec::from_iter(inputs.state.nodes_with_taken_port(port.protocol, port.published)))
    });
    let (port, nodes) = takers.max_by_key(|(_, nodes)| nodes.len())?;
    if nodes.is_empty() {
        return None;
    }
    let is_served_nowhere = nodes.len() >= inputs.state.nodes_present_len();
    let reason = sentence!(
        "service `{about}` is not served at port {port} of {names}, because another program uses \
         that port there",
        about,
        port = Sentence::public(format!("{}/{}", port.published, port.protocol.as_str())),
        names = listed_names(nodes.iter().map(|node| Sentence::public(node.display_name())))
    );
    let finding = about.warning(Kind::PortTaken, &reason, &Sentence::public("shoal net check"));
    Some(finding.graded(Severity::Critical, is_served_nowhere).after(GRACE))
}

/// Reports a service that is missing from its stack's files. The service may still be wanted, so
/// this is only a notice.
fn orphaned(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let stack = orphans::stack_of(inputs.state, service)?;
    let reason = sentence!(
        "service `{about}` is no longer in the files of its stack; remove it with `shoal deploy \
         --prune`",
        about
    );
    let name = Sentence::owned(&stack.name, Some(&stack.name));
    let command = sentence!("shoal stack services {name}", name);
    Some(about.warning(Kind::ServiceOrphaned, &reason, &command).graded(Severity::Notice, true))
}

fn unkillable(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let state = inputs.state;
    let (task, node) = state.tasks_by_service(service.id).find_map(|task| {
        let node = state.ready_node(task.node_id?)?;
        (task.status.is_unkillable && task.occupies_node()).then_some((&**task, node))
    })?;
    let effect = match is_abandoned(state, task) {
        true => "",
        false => "; it is not replaced, because it has data or is fenced",
    };
    let reason = sentence!(
        "task `{task}` on node `{node}` has not ended after SIGKILL{effect}",
        task,
        node = Sentence::public(node.display_name()),
        effect
    );
    let command = sentence!("shoal svc ps --no-trunc {argument}", argument = about.argument());
    Some(about.warning(Kind::TaskUnkillable, &reason, &command))
}

fn missing_replicas(
    inputs: &Inputs<'_>,
    about: &About,
    service: &Service,
    places: &[ReplicaTasks<'_>],
    crashes: &Crashes<'_>,
) -> Option<Finding> {
    let Replicas { ready, desired } = count(service, places);
    // A replica that is starting again does not count as recovered. Once the condition has begun,
    // only a replica that serves ends it.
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
    let (why, cause) = missing.first().and_then(|place| place.obstacle()).unzip();
    let reason =
        sentence!("service `{about}` has {ready} of {desired} replicas", about, ready, desired);
    let finding = about.explained(Kind::ReplicasMissing, &reason, why, &explain(about));
    Some(finding.caused_by(cause.flatten()).graded(Severity::Critical, ready == 0).after(GRACE))
}

fn crash_loop(
    inputs: &Inputs<'_>,
    about: &About,
    service: &Service,
    places: &[ReplicaTasks<'_>],
    crashes: &Crashes<'_>,
) -> Option<Finding> {
    let task = inputs.state.tasks_by_service(service.id).find(|task| crashes.is_looping(task))?;
    let reason = sentence!("service `{about}` keeps crashing", about);
    let why = crashes.last_cause(task).map(|text| {
        if crashes.has_own_words(task) {
            Why::Own(Sentence::unmarked(text))
        } else {
            Why::Quoted(text)
        }
    });
    let mut others = places.iter().flat_map(|place| place.wanted());
    // After an out-of-memory kill, suggest `svc explain` instead of the logs, because the program
    // logs nothing about the kill.
    let command = if task.status.exits.last().is_some_and(|it| it.cause == ExitCause::OutOfMemory) {
        explain(about)
    } else if !task.status.exits.is_empty() && others.any(|other| !crashes.is_looping(other)) {
        // Show only this task's log, since the output of the healthy tasks would drown it out.
        sentence!("shoal svc logs --tail 50 {id}", id = Sentence::owned(task.id, task.stack()))
    } else {
        logs(about)
    };
    let is_out = service.spec.job.is_none()
        && places.iter().all(|place| place.wanted().any(|task| crashes.is_looping(task)));
    Some(
        about.explained(Kind::CrashLoop, &reason, why, &command).graded(Severity::Critical, is_out),
    )
}

/// Reports a kill for lack of memory within the last hour. A change of the tasks' spec, such as a
/// higher limit, ends the condition at once.
fn out_of_memory(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let tasks = inputs.state.tasks_by_service(service.id).filter(|task| {
        task.spec_version == service.spec_version && task.desired != TaskState::Remove
    });
    let (task, kill) = tasks
        .filter_map(|task| Some((task, task.memory_kill()?)))
        // The node's clock may be ahead, so the time of the kill is capped at the task's last
        // change in the store.
        .filter(|(task, kill)| inputs.now.since(kill.at.min(task.meta.updated_at)) < HOUR)
        .max_by_key(|(_, kill)| kill.at)?;
    let who = if memory_kills::survived(task).is_some() { "a process" } else { "a task" };
    let why = Sentence::unmarked(memory_kills::cause(task, kill.shortage));
    let reason = sentence!(
        "{who} of service `{about}` was killed for lack of memory: {why}",
        who,
        about,
        why
    );
    Some(about.warning(Kind::OutOfMemory, &reason, &explain(about)))
}

fn stuck_update(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let status = service.update_status.as_ref().filter(|status| status.canary.is_none())?;
    let stuck = |how: &'static str, why: Why| {
        let reason = sentence!("the update of service `{about}` {how}", about, how);
        about.explained(Kind::UpdateStuck, &reason, Some(why), &explain(about))
    };
    if status.state.is_paused() {
        let why = Why::Quoted(status.why_paused().to_owned());
        return Some(stuck("has paused", why).graded(Severity::Notice, status.held));
    }
    let found =
        status.state.is_moving().then(|| obstacle(inputs.state, service, inputs.now.into()));
    let Obstacle::Stuck(task) = found.flatten()? else { return None };
    let refusal = task.status.refusals.iter().max_by_key(|refusal| refusal.nodes);
    let why = refusal.map_or_else(|| Why::Quoted(task.status.err.clone()), Why::from);
    let cause = full_disk(inputs.state, task);
    Some(stuck("is stuck", why).caused_by(cause).after(GRACE))
}

/// Reports a second writer, since `docker stack deploy` prints no warning for a service that it
/// creates. Sharing is often intended, so this is a notice.
fn second_writer(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    if inputs.now.since(service.meta.created_at) >= DAY {
        return None;
    }
    let (volume, other) = writers::older_writer(inputs.state, service)?;
    let reason = sentence!(
        "service `{about}` is a second writer of volume `{volume}`, in addition to `{other}`",
        about,
        volume,
        other
    );
    let finding =
        about.warning(Kind::SecondWriter, &reason, &Sentence::public("shoal volume ls --cluster"));
    Some(finding.graded(Severity::Notice, true))
}

/// Reports data in an anonymous volume. If that volume is nested inside a named one, the user
/// believes the data to be safe, so this is a warning. Elsewhere the data is often a cache, so it
/// is a notice.
fn anonymous_volume(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let warning = |reason: Sentence| about.warning(Kind::AnonymousVolume, &reason, &explain(about));
    if let Some(found) = nested::of(inputs.state, service) {
        return Some(warning(found.reason()));
    }
    let reason = anonymous::with_data(inputs.state, service).first()?.reason();
    Some(warning(reason).graded(Severity::Notice, true))
}

/// Reports writes to an uploaded bind mount. Many programs only adjust their own settings, so this
/// is a notice as long as a task still has the modified files.
fn written_files(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let found = report::of_service(inputs.state, service).into_iter().next()?;
    let finding = about.warning(Kind::ProjectFilesWritten, &found.reason(), &explain(about));
    Some(finding.graded(Severity::Notice, !found.is_stranded()))
}

/// Reports a problem that the service's automation has recorded. The finding needs no grace period,
/// because the problem is only recorded after a grace period of its own.
fn stalled_automation(about: &About, service: &Service) -> Option<Finding> {
    let problem = service.automation.notes().find(|note| note.is_problem)?;
    let reason = sentence!("the automation of service `{about}` has stalled", about);
    Some(about.warning(Kind::AutomationStalled, &reason, &explain(about)).quoting(&problem.text))
}

/// Reports only automatic rollbacks. The next change to the service clears the condition.
fn rollback(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let status = service.update_status.as_ref().filter(|status| status.state.is_rollback())?;
    let failed = service.history.earlier.last().filter(|it| it.rollout == Rollout::Failed)?;
    (inputs.now.since(status.started_at) < DAY).then(|| {
        // The condition of a service in a stack names the version already.
        let reason = if service.spec.labels.contains_key(STACK_LABEL) {
            let what = if was_canary(inputs, service, failed) { "canary" } else { "update" };
            sentence!("the {what} of service `{about}` was rolled back", what, about)
        } else {
            sentence!(
                "version {number} of service `{about}` was rolled back",
                number = failed.shown_number(),
                about
            )
        };
        let reason = match outdated_secret(inputs.state, service) {
            Some(name) => sentence!(
                "{reason}, with the previous data of secret `{name}`",
                reason,
                name = Sentence::name(name)
            ),
            None => reason,
        };
        let (command, log) = failure_command(inputs, about, service, failed);
        // A score contains only numbers and no output from a task or program, so it may go into the
        // reason, which every alert includes.
        let why = status.score.map_or_else(
            || Why::Quoted(status.why_rolled_back().to_owned()),
            |score| Why::Own(Sentence::public(score)),
        );
        let finding = about.explained(Kind::UpdateRolledBack, &reason, Some(why), &command);
        let culprit = culprit(inputs, service, failed.number).unwrap_or(service.id);
        finding.involving(log).caused_by(Some(Cause::UpdateFailed(culprit)))
    })
}

/// Returns the service that caused the failure of the deployment in which `service` got this
/// version.
fn culprit(inputs: &Inputs<'_>, service: &Service, version: u64) -> Option<ServiceId> {
    let deployment = &inputs.state.stack_by_name(service.stack()?)?.deployment;
    let member = deployment.members.iter().find(|member| member.id == Some(service.id))?;
    member.change.filter(|change| change.version == version)?;
    let failed = deployment.reversal.as_ref()?.cause.as_deref()?;
    Some(inputs.state.service_by_name(failed)?.id)
}

/// Whether the `failed` version was released as a canary. Only a stack remembers that, until its
/// next deployment.
fn was_canary(inputs: &Inputs<'_>, service: &Service, failed: &SpecVersion) -> bool {
    let stack = service.stack().and_then(|name| inputs.state.stack_by_name(name));
    stack.into_iter().flat_map(|stack| &stack.deployment.members).any(|member| {
        member.id == Some(service.id)
            && member.role == Role::Canary
            && member.change.is_some_and(|change| change.version == failed.number)
    })
}

/// Returns the command that shows why a version failed. It shows the log of a single failed task,
/// since the output of the healthy tasks would drown it out. A task that never had a container has
/// an error instead of a log.
fn failure_command(
    inputs: &Inputs<'_>,
    about: &About,
    service: &Service,
    failed: &SpecVersion,
) -> (Sentence, Option<Involved>) {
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
            let id = Sentence::owned(task.id, task.stack());
            (sentence!("shoal svc logs --tail 50 {id}", id), Some(Involved::LogOf(task.id)))
        }
        Some(_) => {
            (sentence!("shoal svc ps --no-trunc {argument}", argument = about.argument()), None)
        }
        None => (sentence!("shoal svc logs {argument}", argument = about.argument()), None),
    }
}

/// Reports a service that still runs a version from which the rest of its stack was rolled back.
/// That deployment may have run unattended, so it is mentioned here too. The next deployment, or
/// the next change to the service, clears the condition.
fn left_behind(inputs: &Inputs<'_>, about: &About, service: &Service) -> Option<Finding> {
    let stack = inputs.state.stack_by_name(service.spec.labels.get(STACK_LABEL)?)?;
    let reversal = stack.deployment.reversal.as_ref()?;
    let member = stack.deployment.members.iter().find(|member| member.id == Some(service.id))?;
    let Some(Fate::Stays(stay)) = &member.fate else { return None };
    let failed = reversal.cause.as_deref()?;
    let is_news = inputs.now.since(reversal.started_at) < DAY
        && member.change?.version == service.history.replaced + 1;
    let why = match stay {
        StayReason::IsJob | StayReason::WasChanged => return None,
        StayReason::Refused(_) => Why::Quoted(stay.to_string()),
        StayReason::AfterJob(job) => Why::Own(sentence!(
            "job `{job}` has already run, and the previous version may not work with its \
             changes",
            job = Sentence::name(job)
        )),
        StayReason::HasData | StayReason::IsNew => Why::Own(Sentence::public(stay)),
    };
    let reason = sentence!(
        "service `{about}` keeps version {number} of stack `{stack}`, although that deployment \
         was rolled back",
        about,
        number = stack.current.number,
        stack = Sentence::owned(&stack.name, Some(&stack.name))
    );
    // Only the service that failed gets a warning, so that it is listed first. Services that were
    // merely left behind get a notice.
    let is_bystander = failed != service.spec.name && !matches!(stay, StayReason::Refused(_));
    let command = if is_bystander && is_plain(failed) {
        sentence!("shoal svc explain {failed}", failed = Sentence::name(failed))
    } else {
        explain(about)
    };
    let finding = about.explained(Kind::UpdateRolledBack, &reason, Some(why), &command);
    let cause = culprit(inputs, service, member.change?.version).map(Cause::UpdateFailed);
    is_news.then(|| finding.caused_by(cause).graded(Severity::Notice, is_bystander))
}
