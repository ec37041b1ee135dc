//! Waits for a service to match its spec, with a live display, and explains why if it can't.

use crate::client::{Chunks, Client, escaped};
use crate::commands::tasks::{self, TaskWithHistory};
use crate::error::{CliError, Result};
use bollard_stubs::models::{
    Service, ServiceUpdateStatus, ServiceUpdateStatusStateEnum, Task, TaskState,
};
use futures_util::StreamExt;
use hyper::Method;
use serde::Deserialize;
use std::collections::{BTreeMap, HashMap};
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

/// Look again after this long even if no change was announced.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// Changes within this time lead to one look.
const BURST: Duration = Duration::from_millis(50);
/// Without any progress for this long, the reasons are shown while waiting goes on.
pub(super) const SHOW_REASONS_AFTER: Duration = Duration::from_secs(3);
/// How long to keep retrying managers that can't answer.
pub(super) const NO_ANSWER_MAX: Duration = Duration::from_secs(30);
/// All tasks must run for this long without an end or a restart: a program that can't run ends at once.
pub(super) const STABLE_FOR: Duration = Duration::from_secs(1);

/// An answer of `…/explain`.
#[derive(Debug, Default, Deserialize, serde::Serialize)]
pub(crate) struct Explanation {
    pub(crate) summary: String,
    pub(crate) tasks: Vec<TaskExplanation>,
}

#[derive(Debug, Default, Deserialize, serde::Serialize)]
pub(crate) struct TaskExplanation {
    pub(crate) task_id: String,
    pub(crate) name: String,
    pub(crate) state: String,
    pub(crate) reason: String,
    pub(crate) fix: String,
    #[serde(default)]
    pub(crate) nodes: Vec<NodeRefusal>,
}

#[derive(Debug, Default, PartialEq, Deserialize, serde::Serialize)]
pub(crate) struct NodeRefusal {
    pub(crate) node_id: String,
    pub(crate) node_name: String,
    pub(crate) refusals: Vec<Refusal>,
}

#[derive(Debug, Default, PartialEq, Deserialize, serde::Serialize)]
pub(crate) struct Refusal {
    pub(crate) filter: String,
    pub(crate) reason: String,
    pub(crate) fix: String,
    #[serde(default)]
    pub(crate) nodes: u32,
}

pub(crate) async fn explain(client: &Client, service: &str) -> Result<Explanation> {
    client.own(Method::GET, &format!("/services/{}/explain", escaped(service))).json().await
}

/// Names of tasks with one reason that are shown.
const NAMES_MAX: usize = 3;

/// The explanation as text: tasks with the same reason are one paragraph.
pub(crate) fn explanation_text(explanation: &Explanation) -> String {
    let mut text = format!("{}\n", explanation.summary);
    let mut groups: Vec<(&TaskExplanation, Vec<&str>)> = Vec::new();
    for task in &explanation.tasks {
        match groups.iter_mut().find(|(first, _)| first.is_like(task)) {
            Some((_, names)) => names.push(&task.name),
            None => groups.push((task, vec![&task.name])),
        }
    }
    for (task, names) in groups {
        let shown = names[..names.len().min(NAMES_MAX)].join(", ");
        let more = match names.len().saturating_sub(NAMES_MAX) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        text.push_str(&format!("\n{shown}{more} ({}): {}\n", task.state, task.reason));
        if !task.fix.is_empty() {
            text.push_str(&format!("  to fix: {}\n", task.fix));
        }
        for node in &task.nodes {
            for refusal in &node.refusals {
                text.push_str(&format!("  {}: {}", node.node_name, refusal.reason));
                if !refusal.fix.is_empty() {
                    text.push_str(&format!(" ({})", refusal.fix));
                }
                text.push('\n');
            }
        }
    }
    text
}

impl TaskExplanation {
    fn is_like(&self, other: &Self) -> bool {
        let words = |task: &Self| [task.state.clone(), task.reason.clone(), task.fix.clone()];
        words(self) == words(other) && self.nodes == other.nodes
    }
}

/// The observed state of a service.
#[derive(Debug, Default, PartialEq, Eq, Clone)]
pub(super) struct Progress {
    pub(super) desired: u64,
    pub(super) running: u64,
    pub(super) done: bool,
    pub(super) failed: Option<String>,
    /// Counts only if it lasts: the managers may be about to replace the tasks.
    pub(super) job_failure: Option<String>,
    slots: BTreeMap<String, String>,
    /// For each task: how many containers have ended, and when the last one did.
    ends: BTreeMap<String, (usize, Option<String>)>,
}

impl Progress {
    /// `2 running, 1 starting`
    pub(super) fn states(&self) -> String {
        let mut states: BTreeMap<&str, usize> = BTreeMap::new();
        for state in self.slots.values() {
            *states.entry(state).or_default() += 1;
        }
        let states = states.iter().map(|(state, count)| format!("{count} {state}"));
        states.collect::<Vec<_>>().join(", ")
    }
}

/// The outcome that the user requested.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// The spec that was sent. A rollback means that it failed.
    NewSpec,
    /// The spec before.
    Rollback,
}

/// Waits until the service has converged, or the user does not want to wait any longer: the service goes on then.
pub(crate) async fn wait(client: &Client, service: &str, goal: Goal, quiet: bool) -> Result<()> {
    tokio::select! {
        biased;
        interrupted = tokio::signal::ctrl_c() => {
            interrupted.map_err(CliError::io("handle signals"))?;
            eprintln!(
                "\nOperation continuing in background.\nUse `shoal svc ps {service}` to check progress."
            );
            Ok(())
        }
        converged = wait_on(client, service, goal, quiet) => converged,
    }
}

async fn wait_on(client: &Client, service: &str, goal: Goal, quiet: bool) -> Result<()> {
    let mut display = Display::new(quiet);
    let mut changes = Changes::open(client, service).await;
    let mut last: Option<Progress> = None;
    let mut changed = Instant::now();
    let (mut most, mut advanced) = (0, Instant::now());
    let mut told = false;
    loop {
        let progress = match look(client, service, goal).await {
            Ok(progress) => progress,
            // The managers may be without a leader for a while; the service goes on.
            Err(CliError::Daemon { status: 503, .. }) if advanced.elapsed() < NO_ANSWER_MAX => {
                changes.next(LOOK_AGAIN).await;
                continue;
            }
            Err(error) => return Err(error),
        };
        if last.as_ref() != Some(&progress) {
            changed = Instant::now();
        }
        if progress.running > most {
            (most, advanced, told) = (progress.running, Instant::now(), false);
        }
        display.show(&progress)?;
        if let Some(reason) = &progress.failed {
            return Err(CliError::NotConverged(format!("service {service}: {reason}")));
        }
        let unstable = STABLE_FOR.saturating_sub(changed.elapsed());
        if progress.done && unstable.is_zero() {
            if let Some(reason) = progress.job_failure {
                return Err(CliError::NotConverged(format!("job {service}: {reason}")));
            }
            super::spread::await_second_copy(client, service, quiet).await;
            return display.finish();
        }
        if !told && advanced.elapsed() > SHOW_REASONS_AFTER && !quiet {
            display.reasons(&explanation_text(&explain(client, service).await?));
            told = true;
        }
        let pause = if progress.done { unstable } else { LOOK_AGAIN };
        last = Some(progress);
        changes.next(pause).await;
    }
}

/// Whether an update is under way, and why it went wrong.
fn update_of(update: ServiceUpdateStatus, goal: Goal) -> (bool, Option<String>) {
    use ServiceUpdateStatusStateEnum as State;
    let message = update.message.unwrap_or_default();
    match update.state {
        Some(State::UPDATING | State::ROLLBACK_STARTED) => (true, None),
        Some(State::PAUSED | State::ROLLBACK_PAUSED) => (false, Some(message)),
        Some(State::ROLLBACK_COMPLETED) if goal == Goal::NewSpec => (false, Some(message)),
        _ => (false, None),
    }
}

async fn look(client: &Client, service: &str, goal: Goal) -> Result<Progress> {
    let object = client.get(&["services", service]).json::<Service>().await?;
    let id = object.id.clone().unwrap_or_default();
    let filter = HashMap::from([("service".to_owned(), vec![id])]);
    let tasks = tasks::fetch(client, &filter).await?;
    Ok(progress_of(object, &tasks, goal))
}

/// How far a service with these tasks has come.
pub(super) fn progress_of(object: Service, tasks: &[TaskWithHistory], goal: Goal) -> Progress {
    let spec = object.spec.unwrap_or_default();
    if crate::spec::mode::is_scheduled(&spec) {
        return Progress { done: true, ..Progress::default() };
    }
    let (_, replicas) = crate::spec::mode::of(&spec);
    let run = object.job_status.and_then(|job| job.job_iteration);
    let aim = Some(if run.is_some() { TaskState::COMPLETE } else { TaskState::RUNNING });
    let (updating, failed) = update_of(object.update_status.unwrap_or_default(), goal);
    let wanted: Vec<&TaskWithHistory> = tasks
        .iter()
        .filter(|found| found.task.desired_state == aim && found.task.job_iteration == run)
        .collect();
    let ends = wanted.iter().map(|found| {
        let (count, last) = found.ends();
        let id = found.task.id.clone().unwrap_or_default();
        (id, (count, last.map(str::to_owned)))
    });
    let ends = ends.collect();
    let wanted: Vec<&Task> = wanted.iter().map(|found| &found.task).collect();
    let state = |task: &Task| task.status.as_ref().and_then(|status| status.state);
    let running = wanted.iter().filter(|task| state(task) == aim).count();
    let desired = replicas.unwrap_or(wanted.len() as u64);
    let lost: Vec<_> = wanted
        .iter()
        .filter(|task| matches!(state(task), Some(TaskState::FAILED | TaskState::REJECTED)))
        .collect();
    let is_over = run.is_some() && (running + lost.len()) as u64 == desired;
    let job_failure = lost.first().filter(|_| is_over).map(|task| {
        let why = task.status.as_ref().and_then(|status| status.err.as_deref());
        format!("{} of {desired} tasks failed: {}", lost.len(), why.unwrap_or_default())
    });
    let slots = wanted
        .iter()
        .map(|task| {
            let name = task.name.clone().unwrap_or_default();
            (name, state(task).map(|state| state.to_string()).unwrap_or_default())
        })
        .collect();
    let complete = running as u64 == desired && wanted.len() as u64 == desired;
    Progress {
        desired,
        running: running as u64,
        done: is_over || (complete && !updating),
        job_failure,
        failed,
        slots,
        ends,
    }
}

/// Announcements of changes; without them the loop looks again by time.
pub(super) struct Changes {
    body: Option<Chunks>,
}

impl Changes {
    /// An empty name stands for all services.
    pub(super) async fn open(client: &Client, service: &str) -> Self {
        let path = format!("/watch?service={}", escaped(service));
        Self { body: client.own(Method::GET, &path).chunks().await.ok() }
    }

    /// Like [`Self::next`], for callers that watch a whole cluster: a burst of changes counts as one.
    pub(super) async fn after_a_pause(&mut self, most: Duration) {
        self.next(most).await;
        let end = tokio::time::Instant::now() + BURST;
        while self.body.is_some() && tokio::time::Instant::now() < end {
            self.next(end - tokio::time::Instant::now()).await;
        }
    }

    /// Waits for a change, but not longer than `most`.
    pub(super) async fn next(&mut self, most: Duration) {
        let Some(body) = &mut self.body else {
            tokio::time::sleep(most).await;
            return;
        };
        match tokio::time::timeout(most, body.next()).await {
            Ok(Some(Ok(_))) | Err(_) => {}
            Ok(Some(Err(_)) | None) => self.body = None,
        }
    }
}

/// One line that is written over on a terminal, nothing otherwise.
struct Display {
    live: bool,
    quiet: bool,
    shown: String,
}

impl Display {
    fn new(quiet: bool) -> Self {
        Self { live: !quiet && std::io::stderr().is_terminal(), quiet, shown: String::new() }
    }

    fn show(&mut self, progress: &Progress) -> Result<()> {
        if !self.live {
            return Ok(());
        }
        let states = progress.states();
        let line = format!(
            "overall progress: {} out of {} tasks  [{states}]",
            progress.running, progress.desired
        );
        if line != self.shown {
            self.write(&format!("\r\x1b[K{line}"))?;
            self.shown = line;
        }
        Ok(())
    }

    fn reasons(&mut self, text: &str) {
        let text = text.trim_end();
        eprintln!("{}{text}", if self.live { "\r\x1b[K" } else { "" });
        self.shown.clear();
    }

    fn finish(&mut self) -> Result<()> {
        if self.live {
            self.write("\r\x1b[K")?;
        }
        if !self.quiet {
            eprintln!("verify: Service converged");
        }
        Ok(())
    }

    fn write(&self, text: &str) -> Result<()> {
        let mut err = std::io::stderr().lock();
        err.write_all(text.as_bytes())
            .and_then(|()| err.flush())
            .map_err(CliError::io("write to standard error"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tasks_with_one_reason_are_one_paragraph() {
        let task = |number: u32, reason: &str| TaskExplanation {
            name: format!("web.{number}"),
            state: "pending".to_owned(),
            reason: reason.to_owned(),
            ..TaskExplanation::default()
        };
        let mut tasks: Vec<_> = (1..=5).map(|number| task(number, "full")).collect();
        tasks.push(task(6, "slow"));
        let summary = "service `web`: 0 of 6 tasks running".to_owned();
        let text = explanation_text(&Explanation { summary, tasks });
        assert_eq!(
            text,
            "service `web`: 0 of 6 tasks running\n\n\
             web.1, web.2, web.3 and 2 more (pending): full\n\n\
             web.6 (pending): slow\n"
        );
    }
}
