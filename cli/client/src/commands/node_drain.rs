//! Follows the drain of a node until its tasks have stopped and their replacements serve.

use crate::client::Client;
use crate::error::{CliError, Result};
use crate::wait::{Changes, Look, retry, wait_until};
use shoal_wire::v1::review::{DRAIN_PROGRESS, DrainProgress};
use std::collections::BTreeSet;
use std::time::Duration;

const POLL_PERIOD: Duration = Duration::from_millis(250);

/// Maximum number of task names in one line.
const NAMES_MAX: usize = 8;

/// Tracks one node's drain, and the progress that has already been printed.
pub(super) struct Follower<'a> {
    /// The node as the user has named it.
    name: &'a str,
    /// The tasks that were working on the node. The command waits only for the replacements of
    /// these tasks.
    moved: BTreeSet<String>,
    /// The tasks that were still running at the last poll before the timeout.
    unmoved: Vec<String>,
    last_line: String,
}

/// The progress of a node's drain. `None`: the daemon is too old to report it.
pub(super) async fn progress(client: &Client, node_id: &str) -> Result<Option<DrainProgress>> {
    match retry(client, async || client.v1(&DRAIN_PROGRESS, &[node_id]).send().await).await {
        Err(error) if error.is_not_found() => Ok(None),
        answer => answer.map(Some),
    }
}

impl<'a> Follower<'a> {
    /// `before` has the node's states before the drain, oldest first. There are two if the command
    /// has moved volumes, whose tasks it must wait for too. `None` if there is no state.
    pub(super) fn new(name: &'a str, before: &[DrainProgress]) -> Option<Self> {
        let moved = before.iter().flat_map(|state| &state.running).cloned().collect();
        let unmoved = before.last()?.running.clone();
        Some(Self { name, moved, unmoved, last_line: String::new() })
    }

    /// Waits for the end of the drain.
    pub(super) async fn follow(mut self, client: &Client, node_id: &str) -> Result<()> {
        let name = self.name;
        wait_until(Changes::every(POLL_PERIOD), async || {
            let removed = || CliError::Refused(format!("node `{name}` was removed"));
            let progress = progress(client, node_id).await?.ok_or_else(removed)?;
            self.look(&progress, |text| eprintln!("{name}: {text}"))
        })
        .await
    }

    fn look(&mut self, progress: &DrainProgress, mut say: impl FnMut(String)) -> Result<Look<()>> {
        let name = self.name;
        let Some(left) = progress.milliseconds_left else {
            return Err(CliError::Refused(format!("node `{name}` was activated during its drain")));
        };
        self.moved.extend(progress.running.iter().cloned());
        self.unmoved.retain(|task| !progress.waiting.contains_key(task));
        if left > 0 {
            self.unmoved.clone_from(&progress.running);
        } else if !self.unmoved.is_empty() {
            let tasks = names(&std::mem::take(&mut self.unmoved));
            say(format!("the timeout has passed, so these tasks are stopped now: {tasks}"));
        }
        let moved = |tasks: &[String]| {
            Vec::from_iter(tasks.iter().filter(|task| self.moved.contains(*task)).cloned())
        };
        let (starting, failing) = (moved(&progress.starting), moved(&progress.failing));
        let is_up = !progress.is_node_down;
        let awaited = [
            ("running", &progress.running, is_up),
            ("finishing", &progress.unrestartable, is_up && left > 0),
            ("stopping", &progress.stopping, is_up),
            ("starting elsewhere", &starting, left > 0),
        ];
        let awaited = awaited.iter().filter(|(_, tasks, counts)| *counts && !tasks.is_empty());
        let parts = awaited.map(|(what, tasks, _)| format!("{what}: {}", names(tasks)));
        let parts = Vec::from_iter(parts.chain(progress.waiting.values().cloned()));
        if !parts.is_empty() {
            let line = parts.join("; ");
            if line != std::mem::replace(&mut self.last_line, line.clone()) {
                say(line);
            }
            return Ok(Look::Pending);
        }
        let unserved = [starting, failing].concat();
        if !unserved.is_empty() {
            say(format!(
                "these tasks are not ready on another node yet: {}. To see why, run `shoal svc \
                 explain SERVICE`",
                names(&unserved)
            ));
        }
        if !is_up {
            say(match progress.unrestartable.as_slice() {
                [] => "the node is down, so it stops its tasks when it returns".to_owned(),
                jobs => format!(
                    "the node is down; when it returns, it stops all tasks but {}",
                    names(jobs)
                ),
            });
        } else if !progress.unkillable.is_empty() {
            return Err(CliError::Refused(format!(
                "node `{name}` is not empty, because these tasks have not ended after SIGKILL: {}. \
                 Repair the storage that they wait for, or reboot the machine",
                names(&progress.unkillable)
            )));
        } else if !progress.unrestartable.is_empty() {
            return Err(CliError::Refused(format!(
                "node `{name}` is not empty, because these tasks can't be restarted, and still \
                 run: {}. Wait for them to finish, or stop them with `shoal node drain --timeout \
                 0 {name}`",
                names(&progress.unrestartable)
            )));
        }
        Ok(Look::Done(()))
    }
}

fn names(tasks: &[String]) -> String {
    let mut tasks = tasks.to_vec();
    tasks.sort();
    match tasks.len().checked_sub(NAMES_MAX).filter(|more| *more > 0) {
        Some(more) => format!("{} and {more} more", tasks[..NAMES_MAX].join(", ")),
        None => tasks.join(", "),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(names: &str) -> Vec<String> {
        names.split_whitespace().map(str::to_owned).collect()
    }

    /// Simulates one poll with `left` milliseconds remaining. Returns whether the drain has ended,
    /// and the messages for the user.
    fn look(follower: &mut Follower<'_>, left: u64, progress: DrainProgress) -> (bool, String) {
        let mut said = Vec::new();
        let progress = DrainProgress { milliseconds_left: Some(left), ..progress };
        let look = follower.look(&progress, |text| said.push(text));
        said.extend(look.as_ref().err().map(|error| format!("error: {error}")));
        (!matches!(look, Ok(Look::Pending)), said.join("\n"))
    }

    #[test]
    fn a_drain_waits_only_for_the_replacements_of_tasks_that_worked() {
        let before = DrainProgress { running: list("web.1"), ..DrainProgress::default() };
        let mut follower = Follower::new("a", &[before]).unwrap();
        let starting = |names| DrainProgress { starting: list(names), ..DrainProgress::default() };
        let line = "starting elsewhere: web.1".to_owned();
        assert_eq!(look(&mut follower, 9, starting("web.1 broken.1")), (false, line));
        assert_eq!(look(&mut follower, 8, starting("web.1")), (false, String::new()));
        assert_eq!(look(&mut follower, 7, starting("broken.1")), (true, String::new()));
    }

    #[test]
    fn a_drain_waits_for_a_task_that_has_moved_with_its_volume() {
        let before = DrainProgress { running: list("db.3"), ..DrainProgress::default() };
        let mut follower = Follower::new("a", &[before, DrainProgress::default()]).unwrap();
        let starting = DrainProgress { starting: list("db.3"), ..DrainProgress::default() };
        let line = "starting elsewhere: db.3".to_owned();
        assert_eq!(look(&mut follower, 9, starting), (false, line));
        assert_eq!(look(&mut follower, 0, DrainProgress::default()), (true, String::new()));
    }

    #[test]
    fn the_timeout_is_reported_and_only_a_job_that_is_left_fails_the_command() {
        let before = DrainProgress { running: list("web.1"), ..DrainProgress::default() };
        let (is_over, said) =
            look(&mut Follower::new("a", &[before]).unwrap(), 0, DrainProgress::default());
        assert!(is_over && said.ends_with("stopped now: web.1"), "{said}");
        let job = || DrainProgress { unrestartable: list("migrate.1"), ..DrainProgress::default() };
        let mut follower = Follower::new("a", &[job()]).unwrap();
        assert_eq!(look(&mut follower, 1, job()), (false, "finishing: migrate.1".to_owned()));
        let (is_over, said) = look(&mut follower, 0, job());
        assert!(is_over && said.starts_with("error: node `a` is not empty"), "{said}");
    }
}
