//! The managers' reports: the spec, the state of the update, and their view of nodes and tasks.
//! None of it counts as proof that a program runs.

use super::programs::version_in;
use crate::harness::socket::try_request;
use crate::soak::checks::text;
use serde_json::Value;
use shoal_guarantees::{Mode, Rollout, Version};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

/// A manager that takes longer to answer counts as one without a leader.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The answers of one manager.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Report {
    pub(super) leader: String,
    pub(super) mode: Mode,
    pub(super) version: Version,
    pub(super) rollout: Rollout,
    /// The state of the update and its message, in human-readable form.
    pub(super) update: String,
    /// The workers, sorted by name, so that `worker1` is node 1 in the invariants.
    pub(super) workers: Vec<Worker>,
    /// The ids of the tasks whose desired state is `running`.
    pub(super) wanted: BTreeSet<String>,
    /// The ids of the wanted tasks that were reported to be ready.
    pub(super) ready: BTreeSet<String>,
}

/// A worker that is a member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Worker {
    pub(super) id: String,
    pub(super) host: String,
    pub(super) is_active: bool,
    pub(super) is_down: bool,
}

impl Report {
    /// Asks the manager behind `socket`. Tasks change because of the nodes and the spec, so they
    /// are read first: the report then has the cause of each change that it shows.
    pub(super) async fn read(socket: &Path, service: &str) -> Result<Self, String> {
        let filter = format!("%7B%22service%22:%5B%22{service}%22%5D%7D");
        let tasks = get(socket, &format!("/tasks?filters={filter}")).await?;
        let nodes = get(socket, "/nodes").await?;
        let service = get(socket, &format!("/services/{service}")).await?;
        let wanted = || items(&tasks).filter(|task| task["DesiredState"] == "running");
        let is_ready =
            |task: &&Value| task["Status"]["State"] == "running" && task["Shoal"]["Ready"] == true;
        let workers = items(&nodes).filter(|node| node["Spec"]["Role"] == "worker");
        let mut workers: Vec<_> = workers.map(worker).collect();
        workers.sort_by(|first, second| first.host.cmp(&second.host));
        let replicas = service["Spec"]["Mode"]["Replicated"]["Replicas"].as_u64();
        let [state, message] = ["State", "Message"].map(|key| text(&service["UpdateStatus"][key]));
        Ok(Self {
            leader: leader_in(&nodes)?,
            mode: replicas.map_or(Mode::Global, Mode::Replicated),
            version: version_of(&service["Spec"]).unwrap(),
            rollout: rollout(&state, &message),
            update: if state.is_empty() {
                "none".to_owned()
            } else {
                format!("{state} ({message})")
            },
            workers,
            wanted: wanted().map(|task| text(&task["ID"])).collect(),
            ready: wanted().filter(is_ready).map(|task| text(&task["ID"])).collect(),
        })
    }

    pub(super) fn worker(&self, id: &str) -> Option<&Worker> {
        self.workers.iter().find(|worker| worker.id == id)
    }

    /// One line for each fact, so that a timeline can show those that have changed.
    pub(super) fn facts(&self) -> Vec<String> {
        let workers = self.workers.iter().map(|Worker { host, is_active, is_down, .. }| {
            let state = if *is_down { "down" } else { "up" };
            format!("{host} is {state}{}", if *is_active { "" } else { " and drained" })
        });
        let short =
            |ids: &BTreeSet<String>| Vec::from_iter(ids.iter().map(|id| format!("{id:.6}")));
        vec![
            format!("{} leads", self.leader),
            format!("{:?} of version {}; update: {}", self.mode, self.version.number, self.update),
            Vec::from_iter(workers).join(", "),
            format!("wanted {:?}, ready {:?}", short(&self.wanted), short(&self.ready)),
        ]
    }
}

/// Sends a GET request to a manager, and returns the JSON response.
pub(super) async fn get(socket: &Path, path: &str) -> Result<Value, String> {
    try_request(socket, &format!("GET {path}"), "", ANSWER_MAX).await
}

/// The version in the spec of a service.
pub(super) fn version_of(spec: &Value) -> Option<Version> {
    let variables = items(&spec["TaskTemplate"]["ContainerSpec"]["Env"]);
    version_in(&Vec::from_iter(variables.filter_map(Value::as_str)))
}

fn leader_in(nodes: &Value) -> Result<String, String> {
    let leader = items(nodes).find(|node| node["ManagerStatus"]["Leader"] == true);
    leader.map(|node| text(&node["Description"]["Hostname"])).ok_or_else(|| "no leader".to_owned())
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn worker(node: &Value) -> Worker {
    Worker {
        id: text(&node["ID"]),
        host: text(&node["Description"]["Hostname"]),
        is_active: node["Spec"]["Availability"] == "active",
        is_down: matches!(node["Status"]["State"].as_str(), Some("down" | "disconnected")),
    }
}

fn rollout(state: &str, message: &str) -> Rollout {
    match state {
        "" => Rollout::None,
        "updating" | "rollback_started" => Rollout::InProgress,
        "paused" | "rollback_paused" if message.ends_with("by the user") => Rollout::PausedByUser,
        "paused" | "rollback_paused" => Rollout::PausedByFailure,
        "completed" | "rollback_completed" => Rollout::Completed,
        other => panic!("unknown state of an update: `{other}`"),
    }
}
