//! The rules for jobs.

use super::inputs::{About, DAY, Finding, HOUR, Inputs, MINUTE};
use super::replicas::ReplicaTasks;
use shoal_model::monitoring::condition::{ConditionKind as Kind, Severity};
use shoal_model::monitoring::sentence::Sentence;
use shoal_model::primitives::schedule::{Run, RunState, Runs, Schedule};
use shoal_model::sentence;
use shoal_model::{Service, TaskState};
use std::time::Duration;

/// Grace period for a failed task, which briefly remains the desired task until its replacement is
/// created.
const RETRY_GRACE: Duration = Duration::from_secs(2);

/// A run counts as hanging once it has taken this many times as long as the longest completed run.
const SLOWNESS_MAX: u32 = 3;

/// How long after its scheduled time a run may start.
const DELAY_MAX: Duration = Duration::from_secs(300);

/// The maximum duration of a normal leader change, during which a very frequent job may miss a run.
const ELECTION: Duration = Duration::from_secs(3);

pub(super) fn of(
    inputs: &Inputs<'_>,
    about: &About,
    service: &Service,
    places: &[ReplicaTasks<'_>],
) -> Vec<Option<Finding>> {
    let blocked = blocked(inputs, about, places);
    let Some(schedule) = &service.spec.schedule else {
        return vec![failed_tasks(inputs, about, places), blocked];
    };
    let runs = &service.runs;
    vec![
        failed_run(inputs, about, runs, schedule),
        blocked.or_else(|| slow_run(inputs, about, runs, schedule)),
        missed_run(inputs, about, runs, schedule),
    ]
}

fn warning(about: &About, kind: Kind, what: &Sentence, command: &'static str) -> Finding {
    let command = sentence!("shoal svc {command} {argument}", command, argument = about.argument());
    about.warning(kind, &sentence!("job `{about}` {what}", about, what), &command)
}

fn failed_tasks(
    inputs: &Inputs<'_>,
    about: &About,
    places: &[ReplicaTasks<'_>],
) -> Option<Finding> {
    let task = places.iter().flat_map(ReplicaTasks::wanted).find(|task| {
        matches!(task.status.state, TaskState::Failed | TaskState::Rejected)
            && inputs.now.since(task.meta.updated_at) < DAY
    })?;
    let finding =
        warning(about, Kind::JobFailed, &Sentence::public("has failed"), "logs --tail 50");
    Some(finding.quoting(&task.status.err).after(RETRY_GRACE))
}

fn failed_run(
    inputs: &Inputs<'_>,
    about: &About,
    runs: &Runs,
    schedule: &Schedule,
) -> Option<Finding> {
    let has_result = |run: &&Run| matches!(run.state, RunState::Completed | RunState::Failed);
    let run = runs.log.iter().rfind(has_result).filter(|run| run.state == RunState::Failed)?;
    // No later run would ever end the condition of a suspended job, so its failure counts only for
    // a day.
    let is_current =
        inputs.now.since(run.ended_at?) < DAY || schedule.next_after(inputs.now).is_some();
    is_current.then(|| {
        warning(
            about,
            Kind::JobFailed,
            &Sentence::public("has failed in its last run"),
            "logs --tail 50",
        )
    })
}

/// Reports a job that can't start, but only if none of its tasks makes progress. Tasks that wait
/// while others run are just waiting for capacity.
fn blocked(inputs: &Inputs<'_>, about: &About, places: &[ReplicaTasks<'_>]) -> Option<Finding> {
    let live =
        |place: &&ReplicaTasks<'_>| place.wanted().any(|task| !task.status.state.is_terminal());
    let moves = |place: &ReplicaTasks<'_>| {
        place.is_under_way(inputs.now)
            || place.wanted().any(|it| it.status.state == TaskState::Running)
    };
    let first = places.iter().find(live).filter(|_| !places.iter().filter(live).any(moves))?;
    let reason = sentence!("job `{about}` can't start", about);
    let command = sentence!("shoal svc explain {argument}", argument = about.argument());
    let (why, cause) = first.obstacle().unzip();
    let finding = about.explained(Kind::JobHanging, &reason, why, &command);
    Some(finding.caused_by(cause.flatten()).after(MINUTE))
}

fn slow_run(
    inputs: &Inputs<'_>,
    about: &About,
    runs: &Runs,
    schedule: &Schedule,
) -> Option<Finding> {
    let run = runs.find(RunState::Running)?;
    let completed = runs.log.iter().filter(|it| it.state == RunState::Completed);
    let longest = completed.filter_map(|it| Some(it.ended_at?.since(it.started_at?))).max();
    // A manual run may start just before a scheduled time, so the period is measured between the
    // next two scheduled times.
    let next = schedule.next_after(run.due);
    let period = next.and_then(|next| Some(schedule.next_after(next)?.since(next)));
    let limit = match longest {
        Some(longest) => longest.saturating_mul(SLOWNESS_MAX).max(period.unwrap_or(HOUR).min(HOUR)),
        None => period?,
    };
    let started_at = run.started_at.filter(|at| inputs.now.since(*at) > limit.max(MINUTE))?;
    let what = sentence!(
        "has not finished its run of {time}",
        time = Sentence::public(started_at.format("%F %R UTC"))
    );
    Some(warning(about, Kind::JobHanging, &what, "runs"))
}

/// Reports that the job's latest run was skipped or began late. The condition lasts until a later
/// run begins on time, and at most for a day.
fn missed_run(
    inputs: &Inputs<'_>,
    about: &About,
    runs: &Runs,
    schedule: &Schedule,
) -> Option<Finding> {
    let mut newest_first = runs.log.iter().rev().filter(|it| it.state != RunState::Waiting);
    let run = newest_first.next()?;
    let due = run.due.format("%F %R UTC");
    if run.state == RunState::Skipped {
        // Skipping is the job's own policy, so this is only a notice. If the previous run takes too
        // long, that run is reported as hanging.
        let what = &Sentence::public("was skipped, because its previous run had not finished");
        let finding = warning(about, Kind::JobMissed, what, "runs").graded(Severity::Notice, true);
        return (inputs.now.since(run.due) < DAY).then_some(finding);
    }
    let started_at = run.started_at.filter(|at| inputs.now.since(*at) < DAY)?;
    let was_queued = newest_first.any(|before| before.ended_at.is_some_and(|at| at > run.due));
    let delay = started_at.since(run.due);
    let has_lost_one = schedule.next_after(run.due).is_some_and(|next| next <= started_at);
    let is_late = delay > DELAY_MAX || (has_lost_one && delay > ELECTION);
    let what = sentence!(
        "did not run at {due}; it started late, once the cluster had a leader again",
        due = Sentence::public(due)
    );
    (is_late && !was_queued && run.request.is_none())
        .then(|| warning(about, Kind::JobMissed, &what, "runs"))
}
