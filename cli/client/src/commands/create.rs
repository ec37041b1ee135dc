//! Creates the container for `run` and `create`: pulls its image, and applies the user's client
//! settings.

use crate::args::container::{ContainerFlags, PullPolicy};
use crate::client::Client;
use crate::commands::progress::Progress;
use crate::commands::{container, image, registry};
use crate::connection::config;
use crate::error::{CliError, Result};
use crate::json::text;
use crate::spec::{self, container::Attach};
use hyper::Method;
use serde_json::Value;
use shoal_wire::docker::container::{ContainerConfig, ContainerCreated};
use shoal_wire::docker::mount::{Mount, MountType};

/// Where `--use-api-socket` puts the user's credentials.
const CONFIG_INSIDE: &str = "run/secrets/docker";

pub(super) async fn create_container(
    client: &Client,
    flags: &ContainerFlags,
    attach: Attach,
) -> Result<String> {
    if let Some(path) = &flags.cidfile
        && path.exists()
    {
        return Err(CliError::Usage(format!(
            "container ID file found, make sure the other container isn't running or delete {}",
            path.display()
        )));
    }
    let platform = flags.platform.as_deref();
    let mut body = spec::container::body(flags, attach)?;
    add_proxies(client, &mut body);
    let settings = if flags.use_api_socket { add_api_socket(client, &mut body)? } else { None };
    let progress = if flags.quiet { Progress::Hidden } else { Progress::Stderr };
    let pull = || image::pull_reference(client, flags.image(), platform, false, progress);
    if flags.pull == PullPolicy::Always {
        pull().await?;
    }
    let options = [("name", flags.name.as_deref()), ("platform", platform)];
    let create = || client.post(&["containers", "create"]).query(&options).body(&body).json();
    let created: ContainerCreated = match create().await {
        Err(error)
            if error.is_not_found()
                && flags.pull == PullPolicy::Missing
                && image::is_missing(client, flags.image(), platform).await =>
        {
            if !flags.quiet {
                eprintln!("Unable to find image '{}' locally", flags.image());
            }
            pull().await?;
            create().await?
        }
        other => other?,
    };
    container::print_warnings(&created.warnings);
    let id = created.id.as_str();
    if let Some(settings) = settings {
        copy_settings(client, id, &settings).await?;
    }
    if let Some(path) = &flags.cidfile {
        let written = std::fs::write(path, id);
        written.map_err(CliError::io(format!("write `{}`", path.display())))?;
    }
    Ok(id.to_owned())
}

fn has_variable(body: &ContainerConfig, name: &str) -> bool {
    body.env.iter().flatten().any(|variable| variable.split('=').next() == Some(name))
}

fn add_proxies(client: &Client, body: &mut ContainerConfig) {
    for (name, value) in proxies(client) {
        if !has_variable(body, &name) {
            body.env.get_or_insert_default().push(format!("{name}={value}"));
        }
    }
}

/// The proxy variables that the user has configured for this daemon.
pub(super) fn proxies(client: &Client) -> Vec<(String, String)> {
    let all = config::setting("proxies");
    let proxies = all.get(&client.dialer.host).unwrap_or(&all["default"]);
    let mut variables = Vec::new();
    for kind in ["http", "https", "ftp", "no", "all"] {
        let lower = format!("{kind}_proxy");
        let value = text(&proxies[format!("{kind}Proxy")]);
        if !value.is_empty() {
            variables.extend([lower.to_uppercase(), lower].map(|name| (name, value.to_owned())));
        }
    }
    variables
}

/// Mounts the daemon's socket for `--use-api-socket`. Returns the Docker config to copy into the
/// container, unless the container sets `DOCKER_CONFIG` or the user has no credentials.
fn add_api_socket(client: &Client, body: &mut ContainerConfig) -> Result<Option<Value>> {
    let Some(socket) = client.dialer.host.strip_prefix("unix://") else {
        return Err(CliError::refused(
            "--use-api-socket needs a unix:// host: mount the socket with -v",
        ));
    };
    body.host_config.get_or_insert_default().mounts.push(Mount {
        kind: Some(MountType::Bind),
        source: socket.to_owned(),
        target: "/var/run/docker.sock".to_owned(),
        ..Mount::default()
    });
    let settings = if has_variable(body, "DOCKER_CONFIG") { None } else { registry::exported()? };
    if settings.is_some() {
        body.env.get_or_insert_default().push(format!("DOCKER_CONFIG=/{CONFIG_INSIDE}"));
    }
    Ok(settings)
}

async fn copy_settings(client: &Client, id: &str, settings: &Value) -> Result<()> {
    let file = (format!("{CONFIG_INSIDE}/config.json"), settings.to_string().into_bytes());
    let archive = crate::archive::pack::private_files(vec![file]);
    let call = client.docker(Method::PUT, &["containers", id, "archive"]).query(&[("path", "/")]);
    call.archive(archive).send().await
}
