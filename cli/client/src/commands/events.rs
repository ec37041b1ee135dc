//! `shoal events`: the history of the cluster, or the events of one daemon as Docker has them.

use crate::args::system::EventsArgs;
use crate::client::{Client, protocol};
use crate::commands::bookmark::Bookmark;
use crate::commands::scope::are_local_events;
use crate::commands::{filters, print};
use crate::error::{CliError, Result};
use crate::local_time;
use crate::render::template::Format;
use crate::spec::parse;
use crate::wait::resuming;
use futures_util::StreamExt as _;
use serde_json::{Value, json};
use shoal_model::Timestamp;
use shoal_wire::docker::system::{Actor, Event};
use shoal_wire::v1::event::{self as v1, EVENTS, EventLine, EventsQuery};
use std::time::SystemTime;

pub(super) async fn events(client: &Client, args: EventsArgs) -> Result<()> {
    let format = args.format.as_deref().map(Format::parse).transpose()?;
    let is_local = are_local_events(&args);
    let EventsArgs { service, stack, node, important, .. } = args;
    let query = EventsQuery {
        tail: (args.since.is_none() && args.until.is_none()).then_some(0),
        since: parse::time("--since", args.since.as_deref())?,
        until: parse::time("--until", args.until.as_deref())?,
        follow: true,
        filters: filters(&args.filters)?.map(|it| json!(it).to_string()),
        service,
        stack,
        node,
        important,
    };
    if is_local {
        return local(client, query, format.as_ref()).await;
    }
    let mut bookmark = Bookmark::default();
    resuming(client, async || {
        of_cluster(client, query.clone(), format.as_ref(), &mut bookmark).await
    })
    .await
}

async fn of_cluster(
    client: &Client,
    mut query: EventsQuery,
    format: Option<&Format>,
    bookmark: &mut Bookmark,
) -> Result<()> {
    bookmark.open(SystemTime::now().into(), &mut query.since, &mut query.tail);
    let mut lines = client.v1(&EVENTS, &[]).query(&query).raw().json_lines().await?;
    let mut is_whole = false;
    while let Some(line) = lines.next().await.transpose()? {
        match line {
            EventLine::Event(event) if !bookmark.is_new(source(&event), &event.time) => {}
            // Print the event's description if it has one. A 0.1.0 daemon sends no descriptions.
            EventLine::Event(event) if format.is_none() && !event.text.is_empty() => {
                print(&sentence_line(&event))?;
            }
            EventLine::Event(event) => {
                let text = Value::from(event.text.as_str());
                let mut event = serde_json::to_value(as_dockers(*event)).map_err(protocol)?;
                event["Text"] = text;
                show(event, format)?;
            }
            EventLine::Silent(it) => {
                eprintln!("WARNING: the events of node `{}` are missing: {}", it.node, it.error);
            }
            EventLine::Synced => is_whole = true,
        }
    }
    is_whole
        .then_some(())
        .ok_or_else(|| CliError::Protocol("the event stream was interrupted".to_owned()))
}

/// Formats an event as a line: the time, what happened, and who requested it.
fn sentence_line(event: &v1::Event) -> String {
    let time = local_time::rfc3339(Timestamp::from_rfc3339(&event.time).unwrap_or_default(), false);
    let author = event.author.as_ref().map(|author| format!(" (by {author})"));
    format!("{time}  {}{}\n", event.text, author.unwrap_or_default())
}

/// Identifies the source whose clock produced the event's timestamp.
fn source(event: &v1::Event) -> String {
    format!("{} {}", event.scope, event.node_id.as_deref().unwrap_or_default())
}

async fn local(client: &Client, query: EventsQuery, format: Option<&Format>) -> Result<()> {
    let query = (("since", query.since), ("until", query.until), ("filters", query.filters));
    let mut events = client.get(&["events"]).query(&query).json_lines().await?;
    while let Some(event) = events.next().await.transpose()? {
        show(event, format)?;
    }
    Ok(())
}

/// Converts an event to Docker's format, so that templates written for Docker's events work. Author
/// and node become attributes.
fn as_dockers(event: v1::Event) -> Event {
    let time = Timestamp::from_rfc3339(&event.time);
    let mut attributes = event.attributes;
    attributes.extend(event.author.map(|author| ("author".to_owned(), author)));
    attributes.extend(event.node.map(|node| ("node".to_owned(), node)));
    Event {
        status: Some(event.action.clone()),
        id: Some(event.id.clone()),
        from: attributes.get("image").cloned(),
        kind: event.kind,
        action: event.action,
        actor: Actor { id: event.id, attributes },
        scope: event.scope,
        time: time.unwrap_or_default().seconds(),
        time_nano: time.unwrap_or_default().0,
    }
}

/// Prints an event. A template gets the event exactly as the daemon sent it, including fields that
/// this client does not know.
fn show(event: Value, format: Option<&Format>) -> Result<()> {
    let line = match format {
        Some(format) => format.render_lenient(&event)?,
        None => event_line(&shoal_wire::go::decode(event).map_err(protocol)?.value),
    };
    print(&(line + "\n"))
}

fn event_line(event: &Event) -> String {
    let time = local_time::rfc3339(Timestamp(event.time_nano), true);
    let what = format!("{} {} {}", event.kind, event.action, event.actor.id);
    let pairs = event.actor.attributes.iter().map(|(key, value)| format!("{key}={value}"));
    match Vec::from_iter(pairs).join(", ").as_str() {
        "" => format!("{time} {what}"),
        attributes => format!("{time} {what} ({attributes})"),
    }
}
