//! Plans, and the differences between two specs.

use super::{human, list};
use crate::json::{number, shown};
use crate::{local_time, masking};
use serde_json::Value;
use shoal_model::primitives::error::escaped;
use shoal_wire::docker::service::UpdateRules;
use shoal_wire::v1::plan::{Action, Change, PlannedTask, ServicePlan, TaskStep};
use shoal_wire::v1::word;
use std::time::Duration;

/// The names of the fields that hold a duration in nanoseconds.
const DURATIONS: [&str; 6] = ["Delay", "Monitor", "Window", "Period", "Interval", "Timeout"];

/// Formats one service's plan from a `/shoal/v1/plan` response.
pub(crate) fn service(plan: &ServicePlan) -> String {
    let action = match plan.action {
        Action::None if plan.tasks.is_empty() => "no change".to_owned(),
        Action::None => "same spec".to_owned(),
        action => word(&action),
    };
    let mut lines: Vec<String> = plan.changes.iter().map(change).collect();
    let tasks = &plan.tasks;
    let table = list::aligned(tasks.iter().map(task).collect(), 0);
    lines.extend(table.lines().map(str::to_owned));
    let mut reasons = Vec::new();
    for refusal in tasks.iter().flat_map(|task| &task.refusals) {
        let line = format!("{} ({})", refusal.reason, refusal.fix);
        if !reasons.contains(&line) {
            reasons.push(line);
        }
    }
    lines.extend(reasons);
    if plan.action != Action::None {
        lines.extend(plan.update_rules.iter().flat_map(update_rules));
    }
    lines.extend(notes(plan));
    for line in lines.iter_mut().skip(plan.changes.len()) {
        *line = masking::text(line);
    }
    let lines = lines.iter().map(|line| format!("  {}\n", escaped(line)));
    format!("service {}: {action}\n{}", plan.name, lines.collect::<String>())
}

/// Describes how a service is updated, in up to three lines.
pub(crate) fn update_rules(rules: &UpdateRules) -> Vec<String> {
    let mut lines = vec![format!("order: {}; on failure: {}", rules.order, rules.failure_action)];
    if rules.awaits_ports {
        lines.push(
            "a task is ready only once the ports of its routes accept connections".to_owned(),
        );
    }
    let usual = Duration::from_millis(rules.drain_timeout_ms);
    let alone = Duration::from_millis(rules.drain_timeout_alone_ms);
    if usual != alone {
        lines.push(format!("drain timeout: {usual:?}, or {alone:?} while no other task serves"));
    } else if !usual.is_zero() {
        lines.push(format!("drain timeout: {usual:?}"));
    }
    lines
}

/// Formats one change, such as `~ Image: nginx:1 → nginx:2`.
pub(crate) fn change(change: &Change) -> String {
    let change = &masking::change(change);
    let name = field(change);
    let value = |value: &Value| match value.as_u64() {
        Some(ns) if DURATIONS.iter().any(|end| name.ends_with(end)) => {
            format!("{:?}", Duration::from_nanos(ns))
        }
        Some(_) if name.ends_with("Bytes") => human::binary_size(number(value)),
        _ => shown(value).replace('\n', "\\n"),
    };
    match (&change.old, &change.new) {
        (Value::Null, new) => format!("+ {name}: {}", value(new)),
        (old, Value::Null) => format!("- {name}: {}", value(old)),
        (old, new) if old == new => format!("~ {name}: {} (another value)", value(new)),
        (old, new) => format!("~ {name}: {} → {}", value(old), value(new)),
    }
}

/// Returns the name of the changed field, without common prefixes such as `TaskTemplate.`.
pub(crate) fn field(change: &Change) -> &str {
    let name = change.field.as_str();
    let name = name.strip_prefix("TaskTemplate.").unwrap_or(name);
    name.strip_prefix("ContainerSpec.").or(name.strip_prefix("Shoal.")).unwrap_or(name)
}

fn task(task: &PlannedTask) -> Vec<String> {
    let [from, to] = [&task.from, &task.to].map(|node| node.as_deref().unwrap_or_default());
    let place = match task.step {
        TaskStep::Move => format!("{from} → {to}"),
        TaskStep::Stop => from.to_owned(),
        TaskStep::Wait if from.is_empty() => "no node".to_owned(),
        TaskStep::Wait => format!("{from} → no node"),
        TaskStep::Start | TaskStep::Replace => to.to_owned(),
    };
    vec![word(&task.step), task.name.clone(), place]
}

fn notes(plan: &ServicePlan) -> impl Iterator<Item = String> {
    let positive = |count: u64| (count > 0).then_some(count);
    let stops = plan.tasks.iter().any(|task| task.from.is_some());
    let next_run = plan.next_run.as_deref().and_then(human::parse);
    let wait = plan.wait_seconds.and_then(positive);
    [
        positive(plan.unlisted_tasks).map(|count| format!("and {count} more")),
        positive(plan.kept_tasks).map(|count| format!("tasks that stay: {count}")),
        plan.serving_min.filter(|_| stops).map(|it| format!("fewest tasks serving: {it}")),
        wait.map(|seconds| format!("monitoring and delays take {seconds}s")),
        plan.starts_run.then(|| "the job runs now".to_owned()),
        next_run.map(|at| format!("next run: {}", local_time::absolute(at))),
        plan.shortage.clone(),
        plan.replica_group.clone(),
        plan.obstacle.as_ref().map(|why| format!("does not fit: {why}")),
        plan.unfinished
            .then(|| "the plan ends here: the update has too many steps to simulate".to_owned()),
    ]
    .into_iter()
    .flatten()
}
