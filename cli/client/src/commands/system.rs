//! `version`, and `shoal system …`

use crate::args::FormatArgs;
use crate::args::system::{EventsArgs, SystemCommand};
use crate::client::Client;
use crate::commands::prune::{Unused, prune};
use crate::commands::{filters, print, until_interrupted};
use crate::error::{CliError, Result};
use crate::json::{self, fields, items, number, shown, text};
use crate::local_time;
use crate::render::template::Format;
use crate::render::{disk_usage, human};
use crate::spec::parse;
use futures_util::StreamExt;
use serde_json::{Value, json};
use shoal_model::Timestamp;
use shoal_model::spec::Platform;
use std::time::SystemTime;
use tokio::io::AsyncWriteExt;

pub(crate) async fn dispatch(client: &Client, command: SystemCommand) -> Result<()> {
    match command {
        SystemCommand::Info(args) => info(client, args).await,
        SystemCommand::Events(args) => until_interrupted(events(client, args)).await,
        SystemCommand::DialStdio => dial_stdio(client).await,
        SystemCommand::Df { format, verbose } => {
            let usage: Value =
                client.get(&["system", "df"]).query(&json!({"totals": true})).json().await?;
            print(&match verbose {
                true => disk_usage::details(&usage, format.as_deref(), SystemTime::now().into())?,
                false => disk_usage::summary(&usage, format.as_deref())?,
            })
        }
        SystemCommand::Prune { all, volumes, args } => {
            let mut kinds = vec![Unused::Containers, Unused::Networks];
            kinds.extend(volumes.then_some(Unused::Volumes { named: false }));
            kinds.push(Unused::Images { tagged: all });
            kinds.push(Unused::BuildCache { all, keep_bytes: None });
            prune(client, &kinds, args).await
        }
    }
}

async fn events(client: &Client, args: EventsArgs) -> Result<()> {
    let format = args.format.as_deref().map(Format::parse).transpose()?;
    let query = json!({
        "since": parse::time("--since", args.since.as_deref())?,
        "until": parse::time("--until", args.until.as_deref())?,
        "filters": filters(&args.filters)?,
    });
    let mut events = client.get(&["events"]).query(&query).json_lines::<Value>().await?;
    while let Some(event) = events.next().await.transpose()? {
        let line = match &format {
            Some(format) => format.render_lenient(&event)?,
            None => event_line(&event),
        };
        print(&(line + "\n"))?;
    }
    Ok(())
}

fn event_line(event: &Value) -> String {
    let time = local_time::rfc3339(Timestamp(number(&event["timeNano"])), true);
    let what = [&event["Type"], &event["Action"], &event["Actor"]["ID"]].map(text).join(" ");
    match json::pairs(&event["Actor"]["Attributes"], ", ").as_str() {
        "" => format!("{time} {what}"),
        attributes => format!("{time} {what} ({attributes})"),
    }
}

/// Lasts until the daemon closes: the end of the input is only passed on.
async fn dial_stdio(client: &Client) -> Result<()> {
    let (mut from_daemon, mut to_daemon) = tokio::io::split(client.dialer.connect().await?);
    let feeding = shoal_spawn::spawn(async move {
        let fed = tokio::io::copy(&mut tokio::io::stdin(), &mut to_daemon).await;
        to_daemon.shutdown().await.and(fed)
    });
    let copied = tokio::io::copy(&mut from_daemon, &mut tokio::io::stdout()).await;
    feeding.abort();
    copied.map(drop).map_err(CliError::io("copy the daemon's output"))
}

fn show(value: &Value, format: Option<&str>, text: impl FnOnce() -> String) -> Result<()> {
    match format {
        None => print(&text()),
        Some(template) => print(&(Format::parse(template)?.render(value)? + "\n")),
    }
}

pub(crate) async fn version(client: &Client, args: FormatArgs) -> Result<()> {
    let own = json!({
        "Version": shoal_model::SERVER_VERSION,
        "ShoalVersion": env!("CARGO_PKG_VERSION"),
        "ApiVersion": client.api_version,
        "Context": client.context,
        "Os": std::env::consts::OS,
        "Arch": Platform::of_this_binary().architecture,
    });
    let server = client.get(&["version"]).json::<Value>().await;
    let server_value = server.as_ref().cloned().unwrap_or_default();
    let value = json!({"Client": own, "Server": server_value});
    let text = || {
        let mut text = format!("Client:\n{}", version_lines(&own));
        if server.is_ok() {
            text.push_str(&format!("\nServer:\n{}", version_lines(&server_value)));
        }
        text
    };
    show(&value, args.format.as_deref(), text)?;
    server.map(drop)
}

fn version_lines(value: &Value) -> String {
    let field = |name: &str| value.get(name).and_then(Value::as_str).unwrap_or_default().to_owned();
    let mut text = String::new();
    let lines = [
        ("Version", field("Version")),
        ("Shoal version", field("ShoalVersion")),
        ("API version", field("ApiVersion")),
        ("Minimum API", field("MinAPIVersion")),
        ("OS/Arch", format!("{}/{}", field("Os"), field("Arch"))),
        ("Context", field("Context")),
        ("Kernel", field("KernelVersion")),
    ];
    for (name, value) in lines.iter().filter(|(_, value)| !value.is_empty()) {
        let name = format!("{name}:");
        text.push_str(&format!(" {name:<16}{value}\n"));
    }
    text
}

async fn info(client: &Client, args: FormatArgs) -> Result<()> {
    // As the daemon writes it: a template may ask for a field that is empty.
    let info: Value = client.get(&["info"]).json().await?;
    show(&info, args.format.as_deref(), || info_text(&info))?;
    let warnings = info["Warnings"].as_array().into_iter().flatten();
    for warning in warnings.filter_map(Value::as_str) {
        eprintln!("{warning}");
    }
    Ok(())
}

fn info_text(info: &Value) -> String {
    let field = |name: &str| shown(&info[name]);
    let swarm_field = |name: &str| shown(&info["Swarm"][name]);
    let words = |list: &Value| items(list).iter().map(text).collect::<Vec<_>>().join(" ");
    let runtimes: Vec<_> = fields(&info["Runtimes"]).map(|(name, _)| name.as_str()).collect();
    let memory = info.get("MemTotal").and_then(Value::as_i64).unwrap_or(0);
    let lines = [
        ("Containers", field("Containers")),
        (" Running", field("ContainersRunning")),
        (" Paused", field("ContainersPaused")),
        (" Stopped", field("ContainersStopped")),
        ("Images", field("Images")),
        ("Server Version", field("ServerVersion")),
        ("Shoal Version", field("ShoalVersion")),
        ("Storage Driver", field("Driver")),
        ("Logging Driver", field("LoggingDriver")),
        ("Cgroup Driver", field("CgroupDriver")),
        ("Cgroup Version", field("CgroupVersion")),
        ("Swarm", swarm_field("LocalNodeState")),
        (" Error", swarm_field("Error")),
        (" NodeID", swarm_field("NodeID")),
        (" Is Manager", swarm_field("ControlAvailable")),
        (" Managers", swarm_field("Managers")),
        (" Nodes", swarm_field("Nodes")),
        (" Feature Level", swarm_field("FeatureLevel")),
        (" Node Address", swarm_field("NodeAddr")),
        ("Runtimes", runtimes.join(" ")),
        ("Default Runtime", field("DefaultRuntime")),
        ("Security Options", words(&info["SecurityOptions"])),
        ("Kernel Version", field("KernelVersion")),
        ("Operating System", field("OperatingSystem")),
        ("OSType", field("OSType")),
        ("Architecture", field("Architecture")),
        ("CPUs", field("NCPU")),
        ("Total Memory", human::binary_size(memory)),
        ("Name", field("Name")),
        ("ID", field("ID")),
        ("Docker Root Dir", field("DockerRootDir")),
        ("Labels", words(&info["Labels"])),
        ("Registry Mirrors", words(&info["RegistryConfig"]["Mirrors"])),
        ("Live Restore Enabled", field("LiveRestoreEnabled")),
    ];
    lines
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .fold(String::new(), |text, (name, value)| text + name + ": " + value + "\n")
}
