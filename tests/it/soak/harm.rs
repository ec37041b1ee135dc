//! Checks the invariant that healthy containers are never stopped without a reason.
//!
//! A container may end only if a fault hit it, if it is fenced, if its task was replaced on another
//! node, or if a user ended it. Containers are found through their processes, because a daemon may
//! be dead or frozen.

use super::checks::{list, patiently, real_tasks, text};
use super::processes::{Role, container_of, processes};
use super::{FENCED, MOVABLE, hosts};
use crate::harness::TestCluster;
use nix::unistd::Pid;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// The container label that each update changes.
pub(super) const RELEASE_LABEL: &str = "release";

/// Remembers the containers that have run since the last check.
#[derive(Default)]
pub(super) struct Witness {
    /// The labels of each container, by its id.
    seen: BTreeMap<String, Value>,
    hit: BTreeSet<String>,
    /// A user has changed the number of replicas of [`MOVABLE`].
    pub(super) scaled: bool,
    /// The slots whose volume a user has moved, such as `db.1`.
    pub(super) moved: BTreeSet<String>,
}

impl Witness {
    /// Takes note of the containers that run now.
    pub(super) fn look(&mut self, test: &TestCluster) {
        self.seen.extend(running(test));
    }

    /// Records that a fault is about to kill these processes.
    pub(super) fn hit(&mut self, pids: &[Pid]) {
        self.hit.extend(pids.iter().filter_map(|&pid| container_of(pid)));
    }

    /// Fails if a container has ended without a reason. The cluster must be at rest. Returns how
    /// many lived on.
    pub(super) async fn evaluate(&mut self, test: &TestCluster) -> usize {
        let first = &hosts(test)[0];
        let services = patiently("services", async || list(first, "/services").await).await;
        let tasks = patiently("tasks", async || real_tasks(first).await).await;
        let alive = running(test);
        let ended = self.seen.iter().filter(|(id, _)| !alive.contains_key(*id));
        let harmed: Vec<_> = ended
            .filter(|(id, labels)| {
                !self.hit.contains(*id) && !self.may_end(labels, &services, &tasks)
            })
            .map(|(id, labels)| format!("{} ({id})", labels["com.docker.swarm.task.name"]))
            .collect();
        assert!(harmed.is_empty(), "healthy tasks were ended: {harmed:?}");
        let survivors = self.seen.keys().filter(|id| alive.contains_key(*id)).count();
        *self = Self { seen: alive, ..Self::default() };
        survivors
    }

    fn may_end(&self, labels: &Value, services: &[Value], tasks: &[Value]) -> bool {
        let name = text(&labels["com.docker.swarm.service.name"]);
        let service = services.iter().find(|service| service["Spec"]["Name"] == name).unwrap();
        let spec = &service["Spec"]["TaskTemplate"]["ContainerSpec"];
        if name == FENCED || spec["Labels"][RELEASE_LABEL] != labels[RELEASE_LABEL] {
            return true;
        }
        let task_name = text(&labels["com.docker.swarm.task.name"]);
        if task_name.rsplit_once('.').is_some_and(|(slot, _)| self.moved.contains(slot)) {
            return true;
        }
        if name != MOVABLE {
            return false;
        }
        let task_id = &labels["com.docker.swarm.task.id"];
        let Some(task) = tasks.iter().find(|task| task["ID"] == *task_id) else {
            // Only scaling down explains a missing task, because it deletes a slot's records. The
            // history of the remaining slots is unlimited.
            return self.scaled;
        };
        tasks.iter().any(|other| {
            let is_later = text(&other["CreatedAt"]) > text(&task["CreatedAt"]);
            other["Name"] == task["Name"]
                && other["NodeID"] != task["NodeID"]
                && (is_later || other["DesiredState"] == "running")
        })
    }
}

/// The labels of all containers that have a process, by their ids.
fn running(test: &TestCluster) -> BTreeMap<String, Value> {
    let mut all = BTreeMap::new();
    for host in hosts(test) {
        for id in processes(host, &[Role::Program]).into_iter().filter_map(container_of) {
            // The container may have been removed just now.
            let path = host.dir.join("data/containers").join(&id).join("container.json");
            if let Ok(record) = std::fs::read(path) {
                let mut record: Value = serde_json::from_slice(&record).unwrap();
                all.insert(id, record["record"]["config"]["labels"].take());
            }
        }
    }
    all
}
