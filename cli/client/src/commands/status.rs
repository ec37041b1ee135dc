//! `shoal status`: what is wrong, on one screen, with the exit codes of a monitoring plugin.

use super::explain::harmless;
use crate::args::FormatArgs;
use crate::client::{Client, protocol};
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::human;
use crate::render::template::Format;
use shoal_model::Timestamp;
use shoal_model::primitives::quote::with_quote;
use shoal_wire::v1::status::{
    Condition, Count, Problem, STATUS, Scope, Severity, Status, StatusHealth, SubjectKind,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

const EXIT_WARNING: u8 = 1;
const EXIT_CRITICAL: u8 = 2;
/// The daemon gave no status, or one that may be out of date.
const EXIT_UNKNOWN: u8 = 3;

/// The most problems that are shown, so that they fit on a screen. It also limits the effects shown
/// of each problem.
const SHOWN_MAX: usize = 10;
/// Maximum number of services with problems that the summary lists by name.
const NAMES_MAX: usize = 3;

pub(super) async fn status(client: &Client, all: bool, format: FormatArgs) -> Result<()> {
    let format = format.format.as_deref().map(Format::parse).transpose()?;
    let status = client.v1(&STATUS, &[]).send().await.map_err(|err| {
        err.print();
        CliError::Exit(EXIT_UNKNOWN)
    })?;
    let status = completed(status);
    let printed = print(&match format {
        Some(format) => format.render(&serde_json::to_value(&status).map_err(protocol)?)? + "\n",
        None => screen(&status, if all { usize::MAX } else { SHOWN_MAX }, SystemTime::now().into()),
    });
    // A broken pipe, as from `head`, must not turn a failing exit code into success.
    match status.health {
        StatusHealth::Critical => Err(CliError::Exit(EXIT_CRITICAL)),
        StatusHealth::Unknown => Err(CliError::Exit(EXIT_UNKNOWN)),
        StatusHealth::Warning => Err(CliError::Exit(EXIT_WARNING)),
        StatusHealth::Ok => printed,
    }
}

/// Fills in the problem list for a 0.2.0 daemon, which sends only conditions. Each condition
/// becomes a separate problem.
fn completed(status: Status) -> Status {
    if !status.problems.is_empty() {
        return status;
    }
    let alone = |condition: &Condition| Problem {
        severity: condition.severity,
        cause: condition.key.clone(),
        effects: Vec::new(),
        next_step: condition.key.clone(),
    };
    let problems = status.conditions.iter().map(alone).collect();
    Status { health: StatusHealth::of(&status.conditions, status.stale), problems, ..status }
}

fn screen(status: &Status, shown_max: usize, now: Timestamp) -> String {
    let mut text = summary(status) + "\n";
    let by_key = BTreeMap::from_iter(status.conditions.iter().map(|it| (&it.key, it)));
    let shown = status.problems.iter().take(shown_max);
    let entries = shown.filter_map(|problem| entry(problem, &by_key, shown_max, now));
    text += &Vec::from_iter(entries).join("\n");
    let is_short = |count: &Count| count.ready < count.total;
    match status.problems.len() {
        0 if status.stale => {}
        0 if is_short(&status.nodes) => {
            text +=
                "No problem is confirmed, but not all nodes are reachable: see `shoal node ls`.\n";
        }
        0 if is_short(&status.replicas) => {
            text +=
                "No problem is confirmed, but not all replicas are ready: see `shoal svc ls`.\n";
        }
        0 => text += "Nothing is wrong.\n",
        all if all > shown_max => {
            text += &format!("\n`shoal status --all` shows {} more.\n", all - shown_max);
        }
        _ => {}
    }
    harmless(&text)
}

/// Formats the summary above the conditions. It starts with the problem count, so that it never
/// looks healthy when problems are listed below it.
fn summary(status: &Status) -> String {
    let node = &status.node;
    let containers = ("Containers", format!("{} running", of(&status.containers)));
    let mut rows = Vec::from_iter(problems(&status.problems).map(|text| ("Problems", text)));
    rows.extend(match status.scope {
        Scope::Engine => vec![("Machine", format!("{node}, in no cluster")), containers],
        Scope::Worker => {
            let machine = format!(
                "{node}, which is not a manager; run this command on a manager for the cluster's \
                 status"
            );
            vec![("Machine", machine), containers]
        }
        Scope::Cluster if status.stale => vec![
            (
                "Leader",
                "none; other problems below are from this manager's last known state".to_owned(),
            ),
            ("Nodes", "unknown without a leader".to_owned()),
            ("Services", "unknown without a leader".to_owned()),
        ],
        Scope::Cluster => {
            let leader = status.leader.as_deref().unwrap_or("none");
            let nodes = format!("{} up, with {} managers", of(&status.nodes), of(&status.managers));
            vec![("Leader", leader.to_owned()), ("Nodes", nodes), ("Services", services(status))]
        }
    });
    let width = rows.iter().map(|(label, _)| label.len()).max().unwrap_or_default() + 3;
    rows.iter().map(|(label, text)| format!("{:<width$}{text}\n", format!("{label}:"))).collect()
}

fn of(Count { ready, total }: &Count) -> String {
    format!("{ready} of {total}")
}

/// Formats the problem counts, such as `1 critical, 2 warnings`. Notices are not counted.
fn problems(all: &[Problem]) -> Option<String> {
    let count = |severity| all.iter().filter(|it| it.severity == severity).count();
    let (critical, warnings) = (count(Severity::Critical), count(Severity::Warning));
    let noun = if warnings == 1 { "warning" } else { "warnings" };
    let parts = [(critical, "critical"), (warnings, noun)].into_iter().filter(|part| part.0 > 0);
    let parts = Vec::from_iter(parts.map(|(count, word)| format!("{count} {word}")));
    (!parts.is_empty()).then(|| parts.join(", "))
}

/// Summarizes the state of the services. It shows `complete` only if no condition suggests
/// otherwise, because a service can have all its replicas and still fail requests.
fn services(status: &Status) -> String {
    let replicas = of(&status.replicas);
    let grave = || status.conditions.iter().filter(|it| it.severity > Severity::Notice);
    let troubled = grave().filter(|it| it.subject.kind == SubjectKind::Service);
    let troubled = BTreeMap::from_iter(troubled.map(|it| (&it.key, &it.subject.name)));
    let keys = status.problems.iter().flat_map(|it| [&it.cause].into_iter().chain(&it.effects));
    let mut seen = BTreeSet::new();
    let names = keys.filter_map(|key| troubled.get(key)).filter(|name| seen.insert(*name));
    let names = Vec::from_iter(names.map(|name| format!("`{name}`")));
    if !names.is_empty() {
        let more = names.len().saturating_sub(NAMES_MAX);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        let shown = Vec::from_iter(names.into_iter().take(NAMES_MAX)).join(", ");
        format!("trouble with {shown}{more}; {replicas} replicas are running")
    } else if grave().any(|it| it.severity == Severity::Critical) {
        format!("may be affected by the problem below; {replicas} replicas are running")
    } else {
        format!("{} complete, with {replicas} replicas", of(&status.services))
    }
}

/// Formats one problem: what happened, what it means, its effects, and the next step. A 0.1.0
/// daemon does not send the meaning.
fn entry(
    problem: &Problem,
    conditions: &BTreeMap<&String, &Condition>,
    shown_max: usize,
    now: Timestamp,
) -> Option<String> {
    let line = |condition: &Condition| {
        format!("{} [{}]", with_quote(&condition.reason, &condition.quote), condition.kind)
    };
    let cause = *conditions.get(&problem.cause)?;
    let mut details = Vec::new();
    // A notice's meaning describes it as harmless, so omit the meaning if the notice has more
    // severe effects.
    if cause.severity > Severity::Notice || problem.severity == Severity::Notice {
        details.push(cause.meaning.clone());
    }
    let effects = problem.effects.iter().take(shown_max).filter_map(|key| conditions.get(key));
    details.extend(effects.map(|&effect| format!("- {}: {}", effect.severity, line(effect))));
    if problem.effects.len() > shown_max {
        let more = problem.effects.len() - shown_max;
        details.push(format!("- and {more} more, which `shoal status --all` shows"));
    }
    let age = human::since(human::parse(&cause.since).unwrap_or(now), now).to_lowercase();
    let command = &conditions.get(&problem.next_step)?.command;
    details.push(format!("Began {age} ago. Next step: {command}"));
    let details = details.iter().filter(|line| !line.is_empty());
    let details: String = details.map(|line| format!("{:<10}{line}\n", "")).collect();
    Some(format!("{:<10}{}\n{details}", problem.severity.as_str().to_uppercase(), line(cause)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_wire::v1::status::Subject;

    #[test]
    fn missing_replicas_are_not_called_well_before_they_are_a_condition() {
        let says = |ready| {
            let status = Status { replicas: Count { ready, total: 5 }, ..Status::default() };
            screen(&status, 1, Timestamp(0))
        };
        assert!(says(4).contains("not all replicas are ready"));
        assert!(says(5).contains("Nothing is wrong"));
    }

    #[test]
    fn the_summary_never_looks_well_above_something_critical() {
        for (kind, expected) in [
            (SubjectKind::Service, "Services:  trouble with `web`; 5 of 5 replicas are running"),
            (SubjectKind::Cluster, "Services:  may be affected by the problem below"),
        ] {
            let subject = Subject { kind, name: "web".to_owned(), ..Subject::default() };
            let severity = Severity::Critical;
            let status = Status {
                scope: Scope::Cluster,
                conditions: vec![Condition { severity, subject, ..Condition::default() }],
                services: Count { ready: 5, total: 5 },
                replicas: Count { ready: 5, total: 5 },
                ..Status::default()
            };
            let text = summary(&completed(status));
            assert!(text.starts_with("Problems:  1 critical\n"), "{text}");
            assert!(text.contains(expected) && !text.contains("complete"), "{text}");
        }
    }

    #[test]
    fn the_screen_is_bounded_and_takes_no_escape_codes() {
        let condition = Condition {
            severity: Severity::Warning,
            since: Timestamp(0).rfc3339(),
            kind: "node_down".to_owned(),
            reason: "node `a\x1b[2J` is down".to_owned(),
            meaning: "Its tasks move.".to_owned(),
            command: "shoal node ps a".to_owned(),
            ..Condition::default()
        };
        let status = Status {
            scope: Scope::Cluster,
            leader: Some("m".to_owned()),
            conditions: vec![condition; 3],
            nodes: Count { ready: 1, total: 2 },
            managers: Count { ready: 1, total: 1 },
            ..Status::default()
        };
        assert_eq!(
            screen(&completed(status), 1, Timestamp::from_seconds(180)),
            "Problems:  3 warnings\n\
             Leader:    m\n\
             Nodes:     1 of 2 up, with 1 of 1 managers\n\
             Services:  0 of 0 complete, with 0 of 0 replicas\n\n\
             WARNING   node `a [2J` is down [node_down]\n          Its tasks move.\n          \
             Began 3 minutes ago. Next step: shoal node ps a\n\n\
             `shoal status --all` shows 2 more.\n"
        );
    }

    #[test]
    fn old_counts_are_not_shown_without_a_leader() {
        let nodes = Count { ready: 3, total: 3 };
        let text =
            summary(&Status { scope: Scope::Cluster, stale: true, nodes, ..Status::default() });
        assert!(text.contains("unknown") && !text.contains("3 of 3"), "{text}");
    }
}
