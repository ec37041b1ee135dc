//! `shoal service history|diff|rollout|runs|run-now`

use crate::args::service::{HistoryArgs, RolloutCommand, WaitArgs};
use crate::client::{Call, Client, escaped};
use crate::commands::converge::{self, Goal};
use crate::commands::{print, tasks, until_interrupted};
use crate::error::{CliError, Result};
use crate::json::{items, text};
use crate::local_time;
use crate::render::list::{self, Column, ListStyle};
use crate::render::{human, plan};
use hyper::Method;
use serde_json::{Value, json};
use std::time::Duration;

const VERSION_COLUMNS: &[Column] = &[
    ("VERSION", "Version"),
    ("CREATED", "CreatedAt"),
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

/// Between two looks at a run that is waited for.
const RUN_POLL_PERIOD: Duration = Duration::from_millis(250);

fn call(client: &Client, method: Method, service: &str, what: &str) -> Call {
    client.own(method, &format!("/services/{}/{what}", escaped(service)))
}

fn time(value: &Value) -> Option<String> {
    human::parse(text(value)).map(|at| local_time::rfc3339(at, false))
}

fn print_table(rows: Vec<Value>, columns: &[Column], args: &HistoryArgs) -> Result<()> {
    let style = ListStyle { format: args.format.as_deref(), quiet: None };
    print(&list::render(&list::rows(rows.into_iter()), columns, &[], &style)?)
}

pub(super) async fn history(client: &Client, args: &HistoryArgs) -> Result<()> {
    let versions: Value = call(client, Method::GET, &args.service, "history").json().await?;
    let rows = items(&versions).iter().map(|version| {
        let image = text(&version["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"]);
        let changed: Vec<_> = items(&version["Changes"]).iter().map(plan::field).collect();
        json!({
            "Version": version["Version"],
            "CreatedAt": time(&version["CreatedAt"]),
            "Rollout": version["Rollout"],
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
    let asked = call(client, Method::GET, service, "diff").query(&[("from", from), ("to", to)]);
    let changes: Value = asked.json().await?;
    print(&items(&changes).iter().map(|change| plan::change(change) + "\n").collect::<String>())
}

pub(super) async fn dispatch(client: &Client, command: RolloutCommand) -> Result<()> {
    match command {
        RolloutCommand::Pause { service } => {
            steer(client, &WaitArgs { detach: true, quiet: true, service }, "pause", None).await
        }
        RolloutCommand::Resume(args) => steer(client, &args, "resume", None).await,
        RolloutCommand::Abort(args) => steer(client, &args, "abort", None).await,
    }
}

pub(super) async fn steer(
    client: &Client,
    args: &WaitArgs,
    action: &str,
    to: Option<u64>,
) -> Result<()> {
    let query = (("action", action), ("to", to));
    call(client, Method::POST, &args.service, "rollout").query(&query).send().await?;
    print(&format!("{}\n", args.service))?;
    if args.detach {
        return Ok(());
    }
    let service: Value = client.get(&["services", &args.service]).json().await?;
    let rolls_back = text(&service["UpdateStatus"]["State"]).starts_with("rollback");
    let goal = if rolls_back { Goal::Rollback } else { Goal::NewSpec };
    converge::wait(client, &args.service, goal, args.quiet).await
}

pub(super) async fn runs(client: &Client, args: &HistoryArgs) -> Result<()> {
    let runs: Value = call(client, Method::GET, &args.service, "runs").json().await?;
    let rows = items(&runs["Runs"]).iter().map(|run| {
        let span = human::parse(text(&run["StartedAt"])).zip(human::parse(text(&run["EndedAt"])));
        json!({
            "Run": run["Run"],
            "Due": time(&run["Due"]),
            "Trigger": if run["Manual"] == true { "user" } else { "schedule" },
            "State": run["State"],
            "Duration": span.map(|(start, end)| format!("{:.1?}", end.since(start))),
        })
    });
    let next = time(&runs["Next"])
        .map(|due| json!({ "Run": "", "Due": due, "Trigger": "schedule", "State": "next", "Duration": "" }));
    print_table(rows.chain(next).collect(), RUN_COLUMNS, args)
}

pub(super) async fn run_now(client: &Client, service: &str, detach: bool) -> Result<()> {
    let made: Value = call(client, Method::POST, service, "runs").json().await?;
    let number = &made["Run"];
    print(&format!("{number}\n"))?;
    if detach {
        return Ok(());
    }
    until_interrupted(async {
        loop {
            let runs: Value = call(client, Method::GET, service, "runs").json().await?;
            let run = items(&runs["Runs"]).iter().find(|run| run["Run"] == *number);
            match run.map_or("forgotten", |run| text(&run["State"])) {
                "waiting" | "running" => tokio::time::sleep(RUN_POLL_PERIOD).await,
                "completed" => return Ok(()),
                state => {
                    return Err(CliError::NotConverged(format!(
                        "job {service}: run {number} ended as `{state}`: see `shoal svc ps {service}`"
                    )));
                }
            }
        }
    })
    .await
}
