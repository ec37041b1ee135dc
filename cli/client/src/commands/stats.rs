//! `stats` and `top`, for containers and for the whole cluster.

use crate::args::container::{StatsArgs, TopArgs};
use crate::client::Client;
use crate::commands::{CALLS_AT_ONCE_MAX, draw, print};
use crate::connection::config;
use crate::error::{CliError, Result};
use crate::escaping::for_terminal;
use crate::render::list::{self, ListStyle};
use crate::render::usage::{self, NodeUsage, Sample};
use futures_util::{StreamExt, stream};
use shoal_wire::docker::container::{ContainerSummary, Top};
use shoal_wire::docker::stats::Stats;
use shoal_wire::v1::ErrorCode;
use shoal_wire::v1::usage::USAGE;
use std::io::IsTerminal;
use std::time::Duration;

/// Time between two readings.
const PERIOD: Duration = Duration::from_secs(1);
/// Minimum column width of a process list, as in Docker.
const PROCESS_COLUMN_WIDTH: usize = 20;

pub(crate) async fn stats(client: &Client, args: StatsArgs) -> Result<()> {
    let mut columns = usage::COLUMNS.to_vec();
    if args.cluster {
        columns.insert(2, ("NODE", "Node"));
    }
    let format = args.format.as_deref().or(config::setting("statsFormat").as_str());
    let show = |nodes: &[NodeUsage]| {
        let rows = usage::container_rows(nodes, args.no_trunc);
        redraw(
            &list::render(&rows, &columns, &[], &ListStyle { format, quiet: None })?,
            args.no_stream,
        )?;
        for node in nodes {
            let Some(error) = &node.error else { continue };
            eprintln!("WARNING: the containers of `{}` are missing: {error}", node.name);
        }
        Ok(())
    };
    watch(client, (!args.cluster).then_some(&args), args.no_stream, &show).await
}

pub(crate) async fn top(client: &Client, args: TopArgs) -> Result<()> {
    let Some((name, options)) = args.words.split_first() else {
        let show = |nodes: &[NodeUsage]| redraw(&usage::overview(nodes), args.no_stream);
        return watch(client, None, args.no_stream, &show).await;
    };
    let query = [("ps_args", (!options.is_empty()).then(|| options.join(" ")))];
    let found: Top = client.get(&["containers", name, "top"]).query(&query).json().await?;
    let cells = [found.titles].into_iter().chain(found.processes).collect();
    print(&list::aligned(cells, PROCESS_COLUMN_WIDTH))
}

/// Shows stats for the `local` containers, or else for the cluster, starting with the second
/// sample.
async fn watch(
    client: &Client,
    local: Option<&StatsArgs>,
    once: bool,
    show: &dyn Fn(&[NodeUsage]) -> Result<()>,
) -> Result<()> {
    let mut before: Option<Vec<NodeUsage>> = None;
    loop {
        let next = tokio::time::sleep(PERIOD);
        let mut nodes = match local {
            Some(args) => vec![read_local(client, args, before.is_none()).await?],
            None => client.v1(&USAGE, &[]).send().await?.into_iter().map(Into::into).collect(),
        };
        if let Some(before) = &before {
            usage::compare(&mut nodes, before);
            show(&nodes)?;
            if once {
                return Ok(());
            }
        }
        before = Some(nodes);
        next.await;
    }
}

async fn read_local(client: &Client, args: &StatsArgs, first: bool) -> Result<NodeUsage> {
    let mut names = args.names.clone();
    if names.is_empty() {
        let all: Vec<ContainerSummary> =
            client.get(&["containers", "json"]).query(&[("all", args.all)]).json().await?;
        names.extend(all.into_iter().map(|one| one.id));
    }
    let query = [("stream", false), ("one-shot", true)];
    let calls = names.iter().map(async |name| {
        let stats: Stats = client.get(&["containers", name, "stats"]).query(&query).json().await?;
        Ok(Sample::from_stats(name, &stats))
    });
    let mut answers = stream::iter(calls).buffered(CALLS_AT_ONCE_MAX);
    let mut node = NodeUsage::default();
    while let Some(answer) = answers.next().await {
        match answer {
            // The container has stopped or was removed in the meantime.
            Err(CliError::Daemon { code: ErrorCode::NotFound | ErrorCode::Conflict, .. })
                if !first || args.names.is_empty() => {}
            answer => node.containers.push(answer?),
        }
    }
    Ok(node)
}

/// On a terminal each table is written over the last one.
fn redraw(table: &str, once: bool) -> Result<()> {
    if once || !std::io::stdout().is_terminal() {
        return print(table);
    }
    draw(&format!("\x1b[H{}\x1b[J", for_terminal(table).replace('\n', "\x1b[K\n")))
}
