//! Keeps Swarm from replacing the tasks of a service, so that a migration can stop them itself.
//!
//! Swarm kills a task after its grace period, and raising that period would affect only new tasks.
//! So the service is *held* instead: it is updated to require a platform that no machine has. Swarm
//! leaves running tasks alone after such a change, but can't schedule new ones.

use super::api::{Docker, Result, unless};
use super::objects::{Service, Task};
use hyper::StatusCode;
use serde_json::{Value, json};
use std::time::Duration;

const NO_SYSTEM: &str = "moving-to-shoal";
/// Maximum number of retries of a service update. An update fails if Swarm has modified the service
/// in the meantime.
const RETRIES_MAX: usize = 4;
const LOOK_PERIOD: Duration = Duration::from_millis(250);

pub(super) fn is_held(spec: &Value) -> bool {
    spec["TaskTemplate"]["Placement"]["Platforms"][0]["OS"] == NO_SYSTEM
}

/// Puts the service on hold (see the module documentation), if it still exists.
pub(super) async fn begin(docker: &Docker, name: &str) -> Result<()> {
    let mut retries = 0..RETRIES_MAX;
    loop {
        let found = docker.document(&format!("/services/{name}")).await;
        let Some(service) = unless(StatusCode::NOT_FOUND, found)? else { return Ok(()) };
        let mut spec = service["Spec"].clone();
        spec["TaskTemplate"]["Placement"]["Platforms"] = json!([{ "OS": NO_SYSTEM }]);
        let path = format!("/services/{name}/update?version={}", service["Version"]["Index"]);
        let outcome = docker.post_json(&path, &spec).await;
        if outcome.is_ok() || retries.next().is_none() {
            return outcome;
        }
    }
}

/// Removes a held service, and waits until its tasks on these `nodes` have ended, so that it can be
/// created again. Updating the service instead would stall on the tasks that could not be
/// scheduled.
pub(super) async fn remove(docker: &Docker, service: &Service, nodes: &[String]) -> Result<()> {
    docker.delete(&format!("/services/{}", service.id)).await?;
    loop {
        let tasks: Vec<Task> = docker.get("/tasks").await?;
        let runs = |it: &Task| it.status.state == "running" && nodes.contains(&it.node_id);
        if !tasks.iter().any(|task| task.service_id == service.id && runs(task)) {
            return Ok(());
        }
        tokio::time::sleep(LOOK_PERIOD).await;
    }
}
