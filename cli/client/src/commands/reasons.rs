//! Explains why a command is still waiting for a service, and shows the last output of its failing
//! tasks.

use crate::client::Client;
use crate::commands::explain::{self, Explanation, Paragraph, TaskExplanation, harmless};
use crate::commands::logs;
use crate::error::Result;
use crate::escaping::plain_output;
use crate::masking;
use crate::render::human;
use futures_util::StreamExt;
use shoal_model::Timestamp;
use shoal_wire::docker::task::Task;
use shoal_wire::v1::progress::{Phase, Progress, TaskFailure};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// Delay before the first request for an explanation. A service that converges sooner is never
/// explained.
const FIRST_QUESTION_AFTER: Duration = Duration::from_secs(2);
/// How long a stack's service may wait with no explanation printed while none of its tasks has a
/// problem, for example during its monitor window.
const PATIENCE: Duration = Duration::from_secs(30);
/// The states through which every healthy task passes, as an explanation names them.
const ORDINARY_STATES: [&str; 4] = ["preparing", "waiting", "starting", "running"];
/// A task that is still starting after this long has its log shown, which often has the cause.
const SLOW_START: Duration = Duration::from_secs(15);
/// Interval between requests for the reasons. A reason is shown once it appears in two consecutive
/// responses.
const QUESTION_PERIOD: Duration = Duration::from_secs(1);
/// How much of a failed task's log is shown.
const LOG_LINES_MAX: usize = 10;
const LOG_LINE_CHARS_MAX: usize = 500;
/// Limits for reading a failed task's log, whose node may be unreachable or hostile.
const LOG_WAIT_MAX: Duration = Duration::from_secs(3);
const LOG_BYTES_MAX: usize = 4 << 20;

/// Remembers what was printed about a service, so that only new information is printed.
pub(super) struct Reasons {
    ask_at: Instant,
    /// Until this time, an explanation is printed only if a task has a problem.
    patient_until: Instant,
    /// The [`fact`] of each line in the previous explanation.
    seen: BTreeSet<String>,
    /// The lines that were already printed, normalized by `fact`.
    shown: BTreeSet<String>,
    /// Whether the service was polled before. `failed_at` is the time of the newest failure seen
    /// until then.
    has_looked: bool,
    failed_at: Option<Timestamp>,
    /// The failures that were printed, each as its error and its log normalized by `fact`.
    failures: BTreeSet<(String, String)>,
    /// The id of a task that is starting, and when it was first seen in that state.
    starting: Option<(String, Instant)>,
    has_shown_slow_start: bool,
}

impl Reasons {
    /// Starts the timer for the first explanation. Call this once the change has been sent.
    pub(super) fn new() -> Self {
        Self {
            ask_at: Instant::now() + FIRST_QUESTION_AFTER,
            patient_until: Instant::now(),
            seen: BTreeSet::new(),
            shown: BTreeSet::new(),
            has_looked: false,
            failed_at: None,
            failures: BTreeSet::new(),
            starting: None,
            has_shown_slow_start: false,
        }
    }

    /// Like [`Self::new`], but stays quiet about ordinary waits at first. With many services, those
    /// messages would bury the important ones.
    pub(super) fn patient() -> Self {
        Self { patient_until: Instant::now() + PATIENCE, ..Self::new() }
    }

    /// Returns the lines to print after a poll of the service's progress; empty if nothing is new.
    /// A failed request is retried later.
    pub(super) async fn news(
        &mut self,
        client: &Client,
        service: &str,
        progress: &Progress,
    ) -> String {
        let mut explanation = None;
        if is_waiting(progress) && Instant::now() >= self.ask_at {
            explanation = explain::explain(client, service).await.ok();
            self.ask_at = Instant::now() + QUESTION_PERIOD;
        }
        self.news_of(client, progress, explanation).await
    }

    /// Like [`Self::news`], for a caller that already receives explanations periodically and need
    /// not request them.
    pub(super) async fn news_of(
        &mut self,
        client: &Client,
        progress: &Progress,
        explanation: Option<Explanation>,
    ) -> String {
        let mut news = String::new();
        if let Some(task) = self.new_failure(progress) {
            let failure = describe_failure(client, task).await;
            if self.failures.insert((task.error.clone(), fact(&failure))) {
                news = format!("{} {failure}", task.name);
            }
        }
        if let Some(explanation) = explanation.filter(|_| is_waiting(progress)) {
            let slow = self.slow_start(&explanation, Instant::now());
            news.push_str(&self.changes(explanation));
            if let Some(task) = slow {
                news.push_str(&describe_slow_start(client, &task).await);
            }
        }
        news
    }

    /// Returns the first task that has been starting for a long time. It has not failed, so its log
    /// would otherwise not be shown.
    fn slow_start(&mut self, explanation: &Explanation, now: Instant) -> Option<TaskExplanation> {
        let task = explanation.tasks.iter().find(|task| task.state == "starting")?;
        self.starting.take_if(|(id, _)| *id != task.task_id);
        let since = self.starting.get_or_insert_with(|| (task.task_id.clone(), now)).1;
        let is_due = !self.has_shown_slow_start
            && now >= self.patient_until
            && now.duration_since(since) >= SLOW_START;
        self.has_shown_slow_start |= is_due;
        is_due.then(|| task.clone())
    }

    /// Returns the latest failure if it is new: it happened since the last poll or, at the first
    /// poll, after the user's change.
    fn new_failure<'a>(&mut self, progress: &'a Progress) -> Option<&'a TaskFailure> {
        let has_looked = std::mem::replace(&mut self.has_looked, true);
        let failure = progress.last_failure.as_ref()?;
        let at = Timestamp::from_rfc3339(&failure.at);
        let is_new = if has_looked { at > self.failed_at } else { failure.recent };
        self.failed_at = self.failed_at.max(at);
        is_new.then_some(failure)
    }

    /// Returns the lines of an explanation that were also in the previous explanation, and have not
    /// been printed yet.
    fn changes(&mut self, Explanation { summary, mut tasks }: Explanation) -> String {
        tasks.retain(|task| !task.recovered);
        let is_ordinary = |task: &TaskExplanation| ORDINARY_STATES.contains(&task.state.as_str());
        if tasks.iter().all(is_ordinary) && Instant::now() < self.patient_until {
            self.seen.clear();
            return String::new();
        }
        let mut parts = explain::paragraphs(&summary, &tasks);
        parts.insert(0, Paragraph { names: String::new(), text: harmless(&summary) + "\n" });
        let present = parts.iter().flat_map(|part| part.text.lines()).map(fact).collect();
        let earlier = std::mem::replace(&mut self.seen, present);
        let mut news = String::new();
        for Paragraph { names, text } in &parts {
            let is_news =
                |line: &&str| earlier.contains(&fact(line)) && self.shown.insert(fact(line));
            // Advice is not printed before the reason that it belongs to.
            if text.lines().next().is_some_and(|first| earlier.contains(&fact(first))) {
                let lines = Vec::from_iter(text.lines().filter(is_news)).join("\n");
                if !lines.is_empty() {
                    news.push_str(format!("{names} {}\n", lines.trim_start()).trim_start());
                }
            }
        }
        news
    }
}

/// Removes the numbers from a text, so that messages which differ only in counts, times or slots
/// compare equal.
fn fact(text: &str) -> String {
    text.replace(|letter: char| letter.is_ascii_digit(), "")
}

fn is_waiting(progress: &Progress) -> bool {
    progress.phase == Phase::Converging && progress.rolled_back.is_none()
}

/// Returns a task's error and the tail of its log, for printing after the task's name.
pub(super) async fn describe_failure(client: &Client, task: &TaskFailure) -> String {
    let mut log = Vec::new();
    // Ignore a failure to read the log. The task's error is worth showing even if the log is
    // incomplete or missing.
    drop(
        tokio::time::timeout(LOG_WAIT_MAX, read_log(client, &task.task_id, task.tty, &mut log))
            .await,
    );
    with_log(&format!("failed: {}", masking::foreign(&task.error)), &String::from_utf8_lossy(&log))
}

async fn describe_slow_start(client: &Client, task: &TaskExplanation) -> String {
    let mut log = Vec::new();
    let read = async {
        let found: Task = client.get(&["tasks", &task.task_id]).json().await?;
        read_log(client, &found.id, found.spec.container_spec.tty, &mut log).await
    };
    drop(tokio::time::timeout(LOG_WAIT_MAX, read).await);
    if log.is_empty() {
        return String::new();
    }
    with_log(&format!("{} is slow to start", task.name), &String::from_utf8_lossy(&log))
}

async fn read_log(client: &Client, task_id: &str, tty: bool, log: &mut Vec<u8>) -> Result<()> {
    let tail = LOG_LINES_MAX.to_string();
    let query = [("stdout", "true"), ("stderr", "true"), ("tail", &tail)];
    let chunks = client.get(&["tasks", task_id, "logs"]).query(&query).chunks().await?;
    let mut pieces = logs::pieces(chunks, tty);
    while log.len() < LOG_BYTES_MAX
        && let Some(piece) = pieces.next().await
    {
        log.extend_from_slice(&piece?.bytes);
    }
    Ok(())
}

fn with_log(text: &str, log: &str) -> String {
    // Mask the variables' values before the lines are shortened, because a truncated value would no
    // longer be recognised.
    let log = masking::log(&plain_output(log));
    let lines = log.lines().skip(log.lines().count().saturating_sub(LOG_LINES_MAX));
    let quoted: String =
        lines.map(|line| format!("  | {}\n", human::ellipsis(line, LOG_LINE_CHARS_MAX))).collect();
    let heading = if quoted.is_empty() { "" } else { "; the last lines of its log:" };
    harmless(&format!("{text}{heading}\n{quoted}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reason_is_printed_once_when_it_has_lasted() {
        let mut reasons = Reasons::new();
        let printed = "aabacccaaRR".chars().map(|reason| {
            let task = TaskExplanation {
                name: "web.1".to_owned(),
                reason: reason.to_string(),
                recovered: reason == 'R',
                ..TaskExplanation::default()
            };
            let text = reasons.changes(Explanation { summary: String::new(), tasks: vec![task] });
            text.trim_end().chars().last().unwrap_or('.')
        });
        assert_eq!(printed.collect::<String>(), ".a...c.....");
    }

    #[test]
    fn a_line_is_not_repeated_when_its_neighbour_or_its_numbers_change() {
        let mut reasons = Reasons::new();
        let printed = (1..=12).map(|count| {
            let wait = if count < 6 { "starting" } else { "being monitored" };
            let summary = format!("{count} tasks running\n{wait}\nno certificate");
            reasons.changes(Explanation { summary, tasks: Vec::new() })
        });
        let expected = "2 tasks running\nstarting\nno certificate\nbeing monitored\n";
        assert_eq!(printed.collect::<String>(), expected);
    }

    #[test]
    fn the_log_of_a_slow_start_is_due_once() {
        let (mut reasons, start) = (Reasons::new(), Instant::now());
        let due = [("a", 0), ("b", 1), ("b", 2), ("b", 3)].map(|(id, periods): (&str, u32)| {
            let (task_id, state) = (id.to_owned(), "starting".to_owned());
            let tasks = vec![TaskExplanation { task_id, state, ..TaskExplanation::default() }];
            let explanation = Explanation { summary: String::new(), tasks };
            reasons.slow_start(&explanation, start + SLOW_START * periods).is_some()
        });
        assert_eq!(due, [false, false, true, false]);
    }

    #[test]
    fn a_log_is_cut_short_and_cannot_control_the_terminal() {
        let log = format!("first\n{}{}\n\x1b[2Jlast", "line\n".repeat(8), "x".repeat(9_999));
        let text = with_log("failed: why", &log);
        assert!(text.starts_with("failed: why; the last lines of its log:\n  | line\n"), "{text}");
        assert!(text.ends_with("  | last\n") && text.len() < 1_000, "{text}");
    }
}
