//! Plans, and the differences between two specs.

use super::{human, list};
use crate::json::{items, number, shown, text};
use crate::local_time;
use serde_json::Value;
use std::time::Duration;

/// Fields in nanoseconds.
const DURATIONS: [&str; 6] = ["Delay", "Monitor", "Window", "Period", "Interval", "Timeout"];

/// One service of an answer of `/shoal/v1/plan`.
pub(crate) fn service(plan: &Value) -> String {
    let action = Some(text(&plan["Action"])).filter(|it| *it != "none").unwrap_or("no change");
    let mut lines: Vec<String> = items(&plan["Changes"]).iter().map(change).collect();
    let tasks = items(&plan["Tasks"]);
    let table = list::aligned(tasks.iter().map(task).collect(), 0);
    lines.extend(table.lines().map(str::to_owned));
    let mut reasons = Vec::new();
    for refusal in tasks.iter().flat_map(|task| items(&task["Refusals"])) {
        let line = format!("{} ({})", text(&refusal["Reason"]), text(&refusal["Fix"]));
        if !reasons.contains(&line) {
            reasons.push(line);
        }
    }
    lines.extend(reasons);
    lines.extend(notes(plan));
    let lines = lines.iter().map(|line| format!("  {}\n", printable(line)));
    format!("service {}: {action}\n{}", text(&plan["Name"]), lines.collect::<String>())
}

/// Escapes control characters, with which a value could erase other lines of a plan from the terminal.
pub(crate) fn printable(text: &str) -> String {
    let escape = |c: char| if c.is_control() { c.escape_debug().to_string() } else { c.into() };
    text.chars().map(escape).collect()
}

/// `~ Image: nginx:1 → nginx:2`
pub(crate) fn change(change: &Value) -> String {
    let name = field(change);
    let value = |value: &Value| match value.as_u64() {
        Some(ns) if DURATIONS.iter().any(|end| name.ends_with(end)) => {
            format!("{:?}", Duration::from_nanos(ns))
        }
        Some(_) if name.ends_with("Bytes") => human::binary_size(number(value)),
        _ => shown(value).replace('\n', "\\n"),
    };
    match (&change["Old"], &change["New"]) {
        (Value::Null, new) => format!("+ {name}: {}", value(new)),
        (old, Value::Null) => format!("- {name}: {}", value(old)),
        (old, new) => format!("~ {name}: {} → {}", value(old), value(new)),
    }
}

/// The field of a change, without the parts that most fields share.
pub(crate) fn field(change: &Value) -> &str {
    let name = text(&change["Field"]);
    let name = name.strip_prefix("TaskTemplate.").unwrap_or(name);
    name.strip_prefix("ContainerSpec.").or(name.strip_prefix("Shoal.")).unwrap_or(name)
}

fn task(task: &Value) -> Vec<String> {
    let (step, from, to) = (text(&task["Step"]), text(&task["From"]), text(&task["To"]));
    let place = match step {
        "move" => format!("{from} → {to}"),
        "stop" => from.to_owned(),
        "wait" if from.is_empty() => "no node".to_owned(),
        "wait" => format!("{from} → no node"),
        _ => to.to_owned(),
    };
    vec![step.to_owned(), text(&task["Name"]).to_owned(), place]
}

fn notes(plan: &Value) -> impl Iterator<Item = String> {
    let positive = |name: &str| plan[name].as_u64().filter(|count| *count > 0);
    let stops = items(&plan["Tasks"]).iter().any(|task| !task["From"].is_null());
    let next_run = human::parse(text(&plan["NextRun"]));
    [
        positive("UnlistedTasks").map(|count| format!("and {count} more")),
        positive("KeptTasks").map(|count| format!("tasks that stay: {count}")),
        plan["ServingMin"]
            .as_u64()
            .filter(|_| stops)
            .map(|it| format!("fewest tasks serving: {it}")),
        positive("WaitSeconds").map(|seconds| format!("monitoring and delays take {seconds}s")),
        (plan["StartsRun"] == true).then(|| "the job runs now".to_owned()),
        next_run.map(|at| format!("next run: {}", local_time::absolute(at))),
        plan["Obstacle"].as_str().map(|why| format!("does not fit: {why}")),
        (plan["Unfinished"] == true)
            .then(|| "the plan ends here: the update has too many steps to simulate".to_owned()),
    ]
    .into_iter()
    .flatten()
}
