//! The client commands: parse, one request, render.

mod access;
mod alert;
mod audit;
pub(crate) mod authority;
mod backup;
mod bookmark;
mod build;
mod build_context;
mod build_delta;
mod build_parts;
mod build_session;
mod canary;
mod certificate;
mod change;
pub(crate) mod cluster_backup;
pub(crate) mod container;
pub(crate) mod context;
pub(crate) mod converge;
mod copy;
mod create;
pub(crate) mod departure;
mod dial_stdio;
pub(crate) mod directory;
mod dispatch;
mod dns;
mod env;
mod events;
mod explain;
mod floating;
pub(crate) mod image;
mod ingress;
mod inspect;
mod log_tail;
mod login;
mod logs;
mod logs_by_name;
pub(crate) mod net;
pub(crate) mod network;
pub(crate) mod node;
mod node_disk;
mod node_drain;
mod one_off;
mod pin;
mod placement;
mod plan;
mod progress;
mod provider;
mod provider_login;
mod prune;
mod reach;
mod reasons;
pub(crate) mod registry;
mod remote;
mod requests;
mod rollout;
mod route;
pub(crate) mod run;
mod scope;
mod secret;
pub(crate) mod service;
mod service_logs;
mod spread;
pub(crate) mod stack;
mod stats;
mod status;
pub(crate) mod swarm;
pub(crate) mod system;
pub(crate) mod tasks;
mod traefik;
mod traffic;
mod usage;
mod user;
pub(crate) mod volume;

pub(crate) use crate::render::human::short_id;
pub(crate) use dispatch::dispatch;

use crate::args::{FormatArgs, ListArgs};
use crate::connection::config;
use crate::error::{CliError, Result};
use crate::escaping::for_terminal;
use crate::interrupt::until_interrupted;
use crate::render::list::ListStyle;
use crate::render::template::Format;
use crate::render::unset;
use serde::Serialize;
use serde_json::Value;
use std::collections::HashMap;
use std::io::{IsTerminal as _, Write};

/// Maximum concurrent requests of one command.
const CALLS_AT_ONCE_MAX: usize = 32;

/// Writes to standard output. On a broken pipe, the command exits quietly.
///
/// The text may contain input from another user, so control characters are escaped when the output
/// is a terminal.
pub fn print(text: &str) -> Result<()> {
    let text = &crate::masking::text(text);
    if std::io::stdout().is_terminal() { draw(&for_terminal(text)) } else { draw(text) }
}

/// Like [`print()`], but does not escape control characters, for text that moves the cursor on
/// purpose.
fn draw(text: &str) -> Result<()> {
    let mut out = std::io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(err) if err.kind() == std::io::ErrorKind::BrokenPipe => Err(CliError::Exit(0)),
        other => other.map_err(CliError::io("write to standard output")),
    }
}

/// Converts `KEY=VALUE` filters to the format of the API.
pub(crate) fn filters(texts: &[String]) -> Result<Option<HashMap<String, Vec<String>>>> {
    let mut filters: HashMap<String, Vec<String>> = HashMap::new();
    for text in texts {
        let Some((key, value)) = text.split_once('=') else {
            let text = format!("invalid filter '{text}': expected KEY=VALUE");
            return Err(CliError::Usage(text));
        };
        filters.entry(key.trim().to_lowercase()).or_default().push(value.trim().to_owned());
    }
    Ok((!filters.is_empty()).then_some(filters))
}

/// Adds the user's `--filter` flags to a request for a list.
pub(crate) fn filtered(call: crate::client::Call, texts: &[String]) -> Result<crate::client::Call> {
    let encoded = filters(texts)?.as_ref().map(serde_json::to_string).transpose();
    Ok(call.query(&[("filters", encoded.map_err(crate::client::protocol)?)]))
}

/// Shows objects as `inspect` does: a JSON array, or each through a template.
pub(crate) fn print_objects<T: Serialize>(objects: &[T], format: &FormatArgs) -> Result<()> {
    let values = objects
        .iter()
        .map(serde_json::to_value)
        .collect::<std::result::Result<Vec<Value>, _>>()
        .map_err(|err| CliError::Protocol(err.to_string()))?;
    match format.format.as_deref() {
        None => {
            let text = serde_json::to_string_pretty(&values)
                .map_err(|err| CliError::Protocol(err.to_string()))?;
            print(&indented_by_four(&text))
        }
        Some("json") => print(&(serde_json::Value::Array(values).to_string() + "\n")),
        Some(template) => {
            let format = Format::parse(template)?;
            values.into_iter().try_for_each(|mut value| {
                unset::fill(&mut value, template, format.fields());
                print(&(format.render(&value)? + "\n"))
            })
        }
    }
}

/// Prints the objects that were found, and then reports those that were not.
async fn inspect_each(
    names: &[String],
    format: &FormatArgs,
    find: impl AsyncFn(&str) -> Result<Value>,
) -> Result<()> {
    let mut found = Vec::new();
    let outcome = for_each(names, async |name| find(name).await.map(|one| found.push(one))).await;
    print_objects(&found, format).and(outcome)
}

/// As [`inspect_each`], or by `describe` if the user has asked for the `pretty` form.
async fn describe_each<T: serde::de::DeserializeOwned>(
    names: &[String],
    (format, pretty): (&FormatArgs, bool),
    describe: fn(&T) -> String,
    find: impl AsyncFn(&str) -> Result<Value>,
) -> Result<()> {
    if !pretty && format.format.as_deref() != Some("pretty") {
        return inspect_each(names, format, find).await;
    }
    for_each(names, async |name| {
        let found = serde_json::from_value(find(name).await?).map_err(crate::client::protocol)?;
        print(&describe(&found))
    })
    .await
}

/// Returns the output style of a list. `setting` names the user's setting for the default format,
/// and `id` is the field that identifies a row.
fn style<'a>(args: &'a ListArgs, setting: &str, id: &'static str) -> ListStyle<'a> {
    let usual = || config::setting(setting).as_str().filter(|_| !args.quiet);
    ListStyle { format: args.format.as_deref().or_else(usual), quiet: args.quiet.then_some(id) }
}

/// Re-indents JSON from the two spaces of `serde_json` to the four that Docker uses.
fn indented_by_four(text: &str) -> String {
    text.lines().fold(String::new(), |out, line| {
        let depth = line.len() - line.trim_start().len();
        out + &" ".repeat(depth) + line + "\n"
    })
}

/// Calls `work` for each name. A failure is reported, and the remaining names are still processed.
pub(crate) async fn for_each<F>(names: &[String], mut work: F) -> Result<()>
where
    F: AsyncFnMut(&str) -> Result<()>,
{
    let mut errors = Vec::new();
    for name in names {
        if let Err(error) = work(name).await {
            errors.extend(error.text());
        }
    }
    if errors.is_empty() { Ok(()) } else { Err(CliError::Several(errors.join("\n"))) }
}
