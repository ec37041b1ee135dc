//! The crashes of a service's tasks, for `svc ls`, `svc explain` and conditions.

use crate::task::memory_kills;
use shoal_model::task::priority::{MemoryKill, Shortage};
use shoal_model::task::{EXITS_KEPT_MAX, ExitCause};
use shoal_model::{NodeId, Service, Task, TaskState, Timestamp};
use shoal_store::State;
use std::collections::BTreeMap;
use std::time::Duration;

/// This many crashes within [`LOOP_SPAN_MAX`] are a crash loop.
const LOOP_CRASHES: usize = 3;
const LOOP_SPAN_MAX: Duration = Duration::from_secs(3_600);

/// A crash loop is over once the task has run for twice the span of the loop's crashes, and at
/// least this long.
const LOOP_QUIET_MIN: Duration = Duration::from_secs(60);

/// Crashes older than this are ignored.
const CRASH_AGE_MAX: Duration = Duration::from_secs(24 * 3_600);

/// The crashes of one service. Crashes in the same slot and version are counted together, whether
/// the node restarted the task or the managers replaced it.
pub struct Crashes<'a> {
    by_place: BTreeMap<Key, Series<'a>>,
    now: Timestamp,
}

/// The slot, the node (for a global task), and the spec version.
type Key = (u64, Option<NodeId>, u64);

#[derive(Default)]
struct Series<'a> {
    /// Oldest first.
    crashes: Vec<Crash<'a>>,
    /// A status keeps only the latest exits, so there may have been more crashes.
    is_cut: bool,
}

struct Crash<'a> {
    /// When the crash happened, by the clock of the task's node.
    at: Timestamp,
    cause: ExitCause,
    /// The memory limit that was reached. It is meaningful only for [`ExitCause::OutOfMemory`].
    shortage: Shortage,
    exit_code: i32,
    reason: &'a str,
}

/// A description of one task's crashes, for the user.
pub struct Account {
    pub reason: String,
    pub fix: String,
    pub is_loop: bool,
    pub last_at: Timestamp,
}

impl<'a> Crashes<'a> {
    /// Collects the recent crashes of the service's tasks.
    pub fn of(state: &'a State, service: &Service, now: Timestamp) -> Self {
        Self::among(state.tasks_by_service(service.id).map(|task| &**task), now)
    }

    /// Collects the recent crashes of these tasks.
    pub fn among(tasks: impl Iterator<Item = &'a Task>, now: Timestamp) -> Self {
        let mut by_place: BTreeMap<Key, Series<'a>> = BTreeMap::new();
        for task in tasks {
            for crash in crashes_of(task).filter(|crash| now.since(crash.at) < CRASH_AGE_MAX) {
                let series = by_place.entry(key(task)).or_default();
                series.crashes.push(crash);
                series.is_cut |= task.status.exits.len() >= EXITS_KEPT_MAX;
            }
        }
        by_place.values_mut().for_each(|series| series.crashes.sort_by_key(|crash| crash.at));
        Self { by_place, now }
    }

    /// Whether the task is started again and again, and crashes each time.
    pub fn is_looping(&self, task: &Task) -> bool {
        let series = self.by_place.get(&key(task));
        let Some([first, .., last]) =
            series.and_then(|series| series.crashes.last_chunk::<LOOP_CRASHES>())
        else {
            return false;
        };
        let span = last.at.since(first.at);
        task.desired == TaskState::Running
            && !task.status.state.is_terminal()
            && span <= LOOP_SPAN_MAX
            && self.now.since(last.at) < (span * 2).max(LOOP_QUIET_MIN)
    }

    /// Returns the cause of the last crash of the task, or of a task that it replaces.
    pub fn last_cause(&self, task: &Task) -> Option<String> {
        let last = self.by_place.get(&key(task))?.crashes.last()?;
        Some(match last.cause {
            ExitCause::Program => format!("it exited with code {}", last.exit_code),
            ExitCause::OutOfMemory => format!(
                "it ran out of memory and was killed: {}",
                memory_kills::cause(task, last.shortage)
            ),
            ExitCause::Unknown | ExitCause::Faulty | ExitCause::Interrupted => {
                last.reason.to_owned()
            }
        })
    }

    /// Whether [`Self::last_cause`] contains no text from a node or a probe.
    pub fn has_own_words(&self, task: &Task) -> bool {
        let last = self.by_place.get(&key(task)).and_then(|series| series.crashes.last());
        last.is_some_and(|last| matches!(last.cause, ExitCause::Program | ExitCause::OutOfMemory))
    }

    /// Returns a recent out-of-memory kill of one of the task's child processes, unless the task
    /// has crashed since.
    pub fn survived_kill(&self, task: &Task) -> Option<MemoryKill> {
        let kill = memory_kills::survived(task)?;
        let is_last = crashes_of(task).all(|crash| crash.at < kill.at);
        (is_last && self.now.since(kill.at) < CRASH_AGE_MAX).then_some(kill)
    }

    /// Describes the task's crashes. `None` if neither the task nor a predecessor has crashed
    /// recently.
    pub fn account(&self, task: &Task) -> Option<Account> {
        let series = self.by_place.get(&key(task))?;
        let last = series.crashes.last()?;
        let is_loop = self.is_looping(task);
        let how = self.last_cause(task)?;
        let at_least = if series.is_cut { "at least " } else { "" };
        let mark = if is_loop { "crash loop: " } else { "" };
        let reason = match series.crashes.len() {
            1 => format!("it has crashed: {how}"),
            count => format!("{mark}it has crashed {at_least}{count} times; the last time: {how}"),
        };
        Some(Account { reason, fix: fix(task, last), is_loop, last_at: last.at })
    }
}

fn key(task: &Task) -> Key {
    (task.slot, task.node_id.filter(|_| task.slot == 0), task.spec_version)
}

fn crashes_of(task: &Task) -> impl Iterator<Item = Crash<'_>> {
    let status = &task.status;
    let shortage = task.memory_kill().map_or(Shortage::Unknown, |kill| kill.shortage);
    let exits = status.exits.iter().filter(|exit| exit.is_crash()).map(move |exit| Crash {
        at: exit.at,
        cause: exit.cause,
        shortage,
        exit_code: exit.exit_code,
        reason: &exit.reason,
    });
    // Count a failed task without any exit as a crash too: its program could not be started at all.
    let never_ran = (status.state == TaskState::Failed && status.exits.is_empty()).then(|| Crash {
        at: status.at,
        cause: ExitCause::Faulty,
        shortage,
        exit_code: 0,
        reason: &status.err,
    });
    exits.chain(never_ran)
}

fn fix(task: &Task, crash: &Crash<'_>) -> String {
    if crash.cause == ExitCause::OutOfMemory {
        memory_kills::advice(task, crash.shortage)
    } else {
        see_logs(&task.service_name)
    }
}

/// The advice for a service whose program fails on its own.
pub fn see_logs(service: &str) -> String {
    format!("find the cause with `shoal svc logs {service}`, and correct it")
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_model::task::ExitRecord;
    use shoal_model::{TaskId, TaskStatus, testing};

    fn task(state: TaskState, cause: ExitCause, exit_code: i32, seconds: &[i64]) -> Task {
        let exits = seconds.iter().map(|&at| ExitRecord {
            container_id: None,
            at: Timestamp::from_seconds(at),
            exit_code,
            reason: String::new(),
            cause,
        });
        let status = TaskStatus { exits: exits.collect(), ..testing::status(state) };
        Task { status, desired: TaskState::Running, ..testing::task(TaskId::from_bits(1)) }
    }

    #[test]
    fn a_crash_loop_is_three_crashes_and_ends_when_the_task_outlasts_them() {
        use ExitCause::{Faulty, Interrupted, Program};
        for (cause, exit_code, seconds, now_s, expected) in [
            (Program, 1, &[12, 24, 36][..], 47, true),
            (Program, 1, &[12, 24], 25, false),
            (Program, 1, &[1, 2, 3], 70, false),
            (Program, 1, &[600, 1_200, 1_800], 2_399, true),
            (Program, 1, &[0, 7_200, 14_400], 14_401, false),
            (Program, 0, &[1, 2, 3], 4, false),
            (Faulty, 0, &[1, 2, 3], 4, true),
            (Interrupted, 137, &[1, 2, 3], 4, false),
        ] {
            let task = task(TaskState::Running, cause, exit_code, seconds);
            let crashes = Crashes::among([&task].into_iter(), Timestamp::from_seconds(now_s));
            assert_eq!(crashes.is_looping(&task), expected, "{cause:?} {seconds:?} at {now_s}");
        }
    }

    #[test]
    fn replaced_tasks_count_unless_they_are_of_another_version() {
        let failed = task(TaskState::Failed, ExitCause::Program, 1, &[1, 2]);
        let live = task(TaskState::Running, ExitCause::Program, 1, &[3]);
        let corrected = Task { spec_version: live.spec_version + 1, ..live.clone() };
        let all = [&failed, &live, &corrected];
        let crashes = Crashes::among(all.into_iter(), Timestamp::from_seconds(4));
        assert_eq!(all.map(|task| crashes.is_looping(task)), [false, true, false]);
    }
}
