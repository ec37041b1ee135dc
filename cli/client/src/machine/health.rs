//! Checks whether the cluster can tolerate a node's absence, and whether it has recovered from that
//! absence.

use super::cluster::{Cluster, is_reachable_manager, name};
use super::progress::{say, wait_for};
use crate::error::{CliError, Result};
use futures_util::{StreamExt as _, stream};
use shoal_wire::docker::node::{Node, NodeState};
use shoal_wire::docker::service::Service;
use shoal_wire::v1::mesh::{CHECK, MeshCheck, PeerPath};
use shoal_wire::v1::placement::{NodeLoss, WHAT_IF};
use shoal_wire::v1::progress::PROGRESS;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The most concurrent requests. With a daemon of 0.1.0, each request takes an ssh session, and
/// their number is limited.
const REQUESTS_AT_ONCE_MAX: usize = 6;

/// The cluster's problems before the operation began, each with its size. Only new or larger
/// problems stop the operation.
pub(super) struct Baseline(BTreeMap<String, u64>);

impl Baseline {
    pub(super) async fn of(cluster: &Cluster) -> Result<Self> {
        let known =
            cluster.retry(async || problems(cluster, &cluster.nodes().await?).await).await?;
        known.keys().for_each(|problem| say("WARNING", problem));
        Ok(Self(known))
    }

    /// Waits until the node `id` is healthy, and nothing else is worse than the baseline.
    pub(super) async fn wait(&self, cluster: &Cluster, id: &str, limit: Duration) -> Result<()> {
        wait_for("the cluster to recover", limit, async || {
            let nodes: Vec<Node> = cluster.client.get(&["nodes"]).json().await?;
            if let Some(problem) = nodes.iter().find(|node| node.id == id).and_then(absence) {
                return Err(CliError::Refused(problem));
            }
            let found = problems(cluster, &nodes).await?;
            let mut new: Vec<&str> = Vec::new();
            for (problem, size) in &found {
                if self.0.get(problem).is_none_or(|known| size > known) {
                    new.push(problem.as_str());
                }
            }
            if new.is_empty() { Ok(()) } else { Err(CliError::Refused(new.join("; "))) }
        })
        .await
    }
}

/// Waits until the services with these names have all their replicas.
pub(super) async fn await_services(
    cluster: &Cluster,
    names: &BTreeSet<&str>,
    limit: Duration,
) -> Result<()> {
    wait_for("the services to start", limit, async || {
        let found = problems(cluster, &[]).await?;
        let mut lacks = names.iter().map(|name| lack_of_replicas(name));
        match lacks.find(|lack| found.contains_key(lack)) {
            Some(lack) => {
                Err(CliError::Refused(format!("{lack}: run `shoal svc explain` to see why")))
            }
            None => Ok(()),
        }
    })
    .await
}

fn lack_of_replicas(service: &str) -> String {
    format!("service `{service}` lacks replicas")
}

/// Returns the cluster's problems, each with its size: the number of missing replicas, or else 1. A
/// problem's text stays the same for as long as it lasts.
async fn problems(cluster: &Cluster, nodes: &[Node]) -> Result<BTreeMap<String, u64>> {
    let client = &cluster.client;
    let mut found: BTreeSet<String> = nodes.iter().filter_map(absence).collect();
    for node in nodes.iter().filter(|node| node.disk_shortage.is_none()) {
        if node.status.state == NodeState::Ready && !node.status.message.is_empty() {
            found.insert(format!("node `{}`: {}", name(node), node.status.message));
        }
    }
    found.extend(broken_paths(&client.v1(&CHECK, &[]).send().await?));
    let mut found: BTreeMap<String, u64> = found.into_iter().map(|text| (text, 1)).collect();
    let services: Vec<Service> = client.get(&["services"]).json().await?;
    let asked =
        services.iter().filter(|service| service.job_status.is_none()).map(async |service| {
            (&service.spec.name, client.v1(&PROGRESS, &[&service.id]).send().await)
        });
    for (name, progress) in
        stream::iter(asked).buffered(REQUESTS_AT_ONCE_MAX).collect::<Vec<_>>().await
    {
        let missing =
            progress.map(|progress| progress.desired_tasks.saturating_sub(progress.ready_tasks))?;
        if missing > 0 {
            found.insert(lack_of_replicas(name), missing);
        }
    }
    Ok(found)
}

/// Returns why a node is not working as it should, if that is the case.
pub(super) fn absence(node: &Node) -> Option<String> {
    if node.status.state != NodeState::Ready {
        return Some(format!("node `{}` is not ready", name(node)));
    }
    let is_silent = node.manager_status.is_some() && !is_reachable_manager(node);
    is_silent.then(|| format!("manager `{}` is not reachable", name(node)))
}

fn broken_paths(check: &MeshCheck) -> Vec<String> {
    let mut found = Vec::new();
    for node in &check.nodes {
        if node.error.is_some() || (node.applied_version.is_none() && node.wanted_version > 0) {
            found.push(format!("node `{}` does not report the status of its networks", node.name));
        }
        let lost = node.peers.iter().filter(|peer| peer.suspect || peer.path == PeerPath::None);
        found.extend(lost.map(|peer| format!("`{}` does not reach `{}`", node.name, peer.name)));
    }
    found
}

/// Returns the leader's forecast of the impact of losing the node.
pub(super) async fn what_if(cluster: &Cluster, node: &Node) -> Result<NodeLoss> {
    cluster.retry(async || cluster.client.v1(&WHAT_IF, &[&node.id]).send().await).await
}

/// Returns why the cluster would have no quorum while `node` is away, according to the leader.
/// `None` if it keeps its quorum.
pub(super) async fn quorum_loss(cluster: &Cluster, node: &Node) -> Result<Option<String>> {
    let node = cluster.node(&node.id).await?;
    // Only the absence of a reachable manager can cost the quorum, because no other node
    // contributes a vote now.
    if !is_reachable_manager(&node) {
        return Ok(None);
    }
    let loss = what_if(cluster, &node).await?;
    Ok((!loss.keeps_quorum).then(|| {
        let NodeLoss { managers, managers_left, .. } = loss;
        format!(
            "the quorum would be lost: {managers_left} of {managers} managers would be left, but \
             a majority is required"
        )
    }))
}
