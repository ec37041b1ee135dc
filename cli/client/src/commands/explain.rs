//! Fetches the managers' explanation of a service's state, and formats it as text.

use crate::client::Client;
use crate::error::Result;
use shoal_wire::v1::service::EXPLAIN;
pub(crate) use shoal_wire::v1::service::{Explanation, TaskExplanation};
use std::collections::BTreeSet;

pub(crate) async fn explain(client: &Client, service: &str) -> Result<Explanation> {
    client.v1(&EXPLAIN, &[service]).send().await
}

/// Maximum number of task names shown for one reason.
const NAMES_MAX: usize = 3;

/// The explanation as text: tasks with the same reason are one paragraph.
pub(crate) fn explanation_text(explanation: &Explanation) -> String {
    let paragraphs = paragraphs(&explanation.summary, &explanation.tasks).into_iter();
    let text: String =
        paragraphs.map(|paragraph| format!("\n{} {}", paragraph.names, paragraph.text)).collect();
    format!("{}\n{text}", harmless(&explanation.summary))
}

/// Tasks that have the same reason.
pub(super) struct Paragraph {
    pub(super) names: String,
    /// State, reason and remedy. Ends with a line feed.
    pub(super) text: String,
}

/// Groups the tasks into paragraphs. Each piece of advice appears only once: in the `summary` if it
/// is there, and otherwise in the first paragraph that it applies to.
pub(super) fn paragraphs(summary: &str, tasks: &[TaskExplanation]) -> Vec<Paragraph> {
    let mut groups: Vec<(String, &str, Vec<&str>)> = Vec::new();
    for task in tasks {
        let text = task_text(task);
        match groups.iter_mut().find(|(known, fix, _)| *known == text && *fix == task.fix) {
            Some((.., names)) => names.push(&task.name),
            None => groups.push((text, task.fix.as_str(), vec![&task.name])),
        }
    }
    let mut advised = BTreeSet::new();
    let paragraph = |(text, fix, names): (String, &str, Vec<&str>)| {
        let is_new = !fix.is_empty() && !summary.contains(fix) && advised.insert(fix.to_owned());
        let text = harmless(&if is_new { format!("{text}  to fix: {fix}\n") } else { text });
        let shown = names[..names.len().min(NAMES_MAX)].join(", ");
        match names.len().saturating_sub(NAMES_MAX) {
            0 => Paragraph { names: shown, text },
            more => Paragraph { names: format!("{shown} and {more} more"), text },
        }
    };
    groups.into_iter().map(paragraph).collect()
}

/// Sanitizes a reason. Reasons contain text from nodes and programs, which must not control the
/// user's terminal.
pub(super) fn harmless(text: &str) -> String {
    text.replace(|letter: char| letter.is_control() && letter != '\n', " ")
}

/// Formats the task's state and reason, with a line for each node that rejects the task, unless
/// those lines would only repeat the reason.
fn task_text(task: &TaskExplanation) -> String {
    let mut text = format!("({}): {}\n", task.state, task.reason);
    for node in &task.nodes {
        let reasons = Vec::from_iter(node.refusals.iter().map(|it| it.reason.as_str())).join("; ");
        if !reasons.is_empty() && reasons != task.reason {
            text.push_str(&format!("  {}: {reasons}\n", node.node_name));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_wire::v1::plan::Refusal;
    use shoal_wire::v1::service::NodeRefusals;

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

    #[test]
    fn each_advice_is_given_once() {
        let task = |name: &str, reason: &str, fix: &str| TaskExplanation {
            name: name.to_owned(),
            state: "pending".to_owned(),
            reason: reason.to_owned(),
            fix: fix.to_owned(),
            ..TaskExplanation::default()
        };
        let mut tasks = vec![
            task("web.1", "no memory", "add a node"),
            task("web.2", "no port", "add a node"),
            task("web.3", "it has crashed", "read the log"),
        ];
        let refusal = |reason: &str| Refusal {
            reason: reason.to_owned(),
            fix: "add a node".to_owned(),
            ..Refusal::default()
        };
        let refusals = vec![refusal("no CPU"), refusal("no memory")];
        tasks[0].nodes =
            vec![NodeRefusals { node_name: "a".to_owned(), refusals, ..NodeRefusals::default() }];
        let summary = "update paused\n  to fix: read the log; or undo it".to_owned();
        assert_eq!(
            explanation_text(&Explanation { summary, tasks }),
            "update paused\n  to fix: read the log; or undo it\n\n\
             web.1 (pending): no memory\n  a: no CPU; no memory\n  to fix: add a node\n\n\
             web.2 (pending): no port\n\n\
             web.3 (pending): it has crashed\n"
        );
    }
}
