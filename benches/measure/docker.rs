//! Runs the `dockerd` and the `docker` from the `PATH` on simulated hosts.

use crate::api::{Api, list};
use crate::figures::record_version;
use crate::programs;
use anyhow::{Context as _, Result};
use hyper::Method;
use serde_json::Value;
use shoal_playground::Host;
use std::path::PathBuf;

const START: &str = include_str!("start_dockerd.sh");

/// The registry without TLS of a benchmark that needs none.
pub(crate) const LOOPBACK: &str = "127.0.0.0/8";

/// Whether there is a Docker to compare with. Says so if there is none.
pub(crate) fn is_installed() -> bool {
    let found = programs::find("dockerd").is_some();
    if !found {
        println!("`dockerd` is not on the PATH, so only Shoal is measured");
    }
    found
}

pub(crate) fn socket(host: &Host) -> PathBuf {
    host.dir.join("docker.sock")
}

/// Whether [`start`] was called for the host.
pub(crate) fn runs_on(host: &Host) -> bool {
    socket(host).exists()
}

/// The command line of Docker's client for the host's dockerd, without a subcommand.
pub(crate) fn client(host: &Host) -> Vec<String> {
    let config = format!("--config={}", config_dir(host).display());
    vec!["docker".to_owned(), config, format!("--host=unix://{}", socket(host).display())]
}

/// The client gets its own configuration directory, so that the user's settings have no effect.
fn config_dir(host: &Host) -> PathBuf {
    host.dir.join("docker-client")
}

/// Starts dockerd on a host that runs no other daemon, and reports the versions that it states. It
/// may pull from `registry` without TLS, and ends with its host.
pub(crate) async fn start(host: &Host, registry: &str) -> Result<()> {
    let plugins = config_dir(host).join("cli-plugins");
    std::fs::create_dir_all(&plugins)?;
    if let Some(buildx) = programs::find("docker-buildx") {
        std::os::unix::fs::symlink(buildx, plugins.join("docker-buildx"))?;
    }
    let [dir, socket, log] =
        [host.dir.clone(), socket(host), host.log_path()].map(|path| path.display().to_string());
    let start = ["sh", "-ec", START, &dir, &socket, &log, &host.cgroup_parent, registry];
    host.run(start).await.context("failed to start dockerd")?;
    report_versions(&Api::new(socket)).await
}

async fn report_versions(api: &Api) -> Result<()> {
    let shown = api.call(Method::GET, "/version", &Value::Null).await?;
    let engine = shown["Version"].as_str().context("dockerd states no version")?;
    let parts = list(&shown["Components"]).iter().filter_map(|part| {
        let name = part["Name"].as_str().filter(|name| ["containerd", "runc"].contains(name))?;
        Some(format!("{name} {}", part["Version"].as_str()?.trim_start_matches('v')))
    });
    record_version(&format!("Docker {engine} with {}", parts.collect::<Vec<_>>().join(" and ")))
}
