//! `shoal status`: what is wrong, on one screen, with the exit codes of a monitoring plugin.

use super::explain::harmless;
use crate::args::FormatArgs;
use crate::client::{Client, protocol};
use crate::commands::print;
use crate::error::{CliError, Result};
use crate::render::human;
use crate::render::template::Format;
use shoal_model::Timestamp;
use shoal_model::quote::with_quote;
use shoal_wire::v1::status::{Condition, Count, STATUS, Scope, Severity, Status};
use std::time::SystemTime;

const EXIT_WARNING: u8 = 1;
const EXIT_CRITICAL: u8 = 2;
/// The daemon gave no status, or one that may be out of date.
const EXIT_UNKNOWN: u8 = 3;

/// The conditions that fit on a screen.
const SHOWN_MAX: usize = 10;

pub(super) async fn status(client: &Client, all: bool, format: FormatArgs) -> Result<()> {
    let format = format.format.as_deref().map(Format::parse).transpose()?;
    let status = client.v1(&STATUS, &[]).send().await.map_err(|err| {
        err.report();
        CliError::Exit(EXIT_UNKNOWN)
    })?;
    let printed = print(&match format {
        Some(format) => format.render(&serde_json::to_value(&status).map_err(protocol)?)? + "\n",
        None => screen(&status, if all { usize::MAX } else { SHOWN_MAX }, SystemTime::now().into()),
    });
    // A reader that has gone away, such as `head`, must not turn trouble into success.
    match status.conditions.iter().map(|condition| condition.severity).max() {
        Some(Severity::Critical) => Err(CliError::Exit(EXIT_CRITICAL)),
        _ if status.stale => Err(CliError::Exit(EXIT_UNKNOWN)),
        Some(Severity::Warning) => Err(CliError::Exit(EXIT_WARNING)),
        Some(Severity::Notice) | None => printed,
    }
}

fn screen(status: &Status, shown_max: usize, now: Timestamp) -> String {
    let of = |Count { ready, total }: &Count| format!("{ready} of {total}");
    let node = &status.node;
    let containers = of(&status.containers);
    let mut text = match (status.scope, &status.leader) {
        (Scope::Engine, _) => {
            format!("Machine:     {node}, in no cluster\nContainers:  {containers} running\n")
        }
        (Scope::Worker, _) => format!(
            "Machine:     {node}, which runs no manager; ask a manager about the cluster\n\
             Containers:  {containers} running\n"
        ),
        (Scope::Cluster, leader) => format!(
            "Leader:    {}\nNodes:     {} up, with {} managers\nServices:  {} complete, with {} replicas\n",
            leader.as_deref().unwrap_or("none; the rest is what this manager knew last"),
            of(&status.nodes),
            of(&status.managers),
            of(&status.services),
            of(&status.replicas),
        ),
    };
    text.push('\n');
    for Condition { severity, reason, quote, command, since, .. } in
        status.conditions.iter().take(shown_max)
    {
        let age = human::since(human::parse(since).unwrap_or(now), now).to_lowercase();
        let severity = severity.as_str().to_uppercase();
        let reason = with_quote(reason, quote);
        text += &format!("{severity:<10}{reason}\n{:<10}for {age}; try `{command}`\n", "");
    }
    match status.conditions.len() {
        0 if status.stale => {}
        0 if status.replicas.ready < status.replicas.total => {
            text += "No trouble is confirmed, but not all replicas serve: see `shoal svc ls`.\n";
        }
        0 => text += "Nothing is wrong.\n",
        all if all > shown_max => {
            text += &format!("\n`shoal status --all` shows {} more.\n", all - shown_max);
        }
        _ => {}
    }
    harmless(&text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_replicas_are_not_called_well_before_they_are_a_condition() {
        let says = |ready| {
            let status = Status { replicas: Count { ready, total: 5 }, ..Status::default() };
            screen(&status, 1, Timestamp(0))
        };
        assert!(says(4).contains("not all replicas serve"));
        assert!(says(5).contains("Nothing is wrong"));
    }

    #[test]
    fn the_screen_is_bounded_and_takes_no_escape_codes() {
        let condition = Condition {
            severity: Severity::Warning,
            since: Timestamp(0).rfc3339(),
            reason: "node `a\x1b[2J` is down".to_owned(),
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
            screen(&status, 1, Timestamp::from_seconds(180)),
            "Leader:    m\n\
             Nodes:     1 of 2 up, with 1 of 1 managers\n\
             Services:  0 of 0 complete, with 0 of 0 replicas\n\n\
             WARNING   node `a [2J` is down\n          for 3 minutes; try `shoal node ps a`\n\n\
             `shoal status --all` shows 2 more.\n"
        );
    }
}
