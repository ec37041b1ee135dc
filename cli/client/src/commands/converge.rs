//! Waits for a service to match its spec, with a live display, and explains why if it can't.

use crate::client::{Chunks, Client, escaped};
use crate::commands::reasons::Reasons;
use crate::commands::tasks;
use crate::error::{CliError, Result};
use futures_util::StreamExt;
use hyper::Method;
use shoal_wire::docker::labels::HasSettings as _;
use shoal_wire::docker::service::{Service, UpdateState, UpdateStatus};
use shoal_wire::docker::task::{Task, TaskState};
use std::collections::{BTreeMap, HashMap};
use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

/// Look again after this long even if no change was announced.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// Changes within this time lead to one look.
const BURST: Duration = Duration::from_millis(50);
/// How long to keep retrying managers that can't answer.
pub(super) const NO_ANSWER_MAX: Duration = Duration::from_secs(30);
/// All tasks must run for this long without an end or a restart: a program that can't run ends at once.
pub(super) const STABLE_FOR: Duration = Duration::from_secs(1);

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
    /// It has neither arrived nor failed.
    pub(super) const fn is_waiting(&self) -> bool {
        !self.done && self.failed.is_none()
    }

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
    let (mut reasons, mut answered) = (Reasons::new(), Instant::now());
    loop {
        let (object, tasks) = match look(client, service).await {
            Ok(found) => found,
            // The managers may be without a leader for a while; the service goes on.
            Err(CliError::Daemon { status: 503, .. }) if answered.elapsed() < NO_ANSWER_MAX => {
                changes.next(LOOK_AGAIN).await;
                continue;
            }
            Err(error) => return Err(error),
        };
        answered = Instant::now();
        let progress = progress_of(object.clone(), &tasks, goal);
        if last.as_ref() != Some(&progress) {
            changed = Instant::now();
        }
        if !quiet {
            display.reasons(&reasons.news(client, &object, &tasks, progress.is_waiting()).await);
        }
        display.show(&progress)?;
        if let Some(reason) = &progress.failed {
            return Err(CliError::NotConverged(format!("service {service}: {reason}")));
        }
        let unstable = STABLE_FOR.saturating_sub(answered.saturating_duration_since(changed));
        if progress.done && unstable.is_zero() {
            if let Some(reason) = progress.job_failure {
                return Err(CliError::NotConverged(format!("job {service}: {reason}")));
            }
            super::spread::await_second_copy(client, service, quiet).await;
            return display.finish();
        }
        let pause = if progress.done { unstable } else { LOOK_AGAIN };
        last = Some(progress);
        changes.next(pause).await;
    }
}

/// Whether an update is under way, and why it went wrong.
fn update_of(update: UpdateStatus, goal: Goal) -> (bool, Option<String>) {
    match update.state {
        UpdateState::Updating | UpdateState::RollbackStarted => (true, None),
        UpdateState::Paused | UpdateState::RollbackPaused => (false, Some(update.message)),
        UpdateState::RollbackCompleted if goal == Goal::NewSpec => (false, Some(update.message)),
        UpdateState::RollbackCompleted | UpdateState::Completed => (false, None),
    }
}

async fn look(client: &Client, service: &str) -> Result<(Service, Vec<Task>)> {
    let object = client.get(&["services", service]).json::<Service>().await?;
    let id = object.id.clone();
    let filter = HashMap::from([("service".to_owned(), vec![id])]);
    let tasks = tasks::fetch(client, &filter).await?;
    Ok((object, tasks))
}

/// How far a service with these tasks has come.
pub(super) fn progress_of(object: Service, tasks: &[Task], goal: Goal) -> Progress {
    let mut spec = object.spec;
    if spec.labels_to_settings().is_ok() && spec.shoal.schedule.is_some() {
        return Progress { done: true, ..Progress::default() };
    }
    let (_, replicas) = crate::spec::mode::of(&spec);
    let run = object.job_status.map(|job| job.job_iteration);
    let aim = if run.is_some() { TaskState::Complete } else { TaskState::Running };
    let (updating, failed) = object.update_status.map(|it| update_of(it, goal)).unwrap_or_default();
    let wanted: Vec<&Task> = tasks
        .iter()
        .filter(|found| found.desired_state == aim && found.job_iteration == run)
        .collect();
    let ends = wanted.iter().map(|found| {
        let exits = &found.shoal.exits;
        (found.id.clone(), (exits.len(), exits.last().map(|exit| exit.at.clone())))
    });
    let ends = ends.collect();
    let state = |task: &Task| task.status.state;
    let running = wanted.iter().filter(|task| state(task) == aim).count();
    let desired = replicas.unwrap_or(wanted.len() as u64);
    let lost: Vec<_> = wanted
        .iter()
        .filter(|task| matches!(state(task), TaskState::Failed | TaskState::Rejected))
        .collect();
    let is_over = run.is_some() && (running + lost.len()) as u64 == desired;
    let job_failure = lost
        .first()
        .filter(|_| is_over)
        .map(|task| format!("{} of {desired} tasks failed: {}", lost.len(), task.status.err));
    let slots = wanted.iter().map(|task| (task.name.clone(), state(task).to_string())).collect();
    // A task on a node that is down keeps its last state. The standby beside it shows that it is not known to run.
    let has_standby = tasks.iter().any(|found| found.desired_state == TaskState::Ready);
    let complete = running as u64 == desired && wanted.len() as u64 == desired && !has_standby;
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
        if !text.is_empty() {
            eprint!("{}{text}", if self.live { "\r\x1b[K" } else { "" });
            self.shown.clear();
        }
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
