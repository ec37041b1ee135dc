//! Shows a service's progress, as the leader reports it, until it has converged, and explains why
//! if it can't.

use crate::client::Client;
use crate::commands::explain::harmless;
use crate::commands::reasons::Reasons;
use crate::error::{CliError, INTERRUPTED, Result};
use crate::wait::{Changes, Look, goes_on, retry, wait_until};
use shoal_wire::docker::service::Service;
use shoal_wire::v1::progress::{PROGRESS, Phase, Progress};
use std::collections::BTreeSet;
use std::io::IsTerminal;

/// The outcome that the user requested.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Goal {
    /// The service should run the spec that was sent. A rollback counts as a failure.
    NewSpec,
    /// The service should return to its previous spec.
    Rollback,
}

/// A service change that a command has made and is waiting for.
#[derive(Clone, Copy)]
pub(crate) struct Awaited {
    goal: Goal,
    /// The highest task generation that this change can have created.
    generation_max: u64,
}

impl Awaited {
    pub(crate) const CREATION: Self = Self { goal: Goal::NewSpec, generation_max: 1 };

    /// Describes a change to the spec of the service `before`. Such a change starts at most one new
    /// task generation.
    pub(crate) const fn change_of(before: &Service, goal: Goal) -> Self {
        Self { goal, generation_max: before.shoal.generation.saturating_add(1) }
    }

    /// Describes the update that has already been started for `service`.
    pub(crate) const fn update_of(service: &Service, goal: Goal) -> Self {
        Self { goal, generation_max: service.shoal.generation }
    }

    /// Whether a later change has superseded this one. A rollback does not count: it is the
    /// update's failure, and is reported once it has finished.
    fn is_overtaken(&mut self, progress: &Progress) -> bool {
        let Some(current) = progress.generation else { return false };
        // A change that replaced no task did not start a new generation.
        self.generation_max = self.generation_max.min(current);
        match current - self.generation_max {
            0 => false,
            1 => !(progress.is_rollback && self.goal == Goal::NewSpec),
            _ => true,
        }
    }
}

/// Waits until the service has converged, or the user interrupts the wait. An interrupt does not
/// affect the service.
pub(crate) async fn wait(
    client: &Client,
    service: &str,
    awaited: Awaited,
    quiet: bool,
) -> Result<()> {
    let command = format!("svc ps {service}");
    match until_interrupted(wait_on(client, service, awaited, quiet), &command).await {
        // Ctrl-C during the wait counts as success, as in Docker's commands about one service.
        Err(CliError::Exit(INTERRUPTED)) => Ok(()),
        ended => ended,
    }
}

/// Ctrl-C only stops the waiting, and exits with [`INTERRUPTED`] because the outcome is still
/// unknown. `command` is suggested to the user for checking the progress.
pub(super) async fn until_interrupted(
    waiting: impl Future<Output = Result<()>>,
    command: &str,
) -> Result<()> {
    tokio::select! {
        biased;
        interrupted = tokio::signal::ctrl_c() => {
            interrupted.map_err(CliError::io("handle signals"))?;
            eprintln!("\nOperation continuing in background.\nUse `shoal {command}` to check progress.");
            Err(CliError::Exit(INTERRUPTED))
        }
        ended = waiting => ended,
    }
}

async fn wait_on(client: &Client, service: &str, mut awaited: Awaited, quiet: bool) -> Result<()> {
    let is_live = !quiet && std::io::stderr().is_terminal();
    let erase = || std::eprint!("{}", if is_live { "\r\x1b[K" } else { "" });
    let changes = Changes::watch(client, "service,task", Some(service)).await;
    let mut reasons = Reasons::new();
    let mut shown = String::new();
    let mut warned = BTreeSet::new();
    wait_until(changes, async || {
        let progress = retry(client, || client.v1(&PROGRESS, &[service]).send()).await;
        let progress: Progress =
            progress.map_err(|error| goes_on(error, &format!("shoal svc ps {service}")))?;
        if awaited.is_overtaken(&progress) {
            erase();
            return Err(CliError::NotConverged(format!(
                "service {service}: another update has taken over\n\
                 Next: `shoal svc history {service}` shows who has changed what."
            )));
        }
        for warning in progress.warnings.iter().filter(|text| warned.insert((*text).clone())) {
            erase();
            eprintln!("WARNING: {}", harmless(warning));
            shown.clear();
        }
        let news =
            if quiet { String::new() } else { reasons.news(client, service, &progress).await };
        if !news.is_empty() {
            erase();
            eprint!("{news}");
            shown.clear();
        }
        if is_live && progress.summary != shown {
            shown.clone_from(&progress.summary);
            erase();
            eprint!("overall progress: {shown}");
        }
        if let Some(text) = failure(service, awaited.goal, &progress) {
            erase();
            return Err(CliError::NotConverged(text));
        }
        Ok(match progress.phase {
            Phase::Converged => Look::Done(()),
            Phase::Settling => Look::Soon,
            _ => Look::Pending,
        })
    })
    .await?;
    super::spread::await_second_copy(client, service, quiet).await;
    if !quiet {
        erase();
        eprintln!("verify: Service converged");
    }
    Ok(())
}

/// Describes why the service will not reach its goal, what is running, and what to do next. Returns
/// `None` while the goal is still reachable.
fn failure(service: &str, goal: Goal, progress: &Progress) -> Option<String> {
    let rolled_back = progress.rolled_back.as_ref().filter(|_| goal == Goal::NewSpec);
    let reason = &progress.reason;
    Some(match (rolled_back, progress.phase) {
        (Some(why), _) => format!(
            "service {service}: {why}\nIt runs its previous version again. \
             Next: find the cause with `shoal svc logs {service}`."
        ),
        (None, Phase::Paused) => format!(
            "service {service}: {reason}\n\
             Its tasks stay as they are, so both versions may be serving, or neither. Next: \
             `shoal svc explain {service}` shows how to continue or roll back."
        ),
        (None, Phase::Failed) => format!("service {service}: {reason}"),
        (None, Phase::Converging | Phase::Settling | Phase::Converged) => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_later_generation_overtakes_a_change() {
        // The service starts at generation 4. `polls` lists the generation that each poll reports,
        // with `r` marking a rollback.
        for (goal, polls, expected) in [
            (Goal::NewSpec, "5 5", false),
            (Goal::NewSpec, "5 6", true),
            (Goal::NewSpec, "6", true),
            (Goal::NewSpec, "4 4", false),
            (Goal::NewSpec, "4 5", true),
            (Goal::NewSpec, "5 6r", false),
            (Goal::NewSpec, "6r", false),
            (Goal::NewSpec, "5 7r", true),
            (Goal::NewSpec, "none", false),
            (Goal::Rollback, "5r 5r", false),
            (Goal::Rollback, "5r 6", true),
            (Goal::Rollback, "5r 6r", true),
        ] {
            let mut before = Service::default();
            before.shoal.generation = 4;
            let mut awaited = Awaited::change_of(&before, goal);
            let is_overtaken = polls.split(' ').any(|word| {
                awaited.is_overtaken(&Progress {
                    generation: word.trim_end_matches('r').parse().ok(),
                    is_rollback: word.ends_with('r'),
                    ..Progress::default()
                })
            });
            assert_eq!(is_overtaken, expected, "{polls}");
        }
    }
}
