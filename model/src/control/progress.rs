//! The rollout progress of services and stacks, which the leader computes for all clients.

use super::plan::ServicePlan;
use crate::codec::Added;
use crate::route::proxy::TaskCounters;
use crate::route::traffic_poll::Score;
use crate::secret::{OnChange, SecretKind};
use crate::stack::{Member, Reversal, StackVersion};
use crate::{ContainerId, NodeId, TaskId, TaskState, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// How far the tasks of a service match its spec.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ServiceProgress {
    pub phase: Phase,
    pub desired: u64,
    /// The number of serving tasks or, for a job, of completed tasks. It never exceeds `desired`,
    /// even while a new task runs alongside the one that it replaces.
    pub ready: u64,
    /// Tasks that have a container.
    pub started: u64,
    /// The number of desired tasks in each state. A task that runs but is not ready counts as
    /// starting. Unfinished tasks on lost nodes are left out, because their state is unknown.
    pub states: BTreeMap<TaskState, u64>,
    /// Why the last update was rolled back, once that rollback has ended.
    pub rolled_back: Option<String>,
    pub last_failure: Option<TaskFailure>,
    /// The progress of the stable version and of the canary, while a canary exists.
    pub versions: Vec<VersionProgress>,
    /// Warnings for the user about problems that can be detected only once the tasks run.
    #[serde(default, with = "Added::<9, 64>")]
    pub warnings: Vec<String>,
    /// The canary's health, while there is a canary.
    #[serde(default, with = "Added::<9, 860>")]
    pub canary_health: Option<CanaryHealth>,
    /// The request score so far. Set only while release analysis is still running, and only if the
    /// score suggests that the release is faulty.
    #[serde(default, with = "Added::<10, 881>")]
    pub doubt: Option<Score>,
}

/// The leader's assessment of a canary, for a user who must decide whether to promote it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CanaryHealth {
    /// The canary is not ready, or has answered too few requests to be analysed.
    Unproven,
    /// The canary has answered enough requests, and no worse than the stable version.
    Well,
    /// The canary crashes, or fails a large share of its requests, or more of them than the stable
    /// version.
    Failing,
}

/// One of the two versions that run during a canary.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct VersionProgress {
    /// The version's number in the service's history.
    pub number: u64,
    pub is_canary: bool,
    pub image: String,
    /// The percentage of requests that this version receives.
    pub percent: u8,
    pub desired: u64,
    pub ready: u64,
    /// The counts of requests that the proxies have sent to this version's tasks.
    pub traffic: TaskCounters,
}

/// The overall status of a [`ServiceProgress`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum Phase {
    #[default]
    Converging,
    /// All tasks are ready, but not yet for long enough to rule out a program that exits right
    /// after it starts.
    Settling,
    Converged,
    /// The service's update has paused for the given reason.
    Paused(String),
    /// Tasks have failed and are not started again.
    Failed(String),
}

/// The most recent failure among the tasks of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TaskFailure {
    pub task_id: TaskId,
    /// The container that failed, if the task has since continued with a new container.
    pub container_id: Option<ContainerId>,
    /// The task's name, such as `web.3`.
    pub name: String,
    pub error: String,
    pub at: Timestamp,
    /// Whether the failure happened after the last change to both the service and its stack.
    pub is_recent: bool,
    /// Whether the task has a TTY, in which case its log is a raw stream without frames.
    pub tty: bool,
}

/// A stack's versions, and the progress of the newest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackView {
    /// Oldest first. The last is the current one.
    pub versions: Vec<StackVersion>,
    pub members: Vec<MemberView>,
    /// See the field of the same name in [`crate::stack::Deployment`].
    pub pruned: Vec<String>,
    pub error: Option<String>,
    #[serde(default, with = "Added::<9, 248>")]
    pub reversal: Option<Reversal>,
    /// Set until the deployment's canary is promoted or aborted.
    #[serde(default, with = "Added::<9, 249>")]
    pub canary: Option<CanaryView>,
    /// The expiry, if the stack is a preview (a stack that is removed automatically).
    #[serde(default, with = "Added::<9, 762>")]
    pub expiry: Option<crate::stack::Expiry>,
    /// The numbers of the versions that can't be restored, because one of their images is on no
    /// node.
    #[serde(default, with = "Added::<10, 454>")]
    pub without_images: Vec<u64>,
    /// See the field of the same name in [`crate::stack::Stack`].
    #[serde(default, with = "Added::<11, 53>")]
    pub is_removing: bool,
}

/// The canary of a [`StackView`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanaryView {
    /// The percentage of requests that this version receives.
    pub percent: u8,
    /// Whether the canary is ready, and only waits to be promoted or aborted.
    pub is_ready: bool,
}

/// Which version a service runs, relative to its stack's newest deployment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename = "VersionStanding")]
pub struct VersionStatus {
    pub runs: Running,
    /// Why the service runs that version, in words for the user. It may be empty.
    pub note: String,
}

/// The version in a [`VersionStatus`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Running {
    /// The deployment did not change the service.
    Unchanged,
    Previous,
    New,
    /// The service runs two versions, because an update, a rollback or a canary is unfinished.
    Both,
    /// The service is a one-off job that the deployment has started.
    Job,
    /// The service has a version that came from a command other than this deployment.
    Other,
    /// The service does not exist.
    Nothing,
}

/// One service of a [`StackView`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberView {
    pub member: Member,
    /// One line for the user, such as `waiting for shop_db`.
    pub status: String,
    /// The dependencies that the service is still waiting for.
    pub waits_for: Vec<String>,
    /// The service's progress, if the deployment has released the service, and it exists and has
    /// not converged yet.
    pub progress: Option<ServiceProgress>,
    /// Which version the service runs. Set only if the deployment has failed, is rolling back, or
    /// has a canary.
    #[serde(default, with = "Added::<9, 250>")]
    pub standing: Option<VersionStatus>,
    /// The names of all services in its `depends_on`.
    #[serde(default, with = "Added::<9, 850>")]
    pub depends_on: Vec<String>,
    /// The service is new, and has become a job because its program has exited with 0.
    #[serde(default, with = "Added::<10, 104>")]
    pub became_job: bool,
}

/// The response to a deployment or a rollback, or to a dry run (plan) of either.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Deployed {
    /// The number of the version.
    pub number: u64,
    pub restores: Option<u64>,
    pub warnings: Vec<String>,
    pub changes: Vec<StackChange>,
    /// The predicted effect on each service. Filled only for a dry run (plan).
    pub plans: Vec<ServicePlan>,
    /// The names of the services that the version leaves as they are.
    #[serde(default, with = "Added::<9, 303>")]
    pub unchanged: Vec<String>,
    /// The bind-mount source paths that must exist on nodes. Only the nodes can check whether they
    /// do.
    #[serde(default, with = "Added::<9, 304>")]
    pub binds: Vec<NeededBind>,
    /// When a preview is removed after this deployment.
    #[serde(default, with = "Added::<9, 822>")]
    pub expires_at: Option<Timestamp>,
    /// When the preview would be removed without this deployment.
    #[serde(default, with = "Added::<9, 823>")]
    pub earlier_expires_at: Option<Timestamp>,
    /// One sentence for each group of services that share a node, with the reason.
    #[serde(default, with = "Added::<10, 13>")]
    pub together: Vec<String>,
    /// Why the leader has not accepted the version. If this is set, nothing was committed, and the
    /// other fields are empty.
    #[serde(default, with = "Added::<10, 365>")]
    pub halt: Option<crate::volume::earlier::Halt>,
    /// One sentence for each new volume that is restored from a backup.
    #[serde(default, with = "Added::<10, 366>")]
    pub restored_volumes: Vec<String>,
    /// The losses that the user has not accepted. If there are any, nothing was committed.
    #[serde(default, with = "Added::<11, 164>")]
    pub losses: Vec<crate::stack::Loss>,
    /// The stack's services that this version neither defines nor prunes.
    #[serde(default, with = "Added::<11, 165>")]
    pub orphans: Vec<String>,
    /// The services that the rollback leaves unchanged because they have data. It would otherwise
    /// have changed or pruned them.
    #[serde(default, with = "Added::<11, 166>")]
    pub spared: Vec<SparedService>,
}

/// A service with data that a rollback leaves as it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SparedService {
    pub name: String,
    /// The reason as a clause, such as `it is a database`.
    pub reason: String,
}

/// A stack that expires.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreviewView {
    pub name: String,
    pub expiry: crate::stack::Expiry,
}

/// A stack that only admins can change or exec into, because it has settings that a deployer may
/// not use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockedStack {
    pub name: String,
    /// The first setting that a deployer may not use.
    pub reason: String,
}

/// A stack with its newest version, as a row of the list of stacks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StackSummary {
    pub name: String,
    pub current: StackVersion,
    /// Set until the deployment's canary is promoted or aborted.
    pub canary: Option<CanaryView>,
    /// The expiry, if the stack is a preview (a stack that is removed automatically).
    pub expiry: Option<crate::stack::Expiry>,
}

/// The source of a bind mount, without which a service's tasks can't start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NeededBind {
    /// Where the service is declared, as `FILE:LINE`; may be empty.
    pub place: String,
    pub service: String,
    pub source: String,
    /// The nodes on which the tasks may run, each with its name.
    pub nodes: Vec<(NodeId, String)>,
}

/// A write to a network, secret or config, which is identified by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StackChange {
    NewNetwork(String),
    NewSecret(SecretKind, String),
    NewData(SecretKind, String, OnChange),
    NewLabels(SecretKind, String),
}

/// Formats the progress like `2 out of 3 tasks  [2 running, 1 starting]`.
impl fmt::Display for ServiceProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let states = self.states.iter().rev().map(|(state, count)| format!("{count} {state}"));
        let states = states.collect::<Vec<_>>().join(", ");
        write!(f, "{} out of {} tasks  [{states}]", self.ready, self.desired)
    }
}
