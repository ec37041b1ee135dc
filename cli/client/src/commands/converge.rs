//! Shows the leader's account of a service until it has converged, and explains why if it can't.

use crate::client::{Chunks, Client};
use crate::commands::explain::harmless;
use crate::commands::reasons::Reasons;
use crate::error::{CliError, Result};
use futures_util::StreamExt;
use shoal_wire::v1::progress::{PROGRESS, Phase, Progress};
use shoal_wire::v1::watch::{WATCH, WatchQuery};
use std::collections::BTreeSet;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// Look again after this long even if no change was announced.
pub(super) const LOOK_AGAIN: Duration = Duration::from_millis(500);
/// The shorter wait that is used when the end is near.
pub(super) const SOON: Duration = Duration::from_millis(50);
/// Changes within this time lead to one look.
const BURST: Duration = Duration::from_millis(50);
/// How long to keep retrying managers that can't answer.
const NO_ANSWER_MAX: Duration = Duration::from_secs(30);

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
    until_interrupted(wait_on(client, service, goal, quiet), &format!("svc ps {service}")).await
}

/// Ctrl-C only ends the waiting. `command` shows the user how the work goes on.
pub(super) async fn until_interrupted(
    waiting: impl Future<Output = Result<()>>,
    command: &str,
) -> Result<()> {
    tokio::select! {
        biased;
        interrupted = tokio::signal::ctrl_c() => {
            interrupted.map_err(CliError::io("handle signals"))?;
            eprintln!("\nOperation continuing in background.\nUse `shoal {command}` to check progress.");
            Ok(())
        }
        ended = waiting => ended,
    }
}

/// Asks again while the managers are without a leader.
pub(super) async fn patiently<T, F: Future<Output = Result<T>>>(ask: impl Fn() -> F) -> Result<T> {
    let began = Instant::now();
    loop {
        match ask().await {
            Err(CliError::Daemon { status: 503, .. }) if began.elapsed() < NO_ANSWER_MAX => {
                tokio::time::sleep(LOOK_AGAIN).await;
            }
            answer => return answer,
        }
    }
}

async fn wait_on(client: &Client, service: &str, goal: Goal, quiet: bool) -> Result<()> {
    let is_live = !quiet && std::io::stderr().is_terminal();
    let erase = if is_live { "\r\x1b[K" } else { "" };
    let mut changes = Changes::open(client, service).await;
    let (mut reasons, mut shown) = (Reasons::new(), String::new());
    let mut warned = BTreeSet::new();
    loop {
        let progress: Progress = patiently(|| client.v1(&PROGRESS, &[service]).send()).await?;
        for warning in progress.warnings.iter().filter(|text| warned.insert((*text).clone())) {
            eprintln!("{erase}WARNING: {}", harmless(warning));
            shown.clear();
        }
        let news =
            if quiet { String::new() } else { reasons.news(client, service, &progress).await };
        if !news.is_empty() {
            eprint!("{erase}{news}");
            shown.clear();
        }
        if is_live && progress.summary != shown {
            shown.clone_from(&progress.summary);
            eprint!("{erase}overall progress: {shown}");
        }
        let rolled_back = progress.rolled_back.filter(|_| goal == Goal::NewSpec);
        let failure = matches!(progress.phase, Phase::Paused | Phase::Failed);
        if let Some(why) = rolled_back.or(failure.then_some(progress.reason)) {
            return Err(CliError::NotConverged(format!("service {service}: {why}")));
        }
        if progress.phase == Phase::Converged {
            break;
        }
        changes.next(if progress.phase == Phase::Settling { SOON } else { LOOK_AGAIN }).await;
    }
    super::spread::await_second_copy(client, service, quiet).await;
    if !quiet {
        eprintln!("{erase}verify: Service converged");
    }
    Ok(())
}

/// Announcements of changes; without them the loop looks again by time.
pub(super) struct Changes {
    body: Option<Chunks>,
}

impl Changes {
    /// An empty name stands for all services.
    pub(super) async fn open(client: &Client, service: &str) -> Self {
        Self::of(client, "service,task", service).await
    }

    /// Like [`Self::open`], for other kinds of objects.
    pub(super) async fn of(client: &Client, kinds: &str, service: &str) -> Self {
        let query = WatchQuery {
            kinds: Some(kinds.to_owned()),
            service: (!service.is_empty()).then(|| service.to_owned()),
            since: None,
            changes_only: true,
        };
        Self { body: client.v1(&WATCH, &[]).query(&query).raw().chunks().await.ok() }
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
