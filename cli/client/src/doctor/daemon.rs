//! Asks the daemon about itself and, if it is a manager, about its cluster.

use super::report::{Check, Examination, Finding, Status};
use super::{cluster, paths};
use crate::client::Client;
use crate::error::{CliError, Result, advice};
use crate::volume_programs::Needs;
use shoal_model::Timestamp;
use shoal_wire::docker::node::Node;
use shoal_wire::docker::system::{Info, SwarmInfo};
use shoal_wire::v1::mesh::CHECK;
use std::time::Duration;

/// Longest wait for one answer. A daemon that hangs is a finding, and must not make `doctor` hang.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const READ_LOG: &str = "`journalctl -u shoal` says why";

pub(super) async fn info(client: &Client) -> Result<Info> {
    in_time(client.get(&["info"]).json()).await
}

async fn in_time<T>(call: impl Future<Output = Result<T>>) -> Result<T> {
    let late = |_| CliError::Refused(format!("no answer within {ANSWER_TIMEOUT:?}"));
    tokio::time::timeout(ANSWER_TIMEOUT, call).await.map_err(late)?
}

fn text(error: &CliError) -> String {
    match error {
        CliError::Daemon { message, .. } => message.clone(),
        CliError::Connect { socket, cause } => format!("cannot connect to {socket}: {cause}"),
        other => other.text().unwrap_or_default(),
    }
}

/// Explains why the daemon did not return its `info`. `machine` is `None` if the daemon is on
/// another machine.
pub(super) fn silent(error: &CliError, machine: Option<&Examination>) -> Finding {
    match (error, machine) {
        (CliError::Connect { socket, .. }, Some(Examination { has_run: false, .. }))
            if socket.ends_with(crate::connection::SHOAL_SOCKET) =>
        {
            Check::Daemon.skipped("Shoal has not run here yet; set it up with `shoal install`")
        }
        // The client-only binary has no local daemon that could be restarted.
        (CliError::Connect { socket, .. }, None) if socket.starts_with("unix://") => {
            Check::Daemon.error(text(error), advice(socket))
        }
        (CliError::WrongServer { .. }, _) => {
            Check::Daemon.error(text(error), "see the addresses with `shoal context ls`")
        }
        (CliError::Denied { .. }, _) => {
            Check::Daemon.skipped("only root and the group of its socket may use the daemon")
        }
        _ => Check::Daemon.error(
            format!("the daemon does not respond: {}", text(error)),
            format!("run `systemctl restart shoal`; if that fails, {READ_LOG}"),
        ),
    }
}

/// Returns the findings for the daemon's warnings, its cluster membership, and the cluster's
/// checks.
pub(super) async fn check(client: &Client, info: &Info, now: Timestamp) -> Vec<Finding> {
    let mut found = vec![membership(&info.swarm, &info.shoal_version)];
    if info.swarm.control_available {
        found.extend(of_cluster(client, &info.swarm, now).await);
    } else if info.swarm.local_node_state == "active" {
        found.push(Check::Quorum.skipped("only a manager can check the cluster"));
    }
    for text in info.warnings.iter().flatten() {
        let text = text.strip_prefix("WARNING: ").unwrap_or(text);
        // Skip duplicates: the check of the cluster already reports each node's firewall warnings,
        // prefixed with the node's name.
        if !found.iter().any(|finding| finding.message.ends_with(text)) {
            found.push(Check::Daemon.finding(Status::Warning, text));
        }
    }
    found
}

fn membership(swarm: &SwarmInfo, version: &str) -> Finding {
    let runs = |role: &str| Check::Daemon.ok(format!("Shoal {version} runs, {role}"));
    match swarm.local_node_state.as_str() {
        "inactive" => runs("in no cluster"),
        "locked" => Check::Daemon.error("this manager is locked", "run `shoal swarm unlock`"),
        "pending" => Check::Daemon.warning(
            "the node is still joining or resuming its cluster",
            format!("if this persists, allow UDP 2377 to the managers; {READ_LOG}"),
        ),
        // Ignore the error that a running manager reports. It concerns the quorum, which has its
        // own check.
        _ if swarm.control_available => runs("as a manager"),
        _ if swarm.error.is_empty() => runs("as a worker"),
        _ => Check::Daemon.finding(Status::Error, &swarm.error),
    }
}

async fn of_cluster(client: &Client, swarm: &SwarmInfo, now: Timestamp) -> Vec<Finding> {
    let nodes: Vec<Node> = match in_time(client.get(&["nodes"]).json()).await {
        Ok(nodes) => nodes,
        Err(error) => {
            let fix = "run `shoal doctor` on the other managers, and allow UDP 2377 between them";
            return vec![Check::Quorum.error(text(&error), fix)];
        }
    };
    let mut found = vec![cluster::quorum(&nodes), cluster::versions(&nodes)];
    found.extend(cluster::nodes(&nodes));
    found.extend(match in_time(Needs::of_cluster(client)).await {
        Ok(needs) => cluster::programs(&nodes, needs),
        Err(error) => vec![Check::Programs.skipped(text(&error))],
    });
    found.extend(swarm.cluster.as_ref().and_then(|it| cluster::root_certificate(it, now)));
    found.extend(swarm.cluster.as_ref().map(cluster::cloud_metadata));
    match in_time(client.v1(&CHECK, &[]).send()).await {
        Ok(mesh) => found.extend(paths::paths(&mesh)),
        Err(error) => found.push(Check::Paths.error(text(&error), READ_LOG)),
    }
    found
}
