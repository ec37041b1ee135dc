//! The managers' explanation of a service, and its text.

use crate::client::Client;
use crate::error::Result;
use shoal_wire::v1::service::EXPLAIN;
pub(crate) use shoal_wire::v1::service::{Explanation, TaskExplanation};

pub(crate) async fn explain(client: &Client, service: &str) -> Result<Explanation> {
    client.v1(&EXPLAIN, &[service]).send().await
}

/// Names of tasks with one reason that are shown.
const NAMES_MAX: usize = 3;

/// The explanation as text: tasks with the same reason are one paragraph.
pub(crate) fn explanation_text(explanation: &Explanation) -> String {
    let paragraphs = paragraphs(&explanation.tasks).into_iter();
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

pub(super) fn paragraphs(tasks: &[TaskExplanation]) -> Vec<Paragraph> {
    let mut groups: Vec<(String, Vec<&str>)> = Vec::new();
    for task in tasks {
        let text = harmless(&task_text(task));
        match groups.iter_mut().find(|(known, _)| *known == text) {
            Some((_, names)) => names.push(&task.name),
            None => groups.push((text, vec![&task.name])),
        }
    }
    let paragraph = |(text, names): (String, Vec<&str>)| {
        let shown = names[..names.len().min(NAMES_MAX)].join(", ");
        match names.len().saturating_sub(NAMES_MAX) {
            0 => Paragraph { names: shown, text },
            more => Paragraph { names: format!("{shown} and {more} more"), text },
        }
    };
    groups.into_iter().map(paragraph).collect()
}

/// Reasons quote nodes and programs, which must not control the user's terminal.
pub(super) fn harmless(text: &str) -> String {
    text.replace(|letter: char| letter.is_control() && letter != '\n', " ")
}

fn task_text(task: &TaskExplanation) -> String {
    let mut text = format!("({}): {}\n", task.state, task.reason);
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
    text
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
