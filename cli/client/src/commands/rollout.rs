//! `shoal service history|diff|rollout|runs|run-now`

use crate::args::service::{HistoryArgs, RolloutCommand, WaitArgs};
use crate::client::Client;
use crate::commands::converge::{self, Awaited, Goal};
use crate::commands::reasons::describe_failure;
use crate::commands::{print, tasks, until_interrupted};
use crate::error::{CliError, Result};
use crate::local_time;
use crate::render::list::{self, Column, ListStyle};
use crate::render::{human, plan};
use crate::wait::{Changes, Look, retry, wait_until};
use serde_json::{Value, json};
use shoal_wire::docker::service::{Service, UpdateState};
use shoal_wire::docker::settings::AS_FIELDS;
use shoal_wire::v1::progress::TaskFailure;
use shoal_wire::v1::service::{
    DIFF, DiffQuery, HISTORY, RUN_NOW, RUNS, Run, RunState, STEER, SteerAction, SteerQuery,
};
use shoal_wire::v1::word;
use std::collections::HashMap;
use std::io::IsTerminal as _;

const VERSION_COLUMNS: &[Column] = &[
    ("VERSION", "Version"),
    ("CREATED", "CreatedAt"),
    ("AUTHOR", "Author"),
    ("ROLLOUT", "Rollout"),
    ("IMAGE", "Image"),
    ("CHANGED", "Changed"),
];
const RUN_COLUMNS: &[Column] = &[
    ("RUN", "Run"),
    ("DUE", "Due"),
    ("TRIGGER", "Trigger"),
    ("STATE", "State"),
    ("DURATION", "Duration"),
];

fn time(text: &str) -> Option<String> {
    human::parse(text).map(|at| local_time::rfc3339(at, false))
}

fn print_table(rows: Vec<Value>, columns: &[Column], args: &HistoryArgs) -> Result<()> {
    let style = ListStyle { format: args.format.as_deref(), quiet: None };
    print(&list::render(&list::rows(rows.into_iter()), columns, &[], &style)?)
}

pub(super) async fn history(client: &Client, args: &HistoryArgs) -> Result<()> {
    let versions = client.v1(&HISTORY, &[&args.service]).send().await?;
    let rows = versions.iter().map(|version| {
        let image = &version.spec.task_template.container_spec.image;
        let changed: Vec<_> = version.changes.iter().flatten().map(plan::field).collect();
        json!({
            "Version": version.version,
            "CreatedAt": time(&version.created_at),
            "Author": version.author.as_deref().unwrap_or("-"),
            "Rollout": version.rollout,
            "Image": tasks::without_digest(image),
            "Changed": changed.join(", "),
        })
    });
    print_table(rows.collect(), VERSION_COLUMNS, args)
}

pub(super) async fn diff(
    client: &Client,
    service: &str,
    from: Option<u64>,
    to: Option<u64>,
) -> Result<()> {
    let changes = client.v1(&DIFF, &[service]).query(&DiffQuery { from, to }).send().await?;
    print(&changes.iter().map(|change| plan::change(change) + "\n").collect::<String>())
}

pub(super) async fn dispatch(client: &Client, command: RolloutCommand) -> Result<()> {
    match command {
        RolloutCommand::Pause { service } => {
            steer(
                client,
                &WaitArgs { detach: true, quiet: true, service },
                SteerAction::Pause,
                None,
            )
            .await
        }
        RolloutCommand::Resume(args) => steer(client, &args, SteerAction::Resume, None).await,
        RolloutCommand::Promote(args) => steer(client, &args, SteerAction::Promote, None).await,
        RolloutCommand::Abort(args) => steer(client, &args, SteerAction::Abort, None).await,
    }
}

pub(super) async fn steer(
    client: &Client,
    args: &WaitArgs,
    action: SteerAction,
    to: Option<u64>,
) -> Result<()> {
    let read = client.get(&["services", &args.service]).query(&[(AS_FIELDS, true)]);
    let before: Option<Service> = if args.detach { None } else { Some(read.json().await?) };
    client.v1(&STEER, &[&args.service]).query(&SteerQuery { action, to }).send().await?;
    print(&format!("{}\n", args.service))?;
    let Some(before) = before else { return Ok(()) };
    let awaited = match (action, before.update_status.as_ref().map(|status| status.state)) {
        (SteerAction::Abort | SteerAction::Rollback, _) => {
            Awaited::change_of(&before, Goal::Rollback)
        }
        (_, Some(UpdateState::RollbackStarted | UpdateState::RollbackPaused)) => {
            Awaited::update_of(&before, Goal::Rollback)
        }
        _ => Awaited::update_of(&before, Goal::NewSpec),
    };
    converge::wait(client, &args.service, awaited, args.quiet).await
}

/// Formats how long a job's run took. Returns `None` if the run has not ended.
fn duration(run: &Run) -> Option<String> {
    let [start, end] = [&run.started_at, &run.ended_at].map(|at| human::parse(at.as_ref()?));
    Some(format!("{:.1?}", end?.since(start?)))
}

pub(super) async fn runs(client: &Client, args: &HistoryArgs) -> Result<()> {
    let runs = client.v1(&RUNS, &[&args.service]).send().await?;
    let rows = runs.runs.iter().map(|run| {
        json!({
            "Run": run.run,
            "Due": time(&run.due),
            "Trigger": if run.manual { "user" } else { "schedule" },
            "State": run.state,
            "Duration": duration(run),
        })
    });
    let next = runs.next.as_deref().and_then(time)
        .map(|due| json!({ "Run": "", "Due": due, "Trigger": "schedule", "State": "next", "Duration": "" }));
    print_table(rows.chain(next).collect(), RUN_COLUMNS, args)
}

/// Describes how the job's newest task failed, with the tail of its log. Empty if it has not
/// failed.
async fn last_words(client: &Client, service: &str) -> Result<String> {
    let filters = HashMap::from([("service".to_owned(), vec![service.to_owned()])]);
    let all = tasks::fetch(client, &filters).await?;
    let newest = all.into_iter().max_by_key(|task| human::parse(&task.created_at));
    let Some(task) = newest.filter(|task| !task.status.err.is_empty()) else {
        return Ok(String::new());
    };
    let failure = TaskFailure {
        task_id: task.id,
        error: task.status.err,
        tty: task.spec.container_spec.tty,
        ..TaskFailure::default()
    };
    Ok(format!("{} {}", task.name, describe_failure(client, &failure).await))
}

pub(super) async fn run_now(client: &Client, service: &str, detach: bool) -> Result<()> {
    let number = client.v1(&RUN_NOW, &[service]).send().await?.run.unwrap_or_default();
    // If the output is not a terminal, print the bare run number for scripts to read.
    if !std::io::stdout().is_terminal() {
        print(&format!("{number}\n"))?;
    }
    let log = format!("`shoal svc logs {service}` shows what it has printed");
    if detach {
        eprintln!(
            "Run {number} of `{service}` is starting. `shoal svc runs {service}` shows how it ends, and {log}."
        );
        return Ok(());
    }
    eprintln!("Run {number} of `{service}` is starting. Waiting for it to finish.");
    until_interrupted(async {
        let changes = Changes::watch(client, "service,task", Some(service)).await;
        wait_until(changes, async || {
            let runs = retry(client, || client.v1(&RUNS, &[service]).send()).await?.runs;
            let run = runs.iter().find(|run| run.run == number);
            match run.map(|run| run.state) {
                Some(RunState::Waiting | RunState::Running) => Ok(Look::Pending),
                Some(RunState::Completed) => {
                    let took = run.and_then(duration).map(|it| format!(" in {it}"));
                    eprintln!("Run {number} has completed{}. {log}.", took.unwrap_or_default());
                    Ok(Look::Done(()))
                }
                state => {
                    eprint!("{}", last_words(client, service).await.unwrap_or_default());
                    let state = state.as_ref().map_or_else(|| "forgotten".to_owned(), word);
                    Err(CliError::NotConverged(format!(
                        "job {service}: run {number} ended as `{state}`\n{log}."
                    )))
                }
            }
        })
        .await
    })
    .await
}
