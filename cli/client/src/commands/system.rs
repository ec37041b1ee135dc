//! `version`, and `shoal system …`

use crate::args::FormatArgs;
use crate::args::system::SystemCommand;
use crate::client::{Client, protocol};
use crate::commands::dial_stdio::dial_stdio;
use crate::commands::prune::{Unused, prune};
use crate::commands::{print, until_interrupted};
use crate::error::Result;
use crate::render::template::Format;
use crate::render::{disk_usage, human};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use shoal_model::spec::Platform;
use shoal_wire::docker::system::{Info, Version};
use shoal_wire::docker::usage::DiskUsage;
use std::time::SystemTime;

pub(crate) async fn dispatch(client: &Client, command: SystemCommand) -> Result<()> {
    match command {
        SystemCommand::Info(args) => info(client, args).await,
        SystemCommand::Events(args) => until_interrupted(super::events::events(client, args)).await,
        SystemCommand::DialStdio => dial_stdio(&client.dialer).await,
        SystemCommand::Df { format, verbose } => {
            let usage: DiskUsage =
                client.get(&["system", "df"]).query(&[("totals", true)]).json().await?;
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

/// Converts a response to its type, for Shoal's own output. Templates get the raw response instead,
/// including fields that this client does not know.
fn typed<T: DeserializeOwned>(answer: &Value) -> Result<T> {
    Ok(shoal_wire::go::decode(answer.clone()).map_err(protocol)?.value)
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
    let mut text = format!("Client:\n{}", version_lines(&typed(&own)?, &client.context));
    if server.is_ok() {
        text.push_str(&format!("\nServer:\n{}", version_lines(&typed(&server_value)?, "")));
    }
    show(&value, args.format.as_deref(), || text)?;
    server.map(drop)
}

fn version_lines(version: &Version, context: &str) -> String {
    let mut text = String::new();
    let lines = [
        ("Version", version.version.as_str()),
        ("Shoal version", &version.shoal_version),
        ("API version", &version.api_version),
        ("Minimum API", &version.min_api_version),
        ("OS/Arch", &format!("{}/{}", version.os, version.arch)),
        ("Context", context),
        ("Kernel", &version.kernel_version),
    ];
    for (name, value) in lines.iter().filter(|(_, value)| !value.is_empty()) {
        let name = format!("{name}:");
        text.push_str(&format!(" {name:<16}{value}\n"));
    }
    text
}

async fn info(client: &Client, args: FormatArgs) -> Result<()> {
    let answer: Value = client.get(&["info"]).json().await?;
    let info: Info = typed(&answer)?;
    show(&answer, args.format.as_deref(), || info_text(&info))?;
    info.warnings.iter().flatten().for_each(|warning| eprintln!("{warning}"));
    Ok(())
}

fn info_text(info: &Info) -> String {
    let swarm = &info.swarm;
    let known = |count: Option<usize>| count.map(|count| count.to_string()).unwrap_or_default();
    let runtimes: Vec<_> = info.runtimes.keys().map(String::as_str).collect();
    let lines = [
        ("Containers", info.containers.to_string()),
        (" Running", info.containers_running.to_string()),
        (" Paused", info.containers_paused.to_string()),
        (" Stopped", info.containers_stopped.to_string()),
        ("Images", info.images.to_string()),
        ("Server Version", info.server_version.clone()),
        ("Shoal Version", info.shoal_version.clone()),
        ("Storage Driver", info.driver.clone()),
        ("Logging Driver", info.logging_driver.clone()),
        ("Cgroup Driver", info.cgroup_driver.clone()),
        ("Cgroup Version", info.cgroup_version.clone()),
        ("Swarm", swarm.local_node_state.clone()),
        (" Error", swarm.error.clone()),
        (" NodeID", swarm.node_id.clone()),
        (" Is Manager", swarm.control_available.to_string()),
        (" Managers", known(swarm.managers)),
        (" Nodes", known(swarm.nodes)),
        (" Feature Level", known(swarm.feature_level.map(|level| level as usize))),
        (
            " Last Backup",
            swarm.last_backup.as_deref().map(crate::render::volumes::local).unwrap_or_default(),
        ),
        (" Last Restore Test", swarm.last_rehearsal.as_deref().map(with_age).unwrap_or_default()),
        (" Node Address", swarm.node_addr.clone()),
        ("Runtimes", runtimes.join(" ")),
        ("Default Runtime", info.default_runtime.clone()),
        ("Security Options", info.security_options.join(" ")),
        ("Kernel Version", info.kernel_version.clone()),
        ("Operating System", info.operating_system.clone()),
        ("OSType", info.os_type.clone()),
        ("Architecture", info.architecture.clone()),
        ("CPUs", info.cpus.to_string()),
        ("Total Memory", human::binary_size(info.mem_total)),
        ("Name", info.name.clone()),
        ("ID", info.id.clone()),
        ("Docker Root Dir", info.docker_root_dir.clone()),
        ("Labels", info.labels.join(" ")),
        ("Registry Mirrors", info.registry_config.mirrors.join(" ")),
        ("Live Restore Enabled", info.live_restore_enabled.to_string()),
    ];
    lines
        .iter()
        .filter(|(_, value)| !value.is_empty())
        .fold(String::new(), |text, (name, value)| text + name + ": " + value + "\n")
}

/// Formats an API timestamp in the user's time zone, followed by how long ago it was.
fn with_age(time: &str) -> String {
    let now = std::time::SystemTime::now().into();
    let age = human::since(human::parse(time).unwrap_or(now), now).to_lowercase();
    format!("{}, {age} ago", crate::render::volumes::local(time))
}
