//! Services: why their tasks wait, their versions and runs, and tunnels into a task.

use super::endpoint::{DockerObject, Endpoint, Method};
use super::plan::{Change, Refusal};
pub use crate::docker::service::RunState;
use crate::docker::service::ServiceSpec;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU16;

pub const EXPLAIN: Endpoint<Explanation> = Endpoint::new(
    Method::Get,
    "/services/{name}/explain",
    "Explains why a service's tasks are not running.",
);
pub const HISTORY: Endpoint<Vec<SpecVersion>> = Endpoint::new(
    Method::Get,
    "/services/{name}/history",
    "Lists the kept versions of a service's spec, oldest first.",
);
pub const DIFF: Endpoint<Vec<Change>, DiffQuery> = Endpoint::new(
    Method::Get,
    "/services/{name}/diff",
    "Compares two versions of a service's spec.",
);
pub const STEER: Endpoint<(), SteerQuery> = Endpoint::new(
    Method::Post,
    "/services/{name}/rollout",
    "Pauses, resumes, promotes or aborts a service's update, or returns to an earlier version.",
);
pub const RUNS: Endpoint<Runs> =
    Endpoint::new(Method::Get, "/services/{name}/runs", "Lists the runs of a scheduled job.");
pub const RUN_NOW: Endpoint<NewRun> =
    Endpoint::new(Method::Post, "/services/{name}/runs", "Runs a scheduled job now.").status(201);
pub const CHOOSE_TASK: Endpoint<ChosenTask> = Endpoint::new(
    Method::Get,
    "/tasks/{name}",
    "Finds the task that `SERVICE`, `SERVICE.SLOT`, `SERVICE.NODE` or a task's id refers to.",
);
pub const TUNNEL: Endpoint<(), TunnelQuery> = Endpoint::new(
    Method::Post,
    "/tasks/{name}/tunnel",
    "Turns the connection into a tunnel to a task's port, or to its execs and files. A one-off task can be attached to and started there.",
)
.status(101)
.headers(&[
    ("Upgrade", "Must be `tcp`."),
    (
        "Shoal-Purpose",
        "`exec`, `attach`, `copy-in` or `copy-out`. The tunnel is limited to this purpose. By \
         default, root gets all purposes and a user gets `exec`.",
    ),
]);

/// The reasons for a service's current state.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Explanation {
    /// One line about the service, followed by the state of an unfinished update.
    pub summary: String,
    /// Only the tasks that are not in their desired state, or have crashed recently.
    pub tasks: Vec<TaskExplanation>,
}

/// The reasons for a task's current state.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct TaskExplanation {
    #[serde(rename = "TaskID")]
    pub task_id: String,
    /// The task's name, such as `web.3`.
    pub name: String,
    /// A word such as `pending` or `restarting`.
    pub state: String,
    pub reason: String,
    /// What the user can do about it; may be empty.
    pub fix: String,
    /// For a task without a node: why each node can't take it.
    pub nodes: Vec<NodeRefusals>,
    /// The task serves again, and is listed only for its earlier crashes.
    pub recovered: bool,
}

/// Why one node can't take a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NodeRefusals {
    #[serde(rename = "NodeID")]
    pub node_id: String,
    pub node_name: String,
    pub refusals: Vec<Refusal>,
}

/// One version of a service's spec. A change of the replicas alone makes no new version.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct SpecVersion {
    /// The version number, starting at 1. A service in a stack uses the stack's version numbers, so
    /// there may be gaps, and a number repeats after a rollback of the service.
    pub version: u64,
    pub created_at: String,
    /// Who made this version: the name of a login, or `USER@NODE`. Null if the cluster did, as in
    /// an automatic rollback.
    pub author: Option<String>,
    pub rollout: Rollout,
    #[schemars(with = "DockerObject")]
    pub spec: ServiceSpec,
    /// The differences from the version before. Null if that one is no longer kept.
    pub changes: Option<Vec<Change>>,
}

/// How far a version was rolled out. `failed` means that it was rolled back automatically.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Rollout {
    Completed,
    Unfinished,
    Paused,
    Failed,
}

/// The parameters of [`DIFF`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct DiffQuery {
    /// The older version. The default is the one before `to`.
    pub from: Option<u64>,
    /// The newer version. The default is the current one.
    pub to: Option<u64>,
}

/// The parameters of [`STEER`].
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct SteerQuery {
    pub action: SteerAction,
    /// The version to return to. It is required for `rollback`, and refused otherwise.
    pub to: Option<u64>,
}

/// What to do with an update. `abort` returns to the last version that reached every task.
/// `promote` rolls out the version of a canary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum SteerAction {
    Pause,
    Resume,
    Abort,
    Rollback,
    Promote,
}

/// The runs of a scheduled job.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Runs {
    /// The kept runs, oldest first.
    pub runs: Vec<Run>,
    /// When the next run is due.
    pub next: Option<String>,
}

/// One run of a scheduled job.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Run {
    /// Counts from 1.
    pub run: u64,
    pub due: String,
    /// A user has started it, and not the schedule.
    pub manual: bool,
    pub state: RunState,
    pub started_at: Option<String>,
    pub ended_at: Option<String>,
}

/// A run that a user has started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct NewRun {
    /// The run's number. Null if the run has already been dropped from the history by later runs.
    pub run: Option<u64>,
}

/// A task and its newest container.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ChosenTask {
    #[serde(rename = "ID")]
    pub id: String,
    pub name: String,
    #[serde(rename = "ContainerID")]
    pub container_id: String,
}

/// The parameters of [`TUNNEL`].
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct TunnelQuery {
    /// A TCP port in the task. Without it, the tunnel leads to Docker's routes for the task's execs
    /// and files.
    pub port: Option<NonZeroU16>,
}
