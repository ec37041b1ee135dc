//! The predicted effect of a change on a service.

use crate::codec::Added;
use crate::route::traefik::LabelRoute;
use crate::task::Refusal;
use crate::{ServiceSpec, Timestamp};
use serde::{Deserialize, Serialize};

/// The outcome for one service, if every new task starts and stays healthy.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ServicePlan {
    /// The spec before the change, or `None` if the service is created.
    pub before: Option<ServiceSpec>,
    /// The spec after the change, or `None` if the service is removed.
    pub after: Option<ServiceSpec>,
    pub tasks: Vec<PlannedTask>,
    /// How many planned tasks are left out of `tasks`, because that list has a maximum length.
    pub unlisted: u64,
    /// The number of tasks that keep running unchanged.
    pub kept: u64,
    /// The minimum number of serving tasks at any point during the change.
    pub serving_min: u64,
    /// How long the update waits for monitor windows and delays.
    pub waits_s: Option<u64>,
    /// When the next run is due, if the service is a scheduled job.
    pub next_run: Option<Timestamp>,
    /// The reason why the service would not converge to its spec, if any.
    pub obstacle: Option<String>,
    /// The leader stopped simulating before the end of the update.
    pub unfinished: bool,
    /// The change makes a job run now, whatever its schedule is.
    pub starts_run: bool,
    /// Warnings about the service's volumes. For a stack, these warnings are in
    /// [`super::Deployed::warnings`].
    #[serde(default, with = "Added::<9, 63>")]
    pub warnings: Vec<String>,
    /// Changes to the routes defined by Traefik labels. The first plan in a list also includes the
    /// route changes of services that have no plan.
    #[serde(default, with = "Added::<9, 143>")]
    pub label_routes: Vec<LabelRouteChange>,
    /// How the service is updated after the change. See [`crate::Service::rules`].
    #[serde(default, with = "Added::<9, 226>")]
    pub rules: Option<crate::spec::route_defaults::Rules>,
    /// How a new task is handled if no node has enough memory for it.
    #[serde(default, with = "Added::<10, 421>")]
    pub shortage: Option<String>,
    /// The replica group that the service is in after the change, in words for the user.
    #[serde(default, with = "Added::<11, 151>")]
    pub replica_group: Option<String>,
}

/// A route from Traefik labels that is added, changed or removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelRouteChange {
    pub before: Option<LabelRoute>,
    pub after: Option<LabelRoute>,
}

/// The change in one slot, or on one node of a global service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlannedTask {
    pub name: String,
    pub step: TaskStep,
    /// The node on which a task stops.
    pub from: Option<String>,
    /// The node on which a task starts.
    pub to: Option<String>,
    /// The reasons why the task can't be placed on a node.
    pub refusals: Vec<Refusal>,
}

/// The kind of a [`PlannedTask`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TaskStep {
    Start,
    Stop,
    /// The task is replaced by one on the same node.
    Replace,
    Move,
    /// No node can take the new task, so it stays pending.
    Wait,
}

/// The predicted impact of losing a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeLoss {
    /// The managers that have a vote.
    pub voters: u64,
    /// How many voting managers would still be reachable.
    pub voters_left: u64,
    /// The services that would lose tasks.
    pub services: Vec<ServicePlan>,
    /// The volumes whose data is on the node.
    pub volumes: Vec<LostVolume>,
    #[serde(default, with = "Added::<10, 422>")]
    pub is_only_node: bool,
    /// The host names whose service would lose all replicas, or that resolve to no other node.
    #[serde(default, with = "Added::<10, 423>")]
    pub sites: Vec<String>,
    /// The node's data outside of named volumes, in words for the user.
    #[serde(default, with = "Added::<10, 424>")]
    pub other_data: Vec<String>,
    /// No other manager has the cluster's state.
    #[serde(default, with = "Added::<10, 425>")]
    pub is_only_manager: bool,
    /// When the cluster's state was last backed up.
    #[serde(default, with = "Added::<10, 426>")]
    pub state_backup_at: Option<Timestamp>,
    /// User-facing descriptions of the DNS records that the user would have to change.
    #[serde(default, with = "Added::<10, 821>")]
    pub records: Vec<String>,
    /// The replica groups that have a member running on the node.
    #[serde(default, with = "Added::<11, 152>")]
    pub replica_groups: Vec<GroupLoss>,
}

/// The impact of losing a node on one replica group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupLoss {
    /// How many members remain, in words for the user.
    pub text: String,
    /// Why a reboot of the node would now exceed the group's disruption budget.
    pub obstacle: Option<String>,
    /// Whether the obstacle is permanent, so that waiting won't remove it.
    pub is_lasting: bool,
}

/// The copies of a volume's data that would remain on the other members of its replica group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberLoss {
    /// How many members remain and what to do, in words for the user.
    pub text: String,
    /// The user has declared the group, so the other members are known to have the data.
    pub is_declared: bool,
}

impl NodeLoss {
    /// Whether the cluster would still have a leader. Without one, no task is replaced.
    pub const fn keeps_quorum(&self) -> bool {
        self.voters_left > self.voters / 2
    }
}

/// The copies and backups of a volume that would remain if its primary node were lost.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostVolume {
    pub name: String,
    /// The node and the time of the newest complete copy, among the reachable nodes.
    pub copy: Option<(String, Timestamp)>,
    /// The node to which the leader would fail over automatically.
    pub failover_to: Option<String>,
    /// When the last backup was finished.
    pub backup_at: Option<Timestamp>,
    /// Set if other members of the volume's replica group would still serve.
    #[serde(default, with = "Added::<11, 153>")]
    pub member: Option<MemberLoss>,
}
