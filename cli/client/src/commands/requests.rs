//! `shoal requests`: the failed and very slow requests, their reasons, and the commands that show
//! their logs.

use crate::args::GlobalFlags;
use crate::args::requests::RequestsArgs;
use crate::client::{Client, protocol};
use crate::commands::print;
use crate::connection::{context, current_context};
use crate::error::{CliError, Result};
use crate::local_time;
use crate::render::{human, list};
use crate::spec::parse;
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::failed_requests::{
    FAILED_REQUESTS, FailedRequest, FailedRequests, FailureKind, RequestGroup, RequestsQuery,
};
use std::cmp::Reverse;

const ROWS_MAX: usize = 50;
/// Maximum number of rows with a 4xx status. Scanners cause many of them, and they must not push
/// the failures off the screen.
const REFUSED_ROWS_MAX: usize = 5;
/// The maximum width of a request's host and path in the table. Any client can choose a path, and
/// one long path would widen every row.
const TARGET_CHARS_MAX: usize = 60;

/// A request, and its group.
type Row<'a> = (&'a RequestGroup, &'a FailedRequest);

/// Runs `shoal requests`. `here` is the stack of the project in the working directory, if any.
pub(super) async fn requests(
    client: &Client,
    args: RequestsArgs,
    here: Option<&str>,
) -> Result<()> {
    let RequestsArgs { service, stack, route, path, status, id, since, until, format } = args;
    let since = parse::time("--since", since.as_deref())?;
    let until = parse::time("--until", until.as_deref())?;
    let is_grouped = path.is_none();
    let examples = Some(if is_grouped && format.is_none() { 1 } else { usize::MAX });
    let query = RequestsQuery { stack, service, route, path, status, id, since, until, examples };
    let found = fetch(client, &query, here).await?;
    for node in &found.silent_nodes {
        eprintln!(
            "WARNING: the requests handled by node `{}` are missing: {}",
            node.node, node.error
        );
    }
    if format.is_some() {
        return print(&(serde_json::to_string(&found).map_err(protocol)? + "\n"));
    }
    let mut rows: Vec<Row<'_>> = Vec::new();
    for group in &found.groups {
        rows.extend(group.requests.iter().map(|request| (group, request)));
    }
    rows.sort_by_key(|&(group, request)| (group.kind, Reverse(request.time.as_str())));
    let program = program(client);
    match (rows.first(), &query.id) {
        (None, Some(id)) => Err(CliError::Refused(format!(
            "request `{id}` not found: only failed and very slow requests are kept, for a week, \
             and during a burst only a sample"
        ))),
        (None, None) => print("No failed or very slow request was found.\n"),
        (Some(row), Some(_)) => print(&details(*row, &program)),
        (Some(first), None) => {
            let is_overview = is_grouped && query.status.is_none();
            let is_main = |row: &&Row<'_>| !is_overview || row.0.kind != FailureKind::Refused;
            let space = ROWS_MAX.min(rows.iter().filter(is_main).count() + REFUSED_ROWS_MAX);
            let (shown, rest) = rows.split_at(space.min(rows.len()));
            print(&table(shown, is_grouped))?;
            if !rest.is_empty() {
                eprintln!("… and {} more: use --status, --until or --format json", rest.len());
            }
            if found.left_out > 0 {
                eprintln!(
                    "Requests during a burst that were counted but not stored: {}",
                    found.left_out
                );
            }
            if let Some(command) = log_command(*first, &program) {
                eprintln!("\nTo see the log for the first row: {command}");
            }
            eprintln!("To see one request and its log: {program} requests --id ID");
            Ok(())
        }
    }
}

async fn fetch(
    client: &Client,
    query: &RequestsQuery,
    here: Option<&str>,
) -> Result<FailedRequests> {
    let subjects = [&query.stack, &query.service, &query.route, &query.id];
    if let Some(stack) = here.filter(|_| subjects.iter().all(|it| it.is_none())) {
        let own = RequestsQuery { stack: Some(stack.to_owned()), ..query.clone() };
        match client.v1(&FAILED_REQUESTS, &[]).query(&own).send().await {
            // If the directory's stack does not exist, fall back to the unfiltered query. The
            // project may have been deployed under another name.
            Err(CliError::Daemon { code: ErrorCode::NotFound, .. }) => {}
            found => {
                return found
                    .inspect(|_| eprintln!("Stack {stack}, from this directory's project"));
            }
        }
    }
    client.v1(&FAILED_REQUESTS, &[]).query(query).send().await
}

/// Returns the start of a command line that addresses the same cluster.
fn program(client: &Client) -> String {
    let name = &client.context;
    if name == context::DEFAULT || *name == current_context(&GlobalFlags::default()) {
        return "shoal".to_owned();
    }
    format!("shoal --context {name}")
}

/// Formats the requests as a table. If `is_grouped`, each row shows the newest request of its
/// group.
fn table(rows: &[Row<'_>], is_grouped: bool) -> String {
    let (when, what) = if is_grouped { ("LAST", "COUNT") } else { ("TIME", "TASK") };
    let head = [when, what, "REQUEST", "STATUS", "TOOK", "RELEASE", "ID", "REASON"];
    let mut cells = vec![head.map(str::to_owned).to_vec()];
    for (group, request) in rows {
        let path = if is_grouped { &group.path } else { &request.path };
        cells.push(vec![
            local(&request.time),
            if is_grouped { group.count.to_string() } else { or_dash(request.task.as_ref()) },
            human::ellipsis(&target(group, path.as_deref()), TARGET_CHARS_MAX),
            or_dash(group.status),
            took(request),
            or_dash(request.release),
            request.id.clone(),
            group.reason.clone(),
        ]);
    }
    list::aligned(cells, 0)
}

fn details((group, request): Row<'_>, program: &str) -> String {
    let fields = [
        ("Request:", target(group, request.path.as_deref())),
        ("Time:", local(&request.time)),
        ("Status:", or_dash(group.status)),
        ("Took:", took(request)),
        ("Reason:", group.reason.clone()),
        ("Service:", group.service.clone()),
        ("Release:", or_dash(request.release)),
        ("Task:", or_dash(request.task.as_ref().or(request.task_id.as_ref()))),
        ("Ingress:", request.node.clone()),
        ("Log:", or_dash(log_command((group, request), program))),
    ];
    list::aligned(fields.map(|(name, value)| vec![name.to_owned(), value]).into(), 0)
}

/// The command that shows the logs around a failed request. It contains nothing that a client has
/// chosen, so it is safe to paste.
fn log_command((group, request): Row<'_>, program: &str) -> Option<String> {
    let span = request.log.as_ref()?;
    let (since, until) = (local(&span.since), local(&span.until));
    let task = request.task_id.as_ref().map(|id| format!(" --task {id}")).unwrap_or_default();
    Some(format!("{program} svc logs -t --since {since} --until {until}{task} {}", group.service))
}

/// Formats a request's method, host and path, such as `POST shop.example.com/order`.
fn target(group: &RequestGroup, path: Option<&str>) -> String {
    let RequestGroup { method, route, .. } = group;
    match path {
        Some(path) => format!("{method} {}{path}", route.split('/').next().unwrap_or_default()),
        None => format!("{method} {route} (path hidden)"),
    }
}

fn local(time: &str) -> String {
    or_dash(human::parse(time).map(|time| local_time::rfc3339(time, false)))
}

fn took(request: &FailedRequest) -> String {
    human::milliseconds(request.duration_ms)
}

fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}
