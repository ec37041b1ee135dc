//! `shoal alert …`: the receivers of alerts, and silences.

use crate::args::alert::{AddArgs, AlertCommand, SilenceArgs, TableArgs};
use crate::client::Client;
use crate::commands::{for_each, print, short_id};
use crate::error::{CliError, Result};
use crate::render::human;
use crate::render::list::{self, Column, ListStyle};
use serde_json::json;
use shoal_model::Timestamp;
use shoal_wire::v1::alert::{
    ADD_RECEIVER, ADD_SILENCE, NewReceiver, NewSilence, RECEIVERS, REMOVE_RECEIVER, REMOVE_SILENCE,
    ReceiverType, SILENCES, TEST_RECEIVER,
};
use std::time::SystemTime;

const RECEIVER_COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("TYPE", "Type"),
    ("SERVER", "Server"),
    ("SEVERITY", "Severity"),
    ("STATE", "State"),
    ("QUEUED", "Queued"),
    ("LAST ALERT", "LastAlert"),
];

const SILENCE_COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("SUBJECT", "Subject"),
    ("KIND", "Kind"),
    ("UNTIL", "Until"),
    ("AUTHOR", "Author"),
    ("COMMENT", "Comment"),
];

pub(crate) async fn dispatch(client: &Client, command: AlertCommand) -> Result<()> {
    match command {
        AlertCommand::Add(args) => add(client, args).await,
        AlertCommand::Ls(args) => ls(client, &args).await,
        AlertCommand::Rm { names } => {
            for_each(&names, async |name| {
                client.v1(&REMOVE_RECEIVER, &[name]).send().await?;
                print(&format!("{name}\n"))
            })
            .await
        }
        AlertCommand::Test { names } => test(client, names).await,
        AlertCommand::Silence(SilenceArgs { subject, kind, all, seconds, comment }) => {
            let subject = subject.filter(|_| !all);
            let new = NewSilence { kind, subject, seconds, comment: comment.unwrap_or_default() };
            print(&(client.v1(&ADD_SILENCE, &[]).body(&new).send().await?.id + "\n"))
        }
        AlertCommand::Silences(args) => silences(client, &args).await,
        AlertCommand::Unsilence { ids } => {
            for_each(&ids, async |id| {
                client.v1(&REMOVE_SILENCE, &[id]).send().await?;
                print(&format!("{id}\n"))
            })
            .await
        }
    }
}

async fn add(client: &Client, args: AddArgs) -> Result<()> {
    let AddArgs { mut url, name, kind, cluster, severity, wait, interval, quotes } = args;
    if url == "-" {
        url.clear();
        std::io::stdin().read_line(&mut url).map_err(CliError::io("read standard input"))?;
    }
    let new = NewReceiver {
        url: url.trim().to_owned(),
        name,
        r#type: kind,
        cluster,
        severity,
        wait_seconds: wait,
        interval_seconds: interval,
        quotes,
    };
    let added = client.v1(&ADD_RECEIVER, &[]).body(&new).send().await?;
    let name = added.name;
    let kind = added.r#type;
    eprintln!("Added the receiver `{name}` of type {kind}. Try it: shoal alert test {name}");
    if kind != ReceiverType::Webhook {
        return Ok(());
    }
    eprintln!("This key signs its requests, and is not shown again:");
    print(&(added.key + "\n"))
}

async fn test(client: &Client, mut names: Vec<String>) -> Result<()> {
    if names.is_empty() {
        names.extend(client.v1(&RECEIVERS, &[]).send().await?.into_iter().map(|it| it.name));
    }
    if names.is_empty() {
        return Err(CliError::refused("there is no receiver: add one with `shoal alert add URL`"));
    }
    for_each(&names, async |name| {
        client.v1(&TEST_RECEIVER, &[name]).send().await?;
        eprintln!(
            "The receiver `{name}` has accepted a test message. Check that it has reached you."
        );
        print(&format!("{name}\n"))
    })
    .await
}

async fn ls(client: &Client, args: &TableArgs) -> Result<()> {
    let all = client.v1(&RECEIVERS, &[]).send().await?;
    let now = Timestamp::from(SystemTime::now());
    let rows = list::rows(all.iter().map(|one| {
        let delivered_at = one.delivered_at.as_deref().and_then(human::parse);
        json!({
            "Name": one.name,
            "Type": one.r#type,
            "Server": one.server,
            "Severity": one.severity.map_or("", |it| it.as_str()),
            "State": if one.problem.is_some() { "failing" } else { "ok" },
            "Queued": one.queued,
            "LastAlert": delivered_at.map(|at| human::since(at, now) + " ago").unwrap_or_default(),
            "Problem": one.problem.as_deref().unwrap_or_default(),
        })
    }));
    print(&list::render(&rows, RECEIVER_COLUMNS, &[], &style(args, "Name"))?)?;
    for one in all.iter().filter(|_| args.format.is_none() && !args.quiet) {
        one.problem.iter().for_each(|problem| eprintln!("receiver `{}`: {problem}", one.name));
    }
    Ok(())
}

async fn silences(client: &Client, args: &TableArgs) -> Result<()> {
    let all = client.v1(&SILENCES, &[]).send().await?;
    let rows = list::rows(all.iter().map(|one| {
        let until = human::parse(&one.until).map(|at| Timestamp::from_seconds(at.seconds()));
        json!({
            "ID": short_id(&one.id),
            "Subject": one.subject.as_deref().unwrap_or("*"),
            "Kind": one.kind.as_deref().unwrap_or("*"),
            "Until": until.map(crate::local_time::absolute).unwrap_or_default(),
            "Author": one.author.as_deref().unwrap_or_default(),
            "Comment": one.comment,
        })
    }));
    print(&list::render(&rows, SILENCE_COLUMNS, &[], &style(args, "ID"))?)
}

fn style<'a>(args: &'a TableArgs, id: &'static str) -> ListStyle<'a> {
    ListStyle { format: args.format.as_deref(), quiet: args.quiet.then_some(id) }
}
