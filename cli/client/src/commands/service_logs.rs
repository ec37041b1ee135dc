//! `shoal service logs` and `shoal stack logs`.

use crate::args::container::LogFlags;
use crate::args::service::LogsArgs;
use crate::client::{Call, Client};
use crate::commands::bookmark::Bookmark;
use crate::commands::log_tail::LogTail;
use crate::commands::logs::write_out;
use crate::commands::short_id;
use crate::error::{CliError, Result};
use crate::program::program_name;
use crate::spec::parse;
use crate::wait::resuming;
use futures_util::StreamExt as _;
use shoal_wire::docker::service::Service;
use shoal_wire::docker::task::Task;
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::log::{
    LogLine, LogStream, LogsLine, LogsQuery, SERVICE_LOGS, STACK_LOGS, TASK_LOGS,
};
use std::time::SystemTime;

/// How many extra lines per container `--follow` requests, to catch up on lines that were written
/// after it read the tail.
const CATCH_UP_LINES: u64 = 500;

pub(super) async fn of_service(client: &Client, mut args: LogsArgs) -> Result<()> {
    let name = args.service.as_str();
    let (endpoint, service_id, spec) = match client.get(&["services", name]).json::<Service>().await
    {
        Ok(service) => (&SERVICE_LOGS, service.id, service.spec.task_template),
        Err(CliError::Daemon { code: ErrorCode::NotFound, .. }) => {
            match client.get(&["tasks", name]).json::<Task>().await {
                Ok(task) => (&TASK_LOGS, task.service_id, task.spec),
                Err(CliError::Daemon { code: ErrorCode::NotFound, message, .. }) => {
                    // Use Docker's error message, plus the names that the daemon suggests.
                    let hint = message.strip_prefix(&format!("task {name} not found"));
                    let hint = hint.unwrap_or_default();
                    return Err(CliError::Refused(format!(
                        "no such task or service: {name}{hint}"
                    )));
                }
                Err(error) => return Err(error),
            }
        }
        Err(error) => return Err(error),
    };
    // For a single task with a TTY, imply `--raw`. One task needs no line prefix, and the log
    // command that `shoal requests` suggests must work unchanged.
    args.raw |= spec.container_spec.tty && args.task.is_some();
    if spec.container_spec.tty && !args.raw {
        return Err(CliError::refused("tty service logs only supported with --raw"));
    }
    let call = |query: &LogsQuery| client.v1(endpoint, &[name]).query(query).raw();
    let mut column = Column::default();
    let first = LogsQuery { task: args.task.clone(), ..query(&args.logs, args.grep.clone())? };
    print_logs(client, &call, &args.logs, first, &mut |line| {
        let details =
            if args.details { details(line, args.raw, &service_id) } else { String::new() };
        if args.raw {
            return details;
        }
        let id = match (args.no_task_ids, args.no_trunc) {
            (true, _) => String::new(),
            (false, true) => format!(".{}", line.task_id),
            (false, false) => format!(".{}", short_id(&line.task_id)),
        };
        let (service, node) = if args.no_resolve {
            (&service_id, &line.node_id)
        } else {
            (&line.service, &line.node)
        };
        column.pad(format!("{service}.{}{id}@{node}", place(line))) + &details
    })
    .await
}

pub(super) async fn of_stack(
    client: &Client,
    stack: &str,
    flags: &LogFlags,
    grep: Option<String>,
) -> Result<()> {
    let call = |query: &LogsQuery| client.v1(&STACK_LOGS, &[stack]).query(query).raw();
    let mut column = Column::default();
    let mut head =
        |line: &LogLine| column.pad(format!("{}.{}@{}", line.service, place(line), line.node));
    print_logs(client, &call, flags, query(flags, grep)?, &mut head).await
}

fn query(flags: &LogFlags, grep: Option<String>) -> Result<LogsQuery> {
    let since = parse::time("--since", flags.since.as_deref())?;
    let until = parse::time("--until", flags.until.as_deref())?;
    // As in Docker, anything but a count means all lines.
    Ok(LogsQuery {
        since,
        until,
        tail: flags.tail.parse().ok(),
        follow: flags.follow,
        grep,
        task: None,
    })
}

/// `head` formats the text between a line's timestamp and its message.
async fn print_logs(
    client: &Client,
    call: &dyn Fn(&LogsQuery) -> Call,
    flags: &LogFlags,
    mut first: LogsQuery,
    head: &mut dyn FnMut(&LogLine) -> String,
) -> Result<()> {
    let mut print = |line: &LogLine| -> Result<()> {
        let time = if flags.timestamps { format!("{} ", line.time) } else { String::new() };
        let text = format!("{time}{}{}", head(line), line.text);
        write_out(text.as_bytes(), line.stream == LogStream::Stderr)
    };
    let mut tail = LogTail::new(first.tail.unwrap_or_default());
    // Apply `--tail` to the lines of all tasks together, except when invoked as `docker`. Docker's
    // client shows that many lines for each task.
    if let Some(count) = first.tail.filter(|count| *count > 0 && program_name() != "docker") {
        let past = call(&LogsQuery { follow: false, ..first.clone() });
        let mut keep = |line: LogLine| -> Result<()> {
            tail.push(line);
            Ok(())
        };
        let outcome = read_lines(past, flags, &mut keep).await;
        tail.take().iter().try_for_each(&mut print)?;
        // With `--follow` the request is repeated anyway, so a persistent error will be reported
        // then.
        if !flags.follow {
            return outcome;
        }
        first.tail = Some(count.saturating_add(CATCH_UP_LINES));
    }
    let mut bookmark = Bookmark::default();
    let mut attempt = async || {
        let mut query = first.clone();
        bookmark.open(SystemTime::now().into(), &mut query.since, &mut query.tail);
        let mut print_if_new = |line: LogLine| {
            let is_new = tail.precedes(&line) && bookmark.is_new(source(&line), &line.time);
            if is_new { print(&line) } else { Ok(()) }
        };
        read_lines(call(&query), flags, &mut print_if_new).await
    };
    if flags.follow { resuming(client, attempt).await } else { attempt().await }
}

async fn read_lines(
    call: Call,
    flags: &LogFlags,
    take: &mut dyn FnMut(LogLine) -> Result<()>,
) -> Result<()> {
    let mut lines = call.json_lines().await?;
    let mut is_complete = true;
    while let Some(line) = lines.next().await.transpose()? {
        match line {
            LogsLine::Line(line) => take(line)?,
            LogsLine::Silent(silent) => {
                eprintln!("error from node {}: {}", silent.node, silent.error);
                is_complete = false;
            }
        }
    }
    // With `--follow`, the missing lines arrive once their node is reachable again.
    if !is_complete && !flags.follow {
        return Err(CliError::refused("the logs are incomplete, because a node did not respond"));
    }
    Ok(())
}

fn source(line: &LogLine) -> String {
    format!("{} {:?}", line.task_id, line.stream)
}

/// The column of task names, padded to the widest name so far.
#[derive(Default)]
struct Column(usize);

impl Column {
    fn pad(&mut self, name: String) -> String {
        self.0 = self.0.max(name.chars().count());
        format!("{name:width$}    | ", width = self.0)
    }
}

/// Returns the slot of the task that wrote the line, or its node id if the service is global.
fn place(line: &LogLine) -> String {
    if line.slot == 0 { line.node_id.clone() } else { line.slot.to_string() }
}

/// Formats the attributes that the log options select. As in Docker, a raw line lists its origin
/// first, and everything is escaped.
fn details(line: &LogLine, is_raw: bool, service_id: &str) -> String {
    let own = line.attributes.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    if !is_raw {
        return Vec::from_iter(own.map(|(key, value)| format!("{key}={value}"))).join(",") + " ";
    }
    let origin = [
        ("com.docker.swarm.node.id", line.node_id.as_str()),
        ("com.docker.swarm.service.id", service_id),
        ("com.docker.swarm.task.id", line.task_id.as_str()),
    ];
    let mut escaped = form_urlencoded::Serializer::new(String::new());
    escaped.extend_pairs(origin).extend_pairs(own).finish().replace('&', ",") + " "
}
