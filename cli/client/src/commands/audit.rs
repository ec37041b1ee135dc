//! `shoal audit …`: searches the audit log, and says where it is sent.

use crate::args::audit::{AuditArgs, AuditCommand};
use crate::client::{Client, protocol};
use crate::commands::{for_each, print};
use crate::error::{CliError, Result};
use crate::local_time;
use crate::render::template::Format;
use crate::render::{human, list};
use crate::spec::parse;
use futures_util::StreamExt as _;
use shoal_model::Timestamp;
use shoal_model::primitives::error::escaped;
use shoal_wire::v1::audit::{
    ADD_AUDIT_RECEIVER, AUDIT, AUDIT_STATUS, AuditDelivery, AuditKind, AuditLine, AuditQuery,
    AuditRecord, AuditStatus, NewAuditReceiver, REMOVE_AUDIT_RECEIVER, START_AUDIT, STOP_AUDIT,
};
use shoal_wire::v1::event::SilentNode;
use std::time::Duration;

const TAIL_RECORDS: usize = 100;
const HEADINGS: [&str; 7] = ["TIME", "MANAGER", "USER", "FROM", "ACTION", "OBJECT", "OUTCOME"];
/// How many rows are buffered to compute column widths before they are printed.
const WAITING_ROWS_MAX: usize = 1_000;
const COLUMN_GAP: usize = 3;
/// Identical exec and copy records within this interval are assumed to come from one command.
const ONE_COMMAND: Duration = Duration::from_secs(2);

pub(crate) async fn dispatch(client: &Client, mut args: AuditArgs) -> Result<()> {
    match args.command.take() {
        None => search(client, args).await,
        Some(AuditCommand::Status { format }) => status(client, format.as_deref()).await,
        Some(AuditCommand::Start) => client.v1(&START_AUDIT, &[]).send().await,
        Some(AuditCommand::Stop) => client.v1(&STOP_AUDIT, &[]).send().await,
        Some(AuditCommand::Send { url, name }) => send(client, url, name).await,
        Some(AuditCommand::Unsend { names }) => {
            for_each(&names, async |name| {
                client.v1(&REMOVE_AUDIT_RECEIVER, &[name]).send().await?;
                print(&format!("{name}\n"))
            })
            .await
        }
    }
}

async fn search(client: &Client, args: AuditArgs) -> Result<()> {
    let format = args.format.as_deref().map(Format::parse).transpose()?;
    let query = AuditQuery {
        tail: args.tail.or(args.since.is_none().then_some(TAIL_RECORDS)),
        since: parse::time("--since", args.since.as_deref())?,
        until: parse::time("--until", args.until.as_deref())?,
        follow: args.follow,
        user: args.user,
        stack: args.stack,
        object: args.object,
        action: args.action,
        kind: args.kind,
        outcome: args.outcome,
    };
    let mut lines = client.v1(&AUDIT, &[]).query(&query).raw().json_lines().await?;
    let mut table = Table::default();
    table.rows.extend(format.is_none().then(|| HEADINGS.map(str::to_owned)));
    let (mut is_synced, mut is_whole) = (false, true);
    while let Some(line) = lines.next().await.transpose()? {
        match (line, &format) {
            (AuditLine::Record(record), Some(format)) => {
                let value = serde_json::to_value(record).map_err(protocol)?;
                print(&(format.render_lenient(&value)? + "\n"))?;
            }
            (AuditLine::Record(record), None) => table.push(*record),
            (AuditLine::Silent(node), _) => {
                warn_of(&node);
                is_whole = false;
            }
            (AuditLine::Synced, _) => is_synced = true,
        }
        if is_synced || table.rows.len() >= WAITING_ROWS_MAX {
            print(&table.take())?;
        }
    }
    if !is_synced || (query.follow && query.until.is_none()) {
        return Err(CliError::Protocol("the stream of audit records was interrupted".to_owned()));
    }
    whole(is_whole)
}

fn warn_of(node: &SilentNode) {
    eprintln!("WARNING: the audit records of `{}` are missing: {}", node.node, node.error);
}

/// Fails if some managers have not responded, so that a script does not mistake partial audit
/// records for complete ones.
fn whole(is_whole: bool) -> Result<()> {
    is_whole
        .then_some(())
        .ok_or_else(|| CliError::refused("not all managers have responded: see `shoal node ls`"))
}

/// A table that is printed incrementally. Its columns never get narrower.
#[derive(Default)]
struct Table {
    rows: Vec<[String; 7]>,
    widths: [usize; 7],
    /// The last record that got a row, with its id and time cleared, and the time of that record.
    last: Option<(AuditRecord, Timestamp)>,
}

impl Table {
    /// Adds a row for the record. A single exec or copy command opens several tunnels to its task,
    /// so consecutive identical records of that kind are merged into one row.
    fn push(&mut self, record: AuditRecord) {
        let time = human::parse(&record.time).unwrap_or_default();
        let rest = AuditRecord { id: String::new(), time: String::new(), ..record.clone() };
        let is_tunnel =
            matches!(rest.kind, AuditKind::Terminal | AuditKind::Copy) && rest.count.is_none();
        let repeats =
            |(last, at): &(AuditRecord, Timestamp)| *last == rest && time.since(*at) < ONE_COMMAND;
        if !(is_tunnel && self.last.as_ref().is_some_and(repeats)) {
            self.rows.push(row(record));
            self.last = Some((rest, time));
        }
    }

    fn take(&mut self) -> String {
        for row in &self.rows {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = (cell.chars().count() + COLUMN_GAP).max(*width);
            }
        }
        let mut text = String::new();
        for row in self.rows.drain(..) {
            let cells = row.iter().zip(self.widths).map(|(cell, width)| format!("{cell:width$}"));
            text += cells.collect::<String>().trim_end();
            text.push('\n');
        }
        text
    }
}

fn row(record: AuditRecord) -> [String; 7] {
    let user = record.user.unwrap_or_else(|| "-".to_owned());
    let user = record.subject.map_or_else(|| user.clone(), |subject| format!("{user} ({subject})"));
    let from = record.address.or(record.via.map(|via| via.to_string())).unwrap_or_default();
    let mut outcome = record.outcome.to_string();
    outcome.extend(record.count.map(|count| format!(", {count} times")));
    outcome.extend(record.reason.map(|reason| format!(": {}", reason.replace('_', " "))));
    let object = record.object.unwrap_or_default();
    let cells = [local(&record.time), record.manager, user, from, record.action, object, outcome];
    cells.map(|cell| escaped(&cell))
}

fn local(time: &str) -> String {
    human::parse(time).map(|time| local_time::rfc3339(time, false)).unwrap_or_default()
}

async fn send(client: &Client, mut url: String, name: Option<String>) -> Result<()> {
    if url == "-" {
        url.clear();
        std::io::stdin().read_line(&mut url).map_err(CliError::io("read standard input"))?;
    }
    let new = NewAuditReceiver { url: url.trim().to_owned(), name };
    let added = client.v1(&ADD_AUDIT_RECEIVER, &[]).body(&new).send().await?;
    eprintln!(
        "Added the receiver `{}`. See whether it accepts the records: shoal audit status",
        added.name
    );
    let Some(key) = added.key else { return Ok(()) };
    eprintln!("This key signs the requests, and is not shown again:");
    print(&(key + "\n"))
}

async fn status(client: &Client, format: Option<&str>) -> Result<()> {
    let format = format.map(Format::parse).transpose()?;
    let status = client.v1(&AUDIT_STATUS, &[]).send().await?;
    print(&match format {
        Some(format) => {
            format.render_lenient(&serde_json::to_value(&status).map_err(protocol)?)? + "\n"
        }
        None => status_text(&status),
    })?;
    status.silent.iter().for_each(warn_of);
    whole(status.silent.is_empty())
}

fn status_text(status: &AuditStatus) -> String {
    let mut text = String::from(match (status.recording, status.chosen) {
        (true, _) => "The managers record.\n",
        (false, true) => "An admin has stopped audit logging. Start it with: shoal audit start\n",
        (false, false) => {
            "Audit logging starts once the cluster has users, or after: shoal audit start\n"
        }
    });
    let headings = |names: [&str; 4]| vec![names.map(str::to_owned).to_vec()];
    let mut journals = headings(["MANAGER", "JOURNAL", "SIZE", "OLDEST RECORD"]);
    let mut deliveries = headings(["MANAGER", "RECEIVER", "SERVER", "STATE"]);
    for manager in &status.managers {
        let name = &manager.name;
        text.extend(
            manager
                .problem
                .iter()
                .map(|problem| format!("`{name}` can't write its records: {problem}\n")),
        );
        if manager.lost > 0 {
            text +=
                &format!("`{name}` has lost {} records since its daemon started.\n", manager.lost);
        }
        for usage in &manager.journals {
            let [bytes, most] =
                [usage.bytes, usage.bytes_max].map(|bytes| human::binary_size(bytes.cast_signed()));
            let oldest = usage.oldest.as_deref().map(local).unwrap_or_default();
            journals.push(vec![
                name.clone(),
                usage.journal.to_string(),
                format!("{bytes} / {most}"),
                oldest,
            ]);
        }
        for delivery in &manager.deliveries {
            let receiver = status.receivers.iter().find(|known| known.name == delivery.receiver);
            let server = receiver.map(|receiver| receiver.server.clone()).unwrap_or_default();
            deliveries.push(vec![name.clone(), delivery.receiver.clone(), server, state(delivery)]);
        }
    }
    for rows in [journals, deliveries].into_iter().filter(|rows| rows.len() > 1) {
        text.push('\n');
        text += &list::aligned(rows, 0);
    }
    text
}

fn state(delivery: &AuditDelivery) -> String {
    match (&delivery.failing_since, &delivery.problem) {
        (Some(since), Some(problem)) => format!("failing since {}: {problem}", local(since)),
        _ if delivery.behind => "sending".to_owned(),
        _ => "up to date".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use shoal_wire::v1::audit::AuditOutcome;

    #[test]
    fn only_the_tunnels_of_one_command_share_a_row() {
        for (kind, rows) in [(AuditKind::Terminal, 2), (AuditKind::Write, 4)] {
            let mut table = Table::default();
            for time in [0, 0, 1, 2].map(|second| Timestamp::from_seconds(second).rfc3339()) {
                table.push(AuditRecord { kind, time, ..AuditRecord::default() });
            }
            assert_eq!(table.take().lines().count(), rows);
        }
    }

    #[test]
    fn a_summary_has_its_count_and_no_cell_has_a_command_for_the_terminal() {
        let record = AuditRecord {
            action: "log in".to_owned(),
            outcome: AuditOutcome::Refused,
            count: Some(12),
            reason: Some("permission_denied".to_owned()),
            object: Some("a\u{1b}".to_owned()),
            ..AuditRecord::default()
        };
        assert_eq!(
            row(record)[2..],
            ["-", "", "log in", "a\\u{1b}", "refused, 12 times: permission denied"]
        );
    }
}
