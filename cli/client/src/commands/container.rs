//! Commands on existing containers.

use crate::archive;
use crate::args::container::{Names, PsArgs, RmArgs, UpdateArgs};
use crate::client::{Call, Client};
use crate::commands::{CALLS_AT_ONCE_MAX, filters, for_each, print, style};
use crate::error::{CliError, Result};
use crate::render::{containers, human, list};
use crate::spec;
use futures_util::{StreamExt, stream};
use hyper::StatusCode;
use shoal_wire::docker::container::{Change, ContainerInspect, ContainerSummary, WaitResponse};
use shoal_wire::docker::value::Updated;
use shoal_wire::v1::ErrorCode;
use std::path::PathBuf;
use std::time::SystemTime;

pub(crate) async fn ps(client: &Client, args: PsArgs) -> Result<()> {
    let raw = containers::raw_format(args.list.quiet, args.size);
    let mut style = style(&args.list, "psFormat", "ID");
    let is_raw = style.format == Some("raw");
    if args.list.quiet && style.format.take().is_some() {
        eprintln!("WARNING: Ignoring custom format, because both --format and --quiet are set.");
    }
    if is_raw {
        style.format = Some(&raw);
    }
    let last = args.last.filter(|last| *last > 0).or(args.latest.then_some(1));
    let query = (
        ("all", args.all || last.is_some()),
        ("limit", last),
        ("size", args.size || style.format.is_some_and(|format| format.contains(".Size"))),
        ("filters", filters(&args.list.filters)?),
    );
    let found: Vec<ContainerSummary> =
        client.get(&["containers", "json"]).query(&query).json().await?;
    let now = SystemTime::now().into();
    let all_fields = style.format.is_some() || args.size;
    let rows = list::rows(
        found.iter().map(|one| containers::row(one, now, args.list.no_trunc, all_fields)),
    );
    let mut columns = containers::COLUMNS.to_vec();
    columns.extend(args.size.then_some(("SIZE", "Size")));
    print(&list::render(&rows, &columns, &[], &style)?)
}

/// `stop`, `restart`, `kill`, `pause` or `unpause`.
pub(crate) async fn post_each(
    client: &Client,
    names: Vec<String>,
    verb: &str,
    signal: Option<String>,
    seconds: Option<i32>,
) -> Result<()> {
    let query = (("signal", signal), ("t", seconds));
    let call = |name: &str| client.post(&["containers", name, verb]).query(&query);
    // Restarts run one at a time in the given order, because users restart a database before its
    // clients.
    call_each(&names, if verb == "restart" { 1 } else { CALLS_AT_ONCE_MAX }, false, &call).await
}

/// Makes a call for each container, and prints the names of the containers for which it succeeded,
/// in the given order.
async fn call_each(
    names: &[String],
    at_once: usize,
    may_be_gone: bool,
    call: &dyn Fn(&str) -> Call,
) -> Result<()> {
    let mut answers =
        stream::iter(names).map(|name| call(name).json::<Updated>()).buffered(at_once);
    for_each(names, async |name| match answers.next().await.transpose() {
        Err(CliError::Daemon { code: ErrorCode::NotFound, message, .. }) if may_be_gone => {
            eprintln!("{message}");
            Ok(())
        }
        answer => {
            print_warnings(&answer?.and_then(|answer| answer.warnings).unwrap_or_default());
            print(&format!("{name}\n"))
        }
    })
    .await
}

pub(crate) fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        eprintln!("WARNING: {warning}");
    }
}

pub(crate) async fn wait(client: &Client, args: Names) -> Result<()> {
    for_each(&args.names, async |name| {
        let code = exit_code(client, name, "not-running").await?.await?;
        print(&format!("{code}\n"))
    })
    .await
}

/// Returns once the daemon has started waiting for the container to meet `condition`. The inner
/// future resolves to the exit code.
pub(crate) async fn exit_code(
    client: &Client,
    name: &str,
    condition: &str,
) -> Result<impl Future<Output = Result<i64>> + use<>> {
    let call = client.post(&["containers", name, "wait"]).query(&[("condition", condition)]);
    let mut answers = call.json_lines::<WaitResponse>().await?;
    Ok(async move {
        let gone = || CliError::Protocol("the daemon exited before the container".to_owned());
        let answer = answers.next().await.ok_or_else(gone)??;
        match answer.error.map(|error| error.message).filter(|text| !text.is_empty()) {
            Some(message) => Err(CliError::daemon(StatusCode::INTERNAL_SERVER_ERROR, message)),
            None => Ok(answer.status_code),
        }
    })
}

pub(crate) async fn rm(client: &Client, args: RmArgs) -> Result<()> {
    let query = (("v", args.volumes), ("force", args.force), ("link", args.link));
    let call = |name: &str| client.delete(&["containers", name.trim_matches('/')]).query(&query);
    call_each(&args.names, CALLS_AT_ONCE_MAX, args.force, &call).await
}

pub(crate) async fn update(client: &Client, args: &UpdateArgs) -> Result<()> {
    let body = spec::container::update(args)?;
    let call = |name: &str| client.post(&["containers", name, "update"]).body(&body);
    call_each(&args.names, CALLS_AT_ONCE_MAX, false, &call).await
}

pub(crate) async fn rename(client: &Client, old: &str, new: &str) -> Result<()> {
    client.post(&["containers", old, "rename"]).query(&[("name", new)]).send().await
}

pub(crate) async fn export(client: &Client, name: &str, to: Option<PathBuf>) -> Result<()> {
    archive::download(client.get(&["containers", name, "export"]), to.as_deref()).await
}

pub(crate) async fn diff(client: &Client, name: &str) -> Result<()> {
    let changes: Vec<Change> = client.get(&["containers", name, "changes"]).json().await?;
    changes.iter().try_for_each(|change| {
        let kind = match change.kind {
            1 => 'A',
            2 => 'D',
            _ => 'C',
        };
        print(&format!("{kind} {}\n", change.path))
    })
}

pub(crate) async fn port(client: &Client, name: &str, wanted: Option<String>) -> Result<()> {
    let wanted = wanted.map(|port| if port.contains('/') { port } else { port + "/tcp" });
    let info = details(client, name).await?;
    let mut lines = Vec::new();
    for (port, bindings) in &info.network_settings.ports {
        let before = match &wanted {
            None => format!("{port} -> "),
            Some(wanted) if wanted == port => String::new(),
            Some(_) => continue,
        };
        lines.extend(
            bindings.iter().flatten().map(|one| {
                format!("{before}{}:{}\n", containers::host(&one.host_ip), one.host_port)
            }),
        );
    }
    if let Some(port) = wanted.filter(|_| lines.is_empty()) {
        return Err(CliError::Refused(format!("no public port '{port}' published for {name}")));
    }
    lines.sort_by_key(|line| human::natural_order(line));
    print(&lines.concat())
}

/// A container as `inspect` shows it.
pub(crate) async fn details(client: &Client, name: &str) -> Result<ContainerInspect> {
    client.get(&["containers", name, "json"]).json().await
}
