//! Plans: what a change of services would do.

use super::endpoint::{DockerObject, Endpoint, Method};
use crate::docker::network::NetworkCreate;
use crate::docker::secret::SecretSpec;
use crate::docker::service::{ServiceSpec, UpdateRules};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

pub const PLAN: Endpoint<Plan, (), PlanRequest> = Endpoint::new(
    Method::Post,
    "/plan",
    "Predicts the effect of changes on each service that they touch. Nothing is changed.",
);

/// The changes to plan. A service may name the networks, secrets and configs of the same request
/// without their ids.
#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase", default)]
pub struct PlanRequest {
    /// Specs to create, or to update if a service has their name.
    #[schemars(with = "Vec<DockerObject>")]
    pub services: Vec<ServiceSpec>,
    /// The names of services to remove.
    pub remove: Vec<String>,
    /// The names of services to roll back.
    pub roll_back: Vec<String>,
    /// The version that `RollBack` returns to, instead of the previous spec.
    pub roll_back_to: Option<u64>,
    /// Bodies of `POST /networks/create`. The default driver is `overlay`.
    #[schemars(with = "Vec<DockerObject>")]
    pub networks: Vec<NetworkCreate>,
    #[schemars(with = "Vec<DockerObject>")]
    pub secrets: Vec<SecretSpec>,
    #[schemars(with = "Vec<DockerObject>")]
    pub configs: Vec<SecretSpec>,
}

/// The predicted outcome, if every new task starts and stays healthy.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Plan {
    /// The plan for each service, sorted by name.
    pub services: Vec<ServicePlan>,
    pub warnings: Vec<String>,
}

/// The predicted outcome for one service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct ServicePlan {
    pub name: String,
    pub action: Action,
    pub changes: Vec<Change>,
    pub tasks: Vec<PlannedTask>,
    /// The number of changing tasks that `Tasks` does not list.
    pub unlisted_tasks: u64,
    /// How many tasks keep running.
    pub kept_tasks: u64,
    /// The fewest tasks that serve at any time. Null for a job, and for a service that is created
    /// or removed.
    pub serving_min: Option<u64>,
    /// How long the update waits for monitor windows and delays.
    pub wait_seconds: Option<u64>,
    /// The next run of a scheduled job.
    pub next_run: Option<String>,
    /// The change makes a job run now.
    pub starts_run: bool,
    /// Why the service would not reach its spec.
    pub obstacle: Option<String>,
    /// The update has too many steps to simulate, so the plan ends early.
    pub unfinished: bool,
    /// How the service is updated. Null unless it has a route, or is in a stack and has no data.
    #[serde(default)]
    pub update_rules: Option<UpdateRules>,
    /// The action taken for a new task if, according to the latest measurements, no node has enough
    /// memory for it.
    #[serde(default)]
    pub shortage: Option<String>,
    /// The replica group that the service is in after the change, in words.
    #[serde(default)]
    pub replica_group: Option<String>,
}

/// What happens to a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Create,
    Update,
    Remove,
    None,
}

/// One difference between two specs.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Change {
    /// The path in Docker's spec, such as `TaskTemplate.ContainerSpec.Env.MODE`.
    pub field: String,
    /// Null if the field was not set.
    pub old: Value,
    /// Null if the field is no longer set.
    pub new: Value,
}

/// The change in one slot, or on one node of a global service.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct PlannedTask {
    pub name: String,
    pub step: TaskStep,
    /// The node on which a task stops.
    pub from: Option<String>,
    /// The node on which a task starts.
    pub to: Option<String>,
    /// Why the new task can't be placed on any node.
    pub refusals: Vec<Refusal>,
}

/// The change in one slot. `replace` starts the new task on the same node, and `wait` means that
/// the new task can't be placed on any node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum TaskStep {
    Start,
    Stop,
    Replace,
    Move,
    Wait,
}

/// Why some nodes can't take a task.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "PascalCase")]
pub struct Refusal {
    /// The placement rule, such as `resources` or `constraint`.
    pub filter: String,
    pub reason: String,
    /// The change that would help; may be empty.
    pub fix: String,
    /// How many nodes the rule has refused.
    pub nodes: u32,
}
